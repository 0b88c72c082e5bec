//! The demo: from an empty Kubernetes to the README's ledger, with events, a witnessed bundle and a
//! verified backup. The leader is killed at the end. The demo can be repeated safely.

use crate::{
    api::API_PORT,
    figures::{milliseconds, percentile, seconds},
    gateway_client::GatewayClient,
    install::{Installation, SYSTEM},
    k8s::{
        Cluster, condition, delete_namespace, is_ready, kubectl, program, restarts,
        restricted_namespace, until,
    },
    process,
    progress::{Progress, title},
    readme, s3,
    settings::{Reach, Settings},
};
use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::{
    api::{apps::v1::StatefulSet, core::v1::Pod},
    jiff::Timestamp,
};
use kube::{Client, ResourceExt};
use serde_json::json;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

const NAMESPACE: &str = "creto-demo";
const CLUSTER: &str = "prod";
const EVENTS: usize = 20;
/// Where the demo leaves its files.
const DIRECTORY: &str = "target/demo";
const PASSPHRASE: &str = "six words only for this demo";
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

    std::fs::create_dir_all(DIRECTORY).with_context(|| format!("creating {DIRECTORY}"))?;

    title("The operator, by Helm (charts/creto-crds and charts/creto-operator)");
    let began = Instant::now();
    let installation = installation();
    let ((), bucket) =
        tokio::try_join!(installation.install(&settings, &client), start_s3(&settings, &client))?;
    println!("  installed into {SYSTEM} in {}", seconds(began.elapsed()));

    title("The README's manifest");
    let began = Instant::now();
    restricted_namespace(&client, NAMESPACE).await?;
    apply_manifest(&settings, &cluster, bucket).await?;
    wait_for_quorum(&settings, &cluster).await?;
    println!("  a quorum after {}", seconds(began.elapsed()));
    show(&settings, "creto").await?;
    if bucket.is_some() {
        save_recovery_file(&settings).await?;
    }
    cluster.whole(STUCK_AFTER).await?;

    let shipper = Shipper::connect(&settings, &cluster).await?;
    title(&format!(
        "{EVENTS} events to {}, with the token of the client shipper",
        shipper.client.url
    ));
    let mut latencies = shipper.write(EVENTS).await?;
    latencies.sort_by(f64::total_cmp);
    println!(
        "  all final; half of them within {}, the slowest in {}",
        milliseconds(percentile(&latencies, 50.0)),
        milliseconds(percentile(&latencies, 100.0))
    );
    shipper.write_without_token().await?;

    audit_trail(&settings).await?;
    if bucket.is_some() {
        back_up(&settings, &cluster).await?;
    }
    lose_the_leader(&settings, &cluster, &shipper).await?;
    drop(shipper);
    finish(&settings).await
}

/// Returns a file of the local Kubernetes, which is deleted with that cluster.
fn cluster_file(name: &str) -> Result<PathBuf> {
    let kubeconfig = std::env::var_os("KUBECONFIG").context("KUBECONFIG is not set")?;
    Ok(Path::new(&kubeconfig).with_file_name(name))
}

/// Returns the address of the S3 server. Only the pods of the local Kubernetes can reach one here.
async fn start_s3(settings: &Settings, client: &Client) -> Result<Option<SocketAddr>> {
    if settings.reach == Reach::Forward {
        return Ok(None);
    }
    let ip = s3::node_ip(client).await?;
    s3::ensure_running(&settings.s3, ip, &cluster_file("demo-bucket")?).await.map(Some)
}

