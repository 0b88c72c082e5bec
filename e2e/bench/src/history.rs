//! A long chain for nodes that have none yet. Four nodes decide at most 166 records a second, so
//! they would take hours for a million. This module makes the records, and the nodes restore them.
//!
//! The records are a real archive of four validators, as sealing leaves it: unsigned vertices, and
//! a certificate at each checkpoint. Each node verifies every hash and certificate, and writes its
//! own segments and indexes.

use super::nodes::{COUNT, Nodes};
use anyhow::{Context, Result};
use bytes::Bytes;
use cretoai_archive::{Block, BlockEncoder, ChainProof, Frame, Lineage};
use cretoai_control::{
    archive::{RestorePlan, SEGMENT},
    keys::SecretKey,
};
use cretoai_e2e::{load::lines, progress::Progress};
use cretoai_types::{
    AdminPolicy, CheckedVertex, CheckpointCertificate, CheckpointState, CompactVertex,
    DEFAULT_PROTOCOL, Domain, Epoch, Genesis, GenesisMember, Hash, NodeId, Origin, Outcome,
    Payload, Proposal, PublicKey, REMEMBERED_MS, Record, Sequence, Signature, SignedGenesis,
    Signer, Tip, View, encode, outcome_leaves, outcomes_root,
};
use futures::future::try_join_all;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::{sync::mpsc, task::spawn_blocking};

const NAME: &str = "history";
/// The time of the genesis, Unix milliseconds.
const TIME_MS: u64 = 1_700_000_000_000;
const RECORD_INTERVAL_MS: u64 = 100;
const SPARSE_INTERVAL: u64 = 1_024;

/// Stands in for a signature that is dropped anyway.
struct Unsigned(PublicKey, Signature);

impl Signer for Unsigned {
    fn public_key(&self) -> &PublicKey {
        &self.0
    }

    fn sign(&self, _: &[u8]) -> Signature {
        self.1.clone()
    }
}

/// A chain whose records have one log line each.
struct History {
    quorum: Vec<SecretKey>,
    unsigned: Unsigned,
    genesis: SignedGenesis,
    domain: Domain,
    random: SmallRng,
    sequence: u64,
    chain_hash: Hash,
    tips: Vec<Tip>,
    /// Up to this record, certificates are [`SPARSE_INTERVAL`] apart.
    sparse: u64,
}

/// Consecutive blocks that end at a checkpoint.
struct Chunk {
    blocks: Bytes,
    checkpoint: CheckpointCertificate,
    payload_ids: Vec<Hash>,
}

impl History {
    fn new() -> Result<Self> {
        let admin = SecretKey::generate()?;
        let mut keys = (0..COUNT).map(|_| SecretKey::generate()).collect::<Result<Vec<_>, _>>()?;
        let members = keys.iter().enumerate().map(|(index, key)| {
            let name = format!("{NAME}-{index}");
            let proof = key.sign(&Genesis::possession_message(NAME, &name));
            GenesisMember { name, key: key.public_key().clone(), proof }
        });
        let admins = AdminPolicy::one(admin.public_key().clone());
        let mut genesis = Genesis::new(NAME, admins, members.collect(), TIME_MS);
        genesis.protocol = DEFAULT_PROTOCOL;
        let chain_id = genesis.chain_id();
        keys.pop();
        Ok(Self {
            quorum: keys,
            unsigned: Unsigned(admin.public_key().clone(), admin.sign(&[])),
            genesis: SignedGenesis::sign(genesis, &[&admin]),
            domain: Domain { chain_id, epoch: Epoch(0) },
            random: SmallRng::seed_from_u64(0),
            sequence: 0,
            sparse: 0,
            chain_hash: chain_id,
            tips: vec![Tip::default(); COUNT],
        })
    }

    /// The next record, and its vertex. The lanes take turns.
    fn record(&mut self) -> (Record, CheckedVertex) {
        self.sequence += 1;
        let (lane, time_ms) = (self.sequence as usize % COUNT, time_of(self.sequence));
        let payload = Payload {
            key: self.random.random(),
            valid_until_ms: time_ms + 30_000,
            topic: None,
            data: lines::line(self.sequence).into_bytes(),
        };
        let vertex = CheckedVertex::seal(
            &self.domain,
            &self.unsigned,
            NodeId(lane as u32),
            self.tips[lane],
            Vec::new(),
            time_ms,
            vec![payload],
            Vec::new(),
        );
        self.tips[lane] = vertex.tip();
        let record = Record {
            proposal: Proposal {
                sequence: Sequence(self.sequence),
                prev: self.chain_hash,
                time_ms,
                origin_view: View(0),
                cut: self.tips.clone(),
            },
            vertices: vec![vertex.id()],
            outcomes: outcomes_root(&outcome_leaves([(&vertex, [Outcome::Executed].as_slice())])),
        };
        self.chain_hash = record.chain_hash(&self.domain);
        (record, vertex)
    }

    fn checkpoint(&self) -> CheckpointCertificate {
        let state = CheckpointState {
            epoch: self.domain.epoch,
            sequence: Sequence(self.sequence),
            chain_hash: self.chain_hash,
            tips: self.tips.clone(),
            root: Hash::ZERO,
            successor: None,
        };
        let message = state.signing_message(self.domain.chain_id);
        let signatures = (0..).zip(&self.quorum).map(|(id, key)| (NodeId(id), key.sign(&message)));
        CheckpointCertificate { state, signatures: signatures.collect() }
    }

