//! Chooses one object for each record, from the end of the ledger back to its start.

use super::{
    Cause, Span,
    candidates::{Candidate, Candidates, SourceBackup},
    duty::Duty,
    eras_from,
};
use crate::{
    BackupError,
    content::Content,
    history::claimed_hash,
    manifest::{Manifest, Object},
};
use cretoai_archive::Era;
use cretoai_types::Hash;
use std::collections::BTreeSet;

/// The state of the walk at the sequence `last`.
struct Walk {
    chain_id: String,
    /// The candidates that end before `last`, ordered by their end.
    earlier: Vec<Candidate>,
    /// The candidates that hold `last`.
    current: Vec<Candidate>,
    last: u64,
    /// The chain hash after `last`. It is unknown before a range that no backup names.
    chain_hash: Option<Hash>,
    /// The sequences at which the walk may end.
    cutoffs: [u64; 2],
}

/// Returns consecutive spans, oldest first, and the older backups that name them.
pub(super) async fn select(
    candidates: Candidates,
    head: &Manifest,
    eras: &[Era],
    duty: &Duty,
) -> Result<(Vec<Span>, Vec<SourceBackup>), BackupError> {
    let Candidates { all: mut earlier, backups, cutoff, lacking, .. } = candidates;
    earlier.retain(|candidate| candidate.span.segment.last > cutoff);
    earlier.sort_by_key(|candidate| candidate.span.segment.last);
    let (last, chain_hash) = (head.sequence, Some(head.chain_hash));
    let mut walk = Walk {
        chain_id: head.chain_id.to_string(),
        earlier,
        current: Vec::new(),
        last,
        chain_hash,
        cutoffs: [cutoff, duty.cutoff.map_or(0, |(sequence, _)| sequence)],
    };
    let mut spans = Vec::with_capacity(walk.earlier.len().max(head.segments.len()));
    let (mut ranks, mut intact) =
        (BTreeSet::new(), Span::of_manifest(&duty.directory, head).rev().peekable());
    while walk.last > cutoff {
        let is_reached =
            |span: &Span| span.segment.last >= walk.last && span.segment.last > lacking;
        while let Some(span) = intact.next_if(is_reached) {
            walk.current.push(Candidate { span, rank: 0 });
        }
        // The first record of a restored chain names the chain ID instead of this hash.
        let ended = eras_from(eras, walk.last).first().filter(|era| era.end.0 == walk.last);
        walk.chain_hash = ended.map(|era| era.chain_hash).or(walk.chain_hash);
        // A cutoff among an ancestor's records matches none of the chain's own manifests.
        if duty.cutoff.is_some_and(|at| (walk.last, walk.chain_hash) == (at.0, Some(at.1))) {
            break;
        }
        let span = match walk.choose().await? {
            // After a hole, the walk may have passed that cutoff without its chain hash.
            Some(Candidate { span, rank: 1.. })
                if span.fault == Some(Cause::Missing) && walk.last <= duty.expired =>
            {
                break;
            }
            Some(Candidate { span, rank }) => {
                ranks.insert(rank);
                span
            }
            None => match walk.gap(duty) {
                Some(gap) => gap,
                None => break,
            },
        };
        (walk.last, walk.chain_hash) = (span.first - 1, span.previous);
        let is_accepted = span.fault.is_some() && duty.accepts(span.first, span.segment.last);
        spans.push(Span { is_accepted, ..span });
    }
    spans.reverse();
    let used = ranks.into_iter().filter_map(|rank| backups.get(rank)).flatten();
    Ok((spans, used.cloned().collect()))
}

impl Walk {
    /// Returns the best candidate for `last`, cut to the records that it is to supply.
    async fn choose(&mut self) -> Result<Option<Candidate>, BackupError> {
        let last = self.last;
        let reached = self.earlier.partition_point(|candidate| candidate.span.segment.last < last);
        self.current.extend(self.earlier.drain(reached..));
        self.current.retain(|candidate| candidate.span.first <= last);
        loop {
            let order = |index: &usize| {
                let Candidate { span, rank } = &self.current[*index];
                // A rebuild must prefer an orphan, which stays until a manifest here has its
                // records.
                let is_elsewhere =
                    span.increment.is_some() || !span.source.is_of_chain(&self.chain_id);
                (span.fault.is_some(), is_elsewhere, *rank, span.first)
            };
            let Some(best) = (0..self.current.len()).min_by_key(order) else { return Ok(None) };
            let Candidate { mut span, rank } = self.current.swap_remove(best);
            if span.page.is_some() && !self.takes_whole(&span, rank) {
                self.add_parts(&span, rank).await?;
                continue;
            }
            let is_whole = span.segment.last == last && span.payloads.is_some();
            let mut claimed = is_whole.then_some(span.segment.chain_hash);
            if span.increment.is_some() && span.fault.is_none() {
                match increment_hashes(&span, last).await? {
                    Some((previous, end)) => (span.previous, claimed) = (Some(previous), Some(end)),
                    None => {
                        span.fault = Some(Cause::Unreadable);
                        self.current.push(Candidate { span, rank });
                        continue;
                    }
                }
            }
            let is_fork = claimed.zip(self.chain_hash).is_some_and(|(own, needed)| own != needed);
            if is_fork && rank > 0 {
                continue;
            }
            if let Some(chain_hash) = self.chain_hash.or(claimed) {
                span.segment.chain_hash = chain_hash;
            }
            (span.segment.last, span.payloads) = (last, span.payloads.filter(|_| is_whole));
            if span.fault.is_some() || span.increment.is_some() {
                self.yield_start(&mut span).await?;
            }
            return Ok(Some(Candidate { span, rank }));
        }
    }

