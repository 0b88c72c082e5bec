//! The tail of a chain: the final records after its last checkpoint.
//!
//! A chain that has lost its quorum signs no further checkpoint, so no archive can hold these
//! records. Their commit or fast certificates still prove them, whichever node supplies them:
//!
//! 1. A certificate covers its proposal, and the proposal names the chain hash before it. That hash
//!    covers all earlier records, with their vertices and outcomes.
//! 2. Nothing covers the vertices and outcomes of the last certified record itself. The vertices
//!    are therefore recomputed from its cut, and the outcomes from its time.
//!
//! For example, a survivor supplies records 65 to 94, and the certificate of 94 is invalid. The
//! tail then ends at 93, and what the survivor says about the outcomes of 93 is ignored.

use crate::ChainProof;
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    Certificate, CompactVertex, Domain, Hash, NodeId, Outcome, OutcomeLeaf, Payload, Proposal,
    Record, Sequence, Tip, VALIDITY_WINDOW_MS, Validators, Verifier, Version, outcomes_root,
};
use std::collections::{BTreeMap, BTreeSet};

/// The records that a node has executed after its stable checkpoint. They are not verified yet.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Tail {
    /// The version of the format.
    pub version: Version<1>,
    /// The chain.
    pub chain_id: Hash,
    /// The newest sequence that the node says it has executed.
    pub executed: Sequence,
    /// The validators of the records. Each epoch ends with a checkpoint, so a tail has only one.
    pub validators: Validators,
    /// Consecutive records.
    pub records: Vec<TailRecord>,
}

/// A record of a [`Tail`].
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct TailRecord {
    /// The decided proposal.
    pub proposal: Proposal,
    /// Its vertices in execution order, each with the outcomes of its payloads.
    pub vertices: Vec<(CompactVertex, Vec<Outcome>)>,
    /// Its commit or fast certificate, if the node has one.
    pub certificate: Option<Certificate>,
}

/// The part of a [`Tail`] that verifies. It has at least one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedTail<'a> {
    /// The first record, which follows the checkpoint.
    pub first: u64,
    /// The last record.
    pub last: u64,
    /// The time of the last record, in Unix milliseconds.
    pub time_ms: u64,
    /// The payloads that executed, in order. One of the last record may be a duplicate of a payload
    /// before the checkpoint, which only the ledger can tell.
    pub payloads: Vec<TailPayload<'a>>,
}

/// A payload that a record of a tail has ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailPayload<'a> {
    /// Its ID.
    pub id: Hash,
    /// The sequence of its record.
    pub sequence: u64,
    /// Its position in that record.
    pub index: u32,
    /// The time of that record, in Unix milliseconds.
    pub time_ms: u64,
    /// The author of its vertex.
    pub lane: NodeId,
    /// The payload.
    pub payload: &'a Payload,
}

impl Tail {
    /// Returns the longest run of records that verifies from the checkpoint of `chain`, which the
    /// caller must have verified. Records up to that checkpoint are skipped.
    #[must_use]
    pub fn verify(&self, chain: &ChainProof, verifier: &dyn Verifier) -> Option<VerifiedTail<'_>> {
        let (frontier, state) = (chain.frontier(), &chain.checkpoint.as_ref()?.state);
        let expected = state.successor.unwrap_or_else(|| frontier.validators.hash());
        if self.chain_id != frontier.chain_id || self.validators.hash() != expected {
            return None;
        }
        let domain = Domain { chain_id: self.chain_id, epoch: self.validators.epoch };
        // A new epoch keeps the lanes of the validators that stay.
        let tips = BTreeMap::from_iter(frontier.validators.ids().zip(state.tips.iter().copied()));
        let tips = self.validators.ids().map(|id| tips.get(&id).copied().unwrap_or_default());
        let tips = Vec::from_iter(tips);

