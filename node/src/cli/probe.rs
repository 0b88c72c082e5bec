//! Requests to a running node's metrics port, for `cretoai-node health`, `ready` and `dev`.

use cretoai_client::{Credentials, Server};
use std::{net::SocketAddr, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(3);

/// The status and body of a GET request.
pub(crate) async fn get(address: SocketAddr, path: &str) -> anyhow::Result<(u16, String)> {
    let server = Server::new(&format!("http://{address}"), &Credentials::default())?;
    let response = server.get(path, TIMEOUT).await?;
    Ok((response.status.as_u16(), String::from_utf8_lossy(&response.body).trim().to_owned()))
}
