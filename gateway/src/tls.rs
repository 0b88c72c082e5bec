//! TLS of port 8080, with a certificate that may be renewed while the gateway runs, for example by
//! cert-manager.

use crate::{auth::tokens::Tokens, kept::Kept};
use anyhow::{Context, Result, ensure};
use cretoai_args::encoding::decode_text_lossy;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{
        CryptoProvider,
        aws_lc_rs::{default_provider, kx_group, sign::any_supported_type},
        verify_tls12_signature, verify_tls13_signature,
    },
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::{
        ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};
use std::sync::Arc;
use x509_cert::{
    certificate::{CertificateInner, Raw},
    der::Decode,
};

/// Reads the certificate with its chain, and its key, both PEM.
pub(crate) fn parse(files: &[Vec<u8>]) -> Result<CertifiedKey> {
    let [certificate, key] = files else { anyhow::bail!("a certificate and a key are needed") };
    // Text around the PEM sections may be in any encoding.
    let (certificate, key) = (decode_text_lossy(certificate), decode_text_lossy(key));
    let chain: Result<Vec<CertificateDer<'static>>, _> =
        CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    let chain = chain.context("the certificate is not PEM")?;
    ensure!(!chain.is_empty(), "there is no PEM certificate");
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).context("the key is not PEM")?;
    let key = any_supported_type(&key).context("TLS does not support this type of key")?;
    let certified = CertifiedKey::new(chain, key);
    // This also fails while only one of the two files has been renewed.
    certified.keys_match().context("the key does not belong to the certificate")?;
    Ok(certified)
}

/// From when and until when a certificate is valid, in Unix seconds.
pub(crate) fn validity(certified: &CertifiedKey) -> Option<(u64, u64)> {
    // The raw profile tolerates what TLS clients tolerate, such as an overlong serial number.
    let certificate = CertificateInner::<Raw>::from_der(certified.cert.first()?).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let (from, until) = (validity.not_before, validity.not_after);
    Some((from.to_unix_duration().as_secs(), until.to_unix_duration().as_secs()))
}

/// Keeps a certificate that is valid now from being replaced by one that is not.
pub(crate) fn admit(current: &CertifiedKey, new: &CertifiedKey) -> Result<()> {
    ensure!(
        is_valid(new) || !is_valid(current),
        "the certificate has expired, or is not valid yet"
    );
    Ok(())
}

/// Whether the present time is within the certificate's validity.
pub(crate) fn is_valid(certificate: &CertifiedKey) -> bool {
    validity(certificate)
        .is_none_or(|(from, until)| (from..=until).contains(&UnixTime::now().as_secs()))
}

/// Shows the newest certificate.
#[derive(Debug)]
struct Newest(Arc<Kept<CertifiedKey>>);

impl ResolvesServerCert for Newest {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.get())
    }
}

/// Asks each client for a certificate, and judges it by the newest file.
#[derive(Debug)]
struct Clients {
    tokens: Arc<Kept<Tokens>>,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for Clients {
    fn offer_client_auth(&self) -> bool {
        self.tokens.get().certificates.authorities.is_some()
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// No hints, because the authorities may change.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        more: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match &self.tokens.get().certificates.authorities {
            Some(authorities) => authorities.verify_client_cert(shown, more, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, shown, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, shown, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// TLS 1.3 and 1.2. The key exchange is post-quantum with every client that supports it. Clients may
/// show a certificate if the tokens' file names any.
pub(crate) fn config(
    certificate: Arc<Kept<CertifiedKey>>,
    tokens: Option<Arc<Kept<Tokens>>>,
) -> Result<ServerConfig> {
    let kx_groups =
        vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    let provider = Arc::new(CryptoProvider { kx_groups, ..default_provider() });
    let clients: Arc<dyn ClientCertVerifier> = match tokens {
        Some(tokens) => Arc::new(Clients { tokens, provider: Arc::clone(&provider) }),
        None => Arc::new(NoClientAuth),
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(Newest(certificate)));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // No session is resumed, so every connection has its certificate judged by the newest file.
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    #[test]
    fn certificate_that_is_not_valid_now_does_not_replace_a_valid_one() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["tls.crt", "tls.key"].map(|name| directory.path().join(name));
        let write = |from, until| {
            let (mut parameters, key) =
                (CertificateParams::default(), KeyPair::generate().unwrap());
            parameters.not_before = date_time_ymd(from, 1, 1);
            parameters.not_after = date_time_ymd(until, 1, 1);
            std::fs::write(&paths[0], parameters.self_signed(&key).unwrap().pem()).unwrap();
            std::fs::write(&paths[1], key.serialize_pem()).unwrap();
        };
        write(2020, 2120);
        let kept = Kept::open_checked("certificate", paths.to_vec(), parse, admit).unwrap();
        let served = validity(&kept.get());
        for (from, until) in [(2020, 2021), (2119, 2120)] {
            write(from, until);
            kept.renew().unwrap_err();
            assert!(!kept.renew().unwrap() && kept.loaded().1.is_some());
            assert_eq!(validity(&kept.get()), served);
        }
        write(2021, 2121);
        assert!(kept.renew().unwrap() && kept.loaded().1.is_none());
    }
}