    /// Whether the walk would choose every object of a page, one after another.
    fn takes_whole(&self, page: &Span, rank: usize) -> bool {
        let earlier = self.earlier.iter().rev();
        let mut inside = earlier.take_while(|other| other.span.segment.last >= page.first);
        page.segment.last == self.last
            && self.chain_hash.is_none_or(|needed| needed == page.segment.chain_hash)
            && !self.cutoffs.iter().any(|cutoff| (page.first..self.last).contains(cutoff))
            && inside.all(|other| other.rank > rank)
    }

    /// Makes each object of a page a candidate.
    async fn add_parts(&mut self, page: &Span, rank: usize) -> Result<(), BackupError> {
        for span in page.load().await?.into_iter().filter(|span| span.first <= self.last) {
            let list =
                if span.segment.last < self.last { &mut self.earlier } else { &mut self.current };
            list.push(Candidate { span, rank });
        }
        self.earlier.sort_by_key(|candidate| candidate.span.segment.last);
        Ok(())
    }

    /// Leaves the oldest records of a faulty span or an increment to a readable object.
    async fn yield_start(&self, span: &mut Span) -> Result<(), BackupError> {
        let earlier = self.earlier.iter().rev().map(|candidate| &candidate.span);
        let mut inside = earlier.take_while(|other| other.segment.last >= span.first);
        let is_better = |other: &&Span| {
            other.fault.is_none() && (other.increment.is_none() || span.fault.is_some())
        };
        let Some(other) = inside.find(is_better) else { return Ok(()) };
        let last = other.segment.last;
        // Only a manifest states the chain hash at the end of an object.
        let mut previous = other.payloads.map(|_| other.segment.chain_hash);
        if previous.is_none() && span.fault.is_none() {
            previous = increment_hashes(span, last).await?.map(|(_, end)| end);
        }
        (span.first, span.previous, span.payloads) = (last + 1, previous, None);
        Ok(())
    }

    /// Returns the span of the records up to `last` that no candidate has, or `None` if the
    /// bucket owes none of them.
    fn gap(&self, duty: &Duty) -> Option<Span> {
        let held = self.earlier.last().map(|candidate| candidate.span.segment.last + 1);
        let first = held.unwrap_or(duty.first).max(duty.expired.saturating_add(1));
        if first > self.last {
            return None;
        }
        let first = first.max(duty.boundary_before(self.last));
        let nothing = Object { hash: Hash::ZERO, bytes: 0, stored: 0, key: None };
        let span = Span::new(&duty.directory, nothing, first, self.last);
        Some(Span { fault: Some(Cause::NoBackup), ..span })
    }
}

/// Returns the chain hashes that an increment claims before its first record and after `last`, or
/// `None` if it is damaged. No manifest states them, so they are cached.
async fn increment_hashes(span: &Span, last: u64) -> Result<Option<(Hash, Hash)>, BackupError> {
    let Some(name) = &span.increment else { return Ok(None) };
    let (cache, key) =
        (&span.source.caches.increments, (name.object.hash, name.object.stored, last));
    if let Some(hashes) = cache.get(&key) {
        return Ok(Some(hashes));
    }
    let increment = match span.source.increment(name).await {
        Err(error) if error.is_lost() => return Ok(None),
        read => read?.1,
    };
    let end = claimed_hash(&increment, last);
    let first = Content::of_blocks(increment.blocks.into()).proposals().next();
    let hashes =
        first.filter(|first| first.sequence.0 == span.first).map(|first| first.prev).zip(end);
    Ok(hashes.inspect(|hashes| cache.insert(key, *hashes, 0)))
}
