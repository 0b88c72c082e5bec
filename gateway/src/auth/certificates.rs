//! Clients that are known by a certificate.
//!
//! The rule: a certificate counts if an authority that the file of tokens holds has signed it, and
//! if the file names its DNS name. The authority is looked at when a connection begins, the name at
//! each request. A caller without a certificate may still show a token.

use crate::auth::principal::Holder;
use anyhow::{Context, Result, ensure};
use rustls::{
    RootCertStore,
    client::verify_server_name,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
    server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use std::sync::Arc;

/// The clients' certificates that the file names.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    /// The authorities of clients, if there are any.
    pub(crate) authorities: Option<Arc<dyn ClientCertVerifier>>,
    holders: Vec<(ServerName<'static>, Holder)>,
}

impl Certificates {
    /// `authorities` is PEM. Each holder has the DNS name of its certificate.
    pub(crate) fn new(authorities: Option<&str>, holders: Vec<(String, Holder)>) -> Result<Self> {
        let holders = holders.into_iter().map(|(dns, holder)| {
            let name = ServerName::try_from(dns.clone())
                .with_context(|| format!("dns of certificate {:?} is {dns:?}", &*holder.name))?;
            Ok((name, holder))
        });
        let holders: Vec<_> = holders.collect::<Result<_>>()?;
        let Some(pem) = authorities else {
            ensure!(
                holders.is_empty(),
                "[[certificate]] entries need the CA certificates (PEM) in the top-level key \
                 authorities"
            );
            return Ok(Self::default());
        };
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            roots.add(certificate.context("authorities is not PEM")?).context("authorities")?;
        }
        let provider = Arc::new(default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let authorities = verifier.build().context("authorities")?;
        Ok(Self { authorities: Some(authorities), holders })
    }

    /// Each DNS name, with its holder.
    pub(crate) fn holders(&self) -> &[(ServerName<'static>, Holder)] {
        &self.holders
    }

    /// The holder of a certificate that an authority has signed.
    pub(crate) fn holder(&self, certificate: &CertificateDer<'_>) -> Option<&Holder> {
        let certificate = ParsedCertificate::try_from(certificate).ok()?;
        let is_named = |name: &ServerName<'_>| verify_server_name(&certificate, name).is_ok();
        self.holders.iter().find(|(name, _)| is_named(name)).map(|(_, holder)| holder)
    }
}