async fn apply_manifest(
    settings: &Settings,
    cluster: &Cluster,
    bucket: Option<SocketAddr>,
) -> Result<()> {
    let directory = Path::new(DIRECTORY);
    if bucket.is_some() {
        readme::apply_credentials(settings, NAMESPACE, directory).await?;
    } else {
        println!("  without backups, because the demo's S3 server needs the local Kubernetes");
    }
    let manifest = readme::manifest(bucket)?;
    print_indented(&manifest);
    let file = directory.join("prod.yaml");
    print_indented(&readme::apply(settings, NAMESPACE, &file, &manifest).await?);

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
            && condition(&resource, "QuorumAvailable").is_some_and(|(status, _)| status == "True")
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

fn print_indented(text: &str) {
    for line in text.lines() {
        println!("{}", format!("  {line}").trim_end());
    }
}

/// Prints what `kubectl get` shows.
async fn show(settings: &Settings, kinds: &str) -> Result<()> {
    title(&format!("{} get {kinds} -n {NAMESPACE}", settings.kubectl_of_the_user()));
    print_indented(&kubectl(settings, &["get", kinds, "-n", NAMESPACE]).await?);
    Ok(())
}

async fn save_recovery_file(settings: &Settings) -> Result<()> {
    title(&format!("kubectl creto recovery-file {CLUSTER}: a new ledger takes no write before"));
    let file = format!("{DIRECTORY}/{CLUSTER}.recovery.age");
    let mut command = Command::new(&settings.plugin);
    command.args(["recovery-file", CLUSTER, "-n", NAMESPACE, "--force", "--file", &file]);
    print_indented(&program(command.env("CRETO_RECOVERY_PASSPHRASE", PASSPHRASE)).await?);
    println!("  its passphrase is '{PASSPHRASE}'");
    Ok(())
}

async fn back_up(settings: &Settings, cluster: &Cluster) -> Result<()> {
    title(&format!("A backup to the S3 server, by a Job of the CronJob {CLUSTER}-backup"));
    let began = Instant::now();
    let name = format!("demo-{}", Timestamp::now().as_second());
    cluster.back_up_by_cronjob(settings, &name, STUCK_AFTER).await?;
    println!("  encrypted, uploaded and verified in {}", seconds(began.elapsed()));
    print_indented(&kubectl(settings, &["get", "cretobackup", &name, "-n", NAMESPACE]).await?);
    Ok(())
}

/// The default client `shipper`. It goes through kubectl if Services cannot be reached.
struct Shipper {
    client: GatewayClient,
    _forward: Option<Child>,
}

impl Shipper {
    async fn connect(settings: &Settings, cluster: &Cluster) -> Result<Self> {
        let mut client = until(STUCK_AFTER, "the shipper's Secret", || async {
            GatewayClient::of(cluster, "shipper").await.map(Ok)
        })
        .await?;
        if settings.reach == Reach::Direct {
            return Ok(Self { client, _forward: None });
        }

        let service = format!("service/{CLUSTER}-api");
        let mut child = Command::new(&settings.kubectl)
            .args(["port-forward", "-n", NAMESPACE, &service, &format!(":{API_PORT}")])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting kubectl port-forward")?;
        // kubectl prints a line for each connection, so its output has to stay open.
        let output = child.stdout.as_mut().context("no output of kubectl port-forward")?;
        let line = tokio::time::timeout(STUCK_AFTER, BufReader::new(output).lines().next_line())
            .await
            .context("kubectl port-forward is silent")??
            .unwrap_or_default();
        let address = line.split_whitespace().find(|word| word.starts_with("127.0.0.1:"));
        let address = address.with_context(|| format!("kubectl port-forward said: {line}"))?;
        client.url = format!("https://{address}");
        Ok(Self { client, _forward: Some(child) })
    }

    /// Writes events one after the other. Returns their latencies in milliseconds.
    async fn write(&self, count: usize) -> Result<Vec<f64>> {
        let mut latencies = Vec::new();
        for number in 1..=count {
            let event = json!({ "user": "ada", "action": "login", "at": Timestamp::now() });
            let began = Instant::now();
            let id = until(STUCK_AFTER, "an event to become final", || async {
                self.client.write("audit", &event.to_string()).await.map(Ok)
            })
            .await?;
            let latency = began.elapsed().as_secs_f64() * 1000.0;
            println!("  {number:>3}  {id}  final after {:>9}", milliseconds(Some(latency)));
            latencies.push(latency);
        }
        Ok(latencies)
    }

    async fn write_without_token(&self) -> Result<()> {
        let server = self.client.server_with(None)?;
        let response =
            server.post("/v1/intake/audit", b"{}".to_vec(), 1 << 20, STUCK_AFTER).await?;
        ensure!(response.status == 401, "a write without a token got {}", response.status);
        println!("  without the token: {}", response.status);
        Ok(())
    }
}

/// View and leader that the status shows.
async fn leader(cluster: &Cluster) -> Result<(i64, String)> {
    let status = cluster.get().await?.status.unwrap_or_default();
    let leader = status.leader.context("the status names no leader")?;
    Ok((status.view.unwrap_or_default(), leader))
}

async fn lose_the_leader(settings: &Settings, cluster: &Cluster, shipper: &Shipper) -> Result<()> {
    let (view, victim) = leader(cluster).await?;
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
    let latencies =
        shipper.write(8).await.context("events did not become final without one of four nodes")?;
    println!(
        "  events still became final after the kill, the slowest in {}",
        milliseconds(latencies.into_iter().reduce(f64::max))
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
        let log = std::fs::read_to_string(cluster_file("audit.jsonl")?);
        // A cluster that an older commit started has logged nothing.
        if let Some(log) = log.ok().filter(|log| !log.is_empty()) {
            return Ok(("kube-apiserver's audit events", log));
        }
    }
    let events = kubectl(settings, &["get", "events", "-n", NAMESPACE, "--no-headers"]).await?;
    Ok(("this namespace's Kubernetes Events", events))
}

/// Stores audit events in the ledger while an auditor watches, and checks a bundle of them.
async fn audit_trail(settings: &Settings) -> Result<()> {
    let (source, events) = audit_events(settings).await?;
    title(&format!("An audit trail: {source} go in, a witnessed bundle comes out"));
    let directory = Path::new(DIRECTORY);
    let genesis = ["get", "configmap", &format!("{CLUSTER}-genesis"), "-n", NAMESPACE, "-o=yaml"];
    std::fs::write(directory.join("genesis.yaml"), kubectl(settings, &genesis).await?)?;
    std::fs::write(directory.join("events.txt"), events)?;
    let binaries = std::path::absolute(&settings.client_binary)?.with_file_name("");
    let inherited = std::env::var("PATH").context("PATH is not set")?;
    let path = format!("{}:{inherited}", binaries.display());
    let status = Command::new(std::path::absolute("scripts/demo/audit-trail")?)
        .args(["events.txt", "genesis.yaml", CLUSTER, NAMESPACE])
        .current_dir(directory)
        .envs([("PATH", path.as_str()), ("CRETO_HOME", "home")])
        .status()
        .await
        .context("running scripts/demo/audit-trail")?;
    ensure!(status.success(), "the bundle was not made, or is not witnessed");
    println!("  the files are in {}", directory.display());
    Ok(())
}

async fn finish(settings: &Settings) -> Result<()> {
    show(settings, "creto,pods").await?;
    title("Three things to try next, in make demo-shell");
    let connect = format!("kubectl creto connect {CLUSTER} -n {NAMESPACE} --client");
    println!("  1. Write an event of your own, and find it:");
    println!(
        "       echo '{{\"user\":\"bob\"}}' | {connect} shipper -- cretoai submit --lines --topic \
         audit -"
    );
    println!("       {connect} auditor -- cretoai search --topic audit --actor bob");
    println!(
        "  2. Take two of four nodes away, and see that nothing is called final and the status \
         names them:"
    );
    println!(
        "       kubectl delete pod -n {NAMESPACE} {CLUSTER}-2 {CLUSTER}-3 --wait=false; \
         kubectl get creto -n {NAMESPACE} -o wide -w"
    );
    println!("  3. Edit an object of the operator, and see it put back with an Event:");
    println!(
        "       kubectl label service -n {NAMESPACE} {CLUSTER}-api app.kubernetes.io/instance=mine \
         --overwrite"
    );
    println!("       kubectl describe creto -n {NAMESPACE} {CLUSTER}");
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
