//! The keys of `node.toml` as they are written, with their ranges and defaults.
//!
//! Serde checks each key by itself. The conversion into a [`Config`] then fills in the defaults and
//! applies the checks that depend on another key or on the environment.

use super::{
    Config, ConfigError, ConsensusSection, CryptoSection, DEFAULT_BUDGET, Discovery,
    MetricsSection, NetworkSection, NodeSection, StorageSection,
    nat::NatKeys,
    traces::TracesKeys,
    trusted_checkpoint::{NotACheckpoint, TrustedCheckpoint},
    value,
};
use crate::storage::Retention;
use cretoai_control::peer_address::{Host, PeerAddress};
use cretoai_types::Hash;
use serde::{Deserialize, Deserializer};
use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::{Path, PathBuf},
};

/// Reads the text of a `node.toml`. `pod_name` replaces `node.id`.
pub(super) fn parse(text: &str, pod_name: Option<&str>) -> Result<Config, ConfigError> {
    let document =
        toml::Deserializer::parse(text).map_err(|error| ConfigError::Syntax(Box::new(error)))?;

    // The Display of toml's error quotes the line, and that of an unknown key may hold a password.
    let file = serde_path_to_error::deserialize::<_, File>(document).map_err(|error| {
        let key = error.path().to_string();
        ConfigError::Key { key, problem: error.inner().message().to_owned() }
    })?;

    let node = file.node.into_section(pod_name)?;
    Ok(Config {
        consensus: file.consensus.into_section(),
        network: file.network.into_section()?,
        storage: file.storage.into_section(&node.data_dir),
        crypto: file.crypto.into_section(&node.data_dir),
        metrics: file.metrics.into_section(),
        traces: file.traces.into_section(),
        node,
    })
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    #[serde(deserialize_with = "value::section")]
    node: NodeKeys,
    #[serde(deserialize_with = "value::section")]
    consensus: ConsensusKeys,
    #[serde(deserialize_with = "value::section")]
    network: NetworkKeys,
    #[serde(deserialize_with = "value::section")]
    storage: StorageKeys,
    #[serde(deserialize_with = "value::section")]
    crypto: CryptoKeys,
    #[serde(deserialize_with = "value::section")]
    metrics: MetricsKeys,
    #[serde(deserialize_with = "value::section")]
    traces: TracesKeys,
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NodeKeys {
    #[serde(deserialize_with = "node_id")]
    id: Option<String>,
    #[serde(deserialize_with = "value::directory")]
    data_dir: Option<PathBuf>,
    #[serde(deserialize_with = "log_level")]
    log_level: String,
}

impl Default for NodeKeys {
    fn default() -> Self {
        Self { id: None, data_dir: None, log_level: "info".to_owned() }
    }
}

fn node_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    value::string(deserializer).map(Some)
}

fn log_level<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    value::one_of(deserializer, &["error", "warn", "info", "debug", "trace"])
}

impl NodeKeys {
    fn into_section(self, pod_name: Option<&str>) -> Result<NodeSection, ConfigError> {
        let (source, id) = match (pod_name.filter(|name| !name.is_empty()), self.id) {
            (Some(name), _) => ("POD_NAME", name.to_owned()),
            (None, Some(id)) => ("node.id", id),
            (None, None) => {
                return Err(ConfigError::Missing {
                    key: "node.id".into(),
                    fix: "write the validator's name, or set POD_NAME in the environment".into(),
                });
            }
        };

        let allowed =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
        if id.is_empty() || id.len() > 253 || !id.chars().all(allowed) {
            let shown: String = id.chars().take(80).collect();
            let fix =
                "a name has 1 to 253 lowercase letters, digits, `-` and `.`, as a pod's name does";
            return Err(ConfigError::Value {
                key: source.into(),
                value: format!("{shown:?}"),
                fix: fix.into(),
            });
        }

        let data_dir = self.data_dir.unwrap_or_else(|| PathBuf::from("/data"));
        Ok(NodeSection { id, data_dir, log_level: self.log_level })
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConsensusKeys {
    #[serde(rename = "algorithm", deserialize_with = "algorithm")]
    _algorithm: (),
    #[serde(deserialize_with = "value::majority")]
    quorum_threshold: f64,
    #[serde(deserialize_with = "value::number::<_, 50, 60_000>")]
    finality_timeout_ms: u64,
    #[serde(deserialize_with = "value::number::<_, 32, 1_000_000>")]
    max_pending_vertices: u64,
    #[serde(deserialize_with = "value::number::<_, 1, 1_000>")]
    max_decisions_per_second: u64,
    #[serde(deserialize_with = "trusted_checkpoint")]
    trusted_checkpoint: Option<TrustedCheckpoint>,
}

impl Default for ConsensusKeys {
    fn default() -> Self {
        Self {
            _algorithm: (),
            quorum_threshold: 0.67,
            finality_timeout_ms: 500,
            max_pending_vertices: 10_000,
            max_decisions_per_second: DEFAULT_BUDGET,
            trusted_checkpoint: None,
        }
    }
}

fn algorithm<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
    value::only(deserializer, "bft", "the only supported protocol is PBFT over DAG lanes")
}

fn trusted_checkpoint<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<TrustedCheckpoint>, D::Error> {
    let fix = NotACheckpoint.to_string();
    value::parsed(deserializer, &fix, |text| text.parse::<TrustedCheckpoint>().ok()).map(Some)
}

impl ConsensusKeys {
    fn into_section(self) -> ConsensusSection {
        ConsensusSection {
            quorum_threshold: self.quorum_threshold,
            finality_timeout_ms: self.finality_timeout_ms,
            max_pending_vertices: self.max_pending_vertices,
            max_decisions_per_second: self.max_decisions_per_second,
            trusted_checkpoint: self.trusted_checkpoint,
        }
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NetworkKeys {
    #[serde(deserialize_with = "listen_addr")]
    listen_addr: SocketAddr,
    #[serde(deserialize_with = "value::port")]
    quic_port: u16,
    #[serde(deserialize_with = "value::peers")]
    bootstrap_peers: Vec<PeerAddress>,
    #[serde(deserialize_with = "discovery_method")]
    discovery: String,
    #[serde(deserialize_with = "value::port")]
    dht_port: u16,
    #[serde(deserialize_with = "dht_bootstrap")]
    dht_bootstrap: Vec<SocketAddrV4>,
    #[serde(deserialize_with = "control_key")]
    control_key: Option<Hash>,
    #[serde(deserialize_with = "value::section")]
    nat: NatKeys,
}

impl Default for NetworkKeys {
    fn default() -> Self {
        Self {
            listen_addr: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 9000)),
            quic_port: 9001,
            bootstrap_peers: Vec::new(),
            discovery: "dns".to_owned(),
            dht_port: 9002,
            dht_bootstrap: Vec::new(),
            control_key: None,
            nat: NatKeys::default(),
        }
    }
}

fn listen_addr<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let fix = "write an IP address and a port, such as \"0.0.0.0:9000\"";
    value::parsed(deserializer, fix, |text| text.parse::<SocketAddr>().ok())
}

