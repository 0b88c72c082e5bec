//! The S3 server of the tests, SeaweedFS's `weed`, with one bucket.

use crate::{api::Client, k8s::until};
use anyhow::{Context, Result};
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
        let mut command = Command::new(program);
        command.arg(ip.to_string()).arg(&folder).arg(BUCKET).args(ports.iter().map(u16::to_string));
        let process = command
            .env("AWS_ACCESS_KEY_ID", ACCESS_KEY)
            .env("AWS_SECRET_ACCESS_KEY", SECRET_KEY)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {}", program.display()))?;
        let address = SocketAddr::new(ip, ports.first().copied().unwrap_or_default());
        let server = Self { address, folder, _process: process };
        until(Duration::from_secs(60), "the S3 server", || async {
            let answer = Client::new(address).get("/").await?;
            let refuses = answer.status.as_u16() == 403;
            Ok(refuses.then_some(()).ok_or_else(|| format!("it answers {}", answer.status)))
        })
        .await?;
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
