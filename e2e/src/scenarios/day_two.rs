//! Everyday changes of a cluster while clients write at a steady rate: new keys for all, more and
//! fewer validators, a lost volume, and a rolling upgrade.
//!
//! The rule: no write fails, and none is lost. A write has failed if it is not final `PATIENCE`
//! after it was due, although its client tried again by the rule that all clients share. It is lost
//! if a node called it final and the chain's records do not hold it.

use super::{
    check::{agree, all_hold, awaited_leader, fingerprints},
    lab::{Known, Lab},
    members::volume_lost,
    operator::killed_meanwhile,
    plugin::creto,
    traffic::longest_gap,
};
use crate::{
    figures::{due, milliseconds, percentile, seconds, table},
    k8s::{Cluster, condition, restricted_namespace, until},
    process,
    settings::{Image, Reach, Settings},
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use cretoai_client::{
    Credentials, Naming, Rule, Server,
    api::{
        Batch, BatchAnswer, BatchAnswers, BatchedPayload, OutcomeWord, PayloadStatus, Problem,
        RecordPage,
    },
    race,
};
use cretoai_control::api::encode_base64;
use cretoai_types::Hash;
use hyper::{Request, header::CONTENT_TYPE};
use rand::{Rng, rngs::SmallRng};
use serde_json::json;
use std::{
    collections::HashSet,
    convert::Infallible,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, task::JoinHandle};

/// How long after its due time a write may become final.
const PATIENCE: Duration = Duration::from_secs(15);
/// The rule of retrying that all clients share, for the one address of the Service.
const RULE: Rule = Rule { again: Duration::from_millis(500), longer: Duration::ZERO, servers: 1 };
/// How long a node may take for an answer. It is asked to give one after three seconds.
const ANSWER: Duration = Duration::from_secs(4);
/// Requests on their way at a time, at most. Others wait, and their latency counts.
const WRITERS: usize = 128;
/// A writer makes new connections after so many requests, so that the Service spreads them anew.
const KEPT: usize = 10;
/// Bytes of a payload.
const SIZE: usize = 512;
/// One write in so many is read back from all nodes at the end.
const READ_BACK: u64 = 1_000;
/// How long the chain is measured before and after each change.
pub const QUIET: Duration = Duration::from_secs(10);
/// Connections open and caches fill.
const WARM_UP: Duration = Duration::from_secs(5);
/// The time after which a change has failed. The operator gives a single pod half of it, and most
/// changes wait for several pods.
const CHANGED: Duration = Duration::from_secs(1_200);
/// How long the nodes may take after the load until they are at one sequence.
const CAUGHT_UP: Duration = Duration::from_secs(300);
/// The time after which the whole run has failed.
const RUN: Duration = Duration::from_secs(5_400);
/// How often the progress is told.
const TELL: Duration = Duration::from_secs(30);

/// A change, or several that belong together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// All validators get new keys. This comes first, so that the nodes which join later find none
    /// of the keys in their genesis.
    Keys,
    /// Seven validators, and four again.
    Scale,
    /// The volume of a follower is deleted with its pod.
    Volume,
    /// All pods are made anew from another template, which asks for other resources.
    Upgrade,
    /// The chain begins with the image of an older release, which `CRETO_OLD_NODE_IMAGE` names. All
    /// pods get the present one, go back to the old one, and get the present one again.
    Release,
}

/// The changes that need no older release.
const USUAL: &[Part] = &[Part::Keys, Part::Scale, Part::Volume, Part::Upgrade];

/// The changes and the load.
#[derive(clap::Args, Clone, Debug)]
pub struct Arguments {
    /// The changes, in this order. The default is all that need no older release.
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// Payloads per second.
    #[arg(
        long,
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    rate: u32,
    /// Payloads in a request, which is sent when the last of them is due.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=256))]
    batch: u16,
    /// Kills the operator at random moments until each change is made.
    #[arg(long)]
    kill_operator: bool,
}

/// A write.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// When it was due.
    pub due: Instant,
    /// When a node called it final, if one did, and its id.
    pub done: Option<(Instant, Hash)>,
}

