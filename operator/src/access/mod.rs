//! The gateway's credentials and certificate, and the recovery file that saves them.
//!
//! A failure here never holds up the chain; it shows in a condition. A condition is True only if
//! every running gateway pod confirms it.

mod certificate;
mod clients;
mod gateways;
mod recovery;

use crate::{
    cluster::{
        apply::Notice,
        status::{self, condition},
        validate::Cluster,
    },
    secrets::Secrets,
};
use cretoai_crds::{CretoClusterStatus, conditions::lost_nodes};
use gateways::Gateways;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;

/// The kubelet refreshes a mounted Secret within two minutes.
const DEADLINE: SignedDuration = SignedDuration::from_mins(5);

/// Status, reason and message of a condition.
type Finding = (&'static str, &'static str, String);

fn failed(error: anyhow::Error) -> Finding {
    ("False", "ReconcileFailed", format!("{error:#}"))
}

/// A change that has not reached all gateways in time is a failure: a revoked token still works.
fn check_deadline(finding: Finding, status: &CretoClusterStatus, now: Timestamp) -> Finding {
    let before = status::find(&status.conditions, condition::CREDENTIALS);
    let since = before.filter(|it| it.status == "False").map(|it| it.last_transition_time.0);
    if finding.1 != "Propagating" || since.is_none_or(|it| now.duration_since(it) < DEADLINE) {
        return finding;
    }
    let why =
        "a gateway still admits the earlier callers; check spec.paused and the gateway's rollout";
    ("False", "NotApplied", why.to_owned())
}

/// Maintains the generated Secrets, and sets the conditions about them. Returns Events about
/// Secrets that were deleted.
pub(crate) async fn reconcile(
    client: &Client,
    connector: &dyn crate::nodes::Connector,
    cluster: &Cluster,
    status: &mut CretoClusterStatus,
) -> Vec<Notice> {
    if cluster.awaits_destination() {
        // A restore brings the Secrets.
        return Vec::new();
    }
    let (secrets, now) = (Secrets::new(client, cluster), Timestamp::now());
    let gateways =
        Gateways::observe(client, connector, cluster, &lost_nodes(&status.conditions)).await;
    let (mut certificate, mut credentials) = (None, None);
    if let Some(tls) = cluster.spec.api.as_ref().and_then(|api| api.tls.as_ref()) {
        let secret = tls.secret(&cluster.names.cluster);
        let renewed = certificate::renew(&secrets, cluster, tls, now).await;
        certificate = Some(renewed.map_or_else(failed, |()| gateways.certificate(&secret, now)));
    }
    // Once authentication is off, one more run revokes the clients.
    if cluster.authenticates() || status::find(&status.conditions, condition::CREDENTIALS).is_some()
    {
        credentials = match clients::reconcile(&secrets, cluster, &gateways, now).await {
            Ok(finding) => cluster.authenticates().then(|| check_deadline(finding, status, now)),
            Err(error) => Some(failed(error)),
        };
    }
    let recovery = recovery::check(client, &secrets, cluster).await.unwrap_or_else(|error| {
        let reason = if cluster.has_unsaved_key() { "KeyNotSaved" } else { "ReconcileFailed" };
        Some(("Unknown", reason, format!("{error:#}")))
    });
    status::set(status, condition::CERTIFICATE, certificate);
    status::set(status, condition::CREDENTIALS, credentials);
    status::set(status, condition::TOKENS, gateways.retiring_tokens());
    status::set(status, condition::RECOVERY_FILE, recovery);
    secrets.into_notices()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_that_does_not_propagate_becomes_a_failure() {
        let (mut status, finding) =
            (CretoClusterStatus::default(), ("False", "Propagating", String::new()));
        status::set(&mut status, condition::CREDENTIALS, Some(finding.clone()));
        let after = |delay| check_deadline(finding.clone(), &status, Timestamp::now() + delay).1;
        assert_eq!((after(DEADLINE / 2), after(DEADLINE)), ("Propagating", "NotApplied"));
    }
}
