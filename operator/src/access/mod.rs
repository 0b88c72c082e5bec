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
        status::{self, condition},
        validate::Cluster,
    },
    secrets::Secrets,
};
use cretoai_crds::CretoClusterStatus;
use gateways::Gateways;
use k8s_openapi::jiff::Timestamp;
use kube::Client;

/// Status, reason and message of a condition.
type Finding = (&'static str, &'static str, String);

fn failed(error: anyhow::Error) -> Finding {
    ("False", "ReconcileFailed", format!("{error:#}"))
}

/// Maintains the generated Secrets, and sets the conditions about them.
pub(crate) async fn reconcile(client: &Client, cluster: &Cluster, status: &mut CretoClusterStatus) {
    let (secrets, now) = (Secrets::new(client, cluster), Timestamp::now());
    let gateways = Gateways::observe(client, cluster).await;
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
            Ok(finding) => cluster.authenticates().then_some(finding),
            Err(error) => Some(failed(error)),
        };
    }
    let recovery = recovery::check(client, cluster).await.unwrap_or_else(|error| {
        let reason = if cluster.has_unsaved_key() { "KeyNotSaved" } else { "ReconcileFailed" };
        Some(("Unknown", reason, format!("{error:#}")))
    });
    status::set(status, condition::CERTIFICATE, certificate);
    status::set(status, condition::CREDENTIALS, credentials);
    status::set(status, condition::RECOVERY_FILE, recovery);
}