/// What the writing clients have observed.
#[derive(Debug, Default)]
pub struct Seen {
    /// Every write, including the failed ones.
    pub writes: Vec<Write>,
    /// Final payloads that the nodes must hold.
    pub known: Vec<Known>,
    /// The error of the first write that failed.
    pub first_error: Option<String>,
}

impl Seen {
    /// How many writes failed, and the first error.
    pub fn failures(&self) -> String {
        let failed = self.writes.iter().filter(|write| write.done.is_none()).count();
        let first = self.first_error.as_ref().map(|error| format!(" (the first: {error})"));
        format!("{failed} failed{}", first.unwrap_or_default())
    }
}

/// Clients that write at a constant rate, whatever the nodes do.
struct Load {
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
    clock: JoinHandle<()>,
    writers: Vec<JoinHandle<()>>,
}

impl Load {
    async fn begin(cluster: &Cluster, rate: u32, batch: u16) -> Result<Self> {
        let service = format!("http://{}", cluster.service_address().await?);
        let (seen, stop) = (Arc::<Mutex<Seen>>::default(), Arc::<AtomicBool>::default());
        let (sender, receiver) = mpsc::unbounded_channel();
        let receiver = Arc::new(tokio::sync::Mutex::new(receiver));
        let writers = (0..WRITERS).map(|_| {
            tokio::spawn(write_on(service.clone(), Arc::clone(&receiver), Arc::clone(&seen)))
        });
        let writers = writers.collect();
        let stopped = Arc::clone(&stop);
        let clock = tokio::spawn(async move {
            let (began, mut next) = (Instant::now(), Vec::new());
            for index in 0.. {
                let at = began + due(index, rate);
                next.push((index, at));
                if next.len() < usize::from(batch) {
                    continue;
                }
                tokio::time::sleep_until(at.into()).await;
                let next = std::mem::take(&mut next);
                if stopped.load(Ordering::Relaxed) || sender.send(next).is_err() {
                    return;
                }
            }
        });
        Ok(Self { seen, stop, clock, writers })
    }

    /// Waits for the writes that are on their way.
    async fn end(self) -> Result<Seen> {
        self.stop.store(true, Ordering::Relaxed);
        self.clock.await?;
        for writer in self.writers {
            writer.await?;
        }
        Ok(std::mem::take(&mut *locked(&self.seen)))
    }
}

