//! `node.toml`: every key of the specification, honoured or refused by name with the reason.
//!
//! The rule: nothing is ignored. An unknown section or key, a value of the wrong type or outside
//! its range, and a choice that this node does not offer each stop the start with the key, the
//! value and what to write instead.

mod file;
mod nat;
mod traces;
pub mod trusted_checkpoint;
mod value;

use crate::storage::{Retention, Sealing, StorageOptions, own_write_buffer};
use cretoai_control::peer_address::PeerAddress;
use cretoai_types::{FaultModel, Hash, Quorum};
pub use nat::{NatSection, StunServer, TurnServer};
use std::{
    net::{SocketAddr, SocketAddrV4},
    path::{Path, PathBuf},
};
pub use traces::TracesSection;
use trusted_checkpoint::TrustedCheckpoint;

/// The reason to refuse a configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("configuration {path}: {source}; give --config the path of a readable node.toml")]
    Read {
        /// The file meant.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The file is not TOML.
    #[error("configuration is not valid TOML: {0}")]
    Syntax(Box<toml::de::Error>),
    /// A section or key that does not exist, or whose value has the wrong type, form or range.
    #[error("`{key}` in node.toml: {problem}")]
    Key {
        /// The key, with its section.
        key: String,
        /// The value and what to write instead, or the keys that there are.
        problem: String,
    },
    /// A key without a value that is needed.
    #[error("`{key}` is missing; {fix}")]
    Missing {
        /// The key, with its section.
        key: String,
        /// The way to write the key.
        fix: String,
    },
    /// A value that cannot be honoured.
    #[error("`{key} = {value}` is refused: {fix}")]
    Value {
        /// The key, with its section.
        key: String,
        /// The value, as TOML.
        value: String,
        /// The reason, and what to write instead.
        fix: String,
    },
}

/// A node's whole configuration, checked.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// `[node]`
    pub node: NodeSection,
    /// `[consensus]`
    pub consensus: ConsensusSection,
    /// `[network]`
    pub network: NetworkSection,
    /// `[storage]`
    pub storage: StorageSection,
    /// `[crypto]`
    pub crypto: CryptoSection,
    /// `[metrics]`
    pub metrics: MetricsSection,
    /// `[traces]`, if it names a collector.
    pub traces: Option<TracesSection>,
}

/// `[node]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSection {
    /// The validator's name: the pod's name in Kubernetes.
    pub id: String,
    /// The folder that holds all that the node must remember.
    pub data_dir: PathBuf,
    /// `error`, `warn`, `info`, `debug` or `trace`.
    pub log_level: String,
}

/// `[consensus]`. `algorithm` has one value, "bft".
#[derive(Clone, Debug, PartialEq)]
pub struct ConsensusSection {
    /// The share of the members that a quorum needs; see [`Config::check_quorum`].
    pub quorum_threshold: f64,
    /// The time in milliseconds within which a payload is expected to be final.
    pub finality_timeout_ms: u64,
    /// How many vertices may wait for a decision before clients are refused.
    pub max_pending_vertices: u64,
    /// The decision budget under sustained load.
    pub max_decisions_per_second: u64,
    /// A place of the true chain. A history without it is refused.
    pub trusted_checkpoint: Option<TrustedCheckpoint>,
}

impl ConsensusSection {
    /// Whether an overloaded node may ask for fewer decisions. A budget above the default opts out.
    #[must_use]
    pub const fn adapts_to_overload(&self) -> bool {
        self.max_decisions_per_second <= DEFAULT_BUDGET
    }
}

/// The default of `consensus.max_decisions_per_second`.
const DEFAULT_BUDGET: u64 = 200;
/// The directory of the search index, in the node's data directory.
pub(crate) const SEARCH_INDEX_DIRECTORY: &str = "search-index";

/// `[network]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkSection {
    /// The control port (HTTPS with raw public keys), TCP.
    pub listen_addr: SocketAddr,
    /// The validators' QUIC port, UDP, on the same address.
    pub quic_port: u16,
    /// The addresses of the other validators.
    pub bootstrap_peers: Vec<PeerAddress>,
    /// The fingerprint of the key that may use the control port, if the environment names none.
    pub control_key: Option<Hash>,
    /// The way to find validators that `bootstrap_peers` does not name.
    pub discovery: Discovery,
    /// `[network.nat]`
    pub nat: NatSection,
}

/// `network.discovery`
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// No discovery: `bootstrap_peers` has addresses, and no name service is ever asked.
    Static,
    /// By the names in `bootstrap_peers`.
    Dns,
    /// Asks the members that `bootstrap_peers` names for the addresses of the others.
    Members,
    /// By multicast on the local network.
    Mdns,
    /// By a private DHT.
    Dht {
        /// The UDP port at which this node takes part in the DHT.
        port: u16,
        /// The first nodes of the DHT.
        bootstrap: Vec<SocketAddrV4>,
    },
}

/// `[storage]`. `backend` has one value, "rocksdb".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageSection {
    /// The database's folder.
    pub path: PathBuf,
    /// RocksDB's block cache, MiB.
    pub cache_size_mb: u64,
    /// RocksDB's write buffers, all together, MiB.
    pub write_buffer_mb: u64,
    /// Free space of the disk below which payloads are refused, MiB. 0 turns the limit off.
    pub reserve_mb: u64,
    /// The most records that the node replays where a snapshot would spare it them. Nothing: it
    /// replays all that others still have.
    pub max_replay: Option<u64>,
    /// The part of the records that is kept.
    pub retention: Retention,
    /// Whether only records that a verified backup holds are pruned.
    pub require_archived: bool,
    /// Certified records are sealed into a segment once there are this many.
    pub seal_records: u64,
    /// Fewer are sealed once the oldest is this old, in seconds.
    pub seal_after_secs: u64,
    /// The size up to which segments are merged, MiB.
    pub segment_mb: u64,
    /// The rate at which the scrub reads segments, MiB/s. 0 turns it off.
    pub scrub_mb_per_sec: u64,
    /// The time from the start of one pass of the scrub to the next, in hours.
    pub scrub_interval_hours: u64,
}

