//! What an administrator does to a running chain.

use super::{CONTROL_PORT, Nodes, Programs, TIMEOUT, control, patiently, start_one, status};
use anyhow::{Context, Result, ensure};
use cretoai_control::{client::ControlClient, upgrade};
use cretoai_types::{Change, Epoch, Genesis, PROTOCOL, Reconfig, SignedReconfig};
use std::{
    fs,
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};
use tokio::process::Command;

impl<'a> Nodes<'a> {
    fn genesis(&self) -> Result<&Genesis> {
        Ok(&self.genesis.as_ref().context("the nodes have no chain")?.genesis)
    }

    /// Raises the chain to this release's protocol version, unless the nodes are older.
    pub(super) async fn raise_protocol(&self) -> Result<()> {
        if status(0).await?.protocol.is_none_or(|supported| supported < PROTOCOL) {
            return Ok(());
        }
        let (key, nodes) = (&self.admin, self.addresses(CONTROL_PORT));
        upgrade::raise(key, key, self.genesis()?, &nodes, PROTOCOL, TIMEOUT).await?;
        self.ready().await
    }

    /// Restarts all of them with other binaries, and raises the protocol version.
    ///
    /// # Errors
    /// A node does not start.
    pub async fn upgrade(&mut self, programs: Programs<'a>) -> Result<()> {
        self.programs = programs;
        self.restart_all().await?;
        self.raise_protocol().await
    }

    /// Kills those that run, and starts all of them.
    ///
    /// # Errors
    /// A node does not start.
    pub async fn restart_all(&mut self) -> Result<()> {
        let count = self.children.len();
        for (index, child) in self.children.iter_mut().enumerate() {
            child.kill().await?;
            *child =
                start_one(self.programs, &self.setup, &self.folder, (index, count), &self.admin)?;
        }
        self.killed.clear();
        self.ready().await
    }

    /// Waits until a stable checkpoint covers all records on every node.
    ///
    /// # Errors
    /// The chain does not become quiet.
    pub async fn certified(&self) -> Result<()> {
        self.settle().await?;
        for index in 0..self.children.len() {
            patiently(|| async {
                let status = status(index).await?;
                ensure!(status.stable >= status.sequence, "{} has no checkpoint", status.name);
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Stops all of them, and runs `db compact` on each. [`Self::restart_all`] starts them again.
    ///
    /// # Errors
    /// The command fails.
    pub async fn compact(&mut self) -> Result<()> {
        self.certified().await?;
        for index in 0..self.children.len() {
            self.kill(index).await?;
        }
        for index in 0..self.children.len() {
            let mut compact = Command::new(self.programs.node);
            compact
                .args(["db", "compact", "--config"])
                .arg(self.folder_of(index).join("node.toml"));
            let output = compact.kill_on_drop(true).output().await?;
            let errors = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "db compact failed: {errors}");
        }
        Ok(())
    }

    /// Ends the epoch with a reconfiguration that changes nothing.
    ///
    /// # Errors
    /// The reconfiguration is refused, or the epoch does not end.
    pub async fn end_epoch(&self) -> Result<()> {
        let (genesis, client) = (self.genesis()?, ControlClient::new(&self.admin)?);
        let (key, before) = client.identify(control(0)).await?;
        let now_ms = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
        let change = Change::SetParameters(genesis.parameters);
        let reconfig = Reconfig::new(Epoch(before.epoch), now_ms + 600_000, change);
        let order =
            SignedReconfig::new(reconfig, genesis.chain_id(), &genesis.admins, &[&self.admin]);
        client.reconfigure(control(0), &key, &order).await?;
        patiently(|| async {
            ensure!(status(0).await?.epoch > before.epoch, "epoch {} does not end", before.epoch);
            Ok(())
        })
        .await?;
        self.ready().await
    }

    /// Writes the seed of their control key to a file, for `cretoai-backup`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn control_key_file(&self) -> Result<PathBuf> {
        let path = self.folder.join("control.key");
        fs::write(&path, self.admin.seed())?;
        Ok(path)
    }
}
