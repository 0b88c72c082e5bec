//! Verifies a whole store, as `cretoai-node db verify` does.

use crate::{
    chain::Chain,
    db::Database,
    error::StorageError,
    ids::IdIndex,
    read::History,
    schema::{FAMILIES, VERTICES, rows::Finalized},
    sealed::Segments,
    tail::{Tail, vertex_files::Extent},
    topics::TopicIndex,
};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{ChainState, CheckedVertex, Genesis, Hash, Outcome, Sequence};
use rocksdb::{IteratorMode, ReadOptions};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The maximum number of listed faults. One damaged SST file may cause thousands.
pub const MAX_FAULTS: usize = 20;

/// The result of [`crate::Verifier::verify`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The number of decisions that were checked.
    pub decisions: u64,
    /// The number of payloads in those decisions.
    pub payloads: u64,
    /// The number of rows that were read.
    pub rows: u64,
    /// The size of those rows and of the intact segments.
    pub bytes: u64,
    /// The faults, in the order of the chain, at most [`MAX_FAULTS`].
    pub faults: Vec<String>,
    /// Whether a fault lies in the database itself. A running node rebuilds id files by itself, and
    /// fetches segments from the other validators.
    pub needs_repair: bool,
}

impl Verified {
    fn fault(&mut self, fault: String) {
        self.needs_repair = true;
        self.list(fault);
    }

    /// Records an error, with a prefix that says where it occurred.
    fn error(&mut self, prefix: &str, error: &StorageError) {
        let is_self_healing =
            matches!(error, StorageError::IdGap { .. } | StorageError::Segment { .. });
        self.needs_repair |= !is_self_healing || planted!(VerifyAlwaysAsksForRepair);
        self.list(format!("{prefix}{}", error.brief()));
    }

    fn list(&mut self, fault: String) {
        if self.faults.len() < MAX_FAULTS {
            self.faults.push(fault);
        }
    }
}

/// Checks every row, file and hash of a store, without changing it.
pub struct Verifier {
    db: Arc<Database>,
    chain: Arc<Chain>,
    tail: Arc<Tail>,
    segments: Arc<Segments>,
    topics: Arc<TopicIndex>,
    ids: Arc<IdIndex>,
    history: Arc<History>,
}