        let (mut previous, mut cut) = ((state.sequence, state.chain_hash), &tips);
        let (mut payloads, mut linked) = (Vec::new(), Vec::new());
        for record in self.records.iter().skip_while(|it| it.proposal.sequence <= state.sequence) {
            let proposal = &record.proposal;
            if (proposal.sequence, proposal.prev) != (previous.0.next(), previous.1) {
                break;
            }
            linked.push((record, cut, payloads.len()));
            let Some((chain_hash, executed)) = record.as_claimed(&domain) else { break };
            payloads.extend(executed);
            (previous, cut) = ((proposal.sequence, chain_hash), &proposal.cut);
        }
        let (last, ordered, earlier) =
            linked.into_iter().rev().find_map(|(record, cut, count)| {
                record.is_decided(&domain, &self.validators, verifier).then_some(())?;
                let vertices = record.vertices_after(cut, &domain)?;
                Some((&record.proposal, record.payloads(vertices, &domain)?, count))
            })?;
        payloads.truncate(earlier);
        // A payload that found no room in its lane counts too: its author would have retried it.
        let valid = last.time_ms..=last.time_ms.saturating_add(VALIDITY_WINDOW_MS);
        let mut seen = BTreeSet::from_iter(payloads.iter().map(|payload| payload.id));
        let executes =
            |it: &TailPayload<'_>| valid.contains(&it.payload.valid_until_ms) && seen.insert(it.id);
        payloads.extend(ordered.into_iter().filter(executes));
        let first = state.sequence.next().0;
        Some(VerifiedTail { first, last: last.sequence.0, time_ms: last.time_ms, payloads })
    }
}

impl TailRecord {
    fn is_decided(
        &self,
        domain: &Domain,
        validators: &Validators,
        verifier: &dyn Verifier,
    ) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| {
            certificate.sequence == self.proposal.sequence
                && certificate.digest == self.proposal.digest(domain)
                && certificate.decides(validators)
                && certificate.verify(domain.chain_id, validators, verifier).is_ok()
        })
    }

    /// Numbers the payloads of `vertices`, unless a body does not match its header.
    fn payloads<'a>(
        &self,
        vertices: Vec<&'a CompactVertex>,
        domain: &Domain,
    ) -> Option<Vec<TailPayload<'a>>> {
        let (sequence, time_ms) = (self.proposal.sequence.0, self.proposal.time_ms);
        let mut all = Vec::new();
        for vertex in vertices {
            for (id, payload) in vertex.verify_body(domain).ok()?.into_iter().zip(&vertex.payloads)
            {
                let (index, lane) = (u32::try_from(all.len()).ok()?, vertex.header.author);
                all.push(TailPayload { id, sequence, index, time_ms, lane, payload });
            }
        }
        Some(all)
    }

    /// Returns the chain hash and the executed payloads, by the node's own order and outcomes.
    fn as_claimed(&self, domain: &Domain) -> Option<(Hash, Vec<TailPayload<'_>>)> {
        let vertices = Vec::from_iter(self.vertices.iter().map(|(vertex, _)| vertex));
        let ids = vertices.iter().map(|vertex| vertex.header.id(domain)).collect();
        let outcomes = self.vertices.iter().flat_map(|(_, outcomes)| outcomes.iter().copied());
        let (mut leaves, mut executed) = (Vec::new(), Vec::new());
        for (ordered, outcome) in self.payloads(vertices, domain)?.into_iter().zip(outcomes) {
            let topic = ordered.payload.topic.clone();
            leaves.push(OutcomeLeaf { index: ordered.index, topic, payload: ordered.id, outcome });
            executed.extend((outcome == Outcome::Executed).then_some(ordered));
        }
        let (proposal, outcomes) = (self.proposal.clone(), outcomes_root(&leaves));
        Some((Record { proposal, vertices: ids, outcomes }.chain_hash(domain), executed))
    }

    /// Returns the vertices between the `previous` cut and this record's, in the order in which the
    /// engine executes them. Returns `None` if one is missing.
    fn vertices_after(&self, previous: &[Tip], domain: &Domain) -> Option<Vec<&CompactVertex>> {
        let supplied = self.vertices.iter().map(|(vertex, _)| (vertex.header.id(domain), vertex));
        let (mut supplied, mut ordered) = (BTreeMap::from_iter(supplied), BTreeMap::new());
        let Proposal { cut, sequence, .. } = &self.proposal;
        for (lane, (tip, decided)) in (0_u64..).zip(cut.iter().zip(previous)) {
            let (mut id, turn) = (tip.id, lane.wrapping_add(sequence.0) % cut.len() as u64);
            for above in (0..tip.height.0.checked_sub(decided.height.0)?).rev() {
                let vertex = supplied.remove(&id)?;
                id = vertex.header.parent;
                ordered.insert((above, turn), vertex);
            }
        }
        Some(ordered.into_values().collect())
    }
}
