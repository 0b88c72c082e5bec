//! Keeps a restore's requests constant in a bucket with many backups.
//!
//! A replica that receives no deletes keeps the manifest of every merge. The catalog's names tell
//! how far each verified backup reaches, so a narrowed scope reads only these of each cluster:
//!
//! - the two longest, which are `latest` and the one that it is compared with;
//! - the newest, which dates the chain;
//! - the oldest, which has the start of the ledger and its first key;
//! - the 8th longest, so that two forged backups cannot hide all real ones. That is only a sample,
//!   so a restore says how many backups it has not compared.
//!
//! Such a replica also keeps every increment, so the scope lists only the recent ones. It lists a
//! long directory of backups only once, and must therefore not outlive one task.
//!
//! A search for a substitute backup, or for another copy of a record, uses the whole scope if an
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
/// The number of omitted backups, counted from the longest, whose increments are still listed. An
/// archiver continues the longest backup that it knows, so an increment overlaps only those that
/// were made meanwhile.
const OVERLAPPED_ENDS: usize = 16;

/// The state that the clones of a narrowed scope share.
#[derive(Debug, Default)]
pub(crate) struct Narrowing {
    /// What was left out, by the directory of the chain.
    omitted: BTreeMap<Path, Omitted>,
    /// The backups that have been found to conflict with no other one.
    compared: BTreeSet<String>,
}

/// What a narrowed scope has left out of one chain's directory.
#[derive(Clone, Copy, Debug)]
struct Omitted {
    /// The number of backups.
    count: usize,
    /// The highest sequence of those backups.
    sequence: u64,
    /// The sequence from which increments are listed.
    first_increment: u64,
}

impl<'a> Backups<'a> {
    /// Returns true if this scope omits backups, and all of them end before the record `sequence`.
    pub(crate) fn omits_only_before(self, sequence: u64) -> bool {
        self.omitted_up_to().is_some_and(|omitted| omitted < sequence)
    }

    /// Returns the highest sequence of a backup that this scope has omitted. It sends no request.
    pub(crate) fn omitted_up_to(self) -> Option<u64> {
        self.omitted().map(|omitted| omitted.sequence)
    }

    /// Returns the number of backups that this scope has omitted.
    pub(crate) fn omitted_backups(self) -> usize {
        self.omitted().map_or(0, |omitted| omitted.count)
    }

    /// Returns the sequence from which this scope lists the increments that may have records after
    /// `sequence`.
    pub(crate) fn first_increment_after(self, sequence: u64) -> u64 {
        let first = self.omitted().map(|omitted| omitted.first_increment);
        first.filter(|first| *first <= sequence).unwrap_or(0)
    }

    /// Returns true if a backup was already compared with the others within this scope.
    pub(crate) fn has_compared(self, id: &str) -> bool {
        self.narrowed_state().is_some_and(|state| state.compared.contains(id))
    }

    pub(crate) fn note_compared(self, id: &str) {
        if let Some(mut state) = self.narrowed_state() {
            state.compared.insert(id.to_owned());
        }
    }

    /// Returns the IDs of the `verified` backups that this scope leaves out, and records how far
    /// they reach. The module's comment says which ones are kept.
    pub(crate) fn omit(self, catalog: &[CatalogEntry], verified: &BTreeSet<String>) -> Vec<String> {
        let Some(mut state) = self.narrowed_state() else { return Vec::new() };

        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        for entry in catalog.iter().filter(|entry| verified.contains(&entry.id)) {
            clusters.entry(&entry.owner).or_default().push((entry.sequence, &entry.id));
        }

        let max_backups = self.manifests.pages.thresholds.backups;
        let mut entries = Vec::new();
        for mut own in clusters.into_values().filter(|own| own.len() > max_backups) {
            // Keep the two longest, the sample, the oldest and the newest.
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

        // These still count as omitted, because scopes that do not seek them share the state.
        let shown = Vec::from_iter(self.scope.sought.iter().filter_map(|sought| {
            entries.iter().filter(|(sequence, _)| sequence >= sought).min().copied()
        }));
        entries.retain(|entry| !shown.contains(entry));
        entries.into_iter().map(|(_, id)| id.clone()).collect()
    }

    fn omitted(self) -> Option<Omitted> {
        self.narrowed_state()?.omitted.get(&self.dir.root).copied()
    }

    fn narrowed_state(self) -> Option<MutexGuard<'a, Narrowing>> {
        Some(self.scope.narrowed.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
