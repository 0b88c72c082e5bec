//! Issues and renews the gateway's certificate from the cluster's own CA.

use crate::{
    cluster::validate::Cluster,
    secrets::{Secrets, text},
};
use anyhow::{Context, Result};
use cretoai_crds::GatewayTls;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use std::time::Duration;

const CA_DAYS: u64 = 20 * 365;
const DAYS: u64 = 90;
const RENEW_AFTER: SignedDuration = SignedDuration::from_hours(60 * 24);
/// Certificates are backdated for clients whose clocks are behind.
const SKEW: SignedDuration = SignedDuration::from_hours(1);

fn parameters(
    name: &str,
    hosts: &[String],
    now: Timestamp,
    days: u64,
) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.not_before = date_time_ymd(1970, 1, 1) + (now.as_duration() - SKEW).unsigned_abs();
    parameters.not_after = parameters.not_before + Duration::from_secs(days * 86_400);
    Ok(parameters)
}

/// The name is fixed, because existing CAs have to match the issuer of new certificates.
fn ca_parameters(now: Timestamp) -> Result<CertificateParams> {
    let mut parameters = parameters("Creto gateway CA", &[], now, CA_DAYS)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(parameters)
}

/// A certificate and its key, as PEM.
fn issue(ca_key: &str, hosts: &[String], now: Timestamp) -> Result<(String, String)> {
    let issuer = Issuer::new(ca_parameters(now)?, KeyPair::from_pem(ca_key)?);
    let mut parameters = parameters("Creto gateway", hosts, now, DAYS)?;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    parameters.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    Ok((parameters.signed_by(&key, &issuer)?.pem(), key.serialize_pem()))
}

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

/// Creates the CA if it is missing, and a certificate if one is due.
pub(super) async fn renew(
    secrets: &Secrets<'_>,
    cluster: &Cluster,
    tls: &GatewayTls,
    now: Timestamp,
) -> Result<()> {
    let Some(ca_name) = tls.ca_secret(&cluster.names.cluster) else { return Ok(()) };
    let (name, hosts) = (tls.secret(&cluster.names.cluster), hosts(cluster, tls));
    let live_ca = secrets.get_owned(&ca_name).await?;
    let (ca, ca_key) = match secrets.or_copy(&ca_name, live_ca.as_ref()).await? {
        Some(known) => (text(Some(&known), "ca.crt"), text(Some(&known), "ca.key")),
        None => {
            if secrets.get(&name).await?.is_some_and(|issued| secrets.owns(&issued)) {
                secrets.announce_loss(&ca_name, "there is a new CA; give clients its ca.crt");
            }
            let key = KeyPair::generate()?;
            (ca_parameters(now)?.self_signed(&key)?.pem(), key.serialize_pem())
        }
    };
    secrets.put(&ca_name, live_ca.as_ref(), &[("ca.crt", &ca), ("ca.key", &ca_key)]).await?;
    if KeyPair::from_pem(&ca_key).is_ok() {
        secrets.keep_copy(live_ca.as_ref()).await;
    }
    let live = secrets.get_owned(&name).await?;
    let (live, listed) = (live.as_ref(), hosts.join(","));
    if text(live, "ca.crt") == ca
        && text(live, "hosts") == listed
        && is_fresh(&text(live, "issued-at"), now)
    {
        return Ok(());
    }
    let (certificate, key) = issue(&ca_key, &hosts, now)
        .with_context(|| format!("issuing a certificate from Secret {ca_name}"))?;
    let data = [
        ("tls.crt", certificate.as_str()),
        ("tls.key", &key),
        ("ca.crt", &ca),
        ("hosts", &listed),
        ("issued-at", &now.to_string()),
    ];
    secrets.put(&name, live, &data).await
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
