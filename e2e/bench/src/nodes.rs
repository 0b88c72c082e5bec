//! The nodes' processes. They get their genesis as from the operator, and are ended by their ids in
//! any case.

mod cloning;
mod maintenance;

use anyhow::{Context, Result, bail};
use cretoai_client::api::NodeStatus;
use cretoai_control::{archive::ArchiveClient, client::ControlClient, keys::SecretKey};
use cretoai_e2e::api::{API_PORT, Client};
use cretoai_types::{AdminPolicy, Genesis, GenesisMember, Hash, Origin, SignedGenesis};
use std::{
    fmt::Write as _,
    fs::{self, File},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tokio::process::{Child, Command};

/// The usual number of nodes.
pub const COUNT: usize = 4;
/// The file with the signed genesis, below the folder of the nodes.
pub const GENESIS: &str = "genesis";
const CLUSTER_UID: &str = "bench";
const TIMEOUT: Duration = Duration::from_secs(120);
const CONTROL_PORT: u16 = 9000;
/// The port of the members' network.
pub const PEER_PORT: u16 = 9001;

/// The programs that run.
#[derive(Clone, Copy)]
pub struct Programs<'a> {
    /// The node.
    pub node: &'a Path,
    /// Another program for the last node, and the attacks that it makes.
    pub attacker: Option<(&'a Path, &'a str)>,
}

impl<'a> Programs<'a> {
    /// The same binary for all nodes.
    pub const fn honest(node: &'a Path) -> Self {
        Self { node, attacker: None }
    }
}

/// Deviations from the default configuration.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// Additional lines of the table `[consensus]`.
    pub consensus: String,
    /// Additional lines of the table `[storage]`.
    pub storage: String,
    /// The nodes whose peer traffic goes through the relay.
    pub relayed: Vec<usize>,
    /// Whether a new chain stays at protocol 1.
    pub protocol_1: bool,
}

/// How a new node caught up.
pub struct Joined {
    /// The time since it got the genesis.
    pub took: Duration,
    /// Its rate since it was first seen with a record. Not finite if it had caught up by then.
    pub records_per_second: f64,
}

/// The running nodes.
pub struct Nodes<'a> {
    setup: Setup,
    /// The nodes that were killed on purpose.
    killed: Vec<usize>,
    programs: Programs<'a>,
    admin: SecretKey,
    genesis: Option<SignedGenesis>,
    folder: PathBuf,
    children: Vec<Child>,
}

/// Each node has its own loopback address, and so the usual ports.
pub fn address(index: usize) -> IpAddr {
    Ipv4Addr::new(127, 0, 9, u8::try_from(index + 1).unwrap_or(1)).into()
}

/// The address at which the relay stands in for a node.
pub fn alias(index: usize) -> IpAddr {
    Ipv4Addr::new(127, 0, 11, u8::try_from(index + 1).unwrap_or(1)).into()
}

/// The control port of a node.
pub fn control(index: usize) -> SocketAddr {
    SocketAddr::new(address(index), CONTROL_PORT)
}

fn name(index: usize) -> String {
    format!("bench-{index}")
}

impl<'a> Nodes<'a> {
    /// Starts `count` of them with empty folders below `folder`, gives them a genesis, and waits
    /// until all are ready.
    ///
    /// # Errors
    /// A node does not come up; the sentence names its log.
    pub async fn start(programs: Programs<'a>, count: usize, folder: &Path) -> Result<Self> {
        Self::start_with(programs, Setup::default(), count, folder).await
    }

    /// As [`Self::start`], with another configuration.
    ///
    /// # Errors
    /// A node does not start.
    pub async fn start_with(
        programs: Programs<'a>,
        setup: Setup,
        count: usize,
        folder: &Path,
    ) -> Result<Self> {
        let mut nodes = Self::empty(programs, setup, count, folder)?;
        match nodes.give_birth(None).await {
            Ok(()) => Ok(nodes),
            Err(error) => nodes.end(Err(error)).await,
        }
    }

    /// Starts `count` of them with empty folders below `folder`. They wait for a genesis.
    ///
    /// # Errors
    /// The program does not start.
    pub fn without_chain(programs: Programs<'a>, count: usize, folder: &Path) -> Result<Self> {
        Self::empty(programs, Setup::default(), count, folder)
    }

