//! The pages of an extract. A page depends only on its records, so all nodes cut it alike.

use crate::{History, StorageError};
use cretoai_types::{EncodedVertex, Hash, OutcomeLeaf, SignedGenesis, merkle_root};
use cretoai_verify::extract::{Content, Cursor, Page, RecordHead, Scope, frame};

/// A page ends with the frame that brings it to this size.
const PAGE_BYTES: usize = 2 << 20;
/// A page also ends after so many records, or bytes of payloads of any topic, because other reads
/// wait meanwhile.
const PAGE_RECORDS: u64 = 1_024;
const READ_BYTES: usize = 16 << 20;

impl History {
    /// The frames of an extract from a cursor on, or nothing if a record is not here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn extract_page(
        &self,
        chain_id: Hash,
        scope: &Scope,
        mut at: Cursor,
    ) -> Result<Option<Page>, StorageError> {
        let (mut bytes, mut read, first) = (Vec::new(), 0, at.sequence);
        loop {
            let sequence = at.sequence;
            let Some(finalized) = self.finalized(sequence)? else { return Ok(None) };
            let chain_id = self.domain_of(chain_id, sequence, finalized.epoch)?.chain_id;
            let time_ms = finalized.record.proposal.time_ms;
            if at.frames == 0 {
                let head = RecordHead {
                    epoch: finalized.epoch,
                    proposal: finalized.record.proposal.clone(),
                    vertices: merkle_root(&finalized.record.vertices),
                    leaves: finalized.outcomes.iter().map(Vec::len).sum::<usize>() as u32,
                };
                bytes.extend(frame(&head));
                at.frames = 1;
            }
            let (skipped, mut end) = (at.frames - 1, 0);
            for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
                let indexes = end..end + outcomes.len() as u32;
                end = indexes.end;
                if indexes.is_empty() || end <= skipped {
                    continue;
                }
                let encoded = self.encoded_vertex(sequence, author, tip)?;
                let vertex = EncodedVertex::parse(&encoded).map_err(|e| self.unreadable(&e))?;
                read += vertex.header.payload_bytes as usize;
                let payloads = vertex.payloads.iter().zip(outcomes).zip(indexes);
                for ((payload, &outcome), index) in payloads.filter(|(_, nth)| *nth >= skipped) {
                    if bytes.len() >= PAGE_BYTES {
                        return Ok(Some(Page { bytes, next: Some(at) }));
                    }
                    let (topic, id) = (payload.topic.clone(), payload.id(chain_id));
                    let leaf = OutcomeLeaf { index, topic, payload: id, outcome };
                    let content = scope.selects(&leaf, time_ms).then(|| payload.decode());
                    let content = content.transpose().map_err(|e| self.unreadable(&e))?;
                    bytes.extend(frame(&(leaf, content.map(Content::from))));
                    at.frames += 1;
                }
            }
            if sequence >= at.last {
                return Ok(Some(Page { bytes, next: None }));
            }
            at = Cursor { sequence: sequence.next(), frames: 0, ..at };
            if read >= READ_BYTES || at.sequence.0 - first.0 >= PAGE_RECORDS {
                return Ok(Some(Page { bytes, next: Some(at) }));
            }
        }
    }

    /// The genesis of an older chain whose records are here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn older_genesis(&self, chain_id: Hash) -> Result<Option<SignedGenesis>, StorageError> {
        let chain = self.past()?.iter().find(|(id, _)| *id == chain_id);
        Ok(chain.map(|(_, chain)| chain.genesis.clone()))
    }
}
