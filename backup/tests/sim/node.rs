//! Nodes that serve the ledger, and prune it under `require_archived`.
//!
//! This models `crates/store/src/watermark.rs`, which needs RocksDB.

use crate::{checker::Checked, contents, scheduler::Process, world::World};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::{ChainProof, Increment};
use cretoai_backup::archiver::{LiveSource, Nodes};
use cretoai_bucket::commands::{create::ArchiveSource, restore::RestoreSink};
use cretoai_control::{
    archive::{ArchiveInfo, RestorePlan, Restored},
    archiver::{CUTOFF_TOPIC, Cutoff, LOSS_TOPIC, Loss, PruningStatus, SetWatermark, Watermark},
    client::ControlError,
};
use cretoai_types::{Sequence, encode};
use http::StatusCode;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// The time for which a watermark counts.
const LEASE: Duration = Duration::from_hours(2);
/// A response ends at the first certificate after a multiple of this many records. Each node has
/// other boundaries, as real ones have other segments.
const SEGMENT_RECORDS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Up,
    Down,
    /// Its disk is full, so it stays at this checkpoint and logs nothing.
    Full(u64),
}

pub struct Node {
    pub first: u64,
    pub health: Health,
    /// Whether it has survived the loss of the quorum, with records that no checkpoint covers.
    pub has_tail: bool,
    /// By source.
    pub watermarks: [Option<(Watermark, Instant)>; 2],
    /// The IDs of the archive that it prunes against. They are on its volume.
    pub archive: BTreeSet<String>,
    /// Set if its first archive was a mount point. It cannot tell that from a first backup.
    pub first_mount_point: Option<usize>,
}

impl Node {
    pub const fn new(first: u64) -> Self {
        Self {
            first,
            health: Health::Up,
            has_tail: false,
            watermarks: [None, None],
            archive: BTreeSet::new(),
            first_mount_point: None,
        }
    }

    /// A restart forgets the watermarks.
    pub fn restart(&mut self, health: Health) {
        (self.health, self.watermarks) = (health, [None, None]);
    }
}

impl World {
    pub fn node_end(&self, node: usize) -> u64 {
        if let Health::Full(end) = self.nodes[node].health { end } else { self.ledger.end() }
    }

    pub fn is_on_a_node(&self, sequence: u64) -> bool {
        (0..self.nodes.len())
            .any(|node| (self.nodes[node].first..=self.node_end(node)).contains(&sequence))
    }

    /// Whether a node has the record, and no watermark lets it prune that.
    pub fn is_kept_by_a_node(&self, sequence: u64) -> bool {
        (0..self.nodes.len()).any(|node| {
            let kept = self.archived(node).map_or(self.nodes[node].first, |archived| archived + 1);
            (kept..=self.node_end(node)).contains(&sequence)
        })
    }

    fn covers(&self, node: usize, watermark: &Watermark) -> bool {
        let own = self
            .ledger
            .get(watermark.sequence)
            .filter(|_| watermark.sequence <= self.node_end(node));
        (watermark.first..=watermark.sequence).contains(&self.nodes[node].first)
            && own.is_some_and(|own| own.chain_hash.to_string() == watermark.chain_hash)
    }

    fn archived(&self, node: usize) -> Option<u64> {
        let watermarks = self.nodes[node].watermarks.iter().flatten();
        let valid = watermarks
            .filter(|(watermark, at)| at.elapsed() < LEASE && self.covers(node, watermark));
        valid.map(|(watermark, _)| watermark.sequence).max()
    }

    fn prune_node(&mut self, node: usize) -> PruningStatus {
        let (due, archived) =
            (self.node_end(node).saturating_sub(self.node_retention), self.archived(node));
        let first = due.min(archived.unwrap_or(0)) + 1;
        if first > self.nodes[node].first && self.nodes[node].health != Health::Down {
            self.nodes[node].first = first;
            self.log(format_args!("  node {node} prunes up to {}", first - 1));
        }
        PruningStatus {
            required: true,
            archived,
            blocked: due >= self.nodes[node].first,
            ..PruningStatus::default()
        }
    }

