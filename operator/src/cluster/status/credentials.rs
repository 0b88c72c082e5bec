//! Derives the conditions about client credentials, the TLS certificate, named queries, the
//! recovery file and lost Kubernetes Nodes, in the reconciles in which their check is due.
//!
//! Most of these settings take effect in the gateway, the server in front of the validators that
//! authenticates clients. A condition about the gateway is True only if every running gateway pod
//! confirms it.
//!
//! Gateways load the hashes of the clients' tokens from files in Secrets. After a change of those,
//! CredentialsApplied has these reasons:
//!
//! 1. Propagating (False), until every gateway has loaded the new files.
//! 2. NotApplied (False), if that takes longer than `DEADLINE`.
//! 3. WaitingForRule (False), if the files are loaded but leave out some new access. The operator
//!    holds access back until every gateway pod has the rules that protect it, such as that a topic
//!    stores only hashes of its events.
//! 4. Applied (True).
//!
//! A named query is a stored search whose matches become metrics. A recovery file is the copy of
//! the keys that a person saves outside of Kubernetes.

use super::{Reason, archiving::recovery_file, condition, find, outcome::Outcome, set};
use crate::{
    cluster::{
        Finding,
        plan::components::{Component, TokenFiles},
        snapshot::{LostHosts, Snapshot},
    },
    spec::Cluster,
};
use cretoai_crds::{
    CretoClusterStatus,
    conditions::{KEY_NOT_SAVED, out_of_service_command},
};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

/// A change of the credentials has this long to reach all gateways. The kubelet refreshes a mounted
/// Secret within two minutes.
const DEADLINE: SignedDuration = SignedDuration::from_mins(5);
/// The reason while only new access waits for a rule of the gateway.
const WAITING_FOR_RULE: &str = "WaitingForRule";

/// Returns the inputs of the check, which is due whenever they change.
///
/// They include the conditions themselves. If the write of the status fails, the next reconcile
/// thus sees other inputs, and derives the conditions again.
pub(crate) fn inputs(cluster: &Cluster, status: &CretoClusterStatus) -> Value {
    let kinds = [
        condition::CREDENTIALS,
        condition::CERTIFICATE,
        condition::RECOVERY_FILE,
        condition::TOKENS,
        condition::HOSTS,
        condition::QUERIES,
        condition::DIGESTS,
    ];
    let found = kinds.map(|kind| find(&status.conditions, kind));
    let participating = status.quorum.as_ref().map(|quorum| quorum.participating);
    let spec = json!([cluster.generation, cluster.recovery_file, cluster.awaits_destination()]);
    json!([spec, status.api, participating, found])
}

/// Sets or removes the conditions of this module in `status`.
pub(super) fn derive(
    cluster: &Cluster,
    snapshot: &Snapshot,
    outcome: &Outcome<'_>,
    status: &mut CretoClusterStatus,
) {
    let gateways = &snapshot.gateways;
    let now = snapshot.now;

    if let Some(lost) = &snapshot.lost_hosts {
        set(status, condition::HOSTS, hosts(lost), now);
        status.lost_nodes = lost.keys().cloned().collect();
    }
    // The backup bucket may hold an earlier ledger to restore. No credentials are generated
    // meanwhile, so there is nothing to report.
    if cluster.awaits_destination() {
        return;
    }

    let failure = |component| Some(("False", "ReconcileFailed", outcome.error(component)?));
    let certificate = failure(Component::Certificate).or_else(|| {
        let tls = cluster.spec.api.as_ref()?.tls.as_ref()?;
        Some(gateways.certificate(&tls.secret(&cluster.names.cluster), now))
    });

    let TokenFiles { sources, hashes, waiting } = &outcome.assessment.token_files;
    let loaded = check_deadline(gateways.credentials(sources, hashes), status, now);
    let loaded = match (loaded, waiting) {
        (("True", ..), Some(waiting)) => ("False", WAITING_FOR_RULE, waiting.clone()),
        // The gateways have not confirmed the files, so a revocation may still be on its way. That
        // matters more than access that waits, which is only appended to the message.
        ((status, reason, message), Some(waiting)) => {
            (status, reason, format!("{message}; {waiting}"))
        }
        (loaded, None) => loaded,
    };
    // A cluster whose callers have no credentials has no such condition.
    let credentials = failure(Component::Clients).or(cluster.authenticates().then_some(loaded));

    // Nodes delete no old records while this condition says that the generated backup key is not
    // saved, so a failed check must keep that reason.
    let recovery = recovery_file::check(cluster, snapshot, outcome).unwrap_or_else(|error| {
        let reason = if cluster.has_unsaved_key() { KEY_NOT_SAVED } else { "ReconcileFailed" };
        Some(("Unknown", reason, format!("{error:#}")))
    });

    set(status, condition::CERTIFICATE, certificate, now);
    set_credentials(status, credentials, now);
    // These two are present only as False: while a client uses a token that is being replaced, and
    // while a gateway refuses clear text in a topic that has stored only hashes so far.
    set(status, condition::TOKENS, gateways.retiring_tokens(), now);
    set(status, condition::DIGESTS, gateways.clear_text(), now);
    set(status, condition::RECOVERY_FILE, recovery, now);

    // Only a gateway can parse the queries, so its last report is kept while none reports.
    if cluster.spec.api.iter().all(|api| api.queries.is_none()) {
        set(status, condition::QUERIES, None, now);
    } else if let Some(finding) = gateways.queries() {
        set(status, condition::QUERIES, finding, now);
    }
}

