//! Copies the restored history into the store of a node that joined after the restore.
//!
//! The genesis fixes the chain hash at the end of that history. Records are copied backwards from
//! there, so each is verified before it is written, whichever peer sent it.
//!
//! Invariant: a store in the middle of a backfill looks as if retention had pruned the records that
//! are still missing, so every reader, and any release, handles it. The row `restored/backfill`
//! repeats the sequence of the [`Base`]. Retention or a snapshot moves only the base, which ends
//! the backfill: what was deleted on purpose does not come back.

use crate::storage::{
    Base, CONSENSUS, FINALIZED, Finalized, Location, Progress, Storage, StorageError,
    VertexMetadata,
    consensus::proofs::checkpoint,
    consensus::snapshot::BASE,
    places_of,
    transfer::restore::{LINEAGE, PROGRESS},
};
use crate::sync::lock;
use anyhow::{Context, bail, ensure};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{Era, Frame, Lineage, OrderedVertex};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    CheckedVertex, CheckpointCertificate, Genesis, Hash, MAX_FOLLOWING, Origin, Outcome, Payload,
    Record, Sequence, decode, encode, outcomes_root,
};
use rocksdb::WriteBatch;
use std::{collections::HashMap, sync::atomic::Ordering};

const BACKFILL: &[u8] = b"restored/backfill";

/// The size at which a response ends. Its last frames may exceed it.
const PAGE: usize = 1 << 20;
/// The largest lineage that a peer can make this node hold.
const MAX_LINEAGE: usize = 64 << 20;
/// The records that one step of the final pass indexes.
const INDEX_STEP: u64 = 256;

/// A request for a part of the restored history. An empty response means that the peer lacks it.
#[derive(Clone, Copy, Debug, BorshSerialize, BorshDeserialize)]
enum Request {
    /// A page of the encoded [`Lineage`]. The last page is shorter than [`PAGE`].
    Lineage { offset: u64 },
    /// A list of [`Frame`]s from record `last` downwards: for each its checkpoint, if it has one,
    /// the record, and its vertices. With `vertex`, the list resumes at that vertex of `last`.
    Records { last: Sequence, vertex: Option<u32> },
}

impl Storage {
    /// Responds to a peer's [`Backfill::request`].
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn serve_backfill(&self, request: &[u8]) -> Result<Vec<u8>, StorageError> {
        match decode(request) {
            Ok(Request::Lineage { offset }) if !self.past()?.is_empty() => {
                let chains = self.past()?.iter().map(|(_, chain)| chain.clone());
                let lineage = encode(&Lineage(chains.collect()));
                let offset = usize::try_from(offset).unwrap_or(usize::MAX);
                Ok(lineage.into_iter().skip(offset).take(PAGE).collect())
            }
            Ok(Request::Records { last, vertex }) if self.past_of(last)?.is_some() => {
                let frames = self.frames_downwards(last, vertex)?;
                Ok(if frames.is_empty() { Vec::new() } else { encode(&frames) })
            }
            _ => Ok(Vec::new()),
        }
    }

