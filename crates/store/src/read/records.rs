//! Reads records, vertices and payloads from the tail or from a segment.
//!
//! Every read tries the tail first and the segments second. A concurrent seal registers its
//! segment before it deletes the rows, so this order finds the data in one of them.

use super::History;
use crate::{
    error::StorageError,
    schema::{
        FINALIZED, METADATA,
        rows::{Finalized, Location, StoredRecord},
    },
    tail::{
        keys::place,
        lanes::{Encoded, VertexMetadata},
    },
};
use cretoai_archive::StoredVertex;
use cretoai_types::{
    CompactVertex, EncodedVertex, Height, NodeId, Payload, Sequence, Tip, Vertex, decode, encode,
};
use rocksdb::IteratorMode;

impl History {
    /// Returns the newest decision, if there is one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn newest(&self) -> Result<Option<Finalized>, StorageError> {
        let row = self.db.rocks.iterator_cf(&self.db.family(FINALIZED)?, IteratorMode::End).next();
        let row = row.transpose().map_err(|e| self.db.failed(e))?;
        let row = row.map(|(_, bytes)| decode::<Finalized>(&bytes));

        let sealed = self.segments.sealed();
        match row.transpose().map_err(|e| self.db.unreadable(&e))? {
            Some(row) if row.record.proposal.sequence >= sealed => Ok(Some(row)),
            _ => self.segments.sealed_finalized(sealed),
        }
    }

    /// Returns the decision of `sequence`, with the outcomes of its payloads.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn finalized(&self, sequence: Sequence) -> Result<Option<Finalized>, StorageError> {
        match self.db.get(FINALIZED, &sequence.0.to_be_bytes())? {
            None => self.segments.sealed_finalized(sequence),
            found => Ok(found),
        }
    }

    /// Returns the decision of `sequence`, without the outcomes of its payloads.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn decision(&self, sequence: Sequence) -> Result<Option<Finalized<()>>, StorageError> {
        if let Some(row) = self.tail.tail_decision(sequence)? {
            return Ok(Some(row));
        }

        let sealed = self.segments.sealed_finalized(sequence)?;
        Ok(sealed.map(|Finalized { epoch, record, chain_hash, places, .. }| Finalized {
            epoch,
            record,
            chain_hash,
            places,
            outcomes: (),
        }))
    }

    /// Returns the record of `sequence`. Reads at most one block, however large the decision is.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn record_at(&self, sequence: Sequence) -> Result<Option<StoredRecord>, StorageError> {
        match self.tail.tail_decision(sequence)? {
            Some(Finalized { epoch, record, chain_hash, .. }) => {
                Ok(Some(StoredRecord { epoch, record, chain_hash }))
            }
            None => self.segments.sealed_record(sequence),
        }
    }

    /// Returns the decision of `sequence`, and fails if it is pruned or missing.
    pub(crate) fn record(&self, sequence: Sequence) -> Result<Finalized, StorageError> {
        self.finalized(sequence)?.ok_or_else(|| self.lacks_record(sequence))
    }

    /// Returns the record of `sequence`, and fails if it is pruned or missing.
    pub(crate) fn required_record(&self, sequence: Sequence) -> Result<StoredRecord, StorageError> {
        self.record_at(sequence)?.ok_or_else(|| self.lacks_record(sequence))
    }

    fn lacks_record(&self, sequence: Sequence) -> StorageError {
        self.chain.missing(sequence, format!("the record of sequence {sequence}"))
    }

    /// Returns the payload at `location`.
    ///
    /// # Errors
    /// When the store cannot be read, or the vertex is not there.
    pub fn payload(&self, location: &Location) -> Result<Payload, StorageError> {
        let Location { sequence, vertex, position, .. } = *location;
        let missing = || {
            let what = format!("payload {position} of vertex {vertex} of sequence {sequence}");
            self.chain.missing(sequence, what)
        };

        let Some(decision) = self.tail.tail_decision(sequence)? else {
            let read =
                |stored: &StoredVertex| Some(stored.payloads.get(position as usize)?.to_payload());
            let payload = self.segments.sealed_vertex_at(sequence, vertex, read)?;
            return payload.flatten().ok_or_else(missing);
        };

        let (author, tip) = decision.place(vertex as usize).ok_or_else(missing)?;
        let bytes = self.encoded_vertex(sequence, author, tip)?;
        let vertex = EncodedVertex::parse(&bytes).map_err(|e| self.db.unreadable(&e))?;
        let payload = vertex.payloads.get(position as usize).ok_or_else(missing)?;
        payload.decode().map_err(|e| self.db.unreadable(&e))
    }

    /// Returns a vertex of this chain, if it is stored with its signature.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn vertex(&self, author: NodeId, tip: Tip) -> Result<Option<Vertex>, StorageError> {
        Ok(self.compact_vertex(author, tip)?.and_then(CompactVertex::into_signed))
    }

    /// Returns a vertex of this chain, with or without its signature.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn compact_vertex(
        &self,
        author: NodeId,
        tip: Tip,
    ) -> Result<Option<CompactVertex>, StorageError> {
        if let Some(vertex) = self.tail.tail_vertex(author, tip)? {
            return Ok(Some(vertex));
        }
        let read = |stored: &StoredVertex| (stored.id == tip.id).then(|| stored.to_vertex());
        Ok(self.segments.sealed_slot(author, tip.height, read)?.flatten())
    }

    /// Returns a vertex that the record `sequence` orders, which may belong to an ancestor chain.
    ///
    /// # Errors
    /// When the store cannot be read, or the vertex is not there.
    pub fn compact_of(
        &self,
        sequence: Sequence,
        author: NodeId,
        tip: Tip,
    ) -> Result<CompactVertex, StorageError> {
        // An ordered vertex has its rows, so this needs no lock that a turn takes.
        match self.tail.encoded(&place(author, tip))? {
            Some(row) => row.decode().map_err(|e| self.db.unreadable(&e)),
            None => self.sealed_or_missing(sequence, author, tip),
        }
    }

    fn sealed_or_missing(
        &self,
        sequence: Sequence,
        author: NodeId,
        tip: Tip,
    ) -> Result<CompactVertex, StorageError> {
        let vertex =
            self.segments.sealed_vertex_of(sequence, author, tip, StoredVertex::to_vertex)?;
        let what = || format!("vertex {} of sequence {sequence}", tip.id);
        vertex.ok_or_else(|| self.chain.missing(sequence, what()))
    }

    /// Returns the encoding of a vertex that the record `sequence` orders, for
    /// [`EncodedVertex::parse`].
    pub(super) fn encoded_vertex(
        &self,
        sequence: Sequence,
        author: NodeId,
        tip: Tip,
    ) -> Result<Encoded<'_>, StorageError> {
        let vertex = match self.tail.encoded(&place(author, tip))? {
            Some(row) if row.is_signed() => return Ok(row),
            Some(row) => row.decode().map_err(|e| self.db.unreadable(&e))?,
            None => self.sealed_or_missing(sequence, author, tip)?,
        };
        Ok(Encoded::Owned(encode(&vertex.into_vertex())))
    }

    /// Returns the position of a vertex in the chain, if a decision has ordered it.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn metadata(
        &self,
        author: NodeId,
        tip: Tip,
    ) -> Result<Option<VertexMetadata>, StorageError> {
        if let Some(metadata) = self.db.get(METADATA, &place(author, tip))? {
            return Ok(Some(metadata));
        }
        let read = |stored: &StoredVertex| {
            (stored.id == tip.id)
                .then_some(VertexMetadata { finalized: stored.sequence, index: stored.position })
        };
        Ok(self.segments.sealed_slot(author, tip.height, read)?.flatten())
    }

    /// Returns the stored vertices of a lane with heights in `first..=last`, by height.
    pub(crate) fn slots(
        &self,
        author: NodeId,
        first: Height,
        last: Height,
    ) -> Result<Vec<Tip>, StorageError> {
        let mut tips = self.tail.tail_slots(author, first, last)?;
        for height in (first.0..=last.0).map(Height) {
            let Some(id) = self.segments.sealed_slot(author, height, |stored| stored.id)? else {
                break;
            };
            tips.push(Tip { height, id });
        }

        tips.sort_unstable_by_key(|tip| (tip.height, tip.id));
        tips.dedup();
        Ok(tips)
    }

    /// Returns the next sequence to try after an unreadable record. A segment that cannot be opened
    /// is skipped as a whole.
    pub(crate) fn skip_damage(&self, sequence: Sequence) -> Sequence {
        if !self.segments.segment(sequence).is_err_and(|error| error.is_damage()) {
            return sequence.next();
        }
        let catalog = self.segments.catalog();
        catalog.containing(sequence).map_or(sequence, |info| info.last).next()
    }
}