/// Returns the condition HostsAvailable. It is present only while it is False. `lost` maps each
/// Node that does not respond to the cluster's pods on it.
fn hosts(lost: &LostHosts) -> Option<Finding> {
    let sentences = lost.iter().map(|(host, pods)| {
        format!(
            "Node {host} does not respond; start it, or if it is surely powered off, run `{}` to \
             release {}",
            out_of_service_command(host),
            pods.join(", ")
        )
    });
    let message = sentences.collect::<Vec<_>>().join("; ");
    (!lost.is_empty()).then_some(("False", Reason::HostLost.as_str(), message))
}

/// Sets the condition CredentialsApplied.
///
/// The deadline of a change counts from the transition time. A wait for a rule must not count
/// towards the deadline of the change that follows it. The condition is False during both, so its
/// time is reset here by hand.
fn set_credentials(status: &mut CretoClusterStatus, finding: Option<Finding>, now: Timestamp) {
    let before = status.conditions.iter_mut().find(|found| found.type_ == condition::CREDENTIALS);
    if let Some(before) = before
        && before.reason == WAITING_FOR_RULE
        && finding.as_ref().is_some_and(|(_, reason, _)| *reason != WAITING_FOR_RULE)
    {
        before.last_transition_time.0 = now;
    }
    set(status, condition::CREDENTIALS, finding, now);
}

/// Turns `finding` into a failure if a change has not reached all gateways in time, because a
/// revoked token then still works.
fn check_deadline(finding: Finding, status: &CretoClusterStatus, now: Timestamp) -> Finding {
    let before = find(&status.conditions, condition::CREDENTIALS);
    let since = before
        .filter(|before| before.status == "False" && before.reason != WAITING_FOR_RULE)
        .map(|before| before.last_transition_time.0);
    let (_, reason, _) = &finding;
    if *reason != "Propagating" || since.is_none_or(|since| now.duration_since(since) < DEADLINE) {
        return finding;
    }

    let message =
        "a gateway still admits the earlier callers; check spec.paused and the gateway's rollout";
    ("False", "NotApplied", message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_that_does_not_propagate_becomes_a_failure() {
        let mut status = CretoClusterStatus::default();
        let finding = ("False", "Propagating", String::new());
        set(&mut status, condition::CREDENTIALS, Some(finding.clone()), Timestamp::now());

        let after = |delay| check_deadline(finding.clone(), &status, Timestamp::now() + delay).1;
        assert_eq!((after(DEADLINE / 2), after(DEADLINE)), ("Propagating", "NotApplied"));
    }

    #[test]
    fn deadline_starts_anew_after_a_wait_for_a_rule() {
        let mut status = CretoClusterStatus::default();
        let start = Timestamp::UNIX_EPOCH;
        set_credentials(&mut status, Some(("False", WAITING_FOR_RULE, String::new())), start);

        let released = start + DEADLINE * 2;
        for (delay, reason) in [
            (SignedDuration::ZERO, "Propagating"),
            (DEADLINE / 2, "Propagating"),
            (DEADLINE, "NotApplied"),
        ] {
            let now = released + delay;
            let finding = check_deadline(("False", "Propagating", String::new()), &status, now);
            assert_eq!(finding.1, reason);
            set_credentials(&mut status, Some(finding), now);
        }
    }
}
