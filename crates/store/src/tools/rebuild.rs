//! Rebuilds a damaged store as a new one. The node's signatures are copied unchanged, and the chain
//! as far as it can be read. The rest is fetched from the other validators.
//!
//! Invariant: a record enters the new store only if its hashes lead to this node's stored state,
//! and a vertex only if such a record names it and any signature it has is valid. No response
//! therefore has to be trusted. If the node's signatures cannot be read, the repair fails, because
//! the key must never sign again.

use super::{
    offline::Stopped,
    peers::{Others, Rebuilt},
    rebuild_writer::{Provenance, RebuildWriter},
    rescue::Rescue,
};
use crate::{
    error::StorageError,
    schema::{
        CONSENSUS,
        keys::STATE,
        rows::{Finalized, places_of},
    },
    sealed::settings::Sealing,
    storage::Storage,
    write::import::FullRecord,
};
use cretoai_consensus::{
    MAX_RECORDS, Message,
    engine::{Limits, MAX_ADVANCE},
};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    ChainState, CheckedVertex, Domain, Epoch, Genesis, Hash, Height, NodeId, PROTOCOL_2, Proof,
    Record, Sequence, Tip, Validators, Vertex,
};
use rocksdb::{IteratorMode, WriteBatch};
use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

/// The size at which a batch of copied rows is committed.
const BATCH_BYTES: usize = 4 << 20;

/// The bytes of vertices that one request asks for. The response may have several frames.
const FETCH_BYTES: u32 = 64 << 10;

/// The state that carries over from the requests for earlier records.
struct Fetching {
    /// The validator that last supplied a vertex.
    last_peer: usize,
    /// Whether peers may have dropped signatures, and support [`Message::FetchVertices`].
    is_protocol_2: bool,
    /// Verified vertices of the next records.
    prefetched: BTreeMap<Hash, CheckedVertex>,
}

/// A decision some of whose vertices are missing in the damaged store.
struct Missing<'r> {
    record: &'r Record,
    /// The authors and heights of its vertices, if they can be read.
    places: Vec<(NodeId, Height)>,
    /// The validators of its epoch.
    validators: Arc<Validators>,
    /// The tips of the lanes before it.
    before: Vec<Tip>,
    domain: Domain,
}

