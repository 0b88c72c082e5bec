//! Derives status conditions from what the gateway's pods report to have loaded.
//!
//! The gateway is the HTTP API in front of the validators. Its pods reload tokens and certificates
//! from mounted Secrets, with a delay. The observe stage polls them, and the plan and the status
//! use the result. A change counts as applied only once every pod confirms it.
//!
//! A tokens file lists the hashes of the clients' bearer tokens, and a pod reports the hash of each
//! such file that it has loaded. When a token is replaced, the old (retiring) one stays valid for
//! an overlap period. A `Finding` is the status, reason and message of a condition.

use super::{Finding, protection::Protection};
use crate::{spec::Cluster, version};
use anyhow::Result;
use cretoai_control::gateway::LoadedConfig;
use k8s_openapi::{api::core::v1::Pod, jiff::Timestamp};
use kube::ResourceExt;
use serde::Deserialize;
use std::collections::BTreeSet;

/// A certificate is about to expire in its last 14 days, or the last fifth of a shorter life.
const EXPIRY_WARNING_SECONDS: u64 = 14 * 86_400;

/// What gateways report beside their [`LoadedConfig`].
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Diagnostics {
    /// Whether the gateway refuses writes, because a chain that was restored from this one has
    /// taken its place.
    fenced: bool,
    /// Why the gateway ignores a part of `spec.api.queries`.
    query_error: Option<String>,
    /// The topics whose writes the gateway refuses, because clear text would follow a digest. With
    /// the rule `digestOnly`, a topic stores only a digest of each event. These topics have such
    /// digests, and the gateway lacks the rule.
    clear_text_topics: Vec<String>,
    /// Whether the gateway can load a tokens file with `expires_at`, the time at which a token
    /// ends.
    supports_expiry: bool,
}

/// The reports of the running gateways, including terminating ones.
#[derive(Debug, Default)]
pub(crate) struct Gateways {
    /// The report of each pod that responded and is recent enough.
    reports: Vec<LoadedConfig>,
    /// The diagnostics of the pods that are not terminating.
    pub(crate) diagnostics: Vec<Diagnostics>,
    /// The name and the protective rules of each pod that serves clients, or may come to. The rules
    /// say which topics store only digests, and whether reads are logged.
    pub(crate) protections: Vec<(String, Protection)>,
    /// Why the reports are incomplete.
    missing: Option<String>,
    /// Whether a pod runs a release that is too old.
    is_too_old: bool,
    /// Silent pods that are terminating or on a lost Node. The Service sends them no new clients,
    /// so they delay no new token. They may still admit a revoked one over an open connection.
    unconfirmed: Vec<String>,
    /// Whether no gateway is meant to run: before the chain is created, while it is being replaced,
    /// or during hibernation, when all pods are stopped.
    is_stopped: bool,
}

impl Gateways {
    /// Creates an empty set of reports. `missing` says why there will be none.
    pub(crate) fn new(cluster: &Cluster, missing: Option<String>) -> Self {
        let is_stopped = !cluster.status.bootstrapped || cluster.refuses_clients();
        Self { is_stopped, missing, ..Self::default() }
    }

    /// Adds the report of a pod, which is `None` if its image has no such route. `lost_nodes` names
    /// the Kubernetes Nodes that have stopped responding.
    pub(crate) fn add(
        &mut self,
        pod: &Pod,
        report: Result<Option<LoadedConfig>>,
        lost_nodes: &[&str],
    ) {
        let host = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
        let is_leaving = pod.metadata.deletion_timestamp.is_some() || lost_nodes.contains(&host);
        let name = pod.name_any();

        match report {
            Ok(Some(report)) if !version::is_too_old_gateway(&report) => self.reports.push(report),
            Err(_) if is_leaving => self.unconfirmed.push(format!("{name} on Node {host}")),
            // The message about a release that is too old is not overwritten.
            _ if self.is_too_old => {}
            // The pod lacks the route, or its report lacks the protocol version.
            Ok(_) => {
                self.is_too_old = true;
                self.missing = Some(version::too_old_message(&name, "spec.api.image"));
            }
            Err(error) => self.missing = Some(format!("{name} does not report its files: {error}")),
        }
    }

    /// Returns a condition with status Unknown if a report is missing, or if no gateway runs.
    fn unknown(&self) -> Option<Finding> {
        let no_pods = self.reports.is_empty().then(|| "no gateway pod runs".to_owned());
        let reason = match (self.is_too_old, self.is_stopped) {
            (true, _) => "ImageTooOld",
            (false, true) => "NotRunning",
            (false, false) => "NotReported",
        };
        Some(("Unknown", reason, self.missing.clone().or(no_pods)?))
    }