    fn frames_downwards(
        &self,
        last: Sequence,
        mut resume: Option<u32>,
    ) -> Result<Vec<Frame>, StorageError> {
        let (mut frames, mut bytes) = (Vec::new(), 0);
        let mut fills_page = |frame: Frame| {
            bytes += encode(&frame).len();
            frames.push(frame);
            bytes >= PAGE
        };
        'page: for sequence in (1..=last.0).rev().map(Sequence) {
            let Some(finalized) = self.finalized(sequence)? else { break };
            let resume = resume.take();
            if resume.is_none() {
                if let Some(certificate) = self.checkpoint_at(sequence)? {
                    // A checkpoint stays with its record.
                    fills_page(Frame::Checkpoint(Box::new(certificate)));
                }
                if fills_page(Frame::Record(finalized.record.clone())) {
                    break;
                }
            }
            let vertices = finalized.places().zip(&finalized.outcomes);
            for ((author, tip), outcomes) in vertices.skip(resume.unwrap_or(0) as usize) {
                let vertex = self.vertex_of(sequence, author, tip)?;
                let ordered = OrderedVertex { vertex, outcomes: outcomes.clone() };
                if fills_page(Frame::Vertex(Box::new(ordered))) {
                    break 'page;
                }
            }
        }
        Ok(frames)
    }

    /// The base, if a backfill was the last to move it.
    pub(in crate::storage) fn backfill_base(&self) -> Result<Option<Base>, StorageError> {
        let noted: Option<Sequence> = self.get(CONSENSUS, BACKFILL)?;
        Ok(self.base()?.filter(|base| Some(base.sequence) == noted))
    }

    fn put_backfill_base(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
        chain_hash: Hash,
        time_ms: u64,
    ) -> Result<(), StorageError> {
        let base = Base { sequence, chain_hash, time_ms, tips: Vec::new(), joined_ms: None };
        self.put(batch, CONSENSUS, BASE, &encode(&base))?;
        self.put(batch, CONSENSUS, BACKFILL, &encode(&sequence))
    }

    /// Writes a verified record, and the locations of the payloads that it executed.
    fn put_backfilled(
        &self,
        batch: &mut WriteBatch,
        finalized: &Finalized,
        vertices: &[CheckedVertex],
    ) -> Result<(), StorageError> {
        let sequence = finalized.record.proposal.sequence;
        for (index, vertex) in (0..).zip(vertices) {
            self.put_past(batch, vertex, VertexMetadata { finalized: sequence, index })?;
            self.put_topics(batch, sequence, &vertex.vertex().payloads)?;
        }
        let executed = locations(finalized, vertices)
            .filter(|(_, location)| location.outcome == Outcome::Executed)
            .map(|((id, _), location)| (id, location));
        self.put_locations(batch, executed.collect())?;
        self.put(batch, FINALIZED, &sequence.0.to_be_bytes(), &encode(finalized))
    }
}