    /// As [`Self::without_chain`], with another configuration.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn empty(
        programs: Programs<'a>,
        setup: Setup,
        count: usize,
        folder: &Path,
    ) -> Result<Self> {
        if folder.exists() {
            fs::remove_dir_all(folder).with_context(|| format!("emptying {}", folder.display()))?;
        }
        let admin = SecretKey::generate()?;
        let start = |index| start_one(programs, &setup, folder, (index, count), &admin);
        let children = (0..count).map(start).collect::<Result<Vec<_>>>()?;
        let folder = folder.to_owned();
        Ok(Self { setup, killed: Vec::new(), programs, admin, genesis: None, folder, children })
    }

    /// Does the operator's work: attests each node, signs a genesis that names them, hands it over,
    /// waits until all are ready, and raises the protocol version if they support it. The chain
    /// continues its `origin`, if it has one.
    ///
    /// # Errors
    /// A node does not come up; the sentence names its log.
    pub async fn give_birth(&mut self, origin: Option<Origin>) -> Result<()> {
        let admin = &self.admin;
        let client = ControlClient::new(admin)?;
        let mut members = Vec::new();
        for index in 0..self.children.len() {
            let nonce: [u8; 32] = rand::random();
            let control = control(index);
            let (key, attestation) = patiently(|| client.attest(control, &nonce, CLUSTER_UID))
                .await
                .with_context(|| self.log_of(index))?;
            if attestation.pod_name != name(index) || attestation.chain_id.is_some() {
                bail!(
                    "{control} is {} with chain {:?}: another process listens there; end it and \
                     try again",
                    attestation.pod_name,
                    attestation.chain_id
                );
            }
            members.push(GenesisMember {
                name: name(index),
                key,
                proof: attestation.possession_signature()?,
            });
        }
        let created_ms = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
        let keys: Vec<_> = members.iter().map(|member| member.key.clone()).collect();
        let admins = AdminPolicy::one(admin.public_key().clone());
        let mut genesis = Genesis::new(CLUSTER_UID, admins, members, created_ms);
        genesis.origin = origin;
        let signed = SignedGenesis::sign(genesis, &[admin]);
        fs::write(self.folder.join(GENESIS), signed.encode()).context("writing the genesis")?;
        for (index, key) in keys.iter().enumerate() {
            patiently(|| client.put_genesis(control(index), key, &signed))
                .await
                .with_context(|| self.log_of(index))?;
        }
        self.ready().await?;
        self.genesis = Some(signed);
        if self.setup.protocol_1 { Ok(()) } else { self.raise_protocol().await }
    }

    /// Waits until all of them are ready and connected to each other.
    pub async fn ready(&self) -> Result<()> {
        for index in 0..self.children.len() {
            let connected = || async {
                if let Some(peer) = ready(index).await?.peers.iter().find(|peer| !peer.connected) {
                    bail!("{} is not connected to {}", name(index), peer.name);
                }
                Ok(())
            };
            patiently(connected).await.with_context(|| self.log_of(index))?;
        }
        Ok(())
    }

    /// The index of the leader, according to the first node.
    ///
    /// # Errors
    /// That node does not respond, or names no leader.
    pub async fn leader(&self) -> Result<usize> {
        let leader = status(0).await?.leader;
        (0..self.children.len()).find(|index| Some(name(*index)) == leader).context("no leader")
    }

    /// Kills one of them. [`Self::restart`] starts it again.
    ///
    /// # Errors
    /// There is no such node.
    pub async fn kill(&mut self, index: usize) -> Result<()> {
        let Some(child) = self.children.get_mut(index) else { bail!("no node {index}") };
        child.kill().await?;
        self.killed.push(index);
        Ok(())
    }

    /// The id of their chain.
    ///
    /// # Errors
    /// They have none yet.
    pub fn chain_id(&self) -> Result<Hash> {
        let genesis = self.genesis.as_ref().context("the nodes have no chain")?;
        Ok(genesis.genesis.chain_id())
    }

    /// The fingerprint of their control key.
    pub fn control_key(&self) -> Hash {
        self.admin.public_key().fingerprint()
    }

    /// The archive of one of them, for the holder of the control key.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn archive(&self, index: usize) -> Result<ArchiveClient> {
        let client = ControlClient::new(&self.admin)?;
        let identified = patiently(|| client.identify(control(index))).await;
        let (key, _) = identified.with_context(|| self.log_of(index))?;
        Ok(ArchiveClient::new(self.admin.clone(), control(index), key.fingerprint()))
    }

    fn log_of(&self, index: usize) -> String {
        format!(
            "{} does not come up; see {}",
            name(index),
            self.folder.join(name(index)).join("log").display()
        )
    }

    /// The addresses for clients.
    pub fn api_addresses(&self) -> Vec<SocketAddr> {
        self.addresses(API_PORT)
    }

    /// The addresses of a port.
    pub fn addresses(&self, port: u16) -> Vec<SocketAddr> {
        (0..self.children.len()).map(|index| SocketAddr::new(address(index), port)).collect()
    }

    /// Their names as validators.
    pub fn names(&self) -> impl Iterator<Item = String> {
        (0..self.children.len()).map(name)
    }

    /// The folder with all of their data.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The folder of one of them.
    pub fn folder_of(&self, index: usize) -> PathBuf {
        self.folder.join(name(index))
    }

    /// Kills one of them and starts it again. Returns how long it took from its start until it had
    /// caught up.
    ///
    /// # Errors
    /// The node does not come up.
    pub async fn restart(&mut self, index: usize) -> Result<Duration> {
        let count = self.children.len();
        let Some(child) = self.children.get_mut(index) else { bail!("no node {index}") };
        child.kill().await?;
        self.killed.retain(|killed| *killed != index);
        *child = start_one(self.programs, &self.setup, &self.folder, (index, count), &self.admin)?;
        let began = Instant::now();
        patiently(|| ready(index)).await.with_context(|| self.log_of(index))?;
        Ok(began.elapsed())
    }

    /// Kills the first of them for good.
    ///
    /// # Errors
    /// The system did not end it.
    pub async fn lose_first(&mut self) -> Result<()> {
        Ok(self.children.remove(0).kill().await?)
    }

    /// Starts an empty node that follows the chain, and ends it. It has caught up once
    /// it is at most 100 ms behind.
    ///
    /// # Errors
    /// The node does not come up.
    pub async fn join(&self) -> Result<Joined> {
        let genesis = self.genesis.as_ref().context("the nodes have no chain")?;
        let new = self.children.len();
        fs::remove_dir_all(self.folder_of(new)).unwrap_or_default();
        let mut learner =
            start_one(self.programs, &self.setup, &self.folder, (new, new), &self.admin)?;
        let client = ControlClient::new(&self.admin)?;
        let identified = patiently(|| client.identify(control(new))).await;
        let (key, _) = identified.with_context(|| self.log_of(new))?;
        let keys = [key];
        for (index, member) in genesis.genesis.members.iter().enumerate() {
            client.admit_learners(control(index), &member.key, &keys).await?;
        }
        let [key] = &keys;
        let began = Instant::now();
        client.put_genesis_to_learner(control(new), key, genesis).await?;
        let mut first = None;
        loop {
            let newest = patiently(|| status(0)).await?.sequence;
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_millis(10)).await;
                let sequence = status(new).await.map_or(0, |status| status.sequence);
                if sequence == 0 && newest > 0 {
                    continue;
                }
                let took = began.elapsed();
                let (since, from) = *first.get_or_insert((took, sequence));
                if sequence >= newest {
                    learner.kill().await?;
                    let seconds = (took - since).as_secs_f64();
                    let records_per_second = (sequence - from) as f64 / seconds;
                    return Ok(Joined { took, records_per_second });
                }
            }
        }
    }

    /// Waits until all of them have executed the same decisions.
    ///
    /// # Errors
    /// They do not come together.
    pub async fn settle(&self) -> Result<()> {
        let alike = || async {
            let mut reached = Vec::new();
            for index in 0..self.children.len() {
                reached.push(status(index).await?.sequence);
            }
            if reached.iter().any(|sequence| Some(sequence) != reached.first()) {
                bail!("the nodes have executed up to the sequences {reached:?}");
            }
            anyhow::Ok(())
        };
        patiently(alike).await
    }

    /// Their process ids.
    pub fn pids(&self) -> impl Iterator<Item = u32> {
        self.children.iter().filter_map(Child::id)
    }

    /// Ends them, and passes on what was measured.
    ///
    /// # Errors
    /// Nothing was measured, or a node had ended by itself.
    pub async fn end<T>(&mut self, measured: Result<T>) -> Result<T> {
        let complaint = self.dead();
        for child in &mut self.children {
            if let Err(error) = child.kill().await {
                eprintln!("a node could not be ended: {error}");
            }
        }
        match (measured, complaint) {
            (measured, None) => measured,
            (Ok(_), Some(complaint)) => bail!("{complaint}"),
            (Err(error), Some(complaint)) => Err(error.context(complaint)),
        }
    }

    /// A node that ended by itself, if there is one.
    fn dead(&mut self) -> Option<String> {
        let (folder, killed) = (&self.folder, &self.killed);
        self.children.iter_mut().enumerate().find_map(|(index, child)| {
            let status = child.try_wait().ok()?.filter(|_| !killed.contains(&index))?;
            let log = folder.join(name(index)).join("log");
            let text = fs::read_to_string(&log).unwrap_or_default();
            let tail: Vec<&str> = text.lines().rev().take(5).collect();
            let tail: Vec<&str> = tail.into_iter().rev().collect();
            Some(format!(
                "{} ended with {status}; the end of {} is:\n{}",
                name(index),
                log.display(),
                tail.join("\n")
            ))
        })
    }
}

