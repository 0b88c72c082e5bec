//! Decides when the gateway (the proxy for clients) gets a CA and a new TLS certificate. This is
//! part of the pure component plan, so the keys are generated later, when its writes are applied.
//!
//! There are two Secrets: one with the CA, and one with the certificate that it signs. The second
//! also records the CA, the hosts and the time of issue, so nothing has to parse the certificate.
//!
//! `Secrets::write` plans a write and returns an error, and so does `put` if the Secret differs.
//! That ends this plan, which is made again once the Secret is stored.

use super::{Planner, secrets::SecretWrite};
use crate::{cluster::snapshot::text, spec::Cluster};
use anyhow::Result;
use cretoai_crds::GatewayTls;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rcgen::KeyPair;

/// A certificate is renewed after 60 days.
const RENEW_AFTER: SignedDuration = SignedDuration::from_hours(60 * 24);

/// Certificates are backdated for clients whose clocks are behind.
pub(crate) const SKEW: SignedDuration = SignedDuration::from_hours(1);

/// Returns the certificate's hosts: the Service's names, those of a port-forward, and the user's.
fn hosts(cluster: &Cluster, tls: &GatewayTls) -> Vec<String> {
    let service = cluster.names.api();
    let namespace = &cluster.names.namespace;
    let qualified =
        ["", ".svc", ".svc.cluster.local"].map(|suffix| format!("{service}.{namespace}{suffix}"));
    [&qualified[..], &[service, "localhost".into(), "127.0.0.1".into()], &tls.hosts].concat()
}

/// Returns true if a certificate needs no renewal. One from further in the future than `SKEW` is
/// not valid yet, and is renewed too.
fn is_fresh(issued_at: &str, now: Timestamp) -> bool {
    issued_at.parse().is_ok_and(|at| (-SKEW..RENEW_AFTER).contains(&now.duration_since(at)))
}

/// Plans a CA if there is none, and a certificate if its CA or hosts differ, or it is too old.
pub(super) fn plan(Planner { cluster, snapshot, secrets, .. }: &mut Planner<'_>) -> Result<()> {
    let Some(tls) = cluster.spec.api.as_ref().and_then(|api| api.tls.as_ref()) else {
        return Ok(());
    };
    // The operator keeps no CA if the user supplies the certificate.
    let Some(ca_name) = tls.ca_secret(&cluster.names.cluster) else { return Ok(()) };
    let name = tls.secret(&cluster.names.cluster);
    let hosts = hosts(cluster, tls);

    // The CA has a copy in a second Secret, which stands in for it after a deletion.
    let ca_secret = secrets.get_or_copy(&ca_name)?;
    if ca_secret.is_none() {
        // A certificate of ours shows that there was a CA before, which clients still trust.
        if secrets.get(&name)?.is_some_and(|issued| secrets.owns(issued)) {
            secrets.announce_loss(&ca_name, "there is a new CA; give clients its ca.crt");
        }
        return secrets.write(&ca_name, SecretWrite::GenerateCa(secrets.with_data(&ca_name, &[])?));
    }

    let ca = text(ca_secret, "ca.crt");
    let ca_key = text(ca_secret, "ca.key");
    // This does nothing if the Secret exists, and otherwise rebuilds it from the copy.
    secrets.put(&ca_name, &[("ca.crt", &ca), ("ca.key", &ca_key)])?;
    // A damaged key must not overwrite the good copy.
    if KeyPair::from_pem(&ca_key).is_ok() {
        secrets.update_copy(&ca_name);
    }

    let live = secrets.get_owned(&name)?;
    let host_list = hosts.join(",");
    let now = snapshot.now;
    if text(live, "ca.crt") == ca
        && text(live, "hosts") == host_list
        && is_fresh(&text(live, "issued-at"), now)
    {
        return Ok(());
    }

    let data = [("ca.crt", ca.as_str()), ("hosts", &host_list), ("issued-at", &now.to_string())];
    let secret = secrets.with_data(&name, &data)?;
    secrets.write(&name, SecretWrite::Issue { secret, ca_key, hosts })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_renewed_after_60_days_and_if_it_is_from_the_future() {
        let issued = Timestamp::UNIX_EPOCH;
        for (day, fresh) in [(0, true), (59, true), (60, false), (-1, false)] {
            assert_eq!(
                is_fresh(&issued.to_string(), issued + SignedDuration::from_hours(24 * day)),
                fresh
            );
        }
        assert!(!is_fresh("", issued));
    }
}