/// The payloads of a record with their locations.
fn locations<'a>(
    finalized: &'a Finalized,
    vertices: &'a [CheckedVertex],
) -> impl Iterator<Item = ((Hash, &'a Payload), Location)> {
    let sequence = finalized.record.proposal.sequence;
    let vertices = (0..).zip(vertices.iter().zip(&finalized.outcomes));
    let payloads = vertices.flat_map(|(nth, (vertex, outcomes))| {
        (0..).zip(vertex.payloads().zip(outcomes)).map(move |payload| (nth, payload))
    });
    (0..).zip(payloads).map(move |(index, (vertex, (position, (payload, outcome))))| {
        (payload, Location { sequence, index, vertex, position, outcome: *outcome })
    })
}

/// A backfill in progress. It does no I/O but that of the store.
pub struct Backfill {
    origin: Origin,
    stage: Stage,
}

enum Stage {
    /// The pages of the lineage so far.
    Lineage(Vec<u8>),
    Records(Box<Descent>),
    /// Whether a payload that did not execute gets a location depends on the records before it, so
    /// a final pass goes forwards. It has reached this sequence and counted so many payloads.
    Index(Sequence, u64),
    Done,
}

/// The verification of records in descending order.
struct Descent {
    eras: Vec<Era>,
    /// The checkpoints that end them.
    ends: Vec<CheckpointCertificate>,
    /// The next record, and the chain hash that it must have.
    next: (Sequence, Hash),
    /// The same for the lowest record that has a checkpoint.
    proven: (Sequence, Hash),
    checkpoint: Option<CheckpointCertificate>,
    /// The next record, and those of its vertices that have arrived with their outcomes.
    partial: Option<(Record, Vec<CheckedVertex>, Vec<Vec<Outcome>>)>,
}

impl Backfill {
    /// Returns `None` if the store needs no backfill.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn resume(storage: &Storage, genesis: &Genesis) -> anyhow::Result<Option<Self>> {
        let Some(origin) = genesis.origin.clone() else { return Ok(None) };
        // Loads the lineage, so that `has_past` holds from the start.
        storage.past()?;
        let stage = match (storage.restored()?, storage.backfill_base()?) {
            (None, _) if storage.base()?.is_none() => Stage::Lineage(Vec::new()),
            (Some(_), Some(base)) if base.sequence == Sequence(0) => Stage::Index(Sequence(0), 0),
            (Some((lineage, _)), Some(base)) => {
                let mut descent = Descent::new(&lineage, &origin)?;
                // The records since the last checkpoint are fetched again.
                if let Some(proof) = storage.nearest_proof(base.sequence.next())?
                    && base.sequence < descent.next.0
                    && let Some(proven) = storage.decision(proof.sequence())?
                {
                    descent.proven = (proof.sequence(), proven.chain_hash);
                    descent.next = descent.proven;
                }
                Stage::Records(Box::new(descent))
            }
            _ => return Ok(None),
        };
        Ok(Some(Self { origin, stage }))
    }

    /// Whether the history is complete, or retention or a snapshot has made it unnecessary.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    /// The next request for a peer, or `None` if the next step needs no response.
    #[must_use]
    pub fn request(&self) -> Option<Vec<u8>> {
        let request = match &self.stage {
            Stage::Lineage(pages) => Request::Lineage { offset: pages.len() as u64 },
            Stage::Records(descent) => {
                let vertex = descent.partial.as_ref().map(|(_, vertices, _)| vertices.len() as u32);
                Request::Records { last: descent.next.0, vertex }
            }
            Stage::Index(..) | Stage::Done => return None,
        };
        Some(encode(&request))
    }

    /// Discards what the last peer sent but did not prove. Call it before asking another peer.
    pub fn reset(&mut self) {
        match &mut self.stage {
            Stage::Lineage(pages) => *pages = Vec::new(),
            Stage::Records(descent) => {
                (descent.next, descent.checkpoint, descent.partial) = (descent.proven, None, None);
            }
            Stage::Index(..) | Stage::Done => {}
        }
    }

    /// Verifies and stores the response to [`Self::request`], which is empty if there was none.
    ///
    /// # Errors
    /// When the response is empty or invalid, or the store fails. Then nothing of it is stored.
    pub fn step(&mut self, storage: &Storage, response: &[u8]) -> anyhow::Result<()> {
        let next = match &mut self.stage {
            Stage::Lineage(pages) => {
                pages.extend_from_slice(response);
                ensure!(!pages.is_empty(), "the peer has no restored history");
                ensure!(pages.len() <= MAX_LINEAGE, "the lineage exceeds {MAX_LINEAGE} bytes");
                if response.len() >= PAGE {
                    return Ok(());
                }
                Some(begin(storage, &decode(pages)?, &self.origin)?)
            }
            Stage::Records(descent) => {
                let proven = descent.proven;
                descent.store(storage, response).inspect_err(|_| descent.proven = proven)?
            }
            Stage::Index(indexed, payloads) => {
                Some(index(storage, &self.origin, *indexed, *payloads)?)
            }
            Stage::Done => None,
        };
        if let Some(next) = next {
            self.stage = next;
        }
        Ok(())
    }
}

fn progress(origin: &Origin, payloads: u64) -> Progress {
    let end = &origin.checkpoint.state;
    Progress {
        sequence: end.sequence,
        chain_hash: end.chain_hash,
        payloads,
        time_ms: origin.time_ms,
    }
}

