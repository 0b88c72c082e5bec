//! The metrics of a node, under the names of the specification.
//!
//! The rule: no label that an outsider can grow. Peers are members (at most 31 at a time, ids given
//! by the admin). Reasons, types and classes are fixed words.

mod exemplars;
mod peers;
mod scrub;
mod segments;
mod sizes;

use crate::{guest::is_guest, process::version::VERSION};
use cretoai_http_api::IntakeMetrics;
use cretoai_store::StoreMetrics;
use cretoai_types::{Member, NodeId};
use exemplars::Exemplars;
use peers::PeerMetrics;
use prometheus::{
    Encoder, Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    Opts, Registry, TextEncoder, core::Collector,
};
pub use scrub::ScrubMetrics;
pub use segments::SegmentMetrics;
pub use sizes::SizeMetrics;
use std::{sync::Arc, time::Duration};

/// All counters of a node. Their fields are public, so that the code that sees an event counts it.
pub struct Metrics {
    registry: Registry,
    store: StoreMetrics,
    pub(crate) intake: Arc<IntakeMetrics>,
    /// Vertices that a decision ordered.
    pub vertices_finalized: IntCounter,
    /// Vertices written to the database.
    pub vertices_stored: IntCounter,
    /// Vertices read from the database.
    pub vertices_read: IntCounter,
    /// Links between vertices written to the database.
    pub edges_stored: IntCounter,
    finality_time: Histogram,
    exemplars: Exemplars,
    byzantine_violations: IntCounterVec,
    evidence: IntCounterVec,
    reputation: IntGaugeVec,
    /// QUIC connections to and from members.
    pub quic_connections: IntGauge,
    connections: IntGaugeVec,
    /// Refused connections, by `port` and `reason`. See [`Metrics::refused`].
    pub refused_connections: IntCounterVec,
    /// Addresses that others named, by `source` and `result`.
    pub found_addresses: IntCounterVec,
    /// The newest executed sequence.
    pub sequence: IntGauge,
    /// The epoch.
    pub epoch: IntGauge,
    /// The view that was entered last.
    pub view: IntGauge,
    /// 1 if that view has begun.
    pub view_active: IntGauge,
    /// Views that this node entered.
    pub view_changes: IntCounter,
    /// Decisions that this node made without sending a COMMIT.
    pub fast_decisions: IntCounter,
    /// Seconds between decisions that the decision budget imposes on a leader; 0 if none.
    pub decision_interval: Gauge,
    /// The stable checkpoint.
    pub stable_sequence: IntGauge,
    /// `cretoai_first_sequence`.
    pub first_sequence: IntGauge,
    /// `cretoai_pruning_blocked`.
    pub pruning_blocked: IntGauge,
    /// `cretoai_backfill_remaining_records`.
    pub backfill_remaining: IntGauge,
    /// `cretoai_storage_until_full_seconds`.
    pub until_full: IntGauge,
    /// This node's clock less the median of the members', in seconds.
    pub clock_offset: Gauge,
    /// How far chain time is ahead of the local clock, in seconds.
    pub chain_time_ahead: Gauge,
    /// The time until pruning by age resumes, in seconds.
    pub retention_pause: Gauge,
    /// The sizes of the engine's collections.
    pub sizes: SizeMetrics,
    /// Sealed history.
    pub segments: SegmentMetrics,
    /// The scrub and the healing of segments.
    pub scrub: ScrubMetrics,
    /// The time of the newest erasure order's record, in Unix seconds.
    pub last_erasure_order: IntGauge,
    /// Members heard from recently, this node included.
    pub quorum_participating: IntGauge,
    /// Seconds of one fsynced batch.
    pub rocksdb_write: Histogram,
    /// Payloads that the API took in.
    pub payloads_accepted: IntCounter,
    /// Payloads with a final outcome that were taken in here.
    pub payloads_finalized: IntCounter,
    /// Submissions that were answered with an error, also those of payloads that were taken in.
    pub payloads_refused: IntCounter,
    /// Bytes of payloads that this node accepted and that are not final yet.
    pub pending_payload_bytes: IntGauge,
    /// Frames not sent because a queue was full or the peer away, by `class`.
    pub dropped_frames: IntCounterVec,
    /// Bytes of frames given to QUIC, by `class`.
    pub sent_bytes: IntCounterVec,
    /// Bytes of frames that came from members.
    pub received_bytes: IntCounter,
    peers: PeerMetrics,
    /// Members that this node believes able to vote, itself included.
    pub quorum_voters: IntGauge,
    /// Votes that a decision needs.
    pub quorum_required: IntGauge,
    /// 1 while the node is a caught-up validator with a quorum.
    pub ready: IntGauge,
    /// Seconds for which the engine's thread has not finished a turn.
    pub engine_stalled: Gauge,
    /// Events that wait for the engine.
    pub event_queue_length: IntGauge,
    /// Seconds of one turn of the engine, writing and sending included.
    pub turn: Histogram,
    /// Fetches of peers that were not served, by `reason`.
    pub dropped_fetches: IntCounterVec,
    /// Bytes that the file system of the database has left.
    pub storage_free_bytes: IntGauge,
    /// Bytes below which payloads are refused.
    pub storage_reserve_bytes: IntGauge,
    /// Bytes of RocksDB's tables.
    pub rocksdb_size_bytes: IntGauge,
    /// Bytes that compactions still have to rewrite.
    pub rocksdb_pending_compaction_bytes: IntGauge,
    /// Compactions that run.
    pub rocksdb_running_compactions: IntGauge,
    log_lines_dropped: IntCounter,
}

