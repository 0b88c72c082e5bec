//! The flags by which a command finds the keys and nodes of a chain that has no operator.

use super::init::{ADMIN_KEY, CONFIG_FILE, CONTROL_KEY, GENESIS_FILE};
use crate::config::Config;
use anyhow::{Context, ensure};
use clap::Args;
use cretoai_control::{
    keys::SecretKey,
    peer_address::{Host, PeerAddress},
};
use cretoai_types::SignedGenesis;
use cretoai_verify::decode_genesis;
use std::{fs, net::SocketAddr, path::PathBuf};

/// Where the keys and the nodes are.
#[derive(Debug, Args)]
pub struct ChainArguments {
    /// The directory that `init` made.
    #[arg(long = "dir", value_name = "DIR", default_value = ".")]
    pub directory: PathBuf,
    /// The control ports of all validators. {name} stands for each validator's name [default: the
    /// peers in DIR/*/node.toml].
    #[arg(long = "node", value_name = "HOST:PORT", value_delimiter = ',', value_parser = address)]
    pub nodes: Vec<String>,
    /// The chain's genesis [default: DIR/genesis].
    #[arg(long, value_name = "FILE")]
    pub genesis: Option<PathBuf>,
    /// The admin key [default: DIR/admin/admin.key].
    #[arg(long, value_name = "FILE")]
    pub admin_key: Option<PathBuf>,
    /// The control key [default: DIR/control/control.key].
    #[arg(long, value_name = "FILE")]
    pub control_key: Option<PathBuf>,
}

pub(super) fn address(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.contains('/') && port.parse::<u16>().is_ok() => Ok(text.into()),
        _ => Err("write a host and its port, such as 10.0.0.1:9000".into()),
    }
}

impl ChainArguments {
    fn path(&self, given: Option<&PathBuf>, default: &str) -> PathBuf {
        given.cloned().unwrap_or_else(|| self.directory.join(default))
    }

    pub(super) fn genesis(&self) -> anyhow::Result<SignedGenesis> {
        let file = self.path(self.genesis.as_ref(), GENESIS_FILE);
        let bytes = super::read(&file).context("no genesis; pass --dir or --genesis")?;
        Ok(decode_genesis(&bytes).map_err(|error| error.of(&file))?)
    }

    pub(super) fn admin_key(&self) -> anyhow::Result<SecretKey> {
        SecretKey::load(self.path(self.admin_key.as_ref(), ADMIN_KEY))
            .context("no admin key; pass --admin-key")
    }

    pub(super) fn control_key(&self) -> anyhow::Result<SecretKey> {
        SecretKey::load(self.path(self.control_key.as_ref(), CONTROL_KEY))
            .context("no control key; pass --control-key")
    }

    /// The peers of all nodes whose configuration is in the directory, each once.
    pub(super) fn peers(&self) -> anyhow::Result<Vec<PeerAddress>> {
        let reading = || format!("reading {}", self.directory.display());
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory).with_context(reading)? {
            files.push(entry.with_context(reading)?.path().join(CONFIG_FILE));
        }
        files.sort();
        let mut peers = Vec::new();
        for file in files.iter().filter(|file| file.is_file()) {
            for peer in Config::load(file, None)?.network.bootstrap_peers {
                if !peers.contains(&peer) {
                    peers.push(peer);
                }
            }
        }
        ensure!(!peers.is_empty(), "{} has no NAME/{CONFIG_FILE}", self.directory.display());
        Ok(peers)
    }

    /// The control ports as `HOST:PORT`. In the layout of `init`, each is one below a QUIC port.
    pub(super) fn hosts<'a>(
        &self,
        names: impl Iterator<Item = &'a str> + Clone,
    ) -> anyhow::Result<Vec<String>> {
        if !self.nodes.is_empty() {
            let expand = |node: &String| {
                Vec::from_iter(names.clone().map(|name| node.replace("{name}", name)))
            };
            let mut hosts: Vec<String> = self.nodes.iter().flat_map(expand).collect();
            hosts.dedup();
            return Ok(hosts);
        }
        let peers = self.peers().context("no addresses of the validators; pass --node")?;
        let ports = peers.into_iter().map(|peer| {
            let port = peer.port.saturating_sub(1);
            match peer.host {
                Host::Ip(ip) => SocketAddr::new(ip, port).to_string(),
                Host::Name { name, .. } => format!("{name}:{port}"),
            }
        });
        Ok(ports.collect())
    }
}
