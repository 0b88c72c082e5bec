//! Waits until a pod's NetworkPolicies let it reach a node.

use cretoai_control::{archive::ArchiveClient, client::ControlError};
use std::{io::ErrorKind, time::Duration};
use tokio::time::{Instant, sleep};

const TIMEOUT: Duration = Duration::from_secs(45);
const BACKOFF: Duration = Duration::from_millis(500);

/// In a pod, waits for some time while the node refuses connections. The caller's first request
/// reports any failure.
///
/// A network plugin learns of a new pod only after that has started. A Job that gave up at once
/// would lose this race again with each new pod.
pub async fn await_policies(node: &ArchiveClient) {
    let deadline = Instant::now() + TIMEOUT;
    while std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        && Instant::now() < deadline
        && let Err(ControlError::Connect { source, .. }) = node.info().await
        && source.kind() == ErrorKind::ConnectionRefused
    {
        sleep(BACKOFF).await;
    }
}
