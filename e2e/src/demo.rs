//! The demo: from an empty Kubernetes to final payloads. The leader is killed on the way. The demo
//! can be repeated safely.

use crate::{
    api::{API_PORT, submit_to_any},
    figures::{milliseconds, percentile, seconds},
    install::{Installation, SYSTEM},
    k8s::{
        Cluster, condition, delete_namespace, is_ready, kubectl, restarts, restricted_namespace,
        until,
    },
    load::random_payload,
    process,
    progress::{Progress, title},
    settings::{Reach, Settings},
};
use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::{Client, ResourceExt};
use serde_json::json;
use std::{
    net::SocketAddr,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

const NAMESPACE: &str = "creto-demo";
const CLUSTER: &str = "prod";
const PAYLOADS: usize = 20;
/// How long one attempt waits for a payload. It is the payload's validity.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the demo waits for any step. It reports times and judges none, so this limit only ends
/// a demo that is stuck, and is far above what a busy machine needs.
const STUCK_AFTER: Duration = Duration::from_secs(600);

fn installation() -> Installation {
    Installation { release: "creto".into(), namespace: SYSTEM.into(), watches: None }
}

/// Runs the demo, and leaves the cluster running.
///
/// # Errors
/// A part did not come up. The sentence names the place to look at.
pub async fn up() -> Result<()> {
    let settings = Settings::from_environment()?;
    let client = Client::try_default()
        .await
        .context("cannot find the API server; is KUBECONFIG set? make demo sets it")?;
    let cluster = Cluster::new(&client, NAMESPACE, CLUSTER);

    title("The operator, by Helm (charts/creto-crds and charts/creto-operator)");
    let began = Instant::now();
    installation().install(&settings, &client).await?;
    println!("  installed into {SYSTEM} in {}", seconds(began.elapsed()));

    title("Four validators (config/samples/cretocluster.yaml)");
    let began = Instant::now();
    restricted_namespace(&client, NAMESPACE).await?;
    apply_sample(&settings, &cluster).await?;
    wait_for_quorum(&settings, &cluster).await?;
    let message = cluster.condition("QuorumAvailable", "True", STUCK_AFTER).await?;
    println!("  a quorum after {}: {message}", seconds(began.elapsed()));

    let (_, leader) = leader(&cluster).await?;
    let survivor = (0..4)
        .map(|ordinal| cluster.pod(ordinal))
        .find(|pod| *pod != leader)
        .context("no follower")?;
    let door = Door::open(&settings, &cluster, &survivor).await?;
    title(&format!("{PAYLOADS} payloads through {}", door.name));
    let mut before = submit(&door, PAYLOADS, |_| {}).await?;
    before.sort_by(f64::total_cmp);
    println!(
        "  all final; half of them within {}, the slowest in {}",
        milliseconds(percentile(&before, 50.0)),
        milliseconds(percentile(&before, 100.0))
    );

    audit_trail(&settings, &door).await?;
    lose_the_leader(&settings, &cluster, &door, &survivor).await?;
    drop(door);
    finish(&settings).await
}

async fn apply_sample(settings: &Settings, cluster: &Cluster) -> Result<()> {
    let sample = settings.samples.join("cretocluster.yaml");
    let told =
        kubectl(settings, &["apply", "-n", NAMESPACE, "-f", &sample.to_string_lossy()]).await?;
    println!("  {}", told.trim());
    // A cluster keeps the image that it began with. After a new build the demo should show the new
    // one.
    let wanted = settings.node_image.name();
    let running = cluster.api::<StatefulSet>().get_opt(CLUSTER).await?.and_then(|set| {
        let spec = set.spec?.template.spec?;
        spec.containers.into_iter().next()?.image
    });
    if running.is_some_and(|running| running != wanted) {
        println!("  the cluster is here already with another image; switching it to {wanted}");
        cluster.change(&json!({ "image": wanted })).await?;
    }
    Ok(())
}

/// Shows how the cluster gets its pods, identities, genesis and quorum.
async fn wait_for_quorum(settings: &Settings, cluster: &Cluster) -> Result<()> {
    let began = Instant::now();
    let mut progress = Progress::new();
    loop {
        let resource = cluster.get().await?;
        let pods = cluster.pods().await?;
        let status = resource.status.clone().unwrap_or_default();
        let running = pods
            .iter()
            .filter(|pod| {
                pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running")
            })
            .count();
        let attested =
            status.members.iter().filter(|member| member.key_fingerprint.is_some()).count();
        let quorum = status.quorum.clone().unwrap_or_default();
        let ready = pods.iter().filter(|pod| is_ready(pod)).count();
        let replicas = resource.spec.replicas;
        progress.tell(&format!(
            "pods {running}/{replicas}, attested {attested}/{replicas}, genesis {}, voting {} \
             (needs {}), ready {ready}/{replicas}",
            if status.bootstrapped { "signed" } else { "-" },
            quorum.participating,
            quorum.required,
        ));
        let settled = resource.metadata.generation == status.observed_generation;
        if settled
            && i32::try_from(ready).unwrap_or_default() == replicas
            && condition(&resource, "Ready").is_some_and(|(status, _)| status == "True")
        {
            progress.done();
            return Ok(());
        }
        if began.elapsed() > STUCK_AFTER {
            progress.done();
            let told = status.summary.map(|summary| summary.status).unwrap_or_default();
            let kubectl = settings.kubectl_of_the_user();
            bail!(
                "not ready after {} s: {told}\n  look at:  {kubectl} describe creto,pods -n \
                 {NAMESPACE}\n            {kubectl} logs deployment/creto-operator -n \
                 {SYSTEM}\n            {kubectl} logs {CLUSTER}-0 -n {NAMESPACE}",
                STUCK_AFTER.as_secs()
            );
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// The way to the Service, or to one pod by kubectl if Services cannot be reached.
struct Door {
    name: String,
    address: SocketAddr,
    _forward: Option<Child>,
}

impl Door {
    async fn open(settings: &Settings, cluster: &Cluster, pod: &str) -> Result<Self> {
        if settings.reach == Reach::Direct {
            let address = cluster.service_address().await?;
            return Ok(Self {
                name: format!("Service {CLUSTER}-api ({address})"),
                address,
                _forward: None,
            });
        }
        let mut child = Command::new(&settings.kubectl)
            .args(["port-forward", "-n", NAMESPACE, &format!("pod/{pod}"), &format!(":{API_PORT}")])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting kubectl port-forward")?;
        let mut lines =
            BufReader::new(child.stdout.take().context("no output of kubectl port-forward")?)
                .lines();
        let line = tokio::time::timeout(Duration::from_secs(20), lines.next_line())
            .await
            .context("kubectl port-forward is silent")??
            .unwrap_or_default();
        let port = line
            .split("127.0.0.1:")
            .nth(1)
            .and_then(|rest| rest.split_whitespace().next()?.parse::<u16>().ok());
        let address = SocketAddr::from((
            [127, 0, 0, 1],
            port.with_context(|| format!("kubectl port-forward said: {line}"))?,
        ));
        Ok(Self {
            name: format!("kubectl port-forward to pod {pod}"),
            address,
            _forward: Some(child),
        })
    }
}

/// Submits payloads one after the other, on a new connection each, so that the Service spreads
/// them. Returns milliseconds.
async fn submit(door: &Door, count: usize, mut told: impl FnMut(f64)) -> Result<Vec<f64>> {
    let mut latencies = Vec::new();
    for number in 1..=count {
        let data = random_payload(4096);
        let size = data.len();
        let began = Instant::now();
        // The Service may still lead to a pod that has just gone.
        let receipt = until(STUCK_AFTER, "a payload to become final", || async {
            submit_to_any(door.address, &data, ATTEMPT_TIMEOUT).await.map(Ok)
        })
        .await?;
        let latency = began.elapsed().as_secs_f64() * 1000.0;
        println!(
            "  {number:>3}  {}  {size:>5} B  final at sequence {:>5}  {:>9}",
            receipt.id,
            receipt.sequence.unwrap_or_default(),
            milliseconds(Some(latency))
        );
        told(latency);
        latencies.push(latency);
    }
    Ok(latencies)
}

/// View and leader that the status shows.
async fn leader(cluster: &Cluster) -> Result<(i64, String)> {
    let status = cluster.get().await?.status.unwrap_or_default();
    let leader = status.leader.context("the status names no leader")?;
    Ok((status.view.unwrap_or_default(), leader))
}

async fn lose_the_leader(
    settings: &Settings,
    cluster: &Cluster,
    door: &Door,
    survivor: &str,
) -> Result<()> {
    let (view, victim) = leader(cluster).await?;
    // If ports are forwarded through one pod, that pod has to stay. It seldom leads by now.
    if settings.reach == Reach::Forward && victim == survivor {
        println!("  {victim} leads by now, and the payloads go through it: its pod is left alone");
        return Ok(());
    }
    title(&format!("The leader is killed: {victim}, which leads view {view}"));
    let before = cluster.api::<Pod>().get(&victim).await?;
    // A pod that is deleted serves for a while and hands its lead over. A killed process does not.
    let processes = process::of_pod(&before.uid().unwrap_or_default(), "cretoai-node");
    let began = Instant::now();
    for process in &processes {
        process::kill(*process).await?;
    }
    if processes.is_empty() {
        println!("  its process is not seen from here: its pod is deleted by force");
        let delete = ["delete", "pod", "-n", NAMESPACE, &victim, "--force", "--wait=false"];
        kubectl(settings, &[&delete[..], &["--grace-period=0"]].concat()).await?;
    }
    let mut slowest = 0.0_f64;
    submit(door, 8, |latency| slowest = slowest.max(latency))
        .await
        .context("payloads did not become final without one of four nodes")?;
    println!(
        "  payloads still became final after the kill, the slowest in {}",
        milliseconds(Some(slowest))
    );
    if !processes.is_empty() {
        let (view, heir) = until(STUCK_AFTER, "the status to name another leader", || async {
            let (view, leader) = leader(cluster).await?;
            // Timeouts grow where leaders are lost soon after each other, as in repeated demos.
            Ok(if leader == victim && began.elapsed() < Duration::from_secs(10) {
                Err(format!("it names {leader}"))
            } else {
                Ok((view, leader))
            })
        })
        .await?;
        if heir == victim {
            println!("  {victim} was back before the others gave it up, and leads view {view}");
        } else {
            println!("  {heir} leads view {view}");
        }
    }
    let mut progress = Progress::new();
    loop {
        let pod = cluster.api::<Pod>().get_opt(&victim).await?;
        let back = pod.as_ref().is_some_and(|pod| {
            let again = pod.uid() != before.uid() || restarts(pod) > restarts(&before);
            again && is_ready(pod)
        });
        let participating = cluster
            .get()
            .await?
            .status
            .and_then(|status| status.quorum)
            .map_or(0, |quorum| quorum.participating);
        progress.tell(&format!(
            "{victim} {}, {participating} of 4 validators are participating",
            if back { "is back" } else { "is on its way back" }
        ));
        if back && participating == 4 {
            break;
        }
        if began.elapsed() > STUCK_AFTER {
            bail!(
                "{victim} is not back after {} s; look at: {} describe pod {victim} -n \
                 {NAMESPACE}",
                STUCK_AFTER.as_secs(),
                settings.kubectl_of_the_user()
            );
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    progress.done();
    println!(
        "  {victim} is back with its identity and has caught up, {} after it was killed",
        seconds(began.elapsed())
    );
    Ok(())
}

/// A description of the demo's audit events, and one event on each line. Only the local cluster's
/// audit log is within reach.
async fn audit_events(settings: &Settings) -> Result<(&'static str, String)> {
    if matches!(settings.reach, Reach::Direct) {
        let kubeconfig = std::env::var_os("KUBECONFIG").context("KUBECONFIG is not set")?;
        let log = std::fs::read_to_string(Path::new(&kubeconfig).with_file_name("audit.jsonl"));
        // A cluster that an older commit started has logged nothing.
        if let Some(log) = log.ok().filter(|log| !log.is_empty()) {
            return Ok(("kube-apiserver's audit events", log));
        }
    }
    let events = kubectl(settings, &["get", "events", "-n", NAMESPACE, "--no-headers"]).await?;
    Ok(("this namespace's Kubernetes Events", events))
}

/// Stores audit events in the ledger, and verifies an extract of them.
async fn audit_trail(settings: &Settings, door: &Door) -> Result<()> {
    let (source, events) = audit_events(settings).await?;
    title(&format!("An audit trail: {source} go in, a verified extract comes out"));
    let directory = Path::new("target/demo");
    std::fs::create_dir_all(directory).context("creating target/demo")?;
    let genesis = ["get", "configmap", &format!("{CLUSTER}-genesis"), "-n", NAMESPACE, "-o=yaml"];
    std::fs::write(directory.join("genesis.yaml"), kubectl(settings, &genesis).await?)?;
    std::fs::write(directory.join("events.txt"), events)?;
    let binaries = std::path::absolute(&settings.client_binary)?.with_file_name("");
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap_or_default());
    let status = Command::new(std::path::absolute("scripts/demo/audit-trail")?)
        .args(["events.txt", "genesis.yaml"])
        .current_dir(directory)
        .envs([("PATH", path.as_str()), ("CRETO_HOME", "home")])
        .env("CRETO_SERVER", format!("http://{}", door.address))
        .status()
        .await
        .context("running scripts/demo/audit-trail")?;
    ensure!(status.success(), "the extract was not made or did not verify");
    println!("  the files are in {}", directory.display());
    Ok(())
}

async fn finish(settings: &Settings) -> Result<()> {
    let user = settings.kubectl_of_the_user();
    title(&format!("{user} get creto,pods -n {NAMESPACE}"));
    for line in kubectl(settings, &["get", "creto,pods", "-n", NAMESPACE]).await?.lines() {
        println!("{}", format!("  {line}").trim_end());
    }
    title("Three things to try next");
    let forward = match settings.reach {
        Reach::Direct => format!(
            "e2e/kubernetes/cluster forward 8080 {CLUSTER}-api.{NAMESPACE}.svc.cluster.local:8080 &"
        ),
        Reach::Forward => {
            format!("kubectl port-forward -n {NAMESPACE} service/{CLUSTER}-api 8080:8080 &")
        }
    };
    println!("  1. Submit a payload of your own, and read it back by the id in the response:");
    println!("       {forward}");
    println!(
        "       curl -s -H 'Content-Type: application/octet-stream' --data-binary 'hello' \
         http://127.0.0.1:8080/v1/payloads"
    );
    println!("       curl -s http://127.0.0.1:8080/v1/payloads/ID");
    println!(
        "  2. Take two of four nodes away, and see that nothing is called final and the status \
         names them:"
    );
    println!(
        "       {user} delete pod -n {NAMESPACE} {CLUSTER}-2 {CLUSTER}-3 --wait=false; {user} get \
         creto -n {NAMESPACE} -o wide -w"
    );
    println!("  3. Edit an object of the operator, and see it put back with an Event:");
    println!(
        "       {user} label service -n {NAMESPACE} {CLUSTER}-api app.kubernetes.io/instance=mine \
         --overwrite"
    );
    println!("       {user} describe creto -n {NAMESPACE} {CLUSTER}");
    Ok(())
}

/// Removes everything that the demo made, with its data.
///
/// # Errors
/// A part does not go.
pub async fn down() -> Result<()> {
    let settings = Settings::from_environment()?;
    let client = Client::try_default()
        .await
        .context("cannot find the API server; is KUBECONFIG set? make demo-down sets it")?;
    let cluster = Cluster::new(&client, NAMESPACE, CLUSTER);
    if let Err(error) = cluster.delete().await {
        println!("the CretoCluster was not deleted first: {error:#}");
    }
    delete_namespace(&client, NAMESPACE, Duration::from_secs(120)).await?;
    installation().uninstall(&settings).await?;
    println!(
        "the demo is gone, with its data; the definitions stay: helm uninstall creto-crds -n \
         {SYSTEM} leaves them too, by design"
    );
    Ok(())
}