impl Stopped {
    /// Fills an empty store with the chain from this one and from the other validators. After each
    /// decision, `on_progress` is called with the number of written decisions and their total.
    ///
    /// # Errors
    /// When the node's signatures cannot be read, when no validator has a missing part, or when the
    /// new store cannot be written.
    pub fn rebuild(
        &self,
        genesis: &Genesis,
        into: &Storage,
        others: &mut impl Others,
        mut on_progress: impl FnMut(u64, u64),
    ) -> Result<Rebuilt, StorageError> {
        self.copy_signed(into)?;
        let state = self.chain.state(genesis)?;
        let chain_id = genesis.chain_id();
        let mut rebuilt = Rebuilt::default();
        let (before, mut previous, mut cut) = self.chain.beginning(genesis)?;
        let mut rescue = Rescue::default();
        let mut writer = RebuildWriter::new(self, into, state.time_ms);

        // Reads a record from the damaged store, or else imports its range from peers.
        let mut read = |sequence, previous, others: &mut _, rebuilt: &mut Rebuilt| {
            rescue
                .take(sequence)
                .map_or_else(|| self.full_record(chain_id, sequence, previous), Ok)
                .or_else(|error| {
                    // Rows of this chain usually lack single vertices, which are cheaper to
                    // request.
                    let is_importable = sequence <= before || self.segments.is_sealed(sequence);
                    if is_importable && !rescue.has_tried(sequence) {
                        let next_known = || self.next_known(sequence, &state);
                        rescue.fetch([self, into], sequence, next_known, others, rebuilt);
                    }
                    rescue.take(sequence).ok_or(error)
                })
        };

        // First the records of ancestor chains.
        for sequence in (self.chain.first()?.0..=before.0).map(Sequence) {
            let record = read(sequence, None, others, &mut rebuilt).map_err(|error| {
                let error = error.brief();
                self.db.damaged(format!("no validator has the restored record {sequence}: {error}"))
            })?;
            let domain = self.chain.domain_of(chain_id, sequence, record.finalized.epoch)?;
            writer.add(domain, record, Provenance::Restored)?;
            rebuilt.decisions += 1;
            on_progress(sequence.0, state.sequence.0);
        }

        // Then the records of this chain.
        let mut fetched = BTreeMap::new();
        let mut epoch = Epoch(0);
        let is_protocol_2 = self.chain.validators_of(genesis, state.epoch)?.protocol >= PROTOCOL_2;
        let mut fetching = Fetching { last_peer: 0, is_protocol_2, prefetched: BTreeMap::new() };
        for sequence in (before.next().0..=state.sequence.0).map(Sequence) {
            epoch = self.epoch_of(epoch, sequence)?;
            let domain = Domain { chain_id, epoch };
            let validators = self.chain.validators_of(genesis, epoch)?;
            let whole = read(sequence, Some(previous), others, &mut rebuilt).ok();
            let lacks_checkpoint =
                whole.is_none() && self.segments.sealed_checkpoint_at(sequence).is_err();
            let provenance = if whole.is_some() { Provenance::Whole } else { Provenance::Pieced };
            let record = match whole {
                Some(whole) => whole,
                // Completes the readable parts with consensus messages.
                None => {
                    // The outcomes may have to be derived from the records before this one.
                    writer.finish_segment()?;
                    let stored = self.history.finalized(sequence).ok().flatten();
                    let stored =
                        stored.filter(|stored| follows(stored, sequence, previous, &domain));
                    if stored.is_none() && !fetched.contains_key(&sequence) {
                        let to = self.next_known(sequence, &state);
                        fetched = self.fetch_records(others, &domain, (sequence, previous), to)?;
                    }

                    let (record, places, outcomes) = match stored {
                        Some(stored) => (stored.record, stored.places, stored.outcomes),
                        None => {
                            rebuilt.records += 1;
                            let record = fetched.remove(&sequence);
                            let record =
                                record.ok_or_else(|| self.nobody_has("record", sequence))?;
                            (record, vec![], vec![])
                        }
                    };

                    let missing = Missing {
                        record: &record,
                        places,
                        validators: Arc::clone(&validators),
                        before: cut,
                        domain,
                    };

                    let vertices =
                        self.vertices_of(&missing, others, &mut fetching, &mut rebuilt)?;
                    let outcomes = into.history.outcomes_of(&record, &vertices, outcomes)?;
                    let chain_hash = record.chain_hash(&domain);
                    let places = places_of(&vertices);
                    let finalized = Finalized { epoch, record, chain_hash, places, outcomes };
                    let certificate = self.segments.sealed_checkpoint_at(sequence).ok().flatten();
                    FullRecord { finalized, vertices, certificate }
                }
            };

            previous = record.finalized.chain_hash;
            cut = record.finalized.record.proposal.cut.clone();
            writer.add(domain, record, provenance)?;
            if lacks_checkpoint {
                self.fetch_checkpoint(others, (chain_id, &validators), sequence, into)?;
            }

            rebuilt.decisions += 1;
            on_progress(sequence.0, state.sequence.0);
        }

        writer.finish_segment()?;
        // This deletes its temporary file, which takes space.
        drop(rescue);
        if previous != state.chain_hash {
            return Err(self.db.damaged("the chain that can be read does not lead to its state"));
        }

        self.copy_undecided(genesis, &state, into)?;
        // This one sync makes all earlier writes durable.
        let mut final_batch = WriteBatch::default();
        into.db.put_consensus_row(&mut final_batch, STATE, &state)?;
        into.db.commit(final_batch, true)?;
        if self.segments.sealed() > Sequence(0) {
            into.sealer.compact(&Sealing::default(), |_, _| {})?;
        }
        Ok(rebuilt)
    }

    /// Reads and verifies a record of the damaged store, with its sealed certificate.
    fn full_record(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        previous: Option<Hash>,
    ) -> Result<FullRecord, StorageError> {
        let (finalized, vertices) = self.history.sound_decision(chain_id, sequence, previous)?;
        Ok(FullRecord {
            finalized,
            vertices,
            certificate: self.segments.sealed_checkpoint_at(sequence)?,
        })
    }