impl Verifier {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        tail: &Arc<Tail>,
        segments: &Arc<Segments>,
        topics: &Arc<TopicIndex>,
        ids: &Arc<IdIndex>,
        history: &Arc<History>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            tail: Arc::clone(tail),
            segments: Arc::clone(segments),
            topics: Arc::clone(topics),
            ids: Arc::clone(ids),
            history: Arc::clone(history),
        }
    }

    /// Reads every row with its checksum, and computes the whole chain anew: records, vertices,
    /// payloads, outcomes and hashes, up to the state that a quorum's certificate proves. After
    /// each decision, `on_progress` is called with the number of checked decisions and their total.
    ///
    /// # Errors
    /// When the state itself cannot be read. All other faults are in [`Verified::faults`].
    pub fn verify(
        &self,
        genesis: &Genesis,
        mut on_progress: impl FnMut(u64, u64),
    ) -> Result<Verified, StorageError> {
        let mut verified = Verified::default();
        // A store may lack a column family, which the next start creates.
        for name in FAMILIES.into_iter().filter(|name| self.db.rocks.cf_handle(name).is_some()) {
            if let Err(error) = self.read_all(name, &mut verified) {
                verified.fault(format!("rows of {name} cannot be read: {}", error.brief()));
            }
        }

        let mut damaged_segments = BTreeSet::new();
        for info in self.segments.list() {
            let segment = self.segments.segment(info.last).transpose();
            let checked = segment.map(|segment| {
                segment?.verify(|_| Ok(())).map_err(|e| self.segments.segment_failed(&info, e))
            });
            match checked {
                Some(Err(error)) => {
                    verified.error("", &error);
                    damaged_segments.insert(info.first);
                }
                _ => verified.bytes += info.bytes,
            }
        }

        for error in self.ids.check_id_files(self.chain.first()?, Sequence(u64::MAX), |_| true) {
            verified.error("", &error);
        }

        let state = self.chain.state(genesis)?;
        let beginnings = self.beginnings(genesis)?;
        let hash_before =
            |sequence: Sequence, previous| beginnings.get(&sequence).copied().or(previous);
        let mut previous = None;
        for sequence in (self.chain.first()?.0..=state.sequence.0).map(Sequence) {
            previous = hash_before(sequence, previous);
            match self.check_decision(genesis.chain_id(), sequence, previous) {
                Ok((finalized, vertices)) => {
                    verified.payloads += vertices
                        .iter()
                        .map(|vertex| vertex.vertex().payloads.len() as u64)
                        .sum::<u64>();
                    previous = Some(finalized.chain_hash);
                }
                // Listing each of its records would crowd out all other faults.
                Err(StorageError::Segment { first, .. }) if damaged_segments.contains(&first) => {
                    previous = None;
                }
                Err(error) => {
                    verified.error(&format!("sequence {sequence}: "), &error);
                    // The next record is checked without its link to this one.
                    previous = None;
                }
            }

            verified.decisions += 1;
            on_progress(sequence.0, state.sequence.0);
        }

        let last = hash_before(state.sequence.next(), previous);
        if last.is_some_and(|last| last != state.chain_hash) {
            verified.fault(format!("the state does not follow from sequence {}", state.sequence));
        }

        if let Err(error) = self.check_stable(genesis) {
            verified.error("the stable checkpoint: ", &error);
        }
        Ok(verified)
    }

    /// Reads every row of a column family, which makes RocksDB verify its checksums.
    fn read_all(&self, name: &'static str, verified: &mut Verified) -> Result<(), StorageError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_readahead_size(1 << 20);
        let family = self.db.family(name)?;

        for row in self.db.rocks.iterator_cf_opt(&family, options, IteratorMode::Start) {
            let (key, value) = row.map_err(|e| self.db.failed(e))?;
            verified.rows += 1;
            verified.bytes += (key.len() + value.len()) as u64;
            if name == VERTICES && Extent::of(&value).is_some() {
                verified.bytes += self.tail.encoded(&key)?.map_or(0, |vertex| vertex.len() as u64);
            }
        }
        Ok(())
    }

    /// Returns the chain hash before the first retained record, and before the first record of each
    /// later chain in this store.
    fn beginnings(&self, genesis: &Genesis) -> Result<BTreeMap<Sequence, Hash>, StorageError> {
        let (before, chain_hash, _) = self.chain.beginning(genesis)?;
        let past = self.chain.past()?.iter();
        let past = past.map(|(_, chain)| ChainState::at_genesis(&chain.genesis.genesis));
        let past = past.map(|opening| (opening.sequence.next(), opening.chain_hash));
        Ok(past.chain([(before.next(), chain_hash)]).collect())
    }

    /// Returns a decision with its vertices, if all hashes match and both indexes, by id and by
    /// topic, list its payloads. `previous` is the chain hash before it, if that is known.
    ///
    /// # Errors
    /// The missing or altered part.
    pub fn check_decision(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        previous: Option<Hash>,
    ) -> Result<(Finalized, Vec<CheckedVertex>), StorageError> {
        let (finalized, vertices) = self.history.sound_decision(chain_id, sequence, previous)?;
        let leaves = finalized.leaves(&vertices);
        for leaf in leaves.iter().filter(|leaf| leaf.outcome == Outcome::Executed) {
            if !self.ids.is_indexed(&leaf.payload, sequence, leaf.index)? {
                let what = format!("payload {} is not found by its id", leaf.payload);
                return Err(self.db.damaged(what));
            }
        }

        if !self.topics.has_topics(sequence, &vertices)? {
            return Err(self.db.damaged("a topic of its payloads does not list it"));
        }
        Ok((finalized, vertices))
    }

    /// Verifies the signatures of the stable checkpoint, and that it certifies the stored chain.
    fn check_stable(&self, genesis: &Genesis) -> Result<(), StorageError> {
        let Some(stable) = self.chain.stable()? else { return Ok(()) };
        let state = &stable.state;
        let validators = self.chain.validators(genesis, state.epoch)?;
        let validators = validators.ok_or_else(|| self.db.damaged("its validators are missing"))?;
        if let Err(error) = stable.verify(genesis.chain_id(), &validators, &MlDsa87) {
            return Err(self.db.damaged(error.to_string()));
        }

        match self.history.record_at(state.sequence)? {
            Some(stored) if stored.chain_hash != state.chain_hash => {
                Err(self.db.damaged("a quorum signed another chain"))
            }
            _ => Ok(()),
        }
    }
}