/// Stores the lineage, with all of its records missing.
fn begin(storage: &Storage, lineage: &Lineage, origin: &Origin) -> anyhow::Result<Stage> {
    let descent = Descent::new(lineage, origin)?;
    let _pruning = lock(&storage.pruning);
    if storage.base()?.is_some() {
        return Ok(Stage::Done);
    }
    let (end, chain_hash) = descent.next;
    let mut batch = WriteBatch::default();
    storage.put(&mut batch, CONSENSUS, LINEAGE, &encode(lineage))?;
    storage.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress(origin, 0)))?;
    storage.put_backfill_base(&mut batch, end, chain_hash, origin.time_ms)?;
    storage.commit_alike(batch)?;
    storage.pruned.store(end.0, Ordering::Relaxed);
    storage.adopt_past(lineage);
    Ok(if end == Sequence(0) { Stage::Index(end, 0) } else { Stage::Records(Box::new(descent)) })
}

/// Writes the locations of payloads that did not execute, for the records after `indexed`.
fn index(
    storage: &Storage,
    origin: &Origin,
    indexed: Sequence,
    mut payloads: u64,
) -> anyhow::Result<Stage> {
    let _pruning = lock(&storage.pruning);
    if storage.backfill_base()?.is_none() {
        return Ok(Stage::Done);
    }
    let end = origin.checkpoint.state.sequence;
    let last = end.min(Sequence(indexed.0.saturating_add(INDEX_STEP)));
    let (mut batch, mut decided) = (WriteBatch::default(), HashMap::new());
    for sequence in (indexed.next().0..=last.0).map(Sequence) {
        let finalized = storage.record(sequence)?;
        let outcomes = finalized.outcomes.iter().flatten();
        payloads += outcomes.clone().count() as u64;
        if outcomes.into_iter().all(|outcome| *outcome == Outcome::Executed) {
            continue;
        }
        let (_, vertices) = storage.sound_decision(origin.chain_id, sequence, None)?;
        let mut new = Vec::new();
        for (payload, location) in locations(&finalized, &vertices) {
            new.extend(storage.new_location(&mut decided, payload, location)?);
        }
        storage.put_locations(&mut batch, new)?;
    }
    if last == end {
        storage.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress(origin, payloads)))?;
        for key in [BASE, BACKFILL] {
            batch.delete_cf(&storage.family(CONSENSUS)?, key);
        }
    }
    storage.commit_alike(batch)?;
    Ok(if last == end { Stage::Done } else { Stage::Index(last, payloads) })
}

impl Descent {
    /// Verifies that a lineage ends where the genesis continues.
    fn new(lineage: &Lineage, origin: &Origin) -> anyhow::Result<Self> {
        let eras = lineage.verify(origin.chain_id, &MlDsa87)?;
        let end = (origin.checkpoint.state.sequence, origin.checkpoint.state.chain_hash);
        let found = eras.last().map(|era| (era.end, era.chain_hash));
        ensure!(found == Some(end), "the lineage does not end at the origin of this chain");
        let ends = lineage.0.iter().flat_map(|chain| {
            chain.epochs.iter().map(|step| &step.certificate).chain(&chain.checkpoint)
        });
        let ends = ends.cloned().collect();
        Ok(Self { eras, ends, next: end, proven: end, checkpoint: None, partial: None })
    }