    /// Replaces the lost certificate of a checkpoint interval. If no peer has it, the next
    /// certificate covers its records, too.
    fn fetch_checkpoint(
        &self,
        others: &mut impl Others,
        (chain_id, validators): (Hash, &Validators),
        sequence: Sequence,
        into: &Storage,
    ) -> Result<(), StorageError> {
        let epoch = validators.epoch;
        let interval = validators.parameters.checkpoint_interval;
        if !sequence.0.is_multiple_of(interval) {
            return Ok(());
        }

        for peer in 0..others.count() {
            let responses = others.ask(peer, Message::FetchRanges { epoch, from: sequence });
            let proofs = responses.into_iter().filter_map(|response| match response {
                Message::Records { proof, .. } => Some(proof),
                Message::Ranges { ranges, .. } => {
                    ranges.into_iter().next().map(|range| range.proof)
                }
                _ => None,
            });
            for proof in proofs.filter(|proof| proof.sequence() == sequence) {
                if let Proof::Checkpoint(certificate) = &proof
                    && certificate.verify(chain_id, validators, &MlDsa87).is_ok()
                {
                    let mut batch = WriteBatch::default();
                    into.proofs.put_kept(&mut batch, &proof)?;
                    return into.db.commit(batch, false);
                }
            }
        }
        Ok(())
    }

    /// Copies the `consensus` column family, which has the node's identity and the state that says
    /// what it may still sign.
    fn copy_signed(&self, into: &Storage) -> Result<(), StorageError> {
        self.check_signed()?;
        let mut batch = WriteBatch::default();
        for row in self.db.rocks.iterator_cf(&self.db.family(CONSENSUS)?, IteratorMode::Start) {
            let (key, value) = row.map_err(|source| {
                self.db.damaged(format!("the signatures of this node cannot be read ({source})"))
            })?;
            into.db.put(&mut batch, CONSENSUS, &key, &value)?;
            if batch.size_in_bytes() > BATCH_BYTES {
                into.db.commit(std::mem::take(&mut batch), false)?;
            }
        }
        into.db.commit(batch, false)
    }

    fn nobody_has(&self, what: &str, sequence: Sequence) -> StorageError {
        self.db.damaged(format!(
            "no other validator that responds has the {what} of sequence {sequence}; start all of \
             them, or, if they have pruned that record, start this node: with the same retention \
             it prunes the record, too"
        ))
    }

    /// Returns the epoch that decided `sequence`. The search starts at `epoch`, because it runs for
    /// each record and a chain may have thousands of epochs.
    fn epoch_of(&self, mut epoch: Epoch, sequence: Sequence) -> Result<Epoch, StorageError> {
        while self.chain.epoch_certificate(epoch)?.is_some_and(|end| end.state.sequence < sequence)
        {
            epoch = epoch.next();
        }
        Ok(epoch)
    }

    /// Returns the first sequence at or after `from` whose chain hash is known, and that hash.
    fn next_known(&self, from: Sequence, state: &ChainState) -> (Sequence, Hash) {
        // The first record of a restored chain does not name the hash before it.
        let ancestor = self.chain.past_of(from).ok().flatten();
        let past = ancestor.and_then(|(_, chain)| chain.checkpoint.as_ref());
        let end = past.map_or((state.sequence, state.chain_hash), |end| {
            (end.state.sequence, end.state.chain_hash)
        });

        for sequence in (from.0 + 1..=end.0.0).map(Sequence) {
            if let Ok(Some(next)) = self.history.finalized(sequence) {
                return (Sequence(sequence.0 - 1), next.record.proposal.prev);
            }
        }
        end
    }

    /// Fetches the records between two known chain hashes.
    ///
    /// Each validator is first asked for all of them, because one honest validator is enough. If
    /// none has all, their responses are combined: their stores may be damaged too, at other
    /// records.
    fn fetch_records(
        &self,
        others: &mut impl Others,
        domain: &Domain,
        (from, previous): (Sequence, Hash),
        (to, last): (Sequence, Hash),
    ) -> Result<BTreeMap<Sequence, Record>, StorageError> {
        let all = 0..others.count();
        for peers in all.clone().map(|peer| peer..peer + 1).chain([all]) {
            let mut records = BTreeMap::new();
            let mut next = from;
            let mut hash = previous;
            let mut peer = peers.start;
            let mut failures = 0;
            while next <= to && failures < peers.len() {
                let epoch = self.epoch_of(domain.epoch, next)?;
                let domain = Domain { epoch, ..*domain };
                let response = others.ask(peer, Message::FetchRecords { epoch, from: next });
                let received = response.into_iter().find_map(|response| match response {
                    Message::Records { records, .. } => Some(records),
                    _ => None,
                });

                let before = next;
                for record in received.unwrap_or_default() {
                    let proposal = &record.proposal;
                    if (proposal.sequence, proposal.prev) != (next, hash) || next > to {
                        break;
                    }
                    hash = record.chain_hash(&domain);
                    records.insert(next, record);
                    next = next.next();
                }

                if next == before {
                    failures += 1;
                    peer = if peer + 1 < peers.end { peer + 1 } else { peers.start };
                } else {
                    failures = 0;
                }
            }

            if next > to && hash == last {
                return Ok(records);
            }
        }
        Err(self.nobody_has("record", from))
    }

