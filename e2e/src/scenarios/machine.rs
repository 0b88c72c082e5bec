//! A validator on a machine outside of Kubernetes: a process beside the pods, set up as
//! docs/how-to/without-kubernetes.md says.

use super::{
    attacker::{Folder, genesis},
    check::awaited_leader,
    faults::keep_dead,
    lab::{Lab, small_spec},
};
use crate::{
    api::{API_PORT, Client},
    figures::seconds,
    k8s::{Cluster, program, until},
    load::random_payload,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_control::api::Role;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::process::{Child, Command};

const NAME: &str = "vm-1";
/// Pods start, or a node copies the chain, while the processors are busy with other things.
const LIMIT: Duration = Duration::from_secs(60);
const FINAL: Duration = Duration::from_secs(20);

/// The machine. Its node ends with this value, and its data with it.
struct Machine {
    program: PathBuf,
    node: Option<Child>,
    folder: Folder,
}

impl Machine {
    /// A machine that knows one pod of the cluster.
    fn new(lab: &Lab, cluster: &Cluster) -> Result<Self> {
        let folder = Folder::new()?;
        let Cluster { name, namespace, .. } = cluster;
        let pod = format!("{}.{name}-nodes.{namespace}.svc.cluster.local", cluster.pod(0));
        let text = format!(
            "[node]\nid = '{NAME}'\ndata_dir = {:?}\n\
             [network]\ndiscovery = 'members'\nbootstrap_peers = ['/dns/{pod}/udp/9001/quic']\n\
             [storage]\ncache_size_mb = 16\nwrite_buffer_mb = 8\n",
            folder.place("")
        );
        folder.write("node.toml", text.as_bytes())?;
        Ok(Self { program: lab.settings.node_binary.clone(), node: None, folder })
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).arg("--config").arg(self.folder.place("node.toml"));
        command
    }

    /// The entry of `spec.members.external` that the node's program prints.
    async fn entry(&self, cluster: &Cluster) -> Result<Value> {
        let chain = format!("{}/{}", cluster.namespace, cluster.name);
        let told = program(&mut self.command(&["keys", "prove", "--chain", &chain])).await?;
        let lines = told.lines().map(|line| line.trim_start_matches(['-', ' ']));
        let fields: BTreeMap<&str, &str> = lines.filter_map(|line| line.split_once(": ")).collect();
        Ok(json!(fields))
    }

    /// Starts the node, or starts it again.
    async fn start(&mut self) -> Result<()> {
        self.stop().await?;
        let log = File::create(self.folder.place("log"))?;
        let mut command = self.command(&["run", "--learner", "--anonymous"]);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        self.node = Some(command.spawn().context("starting the machine's node")?);
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        if let Some(mut node) = self.node.take() {
            node.kill().await?;
        }
        Ok(())
    }

    /// Waits until the node has this part in the chain.
    async fn becomes(&self, role: Role) -> Result<()> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, API_PORT));
        until(LIMIT, &format!("the role {role:?} of {NAME}"), || async {
            let status = Client::new(address).with_limit(Duration::from_secs(5)).status().await?;
            let told = format!("it is {:?}: {}", status.role, status.waiting_for);
            Ok(if status.role == role { Ok(()) } else { Err(told) })
        })
        .await
    }
}

/// The machine is the fourth validator beside three pods, leaves, and comes back.
pub async fn outside(lab: &mut Lab) -> Result<String> {
    let cluster = Cluster::new(&lab.client, &lab.cluster.namespace, "mixed");
    let mut machine = Machine::new(lab, &cluster)?;
    let played = play(&cluster, &mut machine).await;
    let log = fs::read_to_string(machine.folder.place("log")).unwrap_or_default();
    machine.stop().await?;
    let last = log.lines().next_back().unwrap_or_default();
    let told = played.with_context(|| format!("the last line of {NAME} is '{last}'"))?;
    cluster.delete().await?;
    Ok(told)
}

async fn play(cluster: &Cluster, machine: &mut Machine) -> Result<String> {
    let began = Instant::now();
    let first = machine.entry(cluster).await?;
    let spec = small_spec(&json!({ "replicas": 3, "members": { "external": [first] } }));
    cluster.apply(&spec).await?;
    let told = cluster.condition("QuorumAvailable", "True", 2 * LIMIT).await?;
    ensure!(told.contains(&format!("missing: {NAME}")), "the status does not miss it: {told}");
    machine.folder.write("genesis", &genesis(cluster).await?)?;
    machine.start().await?;
    machine.becomes(Role::Validator).await?;
    cluster.whole(LIMIT).await?;
    let joined = began.elapsed();
    let victim = decides_without_a_pod(cluster).await?;
    cluster.whole(LIMIT).await?;

    let began = Instant::now();
    cluster.change(&json!({ "members": { "external": [] } })).await?;
    cluster.whole(LIMIT).await.context("without the machine")?;
    submits(cluster, &cluster.pod(0)).await?;
    let left = began.elapsed();

    let began = Instant::now();
    machine.becomes(Role::Learner).await?;
    // The node makes its next key when it starts, before it answers anybody.
    machine.start().await?;
    machine.becomes(Role::Learner).await?;
    let next = machine.entry(cluster).await?;
    ensure!(next != first, "{NAME} has the key that left the chain");
    cluster.change(&json!({ "members": { "external": [next] } })).await?;
    machine.becomes(Role::Validator).await.context("with its next key")?;
    cluster.whole(LIMIT).await?;
    submits(cluster, &cluster.pod(0)).await?;
    Ok(format!(
        "3 pods and a process beside them are a chain of four after {}; a payload is final while \
         {victim} is dead; the machine has left {} after its entry, and is back with a new key {} \
         later",
        seconds(joined),
        seconds(left),
        seconds(began.elapsed())
    ))
}

/// A payload becomes final while one pod is dead. The other two are no quorum without the machine.
/// Returns the dead pod.
async fn decides_without_a_pod(cluster: &Cluster) -> Result<String> {
    let (_, leads) = awaited_leader(cluster).await?;
    let mut followers = (0..3).map(|ordinal| cluster.pod(ordinal)).filter(|pod| *pod != leads);
    let (Some(victim), Some(other)) = (followers.next(), followers.next()) else {
        bail!("{} has too few pods", cluster.name);
    };
    let uid = cluster.api::<Pod>().get(&victim).await?.uid().context("a pod without UID")?;
    let kills = Arc::new(AtomicU64::new(0));
    let submitted = async {
        until(FINAL, &format!("{victim} to be killed"), || async {
            let is_dead = kills.load(Ordering::Relaxed) > 0;
            Ok(if is_dead { Ok(()) } else { Err("its process is not seen from here".into()) })
        })
        .await?;
        submits(cluster, &other).await
    };
    tokio::select! {
        Err(error) = keep_dead(vec![uid], Arc::default(), Arc::clone(&kills)) => return Err(error),
        result = submitted => result?,
    }
    Ok(victim)
}

async fn submits(cluster: &Cluster, pod: &str) -> Result<()> {
    cluster.node(pod).await?.submit(random_payload(1_000), FINAL).await?;
    Ok(())
}
