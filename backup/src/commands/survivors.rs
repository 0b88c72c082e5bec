//! Finds the running nodes of a chain from the directory that `cretoai-node init` made.
//!
//! A node's key need not be known beforehand, because a backup believes only what a quorum signed.

use anyhow::{Context, Result, ensure};
use cretoai_control::{
    bootstrap::{CONTROL_KEY, GENESIS_FILE},
    client::ControlClient,
    keys::SecretKey,
    peer_address::PeerAddress,
};
use cretoai_types::{Hash, SignedGenesis};
use futures::future::join_all;
use std::{cmp::Reverse, collections::BTreeSet, fs, net::SocketAddr, path::Path};

/// What the directory of a chain says.
pub struct ChainDirectory {
    pub chain_id: Hash,
    pub control: SecretKey,
    /// The control ports of its nodes, as `HOST:PORT`.
    hosts: BTreeSet<String>,
}

/// A node of the chain that responds, and what it reports.
pub struct Survivor {
    pub name: String,
    pub address: SocketAddr,
    /// The fingerprint of its key.
    pub key: Hash,
    /// The oldest record that it has.
    pub first: u64,
    /// The newest record that it has executed.
    pub sequence: u64,
}

/// Returns the control ports of the peers in a `node.toml`.
fn control_ports(file: &Path) -> Result<Vec<String>> {
    let config: toml::Table = fs::read_to_string(file)?.parse()?;
    let peers = config.get("network").and_then(|network| network.get("bootstrap_peers"));
    let peers = peers.and_then(toml::Value::as_array).into_iter().flatten();
    let ports = peers.map(|peer| {
        let peer: PeerAddress = peer.as_str().unwrap_or_default().parse()?;
        Ok(peer.control_address())
    });
    ports.collect()
}

impl ChainDirectory {
    pub fn open(directory: &Path) -> Result<Self> {
        let path = directory.join(GENESIS_FILE);
        let genesis = fs::read(&path).with_context(|| {
            format!("reading {}; --dir is the directory from `cretoai-node init`", path.display())
        })?;
        let signed = SignedGenesis::decode(&genesis)
            .with_context(|| format!("{} is not a genesis", path.display()))?;
        let (reading, mut hosts) =
            (|path: &Path| format!("reading {}", path.display()), BTreeSet::new());
        for entry in fs::read_dir(directory).with_context(|| reading(directory))? {
            let file = entry.with_context(|| reading(directory))?.path().join("node.toml");
            if file.is_file() {
                hosts.extend(control_ports(&file).with_context(|| reading(&file))?);
            }
        }
        ensure!(
            !hosts.is_empty(),
            "{} has no NAME/node.toml with peers; pass --node, --node-key and --reader instead",
            directory.display()
        );
        let control = SecretKey::load(directory.join(CONTROL_KEY))?;
        Ok(Self { chain_id: signed.genesis.chain_id(), control, hosts })
    }

    /// Returns the nodes that respond, the one with the most records first, and the other hosts.
    pub async fn find_survivors(&self) -> Result<(Vec<Survivor>, Vec<String>)> {
        let client = ControlClient::new(&self.control)?;
        let found = join_all(self.hosts.iter().map(|host| self.identify(&client, host))).await;
        let (mut survivors, mut unreachable) = (Vec::<Survivor>::new(), Vec::new());
        for (host, found) in self.hosts.iter().zip(found) {
            match found {
                Ok(node) if survivors.iter().any(|known| known.key == node.key) => {}
                Ok(node) => survivors.push(node),
                Err(error) => {
                    tracing::info!(host, "skipping a node: {error:#}");
                    unreachable.push(host.clone());
                }
            }
        }
        ensure!(
            !survivors.is_empty(),
            "no node of chain {} responds at {}; start one that has its data",
            self.chain_id,
            unreachable.join(", ")
        );
        survivors.sort_by_key(|node| Reverse(node.sequence));
        Ok((survivors, unreachable))
    }

    async fn identify(&self, client: &ControlClient, host: &str) -> Result<Survivor> {
        let mut failure = anyhow::anyhow!("the host has no address");
        for address in tokio::net::lookup_host(host).await? {
            match client.report(address).await {
                Ok((key, report)) => {
                    let is_own = report.status.chain_id == Some(self.chain_id.to_string());
                    ensure!(is_own, "the node has another chain, or none");
                    let first = cretoai_control::account::history(&report).first.unwrap_or(1);
                    let (name, sequence) = (report.status.name, report.status.sequence);
                    return Ok(Survivor { name, address, key: key.fingerprint(), first, sequence });
                }
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }
}
