//! Keeps a watermark from advancing over records that nobody has read in the bucket.
//!
//! The marker `read/FIRST-LAST` stores how far the reader has come. A verification downloads its
//! objects through [`Reader::read`], so a confirmation rarely has to read anything itself.
//!
//! A directory without such a marker was written by an earlier release, or by a copy. Watermarks
//! have already passed its verified backups, so the reader starts after those.

use crate::store::{Decoder, Records, Subject, directory};
use bytes::Bytes;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The records that one process has read in the directory of one chain, and not stored yet.
#[derive(Debug, Default)]
pub struct Reader(Mutex<Vec<Records>>);

fn marker(records: &Records) -> String {
    format!("read/{}-{}", records.start(), records.end())
}

fn parse_marker(key: &str) -> Option<Records> {
    let (first, last) = key.strip_prefix("read/")?.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// Sorts ranges, and joins those that overlap or adjoin.
fn join(ranges: &mut Vec<Records>) {
    ranges.retain(|records| !records.is_empty());
    ranges.sort_by_key(|records| *records.start());
    ranges.dedup_by(|next, run| {
        let adjoins = *next.start() <= run.end().saturating_add(1);
        if adjoins {
            *run = *run.start()..=*run.end().max(next.end());
        }
        adjoins
    });
}

impl Reader {
    fn unsaved(&self) -> MutexGuard<'_, Vec<Records>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the content of an object, and notes its records.
    ///
    /// # Errors
    /// The object cannot be read.
    pub async fn read<D: Decoder>(&self, store: &D, key: &str) -> Result<Bytes, D::Error> {
        let (content, records) = store.records(key).await?;
        let mut unsaved = self.unsaved();
        unsaved.extend(records.filter(|_| directory(key) == "objects"));
        join(&mut unsaved);
        Ok(content)
    }

    /// Stores how far it has read, and returns all records that were ever read.
    ///
    /// # Errors
    /// A request failed.
    pub async fn save<D: Decoder>(&self, store: &D) -> Result<Vec<Records>, D::Error> {
        let mut listed = store.list("read").await?;
        listed.sort_by_key(|marker| marker.written_ms);
        let stored = Vec::from_iter(listed.iter().filter_map(|marker| parse_marker(&marker.key)));
        let mut all = if stored.is_empty() { store.verified().await? } else { stored.clone() };
        all.append(&mut self.unsaved());
        join(&mut all);
        for records in all.iter().filter(|records| !stored.contains(records)) {
            store.create(&marker(records), Bytes::from_static(b"read")).await?;
        }
        for outdated in stored.iter().filter(|records| !all.contains(records)) {
            // An outdated marker is still true, so it may stay in a bucket that refuses deletes.
            if store.delete(&marker(outdated)).await.is_err() {
                break;
            }
        }
        Ok(all)
    }

    /// Reads those of `records` that it has not read yet. Returns the first one that it cannot find
    /// and that has not expired. A watermark may cover `records` only if there is none.
    ///
    /// # Errors
    /// A request failed, or an object cannot be read.
    pub async fn first_unread<D: Decoder>(
        &self,
        store: &D,
        records: Records,
    ) -> Result<Option<u64>, D::Error> {
        let (mut next, mut tried) = (*records.start(), None);
        loop {
            let read = self.save(store).await?;
            if let Some(run) = read.iter().find(|run| run.contains(&next)) {
                next = run.end().saturating_add(1);
            }
            if next > *records.end() {
                return Ok(None);
            }
            if tried.replace(next) == Some(next) {
                return Ok(Some(next));
            }
            let expired = store.expiry().await?.sequence;
            if next <= expired {
                next = expired.saturating_add(1);
            } else if let Some(key) = store.suggest(Subject::Record([0; 32]), next).await?.first() {
                self.read(store, key).await?;
            }
        }
    }
}