    /// Returns the condition TokensCurrent, which is present only while it is False.
    pub(crate) fn retiring_tokens(&self) -> Option<Finding> {
        let clients = self.reports.iter().flat_map(|report| &report.retiring_in_use);
        let clients = Vec::from_iter(clients.map(String::as_str).collect::<BTreeSet<_>>());
        let message = format!(
            "these clients used a token that is being replaced in the last five minutes, and get \
             401 once its overlap ends: {}; restart them, unless they reload their token",
            clients.join(", ")
        );
        (!clients.is_empty()).then_some(("False", "RetiringTokenInUse", message))
    }

    /// Returns true if gateways run, and all of them confirm that they refuse writes.
    pub(crate) fn are_fenced(&self) -> bool {
        self.is_reported()
            && !self.diagnostics.is_empty()
            && self.diagnostics.iter().all(|gateway| gateway.fenced)
    }

    /// Returns the condition QueriesValid, which is present only while it is False. The outer
    /// `None` means that no gateway reports. The inner one means that all accept the named queries
    /// of the spec.
    pub(crate) fn queries(&self) -> Option<Option<Finding>> {
        let error = self.diagnostics.iter().find_map(|gateway| gateway.query_error.as_ref());
        let message = |error| format!("the gateway ignores a part of spec.api.queries: {error}");
        let finding = error.map(|error| ("False", "InvalidQuery", message(error)));
        (!self.diagnostics.is_empty()).then_some(finding)
    }

    /// Returns the condition DigestsOnly, which is present only while it is False.
    pub(crate) fn clear_text(&self) -> Option<Finding> {
        let topics = self.diagnostics.iter().flat_map(|gateway| &gateway.clear_text_topics);
        let topics = Vec::from_iter(topics.map(String::as_str).collect::<BTreeSet<_>>());
        let message = format!(
            "a gateway without digestOnly refuses writes to these topics, because clear text would \
             follow their digests: {}",
            topics.join(", ")
        );
        (!topics.is_empty()).then_some(("False", "RuleMissing", message))
    }

    /// Returns true if gateways run, and all of them report.
    pub(crate) fn is_reported(&self) -> bool {
        self.unknown().is_none()
    }

    /// Returns true if a gateway is known to reject a tokens file with `expires_at`.
    pub(crate) fn lacks_expiry(&self) -> bool {
        self.diagnostics.iter().any(|gateway| !gateway.supports_expiry)
    }

    /// Returns true if every gateway has the tokens file with this hash in force.
    pub(crate) fn have_loaded(&self, hash: &String) -> bool {
        self.unknown().is_none() && self.reports.iter().all(|report| report.tokens.contains(hash))
    }

    /// Returns the condition CredentialsApplied, for the tokens files with these `hashes`.
    /// `secrets` names their Secrets in the message.
    pub(crate) fn credentials(&self, secrets: &str, hashes: &[String]) -> Finding {
        if let Some(error) = self.reports.iter().find_map(|report| report.tokens_error.as_ref()) {
            let message = format!(
                "the gateway rejects {secrets} and still admits the earlier callers; correct it: \
                 {error}"
            );
            return ("False", "TokensRejected", message);
        }

        if self.reports.iter().any(|report| report.tokens != hashes) {
            let message =
                format!("not every gateway has loaded {secrets} yet; that takes two minutes");
            return ("False", "Propagating", message);
        }

        if !self.unconfirmed.is_empty() {
            let message = format!(
                "{} does not respond, so it may still admit revoked tokens until the pod is gone",
                self.unconfirmed.join(", ")
            );
            return ("Unknown", "Unconfirmed", message);
        }

        self.unknown().unwrap_or(("True", "Applied", format!("every gateway has loaded {secrets}")))
    }

