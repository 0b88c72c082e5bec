//! Read-only access to a store of format 1.
//!
//! That format has other payload IDs and chain hashes, so no node can continue its chain. Its
//! payloads can be exported and loaded into a new chain. The row types here are frozen copies: they
//! must not follow changes of the current ones.

use crate::{
    db::space::FamilySize,
    error::StorageError,
    recovery::files::hold,
    schema::{
        CONSENSUS, FAMILIES, FINALIZED, RECENT, VERTICES,
        keys::{FORMAT_KEY, GENESIS},
    },
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    Epoch, Hash, Outcome, Payload, Sequence, Signature, TaggedHasher, decode_first, merkle_root,
};
use rocksdb::{DB, DBRecoveryMode, IteratorMode, Options};
use std::{
    fs::{File, OpenOptions},
    path::{Path, PathBuf},
};
use tempfile::TempDir;

/// A height and a vertex ID.
type Tip = (u64, Hash);

#[derive(BorshSerialize, BorshDeserialize)]
struct Proposal {
    sequence: Sequence,
    prev: Hash,
    time_ms: u64,
    origin_view: u64,
    cut: Vec<Tip>,
}

/// A row of `finalized`.
#[derive(BorshDeserialize)]
struct Finalized {
    epoch: Epoch,
    proposal: Proposal,
    vertices: Vec<Hash>,
    chain_hash: Hash,
    outcomes: Vec<Vec<Outcome>>,
}

#[derive(BorshSerialize, BorshDeserialize)]
struct Header {
    epoch: Epoch,
    author: u32,
    height: u64,
    parent: Hash,
    links: Vec<(u32, Tip)>,
    timestamp_ms: u64,
    payload_root: Hash,
    payload_bytes: u32,
    items_root: Hash,
}

/// The start of a row of `vertices`. Evidence and reconfigurations follow, and are not read.
#[derive(BorshDeserialize)]
struct Vertex {
    header: Header,
    _signature: Signature,
    /// Idempotency key, end of validity, and data.
    payloads: Vec<([u8; 16], u64, Vec<u8>)>,
}

/// A decision with its payloads, in any format.
#[derive(Debug)]
pub struct Decision {
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// The time of the decision, in Unix milliseconds.
    pub time_ms: u64,
    /// The payloads in order, each with its ID and outcome.
    pub payloads: Vec<(Hash, Payload, Outcome)>,
}

/// An open store of format 1.
pub struct Format1Store {
    db: DB,
    path: PathBuf,
    chain_id: Hash,
    _lock: Option<File>,
    /// The directory for RocksDB's info log, so that the store's directory stays unchanged.
    log: TempDir,
}

impl Format1Store {
    /// Opens the store at `path` if it has format 1 and holds a chain.
    ///
    /// # Errors
    /// When such a store is in use or cannot be read.
    pub fn open(path: &Path) -> Result<Option<Self>, StorageError> {
        let mut options = Options::default();
        // The reader of the current format reports a missing or unreadable MANIFEST.
        let families = DB::list_cf(&options, path).unwrap_or_default();
        let has = |name: &str| families.iter().any(|family| family == name);
        if has(RECENT) || !has(CONSENSUS) {
            return Ok(None);
        }

        let lock = hold(path, OpenOptions::new().read(true).write(true).open(path.join("LOCK")))?;
        let log = tempfile::tempdir()
            .map_err(|source| StorageError::Folder { path: path.to_owned(), source })?;
        options.set_db_log_dir(log.path());
        let db = DB::open_cf_for_read_only(&options, path, &families, false)
            .map_err(|source| StorageError::of(path, source))?;

        let store = Self { db, path: path.to_owned(), chain_id: Hash::ZERO, _lock: lock, log };
        let (None, Some(signed)) =
            (store.row(CONSENSUS, FORMAT_KEY)?, store.row(CONSENSUS, GENESIS)?)
        else {
            return Ok(None);
        };

        let genesis = &signed[..signed.len().saturating_sub(Signature::SIZE)];
        let chain_id = Hash(blake3::derive_key("creto genesis v1", genesis));
        Ok(Some(Self { chain_id, ..store }))
    }