    /// Collects the vertices of a decision from the damaged store and from peers, in their order.
    /// The peer that last supplied one is asked first, because an unresponsive one costs time.
    fn vertices_of(
        &self,
        missing: &Missing<'_>,
        others: &mut impl Others,
        fetching: &mut Fetching,
        rebuilt: &mut Rebuilt,
    ) -> Result<Vec<CheckedVertex>, StorageError> {
        let Missing { record, domain, .. } = missing;
        let mut found = BTreeMap::new();
        let sequence = record.proposal.sequence;
        for ((author, height), id) in missing.places.iter().zip(&record.vertices) {
            let tip = Tip { height: *height, id: *id };
            let stored = self.history.compact_of(sequence, *author, tip);
            if let Ok(vertex) =
                stored.and_then(|vertex| self.history.sound_vertex(domain, vertex, tip))
            {
                found.insert(tip.id, vertex);
            }
        }

        // If the authors and heights of the vertices are lost, they may still be found in their
        // lanes.
        let lanes = missing.validators.ids().zip(&record.proposal.cut);
        let ids: HashSet<Hash> = record.vertices.iter().copied().collect();
        for (author, tip) in lanes.filter(|_| missing.places.is_empty()) {
            // A decision advances a lane by at most `MAX_ADVANCE`.
            let below = tip.height.0.saturating_sub(MAX_ADVANCE);
            for height in (below + 1..=tip.height.0).map(Height) {
                let slot = self.tail.tail_slots(author, height, height).unwrap_or_default();
                for tip in slot.into_iter().filter(|tip| ids.contains(&tip.id)) {
                    if let Ok(Some(vertex)) = self.tail.tail_vertex(author, tip)
                        && let Ok(vertex) = self.history.sound_vertex(domain, vertex, tip)
                    {
                        found.insert(tip.id, vertex);
                    }
                }
            }
        }

        let stored = found.len();
        missing.take(&mut fetching.prefetched, &mut found);
        for peer in (fetching.last_peer..others.count()).chain(0..fetching.last_peer) {
            let before = found.len();
            if fetching.is_protocol_2 {
                missing.fetch_compact(others, peer, &mut fetching.prefetched, &mut found);
            } else {
                missing.fetch(others, peer, &mut found);
            }
            if found.len() > before {
                fetching.last_peer = peer;
            }
        }

        rebuilt.vertices += (found.len() - stored) as u64;
        let in_order = record.vertices.iter().map(|id| found.remove(id));
        let vertices: Option<Vec<CheckedVertex>> = in_order.collect();
        vertices.ok_or_else(|| self.nobody_has("vertices", record.proposal.sequence))
    }