/// The reason why a metric could not be set up: its name is malformed or exists twice. Only a
/// change of this file can cause that.
pub type MetricsError = prometheus::Error;

/// Finality and round trips: 1 ms to 10 s, fine around the bars of 50, 250 and 500 ms.
const SECONDS: &[f64] = &[
    0.001, 0.002, 0.003, 0.005, 0.0075, 0.01, 0.015, 0.02, 0.03, 0.05, 0.075, 0.1, 0.15, 0.25,
    0.35, 0.5, 0.75, 1.0, 2.0, 5.0, 10.0,
];
/// One fsync: 100 us to 1 s, fine around the bar of 10 ms.
const WRITE_SECONDS: &[f64] = &[
    0.0001, 0.00025, 0.0005, 0.001, 0.002, 0.003, 0.005, 0.0075, 0.01, 0.015, 0.025, 0.05, 0.1,
    0.25, 1.0,
];

impl AsRef<StoreMetrics> for Metrics {
    fn as_ref(&self) -> &StoreMetrics {
        &self.store
    }
}

impl Metrics {
    /// A registry with everything at zero.
    ///
    /// # Errors
    /// [`MetricsError`].
    pub fn new() -> Result<Self, MetricsError> {
        let registry = Registry::new();
        #[cfg(target_os = "linux")]
        registry.register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))?;
        let r = &registry;
        let build = labelled_gauge(
            r,
            "cretoai_build_info",
            "1, with the version of this node",
            &["version"],
        )?;
        build.with_label_values(&[VERSION]).set(1);
        let scrub = ScrubMetrics::new(r)?;
        let store = StoreMetrics {
            vertices_stored: counter(
                r,
                "cretoai_vertices_stored_total",
                "Vertices written to the database",
            )?,
            vertices_read: counter(
                r,
                "cretoai_vertices_read_total",
                "Vertices read from the database",
            )?,
            edges_stored: counter(
                r,
                "cretoai_edges_stored_total",
                "Links between vertices written to the database",
            )?,
            rocksdb_write: histogram(
                r,
                "cretoai_rocksdb_write_seconds",
                "One fsynced batch",
                WRITE_SECONDS,
            )?,
            scrub_bytes: scrub.bytes.clone(),
            scrub_completed: scrub.completed.clone(),
        };
        Ok(Self {
            vertices_finalized: counter(
                r,
                "cretoai_vertices_finalized_total",
                "Vertices that a decision ordered",
            )?,
            vertices_stored: store.vertices_stored.clone(),
            vertices_read: store.vertices_read.clone(),
            edges_stored: store.edges_stored.clone(),
            finality_time: histogram(
                r,
                "cretoai_finality_time_seconds",
                "Time from a payload's arrival to its outcome",
                SECONDS,
            )?,
            exemplars: Exemplars::default(),
            byzantine_violations: labelled(
                r,
                "cretoai_byzantine_violations_total",
                "Protocol violations by a peer; proven ones are in cretoai_evidence_total",
                &["node_id", "type"],
            )?,
            quic_connections: gauge(
                r,
                "cretoai_quic_connections",
                "QUIC connections to and from members",
            )?,
            connections: labelled_gauge(
                r,
                "cretoai_connections",
                "Open connections; at most 4096 at port 8080, 512 at 9090 and 64 at 9000",
                &["port"],
            )?,
            refused_connections: labelled(
                r,
                "cretoai_refused_connections_total",
                "Connections refused",
                &["port", "reason"],
            )?,
            found_addresses: labelled(
                r,
                "cretoai_found_addresses_total",
                "Addresses of possible members that discovery found",
                &["source", "result"],
            )?,
            sequence: gauge(r, "cretoai_sequence", "The newest executed sequence")?,
            epoch: gauge(r, "cretoai_epoch", "The epoch")?,
            view: gauge(r, "cretoai_view", "The view that was entered last")?,
            view_active: gauge(
                r,
                "cretoai_view_active",
                "1 if the current view is active, 0 during a view change",
            )?,
            view_changes: counter(r, "cretoai_view_changes_total", "Views that this node entered")?,
            fast_decisions: counter(
                r,
                "cretoai_fast_decisions_total",
                "Decisions that the PREPAREs of all validators made before this node sent a COMMIT",
            )?,
            decision_interval: float(
                r,
                "cretoai_decision_interval_seconds",
                "The interval that the decision budget imposes on a leader, or 0",
            )?,
            pruning_blocked: gauge(
                r,
                "cretoai_pruning_blocked",
                "1 while retention waits for a verified backup",
            )?,
            backfill_remaining: gauge(
                r,
                "cretoai_backfill_remaining_records",
                "Older records that are still to be copied; 0 once the backfill has ended",
            )?,
            until_full: gauge(
                r,
                "cretoai_storage_until_full_seconds",
                "Time until the node rejects payloads; -1 without a forecast",
            )
            .inspect(|days| days.set(-1))?,
            first_sequence: gauge(
                r,
                "cretoai_first_sequence",
                "The first sequence whose record is kept here",
            )?,
            stable_sequence: gauge(
                r,
                "cretoai_stable_sequence",
                "The sequence of the stable checkpoint",
            )?,
            clock_offset: float(
                r,
                "cretoai_clock_offset_seconds",
                "This clock minus the median of the members' clocks",
            )?,
            chain_time_ahead: float(
                r,
                "cretoai_chain_time_ahead_seconds",
                "How far the newest record's time is ahead of this node's clock",
            )?,
            retention_pause: float(
                r,
                "cretoai_retention_pause_seconds",
                "Running time until pruning by age counts a clock leap or downtime",
            )?,
            sizes: SizeMetrics::new(r)?,
            segments: SegmentMetrics::new(r)?,
            scrub,
            last_erasure_order: gauge(
                r,
                "cretoai_erasure_last_order_timestamp_seconds",
                "Unix time of the newest order that hides or shows entries; 0 if there is none",
            )?,
            evidence: labelled(
                r,
                "cretoai_evidence_total",
                "Evidence in the chain that counted",
                &["node_id", "type"],
            )?,
            reputation: labelled_gauge(
                r,
                "cretoai_reputation",
                "10 without a violation, one less for each that is proven",
                &["node_id"],
            )?,
            quorum_participating: gauge(
                r,
                "cretoai_quorum_participating",
                "Members heard from recently, this node included",
            )?,
            rocksdb_write: store.rocksdb_write.clone(),
            store,
            payloads_accepted: counter(
                r,
                "cretoai_payloads_accepted_total",
                "Payloads that the API accepted",
            )?,
            payloads_finalized: counter(
                r,
                "cretoai_payloads_finalized_total",
                "Payloads accepted by this node that have an outcome",
            )?,
            payloads_refused: counter(
                r,
                "cretoai_payloads_refused_total",
                "Submissions that returned an error, including those that the API had accepted",
            )?,
            pending_payload_bytes: gauge(
                r,
                "cretoai_pending_payload_bytes",
                "Bytes of payloads that this node accepted and that are not final yet",
            )?,
            dropped_frames: labelled(
                r,
                "cretoai_dropped_frames_total",
                "Frames dropped because the queue was full or the peer disconnected",
                &["class"],
            )?,
            sent_bytes: labelled(
                r,
                "cretoai_sent_frame_bytes_total",
                "Bytes of frames given to QUIC",
                &["class"],
            )?,
            received_bytes: counter(
                r,
                "cretoai_received_frame_bytes_total",
                "Bytes of frames that came from members",
            )?,
            peers: PeerMetrics::new(r)?,
            quorum_voters: gauge(
                r,
                "cretoai_quorum_voters",
                "Members heard from recently that may vote, this node included",
            )?,
            quorum_required: gauge(r, "cretoai_quorum_required", "Votes that a decision needs")?,
            ready: gauge(
                r,
                "cretoai_ready",
                "1 while this node is a caught-up validator with a quorum",
            )?,
            engine_stalled: float(
                r,
                "cretoai_engine_stalled_seconds",
                "Time since the engine last completed a turn",
            )?,
            event_queue_length: gauge(
                r,
                "cretoai_event_queue_length",
                "Length of the engine's event queue",
            )?,
            turn: histogram(
                r,
                "cretoai_turn_seconds",
                "Duration of one engine turn with events, including its writes and sends",
                SECONDS,
            )?,
            dropped_fetches: labelled(
                r,
                "cretoai_dropped_fetches_total",
                "Peer fetch requests that were dropped",
                &["reason"],
            )?,
            storage_free_bytes: gauge(
                r,
                "cretoai_storage_free_bytes",
                "Free bytes on the file system of the database",
            )?,
            storage_reserve_bytes: gauge(
                r,
                "cretoai_storage_reserve_bytes",
                "Free bytes below which payloads are refused (storage.reserve_mb)",
            )?,
            rocksdb_size_bytes: gauge(
                r,
                "cretoai_rocksdb_size_bytes",
                "Bytes of the store: tables, vertex files and segments",
            )?,
            rocksdb_pending_compaction_bytes: gauge(
                r,
                "cretoai_rocksdb_pending_compaction_bytes",
                "Bytes that compactions still have to rewrite, as RocksDB estimates",
            )?,
            rocksdb_running_compactions: gauge(
                r,
                "cretoai_rocksdb_running_compactions",
                "Compactions that run",
            )?,
            log_lines_dropped: counter(
                r,
                "cretoai_log_lines_dropped_total",
                "Log lines dropped because they could not be written",
            )?,
            intake: Arc::new(IntakeMetrics::register(r)?),
            registry,
        })
    }

    /// Shows how many connections of a port are open.
    pub fn show_connections(&self, port: Port, connections: usize) {
        self.connections.with_label_values(&[port.label()]).set(connections as i64);
    }

    /// Counts a refused connection. `reason` is a fixed word of the code, never text from outside.
    pub fn refused(&self, port: Port, reason: &'static str) {
        self.refused_connections.with_label_values(&[port.label(), reason]).inc();
    }

    /// Counts a payload that arrived at this node so many seconds before its outcome, and keeps its
    /// trace if it has one.
    pub fn final_after(&self, seconds: f64, trace: Option<&str>) {
        self.finality_time.observe(seconds);
        if let Some(trace) = trace {
            self.exemplars.note(seconds, trace);
        }
    }

    /// Counts a rule that a peer broke. Not every violation is proven: an invalid signature has no
    /// certain author.
    pub fn violation(&self, node: NodeId, kind: &'static str) {
        self.byzantine_violations.with_label_values(&[&label(node), kind]).inc();
    }

    /// Counts evidence that the chain counted.
    pub fn evidence(&self, accused: NodeId, kind: &'static str) {
        self.evidence.with_label_values(&[&label(accused), kind]).inc();
    }

    /// Shows the reputation of the members only.
    pub fn show_reputation(&self, members: impl Iterator<Item = (NodeId, u32)>) {
        self.reputation.reset();
        for (id, reputation) in members {
            self.reputation.with_label_values(&[&label(id)]).set(i64::from(reputation));
        }
    }

    /// Shows the members, and forgets the series of former members.
    pub fn show_members(&self, members: &[Member]) {
        self.peers.show(members);
    }

    /// Bytes of frames that went to a peer.
    pub fn sent_to(&self, peer: NodeId, bytes: u64) {
        self.peers.sent.with_label_values(&[&label(peer)]).inc_by(bytes);
    }

    /// Bytes of a frame that came from a peer.
    pub fn received_from(&self, peer: NodeId, bytes: u64) {
        self.received_bytes.inc_by(bytes);
        self.peers.received.with_label_values(&[&label(peer)]).inc_by(bytes);
    }

    /// The smoothed round-trip time to a member.
    pub fn round_trip(&self, member: NodeId, time: Duration) {
        self.peers.rtt.with_label_values(&[&label(member)]).set(time.as_secs_f64());
    }

    /// This node's connection to a member is gone, and the last measurement says nothing any more.
    pub fn no_round_trip(&self, member: NodeId) {
        // Removing a series that never existed fails, and has the same result.
        drop(self.peers.rtt.remove_label_values(&[&label(member)]));
    }

    /// The text that Prometheus reads.
    ///
    /// # Errors
    /// [`MetricsError`].
    pub fn render(&self) -> Result<Vec<u8>, MetricsError> {
        self.peers.forget_former();
        let dropped = cretoai_serve::logging::dropped();
        let told = self.log_lines_dropped.get();
        self.log_lines_dropped.inc_by(dropped.saturating_sub(told));
        let mut text = Vec::with_capacity(16 * 1024);
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }

    /// The same in the format OpenMetrics, with the traces of payloads.
    ///
    /// # Errors
    /// [`MetricsError`].
    pub fn render_open(&self) -> Result<Vec<u8>, MetricsError> {
        let text = self.render()?;
        Ok(self.exemplars.open_metrics(&String::from_utf8_lossy(&text)).into_bytes())
    }
}

