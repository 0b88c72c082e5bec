//! The pages of an extract.

use crate::{
    erasure::erasure_at,
    record::{Head, RecordData, Selection},
    source::{PageProgress, RecordSource},
};
use cretoai_erasure::Masks;
use cretoai_types::Payload;
use cretoai_verify::extract::{Cursor, Page, RecordHead, Scope, frame};
use std::{borrow::Cow, ops::ControlFlow};

/// A page ends with the frame that brings it to this size.
const PAGE_BYTES: usize = 2 << 20;
/// The payloads that are hashed together, in the lanes of vector instructions.
const HASH_BATCH: usize = 256;

/// Returns the frames of an extract from a cursor on, or `None` if the source lacks a record.
///
/// # Errors
/// The source failed.
pub fn extract_page<S: RecordSource>(
    source: &S,
    masks: &Masks,
    scope: &Scope,
    mut at: Cursor,
) -> Result<Option<Page>, S::Error> {
    let (mut bytes, mut read_bytes, first) = (Vec::new(), 0, at.sequence);
    loop {
        let Some(data) = source.record(at.sequence)? else { return Ok(None) };
        let Head { domain, record, .. } = data.head();
        if at.frames == 0 {
            bytes.extend(frame(&RecordHead::new(domain.epoch, record, data.payload_count()?)));
            at.frames = 1;
        }
        let (skipped, mut is_split) = (at.frames - 1, false);
        data.scan(Selection::From(skipped), |vertex| {
            read_bytes += vertex.header.payload_bytes as usize;
            let wanted: Vec<_> = vertex.iter().filter(|payload| payload.index >= skipped).collect();
            for batch in wanted.chunks(HASH_BATCH) {
                let decoded = batch.iter().map(|payload| payload.decode().map(Cow::into_owned));
                let decoded = decoded.collect::<Result<Vec<_>, _>>()?;
                let ids = Payload::ids(&decoded, domain.chain_id);
                for ((payload, id), decoded) in batch.iter().zip(ids).zip(decoded) {
                    if bytes.len() >= PAGE_BYTES {
                        is_split = true;
                        return Ok(ControlFlow::Break(()));
                    }
                    let leaf = payload.leaf_with(id);
                    let time_ms = record.proposal.time_ms;
                    bytes.extend(
                        match erasure_at(masks, leaf.topic.as_ref(), (at.sequence.0, leaf.index)) {
                            Some(erasure) => scope.erased_frame(&leaf, time_ms, erasure),
                            None => scope.leaf_frame(&leaf, time_ms, || Ok(decoded))?,
                        },
                    );
                    at.frames += 1;
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if is_split || at.sequence >= at.last {
            return Ok(Some(Page { bytes, next: is_split.then_some(at) }));
        }
        let (next, is_full) = (at.sequence.next(), bytes.len() >= PAGE_BYTES);
        at = Cursor { sequence: next, frames: 0, ..at };
        if source.ends_page(&PageProgress { next, records: next.0 - first.0, read_bytes, is_full })
        {
            return Ok(Some(Page { bytes, next: Some(at) }));
        }
    }
}
