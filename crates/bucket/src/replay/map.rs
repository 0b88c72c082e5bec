//! Chooses the object that supplies each record of a ledger, newest first.
//!
//! The rules are in [`cretoai_archive_rules::map`], which does no I/O. This module reads the pages
//! and increments that those rules need.

use super::{
    forks::claimed_hash,
    span::{Cause, Location, Span},
};
use crate::{BackupError, format::content::Content};
use cretoai_archive_rules::{
    map::{Extent, Health, Kind, Ledger, Step, Walk},
    ranges::Records,
};
use cretoai_types::Hash;

/// A span that may be chosen.
pub(crate) struct Candidate {
    pub(crate) span: Span,
    /// The order of preference: 0 for the newest backup, and then one number for each source.
    pub(crate) rank: usize,
}

/// A range of consecutive records, and its source.
pub(crate) enum Mapped {
    /// A span that is cut to the records that it supplies. They are a hole if it has a fault.
    Supplied(Box<Candidate>),
    /// No candidate has these records.
    Gap(Records),
}

type Extents<'a> = Box<dyn Iterator<Item = Extent<Span, Hash>> + Send + 'a>;

/// Yields the parts of one chain's ledger, newest first.
pub(crate) struct RecordMap<'a> {
    walk: Walk<Span, Hash, Extents<'a>>,
    chain_id: String,
}

impl<'a> RecordMap<'a> {
    /// Starts at the end of `ledger`.
    ///
    /// `unrivalled` yields the newest backup's spans after its last fault, newest first. No other
    /// candidate competes with them. `others` are the candidates for the records before.
    pub(crate) fn new(
        chain_id: Hash,
        ledger: Ledger<Hash>,
        unrivalled: impl Iterator<Item = Span> + Send + 'a,
        others: Vec<Candidate>,
    ) -> Self {
        let chain_id = chain_id.to_string();
        let others = others
            .into_iter()
            .map(|candidate| extent(candidate.span, candidate.rank, &chain_id))
            .collect();
        let own = chain_id.clone();
        let unrivalled: Extents<'a> = Box::new(unrivalled.map(move |span| extent(span, 0, &own)));
        Self { walk: Walk::new(ledger, unrivalled, others), chain_id }
    }

    /// Returns the next older part, or `None` at the start of the ledger.
    ///
    /// # Errors
    /// The bucket failed, or a page is unreadable. A further call goes on without that page.
    pub(crate) async fn next(&mut self) -> Result<Option<Mapped>, BackupError> {
        while let Some(step) = self.walk.step() {
            match step {
                Step::Supply(extent) => return Ok(Some(Mapped::Supplied(supplied(extent).into()))),
                Step::Gap(records) => return Ok(Some(Mapped::Gap(records))),
                Step::LoadPage(page) => self.add_objects(&page.place, page.rank).await?,
                Step::ReadIncrement(mut extent, sequence) => {
                    match (increment_hashes(&extent.place, sequence).await?, &mut extent.kind) {
                        (Some((before, after)), Kind::Increment(hashes)) => {
                            hashes.push((sequence, after));
                            extent.before = Some(before);
                        }
                        _ => {
                            extent.health = Health::Unreadable;
                            extent.place.fault = Some(Cause::Unreadable);
                        }
                    }
                    self.walk.add([extent]);
                }
            }
        }
        Ok(None)
    }

    /// Returns the next older span of a single object, unless a gap comes first. It loads pages,
    /// and skips those that are unreadable.
    pub(crate) async fn next_object(&mut self) -> Result<Option<Span>, BackupError> {
        loop {
            let result = match self.next().await {
                Ok(Some(Mapped::Supplied(page))) if page.span.page().is_some() => {
                    self.reject();
                    self.add_objects(&page.span, page.rank).await
                }
                Ok(Some(Mapped::Supplied(object))) => return Ok(Some(object.span)),
                Ok(Some(Mapped::Gap(_)) | None) => return Ok(None),
                Err(error) => Err(error),
            };
            match result {
                Err(error) if error.is_unreadable() => tracing::info!(%error, "skipping a page"),
                result => result?,
            }
        }
    }

    /// Drops the last part, whose object has failed, so that the next best one takes its place.
    pub(crate) const fn reject(&mut self) {
        self.walk.reject();
    }

    /// Loads a page, and adds its objects as candidates.
    async fn add_objects(&mut self, page: &Span, rank: usize) -> Result<(), BackupError> {
        let objects = page.load().await?.into_iter();
        self.walk.add(objects.map(|span| extent(span, rank, &self.chain_id)));
        Ok(())
    }
}

/// Describes a span to the map of the chain `chain_id`.
fn extent(span: Span, rank: usize, chain_id: &str) -> Extent<Span, Hash> {
    Extent {
        kind: match span.place {
            Location::Page(..) => Kind::Page,
            Location::Increment(_) => Kind::Increment(Vec::new()),
            Location::Object(_) | Location::Nowhere => Kind::Object,
        },
        first: span.first,
        last: span.last,
        before: span.previous,
        // Only a manifest states the chain hash at the end of an object.
        after: span.payloads.map(|_| span.chain_hash),
        health: match span.fault {
            None => Health::Readable,
            Some(Cause::Missing) => Health::Missing,
            Some(_) => Health::Unreadable,
        },
        is_inherited: rank > 0 && !span.source.dir().is_of_chain(chain_id),
        rank,
        place: span,
    }
}

/// Returns the part of a span that the map has chosen.
fn supplied(extent: Extent<Span, Hash>) -> Candidate {
    let Extent { place: mut span, first, last, before, after, rank, .. } = extent;
    let is_whole = (first, last) == (span.first, span.last);

    span.first = first;
    span.last = last;
    span.previous = before;
    span.chain_hash = after.unwrap_or(span.chain_hash);
    span.payloads = span.payloads.filter(|_| is_whole);
    Candidate { span, rank }
}

/// Returns the chain hashes that an increment claims before its first record and after `last`, or
/// `None` if it is damaged. No manifest states them, so they are cached.
async fn increment_hashes(span: &Span, last: u64) -> Result<Option<(Hash, Hash)>, BackupError> {
    let Location::Increment(name) = &span.place else { return Ok(None) };
    let cache = &span.source.caches.increments;
    let key = (name.object.hash, name.object.stored, last);
    if let Some(hashes) = cache.get(&key) {
        return Ok(Some(hashes));
    }

    let increment = match span.source.increments().get(name).await {
        Err(error) if error.is_unreadable() => return Ok(None),
        read => read?.1,
    };
    let end = claimed_hash(&increment, last);
    let first = Content::of_blocks(increment.blocks.into()).proposals().next();
    let hashes =
        first.filter(|first| first.sequence.0 == span.first).map(|first| first.prev).zip(end);
    Ok(hashes.inspect(|hashes| cache.insert(key, *hashes, 0)))
}
