//! The rules for vertices without a signature, and for the messages of protocol 2.

use super::{Broken, Checks, rule};
use crate::{crypto::SimVerifier, disk::Disk};
use cretoai_consensus::{
    Message,
    engine::{Turn, Write},
};
use cretoai_types::{
    Domain, MAX_FRAME, NodeId, PROTOCOL_2, Proof, Signature, Verifier, VertexHeader, encode,
};

impl Checks {
    pub(super) fn is_raised(&self) -> bool {
        self.validators().is_some_and(|validators| validators.protocol >= PROTOCOL_2)
    }

    fn is_authentic(&self, header: &VertexHeader, signature: &Signature) -> bool {
        let domain = Domain { chain_id: self.chain_id, epoch: header.epoch };
        let author = self.epochs.get(&header.epoch).map(|set| set.member(header.author));
        // An epoch that the turn itself opens is not known yet.
        author.is_none_or(|author| {
            author.is_some_and(|it| {
                SimVerifier.verify(&it.key, &header.signing_message(&domain), signature)
            })
        })
    }

    /// An honest node writes a vertex with its author's signature, or else together with its
    /// execution under a checkpoint. Returns how many of the latter the turn has.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn unsigned_vertices(&self, node: NodeId, turn: &Turn, disk: &Disk) -> Result<u64, Broken> {
        let mut count = 0;
        for write in &turn.writes {
            let Write::Vertex(vertex) = write else { continue };
            if let Some(signature) = vertex.signature() {
                let is_authentic = self.is_authentic(vertex.header(), signature);
                rule!(is_authentic, "unsigned: node {node} stores a forged signature");
                continue;
            }
            count += 1;
            rule!(self.is_raised(), "protocol: node {node} stores an unsigned vertex under 1");
            let mut records = turn.executions.iter().map(|execution| &execution.record);
            let Some(record) = records.find(|record| record.vertices.contains(&vertex.id())) else {
                return Err(format!("unsigned: node {node} holds an undecided unsigned vertex"));
            };
            let sequence = record.proposal.sequence;
            let covers = |write: &Write| {
                let proof = match write {
                    Write::RangeProof(proof) => Some(proof),
                    Write::Execution(execution) => execution.proof.as_ref(),
                    _ => None,
                };
                matches!(proof, Some(Proof::Checkpoint(it)) if it.state.sequence >= sequence)
            };
            rule!(
                disk.checkpoint_from(sequence).is_some() || turn.writes.iter().any(covers),
                "unsigned: node {node} executes {sequence} without signatures or a checkpoint"
            );
        }
        Ok(count)
    }

    /// An honest node sends messages of protocol 2 only on a raised chain, and never presents an
    /// unsigned vertex as signed.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn keeps_protocol(&self, node: NodeId, message: &Message) -> Result<(), Broken> {
        rule!(
            self.is_raised() || !message.needs_protocol_2(),
            "protocol: node {node} sends a message of protocol 2 under protocol 1"
        );
        let is_right = match message {
            Message::Vertex(vertex) | Message::Fetched(vertex) => vertex.is_signed(),
            Message::Recalled(recalled) => {
                recalled.vertex.iter().all(|it| self.is_authentic(&it.header, &it.signature))
            }
            Message::Ranges { .. } | Message::Vertices(_) => {
                let fits = encode(message).len() <= MAX_FRAME;
                rule!(fits, "bounds: node {node} sent a frame beyond {MAX_FRAME} bytes");
                true
            }
            _ => true,
        };
        rule!(is_right, "unsigned: node {node} sends an unsigned vertex as signed");
        Ok(())
    }
}
