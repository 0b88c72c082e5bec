//! The local cluster's kube-apiserver audits into the ledger, and a verified extract is compared
//! with its own audit log. `e2e/kubernetes/config` has its policy and its webhook.

use super::{
    attacker::{Folder, genesis},
    client::cretoai,
    lab::Lab,
};
use crate::k8s::until;
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::oneshot,
    task::{JoinHandle, JoinSet},
};

/// The webhook's address and topic, and the only namespace that the policy audits.
const WEBHOOK: &str = "127.0.0.1:18514";
const TOPIC: &str = "kubernetes";
const NAMESPACE: &str = "creto-audited";
/// The interval between audited requests.
const INTERVAL: Duration = Duration::from_millis(50);
/// How long the webhook may take to deliver its last batch, with retries.
const DELIVERY: Duration = Duration::from_secs(60);

/// Events by their `auditID`.
pub type Events = BTreeMap<String, Value>;

/// Audited requests that are in progress.
pub(super) struct Audit {
    server: String,
    log: PathBuf,
    /// The lines that earlier runs on this cluster left in the log.
    earlier: usize,
    stop: oneshot::Sender<()>,
    requests: JoinHandle<Result<usize>>,
    /// Aborted when it is dropped.
    forwarder: JoinSet<()>,
}

impl Audit {
    /// Connects the webhook to `gateway`, and starts making requests to the API server.
    pub(super) async fn start(lab: &Lab, gateway: SocketAddr) -> Result<Self> {
        let kubeconfig = std::env::var_os("KUBECONFIG").context("KUBECONFIG is not set")?;
        let log = Path::new(&kubeconfig).with_file_name("audit.jsonl");
        let earlier = fs::read_to_string(&log).unwrap_or_default().lines().count();
        let listener = TcpListener::bind(WEBHOOK).await.context("listening for the webhook")?;
        let mut forwarder = JoinSet::new();
        forwarder.spawn(forward(listener, gateway));
        let (stop, mut stopped) = oneshot::channel();
        let api: Api<ConfigMap> = Api::namespaced(lab.client.clone(), NAMESPACE);
        let requests = tokio::spawn(async move {
            let mut count = 0;
            while tokio::time::timeout(INTERVAL, &mut stopped).await.is_err() {
                api.get_opt(&format!("event-{count}")).await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
        Ok(Self { server: format!("http://{gateway}"), log, earlier, stop, requests, forwarder })
    }

    /// Stops the requests, and waits until a verified extract has exactly the logged events.
    pub(super) async fn finish(self, lab: &Lab) -> Result<String> {
        let Self { server, log, earlier, stop, requests, forwarder } = self;
        drop(stop);
        let count = requests.await??;
        ensure!(count > 0, "no audited request was made");
        let logged = until(Duration::from_secs(10), "the API server's audit log", || async {
            let text = fs::read_to_string(&log).with_context(|| {
                format!("reading {}; restart a cluster of an older commit", log.display())
            })?;
            let events = events(text.lines().skip(earlier))?;
            let state = format!("it has {} of {count} requests", events.len());
            Ok(if events.len() == count { Ok(events) } else { Err(state) })
        })
        .await?;
        let directory = Folder::new()?;
        let genesis = directory.write("genesis", &genesis(&lab.cluster).await?)?;
        let entries = until(DELIVERY, "an extract that equals the audit log", || async {
            let entries = extract(lab, &server, &genesis).await?;
            let stored = events(entries.iter().map(String::as_str))?;
            let equal = logged.iter().filter(|(id, event)| stored.get(*id) == Some(event)).count();
            let state = format!("it has {} events, and {equal} of {count} logged", stored.len());
            Ok(if stored == logged { Ok(entries.len()) } else { Err(state) })
        })
        .await?;
        drop(forwarder);
        Ok(format!(
            "a verified extract equals the {count} events of kube-apiserver's audit log, with {} \
             copies",
            entries - count
        ))
    }
}

/// Forwards TCP connections, because the API server got its webhook's address before any gateway
/// existed.
async fn forward(listener: TcpListener, gateway: SocketAddr) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        connections.spawn(async move {
            copy_bidirectional(&mut client, &mut TcpStream::connect(gateway).await?).await
        });
    }
}

/// Makes and verifies an extract beside `genesis`, and returns the data of its entries.
async fn extract(lab: &Lab, server: &str, genesis: &Path) -> Result<Vec<String>> {
    let name = format!("audit-{:08x}", rand::random::<u32>());
    let path = |suffix: &str| format!("{}.{suffix}", genesis.with_file_name(&name).display());
    let (file, entries, genesis) = (path("extract"), path("jsonl"), genesis.to_string_lossy());
    cretoai(lab, server, &["extract", "--topic", TOPIC, "--file", &file]).await?;
    let verify = ["verify", &file, "--unanchored", "--genesis", &genesis, "--entries", &entries];
    cretoai(lab, server, &verify).await?;
    let data = |line: &str| {
        let row: Value = serde_json::from_str(line)?;
        row["data"].as_str().map(str::to_owned).with_context(|| format!("no event in {row}"))
    };
    fs::read_to_string(&entries)?.lines().map(data).collect()
}

/// Parses audit events. Copies count once, and must be equal.
pub fn events<'a>(lines: impl Iterator<Item = &'a str>) -> Result<Events> {
    let mut events = Events::new();
    for line in lines {
        let mut event: Value = serde_json::from_str(line)?;
        // The items of an EventList lack these.
        if let Some(members) = event.as_object_mut() {
            members.retain(|name, _| name != "kind" && name != "apiVersion");
        }
        let id = event["auditID"].as_str().context("an event has no auditID")?.to_owned();
        let first = events.entry(id).or_insert_with(|| event.clone());
        ensure!(*first == event, "two different events have one auditID: {first} and {event}");
    }
    Ok(events)
}