    /// Verifies a page of frames and writes its complete records. Returns the next stage, if any.
    fn store(&mut self, storage: &Storage, response: &[u8]) -> anyhow::Result<Option<Stage>> {
        ensure!(!response.is_empty(), "the peer lacks record {}", self.next.0);
        let frames: Vec<Frame> = decode(response)?;
        let is_record = |frame: &Frame| !matches!(frame, Frame::Checkpoint(_));
        ensure!(frames.iter().any(is_record), "the response makes no progress");
        let (mut batch, mut time_ms) = (WriteBatch::default(), None);
        for frame in frames {
            let Some((finalized, vertices)) = self.verify(frame)? else { continue };
            let proposal = &finalized.record.proposal;
            if let Some(certificate) = self.checkpoint.take() {
                let key = checkpoint(proposal.sequence);
                storage.put(&mut batch, CONSENSUS, &key, &encode(&certificate))?;
                self.proven = self.next;
            }
            storage.put_backfilled(&mut batch, &finalized, &vertices)?;
            // The first record of a chain follows its chain id, not the chain that it continues.
            let below = Sequence(proposal.sequence.0 - 1);
            let is_first = self.eras.iter().any(|era| era.domain.chain_id == proposal.prev);
            let mut eras = self.eras.iter().filter(|era| is_first && era.opening < below);
            let ended = eras.find(|era| era.end == below);
            self.next = (below, ended.map_or(proposal.prev, |era| era.chain_hash));
            // No earlier record is younger.
            time_ms = Some(if below == Sequence(0) { 0 } else { proposal.time_ms });
        }
        let Some(time_ms) = time_ms else { return Ok(None) };
        let _pruning = lock(&storage.pruning);
        let Some(base) = storage.backfill_base()? else { return Ok(Some(Stage::Done)) };
        let (missing, chain_hash) = self.next;
        if missing < base.sequence {
            storage.put_backfill_base(&mut batch, missing, chain_hash, time_ms)?;
        }
        storage.commit_alike(batch)?;
        storage.pruned.store(missing.min(base.sequence).0, Ordering::Relaxed);
        Ok((missing == Sequence(0)).then_some(Stage::Index(missing, 0)))
    }

    /// Verifies one frame. Returns the next record once it is complete.
    fn verify(&mut self, frame: Frame) -> anyhow::Result<Option<(Finalized, Vec<CheckedVertex>)>> {
        let (sequence, chain_hash) = self.next;
        let era = self.eras.iter().find(|era| era.opening < sequence && sequence <= era.end);
        let era = era.context("the response continues below the first record")?;
        match (frame, &mut self.partial) {
            (Frame::Checkpoint(certificate), None) => {
                let state = &certificate.state;
                ensure!(
                    (state.sequence, state.chain_hash) == self.next,
                    "the checkpoint is not that of record {sequence}"
                );
                certificate.verify(era.domain.chain_id, &era.validators, &MlDsa87)?;
                self.checkpoint = Some(*certificate);
            }
            (Frame::Record(record), None) => {
                ensure!(
                    record.proposal.sequence == sequence
                        && record.chain_hash(&era.domain) == chain_hash,
                    "record {sequence} does not have the expected chain hash"
                );
                // Each receipt needs a checkpoint of its epoch within reach.
                let end = self
                    .ends
                    .iter()
                    .find(|it| (it.state.sequence, it.state.chain_hash) == self.next);
                self.checkpoint = self.checkpoint.take().or_else(|| end.cloned());
                let is_covered = self.proven.0.0 - sequence.0 <= MAX_FOLLOWING as u64;
                ensure!(
                    self.checkpoint.is_some() || is_covered,
                    "no checkpoint covers record {sequence}"
                );
                self.partial = Some((record, Vec::new(), Vec::new()));
            }
            (Frame::Vertex(ordered), Some((record, vertices, outcomes))) => {
                let key = |id| era.validators.member(id).map(|member| &member.key);
                let vertex = CheckedVertex::check(ordered.vertex, &era.domain, &MlDsa87, key)?;
                ensure!(
                    record.vertices.get(vertices.len()) == Some(&vertex.id())
                        && vertex.payloads().count() == ordered.outcomes.len(),
                    "a vertex is not that of record {sequence}"
                );
                vertices.push(vertex);
                outcomes.push(ordered.outcomes);
            }
            _ => bail!("a frame of record {sequence} is out of order"),
        }
        let complete = self.partial.take_if(|(record, it, _)| record.vertices.len() == it.len());
        let Some((record, vertices, outcomes)) = complete else { return Ok(None) };
        let (epoch, places) = (era.domain.epoch, places_of(&vertices));
        let finalized = Finalized { epoch, record, chain_hash, places, outcomes };
        ensure!(
            outcomes_root(&finalized.leaves(&vertices)) == finalized.record.outcomes,
            "the outcomes are not those of record {sequence}"
        );
        Ok(Some((finalized, vertices)))
    }
}