    /// The next records: about `size` bytes of them, and none after `last`.
    fn chunk(&mut self, last: u64, size: usize) -> Result<Chunk> {
        let (mut encoder, domain) = (BlockEncoder::default(), self.domain);
        let (mut blocks, mut payload_ids) = (Vec::<Block>::new(), Vec::new());
        loop {
            let (record, vertex) = self.record();
            payload_ids.extend(vertex.payloads().map(|(id, _)| id));
            let vertex = CompactVertex::from(vertex.vertex().clone()).unsigned();
            blocks.extend(encoder.push(domain, Frame::Record(record))?);
            blocks.extend(encoder.push(domain, Frame::of_vertex(vertex, vec![Outcome::Executed]))?);
            let interval = self.genesis.genesis.parameters.checkpoint_interval;
            let interval = if self.sequence < self.sparse { SPARSE_INTERVAL } else { interval };
            if !self.sequence.is_multiple_of(interval) && self.sequence < last {
                continue;
            }
            let checkpoint = self.checkpoint();
            blocks.extend(encoder.push(domain, Frame::Checkpoint(Box::new(checkpoint.clone())))?);
            blocks.extend(encoder.flush()?);
            let parts: Vec<&[u8]> = blocks.iter().map(Block::as_bytes).collect();
            if self.sequence >= last || parts.iter().map(|part| part.len()).sum::<usize>() >= size {
                return Ok(Chunk { blocks: parts.concat().into(), checkpoint, payload_ids });
            }
        }
    }
}

fn time_of(sequence: u64) -> u64 {
    TIME_MS + sequence * RECORD_INTERVAL_MS
}

fn lineage(genesis: &SignedGenesis, end: &CheckpointCertificate) -> Lineage {
    let (genesis, checkpoint) = (genesis.clone(), Some(end.clone()));
    Lineage(vec![ChainProof { genesis, epochs: Vec::new(), checkpoint }])
}

/// Brings so many records into all nodes, and passes the id of each payload to `each`. Returns the
/// origin of a chain that continues them, or nothing for no records.
///
/// # Errors
/// A node refuses them, for example because its disk is full.
pub async fn restore(
    nodes: &Nodes<'_>,
    records: u64,
    each: impl FnMut(Hash),
) -> Result<Option<Origin>> {
    restore_into(nodes, nodes.pids().count(), History::new()?, records, each).await
}

/// As [`restore`], in a fraction of the time and space: one node restores, and the others share its
/// files. Signing dominates the rest, so only the newest `dense` records get every certificate.
///
/// # Errors
/// The node refuses the records, or its files cannot be cloned.
pub async fn restore_once(
    nodes: &mut Nodes<'_>,
    records: u64,
    dense: u64,
) -> Result<Option<Origin>> {
    let history = History { sparse: records.saturating_sub(dense), ..History::new()? };
    let origin = restore_into(nodes, 1, history, records, drop).await?;
    nodes.clone_first("db").await?;
    Ok(origin)
}

async fn restore_into(
    nodes: &Nodes<'_>,
    count: usize,
    mut history: History,
    records: u64,
    mut each: impl FnMut(Hash),
) -> Result<Option<Origin>> {
    if records == 0 {
        return Ok(None);
    }
    let (genesis, chain_id) = (history.genesis.clone(), history.domain.chain_id);
    let mut archives = Vec::new();
    for index in 0..count {
        let archive = nodes.archive(index).await?;
        archive.open_restore(nodes.control_key(), chain_id).await?;
        archives.push(archive);
    }
    // The next chunk is made while the nodes verify this one.
    let (sender, mut chunks) = mpsc::channel(1);
    spawn_blocking(move || {
        while history.sequence < records
            && sender.blocking_send(history.chunk(records, SEGMENT)).is_ok()
        {}
    });
    let (mut progress, mut end) = (Progress::new(), None);
    while let Some(chunk) = chunks.recv().await {
        let Chunk { blocks, checkpoint, payload_ids } = chunk?;
        // Extending the restore chunk by chunk saves computing the last chain hash in advance.
        let lineage = Bytes::from(encode(&lineage(&genesis, &checkpoint)));
        let (bytes, payloads) = (blocks.len() as u64, payload_ids.len() as u64);
        let plan = RestorePlan { first: 1, bytes, payloads, sealed: true, hides_entries: false };
        let puts = archives.iter().map(async |archive| {
            archive.put_lineage(lineage.clone()).await?;
            archive.plan_restore(&plan).await?;
            archive.put_blocks(blocks.clone()).await
        });
        try_join_all(puts).await?;
        payload_ids.into_iter().for_each(&mut each);
        let percent = checkpoint.state.sequence.0 * 5 / records * 20;
        progress.tell(&format!("{percent} % of {records} records are restored"));
        end = Some(checkpoint);
    }
    progress.done();
    let checkpoint = end.context("no record was made")?;
    Ok(Some(Origin { chain_id, checkpoint, time_ms: time_of(records) + REMEMBERED_MS }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_archive::{Blocks, Replay};
    use cretoai_control::keys::MlDsa87;
    use std::sync::Arc;

    #[test]
    fn chunks_replay_to_the_last_checkpoint() {
        let mut history = History::new().unwrap();
        let chunks = [1, usize::MAX].map(|size| history.chunk(300, size).unwrap());
        assert_eq!(chunks.each_ref().map(|chunk| chunk.payload_ids.len()), [64, 236]);
        let lineage = lineage(&history.genesis, &chunks[1].checkpoint);
        let mut replay =
            Replay::begin(&lineage, history.domain.chain_id, Arc::new(MlDsa87)).unwrap();
        for block in chunks.iter().flat_map(|chunk| Blocks::new(&chunk.blocks[..])) {
            replay.take_block(&block.unwrap()).unwrap();
        }
        replay.finish().unwrap();
        assert_eq!(replay.payloads(), 300);
    }
}
