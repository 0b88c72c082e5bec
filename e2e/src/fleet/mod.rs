//! The operator with hundreds of clusters at rest: what it writes, its memory and its processor,
//! and how soon it acts on a change.
//!
//! The rule: the operator, etcd, the API server and the controller of StatefulSets are the real
//! programs. Only what would need a host for each pod is not: pods get an address from us, and the
//! nodes behind them run nothing.

mod kubernetes;
mod nodes;

use crate::{
    figures::{bytes, milliseconds, percentile, seconds},
    k8s::{Cluster, condition, restricted_namespace, until},
    process::{self, Usage},
};
use anyhow::{Context, Result, ensure};
use cretoai_crds::CretoCluster;
use futures::{StreamExt, TryStreamExt, stream};
use kube::{Api, Client, api::ListParams};
use kubernetes::{Kubernetes, begin, get};
use nodes::Nodes;
use serde_json::json;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::process::{Child, Command};

/// The namespace of the operator's lease.
const OPERATOR: &str = "creto-system";
/// Clusters in a namespace.
const EACH: usize = 10;
/// CretoClusters that are made or changed at a time.
const AT_ONCE: usize = 4;
/// All chains are born within this time.
const BIRTH: Duration = Duration::from_secs(1_200);
/// After the last birth, the operator has nothing left to write within this time.
const QUIET: Duration = Duration::from_secs(180);
/// It has nothing left to write if it wrote nothing for so long.
const STILL: Duration = Duration::from_secs(10);
/// A change that was not seen within this time fails the run.
const CHANGED: Duration = Duration::from_secs(30);

/// The size of the fleet, and the programs.
#[derive(clap::Args, Clone, Debug)]
pub struct Arguments {
    /// Number of CretoClusters.
    #[arg(long, default_value_t = 500)]
    clusters: usize,
    /// Validators of each.
    #[arg(long, default_value_t = 4)]
    validators: usize,
    /// Seconds for which the operator is measured at rest.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Changes whose time is taken afterwards, each of another cluster.
    #[arg(long, default_value_t = 100)]
    changes: usize,
    /// The folder of Kubernetes' programs.
    #[arg(long)]
    programs: PathBuf,
    /// The operator's program.
    #[arg(long, default_value = "target/release/cretoai-operator")]
    operator: PathBuf,
    /// An empty folder for state and logs.
    #[arg(long)]
    folder: PathBuf,
}

/// Measures, and prints the figures.
///
/// # Errors
/// Something does not start, or does not come to rest.
pub async fn run(arguments: &Arguments) -> Result<()> {
    let (kubernetes, client) = Kubernetes::start(&arguments.programs, &arguments.folder).await?;
    let nodes = Nodes::new(&client, arguments.validators)?;
    tokio::select! {
        result = measure(arguments, &kubernetes, &client) => result,
        result = nodes.clone().start_pods() => result.context("starting pods"),
        result = nodes.clone().serve() => result.context("serving the nodes' control ports"),
        error = process::interrupted() => Err(error),
    }
}