    /// Returns the condition CertificateValid, for the served certificate that expires first.
    pub(crate) fn certificate(&self, secret: &str, now: Timestamp) -> Finding {
        let now = now.as_second().unsigned_abs();
        let subject = format!("the certificate in Secret {secret}");

        // Each report has the start and the end of its certificate's validity, in Unix seconds.
        let certificates = self.reports.iter().filter_map(|report| report.certificate);
        let served = certificates.min_by_key(|(_, until)| *until);
        let Some((from, until)) = served else {
            return self.unknown().unwrap_or((
                "Unknown",
                "NotReported",
                "no gateway serves TLS yet".into(),
            ));
        };

        let end = Timestamp::from_second(until.cast_signed()).unwrap_or(Timestamp::MAX);
        if now > until {
            ("False", "CertificateExpired", format!("{subject} expired at {end}; renew it"))
        } else if let Some(error) =
            self.reports.iter().find_map(|report| report.certificate_error.as_ref())
        {
            let message =
                format!("replace {subject}: {error}; the earlier one is served until {end}");
            ("False", "CertificateRejected", message)
        } else if now < from {
            ("False", "CertificateNotYetValid", format!("{subject} is not valid yet; replace it"))
        } else if until - now < EXPIRY_WARNING_SECONDS.min((until - from) / 5) {
            ("False", "CertificateExpiring", format!("{subject} expires at {end}; renew it"))
        } else {
            self.unknown().unwrap_or(("True", "Valid", format!("{subject} is valid until {end}")))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn two_gateways(report: LoadedConfig) -> Gateways {
        Gateways { reports: vec![report; 2], ..Gateways::default() }
    }

    #[test]
    fn credentials_are_applied_only_once_every_gateway_says_so() {
        let hashes = ["new".to_owned()];
        let mut gateways =
            two_gateways(LoadedConfig { tokens: hashes.to_vec(), ..LoadedConfig::default() });
        let state = |gateways: &Gateways| {
            (gateways.credentials("it", &hashes).1, gateways.have_loaded(&hashes[0]))
        };
        assert_eq!(state(&gateways), ("Applied", true));

        gateways.missing = Some("a third one is silent".into());
        assert_eq!(state(&gateways), ("NotReported", false));

        gateways.missing = None;
        gateways.reports[1].tokens = vec!["old".into()];
        assert_eq!(state(&gateways), ("Propagating", false));

        gateways.reports[1].tokens_error = Some("line 3".into());
        assert_eq!(state(&gateways), ("TokensRejected", false));
        assert_eq!(state(&Gateways::default()), ("NotReported", false));
    }

    #[test]
    fn silent_gateway_on_a_lost_node_delays_no_token_and_confirms_no_revocation() {
        let hashes = ["new".to_owned()];
        let pod = |deleted: Option<&str>| -> Pod {
            let metadata = serde_json::json!({ "name": "api-x", "deletionTimestamp": deleted });
            let spec = serde_json::json!({ "nodeName": "host-2", "containers": [] });
            serde_json::from_value(serde_json::json!({ "metadata": metadata, "spec": spec }))
                .unwrap()
        };
        for (pod, lost, reason, publishes) in [
            (pod(None), "host-1", "NotReported", false),
            (pod(None), "host-2", "Unconfirmed", true),
            (pod(Some("2026-01-01T00:00:00Z")), "host-1", "Unconfirmed", true),
        ] {
            let report = LoadedConfig { tokens: hashes.to_vec(), ..LoadedConfig::default() };
            let mut gateways = two_gateways(report);
            gateways.add(&pod, Err(anyhow::anyhow!("timed out")), &[lost]);

            let (status, found, _) = gateways.credentials("it", &hashes);
            assert_eq!((status, found), ("Unknown", reason));
            assert_eq!(gateways.have_loaded(&hashes[0]), publishes, "{reason}");
        }
    }

    #[test]
    fn gateway_that_is_too_old_confirms_no_token() {
        let hashes = ["new".to_owned()];
        let report = LoadedConfig { tokens: hashes.to_vec(), ..LoadedConfig::default() };
        let mut gateways = two_gateways(report.clone());
        gateways.add(&Pod::default(), Ok(Some(report)), &[]);
        assert_eq!(gateways.credentials("it", &hashes).1, "ImageTooOld");
        assert!(!gateways.have_loaded(&hashes[0]));
    }

    #[test]
    fn client_with_a_retiring_token_is_named_once() {
        assert_eq!(two_gateways(LoadedConfig::default()).retiring_tokens(), None);
        let report = LoadedConfig { retiring_in_use: vec!["shipper".into()], ..Default::default() };
        let (status, _, message) = two_gateways(report).retiring_tokens().unwrap();
        assert!(status == "False" && message.contains(": shipper;"), "{message}");
    }

    #[test]
    fn certificate_warns_before_it_expires_in_proportion_to_its_life() {
        for (life, day, reason) in [
            (90, 75, "Valid"),
            (90, 77, "CertificateExpiring"),
            (90, 91, "CertificateExpired"),
            (6, 4, "Valid"),
            (6, 5, "CertificateExpiring"),
        ] {
            let report =
                LoadedConfig { certificate: Some((0, life * 86_400)), ..LoadedConfig::default() };
            let now = Timestamp::from_second(day * 86_400).unwrap();
            assert_eq!(
                two_gateways(report).certificate("tls", now).1,
                reason,
                "day {day} of {life}"
            );
        }
    }
}
