//! A long chain for nodes that have none yet. Four nodes decide at most 166 records a second, so
//! they would take hours for a million. This module makes the records, and the nodes restore them.
//!
//! The rule: the records are a real archive. Each node verifies every signature and hash of it.

use super::nodes::Nodes;
use crate::progress::Progress;
use anyhow::Result;
use bytes::Bytes;
use cretoai_archive::{ChainProof, Frame, Lineage, OrderedVertex};
use cretoai_control::{archive::SEGMENT, keys::SecretKey};
use cretoai_types::{
    AdminPolicy, CheckedVertex, CheckpointCertificate, CheckpointState, Domain, Epoch, Genesis,
    GenesisMember, Hash, NodeId, Origin, Outcome, Payload, Proposal, PublicKey, REMEMBERED_MS,
    Record, Sequence, Signature, SignedGenesis, Signer, Tip, View, encode, outcome_leaves,
    outcomes_root,
};
use futures::future::try_join_all;

/// The name of the chain and of its only validator.
const NAME: &str = "history";
/// The time of all its records, Unix milliseconds.
const TIME_MS: u64 = 1_700_000_000_000;

/// Gives the same signature to everything. No hash covers a signature, so this leads to the last
/// chain hash in a fraction of the time.
struct Unsigned(PublicKey, Signature);

impl Signer for Unsigned {
    fn public_key(&self) -> &PublicKey {
        &self.0
    }

    fn sign(&self, _: &[u8]) -> Signature {
        self.1.clone()
    }
}

/// A chain whose records have one payload each.
struct History {
    key: SecretKey,
    genesis: SignedGenesis,
    records: u64,
}

impl History {
    fn new(records: u64) -> Result<Self> {
        let (admin, key) = (SecretKey::generate()?, SecretKey::generate()?);
        let proof = key.sign(&Genesis::possession_message(NAME, NAME));
        let member = GenesisMember { name: NAME.into(), key: key.public_key().clone(), proof };
        let admins = AdminPolicy::one(admin.public_key().clone());
        let genesis = Genesis::new(NAME, admins, vec![member], TIME_MS);
        Ok(Self { key, genesis: SignedGenesis::sign(genesis, &[&admin]), records })
    }

    fn domain(&self) -> Domain {
        Domain { chain_id: self.genesis.genesis.chain_id(), epoch: Epoch(0) }
    }

    /// The records in order, each with its vertex.
    fn records(&self, signer: &dyn Signer) -> impl Iterator<Item = (Record, CheckedVertex)> {
        let domain = self.domain();
        let (mut prev, mut tip) = (domain.chain_id, Tip::default());
        (1..=self.records).map(move |number| {
            let data = format!("payload {number}").into_bytes();
            let payloads =
                vec![Payload { key: [0; 16], valid_until_ms: TIME_MS, topic: None, data }];
            let (links, items) = (Vec::new(), Vec::new());
            let vertex = CheckedVertex::seal(
                &domain,
                signer,
                NodeId(0),
                tip,
                links,
                TIME_MS,
                payloads,
                items,
            );
            tip = vertex.tip();
            let (sequence, origin_view) = (Sequence(number), View(0));
            let record = Record {
                proposal: Proposal {
                    sequence,
                    prev,
                    time_ms: TIME_MS,
                    origin_view,
                    cut: vec![tip],
                },
                vertices: vec![vertex.id()],
                outcomes: outcomes_root(&outcome_leaves([(
                    &vertex,
                    [Outcome::Executed].as_slice(),
                )])),
            };
            prev = record.chain_hash(&domain);
            (record, vertex)
        })
    }

    /// The checkpoint after the last record, if there is one.
    fn end(&self) -> Option<CheckpointCertificate> {
        let unsigned = Unsigned(self.key.public_key().clone(), self.key.sign(&[]));
        let (last, _) = self.records(&unsigned).last()?;
        let Domain { chain_id, epoch } = self.domain();
        let state = CheckpointState {
            epoch,
            sequence: last.proposal.sequence,
            chain_hash: last.chain_hash(&self.domain()),
            tips: last.proposal.cut,
            root: Hash::ZERO,
            successor: None,
        };
        let signatures = vec![(NodeId(0), self.key.sign(&state.signing_message(chain_id)))];
        Some(CheckpointCertificate { state, signatures })
    }

    fn lineage(&self, end: CheckpointCertificate) -> Lineage {
        let genesis = self.genesis.clone();
        Lineage(vec![ChainProof { genesis, epochs: Vec::new(), checkpoint: Some(end) }])
    }

    /// The frames of all records, in parts of the size that a backup has.
    fn segments(&self) -> impl Iterator<Item = Bytes> {
        let mut records = self.records(&self.key);
        std::iter::from_fn(move || {
            let mut segment = Vec::new();
            while segment.len() < SEGMENT
                && let Some((record, vertex)) = records.next()
            {
                let (vertex, outcomes) = (vertex.vertex().clone(), vec![Outcome::Executed]);
                let vertex = Box::new(OrderedVertex { vertex, outcomes });
                segment.extend(Frame::Record(record).to_bytes());
                segment.extend(Frame::Vertex(vertex).to_bytes());
            }
            (!segment.is_empty()).then(|| segment.into())
        })
    }
}

/// Brings so many records into all nodes. Returns the origin of a chain that continues them, or
/// nothing for no records.
///
/// # Errors
/// A node refuses them, for example because its disk is full.
pub async fn restore(nodes: &Nodes<'_>, records: u64) -> Result<Option<Origin>> {
    let history = History::new(records)?;
    let Some(checkpoint) = history.end() else { return Ok(None) };
    let chain_id = history.domain().chain_id;
    let lineage = Bytes::from(encode(&history.lineage(checkpoint.clone())));
    let mut archives = Vec::new();
    for index in 0..nodes.pids().count() {
        let archive = nodes.archive(index).await?;
        archive.open_restore(nodes.control_key(), chain_id).await?;
        archive.put_lineage(lineage.clone()).await?;
        archives.push(archive);
    }
    let mut progress = Progress::new();
    for segment in history.segments() {
        let restored = archives.iter().map(|archive| archive.put_records(segment.clone()));
        let restored = try_join_all(restored).await?.first().map_or(0, |first| first.sequence);
        let per_cent = restored * 10 / records * 10;
        progress.tell(&format!("{per_cent} % of {records} records are restored"));
    }
    progress.done();
    Ok(Some(Origin { chain_id, checkpoint, time_ms: TIME_MS + REMEMBERED_MS }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_archive::{Frames, Replay};
    use cretoai_control::keys::MlDsa87;
    use std::sync::Arc;

    #[test]
    fn the_records_replay_to_the_checkpoint_that_was_signed_before_them() {
        let history = History::new(4_000).unwrap();
        let lineage = history.lineage(history.end().unwrap());
        let chain_id = history.domain().chain_id;
        let mut replay = Replay::begin(&lineage, chain_id, Arc::new(MlDsa87)).unwrap();
        for segment in history.segments() {
            for frame in Frames::of(&segment) {
                replay.take(frame.unwrap()).unwrap();
            }
            assert!(replay.is_between_records());
        }
        replay.finish().unwrap();
        assert_eq!(replay.payloads(), 4_000);
    }
}