fn start_one(
    programs: Programs<'_>,
    setup: &Setup,
    folder: &Path,
    (index, count): (usize, usize),
    admin: &SecretKey,
) -> Result<Child> {
    let attacker = programs.attacker.filter(|_| index == COUNT - 1);
    let (binary, attacks) = attacker.unwrap_or((programs.node, ""));
    let home = folder.join(name(index));
    fs::create_dir_all(&home).with_context(|| format!("making {}", home.display()))?;
    let home = home.canonicalize()?;
    let config = home.join("node.toml");
    fs::write(&config, node_toml(setup, &home, index, count))
        .with_context(|| format!("writing {}", config.display()))?;
    let log = File::create(home.join("log"))?;
    Command::new(binary)
        .args(["run", "--stop-grace-ms=0", "--config"])
        .arg(&config)
        .env("POD_NAME", name(index))
        .env("POD_UID", format!("bench-uid-{index}"))
        .env("POD_NAMESPACE", "bench")
        .env("CRETO_CLUSTER_UID", CLUSTER_UID)
        .env("CRETO_CONTROL_KEY", admin.public_key().fingerprint().to_string())
        .env_remove("CRETO_TOKEN_PATH")
        .env("CRETO_BYZANTINE", attacks)
        .stdin(Stdio::null())
        .stderr(log.try_clone()?)
        .stdout(log)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("starting {}; build it with: make build", binary.display()))
}