    pub fn set_watermark(
        &mut self,
        (program, checked): (usize, &Checked),
        node: usize,
        request: &SetWatermark,
    ) -> PruningStatus {
        if let Some(archive) = request.watermark.as_ref().and_then(|it| it.archive.as_ref()) {
            let own = &mut self.nodes[node];
            let awaited_archives = archive.awaited(&own.archive);
            if !awaited_archives.is_empty() {
                own.watermarks[request.source as usize] = None;
                self.awaited_archives.extend(awaited_archives.clone());
                self.log_as(program, format_args!("is refused by node {node}"));
                return PruningStatus { awaited_archives, ..self.prune_node(node) };
            }
            if own.archive.is_empty() {
                own.first_mount_point = self.programs[program].mount_point;
            }
            if own.archive != archive.ids {
                (own.archive, own.watermarks) = (archive.ids.clone(), [None, None]);
            }
        }
        if let Some(watermark) = request.watermark.as_ref().filter(|it| self.covers(node, it)) {
            self.judge_watermark(
                program,
                checked,
                node,
                self.nodes[node].first..=watermark.sequence,
            );
        }
        let slot = &mut self.nodes[node].watermarks[request.source as usize];
        let old = std::mem::replace(slot, request.watermark.clone().map(|it| (it, Instant::now())));
        if old.map(|(watermark, _)| watermark) != request.watermark {
            let records = request.watermark.as_ref().map(|it| it.first..=it.sequence);
            self.log_as(program, format_args!("sets the watermark of node {node} to {records:?}"));
        }
        self.prune_node(node)
    }

    /// Certifies new records, unless most nodes cannot take them.
    pub fn append(&mut self, count: u64, topic: &str, data: &[u8]) -> bool {
        let up = self.nodes.iter().filter(|node| node.health == Health::Up).count();
        if 2 * up <= self.nodes.len() {
            return false;
        }
        let (first, now_ms) = (self.ledger.end() + 1, self.now_ms());
        self.ledger.append(count, topic, data, now_ms);
        self.log(format_args!("records {:?} in {topic}", first..=self.ledger.end()));
        for node in 0..self.nodes.len() {
            self.prune_node(node);
        }
        true
    }

    /// One segment of a node, from the record `from` up to at most the checkpoint `end`.
    fn segment(&mut self, node: usize, from: u64, end: u64) -> Result<Vec<u8>, ControlError> {
        if from < self.nodes[node].first {
            return Err(refusal(StatusCode::NOT_FOUND, "pruned"));
        }
        let number = |sequence: u64| (sequence + node as u64) / SEGMENT_RECORDS;
        let (mut segment, mut next) = (Vec::new(), from);
        while next <= end && number(next) == number(from) {
            let (blocks, last) = self.ledger.blocks(next);
            segment.extend_from_slice(blocks);
            next = last + 1;
        }
        Ok(segment)
    }
}

fn refusal(status: StatusCode, code: &str) -> ControlError {
    let address = SocketAddr::from(([127, 0, 0, 1], 9000));
    ControlError::Refused { address, status, code: code.into(), message: code.into() }
}

fn unreachable_node() -> ControlError {
    refusal(StatusCode::BAD_GATEWAY, "unreachable")
}

/// One program's client of one node.
pub struct Client {
    process: Process,
    node: usize,
    /// The checkpoint at which a scheduled backup opened the node's archive.
    opened_at: u64,
}

impl Client {
    pub fn open(process: &Process, node: usize) -> Self {
        Self { process: process.clone(), node, opened_at: process.shared.lock().node_end(node) }
    }

    async fn request<T>(
        &self,
        what: &str,
        effect: impl FnOnce(&mut World) -> Result<T, ControlError>,
    ) -> Result<T, ControlError> {
        let response = self.process.request(format!("node {} {what}", self.node), |world| {
            (world.nodes[self.node].health != Health::Down).then(|| effect(world))
        });
        response.await.flatten().unwrap_or_else(|| Err(unreachable_node()))
    }

    async fn log_entry(&self, topic: &str, data: Vec<u8>) -> Result<bool, ControlError> {
        self.request(topic, |world| {
            let is_logged =
                world.nodes[self.node].health == Health::Up && world.append(1, topic, &data);
            is_logged
                .then_some(true)
                .ok_or_else(|| refusal(StatusCode::INSUFFICIENT_STORAGE, "no_space"))
        })
        .await
    }
}

#[async_trait]
impl ArchiveSource for Client {
    async fn lineage(&self) -> Result<Bytes, ControlError> {
        self.request("lineage", |world| Ok(encode(&world.ledger.lineage(self.opened_at)).into()))
            .await
    }

    async fn info(&self) -> Result<ArchiveInfo, ControlError> {
        let info = |first| ArchiveInfo {
            blocks: true,
            first,
            end: self.opened_at,
            requires_archived: true,
        };
        self.request("info", |world| Ok(info(world.nodes[self.node].first))).await
    }

    async fn tail(&self) -> Result<Option<Bytes>, ControlError> {
        let world = self.process.shared.lock();
        Ok(world.nodes[self.node].has_tail.then(|| encode(&world.ledger.tail()).into()))
    }

