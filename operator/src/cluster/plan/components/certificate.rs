//! Decides when the gateway (the proxy for clients) gets a CA and a new TLS certificate. This is
//! part of the pure component plan, so the keys are generated later, when its writes are applied.

use super::{Planner, secrets::SecretWrite};
use crate::{cluster::snapshot::text, spec::Cluster};
use anyhow::Result;
use cretoai_crds::GatewayTls;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rcgen::KeyPair;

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

fn is_fresh(issued_at: &str, now: Timestamp) -> bool {
    issued_at.parse().is_ok_and(|at| (-SKEW..RENEW_AFTER).contains(&now.duration_since(at)))
}

/// Plans a CA if there is none, and a certificate if its CA or hosts differ, or it is too old.
pub(super) fn plan(Planner { cluster, snapshot, secrets, .. }: &mut Planner<'_>) -> Result<()> {
    let Some(tls) = cluster.spec.api.as_ref().and_then(|api| api.tls.as_ref()) else {
        return Ok(());
    };
    let Some(ca_name) = tls.ca_secret(&cluster.names.cluster) else { return Ok(()) };
    let name = tls.secret(&cluster.names.cluster);
    let hosts = hosts(cluster, tls);

    let ca_secret = secrets.get_or_copy(&ca_name)?;
    if ca_secret.is_none() {
        if secrets.get(&name)?.is_some_and(|issued| secrets.owns(issued)) {
            secrets.announce_loss(&ca_name, "there is a new CA; give clients its ca.crt");
        }
        return secrets.write(&ca_name, SecretWrite::GenerateCa(secrets.with_data(&ca_name, &[])?));
    }

    let ca = text(ca_secret, "ca.crt");
    let ca_key = text(ca_secret, "ca.key");
    secrets.put(&ca_name, &[("ca.crt", &ca), ("ca.key", &ca_key)])?;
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