fn locked(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The numbers of the payloads of a request, and when each of them was due.
type Due = Vec<(u64, Instant)>;
type Queue = Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<Due>>>;

/// Makes the requests that are due, one after the other.
async fn write_on(service: String, queue: Queue, seen: Arc<Mutex<Seen>>) {
    let mut random = rand::make_rng::<SmallRng>();
    let mut server = None;
    for count in 0_usize.. {
        let next = queue.lock().await.recv().await;
        let Some(due) = next else { return };
        if count.is_multiple_of(KEPT) {
            server = None;
        }
        let payload = |_| {
            let mut data = vec![0; SIZE];
            random.fill_bytes(&mut data);
            Bytes::from(data)
        };
        let payloads: Vec<Bytes> = due.iter().map(payload).collect();
        let first = due.first().map_or_else(Instant::now, |(_, at)| *at);
        let answers = write(&mut server, &service, &payloads, first).await;
        let now = Instant::now();
        let mut seen = locked(&seen);
        for (position, ((index, due), data)) in due.into_iter().zip(&payloads).enumerate() {
            let result = match &answers {
                Ok(answers) => place_of(answers.get(position), data),
                Err(error) => Err(anyhow!("{error:#}")),
            };
            let id = result.as_ref().ok().and_then(|known| known.id.parse().ok());
            seen.writes.push(Write { due, done: id.map(|id| (now, id)) });
            match result {
                Ok(known) if index.is_multiple_of(READ_BACK) => seen.known.push(known),
                Ok(_) => {}
                Err(error) => {
                    seen.first_error.get_or_insert_with(|| format!("{error:#}"));
                }
            }
        }
    }
}

/// Submits payloads in one request until all are final. Returns the newest answer to each.
async fn write(
    server: &mut Option<Server>,
    service: &str,
    payloads: &[Bytes],
    due: Instant,
) -> Result<Vec<BatchAnswer>> {
    let server: &Server = match server {
        Some(server) => server,
        None => server.insert(Server::new(service, &Credentials::default())?),
    };
    let named = |data: &Bytes| {
        let Naming { key, valid_until_ms } = Naming::valid_for(PATIENCE);
        BatchedPayload {
            data: encode_base64(data),
            topic: None,
            idempotency_key: Some(hex::encode(key)),
            valid_until: Some(valid_until_ms),
        }
    };
    let batch = Batch { payloads: payloads.iter().map(named).collect() };
    let request = Request::post("/v1/payloads:batch?wait=3000")
        .header(CONTENT_TYPE, "application/json")
        .body(serde_json::to_vec(&batch)?.into())?;
    let is_final = |one: &BatchAnswer| one.payload.as_ref().is_some_and(PayloadStatus::is_final);
    let are_final = |told: &Result<Vec<BatchAnswer>>| {
        told.as_ref().is_ok_and(|answers| answers.iter().all(is_final))
    };
    let told = race(RULE, (due + PATIENCE).into(), |_| submit(server, &request), are_final).await;
    told.unwrap_or_else(|| Err(anyhow!("no node answered within {PATIENCE:?}")))
}

async fn submit(server: &Server, request: &Request<Bytes>) -> Result<Vec<BatchAnswer>> {
    let answer = server.call(request.clone(), ANSWER).await?;
    Ok(answer.json::<BatchAnswers>()?.answers)
}

/// The place of a payload that became final, as the answer to it says.
pub fn place_of(answer: Option<&BatchAnswer>, data: &Bytes) -> Result<Known> {
    let answer = answer.context("a payload got no result")?;
    let Some(told) = &answer.payload else {
        bail!(answer.problem.as_ref().map(Problem::sentence).unwrap_or_default());
    };
    ensure!(told.is_final(), "payload {} is {:?}", told.id, told.status);
    Known::new(told, data)
}

/// The writes that were due in a span of time.
fn of(writes: &[Write], from: Instant, to: Instant) -> impl Iterator<Item = &Write> {
    writes.iter().filter(move |write| write.due >= from && write.due < to)
}

/// The 99th percentile of their latencies. A write that failed took longer than all others.
fn p99<'a>(writes: impl Iterator<Item = &'a Write>) -> Option<f64> {
    let latency = |write: &Write| {
        let took = write.done.map(|(done, _)| done.duration_since(write.due));
        took.map_or(f64::INFINITY, |took| took.as_secs_f64() * 1000.0)
    };
    let mut latencies: Vec<f64> = writes.map(latency).collect();
    latencies.sort_by(f64::total_cmp);
    percentile(&latencies, 99.0).filter(|value| value.is_finite())
}

/// The ids of all payloads that executed, as the records of the node `name` say.
async fn executed(cluster: &Cluster, name: &str, sequence: u64) -> Result<HashSet<Hash>> {
    let mut node = cluster.node(name).await?;
    let (mut ids, mut next) = (HashSet::new(), 1);
    while next <= sequence {
        let page: RecordPage = node.get(&format!("/v1/records?from={next}")).await?.json()?;
        ensure!(page.next > next, "{name} lists no record from sequence {next} on");
        next = page.next;
        let payloads = page.records.iter().flat_map(|record| &record.payloads);
        let executed = payloads.filter(|payload| payload.outcome == OutcomeWord::Executed);
        for payload in executed {
            ids.insert(payload.id.parse().context("the id of a payload")?);
        }
    }
    Ok(ids)
}

/// A change of the cluster. For [`QUIET`] before and after it nothing else changes.
pub struct Change {
    /// The label of its row.
    pub name: &'static str,
    /// When the change began.
    pub began: Instant,
    /// When the change was complete.
    pub ended: Instant,
}

const HEAD: [&str; 9] = [
    "change",
    "time",
    "payloads",
    "failed",
    "lost",
    "longest outage",
    "p99 before",
    "during",
    "after",
];

impl Change {
    async fn make(name: &'static str, change: impl Future<Output = Result<()>>) -> Result<Self> {
        tokio::time::sleep(QUIET).await;
        let began = Instant::now();
        change.await.context(name)?;
        let ended = Instant::now();
        println!("{name}: {}", seconds(ended.duration_since(began)));
        Ok(Self { name, began, ended })
    }

