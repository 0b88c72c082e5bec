//! Implements [`RecordSource`] over the tail and the segments.

use super::History;
use crate::{
    error::StorageError,
    schema::{
        FINALIZED,
        rows::{Finalized, StoredRecord},
    },
};
use cretoai_archive::ChainProof;
use cretoai_entry::Cursor;
use cretoai_ledger::{Head, Payloads, RecordData, RecordSource, Selection, VertexRef};
use cretoai_types::{
    DecodeError, Domain, EncodedVertex, Epoch, Hash, MAX_FOLLOWING, Proof, Sequence,
};
use std::{cell::Cell, ops::ControlFlow};

impl History {
    /// Returns the records of the chain `chain_id` and its ancestors, for [`cretoai_ledger`].
    #[must_use]
    pub fn source(&self, chain_id: Hash) -> impl RecordSource<Error = StorageError> {
        self.source_for_lookup(chain_id, None)
    }

    /// Returns a record source for the lookup of one payload. It passes `valid_until_ms` to
    /// [`Self::location_valid_until`].
    #[must_use]
    pub fn source_for_lookup(
        &self,
        chain_id: Hash,
        valid_until_ms: Option<u64>,
    ) -> impl RecordSource<Error = StorageError> {
        Source { history: self, chain_id, valid_until_ms }
    }
}

struct Source<'a> {
    history: &'a History,
    chain_id: Hash,
    /// The expiry of the payload that is looked up, if it is known.
    valid_until_ms: Option<u64>,
}

/// Where a record was when it was opened. One in the tail stays readable if it is sealed later.
enum Tier {
    Tail(Finalized),
    Sealed(StoredRecord),
}

struct OpenRecord<'a> {
    history: &'a History,
    chain_id: Hash,
    tier: Tier,
}

impl<'a> RecordSource for Source<'a> {
    type Error = StorageError;
    type Record = OpenRecord<'a>;

    fn record(&self, sequence: Sequence) -> Result<Option<OpenRecord<'a>>, StorageError> {
        let history = self.history;
        // A seal registers its segment before it deletes the rows, so the tail is tried first.
        let tier = match history.db.get(FINALIZED, &sequence.0.to_be_bytes())? {
            Some(finalized) => Some(Tier::Tail(finalized)),
            None => history.segments.sealed_record(sequence)?.map(Tier::Sealed),
        };
        let chain_id = history.chain.past_of(sequence)?.map_or(self.chain_id, |(id, _)| *id);
        Ok(tier.map(|tier| OpenRecord { history, chain_id, tier }))
    }

    fn locate(&self, id: &Hash) -> Result<Option<Cursor>, StorageError> {
        let location = self.history.location_valid_until(id, self.valid_until_ms)?;
        Ok(location.map(|location| Cursor { sequence: location.sequence.0, index: location.index }))
    }

    fn proof(&self, sequence: Sequence, epoch: Epoch) -> Result<Option<Proof>, StorageError> {
        let proof = self.history.proofs.nearest_proof(sequence)?;

        // Every record has a proof within `MAX_FOLLOWING` records. If the epoch goes on beyond
        // that, the proof is missing and not merely pending.
        let beyond_reach = Sequence(sequence.0.saturating_add(MAX_FOLLOWING as u64)).next();
        if proof.is_none()
            && self.history.record_at(beyond_reach)?.is_some_and(|record| record.epoch == epoch)
        {
            return Err(self.missing(sequence, format!("the proof of sequence {sequence}")));
        }
        Ok(proof)
    }

    fn ancestor(&self, chain_id: Hash) -> Result<Option<&ChainProof>, StorageError> {
        let ancestors = self.history.chain.past()?;
        Ok(ancestors.iter().find(|(id, _)| *id == chain_id).map(|(_, chain)| chain))
    }

    fn missing(&self, sequence: Sequence, what: String) -> StorageError {
        self.history.chain.missing(sequence, what)
    }
}

impl OpenRecord<'_> {
    fn sequence(&self) -> Sequence {
        self.head().record.proposal.sequence
    }

    fn scan_tail(
        &self,
        finalized: &Finalized,
        selection: Selection<'_>,
        mut visit: impl FnMut(VertexRef<'_, StorageError>) -> Result<ControlFlow<()>, StorageError>,
    ) -> Result<(), StorageError> {
        let damaged = |error: &DecodeError| self.history.db.unreadable(error);
        let mut end = 0;
        for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
            let first_index = end;
            end += outcomes.len() as u32;
            if !selection.includes((author, tip.height), &(first_index..end)) {
                continue;
            }

            let bytes = self.history.encoded_vertex(self.sequence(), author, tip)?;
            let vertex = EncodedVertex::parse(&bytes).map_err(|error| damaged(&error))?;
            let header = &vertex.header;
            let payloads = Payloads::Encoded(&vertex.payloads, &damaged);
            if visit(VertexRef { header, first_index, payloads, outcomes })?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn scan_sealed(
        &self,
        selection: Selection<'_>,
        mut visit: impl FnMut(VertexRef<'_, StorageError>) -> Result<ControlFlow<()>, StorageError>,
    ) -> Result<(), StorageError> {
        let continues = Cell::new(true);
        let mut result = Ok(());
        let is_selected = |indexes| continues.get() && selection.overlaps(&indexes);
        let is_retained = self.history.segments.visit_sealed(
            self.sequence(),
            is_selected,
            |first_index, stored| {
                let header = &stored.header;
                let outcomes = &stored.outcomes[..];
                let indexes = first_index..first_index + outcomes.len() as u32;
                if selection.includes((header.author, header.height), &indexes) {
                    let payloads = Payloads::Stored(&stored.payloads);
                    let flow = visit(VertexRef { header, first_index, payloads, outcomes });
                    continues.set(matches!(flow, Ok(ControlFlow::Continue(()))));
                    result = flow.map(drop);
                }
            },
        )?;
        if is_retained { result } else { Err(StorageError::Deleted(self.sequence())) }
    }
}

impl RecordData for OpenRecord<'_> {
    type Error = StorageError;

    fn head(&self) -> Head<'_> {
        let (Tier::Tail(Finalized { epoch, record, chain_hash, .. })
        | Tier::Sealed(StoredRecord { epoch, record, chain_hash })) = &self.tier;
        let domain = Domain { chain_id: self.chain_id, epoch: *epoch };
        Head { domain, record, chain_hash: *chain_hash }
    }

    fn payload_count(&self) -> Result<u32, StorageError> {
        if let Tier::Tail(finalized) = &self.tier {
            return Ok(finalized.outcomes.iter().map(Vec::len).sum::<usize>() as u32);
        }
        let count = self.history.segments.sealed_payload_count(self.sequence())?;
        count.ok_or(StorageError::Deleted(self.sequence()))
    }

    fn scan(
        &self,
        selection: Selection<'_>,
        visit: impl FnMut(VertexRef<'_, StorageError>) -> Result<ControlFlow<()>, StorageError>,
    ) -> Result<(), StorageError> {
        match &self.tier {
            Tier::Tail(finalized) => self.scan_tail(finalized, selection, visit),
            Tier::Sealed(_) => self.scan_sealed(selection, visit),
        }
    }
}
