//! Restores a backup into the nodes of `cretoai-node init --restore`, and starts their chain.
//!
//! Invariant: the genesis is saved before any node gets it, and is never replaced. A run that is
//! repeated after a kill therefore starts the same chain.

use anyhow::{Context, Result, bail, ensure};
use cretoai_bucket::replay::check::Verified;
use cretoai_control::{
    api::decode_base64,
    archive::ArchiveClient,
    bootstrap::{
        ADMIN_KEY, CONTROL_KEY, GENESIS_FILE, PendingRestore, RESTORE_FILE, agreed_origin,
        genesis_protocol,
    },
    client::ControlClient,
    clock::unix_ms,
    files::sync_directory,
    keys::{MlDsa87, SecretKey},
};
use cretoai_types::{Genesis, Hash, REMEMBERED_MS, SignedGenesis, decode};
use serde_json::Value;
use std::{
    fs,
    io::{ErrorKind, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Has the request and the result of the restore that the genesis continues.
const RESULT_FILE: &str = "restored.json";
/// Exists once all nodes have run the chain.
const STARTED_FILE: &str = "started";
/// How long the nodes may take to start, and to form a quorum.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The nodes of a directory that `init --restore` made.
pub struct NewChain {
    directory: PathBuf,
    draft: Genesis,
    hosts: Vec<String>,
    admin: SecretKey,
    control: SecretKey,
}

impl NewChain {
    /// Reads the directory.
    ///
    /// # Errors
    /// If `init --restore` did not make it.
    pub fn open(directory: &Path) -> Result<Self> {
        let path = directory.join(RESTORE_FILE);
        let json = fs::read(&path).with_context(|| {
            format!("reading {}; make --dir with `cretoai-node init --restore`", path.display())
        })?;
        let malformed = || format!("{} is malformed", path.display());
        let PendingRestore { draft, addresses } =
            serde_json::from_slice(&json).with_context(malformed)?;
        let draft: Genesis =
            decode(&decode_base64(&draft).with_context(malformed)?).with_context(malformed)?;
        ensure!(draft.members.len() == addresses.len(), malformed());
        Ok(Self {
            directory: directory.to_owned(),
            draft,
            hosts: addresses,
            admin: SecretKey::load(directory.join(ADMIN_KEY))?,
            control: SecretKey::load(directory.join(CONTROL_KEY))?,
        })
    }

    /// The genesis that an earlier run saved.
    ///
    /// # Errors
    /// If it cannot be read, or continues another chain than `old`.
    pub fn saved_genesis(&self, old: Hash) -> Result<Option<SignedGenesis>> {
        let path = self.directory.join(GENESIS_FILE);
        let signed = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => SignedGenesis::decode(&bytes.with_context(|| path.display().to_string())?),
        };
        let signed = signed.with_context(|| format!("{} is not a genesis", path.display()))?;
        ensure!(
            signed.genesis.origin.as_ref().is_some_and(|origin| origin.chain_id == old),
            "{} does not continue chain {old}; restore into a new directory",
            path.display()
        );
        Ok(Some(signed))
    }

    /// Waits until every node responds, and returns their addresses in the order of the members.
    async fn addresses(&self) -> Result<Vec<SocketAddr>> {
        let (client, deadline) =
            (ControlClient::new(&self.control)?, Instant::now() + START_TIMEOUT);
        let mut addresses = Vec::new();
        for (host, member) in self.hosts.iter().zip(&self.draft.members) {
            let find = async || {
                let mut why = anyhow::anyhow!("it has no address");
                for address in tokio::net::lookup_host(host).await? {
                    match client.identify(address).await {
                        Ok(_) => return Ok(address),
                        Err(error) => why = error.into(),
                    }
                }
                Err(why)
            };
            let mut has_waited = false;
            loop {
                match find().await {
                    Ok(address) => break addresses.push(address),
                    Err(error) if Instant::now() > deadline => {
                        bail!("start {} at {host}, and run this again: {error}", member.name)
                    }
                    Err(_) if has_waited => sleep(POLL_INTERVAL).await,
                    Err(_) => {
                        tracing::info!(node = member.name, host, "waiting for the node to start");
                        has_waited = true;
                    }
                }
            }
        }
        Ok(addresses)
    }

    /// Lets every node take the records of the chain `old`, and returns a client for each.
    ///
    /// # Errors
    /// If a node does not respond, has another key than the directory names, or has a chain.
    pub async fn open_restore(&self, old: Hash) -> Result<Vec<ArchiveClient>> {
        let (writer, mut nodes) = (self.control.public_key().fingerprint(), Vec::new());
        for (address, member) in self.addresses().await?.into_iter().zip(&self.draft.members) {
            let node = ArchiveClient::new(self.control.clone(), address, member.key.fingerprint());
            node.open_restore(writer, old).await.with_context(|| member.name.clone())?;
            nodes.push(node);
        }
        Ok(nodes)
    }

    /// Signs and saves the genesis, once all `nodes` have exactly the `restored` records of `old`,
    /// and none of its payloads can execute again.
    ///
    /// # Errors
    /// If the nodes have other records, or the genesis cannot be saved.
    pub async fn sign(
        &self,
        nodes: &[ArchiveClient],
        (old, restored): (Hash, &Verified),
    ) -> Result<SignedGenesis> {
        let mut reports = Vec::new();
        for node in nodes {
            reports.push(Some(node.restored().await?));
        }
        let origin = agreed_origin(&reports, old).filter(|origin| {
            origin.sequence().0 == restored.sequence
                && origin.checkpoint.state.chain_hash.to_string() == restored.chain_hash
        });
        let origin = origin.context(
            "the nodes have the records of another restore; empty their databases, and run this \
             again",
        )?;
        let wait = Duration::from_millis(origin.time_ms.saturating_sub(unix_ms()));
        ensure!(
            wait <= Duration::from_millis(REMEMBERED_MS) + START_TIMEOUT,
            "the last record is dated {} s ahead of this machine's clock; correct the clock, or \
             restore an earlier --sequence into new nodes",
            wait.as_secs() - REMEMBERED_MS / 1000
        );
        if !wait.is_zero() {
            tracing::info!(?wait, "waiting until no payload of the old chain can execute again");
            sleep(wait).await;
        }
        let created_ms = unix_ms().max(origin.time_ms);
        let protocol = genesis_protocol(&reports);
        let genesis = Genesis { created_ms, protocol, origin: Some(origin), ..self.draft.clone() };
        let signed = SignedGenesis::sign(genesis, &[&self.admin]);
        signed.verify(&MlDsa87).context("the new genesis does not verify")?;
        self.save(GENESIS_FILE, &signed.encode(), false)?;
        Ok(signed)
    }

    /// Saves what a restore was asked for and what it has done. That must precede [`Self::sign`],
    /// so that a run which finds the genesis can tell whether it repeats the same request.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn save_result(&self, result: &Value) -> Result<()> {
        self.save(RESULT_FILE, format!("{result:#}\n").as_bytes(), true)
    }

    /// Returns what [`Self::save_result`] has saved. Releases before 0.6 saved nothing.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn saved_result(&self) -> Result<Option<Value>> {
        let path = self.directory.join(RESULT_FILE);
        let json = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            json => json.with_context(|| path.display().to_string())?,
        };
        let result = serde_json::from_slice(&json);
        result.map(Some).with_context(|| format!("{} is malformed", path.display()))
    }

    /// Writes a file of the directory atomically.
    fn save(&self, name: &str, content: &[u8], may_replace: bool) -> Result<()> {
        let path = self.directory.join(name);
        let save = || -> std::io::Result<()> {
            let mut file = tempfile::NamedTempFile::new_in(&self.directory)?;
            file.write_all(content)?;
            // None of these files is secret, and a gateway reads the genesis.
            #[cfg(unix)]
            file.as_file().set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
            file.as_file().sync_all()?;
            if may_replace { file.persist(&path) } else { file.persist_noclobber(&path) }?;
            sync_directory(&self.directory)
        };
        save().with_context(|| format!("writing {}", path.display()))
    }

    /// Gives every node the genesis, and waits until all of them run the chain.
    ///
    /// # Errors
    /// If a node refuses the genesis, or the chain does not start in time.
    pub async fn start(&self, signed: &SignedGenesis) -> Result<()> {
        if self.directory.join(STARTED_FILE).try_exists()? {
            // An earlier run has finished, and the validators may have changed since.
            return Ok(());
        }

        let client = ControlClient::new(&self.control)?;
        let addresses = self.addresses().await?;
        for (address, member) in addresses.iter().zip(&self.draft.members) {
            let sent = client.put_genesis(*address, &member.key, signed).await;
            sent.with_context(|| format!("sending the genesis to {}", member.name))?;
        }

        let deadline = Instant::now() + START_TIMEOUT;
        for (address, member) in addresses.iter().zip(&self.draft.members) {
            await_ready(&client, *address, deadline).await.with_context(|| {
                format!("{} has the genesis, but is not ready; run this again", member.name)
            })?;
        }
        self.save(STARTED_FILE, b"", true)
    }
}

/// Waits until a node is ready. One that only lacks disk space runs the chain too.
async fn await_ready(client: &ControlClient, address: SocketAddr, deadline: Instant) -> Result<()> {
    loop {
        let reason = match client.identify(address).await {
            Ok((_, status)) if status.ready || status.storage_low => return Ok(()),
            Ok((_, status)) => status.waiting_for,
            Err(error) => error.to_string(),
        };
        ensure!(Instant::now() < deadline, reason);
        sleep(POLL_INTERVAL).await;
    }
}
