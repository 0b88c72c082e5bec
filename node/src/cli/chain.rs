//! The flags by which a command finds the keys and nodes of a chain that has no operator.

use crate::config::Config;
use anyhow::{Context, ensure};
use clap::Args;
use cretoai_control::{
    bootstrap::{ADMIN_KEY, CONTROL_KEY, GENESIS_FILE},
    keys::SecretKey,
    peer_address::PeerAddress,
};
use cretoai_types::SignedGenesis;
use cretoai_verify::decode_genesis;
use std::{fs, path::PathBuf};

/// The configuration in the directory of a node.
pub(super) const CONFIG_FILE: &str = "node.toml";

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
    /// The chain whose files are all in their default places in `directory`.
    pub(super) const fn in_directory(directory: PathBuf) -> Self {
        Self { directory, nodes: Vec::new(), genesis: None, admin_key: None, control_key: None }
    }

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

    /// The directories of the nodes whose configuration is in the directory, sorted by name.
    pub(super) fn node_directories(&self) -> anyhow::Result<Vec<PathBuf>> {
        let reading = || format!("reading {}", self.directory.display());
        let mut directories = Vec::new();
        for entry in fs::read_dir(&self.directory).with_context(reading)? {
            directories.push(entry.with_context(reading)?.path());
        }
        directories.retain(|directory| directory.join(CONFIG_FILE).is_file());
        directories.sort();
        Ok(directories)
    }

    /// The peers of all nodes whose configuration is in the directory, each once.
    pub(super) fn peers(&self) -> anyhow::Result<Vec<PeerAddress>> {
        let mut peers = Vec::new();
        for directory in self.node_directories()? {
            for peer in Config::load(&directory.join(CONFIG_FILE), None)?.network.bootstrap_peers {
                if !peers.contains(&peer) {
                    peers.push(peer);
                }
            }
        }
        ensure!(!peers.is_empty(), "{} has no NAME/{CONFIG_FILE}", self.directory.display());
        Ok(peers)
    }

    /// The control ports as `HOST:PORT`.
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
        Ok(peers.iter().map(PeerAddress::control_address).collect())
    }
}
