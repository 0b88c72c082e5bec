//! What HTTP/1.1 and HTTP/2 connections share: metrics, the client's certificate and shutdown.

use hyper::{HeaderMap, header::CONTENT_TYPE};
use rustls::pki_types::CertificateDer;
use std::{error::Error, io};
use tokio::sync::watch;

/// The content type of a stream of events.
const EVENTS: &str = "text/event-stream";

/// Counts connections: the open ones, and those that are refused or closed early. Reasons are fixed
/// words.
pub trait Watch: Send + Sync + 'static {
    /// So many connections are open now.
    fn open(&self, _connections: usize) {}

    /// `reason` is `share`, `busy`, `evicted`, `stalled`, `silent`, `timeout`, or the result of
    /// [`Self::why`].
    fn refused(&self, reason: &'static str);

    /// The word for a TLS handshake that failed.
    fn why(&self, _error: &io::Error) -> &'static str {
        "handshake"
    }
}

/// The certificate, or raw public key, that a caller proved in its TLS handshake. Requests carry it
/// as an extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate(pub CertificateDer<'static>);

/// Counts and logs the error that ended a connection.
pub(crate) fn report(watch: &dyn Watch, ended: hyper::Result<()>) {
    let Err(error) = ended else { return };
    let stalled = error
        .source()
        .and_then(|source| source.downcast_ref::<io::Error>())
        .is_some_and(|source| source.kind() == io::ErrorKind::TimedOut);
    if stalled {
        watch.refused("stalled");
    } else if error.is_timeout() {
        watch.refused("silent");
    }
    tracing::debug!(%error, "a client's connection broke");
}

/// An export counts too. It is marked as proxies expect a stream to be.
pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind == EVENTS)
        || headers.get("x-accel-buffering").is_some_and(|value| value == "no")
}

/// Resolves when the port closes, even if its owner is gone.
pub(crate) async fn closed(closing: &mut watch::Receiver<bool>) {
    if closing.wait_for(|closing| *closing).await.is_err() {}
}