/// The label of a node: guests have no id that would last.
fn label(node: NodeId) -> String {
    if is_guest(node) { "guest".to_owned() } else { node.0.to_string() }
}

/// The ports that refuse connections. Their names are the numbers in the documentation, even if the
/// configuration has others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// 9000: operator and gateway.
    Control,
    /// 9001: validators.
    Quic,
    /// 8080: clients.
    Client,
    /// 9090: metrics and probes.
    Metrics,
}

impl Port {
    const fn label(self) -> &'static str {
        match self {
            Self::Control => "9000",
            Self::Quic => "9001",
            Self::Client => "8080",
            Self::Metrics => "9090",
        }
    }
}

/// Registers a metric that was made.
fn registered<M: Collector + Clone + 'static>(
    registry: &Registry,
    metric: Result<M, MetricsError>,
) -> Result<M, MetricsError> {
    let metric = metric?;
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}

fn counter(registry: &Registry, name: &str, help: &str) -> Result<IntCounter, MetricsError> {
    registered(registry, IntCounter::new(name, help))
}

fn labelled(
    registry: &Registry,
    name: &str,
    help: &str,
    labels: &[&str],
) -> Result<IntCounterVec, MetricsError> {
    registered(registry, IntCounterVec::new(Opts::new(name, help), labels))
}

