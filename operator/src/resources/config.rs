//! Renders the ConfigMap with the nodes' `node.toml` and the gateway's pin.
//!
//! The nodes keep the chain, a ledger of records, and those that vote are its validators. The
//! gateway is the HTTP server in front of them. Its pin names the newest epoch, the period of one
//! set of validators, that the operator has verified.

use super::RenderParams;
use crate::names::{API_PORT, CONTROL_PORT, METRICS_PORT, PEER_PORT};
use cretoai_control::api::config_hash;
use cretoai_crds::{Consensus, CretoClusterSpec, LogLevel, Traces};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::ConfigMap;
use std::{fmt::Write as _, net::SocketAddr};

/// The share of validators that a decision needs, as the node checks it: `ceil(threshold * n)` must
/// be the quorum.
pub(super) const QUORUM_THRESHOLD: f64 = 0.67;

/// Renders `node.toml`. All pods share it, and each takes its own name from its environment.
pub(super) fn node_toml(params: &RenderParams<'_>) -> String {
    format_toml(params, &params.cluster.spec)
}

/// Returns the hash on the pod template, whose change restarts the pods.
///
/// Settings that a running node reloads (see `node/src/reload.rs`) enter the hash with their
/// defaults, so that a change of them restarts no pod.
pub(super) fn restart_hash(params: &RenderParams<'_>) -> Hash {
    let whole = config_hash(&node_toml(params));
    // A stored template may have the hash of the whole file, as operators of 0.1 wrote it. It keeps
    // that hash until the file changes, so that its pods do not restart.
    if params.running_config == Some(whole.to_string().as_str()) {
        return whole;
    }

    let mut spec = params.cluster.spec.clone();
    spec.tuning.log_level = LogLevel::default();
    spec.consensus.max_pending_vertices = Consensus::default().max_pending_vertices;
    spec.monitoring.traces = None;
    spec.storage.records = None;
    config_hash(&format_toml(params, &spec))
}

/// Formats the lines of `bootstrap_peers`: the addresses at which a node first looks for others.
fn bootstrap_peers(params: &RenderParams<'_>, spec: &CretoClusterSpec) -> String {
    let names = &params.cluster.names;

    // `dns4` resolves a name to IPv4 addresses only.
    let dns = if params.settings.listen_ip.is_ipv6() { "dns" } else { "dns4" };
    let mut peers = String::new();
    for pod in (0..params.pod_count).map(|ordinal| names.pod(ordinal)) {
        // Writing to a String does not fail.
        writeln!(
            peers,
            "    \"/{dns}/{pod}.{}.{}.svc/udp/{PEER_PORT}/quic\",",
            names.headless(),
            names.namespace
        )
        .unwrap_or_default();
    }
    // The spec names only some nodes of other owners, which then supply the addresses of the rest.
    for peer in spec.members.iter().flat_map(|members| &members.peers) {
        writeln!(peers, "    \"{peer}\",").unwrap_or_default();
    }
    peers
}

/// Returns true if the nodes must not prune, that is, delete old records, whatever the spec says.
fn is_pruning_paused(params: &RenderParams<'_>, spec: &CretoClusterSpec) -> bool {
    let cluster = params.cluster;
    // The operator has generated the key that encrypts backups, and the user has no copy of it yet.
    // The backups of pruned records would be unreadable if the only copy of their key were lost.
    if cluster.has_unsaved_key() {
        return true;
    }
    // With `requireArchived`, a node prunes only what a verified backup holds. The operator relies
    // on that only once all nodes run a supported release.
    if cluster.requires_archived() {
        return !cluster.runs_supported_image();
    }

    // `spec.bootstrap` asks for a restore. The first backup of a restored chain reads all records
    // of the chain before it, which are old and would be pruned at once.
    let is_restored = spec.bootstrap.is_some() || cluster.status.restored.is_some();
    let awaits_first_backup = spec.backup.is_some() && cluster.status.last_backup.is_none();
    is_restored && awaits_first_backup
}