async fn measure(arguments: &Arguments, kubernetes: &Kubernetes, client: &Client) -> Result<()> {
    kubernetes.kubectl(&["apply", "--server-side", "-f", "crds/yaml"]).await?;
    let established = ["wait", "--for=condition=Established", "crd", "--all", "--timeout=30s"];
    kubernetes.kubectl(&established).await?;
    restricted_namespace(client, OPERATOR).await?;
    let mut command = Command::new(&arguments.operator);
    // The second variable is that of its image.
    command.env("KUBECONFIG", kubernetes.kubeconfig()).env("MALLOC_ARENA_MAX", "1").args([
        "--node-image=localhost/cretoai-node:none",
        "--listen=127.0.0.1:8080",
        "--identity=fleet",
    ]);
    let mut operator = begin(&mut command, &arguments.folder, "operator")?;

    let clusters = fleet(client, arguments.clusters);
    let began = Instant::now();
    make(client, &clusters, arguments.validators).await?;
    println!("{} CretoClusters made in {}", clusters.len(), seconds(began.elapsed()));
    born(client, clusters.len()).await?;
    println!("all born and ready after {}", seconds(began.elapsed()));
    let last = quiet(client).await?;
    println!("nothing left to write {} later", seconds(last));

    let (before, busy) = (requests(client).await?, usage(&operator)?);
    tokio::time::sleep(Duration::from_secs(arguments.seconds)).await;
    let (after, rested) = (requests(client).await?, usage(&operator)?);
    println!("{}", at_rest(arguments, &before, &after, busy, rested));

    let chosen = clusters.iter().step_by((clusters.len() / arguments.changes.max(1)).max(1));
    let times = stream::iter(chosen.take(arguments.changes)).map(change).buffer_unordered(AT_ONCE);
    let mut times: Vec<f64> = times.try_collect().await?;
    times.sort_by(f64::total_cmp);
    println!(
        "{} changes of a spec, until the status answers: median {}, p99 {}, longest {}",
        times.len(),
        milliseconds(percentile(&times, 50.0)),
        milliseconds(percentile(&times, 99.0)),
        milliseconds(times.last().copied()),
    );
    println!("the operator's memory after them: {}", bytes(usage(&operator)?.resident));

    operator.kill().await?;
    operator = begin(&mut command, &arguments.folder, "operator-again")?;
    tokio::time::sleep(Duration::from_secs(arguments.seconds)).await;
    println!(
        "an operator that starts beside them uses at most {} of memory",
        bytes(usage(&operator)?.peak)
    );
    Ok(())
}

fn usage(operator: &Child) -> Result<Usage> {
    operator.id().and_then(process::usage).context("the operator ended; its log says why")
}

fn fleet(client: &Client, count: usize) -> Vec<Cluster> {
    let cluster = |number: usize| {
        Cluster::new(client, &format!("team-{}", number / EACH), &format!("chain-{number}"))
    };
    (0..count).map(cluster).collect()
}

async fn make(client: &Client, clusters: &[Cluster], validators: usize) -> Result<()> {
    for cluster in clusters.iter().step_by(EACH) {
        restricted_namespace(client, &cluster.namespace).await?;
    }
    // Nothing here starts the pods of a gateway.
    let api = json!({ "disabled": true });
    let spec = json!({ "replicas": validators, "storage": { "size": "1Gi" }, "api": api });
    let made = stream::iter(clusters).map(|cluster| cluster.apply(&spec));
    made.buffer_unordered(AT_ONCE).try_for_each(|_| async { Ok(()) }).await
}

/// Waits until all clusters are ready and the operator has nothing left to do.
async fn born(client: &Client, count: usize) -> Result<()> {
    let api: Api<CretoCluster> = Api::all(client.clone());
    let mut told = Instant::now();
    until(BIRTH, "all clusters to be born and ready", || {
        let tells = told.elapsed() > Duration::from_secs(15);
        if tells {
            told = Instant::now();
        }
        let api = api.clone();
        async move {
            // The next look is a moment away, and each lists everything.
            tokio::time::sleep(Duration::from_secs(2)).await;
            let clusters = api.list(&ListParams::default()).await?.items;
            let is = |one: &CretoCluster, kind: &str, wanted: &str| {
                condition(one, kind).is_some_and(|(status, _)| status == wanted)
            };
            let ready =
                |one: &&CretoCluster| is(one, "Ready", "True") && is(one, "Reconciling", "False");
            let (rest, others): (Vec<_>, Vec<_>) = clusters.iter().partition(ready);
            let one = others.first().and_then(|one| condition(one, "Ready"));
            let so = format!("{} of {count}; one of the others: {one:?}", rest.len());
            if tells {
                println!("  ready: {so}");
            }
            Ok(if rest.len() == count { Ok(()) } else { Err(so) })
        }
    })
    .await
}

