//! Reads a record and recomputes all its hashes.

use super::History;
use crate::{error::StorageError, schema::rows::Finalized};
use cretoai_types::{
    CheckedVertex, CompactVertex, Domain, Hash, Outcome, Payload, Record, Sequence, Tip,
    VALIDITY_WINDOW_MS, merkle_root, outcome_leaves, outcomes_root,
};
use std::collections::BTreeMap;

/// Returns true if `vertex` has this id, and its payloads match the root in its header.
fn is_sound(vertex: &CheckedVertex, id: &Hash) -> bool {
    let payloads: Vec<Hash> = vertex.payloads().map(|(id, _)| id).collect();
    vertex.id() == *id && merkle_root(&payloads) == vertex.header().payload_root
}

impl History {
    /// Returns a decision with its vertices, and reports damage unless all hashes match. If
    /// `previous` is given, the record must follow that chain hash.
    pub(crate) fn sound_decision(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        previous: Option<Hash>,
    ) -> Result<(Finalized, Vec<CheckedVertex>), StorageError> {
        let finalized = self.finalized(sequence)?;
        let finalized = finalized.ok_or_else(|| self.db.damaged("its record is missing"))?;
        let Finalized { epoch, record, chain_hash, outcomes, .. } = &finalized;
        let domain = self.chain.domain_of(chain_id, sequence, *epoch)?;

        let follows = record.proposal.sequence == sequence
            && previous.is_none_or(|previous| previous == record.proposal.prev)
            && record.chain_hash(&domain) == *chain_hash;
        if !follows {
            return Err(self.db.damaged("its record does not follow from the one before"));
        }

        let mut vertices = Vec::with_capacity(record.vertices.len());
        for (author, tip) in finalized.places() {
            let vertex = self.compact_of(sequence, author, tip)?;
            vertices.push(self.sound_vertex(&domain, vertex, tip)?);
        }
        if vertices.len() != record.vertices.len() {
            return Err(self.db.damaged("the positions of its vertices are missing"));
        }

        let leaves = finalized.leaves(&vertices);
        if outcomes.len() != vertices.len() || outcomes_root(&leaves) != record.outcomes {
            return Err(self.db.damaged("the outcomes are not those of its record"));
        }
        Ok((finalized, vertices))
    }

    /// Returns `vertex` as a checked one, and reports damage unless its content matches `tip`.
    pub(crate) fn sound_vertex(
        &self,
        domain: &Domain,
        vertex: CompactVertex,
        tip: Tip,
    ) -> Result<CheckedVertex, StorageError> {
        let id = &tip.id;
        let vertex = CheckedVertex::trusted(vertex.into_vertex(), domain);
        if is_sound(&vertex, id) {
            Ok(vertex)
        } else {
            Err(self.db.damaged(format!("vertex {id} is altered")))
        }
    }

    /// Returns the outcomes of a record's payloads, verified against the record's outcome root.
    ///
    /// The `stored` outcomes are used if they match. Otherwise they are recomputed, which assumes
    /// that this store has the chain before the record.
    pub(crate) fn outcomes_of(
        &self,
        record: &Record,
        vertices: &[CheckedVertex],
        stored: Vec<Vec<Outcome>>,
    ) -> Result<Vec<Vec<Outcome>>, StorageError> {
        let matches_root = |outcomes: &[Vec<Outcome>]| {
            let leaves = outcome_leaves(vertices.iter().zip(outcomes.iter().map(Vec::as_slice)));
            outcomes.len() == vertices.len() && outcomes_root(&leaves) == record.outcomes
        };
        if matches_root(&stored) {
            return Ok(stored);
        }

        let mut executed_in_record = BTreeMap::new();
        let mut outcomes = Vec::with_capacity(vertices.len());
        for vertex in vertices {
            let mut of_vertex = vec![];
            for (id, payload) in vertex.payloads() {
                let outcome = self.derive_outcome(record, id, payload, &executed_in_record)?;
                if outcome == Outcome::Executed {
                    executed_in_record.insert(id, record.proposal.sequence);
                }
                of_vertex.push(outcome);
            }
            outcomes.push(of_vertex);
        }

        if matches_root(&outcomes) {
            return Ok(outcomes);
        }

        Err(self.db.damaged(format!(
            "the outcomes of sequence {} are lost, and do not follow from the remaining data",
            record.proposal.sequence
        )))
    }

    /// Recomputes the outcome of a payload. The result is wrong if its lane had used up its share.
    fn derive_outcome(
        &self,
        record: &Record,
        id: Hash,
        payload: &Payload,
        executed_in_record: &BTreeMap<Hash, Sequence>,
    ) -> Result<Outcome, StorageError> {
        let time_ms = record.proposal.time_ms;
        if time_ms > payload.valid_until_ms {
            return Ok(Outcome::Expired);
        }

        let earlier = self.location(&id)?.filter(|location| location.outcome == Outcome::Executed);
        let executed_at = executed_in_record
            .get(&id)
            .copied()
            .or_else(|| earlier.map(|location| location.sequence));
        Ok(match executed_at {
            Some(executed_at) => Outcome::Duplicate { executed_at },
            None if payload.valid_until_ms > time_ms.saturating_add(VALIDITY_WINDOW_MS) => {
                Outcome::Early
            }
            None => Outcome::Executed,
        })
    }
}
