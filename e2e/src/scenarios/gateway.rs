//! The gateway on Kubernetes: switched on, used while the leader and one of its own pods are
//! killed, and switched off again.

use super::{
    Skipped,
    audit::Audit,
    check::{all_hold, leader, names},
    lab::{Known, Lab},
    objects,
};
use crate::{
    api::API_PORT,
    figures::{milliseconds, seconds},
    k8s::{Cluster, is_ready, pod_ip, until},
    load::{self, random_payload},
    process,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::{Credentials, Naming, Server, Submission, api::PayloadStatus};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Pod, Service},
};
use kube::{
    ResourceExt,
    api::{DeleteParams, ListParams},
};
use serde_json::json;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// Clients at work while pods are killed.
const CLIENTS: usize = 6;
/// How long the clients go on before and after.
const AROUND: Duration = Duration::from_secs(3);
/// One try of a client, and the pause before the next one.
const TRY: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(300);
/// How long a payload may take with all its tries.
const PATIENCE: Duration = Duration::from_secs(20);

/// Whether each node answers a stranger who asks for the epochs.
async fn answers(nodes: &[SocketAddr]) -> Result<Vec<bool>> {
    let mut told = Vec::new();
    for node in nodes {
        let server = Server::new(&format!("http://{node}"), &Credentials::default())?;
        let answer = server.get("/v1/epochs", TRY).await?;
        let code = answer.problem().map(|problem| problem.code);
        ensure!(
            answer.status == 200 || code.as_deref() == Some("gateway_only"),
            "{node} answers {}",
            answer.message()
        );
        told.push(answer.status == 200);
    }
    Ok(told)
}

/// The gateway's pods that are ready.
async fn pods(cluster: &Cluster) -> Result<Vec<Pod>> {
    let of_it = format!("app.kubernetes.io/name=cretoai-api,cretoai.io/cluster={}", cluster.name);
    let pods = cluster.api::<Pod>().list(&ListParams::default().labels(&of_it)).await?;
    Ok(pods.items.into_iter().filter(is_ready).collect())
}

/// The pods that the Service for clients leads to.
async fn leads_to(cluster: &Cluster) -> Result<String> {
    let service = cluster.api::<Service>().get(&format!("{}-api", cluster.name)).await?;
    let selector = service.spec.and_then(|spec| spec.selector).unwrap_or_default();
    selector.get("app.kubernetes.io/name").cloned().context("the Service selects no name")
}

/// Puts two gateways before the nodes, and waits until they serve. Returns how long that took.
pub async fn switched_on(cluster: &Cluster) -> Result<Duration> {
    let began = Instant::now();
    // A busy host shares its CPUs by request. With less than a node, the gateway would starve.
    let resources = json!({ "requests": { "cpu": "100m", "memory": "32Mi" } });
    // The clients of the scenarios have no tokens, and count the records that they cause.
    let api = json!({
        "disabled": false, "anonymous": true, "tls": { "generate": false }, "accessRecord": "off",
        "replicas": 2, "resources": resources,
    });
    cluster.change(&json!({ "api": api })).await?;
    until(
        Duration::from_secs(90),
        "two gateways that serve, and a status that says so",
        || async {
            let (ready, name) = (pods(cluster).await?.len(), leads_to(cluster).await?);
            let told = cluster.get().await?.status.and_then(|status| status.api);
            let told = told.map_or(0, |api| api.ready);
            let so =
                format!("{ready} pods are ready, the status says {told}, clients go to {name}");
            Ok(if ready == 2 && told == 2 && name == "cretoai-api" { Ok(()) } else { Err(so) })
        },
    )
    .await?;
    Ok(began.elapsed())
}

/// Submits one payload, with the same bytes and name at every try. Returns the number of tries.
async fn insist(address: SocketAddr) -> Result<(Known, u32)> {
    let data = random_payload(1024);
    let naming = Naming::valid_for(Duration::from_secs(30));
    let submission = Submission { data: data.clone(), topic: None, naming };
    let began = Instant::now();
    let mut tries = 0;
    loop {
        tries += 1;
        let server = Server::new(&format!("http://{address}"), &Credentials::default())?;
        let answer = server.call(submission.request(TRY)?, TRY + PAUSE).await;
        match answer.and_then(cretoai_client::Answer::json::<PayloadStatus>) {
            Ok(told) if told.is_final() => return Ok((Known::new(&told, &data)?, tries)),
            _ if began.elapsed() < PATIENCE => tokio::time::sleep(PAUSE).await,
            told => {
                bail!("not final after {tries} tries; the last: {told:?}");
            }
        }
    }
}

