//! TLS settings: the trusted CAs, and the client's certificate.

use crate::Error;
use encoding_rs::UTF_8;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use std::{fmt::Display, sync::Arc};

/// A client certificate with its private key, for mTLS.
#[derive(Debug)]
pub struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        Self { chain: self.chain.clone(), key: self.key.clone_key() }
    }
}

impl Identity {
    /// Parses a PEM certificate chain and a PEM private key. Both may be the same file.
    ///
    /// # Errors
    /// [`Error::Key`].
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, Error> {
        let chain = certificates(chain)
            .map_err(|reason| Error::Key(format!("the client certificate: {reason}")))?;
        let (key, ..) = UTF_8.decode(key);
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| Error::Key("found no unencrypted PEM private key".to_owned()))?;
        Ok(Self { chain, key })
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    // A byte order mark selects UTF-16. Text around the PEM sections may be in any encoding.
    let (text, ..) = UTF_8.decode(pem);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if found.is_empty() => {
            let why = "found no PEM certificate; save PEM as UTF-8, or convert DER with \
                       `openssl x509 -inform der`";
            Err(why.to_owned())
        }
        found => found.map_err(|error| error.to_string()),
    }
}

/// TLS settings that trust only the PEM certificates in `ca`, or the system's CAs without it. A
/// server may present one of the certificates in `ca` itself.
///
/// # Errors
/// [`Error::Authorities`], or [`Error::Key`] if the key does not belong to the certificate.
pub fn tls_config(ca: Option<&[u8]>, identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    let Some(pem) = ca else {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return with_identity(builder()?.with_root_certificates(roots), identity);
    };
    let verifier = Arc::new(CaVerifier::from_pem(pem)?);
    with_identity(builder()?.dangerous().with_custom_certificate_verifier(verifier), identity)
}

/// Settings for a connection without TLS, which skip loading the system's CAs.
pub(crate) fn trusting_nothing() -> Result<ClientConfig, Error> {
    with_identity(builder()?.with_root_certificates(RootCertStore::empty()), None)
}

fn builder() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, Error> {
    ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(unusable_ca)
}

fn with_identity(
    builder: rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>,
    identity: Option<&Identity>,
) -> Result<ClientConfig, Error> {
    let Some(Identity { chain, key }) = identity.cloned() else {
        return Ok(builder.with_no_client_auth());
    };
    builder.with_client_auth_cert(chain, key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            Error::Key("it does not belong to the client certificate".to_owned())
        }
        error => Error::Key(error.to_string()),
    })
}

fn unusable_ca(error: impl Display) -> Error {
    Error::Authorities(error.to_string())
}

/// Verifies servers against given CAs. Unlike plain webpki it also accepts a server that presents
/// one of those very certificates, as `openssl req -x509` makes them. Name and validity period are
/// checked in both cases.
#[derive(Debug)]
pub struct CaVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl CaVerifier {
    /// Trusts these PEM certificates.
    ///
    /// # Errors
    /// [`Error::Authorities`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let trusted = certificates(pem).map_err(Error::Authorities)?;
        let mut roots = RootCertStore::empty();
        for certificate in &trusted {
            roots.add(certificate.clone()).map_err(unusable_ca)?;
        }
        let provider = Arc::new(default_provider());
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        Ok(Self { webpki: webpki.build().map_err(unusable_ca)?, trusted })
    }
}

impl ServerCertVerifier for CaVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.webpki.verify_server_cert(leaf, intermediates, name, ocsp, now) {
            // webpki reports this only after the validity period has passed its check.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(other)))
                if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                if !self.trusted.iter().any(|trusted| trusted.as_ref() == leaf.as_ref()) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::time::Duration;

    const SERVER: &[u8] = include_bytes!("../tests/certificates/server.pem");
    const SERVER_KEY: &[u8] = include_bytes!("../tests/certificates/server.key");
    const CLIENT: &[u8] = include_bytes!("../tests/certificates/client.pem");

    fn accepts(ca: &[u8], name: &str, year: u64) -> bool {
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_556_952));
        let leaf = CertificateDer::from_pem_slice(SERVER).unwrap();
        let name = ServerName::try_from(name).unwrap();
        CaVerifier::from_pem(ca).unwrap().verify_server_cert(&leaf, &[], &name, &[], now).is_ok()
    }

    #[test]
    fn self_signed_certificate_needs_trust_name_and_validity() {
        assert!(accepts(SERVER, "ledger.test", 2050));
        assert!(accepts(&[b"\xef\xbb\xbf", SERVER, CLIENT].concat(), "ledger.test", 2050));
        assert!(accepts(&[b"# Z\xfcrich\n", SERVER].concat(), "ledger.test", 2050));
        assert!(!accepts(CLIENT, "ledger.test", 2050));
        assert!(!accepts(SERVER, "other.test", 2050));
        assert!(!accepts(SERVER, "ledger.test", 2000));
        assert!(!accepts(SERVER, "ledger.test", 2200));
    }

    #[test]
    fn identity_with_missing_or_foreign_key_is_rejected() {
        assert!(matches!(Identity::from_pem(CLIENT, CLIENT), Err(Error::Key(_))));
        let mismatched = Identity::from_pem(CLIENT, SERVER_KEY).unwrap();
        assert!(matches!(tls_config(Some(SERVER), Some(&mismatched)), Err(Error::Key(_))));
    }
}
