//! What an administrator does to a running chain.

use super::{CONTROL_PORT, Nodes, Programs, TIMEOUT, control, patiently, start_one, status};
use anyhow::{Context, Result, ensure};
use cretoai_control::{client::ControlClient, upgrade};
use cretoai_e2e::process;
use cretoai_types::{
    Change, DEFAULT_PROTOCOL, Epoch, Genesis, Hash, NodeId, Reconfig, SignedReconfig,
};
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
        if status(0).await?.protocol.is_none() {
            return Ok(());
        }
        let (key, nodes) = (&self.admin, self.addresses(CONTROL_PORT));
        upgrade::raise(key, key, self.genesis()?, &nodes, DEFAULT_PROTOCOL, TIMEOUT).await?;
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
        // A node that is killed would not store the newest part of its search index.
        for pid in self.pids() {
            process::signal(pid, "TERM").await?;
        }
        for (index, child) in self.children.iter_mut().enumerate() {
            child.wait().await?;
            self.killed.push(index);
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

    /// Has all of them serve only the gateway with this key.
    ///
    /// # Errors
    /// A node does not respond.
    pub async fn admit_gateway(&self, key: Hash) -> Result<()> {
        let client = ControlClient::new(&self.admin)?;
        for (index, member) in self.genesis()?.members.iter().enumerate() {
            client.admit_gateway(control(index), &member.key, Some(key)).await?;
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
        let order = self.sign(Epoch(before.epoch), Change::SetParameters(genesis.parameters))?;
        client.reconfigure(control(0), &key, &order).await?;
        patiently(|| async {
            ensure!(status(0).await?.epoch > before.epoch, "epoch {} does not end", before.epoch);
            Ok(())
        })
        .await?;
        self.ready().await
    }

    /// Deletes the volume of the last validator, and replaces it in the operator's steps. Returns
    /// once the new node votes.
    ///
    /// # Errors
    /// The node does not catch up, or the reconfiguration is refused.
    pub async fn replace_last(&mut self) -> Result<()> {
        let (count, client) = (self.children.len(), ControlClient::new(&self.admin)?);
        let (last, address) = (count - 1, control(count - 1));
        self.children[last].kill().await?;
        fs::remove_dir_all(self.folder_of(last))?;
        self.children[last] =
            start_one(self.programs, &self.setup, &self.folder, (last, count), &self.admin)?;
        let signed = self.genesis.as_ref().context("the nodes have no chain")?;
        let (genesis, (key, _)) = (&signed.genesis, patiently(|| client.identify(address)).await?);
        client.put_genesis_to_learner(address, &key, signed).await?;
        for (index, member) in genesis.members.iter().enumerate().take(last) {
            client.admit_learners(control(index), &member.key, std::slice::from_ref(&key)).await?;
        }
        let change = Change::Replace { id: NodeId(u32::try_from(last)?), key: key.clone() };
        let epoch = Epoch(status(0).await?.epoch);
        let (ready, consent) = patiently(|| async {
            let lag = status(0).await?.sequence.saturating_sub(status(last).await?.sequence);
            ensure!(lag <= genesis.parameters.checkpoint_interval, "it is {lag} records behind");
            Ok(client.consent(address, &key, epoch, &change).await?)
        })
        .await?;
        let order = SignedReconfig { ready, consents: vec![consent], ..self.sign(epoch, change)? };
        client.reconfigure(control(0), &genesis.members[0].key, &order).await?;
        self.ready().await
    }

    fn sign(&self, epoch: Epoch, change: Change) -> Result<SignedReconfig> {
        let now_ms = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
        let (genesis, reconfig) = (self.genesis()?, Reconfig::new(epoch, now_ms + 600_000, change));
        Ok(SignedReconfig::new(reconfig, genesis.chain_id(), &genesis.admins, &[&self.admin]))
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