    /// Its row below `HEAD`.
    pub fn row(&self, writes: &[Write], executed: &HashSet<Hash>) -> Vec<String> {
        let (before, after) = (self.began - QUIET, self.ended + QUIET);
        let own = || of(writes, before, after);
        let failed = own().filter(|write| write.done.is_none()).count();
        let lost = own().filter(|write| write.done.is_some_and(|(_, id)| !executed.contains(&id)));
        let mut times: Vec<Instant> =
            writes.iter().filter_map(|write| Some(write.done?.0)).collect();
        times.sort_unstable();
        let outage = longest_gap(times.into_iter(), self.began, self.ended);
        let p99 = |from, to| milliseconds(p99(of(writes, from, to)));
        vec![
            self.name.into(),
            seconds(self.ended.duration_since(self.began)),
            own().count().to_string(),
            failed.to_string(),
            lost.count().to_string(),
            milliseconds(Some(outage.as_secs_f64() * 1000.0)),
            p99(before, self.began),
            p99(self.began, self.ended),
            p99(self.ended, after),
        ]
    }
}

/// Waits as the documents say: until the operator has seen the spec and has nothing left to do.
async fn reconciled(cluster: &Cluster) -> Result<()> {
    until(CHANGED, "the operator to have nothing left to do", || async {
        let resource = cluster.get().await?;
        let status = resource.status.as_ref();
        let seen = status.and_then(|status| status.observed_generation);
        let (state, why) = condition(&resource, "Reconciling").unwrap_or_default();
        let size = Some(resource.spec.replicas);
        let done = seen == resource.metadata.generation
            && state == "False"
            && status.and_then(|status| status.updated_replicas) == size
            && status.and_then(|status| status.replicas) == size;
        Ok(if done { Ok(()) } else { Err(why) })
    })
    .await?;
    cluster.whole(CHANGED).await.map(|_| ())
}

async fn patched(cluster: &Cluster, spec: &serde_json::Value) -> Result<()> {
    cluster.change(spec).await?;
    reconciled(cluster).await
}

async fn all_rotated(lab: &Lab) -> Result<()> {
    let before = fingerprints(&lab.cluster).await?;
    creto(lab, &["rotate", &lab.cluster.name]).await?;
    until(CHANGED, "all validators to have new keys", || async {
        let now = fingerprints(&lab.cluster).await?;
        let old = before.iter().filter(|(name, key)| now.get(*name) == Some(key)).count();
        Ok(if old == 0 { Ok(()) } else { Err(format!("{old} have their old keys")) })
    })
    .await?;
    reconciled(&lab.cluster).await
}

async fn volume_replaced(lab: &Lab) -> Result<()> {
    let cluster = &lab.cluster;
    let before = fingerprints(cluster).await?;
    let (_, leads) = awaited_leader(cluster).await?;
    let victim = before.keys().find(|name| **name != leads).context("no follower")?;
    // The chain is much longer here than in the scenarios, and the processors are busy.
    volume_lost(cluster, victim, &before, CHANGED).await?;
    reconciled(cluster).await
}

async fn make(lab: &Lab, part: Part) -> Result<Vec<Change>> {
    let cluster = &lab.cluster;
    let scaled = |replicas: i32| {
        let spec = json!({ "replicas": replicas });
        async move { patched(cluster, &spec).await }
    };
    Ok(match part {
        Part::Scale => vec![
            Change::make("4 to 7 validators", scaled(7)).await?,
            Change::make("7 to 4 validators", scaled(4)).await?,
        ],
        Part::Volume => vec![Change::make("a lost volume", volume_replaced(lab)).await?],
        Part::Upgrade => {
            let release = json!({ "annotations": { "example.com/release": "2" } });
            let resources = json!({ "requests": { "cpu": "110m" } });
            let release = json!({ "podTemplate": release, "resources": resources });
            vec![Change::make("rolling upgrade", patched(cluster, &release)).await?]
        }
        Part::Keys => vec![Change::make("4 new keys", all_rotated(lab)).await?],
        Part::Release => {
            let present = json!({ "image": lab.settings.node_image.name() });
            let old = json!({ "image": lab.settings.old_node_image.as_ref().map(Image::name) });
            vec![
                Change::make("old release to this one", patched(cluster, &present)).await?,
                Change::make("back to the old release", patched(cluster, &old)).await?,
                Change::make("to this release again", patched(cluster, &present)).await?,
            ]
        }
    })
}