/// Requests that the API server answered, by verb and resource.
pub type Requests = BTreeMap<(String, String), u64>;

async fn requests(client: &Client) -> Result<Requests> {
    Ok(counted(&get(client, "/metrics").await?))
}

/// Reads the request counts from the API server's metrics.
pub fn counted(metrics: &str) -> Requests {
    let mut found = Requests::new();
    for line in metrics.lines() {
        let series = line.strip_prefix("apiserver_request_total{");
        let Some((labels, value)) = series.and_then(|rest| rest.rsplit_once("} ")) else {
            continue;
        };
        let label = |name: &str| {
            let mut labels = labels.split("\",").filter_map(|label| label.split_once("=\""));
            let found = labels.find(|(key, _)| *key == name);
            found.map(|(_, value)| value.trim_end_matches('"').to_owned()).unwrap_or_default()
        };
        let count = value.parse::<f64>().unwrap_or_default() as u64;
        *found.entry((label("verb"), label("resource"))).or_default() += count;
    }
    found
}

/// The requests that were counted between `before` and `after`.
pub fn since(before: &Requests, after: &Requests) -> Requests {
    let more = |(key, count): (&(String, String), &u64)| {
        let new = count.saturating_sub(before.get(key).copied().unwrap_or_default());
        (new > 0).then(|| (key.clone(), new))
    };
    after.iter().filter_map(more).collect()
}

/// Those that change something that is stored. Leases are renewed by design.
pub fn writes(requests: &Requests) -> Vec<String> {
    let written = requests.iter().filter(|((verb, resource), _)| {
        !matches!(verb.as_str(), "GET" | "LIST" | "WATCH" | "CONNECT")
            && !matches!(resource.as_str(), "leases" | "tokenreviews" | "")
    });
    written.map(|((verb, resource), count)| format!("{count} {verb} of {resource}")).collect()
}

/// Waits until nobody writes any more. Returns the time that this took.
async fn quiet(client: &Client) -> Result<Duration> {
    let began = Instant::now();
    until(QUIET, "the operator to have nothing left to write", || async {
        let before = requests(client).await?;
        tokio::time::sleep(STILL).await;
        let written = writes(&since(&before, &requests(client).await?));
        Ok(if written.is_empty() { Ok(()) } else { Err(written.join(", ")) })
    })
    .await?;
    Ok(began.elapsed().saturating_sub(STILL))
}

fn at_rest(
    arguments: &Arguments,
    before: &Requests,
    after: &Requests,
    busy: Usage,
    rested: Usage,
) -> String {
    let asked = since(before, after);
    let written = writes(&asked);
    let written = if written.is_empty() { "none".to_owned() } else { written.join(", ") };
    let read = asked.iter().filter(|((verb, _), _)| verb == "GET" || verb == "LIST");
    let reads: u64 = read.map(|(_, count)| count).sum();
    let length = arguments.seconds.max(1) as f64;
    format!(
        "{} clusters of {} validators at rest for {length} s: writes other than leases: {written}; \
         {:.0} reads/s; the operator uses {:.1} % of a processor and {} of memory (at most {} \
         since its start)",
        arguments.clusters,
        arguments.validators,
        reads as f64 / length,
        (rested.cpu_seconds - busy.cpu_seconds) / length * 100.0,
        bytes(rested.resident),
        bytes(rested.peak),
    )
}

/// Changes a spec without any effect on pods, and returns the milliseconds until the operator says
/// in the status that it acted.
async fn change(cluster: &Cluster) -> Result<f64> {
    let began = Instant::now();
    let changed = cluster.change(&json!({ "paused": true })).await?;
    loop {
        let status = cluster.get().await?.status.unwrap_or_default();
        let took = began.elapsed();
        if status.observed_generation >= changed.metadata.generation {
            return Ok(took.as_secs_f64() * 1000.0);
        }
        ensure!(took < CHANGED, "{} shows no sign of a change of its spec", cluster.name);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