fn gauge(registry: &Registry, name: &str, help: &str) -> Result<IntGauge, MetricsError> {
    registered(registry, IntGauge::new(name, help))
}

fn float(registry: &Registry, name: &str, help: &str) -> Result<Gauge, MetricsError> {
    registered(registry, Gauge::new(name, help))
}

fn labelled_gauge(
    registry: &Registry,
    name: &str,
    help: &str,
    labels: &[&str],
) -> Result<IntGaugeVec, MetricsError> {
    registered(registry, IntGaugeVec::new(Opts::new(name, help), labels))
}

fn histogram(
    registry: &Registry,
    name: &str,
    help: &str,
    buckets: &[f64],
) -> Result<Histogram, MetricsError> {
    let options = HistogramOpts::new(name, help).buckets(buckets.to_vec());
    registered(registry, Histogram::with_opts(options))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn the_names_of_the_specification_are_served_from_the_start_or_from_the_first_event() {
        let metrics = Metrics::new().unwrap();
        metrics.refused(Port::Quic, "unknown_key");
        metrics.show_connections(Port::Client, 7);
        metrics.violation(NodeId(3), "equivocation");
        metrics.evidence(NodeId(2), "vertex_fork");
        metrics.show_reputation([(NodeId(2), 9)].into_iter());
        let text = String::from_utf8(metrics.render().unwrap()).unwrap();
        for name in [
            "cretoai_vertices_finalized_total 0",
            "cretoai_finality_time_seconds_bucket",
            "cretoai_byzantine_violations_total{node_id=\"3\",type=\"equivocation\"} 1",
            "cretoai_vertices_stored_total 0",
            "cretoai_vertices_read_total 0",
            "cretoai_quic_connections 0",
            "cretoai_connections{port=\"8080\"} 7",
            "cretoai_refused_connections_total{port=\"9001\",reason=\"unknown_key\"} 1",
            "cretoai_sequence 0",
            "cretoai_view 0",
            "cretoai_epoch 0",
            "cretoai_view_active 0",
            "cretoai_view_changes_total 0",
            "cretoai_fast_decisions_total 0",
            "cretoai_decision_interval_seconds 0",
            "cretoai_stable_sequence 0",
            "cretoai_first_sequence 0",
            "cretoai_clock_offset_seconds 0",
            "cretoai_evidence_total{node_id=\"2\",type=\"vertex_fork\"} 1",
            "cretoai_reputation{node_id=\"2\"} 9",
            "cretoai_engine_votes 0",
            "cretoai_quorum_participating 0",
            "cretoai_rocksdb_write_seconds_bucket",
            "cretoai_payloads_accepted_total 0",
            "cretoai_payloads_finalized_total 0",
            "cretoai_payloads_refused_total 0",
            "cretoai_pending_payload_bytes 0",
        ] {
            assert!(text.contains(name), "{name} is missing in\n{text}");
        }
        let value = |name: &str| -> f64 {
            text.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse().unwrap()
        };
        assert!(value("process_resident_memory_bytes") > 1e6);
        assert!(value("process_start_time_seconds") > 1e9);
        assert!((3.0..=value("process_max_fds")).contains(&value("process_open_fds")));
    }

    /// The rules of `promtool check metrics`.
    #[test]
    fn every_metric_is_named_as_prometheus_wants_it() {
        let text = String::from_utf8(Metrics::new().unwrap().render().unwrap()).unwrap();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let mut seen = 0;
        for (name, kind) in types.map(|line| line.split_once(' ').unwrap()) {
            let help = format!("# HELP {name} ");
            assert!(text.lines().any(|line| line.len() > help.len() && line.starts_with(&help)));
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name} is a {kind}");
            let parts: Vec<&str> = name.split('_').collect();
            for word in ["milliseconds", "microseconds", "minutes", "kilobytes", "megabytes"] {
                assert!(!parts.contains(&word), "{name} is not in a base unit");
            }
            for word in ["gauge", "counter", "histogram", "count", "sum", "bucket"] {
                assert!(!parts.contains(&word), "{name} names a type");
            }
            seen += 1;
        }
        assert!(seen > 30, "{seen}");
    }

    #[test]
    fn open_metrics_name_the_traces_of_payloads() {
        let metrics = Metrics::new().unwrap();
        metrics.final_after(0.06, Some("0af7"));
        metrics.final_after(1.5, None);
        metrics.final_after(60.0, Some("99ee"));
        let text = String::from_utf8(metrics.render_open().unwrap()).unwrap();
        for part in [
            "# TYPE cretoai_vertices_finalized counter\ncretoai_vertices_finalized_total 0\n",
            "cretoai_finality_time_seconds_bucket{le=\"0.05\"} 0\n",
            "cretoai_finality_time_seconds_bucket{le=\"0.075\"} 1 # {trace_id=\"0af7\"} 0.06 ",
            "cretoai_finality_time_seconds_bucket{le=\"2.0\"} 2\n",
            "cretoai_finality_time_seconds_bucket{le=\"+Inf\"} 3 # {trace_id=\"99ee\"} 60 ",
            "cretoai_rocksdb_write_seconds_bucket{le=\"+Inf\"} 0\n",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert!(text.ends_with("\n# EOF\n"), "{text}");
        let older = String::from_utf8(metrics.render().unwrap()).unwrap();
        assert!(!older.contains("trace_id"), "{older}");
    }

    #[test]
    fn the_series_of_a_member_go_with_it() {
        let metrics = Metrics::new().unwrap();
        let member = |id: u32| Member {
            id: NodeId(id),
            name: format!("node-{id}"),
            key: cretoai_control::keys::SecretKey::from_seed(&[id as u8; 32])
                .unwrap()
                .public_key()
                .clone(),
            since: cretoai_types::Epoch(0),
        };
        metrics.show_members(&[member(1), member(2)]);
        for id in [1, 2] {
            metrics.sent_to(NodeId(id), 5);
            metrics.received_from(NodeId(id), 7);
            metrics.round_trip(NodeId(id), Duration::from_millis(3));
        }
        metrics.show_members(&[member(2), member(3)]);
        // These were on their way.
        metrics.sent_to(NodeId(1), 5);
        metrics.received_from(NodeId(1), 7);
        let text = String::from_utf8(metrics.render().unwrap()).unwrap();
        assert!(!text.contains("node_id=\"1\""), "{text}");
        for line in [
            "cretoai_member_info{name=\"node-3\",node_id=\"3\"} 1",
            "cretoai_peer_sent_bytes_total{node_id=\"2\"} 5",
            "cretoai_peer_received_bytes_total{node_id=\"2\"} 7",
            "cretoai_quic_rtt_seconds{node_id=\"2\"} 0.003",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