fn discovery_method<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    value::one_of(deserializer, &["static", "dns", "members", "mdns", "dht"])
}

fn dht_bootstrap<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<SocketAddrV4>, D::Error> {
    value::addresses(deserializer, "10.0.0.1:9002")
}

fn control_key<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Hash>, D::Error> {
    let fix = "write the 64 hexadecimal digits of a key's fingerprint, or leave it out";
    value::parsed(deserializer, fix, |text| text.parse::<Hash>().ok()).map(Some)
}

impl NetworkKeys {
    fn into_section(self) -> Result<NetworkSection, ConfigError> {
        let discovery = self.checked_discovery()?;
        let nat = self.nat.into_section()?;
        nat.check(&discovery)?;

        Ok(NetworkSection {
            listen_addr: self.listen_addr,
            quic_port: self.quic_port,
            bootstrap_peers: self.bootstrap_peers,
            control_key: self.control_key,
            discovery,
            nat,
        })
    }

    /// Returns the discovery method, if the other keys fit it.
    fn checked_discovery(&self) -> Result<Discovery, ConfigError> {
        let refused = |key: &str, value: String, fix: &str| {
            Err(ConfigError::Value { key: format!("network.{key}"), value, fix: fix.into() })
        };

        if self.discovery != "dht"
            && let Some(first) = self.dht_bootstrap.first()
        {
            let fix = "it needs discovery = \"dht\"; set that, or leave the addresses out";
            return refused("dht_bootstrap", format!("[\"{first}\"]"), fix);
        }

        match self.discovery.as_str() {
            "static" => {
                let mut peers = self.bootstrap_peers.iter();
                let Some(named) = peers.find(|peer| matches!(peer.host, Host::Name { .. })) else {
                    return Ok(Discovery::Static);
                };
                let fix = "discovery = \"static\" resolves no names; write /ip4 or /ip6 addresses, \
                     or set discovery = \"dns\"";
                refused("bootstrap_peers", format!("\"{named}\""), fix)
            }
            "members" => Ok(Discovery::Members),
            "mdns" => Ok(Discovery::Mdns),
            "dht" if self.dht_bootstrap.is_empty() => {
                let fix = "name at least one node of your DHT, such as [\"10.0.0.1:9002\"]; public \
                     nodes are never contacted";
                refused("dht_bootstrap", "[]".into(), fix)
            }
            "dht" if self.listen_addr.is_ipv6() => {
                let fix = "the DHT supports only IPv4; listen on an IPv4 address, or choose \
                     another discovery method";
                refused("listen_addr", format!("\"{}\"", self.listen_addr), fix)
            }
            "dht" if self.dht_port == self.quic_port => {
                let fix = "network.quic_port is the same; choose another, such as 9002";
                refused("dht_port", self.dht_port.to_string(), fix)
            }
            "dht" => {
                Ok(Discovery::Dht { port: self.dht_port, bootstrap: self.dht_bootstrap.clone() })
            }
            _ => Ok(Discovery::Dns),
        }
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct StorageKeys {
    #[serde(rename = "backend", deserialize_with = "backend")]
    _backend: (),
    #[serde(deserialize_with = "value::directory")]
    path: Option<PathBuf>,
    #[serde(deserialize_with = "value::number::<_, 8, 1_048_576>")]
    cache_size_mb: u64,
    #[serde(deserialize_with = "value::number::<_, 8, 65_536>")]
    write_buffer_mb: u64,
    #[serde(deserialize_with = "value::number::<_, 0, 1_048_576>")]
    reserve_mb: u64,
    #[serde(deserialize_with = "value::number::<_, 0, 876_000>")]
    retention_hours: u64,
    #[serde(deserialize_with = "value::number::<_, 0, 1_073_741_824>")]
    retention_mb: u64,
    #[serde(deserialize_with = "value::boolean")]
    require_archived: bool,
    #[serde(deserialize_with = "value::number::<_, 0, 1_000_000_000>")]
    max_replay: u64,
    #[serde(deserialize_with = "value::number::<_, 1, 1_000_000_000>")]
    seal_records: u64,
    #[serde(deserialize_with = "value::number::<_, 0, 1_000_000_000>")]
    seal_after_secs: u64,
    #[serde(deserialize_with = "value::number::<_, 1, 1_024>")]
    segment_mb: u64,
    #[serde(deserialize_with = "value::number::<_, 0, 10_000>")]
    scrub_mb_per_sec: u64,
    #[serde(deserialize_with = "value::number::<_, 1, 87_600>")]
    scrub_interval_hours: u64,
}

impl Default for StorageKeys {
    fn default() -> Self {
        Self {
            _backend: (),
            path: None,
            cache_size_mb: 512,
            write_buffer_mb: 128,
            reserve_mb: 256,
            retention_hours: 0,
            retention_mb: 0,
            require_archived: true,
            max_replay: 0,
            seal_records: 1_024,
            seal_after_secs: 3_600,
            segment_mb: 64,
            scrub_mb_per_sec: 4,
            scrub_interval_hours: 168,
        }
    }
}

fn backend<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
    value::only(deserializer, "rocksdb", "the ledger is kept in RocksDB")
}

impl StorageKeys {
    fn into_section(self, data_dir: &Path) -> StorageSection {
        StorageSection {
            path: self.path.unwrap_or_else(|| data_dir.join("db")),
            cache_size_mb: self.cache_size_mb,
            write_buffer_mb: self.write_buffer_mb,
            reserve_mb: self.reserve_mb,
            max_replay: limit(self.max_replay, 1),
            retention: Retention {
                age_ms: limit(self.retention_hours, 3_600_000),
                bytes: limit(self.retention_mb, 1 << 20),
            },
            require_archived: self.require_archived,
            seal_records: self.seal_records,
            seal_after_secs: self.seal_after_secs,
            segment_mb: self.segment_mb,
            scrub_mb_per_sec: self.scrub_mb_per_sec,
            scrub_interval_hours: self.scrub_interval_hours,
        }
    }
}

/// Converts a limit to a smaller unit. 0 means no limit.
const fn limit(number: u64, unit: u64) -> Option<u64> {
    if number == 0 { None } else { Some(number.saturating_mul(unit)) }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CryptoKeys {
    #[serde(rename = "signature_algorithm", deserialize_with = "signature_algorithm")]
    _signature_algorithm: (),
    #[serde(rename = "hash_algorithm", deserialize_with = "hash_algorithm")]
    _hash_algorithm: (),
    #[serde(deserialize_with = "value::directory")]
    key_path: Option<PathBuf>,
}

fn signature_algorithm<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
    value::only(deserializer, "ml-dsa-87", "every identity and vote is ML-DSA-87 (FIPS 204)")
}

fn hash_algorithm<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
    value::only(deserializer, "blake3", "every id and chain hash is BLAKE3")
}

impl CryptoKeys {
    fn into_section(self, data_dir: &Path) -> CryptoSection {
        CryptoSection { key_path: self.key_path.unwrap_or_else(|| data_dir.join("keys")) }
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MetricsKeys {
    #[serde(deserialize_with = "value::boolean")]
    enabled: bool,
    #[serde(deserialize_with = "value::port")]
    port: u16,
    #[serde(deserialize_with = "metrics_endpoint")]
    endpoint: String,
}

impl Default for MetricsKeys {
    fn default() -> Self {
        Self { enabled: true, port: 9090, endpoint: "/metrics".to_owned() }
    }
}

fn metrics_endpoint<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let fix = "write a path such as \"/metrics\"; /health and /ready are taken";
    value::parsed(deserializer, fix, |path| {
        let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
        let is_path = path.starts_with('/') && path.len() <= 128 && is_plain;
        let is_taken = matches!(path, "/" | "/health" | "/ready");
        (is_path && !is_taken).then(|| path.to_owned())
    })
}

impl MetricsKeys {
    fn into_section(self) -> MetricsSection {
        MetricsSection { enabled: self.enabled, port: self.port, endpoint: self.endpoint }
    }
}