/// Submitted through the gateway while the leader and one gateway are killed.
pub async fn through(lab: &mut Lab) -> Result<String> {
    if lab.settings.gateway_image.is_none() {
        return Err(Skipped("CRETO_API_IMAGE is not set: cretoai-api was not built".into()).into());
    }
    let cluster = lab.cluster.clone();
    // The nodes are read before the gateway is there, because they may refuse other clients
    // afterwards.
    let mut nodes = Vec::new();
    for name in names(&cluster).await? {
        nodes.push(cluster.pod_address(&name, API_PORT).await?);
    }
    let direct = median(nodes.clone()).await?;
    let began = Instant::now();
    switched_on(&cluster).await?;
    until(Duration::from_secs(20), "nodes that serve the gateway alone", || async {
        let open = answers(&nodes).await?;
        let so = format!("strangers are served: {open:?}");
        Ok(if open.contains(&true) { Err(so) } else { Ok(()) })
    })
    .await?;
    let on = began.elapsed();
    let service = cluster.service_address().await?;
    let gateways = pods(&cluster).await?;
    let gone = gateways.first().map(ResourceExt::name_any).context("no gateway")?;
    let gateways = gateways.iter().filter_map(pod_ip).map(|ip| SocketAddr::new(ip, API_PORT));
    let gateways: Vec<SocketAddr> = gateways.collect();
    let survivor = *gateways.get(1).context("no second gateway")?;
    let through = median(gateways).await?;
    let audit = Audit::start(lab, survivor).await?;

    let stop = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let stop = Arc::clone(&stop);
            tokio::spawn(async move {
                let mut told = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    told.push(insist(service).await?);
                }
                anyhow::Ok(told)
            })
        })
        .collect();
    tokio::time::sleep(AROUND).await;
    let (_, victim) = leader(&cluster).await?;
    let uid = cluster.api::<Pod>().get(&victim).await?.uid().unwrap_or_default();
    let processes = process::of_pod(&uid, "cretoai-node");
    ensure!(!processes.is_empty(), "the process of {victim} is not seen from here");
    for pid in processes {
        process::kill(pid).await?;
    }
    let at_once = DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() };
    cluster.api::<Pod>().delete(&gone, &at_once).await.context("killing a gateway")?;
    tokio::time::sleep(AROUND * 2).await;
    stop.store(true, Ordering::Relaxed);
    let (mut known, mut again, mut most) = (Vec::new(), 0, 0);
    for client in clients {
        for (payload, tries) in client.await?? {
            known.push(payload);
            again += u32::from(tries > 1);
            most = most.max(tries);
        }
    }
    // The later scenarios need the gateway switched off, also if this fails.
    let audited = audit.finish(lab).await;
    cluster.whole(Duration::from_secs(60)).await?;

    objects::routed(lab).await?;
    cluster.change(&json!({ "api": { "disabled": true, "clients": null } })).await?;
    until(Duration::from_secs(60), "the gateway to be gone", || async {
        let name = format!("{}-api", cluster.name);
        let left = cluster.api::<Deployment>().get_opt(&name).await?.is_some();
        let name = leads_to(&cluster).await?;
        let so = format!("its Deployment is there: {left}; clients go to {name}");
        Ok(if !left && name == "cretoai-node" { Ok(()) } else { Err(so) })
    })
    .await?;
    let mut nodes = Vec::new();
    for name in names(&cluster).await? {
        nodes.push(cluster.pod_address(&name, API_PORT).await?);
    }
    ensure!(!answers(&nodes).await?.contains(&false), "a node serves nobody");
    let (after, _) = insist(service).await?;
    all_hold(&cluster, &known).await?;
    let count = known.len();
    lab.known.extend(known);
    lab.known.push(after);
    let audited = audited?;
    Ok(format!(
        "two gateways serve, and nobody else reaches the nodes, {} after the change; p50 {} \
         through them and {} at the nodes; the leader {victim} killed, then {gone}: {count} \
         payloads, none failed, {again} were sent again, at most {most} times in all; {audited}; \
         an HTTPRoute made and removed; off again",
        seconds(on),
        milliseconds(through),
        milliseconds(direct),
    ))
}

/// The median time to finality, in milliseconds, at these addresses.
async fn median(targets: Vec<SocketAddr>) -> Result<Option<f64>> {
    let plan = load::Arguments {
        targets,
        rate: 50,
        warmup: 1,
        seconds: 5,
        size: 512,
        batch: 1,
        connections: 8,
        patience: 10,
    };
    let outcome = load::drive(&plan, load::Ids::Dropped, |_| {}).await?;
    let why = outcome.first_error.unwrap_or_default();
    ensure!(outcome.failed == 0, "{} of {} payloads failed: {why}", outcome.failed, outcome.due);
    Ok(outcome.p50_ms)
}
