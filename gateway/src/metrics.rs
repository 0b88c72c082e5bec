//! The metrics of a gateway.
//!
//! The rule: no label that an outsider can grow. Nodes are validators. Statuses, files and reasons
//! are fixed words. A named query may ask for values of events as labels, and gets at most 100.

use axum::http::StatusCode;
use cretoai_http_api::IntakeMetrics;
use cretoai_serve::logging;
use cretoai_types::NodeId;
use prometheus::{
    Encoder, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, TextEncoder,
};
use std::{sync::Arc, time::Duration};

/// Answers: 1 ms to 10 s.
const SECONDS: &[f64] =
    &[0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 10.0];

/// All counters of a gateway.
pub struct Metrics {
    registry: Registry,
    requests: IntCounterVec,
    write_requests: IntCounterVec,
    seconds: Histogram,
    connections: IntGaugeVec,
    refused_connections: IntCounterVec,
    dissent: IntCounterVec,
    auth_failures: IntCounterVec,
    reload_failures: IntCounterVec,
    not_before: IntGauge,
    not_after: IntGauge,
    log_lines_dropped: IntCounter,
    pub(crate) sender_silent: IntGaugeVec,
    pub(crate) query_matches: IntCounterVec,
    pub(crate) query_recent: IntGaugeVec,
    pub(crate) query_up: IntGaugeVec,
    pub(crate) query_groups: IntGaugeVec,
    pub(crate) query_group_matches: IntGaugeVec,
    pub(crate) query_overflow: IntGaugeVec,
    pub(crate) query_missing: IntGaugeVec,
    pub(crate) query_advice: IntGaugeVec,
    pub(crate) intake: Arc<IntakeMetrics>,
    /// Whether clients are served.
    pub(crate) ready: IntGauge,
    /// Whether the fence refuses writes.
    pub(crate) fenced: IntGauge,
    /// The topics whose writes are refused, because clear text would follow a digest.
    pub(crate) clear_text_topics: IntGauge,
    /// Whether a client still uses a token that is being replaced.
    pub(crate) retiring_token: IntGaugeVec,
    /// Submissions that were sent to one more node.
    pub(crate) repeated: IntCounter,
    /// The attempts of the relay, and the payloads in the first attempt of each batch.
    pub(crate) relay_batches: IntCounter,
    pub(crate) relay_payloads: IntCounter,
    /// The newest sequence of each node.
    pub(crate) node_sequence: IntGaugeVec,
    /// Nodes that follow a quorum.
    pub(crate) current: IntGauge,
    /// Nodes whose streams are open.
    pub(crate) followed: IntGauge,
    /// The newest proved epoch.
    pub(crate) epoch: IntGauge,
    /// The newest believed sequence.
    pub(crate) sequence: IntGauge,
    /// Whether the history reader passed its last check.
    pub(crate) history_available: IntGauge,
}

