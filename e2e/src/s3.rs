//! The S3 server of the tests, SeaweedFS's `weed`, with one bucket.

use crate::{api::Client, k8s::until};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::{Api, api::ListParams};
use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    net::TcpListener,
    process::{Child, Command},
};

/// The bucket.
pub const BUCKET: &str = "chains";
/// The access key of the bucket.
pub const ACCESS_KEY: &str = "key";
/// The secret of the access key.
pub const SECRET_KEY: &str = "secret";

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The first port of the server that [`ensure_running`] starts.
const LASTING_PORT: u16 = 18350;

/// The running server. It ends with this value, and its data with it.
pub struct S3 {
    /// Its address.
    pub address: SocketAddr,
    folder: PathBuf,
    _process: Child,
}

impl S3 {
    /// Starts `program` (`scripts/lib/s3-server`) at `ip`, with its data in `folder`, and waits
    /// until it responds.
    ///
    /// # Errors
    /// There is no such program, or it does not answer.
    pub async fn start(program: &Path, ip: IpAddr, folder: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
        let mut held = Vec::new();
        for _ in 0..10 {
            held.push(TcpListener::bind((ip, 0)).await?);
        }
        let ports =
            held.iter().map(|port| Ok(port.local_addr()?.port())).collect::<Result<Vec<_>>>()?;
        // The server takes these ports now.
        drop(held);
        let process = configure(&mut Command::new(program), ip, &folder, &ports)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {}", program.display()))?;
        let address = SocketAddr::new(ip, ports.first().copied().unwrap_or_default());
        let server = Self { address, folder, _process: process };
        await_response(address, START_TIMEOUT).await?;
        Ok(server)
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.folder) {
            eprintln!("{} could not be removed: {error}", self.folder.display());
        }
    }
}

/// Returns the address of the first Kubernetes Node, at which pods reach a server on this machine.
///
/// # Errors
/// There is no Node with an address.
pub async fn node_ip(client: &kube::Client) -> Result<IpAddr> {
    let nodes: Api<Node> = Api::all(client.clone());
    let node = nodes.list(&ListParams::default()).await?.items.into_iter().next();
    let addresses = node.and_then(|node| node.status?.addresses).unwrap_or_default();
    let internal = addresses.iter().find(|address| address.type_ == "InternalIP");
    Ok(internal.context("the Kubernetes node has no address")?.address.parse()?)
}

/// Starts a server that outlives this process, unless an earlier run has left one. Inside the local
/// Kubernetes, it ends with that cluster. Returns its address.
///
/// # Errors
/// There is no such program, or it does not respond.
pub async fn ensure_running(program: &Path, ip: IpAddr, folder: &Path) -> Result<SocketAddr> {
    let address = SocketAddr::new(ip, LASTING_PORT);
    if await_response(address, Duration::ZERO).await.is_ok() {
        return Ok(address);
    }

    std::fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
    let ports: Vec<u16> = (LASTING_PORT..).take(8).collect();
    let mut command = Command::new("setsid");
    let status = configure(command.arg("--fork").arg(program), ip, folder, &ports).status().await?;
    ensure!(status.success(), "starting {} ended with {status}", program.display());
    await_response(address, START_TIMEOUT).await?;
    Ok(address)
}

/// Adds the arguments and the environment of `scripts/lib/s3-server`.
fn configure<'a>(
    command: &'a mut Command,
    ip: IpAddr,
    folder: &Path,
    ports: &[u16],
) -> &'a mut Command {
    command.arg(ip.to_string()).arg(folder).arg(BUCKET).args(ports.iter().map(u16::to_string));
    command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null())
}

async fn await_response(address: SocketAddr, limit: Duration) -> Result<()> {
    until(limit, "the S3 server", || async {
        let answer = Client::new(address).get("/").await?;
        let refuses = answer.status.as_u16() == 403;
        Ok(refuses.then_some(()).ok_or_else(|| format!("it answers {}", answer.status)))
    })
    .await
}
