//! A QUIC client whose key is not a member's, for the benchmark of unauthenticated load.

use anyhow::{Context, Result};
use cretoai_control::{
    keys::SecretKey,
    tls::{self, Expect},
};
use std::sync::Arc;

/// ALPN name of the validators' port.
const PEER_ALPN: &[u8] = b"cretoai/1";

/// Returns the configuration of a client with a new key.
///
/// # Errors
/// No key can be generated, or TLS rejects it.
pub fn unknown() -> Result<quinn::ClientConfig> {
    let config = tls::client_config(&SecretKey::generate()?, Expect::Any, PEER_ALPN)?;
    // QUIC protects its Initial packets with AES-128, which the nodes' TLS does not offer.
    let suite = rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
    let initial = suite
        .tls13()
        .and_then(|suite| suite.quic_suite())
        .context("no suite for QUIC's first packets")?;
    let config = quinn::crypto::rustls::QuicClientConfig::with_initial(Arc::new(config), initial)
        .context("TLS that QUIC does not take")?;
    Ok(quinn::ClientConfig::new(Arc::new(config)))
}