    /// Fails for a store of format 1, before anything opens it for writing.
    pub(crate) fn refuse(path: &Path) -> Result<(), StorageError> {
        match Self::open(path) {
            Ok(Some(_)) => Err(StorageError::Format { path: path.to_owned(), found: 1 }),
            // The caller's own attempt reports other problems, and waits for a lock.
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Checks that opening skipped no damaged WAL record, and with it all later decisions.
    ///
    /// # Errors
    /// When it did.
    pub fn check_wal(&self) -> Result<(), StorageError> {
        let mut options = Options::default();
        options.set_db_log_dir(self.log.path());
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        let opened = DB::open_cf_for_read_only(&options, &self.path, [CONSENSUS], false);
        let lost = |error| self.damaged(format!("the newest records may be lost ({error})"));
        opened.map(drop).map_err(lost)
    }

    /// Returns the ID of the chain.
    #[must_use]
    pub const fn chain_id(&self) -> Hash {
        self.chain_id
    }

    /// Returns the newest sequence, or 0 if nothing was decided.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn newest(&self) -> Result<Sequence, StorageError> {
        let mut rows = self.db.iterator_cf(&self.family(FINALIZED)?, IteratorMode::End);
        let row = rows.next().transpose().map_err(|source| StorageError::of(&self.path, source))?;
        let Some((_, bytes)) = row else { return Ok(Sequence(0)) };
        Ok(self.decode::<Finalized>(&bytes, "the newest record")?.proposal.sequence)
    }

    /// Reads a decision. Recomputes every hash from its payloads up to its chain hash, and checks
    /// its link to the previous decision.
    ///
    /// # Errors
    /// When a part of it is missing or damaged.
    pub fn decision(&self, sequence: Sequence) -> Result<Decision, StorageError> {
        let Finalized { epoch, proposal, vertices, chain_hash, outcomes } =
            self.finalized(sequence)?;
        let prev = match sequence.0 {
            ..=1 => self.chain_id,
            later => self.finalized(Sequence(later - 1))?.chain_hash,
        };

        let digest = self.hash("creto proposal v1", &(epoch, &proposal));
        let computed = TaggedHasher::new("creto record v1")
            .with(&(prev, sequence, digest, &vertices))
            .finish();
        if computed != chain_hash || vertices.len() != outcomes.len() {
            return Err(self.damaged(format!("record {sequence} does not match its chain hash")));
        }

        let mut payloads = Vec::new();
        for (id, outcomes) in vertices.iter().zip(outcomes) {
            let what = format!("vertex {id} of record {sequence}");
            let vertex: Vertex = self.required(VERTICES, &id.0, &what)?;
            let ids: Vec<Hash> =
                vertex.payloads.iter().map(|data| self.hash("creto payload v1", data)).collect();
            if self.hash("creto vertex v1", &(epoch, &vertex.header)) != *id
                || merkle_root(&ids) != vertex.header.payload_root
                || ids.len() != outcomes.len()
            {
                return Err(self.damaged(format!("{what} does not match its ID")));
            }

            let rows = ids.into_iter().zip(vertex.payloads).zip(outcomes);
            for ((id, (key, valid_until_ms, data)), outcome) in rows {
                payloads.push((id, Payload { key, valid_until_ms, topic: None, data }, outcome));
            }
        }
        Ok(Decision { epoch, chain_hash, time_ms: proposal.time_ms, payloads })
    }

    /// Returns RocksDB's size estimates for each column family.
    #[must_use]
    pub fn family_sizes(&self) -> Vec<FamilySize> {
        let size = |name| {
            let family = self.db.cf_handle(name)?;
            let property = |key| self.db.property_int_value_cf(&family, key).ok().flatten();
            let rows = property("rocksdb.estimate-num-keys")?;
            Some(FamilySize { name, rows, bytes: property("rocksdb.total-sst-files-size")? })
        };
        FAMILIES.into_iter().filter_map(size).collect()
    }

    fn hash(&self, tag: &str, value: &impl BorshSerialize) -> Hash {
        TaggedHasher::new(tag).with(&self.chain_id).with(value).finish()
    }

    fn finalized(&self, sequence: Sequence) -> Result<Finalized, StorageError> {
        self.required(FINALIZED, &sequence.0.to_be_bytes(), &format!("record {sequence}"))
    }

    fn required<T: BorshDeserialize>(
        &self,
        family: &str,
        key: &[u8],
        what: &str,
    ) -> Result<T, StorageError> {
        let row = self.row(family, key)?;
        self.decode(&row.ok_or_else(|| self.damaged(format!("{what} is missing")))?, what)
    }

    fn decode<T: BorshDeserialize>(&self, mut bytes: &[u8], what: &str) -> Result<T, StorageError> {
        decode_first(&mut bytes).map_err(|_| self.damaged(format!("{what} cannot be decoded")))
    }

    fn row(&self, family: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let row = self.db.get_cf(&self.family(family)?, key);
        row.map_err(|source| StorageError::of(&self.path, source))
    }

    fn family(&self, name: &str) -> Result<impl rocksdb::AsColumnFamilyRef + '_, StorageError> {
        let missing = || self.damaged(format!("column family {name} is missing"));
        self.db.cf_handle(name).ok_or_else(missing)
    }

    fn damaged(&self, what: String) -> StorageError {
        StorageError::Format1Damaged { path: self.path.clone(), what }
    }
}
