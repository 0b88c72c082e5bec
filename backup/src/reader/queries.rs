//! Queries that read consecutive records: listings, receipts and extracts.

use super::{
    record::FullRecord,
    scan::{Scan, uncertified},
    summary::topic_key,
};
use cretoai_client::api::RecordPage;
use cretoai_http_api::{ApiError, PAGE_PAYLOADS};
use cretoai_search::records_with_key;
use cretoai_types::{
    Hash, MAX_FOLLOWING, MerklePath, OutcomeLeaf, Receipt, ReceiptProof, Topic, merkle_root,
};
use cretoai_verify::extract::{Content, Cursor, Page, RecordHead, Scope, frame};

/// A page of an extract ends with the frame that brings it to this size.
const EXTRACT_BYTES: usize = 2 << 20;

impl Scan<'_> {
    pub(super) fn records(
        &mut self,
        from: u64,
        limit: usize,
        topic: Option<&Topic>,
    ) -> Result<RecordPage, ApiError> {
        let (last, mut records, mut payloads) = (self.catalog.range.last, Vec::new(), 0);
        // Returns the next sequence once the page is full.
        let mut add = |scan: &mut Self, sequences: Vec<u64>| {
            for sequence in sequences {
                let record = scan.record(sequence)?;
                payloads += record.payloads.len();
                records.push(record.view(topic));
                if records.len() >= limit || payloads >= PAGE_PAYLOADS || scan.is_exhausted() {
                    return Ok(Some(sequence + 1));
                }
            }
            Ok::<_, ApiError>(None)
        };
        let next = match topic.map(topic_key) {
            None => add(self, (from..=last).take(limit).collect())?,
            Some(key) => self.find_map(
                self.catalog.overlapping(from, last),
                |summary| records_with_key(summary, &key, &(from..=last)),
                |scan, span, sequences| {
                    Ok(add(scan, sequences)?
                        .or(scan.is_exhausted().then_some(span.segment.last + 1)))
                },
            )?,
        };
        Ok(RecordPage { records, next: next.unwrap_or(from.max(last + 1)), newest: None })
    }

    /// The receipt of a record's payload. It is short unless an older chain decided the record.
    pub(super) fn receipt(
        &mut self,
        record: &FullRecord,
        index: usize,
    ) -> Result<Receipt, ApiError> {
        let (catalog, domain, sequence) = (self.catalog, record.domain, record.sequence());
        let certificate_of =
            |it: &FullRecord| it.certificate.as_ref().or(catalog.boundary(it.sequence())).cloned();
        let (mut certificate, mut following) = (certificate_of(record), Vec::new());
        while certificate.is_none() && following.len() < MAX_FOLLOWING {
            let next = self.record(sequence + 1 + following.len() as u64)?;
            following.push(next.record.link(&domain));
            certificate = certificate_of(&next);
        }
        let hashes: Vec<Hash> = record.leaves().map(OutcomeLeaf::hash).collect();
        let proof = certificate.zip(MerklePath::of(&hashes, index as u32));
        let (certificate, path) = proof.ok_or_else(|| uncertified(sequence))?;
        let older =
            catalog.chain(domain.chain_id).filter(|_| domain.chain_id != catalog.range.chain_id);
        let epochs = older.iter().flat_map(|chain| &chain.epochs).take(domain.epoch.0 as usize);
        Ok(Receipt {
            chain_id: domain.chain_id,
            epochs: epochs.cloned().collect(),
            sequence: record.record.proposal.sequence,
            leaf: record.payloads[index].0.clone(),
            path,
            previous: record.record.proposal.prev,
            record: record.record.link(&domain),
            following,
            proof: ReceiptProof::Checkpoint(certificate),
        })
    }

    /// A page ends with the archive at the latest, and the nodes continue from its cursor.
    pub(super) fn extract_page(&mut self, scope: &Scope, mut at: Cursor) -> Result<Page, ApiError> {
        let mut bytes = Vec::new();
        loop {
            let record = self.record(at.sequence.0)?;
            if at.frames == 0 {
                bytes.extend(frame(&RecordHead {
                    epoch: record.domain.epoch,
                    proposal: record.record.proposal.clone(),
                    vertices: merkle_root(&record.record.vertices),
                    leaves: record.payloads.len() as u32,
                }));
                at.frames = 1;
            }
            for (leaf, payload) in record.payloads.iter().skip(at.frames as usize - 1) {
                if bytes.len() >= EXTRACT_BYTES {
                    return Ok(Page { bytes, next: Some(at) });
                }
                let content =
                    scope.selects(leaf, record.time_ms()).then(|| Content::from(payload.clone()));
                bytes.extend(frame(&(leaf, content)));
                at.frames += 1;
            }
            if at.sequence >= at.last {
                return Ok(Page { bytes, next: None });
            }
            at = Cursor { sequence: at.sequence.next(), frames: 0, ..at };
            if bytes.len() >= EXTRACT_BYTES
                || at.sequence.0 > self.catalog.range.last
                || self.is_exhausted()
            {
                return Ok(Page { bytes, next: Some(at) });
            }
        }
    }
}
