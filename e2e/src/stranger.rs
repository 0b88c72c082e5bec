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
    let config = quinn::crypto::rustls::QuicClientConfig::try_from(config)
        .context("TLS that QUIC does not take")?;
    Ok(quinn::ClientConfig::new(Arc::new(config)))
}
