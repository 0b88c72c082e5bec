//! Decides when the gateway gets a CA and a new certificate.

use super::{Planner, secrets::SecretWrite};
use crate::{cluster::snapshot::text, spec::Cluster};
use anyhow::Result;
use cretoai_crds::GatewayTls;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rcgen::KeyPair;

const RENEW_AFTER: SignedDuration = SignedDuration::from_hours(60 * 24);

/// Certificates are backdated for clients whose clocks are behind.
pub(crate) const SKEW: SignedDuration = SignedDuration::from_hours(1);

/// The Service's names, those of a forwarded port, and the user's.
fn hosts(cluster: &Cluster, tls: &GatewayTls) -> Vec<String> {
    let (service, namespace) = (cluster.names.api(), &cluster.names.namespace);
    let qualified =
        ["", ".svc", ".svc.cluster.local"].map(|end| format!("{service}.{namespace}{end}"));
    [&qualified[..], &[service, "localhost".into(), "127.0.0.1".into()], &tls.hosts].concat()
}

fn is_fresh(issued_at: &str, now: Timestamp) -> bool {
    issued_at.parse().is_ok_and(|at| (-SKEW..RENEW_AFTER).contains(&now.duration_since(at)))
}

pub(super) fn plan(Planner { cluster, snapshot, secrets, .. }: &mut Planner<'_>) -> Result<()> {
    let Some(tls) = cluster.spec.api.as_ref().and_then(|api| api.tls.as_ref()) else {
        return Ok(());
    };
    let Some(ca_name) = tls.ca_secret(&cluster.names.cluster) else { return Ok(()) };
    let (name, hosts) = (tls.secret(&cluster.names.cluster), hosts(cluster, tls));
    let known = secrets.get_or_copy(&ca_name)?;
    if known.is_none() {
        if secrets.get(&name)?.is_some_and(|issued| secrets.owns(issued)) {
            secrets.announce_loss(&ca_name, "there is a new CA; give clients its ca.crt");
        }
        return secrets.write(&ca_name, SecretWrite::GenerateCa(secrets.with_data(&ca_name, &[])?));
    }
    let (ca, ca_key) = (text(known, "ca.crt"), text(known, "ca.key"));
    secrets.put(&ca_name, &[("ca.crt", &ca), ("ca.key", &ca_key)])?;
    if KeyPair::from_pem(&ca_key).is_ok() {
        secrets.update_copy(&ca_name);
    }
    let (live, listed, now) = (secrets.get_owned(&name)?, hosts.join(","), snapshot.now);
    if text(live, "ca.crt") == ca
        && text(live, "hosts") == listed
        && is_fresh(&text(live, "issued-at"), now)
    {
        return Ok(());
    }
    let data = [("ca.crt", ca.as_str()), ("hosts", &listed), ("issued-at", &now.to_string())];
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
