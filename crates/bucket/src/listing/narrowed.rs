//! Keeps a restore's requests constant in a bucket with many backups.
//!
//! A replica that receives no deletes keeps the manifest of every merge. The catalog's names tell
//! how far each verified backup reaches, so a narrowed view reads only these of each cluster:
//!
//! - the two longest, which are `latest` and the one that it is compared with;
//! - the newest, which dates the chain;
//! - the oldest, which has the start of the ledger and its first key;
//! - the 8th longest, so that two forged backups cannot hide all real ones. That is only a sample,
//!   so a restore says how many backups it has not compared.
//!
//! Such a replica also keeps every increment, so the view lists only the recent ones. It lists a
//! long directory of backups only once, and must therefore not outlive one task.
//!
//! Whatever looks for a stand-in, or for another copy of a record, uses the whole view if an
//! omitted backup reaches that record.

use super::Backups;
use crate::stores::CatalogEntry;
use object_store::path::Path;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{MutexGuard, PoisonError},
};

/// The rank by length of the backup that is compared as a sample.
const SAMPLED_RANK: usize = 8;
/// The number of backups' ends before which no increment is listed. An archiver continues the
/// longest backup that it knows, so an increment overlaps only those that were made meanwhile.
const OVERLAPPED_ENDS: usize = 16;

/// What a narrowed view has left out of one chain's directory.
#[derive(Clone, Copy, Debug)]
struct Omitted {
    /// The number of backups.
    count: usize,
    /// Their highest sequence.
    sequence: u64,
    /// The sequence from which increments are listed.
    first_increment: u64,
}

/// What a narrowed view remembers.
#[derive(Debug, Default)]
pub(crate) struct Narrowing {
    /// By the directory of the chain.
    omitted: BTreeMap<Path, Omitted>,
    /// The backups that have been found to conflict with no other one.
    compared: BTreeSet<String>,
}

impl<'a> Backups<'a> {
    /// Whether this view leaves out backups, and all of them end before the record `sequence`.
    pub(crate) fn omits_only_before(self, sequence: u64) -> bool {
        self.omitted_up_to().is_some_and(|omitted| omitted < sequence)
    }

    /// Returns the highest sequence of a backup that this view has left out. It sends no request.
    pub(crate) fn omitted_up_to(self) -> Option<u64> {
        self.omitted().map(|omitted| omitted.sequence)
    }

    /// Returns the number of backups that this view has left out.
    pub(crate) fn omitted_backups(self) -> usize {
        self.omitted().map_or(0, |omitted| omitted.count)
    }

    /// Returns the sequence from which this view lists the increments that may have records after
    /// `sequence`.
    pub(crate) fn first_increment_after(self, sequence: u64) -> u64 {
        let first = self.omitted().map(|omitted| omitted.first_increment);
        first.filter(|first| *first <= sequence).unwrap_or(0)
    }

    fn omitted(self) -> Option<Omitted> {
        self.narrowed_state()?.omitted.get(&self.dir.root).copied()
    }

    /// Whether this view has already compared a backup with the others.
    pub(crate) fn has_compared(self, id: &str) -> bool {
        self.narrowed_state().is_some_and(|state| state.compared.contains(id))
    }

    pub(crate) fn note_compared(self, id: &str) {
        if let Some(mut state) = self.narrowed_state() {
            state.compared.insert(id.to_owned());
        }
    }

    fn narrowed_state(self) -> Option<MutexGuard<'a, Narrowing>> {
        Some(self.scope.narrowed.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the IDs of the `verified` backups that this view leaves out.
    pub(crate) fn omit(self, catalog: &[CatalogEntry], verified: &BTreeSet<String>) -> Vec<String> {
        let Some(mut state) = self.narrowed_state() else { return Vec::new() };
        let (mut clusters, mut entries) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for entry in catalog.iter().filter(|entry| verified.contains(&entry.id)) {
            clusters.entry(&entry.owner).or_default().push((entry.sequence, &entry.id));
        }
        for mut own in
            clusters.into_values().filter(|own| own.len() > self.manifests.pages.thresholds.backups)
        {
            own.sort_unstable();
            let ids = own.iter().map(|(_, id)| *id);
            let mut kept = Vec::from_iter(ids.clone().rev().take(2));
            kept.extend(ids.clone().nth_back(SAMPLED_RANK - 1));
            kept.extend(ids.clone().min().into_iter().chain(ids.max()));
            entries.extend(own.into_iter().filter(|(_, id)| !kept.contains(id)));
        }
        let ends = BTreeSet::from_iter(entries.iter().map(|(sequence, _)| *sequence));
        if let Some(&sequence) = ends.last() {
            let first_increment = ends.into_iter().nth_back(OVERLAPPED_ENDS).unwrap_or(0);
            let omitted = Omitted { count: entries.len(), sequence, first_increment };
            state.omitted.insert(self.dir.root.clone(), omitted);
            self.note_narrowed();
        }
        // These still count as omitted, because views that do not seek them share the state.
        let shown = Vec::from_iter(self.scope.sought.iter().filter_map(|sought| {
            entries.iter().filter(|(sequence, _)| sequence >= sought).min().copied()
        }));
        entries.retain(|entry| !shown.contains(entry));
        entries.into_iter().map(|(_, id)| id.clone()).collect()
    }
}