impl Metrics {
    /// A registry with everything at zero.
    ///
    /// # Errors
    /// A name that is there twice or malformed, which only a change of this file can cause.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        #[cfg(target_os = "linux")]
        registry.register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))?;
        let counters = |name: &str, help: &str, labels: &[&str]| {
            let counters = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counters.clone()))?;
            Ok::<_, prometheus::Error>(counters)
        };
        let counter = |name: &str, help: &str| {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let gauge = |name: &str, help: &str| {
            let gauge = IntGauge::new(name, help)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok::<_, prometheus::Error>(gauge)
        };
        let build = Opts::new("cretoai_api_build_info", "1, with the version of this gateway");
        let build = IntGaugeVec::new(build, &["version"])?;
        registry.register(Box::new(build.clone()))?;
        build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        let seconds = HistogramOpts::new(
            "cretoai_api_request_seconds",
            "Seconds from a request to its response headers",
        );
        let seconds = Histogram::with_opts(seconds.buckets(SECONDS.to_vec()))?;
        registry.register(Box::new(seconds.clone()))?;
        let connections =
            Opts::new("cretoai_api_connections", "Open connections; at most 4096 at port 8080");
        let connections = IntGaugeVec::new(connections, &["port"])?;
        registry.register(Box::new(connections.clone()))?;
        let repeated = counter(
            "cretoai_api_repeated_submissions_total",
            "Submissions that were sent to one more node, because they were not final yet",
        )?;
        let log_lines_dropped = counter(
            "cretoai_api_log_lines_dropped_total",
            "Lines of the log that were dropped because they could not be written",
        )?;
        let reload_failures = counters(
            "cretoai_api_reload_failures_total",
            "Failed reloads; the last valid content stays in use",
            &["file"],
        )?;
        // Prometheus sees no increase in a series that begins with 1.
        for file in ["certificate", "oidc", "pin", "queries", "tokens"] {
            reload_failures.with_label_values(&[file]).inc_by(0);
        }
        let sender_silent = Opts::new(
            "cretoai_api_sender_silent",
            "1 if the ledger has no entry of this sender within its expected interval",
        );
        let sender_silent = IntGaugeVec::new(sender_silent, &["sender"])?;
        registry.register(Box::new(sender_silent.clone()))?;
        let retiring_token = Opts::new(
            "cretoai_api_retiring_token_in_use",
            "1 if this client used a token that is being replaced in the last five minutes",
        );
        let retiring_token = IntGaugeVec::new(retiring_token, &["client"])?;
        registry.register(Box::new(retiring_token.clone()))?;
        let gauges = |name: &str, help: &str, labels: &[&str]| {
            let gauges = IntGaugeVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(gauges.clone()))?;
            Ok::<_, prometheus::Error>(gauges)
        };
        let by_query = |name: &str, help: &str| gauges(name, help, &["query"]);
        Ok(Self {
            query_matches: counters(
                "cretoai_api_query_matches_total",
                "Entries that match a named query; every gateway counts all of them",
                &["query"],
            )?,
            query_recent: by_query(
                "cretoai_api_query_recent_matches",
                "Entries that match a named query within its window",
            )?,
            query_up: by_query(
                "cretoai_api_query_up",
                "1 if the count of a named query is current, and its window has no gap",
            )?,
            query_groups: by_query(
                "cretoai_api_query_groups_at_threshold",
                "Values of a named query's field that have reached its threshold within its window",
            )?,
            query_group_matches: gauges(
                "cretoai_api_query_group_matches",
                "Matches of up to 100 such values, for a query with label_values",
                &["query", "value"],
            )?,
            query_overflow: by_query(
                "cretoai_api_query_groups_overflow",
                "1 if a named query's field has more values within its window than are counted",
            )?,
            query_missing: by_query(
                "cretoai_api_query_ungrouped_matches",
                "Matches within a named query's window that lack the field by which it is counted",
            )?,
            query_advice: gauges(
                "cretoai_api_query_advice",
                "1 for each reason why a named query may not ask what was meant",
                &["query", "code"],
            )?,
            fenced: gauge(
                "cretoai_api_fenced",
                "1 while writes are refused, because a restored chain continues this one",
            )?,
            clear_text_topics: gauge(
                "cretoai_api_clear_text_topics",
                "Topics whose writes this gateway refuses, because clear text would follow a digest",
            )?,
            sender_silent,
            retiring_token,
            requests: counters(
                "cretoai_api_requests_total",
                "Requests by response status",
                &["status"],
            )?,
            write_requests: counters(
                "cretoai_api_write_requests_total",
                "POST requests by response status",
                &["status"],
            )?,
            seconds,
            connections,
            refused_connections: counters(
                "cretoai_api_refused_connections_total",
                "Connections refused or closed early, by reason",
                &["reason"],
            )?,
            dissent: counters(
                "cretoai_api_dissent_total",
                "Records on which a node disagreed with a weak quorum",
                &["node_id"],
            )?,
            auth_failures: counters(
                "cretoai_api_auth_failures_total",
                "Requests that failed authentication or lacked a role, by the failed check",
                &["reason"],
            )?,
            reload_failures,
            not_before: gauge(
                "cretoai_api_certificate_not_before_timestamp_seconds",
                "Unix time from which the certificate is valid; 0 without TLS",
            )?,
            not_after: gauge(
                "cretoai_api_certificate_not_after_timestamp_seconds",
                "Unix time until which the certificate is valid; 0 without TLS",
            )?,
            log_lines_dropped,
            ready: gauge("cretoai_api_ready", "1 while this gateway serves clients")?,
            repeated,
            relay_batches: counter(
                "cretoai_api_relay_batches_total",
                "Batches that were sent to a node, including hedges and retries",
            )?,
            relay_payloads: counter(
                "cretoai_api_relay_payloads_total",
                "Payloads that were sent to their first node",
            )?,
            node_sequence: gauges(
                "cretoai_api_node_sequence",
                "Newest sequence that a node has streamed, capped at the agreed one",
                &["validator"],
            )?,
            current: gauge(
                "cretoai_api_current_nodes",
                "Nodes that hear a quorum and lack no record that is older than two seconds",
            )?,
            followed: gauge("cretoai_api_followed_nodes", "Nodes whose records are followed")?,
            epoch: gauge("cretoai_api_epoch", "Newest epoch that this gateway has proved")?,
            sequence: gauge("cretoai_api_sequence", "Newest sequence that enough nodes agree on")?,
            history_available: gauge(
                "cretoai_api_history_available",
                "1 while a history reader responds with an archive that joins the live chain",
            )?,
            intake: Arc::new(IntakeMetrics::register(&registry)?),
            registry,
        })
    }

    /// A request was answered.
    pub(crate) fn answered(&self, status: StatusCode, is_write: bool, after: Duration) {
        if is_write {
            self.write_requests.with_label_values(&[status.as_str()]).inc();
        }
        self.requests.with_label_values(&[status.as_str()]).inc();
        self.seconds.observe(after.as_secs_f64());
    }

    /// Shows how many connections of a port are open.
    pub(crate) fn show_connections(&self, port: &str, connections: usize) {
        let connections = i64::try_from(connections).unwrap_or(i64::MAX);
        self.connections.with_label_values(&[port]).set(connections);
    }

    /// A connection was refused or closed early.
    pub(crate) fn refused(&self, reason: &str) {
        self.refused_connections.with_label_values(&[reason]).inc();
    }

    /// Counts a request that failed this authentication or authorization check.
    pub(crate) fn auth_failed(&self, reason: &'static str) {
        self.auth_failures.with_label_values(&[reason]).inc();
    }

    /// Counts a record that a node reported differently from enough others.
    pub(crate) fn dissent(&self, node: NodeId) {
        self.dissent.with_label_values(&[&node.to_string()]).inc();
    }

    /// A file changed and could not be taken up.
    pub(crate) fn reload_failed(&self, file: &str) {
        self.reload_failures.with_label_values(&[file]).inc();
    }

    /// Clients are shown a certificate that is valid between these times, in Unix seconds.
    pub(crate) fn shown(&self, (not_before, not_after): (u64, u64)) {
        self.not_before.set(i64::try_from(not_before).unwrap_or(i64::MAX));
        self.not_after.set(i64::try_from(not_after).unwrap_or(i64::MAX));
    }

    /// All of it, as Prometheus reads it.
    ///
    /// # Errors
    /// The text cannot be made.
    pub fn render(&self) -> Result<String, prometheus::Error> {
        let told = self.log_lines_dropped.get();
        self.log_lines_dropped.inc_by(logging::dropped().saturating_sub(told));
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn process_metrics_are_exported() {
        let text = Metrics::new().unwrap().render().unwrap();
        for name in ["cpu_seconds_total", "resident_memory_bytes", "open_fds"] {
            assert!(text.contains(&format!("\nprocess_{name} ")), "{name}: {text}");
        }
    }

    /// A rule of `promtool check metrics`.
    #[test]
    fn counters_and_nothing_else_end_in_total() {
        let text = Metrics::new().unwrap().render().unwrap();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        for (name, kind) in types.map(|line| line.split_once(' ').unwrap()) {
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name} is a {kind}");
        }
    }
}