/// Formats the lines of `[storage]` that say which old records the nodes prune.
fn retention_settings(params: &RenderParams<'_>, spec: &CretoClusterSpec) -> String {
    let mut lines = String::new();
    let Some(retention) = &spec.storage.records else { return lines };
    let require_archived = params.cluster.requires_archived();

    if is_pruning_paused(params, spec) {
        if require_archived && params.cluster.limits_records() {
            // A node that is too far behind catches up from a snapshot, a copy of the state without
            // the older records. Without any limit, it would refuse the snapshot that it needs, and
            // the rollout would never end. So it gets a limit of a century, which prunes nothing.
            lines.push_str("retention_hours = 876000\n");
        }
        return lines;
    }

    writeln!(lines, "require_archived = {require_archived}").unwrap_or_default();
    let limits =
        [("retention_hours", retention.max_age_hours), ("retention_mb", retention.max_size_mb)];
    for (key, limit) in limits {
        if let Some(limit) = limit {
            writeln!(lines, "{key} = {limit}").unwrap_or_default();
        }
    }
    lines
}

/// Formats `node.toml` with the settings of `spec`, which may differ from the cluster's own.
fn format_toml(params: &RenderParams<'_>, spec: &CretoClusterSpec) -> String {
    let names = &params.cluster.names;
    let consensus = &spec.consensus;
    let tuning = &spec.tuning;

    let peers = bootstrap_peers(params, spec);

    let traces = spec.monitoring.traces.as_ref();
    let traces = traces.map(|Traces { endpoint, one_in }| {
        format!("\n[traces]\nendpoint = \"{endpoint}\"\none_in = {one_in}\n")
    });

    let records = retention_settings(params, spec);
    let pacing = consensus.max_decisions_per_second;
    let pacing = pacing.map(|limit| format!("max_decisions_per_second = {limit}\n"));
    // With `spec.members`, some validators run outside of this cluster. `address` is where they
    // reach its pods.
    let members = spec.members.as_ref().map(|members| {
        let address = members.address.as_ref();
        let nat =
            address.map(|address| format!("\n[network.nat]\nexternal_address = \"{address}\"\n"));
        format!("discovery = \"members\"\n{}", nat.unwrap_or_default())
    });

    format!(
        r#"# Made by creto-operator from the CretoCluster {cluster}. Edits are put back: change the CretoCluster.
[node]
# Each pod takes its own name from POD_NAME.
id = "{cluster}"
data_dir = "/data"
log_level = "{log_level}"

[consensus]
algorithm = "bft"
quorum_threshold = {QUORUM_THRESHOLD}
finality_timeout_ms = {finality_timeout_ms}
max_pending_vertices = {max_pending_vertices}
{pacing}
[network]
listen_addr = "{listen_addr}"
quic_port = {PEER_PORT}
bootstrap_peers = [
{peers}]
{members}
[storage]
backend = "rocksdb"
path = "/data/db"
cache_size_mb = {cache_size_mb}
write_buffer_mb = {write_buffer_mb}
{records}
[crypto]
signature_algorithm = "ml-dsa-87"
hash_algorithm = "blake3"
key_path = "/data/keys"

[metrics]
enabled = true
port = {METRICS_PORT}
endpoint = "/metrics"
{traces}"#,
        members = members.unwrap_or_default(),
        pacing = pacing.unwrap_or_default(),
        traces = traces.unwrap_or_default(),
        cluster = names.cluster,
        listen_addr = SocketAddr::new(params.settings.listen_ip, CONTROL_PORT),
        log_level = tuning.log_level.as_str(),
        finality_timeout_ms = consensus.finality_timeout_ms,
        max_pending_vertices = consensus.max_pending_vertices,
        cache_size_mb = tuning.cache_size_mb,
        write_buffer_mb = tuning.write_buffer_mb,
    )
}

pub(super) fn config_map(params: &RenderParams<'_>) -> ConfigMap {
    debug_assert_eq!(
        API_PORT, 8080,
        "node.toml has no key for the client port: the node always listens there"
    );

    // The gateway needs the file to start. An empty one means no pin.
    let pin = params.gateway_pin.map(|pin| pin.to_string()).unwrap_or_default();
    let files = [("node.toml".to_string(), node_toml(params))];
    ConfigMap {
        metadata: params.metadata(&params.cluster.names.config()),
        data: Some(files.into_iter().chain(params.pin_key().map(|key| (key, pin))).collect()),
        ..ConfigMap::default()
    }
}
