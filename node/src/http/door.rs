//! The callers that port 8080 serves: everybody, or the cluster's gateway alone.
//!
//! The rule: the choice is durable before it is confirmed. A node that starts again therefore does
//! not serve others in the meantime.

use super::{ApiError, ServerState};
use crate::sync::lock;
use anyhow::{Context, ensure};
use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_client::CLIENT_ADDRESS;
use cretoai_control::tls::{TlsError, peer_key, server_config};
use cretoai_http_api::{AccessCheck, AuthenticatedGateway, Layered, is_posted_read};
use cretoai_serve::{Caller, PeerCertificate};
use cretoai_types::{Hash, PublicKey};
use std::{
    fs::{self, File},
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

/// The fingerprint of the gateway's key, in the node's data folder. Without the file everybody is
/// served.
const FILE: &str = "gateway";

/// The choice, and the file that keeps it.
pub struct Door {
    folder: PathBuf,
    gateway: Mutex<Option<Hash>>,
    /// Held while the file is written. Requests and probes ask for the gateway meanwhile, on threads
    /// that must not wait for the disk.
    writing: Mutex<()>,
}

impl Door {
    /// Reads the choice that was made last.
    ///
    /// # Errors
    /// When the file cannot be read, or names no key.
    pub fn open(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let gateway = match fs::read_to_string(&path) {
            Ok(text) => Some(text.trim().parse().with_context(|| {
                format!(
                    "{} is not the fingerprint of a gateway's key; remove the file to serve all \
                     clients",
                    path.display()
                )
            })?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error).context(format!("reading {}", path.display())),
        };
        Ok(Self {
            folder: folder.to_owned(),
            gateway: Mutex::new(gateway),
            writing: Mutex::default(),
        })
    }

    /// The only key that is served, if there is one.
    pub fn gateway(&self) -> Option<Hash> {
        *lock(&self.gateway)
    }

    /// Checks that no other machine is served without a gateway.
    ///
    /// # Errors
    /// When there is no gateway, and `listen` is not a loopback address.
    pub fn check_exposure(&self, listen: SocketAddr) -> anyhow::Result<()> {
        ensure!(
            self.gateway().is_some() || listen.ip().to_canonical().is_loopback(),
            "this node has no gateway, so anybody who reaches {listen} could read and write; write \
             the fingerprint of a gateway's key to {}, serve clients at a loopback address, or \
             pass --anonymous",
            self.folder.join(FILE).display()
        );
        Ok(())
    }

    /// Serves only the holder of this key from now on, or everybody. Writes the disk.
    ///
    /// # Errors
    /// When the choice cannot be made durable. The one before holds then.
    pub fn admit(&self, gateway: Option<Hash>) -> io::Result<()> {
        let _writing = lock(&self.writing);
        if self.gateway() == gateway {
            return Ok(());
        }
        let path = self.folder.join(FILE);
        match gateway {
            Some(key) => cretoai_control::files::replace(&path, format!("{key}\n").as_bytes())?,
            None => match fs::remove_file(&path) {
                // Somebody removed it by hand.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            },
        }
        File::open(&self.folder)?.sync_all()?;
        *lock(&self.gateway) = gateway;
        Ok(())
    }
}

/// TLS of port 8080, with which a caller proves its key. Any key may connect, because each request
/// is judged by itself.
///
/// # Errors
/// When rustls does not take the node's key.
pub fn tls(server: &ServerState) -> Result<rustls::ServerConfig, TlsError> {
    server_config(&server.key, Arc::new(|_: &PublicKey| true), b"http/1.1")
}

/// The layer around port 8080. The status is open to everybody, as the metrics are: `kubectl creto`
/// reads it.
pub(super) async fn guard(
    server: Arc<ServerState>,
    api: Layered,
    mut request: Request,
) -> Response {
    let shown = request.extensions().get::<PeerCertificate>();
    let key = shown.and_then(|shown| peer_key(std::slice::from_ref(&shown.0)));
    let key = key.map(|key| key.fingerprint());
    // All clients of a gateway have its address here. It says which of them it asks for.
    let is_gateway = key.is_some() && key == server.gateway();
    let client = request.headers().get(CLIENT_ADDRESS).filter(|_| is_gateway);
    let client = client.and_then(|client| client.to_str().ok()?.parse::<IpAddr>().ok());
    if let Some(client) = client {
        request.extensions_mut().insert(Caller::exact(client));
    }
    if is_gateway {
        request.extensions_mut().insert(AuthenticatedGateway);
    }
    let node = Arc::clone(&server);
    let submits =
        request.method() == Method::POST && !is_posted_read(request.method(), request.uri().path());
    let is_admitted = move || server.gateway().is_none_or(|gateway| key == Some(gateway));
    if is_admitted() || request.uri().path() == "/v1/status" {
        // A stream that began before there was a gateway ends.
        if !submits {
            request.extensions_mut().insert(AccessCheck(Arc::new(is_admitted)));
        }
        let mut answer = api.handle(request).await;
        // This connection always leads here, and the client's next one may lead to another node. A
        // gateway chooses its nodes itself.
        let helps_nobody = match answer.status() {
            StatusCode::SERVICE_UNAVAILABLE => true,
            // Without a quorum, no payload that this node takes in becomes final. The answer to a
            // batch says so of each payload.
            status if submits || status == StatusCode::ACCEPTED => {
                node.metrics.quorum_voters.get() < node.metrics.quorum_required.get()
            }
            _ => false,
        };
        // The port of a node that stops would close under a later request.
        if (helps_nobody || node.is_leaving()) && !is_gateway {
            answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        return answer;
    }
    // A client whose connection is from before the gateway comes back through the Service.
    let detail = "this node serves only the gateway of its cluster";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "gateway_only", detail)
        .fix("connect to the gateway; on Kubernetes, reconnect to the Service NAME-api")
        .retry_after_ms(1_000)
        .header(header::CONNECTION, HeaderValue::from_static("close"))
        .into_response()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    use std::{sync::mpsc, thread, time::Duration};

    #[test]
    fn requests_are_judged_while_the_disk_does_not_take_a_choice() {
        let folder = tempfile::tempdir().unwrap();
        let door = Arc::new(Door::open(folder.path()).unwrap());
        // Whoever opens a pipe without a reader waits, as for a disk that hangs.
        let pipe = folder.path().join("gateway.tmp");
        mknodat(CWD, pipe.as_path(), FileType::Fifo, Mode::RWXU, 0).unwrap();
        let admitting = Arc::clone(&door);
        thread::spawn(move || admitting.admit(Some(Hash([7; 32]))));
        thread::sleep(Duration::from_millis(100));
        let (tell, told) = mpsc::channel();
        thread::spawn(move || tell.send(door.gateway()));
        assert_eq!(told.recv_timeout(Duration::from_secs(10)), Ok(None));
    }

    #[test]
    fn other_machines_are_served_only_through_a_gateway() {
        let folder = tempfile::tempdir().unwrap();
        let door = Door::open(folder.path()).unwrap();
        let is_allowed = |listen: &str| door.check_exposure(listen.parse().unwrap()).is_ok();
        let exposed = ["0.0.0.0:8080", "[::]:8080", "192.0.2.1:8080"];

        assert_eq!(["127.0.3.1:8080", "[::1]:8080"].map(is_allowed), [true; 2]);
        assert_eq!(exposed.map(is_allowed), [false; 3]);

        door.admit(Some(Hash([7; 32]))).unwrap();
        assert_eq!(exposed.map(is_allowed), [true; 3]);
    }

    #[test]
    fn the_choice_outlives_the_process() {
        let folder = tempfile::tempdir().unwrap();
        let gateway = || Door::open(folder.path()).unwrap().gateway();
        assert_eq!(gateway(), None);
        let key = Hash([7; 32]);
        let door = Door::open(folder.path()).unwrap();
        door.admit(Some(key)).unwrap();
        assert_eq!(gateway(), Some(key));
        door.admit(None).unwrap();
        assert_eq!(gateway(), None);
        door.admit(Some(key)).unwrap();
        fs::remove_file(folder.path().join(FILE)).unwrap();
        door.admit(None).unwrap();
        assert_eq!(door.gateway(), None, "although the file was removed by hand");
        fs::write(folder.path().join(FILE), "x").unwrap();
        let error = Door::open(folder.path()).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("remove the file"), "{error}");
    }
}
