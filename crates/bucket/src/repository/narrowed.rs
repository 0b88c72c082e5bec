//! Keeps a restore's requests constant in a bucket with many backups.
//!
//! A replica that receives no deletes keeps the manifest of every merge. The catalog's names tell
//! how far each verified backup reaches, so a narrowed view reads only these of each cluster:
//!
//! - the two longest, which are `latest` and the one that it is compared with;
//! - the newest, which dates the chain;
//! - the oldest, which has the start of the ledger and its first key.
//!
//! Whatever looks for a stand-in, or for another copy of a record, uses the whole view.

use super::{Repository, catalog::CatalogEntry};
use object_store::path::Path;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard, PoisonError},
};

/// What a narrowed view remembers.
#[derive(Debug, Default)]
pub(super) struct State {
    /// For each chain's directory, the highest sequence of a backup that the view has left out.
    omitted: BTreeMap<Path, u64>,
    /// The backups that have been found to conflict with no other one.
    compared: BTreeSet<String>,
}

impl Repository {
    /// Returns a view that reads a bounded number of each cluster's manifests.
    #[must_use]
    pub fn narrowed(self) -> Self {
        Self { narrowed: Some(Arc::default()), ..self.with_manifest_cache() }
    }

    /// Undoes [`Self::narrowed`].
    pub(crate) fn widened(&self) -> Self {
        Self { narrowed: None, ..self.clone() }
    }

    /// Returns the highest sequence of a backup that this view has left out. It sends no request.
    pub(crate) fn omitted_up_to(&self) -> Option<u64> {
        self.narrowed_state()?.omitted.get(&self.root).copied()
    }

    /// Whether this view has already compared a backup with the others.
    pub(crate) fn has_compared(&self, id: &str) -> bool {
        self.narrowed_state().is_some_and(|state| state.compared.contains(id))
    }

    pub(crate) fn note_compared(&self, id: &str) {
        if let Some(mut state) = self.narrowed_state() {
            state.compared.insert(id.to_owned());
        }
    }

    fn narrowed_state(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.narrowed.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the IDs of the `verified` backups that this view leaves out.
    pub(super) fn omit(
        &self,
        catalog: &[CatalogEntry],
        verified: &BTreeSet<String>,
    ) -> Vec<String> {
        let Some(mut state) = self.narrowed_state() else { return Vec::new() };
        let (mut clusters, mut entries) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for entry in catalog.iter().filter(|entry| verified.contains(&entry.id)) {
            clusters.entry(&entry.owner).or_default().push((entry.sequence, &entry.id));
        }
        for mut own in clusters.into_values().filter(|own| own.len() > self.thresholds.backups) {
            own.sort_unstable();
            let ids = own.iter().map(|(_, id)| *id);
            let mut kept = Vec::from_iter(ids.clone().rev().take(2));
            kept.extend(ids.clone().min().into_iter().chain(ids.max()));
            entries.extend(own.into_iter().filter(|(_, id)| !kept.contains(id)));
        }
        let highest = entries.iter().max().map(|(sequence, _)| (self.root.clone(), *sequence));
        state.omitted.extend(highest);
        entries.into_iter().map(|(_, id)| id.clone()).collect()
    }
}
