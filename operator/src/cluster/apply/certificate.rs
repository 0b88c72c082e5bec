//! Generates the gateway's self-signed CA, and the TLS certificates that it issues.
//!
//! The gateway is the ledger's HTTP API. The plan decides when a certificate is due. Key generation
//! is random, so it happens here, in the apply stage.

use crate::cluster::plan::components::certificate::SKEW;
use anyhow::Result;
use k8s_openapi::jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use std::time::Duration;

/// Lifetime of the CA.
const CA_DAYS: u64 = 20 * 365;

/// Lifetime of a server certificate.
const CERTIFICATE_DAYS: u64 = 90;

/// Returns the parameters of a certificate that is valid for `days`, backdated to allow for clock
/// skew.
fn parameters(
    name: &str,
    hosts: &[String],
    now: Timestamp,
    days: u64,
) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    // The Unix epoch plus an offset converts the timestamp into the time type of `rcgen`.
    parameters.not_before = date_time_ymd(1970, 1, 1) + (now.as_duration() - SKEW).unsigned_abs();
    parameters.not_after = parameters.not_before + Duration::from_secs(days * 86_400);
    Ok(parameters)
}

/// Returns the CA's parameters. The name is fixed, because the issuer of a new certificate has to
/// match the existing CA.
fn ca_parameters(now: Timestamp) -> Result<CertificateParams> {
    let mut parameters = parameters("Creto gateway CA", &[], now, CA_DAYS)?;
    // A path length of 0 lets the CA sign server certificates, but no further CA.
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(parameters)
}

/// Issues a server certificate for `hosts`. Returns the certificate and its new key, as PEM.
pub(crate) fn issue(ca_key: &str, hosts: &[String], now: Timestamp) -> Result<(String, String)> {
    // The issuer is rebuilt from the fixed parameters and the stored key, so the CA's own
    // certificate is not needed.
    let issuer = Issuer::new(ca_parameters(now)?, KeyPair::from_pem(ca_key)?);

    let mut parameters = parameters("Creto gateway", hosts, now, CERTIFICATE_DAYS)?;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    parameters.use_authority_key_identifier_extension = true;

    let key = KeyPair::generate()?;
    Ok((parameters.signed_by(&key, &issuer)?.pem(), key.serialize_pem()))
}

/// Generates a CA. Returns its certificate and its key, as PEM.
pub(crate) fn generate_ca(now: Timestamp) -> Result<(String, String)> {
    let key = KeyPair::generate()?;
    Ok((ca_parameters(now)?.self_signed(&key)?.pem(), key.serialize_pem()))
}
