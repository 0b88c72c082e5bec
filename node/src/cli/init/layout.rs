//! The places of a chain's nodes, and the `node.toml` that follows from them.

use crate::{
    cli::{chain::CONFIG_FILE, inherit::Inherited},
    config::Config,
};
use anyhow::{Context, bail};
use cretoai_args::text::shell_path;
use cretoai_client::API_PORT;
use cretoai_types::Hash;
use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    str::FromStr,
};

const CONTROL_PORT: u16 = 9000;
const QUIC_PORT: u16 = 9001;
const METRICS_PORT: u16 = 9090;
/// The distance between the ports of two nodes of one host. No two of a node's ports are equal
/// modulo this number.
const STRIDE: u16 = 100;

/// A machine or container, as the other nodes and clients reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// Its address, on which the node listens.
    Address(IpAddr),
    /// Its name; the node listens on all addresses.
    Name(String),
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if text.is_empty() || text.len() > 253 || !text.chars().all(allowed) {
            return Err(
                "a host is an IP address, or a DNS name of 1 to 253 letters, digits, `-`, `.` and \
                 `_`; write no port, because its place in the list determines its ports"
                    .into(),
            );
        }
        Ok(Self::Name(text.into()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(IpAddr::V6(address)) => write!(f, "[{address}]"),
            Self::Address(address) => write!(f, "{address}"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

impl Host {
    pub(super) fn listen(&self) -> IpAddr {
        match self {
            Self::Address(address) => *address,
            Self::Name(_) => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    /// The host as others dial it. Nobody can dial the address that stands for all of a machine's
    /// own, so nodes that listen there share the machine.
    pub(crate) fn dialled(&self) -> Self {
        match self {
            Self::Address(IpAddr::V4(all)) if all.is_unspecified() => {
                Self::Address(Ipv4Addr::LOCALHOST.into())
            }
            Self::Address(IpAddr::V6(all)) if all.is_unspecified() => {
                Self::Address(Ipv6Addr::LOCALHOST.into())
            }
            host => host.clone(),
        }
    }

    fn peer(&self, port: u16) -> String {
        match self.dialled() {
            Self::Address(IpAddr::V4(address)) => format!("/ip4/{address}/udp/{port}/quic"),
            Self::Address(IpAddr::V6(address)) => format!("/ip6/{address}/udp/{port}/quic"),
            Self::Name(name) => format!("/dns/{name}/udp/{port}/quic"),
        }
    }
}

/// The name of the node at this place in the genesis.
#[must_use]
pub fn node_name(index: usize) -> String {
    format!("node-{index}")
}

/// The address for clients of a node of a [`Layout`], from the address of its control port.
///
/// # Errors
/// When the control port is below those of a layout.
pub fn api_address(control: SocketAddr) -> anyhow::Result<SocketAddr> {
    match control.port().checked_sub(CONTROL_PORT - API_PORT) {
        Some(port) if port > 0 => Ok(SocketAddr::new(control.ip(), port)),
        _ => bail!(
            "network.listen_addr = {control} leaves no port for clients; write port {CONTROL_PORT} \
             or a higher one"
        ),
    }
}

/// The places of all nodes of a chain.
#[derive(Clone, Debug)]
pub struct Layout {
    nodes: Vec<Place>,
    /// The fingerprint of the key that may use the control ports.
    control: Option<Hash>,
    /// The addresses of the nodes of a running chain that these ones join.
    peers: Vec<String>,
    /// What they take over from the existing nodes of their ledger.
    pub(in crate::cli) inherited: Inherited,
}

#[derive(Clone, Debug)]
struct Place {
    name: String,
    host: Host,
    /// The port for clients. The other ports keep their distance to it.
    api_port: u16,
    /// The node's folder, as the node sees it.
    data_dir: PathBuf,
}

impl Place {
    /// This node's port for the purpose whose default port is `default`.
    const fn port(&self, default: u16) -> u16 {
        self.api_port + (default - API_PORT)
    }
}

impl Layout {
    /// `hosts` has one for each of `nodes`, or one for all, or none for 127.0.0.1. Each node's
    /// folder is `data_dir`, or lies in `folder`.
    ///
    /// # Errors
    /// When hosts and nodes do not match, or the folder has no absolute path.
    pub fn new(
        folder: &Path,
        nodes: usize,
        hosts: &[Host],
        data_dir: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let local = [Host::Address(Ipv4Addr::LOCALHOST.into())];
        let hosts = match hosts {
            [] => local.as_slice(),
            hosts => hosts,
        };
        if hosts.len() != 1 && hosts.len() != nodes {
            bail!(
                "--host names {} hosts for {nodes} nodes; name one for each node, or one for all",
                hosts.len()
            );
        }
        if hosts.len() > 1
            && let Some(all) = hosts.iter().find(|host| host.dialled() != **host)
        {
            bail!("--host {all} is refused beside other hosts: write the address of that machine");
        }
        if let Some(relative) = data_dir.filter(|path| !path.is_absolute()) {
            bail!("--data-dir {} is refused: write an absolute path", relative.display());
        }
        let folder = std::path::absolute(folder)
            .with_context(|| format!("finding the absolute path of {}", folder.display()))?;
        let mut places: Vec<Place> = Vec::new();
        for (index, host) in hosts.iter().cycle().take(nodes).enumerate() {
            let before = places.iter().filter(|place| place.host == *host).count();
            let api_port = u16::try_from(before)
                .ok()
                .and_then(|before| before.checked_mul(STRIDE))
                .filter(|offset| *offset <= u16::MAX - METRICS_PORT)
                .map(|offset| API_PORT + offset)
                .with_context(|| format!("--host {host}: too many nodes share this host"))?;
            let data_dir =
                data_dir.map_or_else(|| folder.join(node_name(index)), Path::to_path_buf);
            places.push(Place { name: node_name(index), host: host.clone(), api_port, data_dir });
        }
        Ok(Self {
            nodes: places,
            control: None,
            peers: Vec::new(),
            inherited: Inherited::default(),
        })
    }

    /// The place of one node that joins the nodes at `peers`. Its ports are the lowest that none of
    /// them has on its host.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub(in crate::cli) fn joining(
        folder: &Path,
        (name, host): (&str, &Host),
        data_dir: Option<&Path>,
        peers: Vec<String>,
    ) -> anyhow::Result<Self> {
        let home = std::path::absolute(folder.join(name))
            .with_context(|| format!("finding the absolute path of {}", folder.display()))?;
        let data_dir = Some(data_dir.unwrap_or(&home));
        let mut layout = Self::new(folder, 1, std::slice::from_ref(host), data_dir)?;
        let mut offsets = (0..=u16::MAX - METRICS_PORT).step_by(STRIDE.into());
        let offset = offsets.find(|offset| !peers.contains(&host.peer(QUIC_PORT + offset)));
        let offset = offset.with_context(|| format!("--host {host}: too many nodes share it"))?;
        for place in &mut layout.nodes {
            (place.name, place.api_port) = (name.to_owned(), API_PORT + offset);
        }
        Ok(Self { peers, ..layout })
    }

    /// The control port of each node, as `HOST:PORT`.
    pub(super) fn control_addresses(&self) -> Vec<String> {
        let address =
            |place: &Place| format!("{}:{}", place.host.dialled(), place.port(CONTROL_PORT));
        self.nodes.iter().map(address).collect()
    }

    /// The host of the node.
    pub(super) fn host(&self, index: usize) -> Option<&Host> {
        self.nodes.get(index).map(|place| &place.host)
    }

    /// The command that starts the node on its host.
    pub(in crate::cli) fn start_command(&self, index: usize) -> String {
        let config = self.data_dir(index).join(CONFIG_FILE);
        format!("cretoai-node run --config {}{}", shell_path(&config), self.api_argument(index))
    }

    /// Moves all ports by the same distance, so that the first node serves clients at `port`.
    ///
    /// # Errors
    /// When a port would be 0 or above 65535.
    pub fn starting_at(mut self, port: u16) -> anyhow::Result<Self> {
        let last = self.nodes.iter().map(|place| place.port(METRICS_PORT)).max();
        let highest = u16::MAX - (last.unwrap_or(API_PORT) - API_PORT);
        if !(1..=highest).contains(&port) {
            bail!("--port {port} leaves no room for the nodes' other ports; use 1 to {highest}");
        }
        for place in &mut self.nodes {
            place.api_port = port + (place.api_port - API_PORT);
        }
        Ok(self)
    }

    /// Lets the holder of this key use the control ports.
    pub(in crate::cli) fn controlled_by(&self, control: Hash) -> Self {
        Self { control: Some(control), ..self.clone() }
    }

    /// Gives the nodes the gateway and the settings of the existing ones.
    ///
    /// # Errors
    /// When the settings are invalid.
    pub(in crate::cli) fn inheriting(mut self, inherited: Inherited) -> anyhow::Result<Self> {
        self.inherited = inherited;
        let check =
            |layout: &Self| (0..layout.nodes()).try_for_each(|at| layout.config(at).map(drop));
        // For example, static discovery does not fit a host that has a DNS name.
        if check(&self).is_err() {
            self.inherited.leave_out("network");
        }
        check(&self).context("the settings of the existing nodes are invalid")?;
        Ok(self)
    }

    /// How many nodes there are.
    #[must_use]
    pub const fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// The node's folder, as the node sees it.
    fn data_dir(&self, index: usize) -> &Path {
        self.nodes.get(index).map_or(Path::new("/data"), |place| &place.data_dir)
    }

    /// The address at which clients reach the node.
    pub(super) fn client_address(&self, index: usize) -> String {
        self.nodes.get(index).map_or_else(String::new, |place| {
            format!("{}:{}", place.host.dialled(), place.api_port)
        })
    }

    /// The arguments that `run` needs beside the configuration.
    fn api_argument(&self, index: usize) -> String {
        match self.nodes.get(index) {
            Some(place) if place.api_port != API_PORT => {
                let api = SocketAddr::new(place.host.listen(), place.api_port);
                format!(" --api-listen {api}")
            }
            _ => String::new(),
        }
    }

    /// The text of the node's configuration. A key that it leaves out has its default.
    ///
    /// # Errors
    /// When the node's folder cannot be written in TOML.
    pub(in crate::cli) fn node_toml(&self, index: usize) -> anyhow::Result<String> {
        let place = self.nodes.get(index).with_context(|| format!("there is no node {index}"))?;
        let data_dir = place.data_dir.to_str().with_context(|| {
            format!("{} is not UTF-8, which node.toml requires", place.data_dir.display())
        })?;
        let listen = SocketAddr::new(place.host.listen(), place.port(CONTROL_PORT));
        let peers: Vec<String> = self
            .nodes
            .iter()
            .map(|peer| peer.host.peer(peer.port(QUIC_PORT)))
            .chain(self.peers.iter().cloned())
            .map(|peer| format!("    \"{peer}\",\n"))
            .collect();
        let control = self.control.map(|key| format!("control_key = \"{key}\"\n"));
        self.inherited.applied_to(format!(
            "# Made by `cretoai-node init`. A key that is not here has its default.\n\
             [node]\n\
             id = \"{name}\"\n\
             data_dir = {data_dir}\n\
             \n\
             [network]\n\
             listen_addr = \"{listen}\"\n\
             quic_port = {quic}\n\
             bootstrap_peers = [\n{peers}]\n\
             {control}\
             \n\
             # Small enough for several nodes on one machine.\n\
             [storage]\n\
             cache_size_mb = 64\n\
             write_buffer_mb = 64\n\
             \n\
             [metrics]\n\
             port = {metrics}\n",
            name = place.name,
            data_dir = toml::Value::from(data_dir),
            quic = place.port(QUIC_PORT),
            peers = peers.concat(),
            control = control.unwrap_or_default(),
            metrics = place.port(METRICS_PORT),
        ))
    }

    /// The node's configuration, checked.
    ///
    /// # Errors
    /// As [`Config::parse`].
    pub(in crate::cli) fn config(&self, index: usize) -> anyhow::Result<Config> {
        Ok(Config::parse(&self.node_toml(index)?, None)?)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::collections::BTreeSet;

    fn hosts(texts: &[&str]) -> Vec<Host> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn nodes_of_one_host_share_no_port() {
        let layout = Layout::new(Path::new("/x"), 31, &[], None).unwrap();
        let mut ports = BTreeSet::new();
        for index in 0..31 {
            let config = layout.config(index).unwrap();
            let api = api_address(config.network.listen_addr).unwrap();
            assert_eq!(layout.client_address(index), api.to_string());
            let control = config.network.listen_addr.port();
            ports.extend([control, config.network.quic_port, config.metrics.port, api.port()]);
            assert_eq!(config.network.bootstrap_peers.len(), 31);
        }
        assert_eq!(ports.len(), 4 * 31);
    }

    #[test]
    fn names_are_dialled_and_all_addresses_listened_on() {
        let names = hosts(&["node-0", "node-1", "node-2"]);
        let layout = Layout::new(Path::new("/x"), 3, &names, Some(Path::new("/data"))).unwrap();
        let config = layout.config(2).unwrap();
        assert_eq!(config.network.listen_addr.to_string(), "0.0.0.0:9000");
        assert_eq!(config.node.data_dir, Path::new("/data"));
        let text = layout.node_toml(2).unwrap();
        assert!(text.contains("\"/dns/node-1/udp/9001/quic\""), "{text}");
        assert_eq!(layout.api_argument(2), "");
        assert_eq!(layout.client_address(2), "node-2:8080");
    }

    #[test]
    fn nodes_that_listen_on_all_addresses_reach_each_other() {
        for (all, peer, client) in [
            ("0.0.0.0", "/ip4/127.0.0.1/udp/9101/quic", "127.0.0.1:8180"),
            ("::", "/ip6/::1/udp/9101/quic", "[::1]:8180"),
        ] {
            let layout = Layout::new(Path::new("/x"), 4, &hosts(&[all]), None).unwrap();
            let network = layout.config(0).unwrap().network;
            assert!(network.listen_addr.ip().is_unspecified(), "{all}");
            assert_eq!(network.bootstrap_peers[1].to_string(), peer);
            assert_eq!(layout.client_address(1), client);
        }
        let mixed = hosts(&["10.0.0.1", "0.0.0.0", "10.0.0.3"]);
        let refused = Layout::new(Path::new("/x"), 3, &mixed, None).unwrap_err().to_string();
        assert!(refused.contains("--host 0.0.0.0"), "{refused}");
    }

    #[test]
    fn a_folder_with_quotes_and_backslashes_survives_toml() {
        let folder = Path::new("/a \"b\" \\c");
        let layout = Layout::new(folder, 1, &[], None).unwrap();
        assert_eq!(layout.config(0).unwrap().node.data_dir, folder.join("node-0"));
    }

    #[test]
    fn hosts_must_fit_the_nodes() {
        let two = hosts(&["10.0.0.1", "10.0.0.2"]);
        let refused = Layout::new(Path::new("/x"), 4, &two, None).unwrap_err().to_string();
        assert!(refused.contains("2 hosts for 4 nodes"), "{refused}");
        let relative = Layout::new(Path::new("/x"), 1, &[], Some(Path::new("data"))).unwrap_err();
        assert!(relative.to_string().contains("--data-dir data"), "{relative}");
        assert!("a/udp/1".parse::<Host>().is_err() && "".parse::<Host>().is_err());
    }
}