    async fn records(&self, from: u64) -> Result<Bytes, ControlError> {
        self.request("blocks", |world| Ok(world.segment(self.node, from, self.opened_at)?.into()))
            .await
    }
}

#[async_trait]
impl LiveSource for Client {
    async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.request("lineage", |world| {
            // Only a merge asks for this, and does so first.
            let program = &mut world.programs[self.process.id];
            let reuses = Instant::now() < program.listing_expires_at;
            program.job_started = world.tick;
            program.job_checked = if reuses { program.listed } else { world.tick };
            Ok(encode(&world.ledger.lineage(world.node_end(self.node))).into())
        })
        .await
    }

    async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        self.request("increment", |world| {
            let end = world.node_end(self.node);
            let ChainProof { epochs, checkpoint, .. } = world.ledger.proof(end);
            let increment = Increment {
                chain_id: world.ledger.chain_id,
                first: Sequence(world.nodes[self.node].first),
                epochs: epochs.into_iter().skip(epoch as usize).collect(),
                checkpoint,
                blocks: world.segment(self.node, after + 1, end)?,
            };
            Ok(encode(&increment).into())
        })
        .await
    }

    async fn set_watermark(
        &self,
        request: &SetWatermark,
    ) -> Result<Option<PruningStatus>, ControlError> {
        let program = self.process.id;
        let checked = self.process.shared.with(|world| {
            if request.watermark.is_some() {
                world.judge_evidence_of_watermark(program);
            }
            world.checked_for_watermark(program)
        });
        self.request("watermark", |world| {
            Ok(Some(world.set_watermark((program, &checked), self.node, request)))
        })
        .await
    }

    async fn log_cutoff(&self, cutoff: &Cutoff) -> Result<bool, ControlError> {
        self.log_entry(CUTOFF_TOPIC, cutoff.to_json()).await
    }

    async fn log_loss(&self, loss: &Loss) -> Result<bool, ControlError> {
        self.log_entry(LOSS_TOPIC, loss.to_json()).await
    }
}

#[async_trait]
impl Nodes for Process {
    async fn resolve(&self) -> BTreeMap<String, Arc<dyn LiveSource>> {
        let count = self.shared.lock().nodes.len();
        let client = |node| Arc::new(Client::open(self, node)) as Arc<dyn LiveSource>;
        (0..count).map(|node| (format!("node-{node}"), client(node))).collect()
    }
}

/// A node that is being restored. Like a real one, it takes only the ledger's next records.
#[derive(Clone)]
pub struct EmptyNode {
    pub process: Process,
    pub records: Arc<Mutex<Range<u64>>>,
}

impl EmptyNode {
    async fn request(
        &self,
        effect: impl FnOnce(&World, &mut Range<u64>) -> Option<()>,
    ) -> Result<Restored, ControlError> {
        let response = self.process.request("new node".to_owned(), |world| {
            let mut records = self.records.lock().unwrap();
            effect(world, &mut records)
                .ok_or_else(|| refusal(StatusCode::BAD_REQUEST, "invalid"))?;
            let (chain_id, sequence) =
                (world.ledger.chain_id.to_string(), records.end.saturating_sub(1));
            let last = world.ledger.get(sequence);
            let chain_hash = last.map(|last| last.chain_hash.to_string()).unwrap_or_default();
            let time_ms = last.map_or(0, |last| last.record.proposal.time_ms);
            Ok(Restored { chain_id, sequence, chain_hash, time_ms, checkpoint: None, protocol: 3 })
        });
        response.await.unwrap_or_else(|| Err(unreachable_node()))
    }
}

#[async_trait]
impl RestoreSink for EmptyNode {
    async fn put_lineage(&self, _: Bytes) -> Result<Restored, ControlError> {
        self.request(|_, _| Some(())).await
    }

    async fn plan_restore(&self, plan: &RestorePlan) -> Result<Restored, ControlError> {
        let start = |_: &World, records: &mut Range<u64>| {
            *records = plan.first..plan.first;
            Some(())
        };
        self.request(start).await
    }

    async fn put_records(&self, _: Bytes) -> Result<Restored, ControlError> {
        panic!("frames of protocol 1 are not simulated")
    }

    async fn put_blocks(&self, blocks: Bytes) -> Result<Restored, ControlError> {
        self.request(|world, records| {
            let new = contents::records(&blocks, &world.ledger)
                .filter(|new| *new.start() == records.end)?;
            records.end = new.end() + 1;
            Some(())
        })
        .await
    }
}