/// `[crypto]`. `signature_algorithm` has one value, "ml-dsa-87", and `hash_algorithm` one,
/// "blake3".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CryptoSection {
    /// The folder that holds the node's identity.
    pub key_path: PathBuf,
}

/// `[metrics]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsSection {
    /// Whether `endpoint` is served. `/health` and `/ready` are served in any case.
    pub enabled: bool,
    /// The port, TCP, on the address of `network.listen_addr`.
    pub port: u16,
    /// The path of the metrics.
    pub endpoint: String,
}

/// Reads the text of a file.
pub(crate) fn read(path: &Path) -> Result<String, ConfigError> {
    std::fs::read(path)
        .and_then(|bytes| crate::text_file::decode(&bytes))
        .map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

impl Config {
    /// The sizes of this node's database.
    #[must_use]
    pub fn storage_options(&self) -> StorageOptions {
        let mib = |size: u64| usize::try_from(size << 20).unwrap_or(usize::MAX);
        let write_buffer = mib(self.storage.write_buffer_mb);
        StorageOptions {
            cache_bytes: mib(self.storage.cache_size_mb),
            write_buffer_bytes: own_write_buffer(&self.node.id, write_buffer),
        }
    }

    /// The thresholds of sealing.
    #[must_use]
    pub fn sealing(&self) -> Sealing {
        let storage = &self.storage;
        // Retention rewrites the oldest segment to free a thirty-second of its size limit.
        let under_retention = storage.retention.bytes.map_or(u64::MAX, |limit| limit / 16);
        Sealing {
            records: storage.seal_records,
            age_ms: storage.seal_after_secs * 1_000,
            segment_bytes: (storage.segment_mb << 20).min(under_retention.max(1 << 20)),
            reserve: storage.reserve_mb << 20,
        }
    }

    /// Reads a file. `pod_name` (the environment's `POD_NAME`) replaces `node.id`, so that one
    /// ConfigMap serves all pods.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn load(path: &Path, pod_name: Option<&str>) -> Result<Self, ConfigError> {
        Self::parse(&read(path)?, pod_name)
    }

    /// Reads the text of a `node.toml`.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn parse(text: &str, pod_name: Option<&str>) -> Result<Self, ConfigError> {
        let config = file::parse(text, pod_name)?;
        config.check_together()?;
        Ok(config)
    }

    fn check_together(&self) -> Result<(), ConfigError> {
        let (db, keys) = (&self.storage.path, &self.crypto.key_path);
        if db.starts_with(keys) || keys.starts_with(db) {
            return Err(ConfigError::Value {
                key: "crypto.key_path".into(),
                value: format!("{:?}", keys.display().to_string()),
                fix: format!(
                    "the keys and the database (storage.path = {:?}) each need their own \
                     directory, neither inside the other",
                    db.display()
                ),
            });
        }
        if self.metrics.port == self.network.listen_addr.port() {
            return Err(ConfigError::Value {
                key: "metrics.port".into(),
                value: self.metrics.port.to_string(),
                fix: format!(
                    "network.listen_addr = \"{}\" has the same port; choose another, such as 9090",
                    self.network.listen_addr
                ),
            });
        }
        Ok(())
    }

    /// The address for validators.
    #[must_use]
    pub fn quic_address(&self) -> SocketAddr {
        SocketAddr::new(self.network.listen_addr.ip(), self.network.quic_port)
    }

    /// The address for metrics and probes.
    #[must_use]
    pub fn metrics_address(&self) -> SocketAddr {
        SocketAddr::new(self.network.listen_addr.ip(), self.metrics.port)
    }

    /// Checks `consensus.quorum_threshold` against the members, once they are known. The threshold
    /// times n, rounded up, must be the quorum that the protocol uses, or n - f, so that the adoption
    /// of protocol 4 invalidates no file. Crash tolerance has another quorum by design, so its
    /// threshold is not checked.
    ///
    /// # Errors
    /// [`ConfigError::Value`] with a threshold that fits.
    pub fn check_quorum(&self, quorum: Quorum, model: FaultModel) -> Result<(), ConfigError> {
        let Quorum { n, f, q, .. } = quorum;
        let threshold = self.consensus.quorum_threshold;
        // The tolerance is for products such as 0.7 * 10, which binary fractions make slightly
        // larger than 7.
        let required = (threshold * n as f64 - 1e-9).ceil();
        if model == FaultModel::Crash || required == q as f64 || required == (n - f) as f64 {
            return Ok(());
        }
        let fitting = (q as f64 / n as f64 * 100.0).floor() / 100.0;
        Err(ConfigError::Value {
            key: "consensus.quorum_threshold".into(),
            value: threshold.to_string(),
            fix: format!(
                "with {n} validators, of which {f} may be faulty, the quorum is {q}, and \
                 ceil({threshold} * {n}) is {required}; write {}",
                if (fitting * n as f64 - 1e-9).ceil() == q as f64 {
                    fitting
                } else {
                    q as f64 / n as f64
                }
            ),
        })
    }
}