/// Tells how the writes and the change get on; never ends.
async fn tell(load: &Load, cluster: &Cluster) -> Infallible {
    loop {
        tokio::time::sleep(TELL).await;
        let resource = cluster.get().await.ok();
        let state = resource.and_then(|resource| condition(&resource, "Reconciling"));
        let (_, state) = state.unwrap_or_default();
        let seen = locked(&load.seen);
        println!("  {} payloads, {}; {state}", seen.writes.len(), seen.failures());
    }
}

/// Makes the changes under load, and prints their table. Returns whether no write failed or was
/// lost.
///
/// # Errors
/// The run is impossible, or a change was not carried out.
pub async fn run(arguments: &Arguments) -> Result<bool> {
    let settings = Settings::from_environment()?;
    if settings.reach != Reach::Direct {
        bail!(
            "the clients speak to a Service, and CRETO_REACH says that it is not reached from \
             here; unset CRETO_KUBECONFIG to use the local Kubernetes"
        );
    }
    let lab = Lab::new(settings).await?;
    let result = tokio::select! {
        result = tokio::time::timeout(RUN, changes(&lab, arguments)) => {
            result.unwrap_or_else(|_| Err(anyhow!("the run did not end within {RUN:?}")))
        }
        error = process::interrupted() => Err(error),
    };
    if result.is_err() {
        super::diagnose::print(&lab).await;
    }
    lab.clean_up().await;
    result
}

async fn changes(lab: &Lab, arguments: &Arguments) -> Result<bool> {
    let cluster = &lab.cluster;
    let parts: &[Part] = if arguments.parts.is_empty() { USUAL } else { &arguments.parts };
    let mut settings = lab.settings.clone();
    if parts.contains(&Part::Release) {
        settings.node_image = settings.old_node_image.clone().context(
            "CRETO_OLD_NODE_IMAGE is not set; name the folder with the binaries of an older \
             release: make suite NAME=day-two CHANGES=release OLD=FOLDER",
        )?;
    }
    restricted_namespace(&lab.client, &cluster.namespace).await?;
    lab.installation.install(&settings, &lab.client).await?;
    lab.apply_sample().await?;
    cluster.whole(CHANGED).await?;

    let (rate, batch) = (arguments.rate, arguments.batch);
    println!(
        "{rate} payloads/s of {SIZE} B, {batch} in a request, through the Service of four nodes"
    );
    let load = Load::begin(cluster, rate, batch).await?;
    tokio::time::sleep(WARM_UP).await;
    let made = async {
        let mut changes = Vec::new();
        for part in parts {
            let made = make(lab, *part);
            if arguments.kill_operator {
                let (made, kills) = killed_meanwhile(lab, made).await?;
                println!("the operator was killed {kills} times meanwhile");
                changes.extend(made);
            } else {
                changes.extend(made.await?);
            }
        }
        anyhow::Ok(changes)
    };
    let changes = tokio::select! {
        changes = made => changes?,
        never = tell(&load, cluster) => match never {},
    };
    tokio::time::sleep(QUIET).await;
    let seen = load.end().await?;
    let (sequence, hash) = agree(cluster, CAUGHT_UP).await?;
    let executed = executed(cluster, &cluster.pod(0), sequence).await?;
    all_hold(cluster, &seen.known).await?;
    let rows: Vec<Vec<String>> =
        changes.iter().map(|change| change.row(&seen.writes, &executed)).collect();
    println!("\n{}", table(&HEAD, &rows));
    let failed = seen.writes.iter().filter(|write| write.done.is_none()).count();
    let final_ids = || seen.writes.iter().filter_map(|write| Some(write.done?.1));
    let lost = final_ids().filter(|id| !executed.contains(id)).count();
    println!(
        "{} payloads, {}, {lost} of those that were called final are lost; {} read back equal from \
         all nodes; one chain hash at sequence {sequence}: {hash}",
        seen.writes.len(),
        seen.failures(),
        seen.known.len(),
    );
    Ok(failed == 0 && lost == 0)
}