fn node_toml(setup: &Setup, home: &Path, index: usize, count: usize) -> String {
    let mut peers = String::new();
    for peer in 0..count {
        let is_relayed = [index, peer].iter().any(|end| setup.relayed.contains(end));
        let ip = if is_relayed && peer != index { alias(peer) } else { address(peer) };
        // Writing to a String does not fail.
        write!(peers, "\"/ip4/{ip}/udp/{PEER_PORT}/quic\", ").unwrap_or_default();
    }
    // The node of `Nodes::join` measures a replay, so it must take no snapshot.
    let max_replay = if index == count { 1_000_000_000 } else { 0 };
    format!(
        r#"[node]
id = "{name}"
data_dir = "{home}"
log_level = "info"

[consensus]
algorithm = "bft"
quorum_threshold = 0.67
finality_timeout_ms = 500
max_pending_vertices = 10000
{consensus}

[network]
listen_addr = "{address}:{CONTROL_PORT}"
quic_port = {PEER_PORT}
bootstrap_peers = [{peers}]

[storage]
backend = "rocksdb"
path = "{home}/db"
{storage}
cache_size_mb = 128
write_buffer_mb = 64
max_replay = {max_replay}

[crypto]
signature_algorithm = "ml-dsa-87"
hash_algorithm = "blake3"
key_path = "{home}/keys"

[metrics]
enabled = true
port = 9090
endpoint = "/metrics"
"#,
        consensus = setup.consensus,
        storage = setup.storage,
        name = name(index),
        home = home.display(),
        address = address(index),
    )
}

/// The status of a node.
pub async fn status(index: usize) -> Result<NodeStatus> {
    Client::new(SocketAddr::new(address(index), API_PORT))
        .with_limit(Duration::from_secs(5))
        .status()
        .await
}

async fn ready(index: usize) -> Result<NodeStatus> {
    let status = status(index).await?;
    if !status.ready {
        bail!("{} is not ready: {}", status.name, status.waiting_for);
    }
    Ok(status)
}

/// Tries for two minutes: a busy machine may take so long to open a large store.
pub async fn patiently<T, E, F: Future<Output = Result<T, E>>>(
    mut attempt: impl FnMut() -> F,
) -> Result<T>
where
    anyhow::Error: From<E>,
{
    let end = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= end => return Err(error.into()),
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}