    /// Copies the readable undecided vertices, including those of an epoch that has ended. The
    /// engine fetches missing ones from its peers.
    fn copy_undecided(
        &self,
        genesis: &Genesis,
        state: &ChainState,
        into: &Storage,
    ) -> Result<(), StorageError> {
        let Some(validators) = self.chain.validators(genesis, state.epoch)? else { return Ok(()) };
        let reach = Limits::default().lane as u64;
        for (author, tip) in validators.ids().zip(&state.tips) {
            let heights = tip.height.0.saturating_sub(reach)..=tip.height.0 + reach;
            for height in heights.map(Height) {
                for tip in self.tail.tail_slots(author, height, height).unwrap_or_default() {
                    let Ok(Some(vertex)) = self.history.vertex(author, tip) else { continue };
                    if into.history.compact_vertex(author, tip)?.is_some() {
                        continue;
                    }
                    let domain =
                        Domain { chain_id: genesis.chain_id(), epoch: vertex.header.epoch };
                    let mut batch = WriteBatch::default();
                    into.tail.put_vertex(&mut batch, &CheckedVertex::trusted(vertex, &domain))?;
                    into.db.commit(batch, false)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns true if `stored` is the record `sequence`, follows the chain hash `previous`, and
/// matches its own chain hash.
fn follows(stored: &Finalized, sequence: Sequence, previous: Hash, domain: &Domain) -> bool {
    let proposal = &stored.record.proposal;
    (proposal.sequence, proposal.prev) == (sequence, previous)
        && stored.chain_hash == stored.record.chain_hash(domain)
}

impl Missing<'_> {
    /// Asks one of the other validators for the missing vertices: in each lane from the tip that
    /// the record names downwards.
    fn fetch(
        &self,
        others: &mut impl Others,
        peer: usize,
        found: &mut BTreeMap<Hash, CheckedVertex>,
    ) {
        let lanes = self.validators.ids().zip(&self.record.proposal.cut);
        for (position, (author, tip)) in lanes.enumerate() {
            let same_epoch = self.before.len() == self.validators.members.len();
            let before = self.before.get(position).filter(|_| same_epoch).copied();
            let above = before.unwrap_or_default().height;

            let mut next = *tip;
            while next.height > above && self.lacks(found) {
                let request = Message::FetchBranch { author, tip: next, above };
                let mut has_progressed = false;
                for response in others.ask(peer, request) {
                    let Message::Fetched(vertex) = response else { continue };
                    let Some(vertex) = self.check(vertex, next) else { break };
                    let below = Height(next.height.0 - 1);
                    next = Tip { height: below, id: vertex.header().parent };
                    has_progressed = true;
                    if self.record.vertices.contains(&vertex.id()) {
                        found.entry(vertex.id()).or_insert(vertex);
                    }
                }

                if !has_progressed {
                    break;
                }
            }
        }
    }

    /// Asks one of the other validators for the missing vertices, with or without signatures. The
    /// response continues into the next records, whose vertices replace those in `prefetched`.
    fn fetch_compact(
        &self,
        others: &mut impl Others,
        peer: usize,
        prefetched: &mut BTreeMap<Hash, CheckedVertex>,
        found: &mut BTreeMap<Hash, CheckedVertex>,
    ) {
        let from = self.record.proposal.sequence;
        let to = Sequence(from.0.saturating_add(MAX_RECORDS as u64));
        let ids = || self.record.vertices.iter().enumerate();
        while let Some((skip, missing_id)) = ids().find(|(_, id)| !found.contains_key(id)) {
            let request =
                Message::FetchVertices { from, skip: skip as u32, to, bytes: FETCH_BYTES };
            let has_missing = |frame: &Message| {
                matches!(frame, Message::Vertices(vertices)
                    if vertices.iter().any(|vertex| vertex.header.id(&self.domain) == *missing_id))
            };

            let frames = others.ask_matching(peer, request, &has_missing).into_iter();
            let vertices = frames.flat_map(|frame| match frame {
                Message::Vertices(vertices) => vertices,
                _ => Vec::new(),
            });

            let key = |id| self.validators.member(id).map(|member| &member.key);
            let checked = vertices.filter_map(|vertex| {
                let is_signed = vertex.signature.is_some();
                vertex.verify_body(&self.domain).ok()?;
                if is_signed {
                    CheckedVertex::check(vertex.into_vertex(), &self.domain, &MlDsa87, key).ok()
                } else {
                    Some(CheckedVertex::trusted(vertex.into_vertex(), &self.domain))
                }
            });

            *prefetched = checked.map(|vertex| (vertex.id(), vertex)).collect();
            if !self.take(prefetched, found) {
                break;
            }
        }
    }

    /// Moves this record's vertices from `prefetched` to `found`. Returns true if any was new.
    fn take(
        &self,
        prefetched: &mut BTreeMap<Hash, CheckedVertex>,
        found: &mut BTreeMap<Hash, CheckedVertex>,
    ) -> bool {
        let before = found.len();
        for (id, vertex) in self.record.vertices.iter().filter_map(|id| prefetched.remove_entry(id))
        {
            found.entry(id).or_insert(vertex);
        }
        found.len() > before
    }

    /// Returns `vertex` if it is the `expected` one and has its author's signature, which no id
    /// covers.
    fn check(&self, vertex: Arc<Vertex>, expected: Tip) -> Option<CheckedVertex> {
        let key = |id| self.validators.member(id).map(|member| &member.key);
        let vertex = Arc::unwrap_or_clone(vertex);
        let checked = CheckedVertex::check(vertex, &self.domain, &MlDsa87, key).ok();
        checked.filter(|vertex| vertex.tip() == expected)
    }

    fn lacks(&self, found: &BTreeMap<Hash, CheckedVertex>) -> bool {
        found.len() < self.record.vertices.len()
    }
}
