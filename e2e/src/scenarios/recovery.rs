//! A cluster with declared clients rotates its credentials under load, loses its namespace three
//! times, and returns each time from one recovery file that predates the rotation: into an empty
//! Kubernetes, into a resource that waits, and in place of a chain that started empty. At the
//! end it moves to a new destination, from which a drill recovers it.

use super::{
    attacker::Folder,
    backup::{create_secrets, destination},
    lab::{Lab, small_spec},
    plugin::with_passphrase as plugin,
};
use crate::{
    api::{API_PORT, METRICS_PORT, metric},
    gateway_client::{CONNECT_TIMEOUT, GatewayClient, REQUEST_TIMEOUT},
    k8s::{Cluster, condition, delete_namespace, kubectl, pod_ip, program, until},
    s3::{ACCESS_KEY, S3, SECRET_KEY},
};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Credentials, Error, Options, Server};
use cretoai_crds::{CretoCluster, Destination};
use futures::TryStreamExt;
use k8s_openapi::{
    api::core::v1::{Pod, Secret, Service},
    jiff::Timestamp,
};
use kube::{
    Api, Resource, ResourceExt,
    api::{ListParams, WatchEvent, WatchParams},
    runtime::{
        reflector::{self, Store, store::Writer},
        watcher,
    },
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    cell::Cell,
    fmt::Debug,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    process::Command,
    sync::Semaphore,
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

const LIMIT: Duration = Duration::from_secs(180);
/// Without a bound, a slow host queues requests until the intake times out.
const MAX_IN_FLIGHT: usize = 10;
const INTAKE: &str = "/v1/intake/audit";
/// Clients that leave the manifest, one after each restore under GitOps.
const LEAVERS: [&str; 2] = ["second-leaver", "first-leaver"];

impl GatewayClient {
    /// Sends one event over a new connection, and says how the response differs from `expected`.
    async fn ship(&self, expected: u16) -> Result<Result<(), String>> {
        let response = self.send("audit", "event").await?;
        let (status, body) = (response.status, String::from_utf8_lossy(&response.body));
        Ok(if status == expected { Ok(()) } else { Err(format!("{status}: {body}")) })
    }

    /// As [`Self::ship`], but dials again for as long as nothing responds. On a busy host the
    /// gateway can miss its probes, and a Service without endpoints drops every packet here.
    async fn ship_once_connected(&self) -> Result<Result<(), String>> {
        let end = Instant::now() + LIMIT;
        loop {
            let (began, result) = (Instant::now(), self.ship(200).await);
            let error = result.as_ref().err().and_then(anyhow::Error::downcast_ref::<Error>);
            let is_unsent = matches!(error, Some(Error::Broken { begun: false, .. }));
            if !is_unsent || began.elapsed() < CONNECT_TIMEOUT / 2 || Instant::now() > end {
                return result;
            }
        }
    }

    async fn ship_until(&self, expected: u16) -> Result<()> {
        until(LIMIT, &format!("status {expected}"), || self.ship(expected)).await
    }
}

/// Keeps a cache of the objects of `api` current. Returns only on an error.
async fn reflect<K>(api: Api<K>, mut cache: Writer<K>) -> Result<()>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let mut events = Box::pin(watcher(api, watcher::Config::default()));
    loop {
        match events.try_next().await {
            // The watcher lists the objects again after an expired resource version.
            Err(watcher::Error::WatchError(_)) => {}
            event => cache.apply_watcher_event(&event?.context("the watch ended")?),
        }
    }
}

/// Tries to write and read anonymously at every pod and Service, and returns only if that succeeds.
async fn probe(cluster: &Cluster) -> Result<()> {
    // Watches spare the API server a list of each kind for every attempt.
    let (pods, pod_writer) = reflector::store::<Pod>();
    let (services, service_writer) = reflector::store::<Service>();
    let (secrets, secret_writer) = reflector::store::<Secret>();
    tokio::select! {
        failed = reflect(cluster.api::<Pod>(), pod_writer) => failed,
        failed = reflect(cluster.api::<Service>(), service_writer) => failed,
        failed = reflect(cluster.api::<Secret>(), secret_writer) => failed,
        opened = probe_cached(cluster, &pods, &services, &secrets) => opened,
    }
}

async fn probe_cached(
    cluster: &Cluster,
    pods: &Store<Pod>,
    services: &Store<Service>,
    secrets: &Store<Secret>,
) -> Result<()> {
    let (mut ticks, mut attempts) = (interval(Duration::from_millis(100)), JoinSet::new());
    // A host that has fallen behind must not get a burst of attempts on top.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut ips: Vec<_> = pods.state().iter().filter_map(|pod| pod_ip(pod)).collect();
        ips.extend(services.state().iter().filter_map(|service| {
            service.spec.as_ref()?.cluster_ip.as_ref()?.parse::<IpAddr>().ok()
        }));
        let has_service = services.find(|service| service.name_any() == "prod-api").is_some();
        let plain =
            ips.into_iter().map(|ip| (format!("http://{}", SocketAddr::new(ip, API_PORT)), None));
        let ca = secrets.find(|secret| secret.name_any() == "prod-api-ca").filter(|_| has_service);
        let tls = ca.and_then(|secret| secret.data.as_ref()?.get("ca.crt").cloned()).map(|ca| {
            (
                format!("https://prod-api.{}.svc.cluster.local:{API_PORT}", cluster.namespace),
                Some(ca.0),
            )
        });
        for (url, authorities) in plain.chain(tls) {
            let server = Server::new(&url, &Credentials { token: None, authorities })?;
            attempts.spawn(async move {
                let limit = Duration::from_millis(500);
                let write = server.post(INTAKE, b"anonymous".to_vec(), 1 << 20, limit).await;
                let responses = [write, server.get("/v1/records/1", limit).await];
                let is_open = responses.iter().flatten().any(|it| it.status.is_success());
                ensure!(!is_open, "{url} served an anonymous client");
                Ok(())
            });
        }
        while let Some(attempt) = attempts.try_join_next() {
            attempt??;
        }
    }
}

/// Waits until the cluster serves its clients and archives, and checks that it is closed meanwhile.
async fn started(cluster: &Cluster) -> Result<()> {
    tokio::select! {
        opened = probe(cluster) => opened?,
        ready = cluster.whole(LIMIT) => drop(ready?),
    }
    for kind in ["CredentialsApplied", "CertificateValid", "ContinuousArchiving"] {
        cluster.condition(kind, "True", LIMIT).await?;
    }
    Ok(())
}

/// Saves the recovery file. On a new ledger this waits for the chain, and lets it take writes.
async fn save(lab: &Lab, file: &str) -> Result<()> {
    let arguments = ["recovery-file", "prod", "--force", "--file", file];
    program(&mut plugin(lab, &lab.cluster.namespace, &arguments)).await.map(drop)
}

async fn backup_key_id(cluster: &Cluster) -> Result<String> {
    let status = cluster.get().await?.status;
    status.and_then(|status| status.safeguards?.backup_key_id).context("no backup key is in use")
}

/// Deletes the Secret of the backup key. The operator generates a new key, and must use it only
/// once the recovery file has it.
async fn change_backup_key(lab: &Lab, cluster: &Cluster, file: &str) -> Result<()> {
    let old = backup_key_id(cluster).await?;
    kubectl(&lab.settings, &["-n", &cluster.namespace, "delete", "secret", "backup-key"]).await?;
    cluster.condition("RecoveryFileCurrent", "False", LIMIT).await?;
    ensure!(backup_key_id(cluster).await? == old, "a key is in use that no recovery file has");

    save(lab, file).await?;
    until(LIMIT, "the new backup key", || async {
        let is_new = backup_key_id(cluster).await? != old;
        Ok(if is_new { Ok(()) } else { Err("the old one is in use".to_owned()) })
    })
    .await?;
    cluster.condition("RecoveryFileCurrent", "True", LIMIT).await.map(drop)
}

/// Waits until the status says that all events so far are in the bucket.
async fn archived(cluster: &Cluster) -> Result<()> {
    // The status rounds to seconds.
    let sent = Timestamp::now() + Duration::from_secs(2);
    until(LIMIT, "the archive", || async {
        let time = cluster.get().await?.status.and_then(|it| it.archive?.archived_until);
        Ok(if time.is_some_and(|time| time.0 > sent) { Ok(()) } else { Err("it lags".to_owned()) })
    })
    .await
}

/// Waits until the gateway has reached the history reader through its Service, with their shared
/// key, and has found that the archive joins the live chain.
async fn history_joined(cluster: &Cluster) -> Result<()> {
    let gateways = ListParams::default().labels("app.kubernetes.io/name=cretoai-api");
    until(LIMIT, "the gateway to reach the history reader", || async {
        let mut state = "no gateway pod exists".to_owned();
        for pod in cluster.api::<Pod>().list(&gateways).await? {
            let name = pod.name_any();
            state = match cluster.metrics(&name).await {
                Ok(text) if metric(&text, "cretoai_api_history_available", "") > 0.0 => {
                    return Ok(Ok(()));
                }
                Ok(_) => format!("the log of {name} has the cause"),
                Err(error) => format!("{name}: {error:#}"),
            };
        }
        Ok(Err(state))
    })
    .await
}

fn shipper(generation: u8) -> Value {
    let roles = ["submit", "read", "extract"];
    json!({ "name": "shipper", "roles": roles, "tokenGeneration": generation })
}

/// Makes the kubelet refresh the gateway's Secrets, which it does at once when a pod changes.
async fn refresh_gateway(lab: &Lab, cluster: &Cluster) -> Result<()> {
    let note = format!("refresh={}", Timestamp::now());
    let annotate = ["-n", &cluster.namespace, "annotate", "pods", "--overwrite", &note];
    let selector = ["-l", "app.kubernetes.io/name=cretoai-api"];
    kubectl(&lab.settings, &[&annotate[..], &selector].concat()).await?;
    sleep(Duration::from_secs(2)).await;
    Ok(())
}

/// Plans an erasure order, waits until all components have it, and returns its sequence.
async fn erase(
    lab: &Lab,
    namespace: &str,
    file: &std::path::Path,
    selection: &[&str],
    verb: &str,
) -> Result<String> {
    let mut plan = plugin(lab, namespace, &["erase", "plan", "prod", "--client=shipper", "-o"]);
    program(plan.arg(file).args(selection)).await?;
    let output = program(plugin(lab, namespace, &["erase", verb, "prod"]).arg(file)).await;
    std::fs::remove_file(file)?;
    let sequence = output?
        .lines()
        .find_map(|it| it.strip_prefix("the order is in record ").map(str::to_owned));
    sequence.context("no order was submitted")
}

fn submitter(name: &str) -> Value {
    json!({ "name": name, "roles": ["submit"] })
}

/// The list of clients: `first`, and then `leavers`.
fn client_list(first: &[Value], leavers: &[&str]) -> Value {
    first.iter().cloned().chain(leavers.iter().copied().map(submitter)).collect()
}

/// Waits until the gateway rejects the token of `client`.
async fn revoked(lab: &Lab, cluster: &Cluster, client: &GatewayClient) -> Result<()> {
    until(LIMIT, "the revocation", || async {
        refresh_gateway(lab, cluster).await?;
        // A read adds no event while the token still works.
        let response = client.server()?.get("/v1/records/1", REQUEST_TIMEOUT).await?;
        Ok(if response.status == 401 { Ok(()) } else { Err(response.status.to_string()) })
    })
    .await
}

/// Returns only if the gateway's pod is gone or says that it is not ready, twice in a row. Unlike
/// the kubelet, it waits for a slow response.
async fn watch_gateway(cluster: &Cluster) -> Result<()> {
    let gateways = ListParams::default().labels("app.kubernetes.io/name=cretoai-api");
    let pods = cluster.api::<Pod>().list(&gateways).await?;
    let is_running = |pod: &&Pod| pod.metadata.deletion_timestamp.is_none();
    let ip = pods.iter().filter(is_running).find_map(pod_ip);
    let ip = ip.context("no gateway pod has an address")?;
    let url = format!("http://{}", SocketAddr::new(ip, METRICS_PORT));
    let options = Options::new(Credentials::default()).connect_timeout(CONNECT_TIMEOUT);
    let (server, mut was_ready) = (Server::with_options(&url, &options)?, true);
    loop {
        let response = server.get("/ready", REQUEST_TIMEOUT).await;
        let is_ready = response.as_ref().is_ok_and(|response| response.status.is_success());
        ensure!(is_ready || was_ready, "{}", String::from_utf8_lossy(&response?.body));
        was_ready = is_ready;
        sleep(Duration::from_secs(2)).await;
    }
}

/// Rotates token and certificate and revokes a client, while the shipper follows its Secret.
/// Returns the number of events.
async fn rotate(lab: &Lab, cluster: &Cluster, old: &GatewayClient) -> Result<usize> {
    let (is_done, count) = (Cell::new(false), Cell::new(0));
    let served = cluster.condition("CertificateValid", "True", LIMIT).await?;
    let slots = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    // The shipper sends 50 requests a second, if the host keeps up.
    let load = async {
        let (mut ticks, mut requests) = (interval(Duration::from_millis(100)), JoinSet::new());
        while !is_done.get() {
            ticks.tick().await;
            let client = GatewayClient::of(cluster, "shipper").await?;
            for client in vec![client.clone(); 5] {
                let slot = Arc::clone(&slots).acquire_owned().await?;
                requests.spawn(async move {
                    let _slot = slot;
                    client.ship_once_connected().await
                });
            }
            // The message has the end of the served certificate.
            is_done.set(
                client.token != old.token
                    && cluster.condition("CertificateValid", "True", LIMIT).await? != served,
            );
        }
        for result in requests.join_all().await {
            ensure!(
                matches!(result, Ok(Ok(()))),
                "a request failed during the rotation: {result:?}"
            );
            count.set(count.get() + 1);
        }
        anyhow::Ok(())
    };
    let clients = client_list(&[shipper(2), submitter("temporary")], &LEAVERS);
    let api = json!({ "clients": clients, "tls": { "hosts": ["ledger.example"] } });
    cluster.change(&json!({ "api": api })).await?;
    let published = until(LIMIT, "the new token and certificate", || async {
        refresh_gateway(lab, cluster).await?;
        Ok(if is_done.get() { Ok(()) } else { Err("an old one is in use".to_owned()) })
    });
    tokio::select! {
        failed = watch_gateway(cluster) => failed.context("during the rotation")?,
        rotated = async { tokio::try_join!(load, published) } => rotated.map(drop)?,
    }
    ensure!(old.ship_once_connected().await?.is_ok(), "the old token has no overlap");
    let retiring = cluster.condition("TokensCurrent", "False", LIMIT).await?;
    ensure!(retiring.contains("shipper"), "the client of the old token is not named: {retiring}");
    Ok(count.get() + 1)
}

/// Applies the manifest every five seconds, as a GitOps tool does. Returns only on an error.
async fn keep_applying(cluster: &Cluster, manifest: &Value) -> Result<()> {
    loop {
        sleep(Duration::from_secs(5)).await;
        cluster.apply(manifest).await?;
    }
}

/// Lets the manifest recreate the lost namespace before anybody restores it, and then runs
/// `restore`.
async fn restore_under_gitops(
    lab: &Lab,
    cluster: &Cluster,
    manifest: &Value,
    mut restore: Command,
) -> Result<()> {
    let namespace = cluster.namespace.as_str();
    kubectl(&lab.settings, &["create", "namespace", namespace]).await?;
    let id = format!("--from-literal=AWS_ACCESS_KEY_ID={ACCESS_KEY}");
    let key = format!("--from-literal=AWS_SECRET_ACCESS_KEY={SECRET_KEY}");
    kubectl(&lab.settings, &["-n", namespace, "create", "secret", "generic", "bucket", &id, &key])
        .await?;
    cluster.apply(manifest).await?;
    let waits = manifest["backup"]["waitForRestore"] != false;
    let recovery = async {
        lab.installation.operator(&lab.settings).await?;
        let message = cluster.condition("EarlierLedger", "True", LIMIT).await?;
        ensure!(message.contains("restore --recovery-file"), "it names no fix: {message}");
        cluster.condition("Degraded", "True", LIMIT).await?;
        let has_chain = cluster.get().await?.status.is_some_and(|status| status.bootstrapped);
        ensure!(has_chain != waits, "waitForRestore is {waits}, and bootstrapped is {has_chain}");
        let mut accidental = None;
        if has_chain {
            let folder = Folder::new()?;
            let file = folder.place("accidental.age");
            let file = file.to_string_lossy();
            tokio::try_join!(save(lab, &file), started(cluster))?;
            accidental.insert(GatewayClient::of(cluster, "shipper").await?).ship_until(200).await?;
            let refusal = program(&mut restore).await.err();
            let refusal = refusal.context("a chain went without a confirmation")?.to_string();
            ensure!(refusal.contains("started empty"), "it failed for another reason: {refusal}");
            restore.arg("--yes");
        }
        program(&mut restore).await?;
        started(cluster).await?;
        match accidental {
            Some(GatewayClient { token, .. }) => {
                GatewayClient { token, ..GatewayClient::of(cluster, "shipper").await? }
                    .ship_until(401)
                    .await
            }
            None => Ok(()),
        }
    };
    tokio::select! {
        failed = keep_applying(cluster, manifest) => failed,
        recovered = recovery => recovered,
    }
}

/// Changes the destination's prefix, and waits until the operator has released the earlier one.
async fn change_destination(cluster: &Cluster, manifest: &mut Value) -> Result<()> {
    manifest["backup"]["destination"]["s3"]["prefix"] = json!("moved");
    let version = cluster.apply(manifest).await?.resource_version().context("no version")?;
    // The copy can end between two polls, so a watch looks at every status.
    let api = cluster.api::<CretoCluster>();
    let mut changes = pin!(api.watch(&WatchParams::default(), &version).await?);
    let moved = loop {
        let change = timeout(LIMIT, changes.try_next()).await??.context("the watch ended")?;
        let WatchEvent::Modified(resource) = change else { continue };
        let archive = resource.status.as_ref().and_then(|status| status.archive.as_ref());
        if archive.is_some_and(|archive| archive.place.ends_with("/moved")) {
            break resource;
        }
    };
    let (status, message) = condition(&moved, "ContinuousArchiving").context("no condition")?;
    ensure!(
        status != "True" && message.contains("do not retire"),
        "it does not say to keep the old destination: {status}, {message}"
    );
    cluster.condition("ContinuousArchiving", "True", LIMIT).await?;
    let archive = cluster.get().await?.status.and_then(|status| status.archive);
    let destinations = archive.unwrap_or_default().destinations;
    let places: Vec<_> = destinations.iter().map(Destination::location).collect();
    ensure!(matches!(&places[..], [place] if place.ends_with("/moved")), "it lists {places:?}");
    Ok(())
}

pub(super) async fn play(lab: &Lab, s3: &S3) -> Result<String> {
    let (namespace, operator) = (lab.cluster.namespace.as_str(), &lab.installation);
    lab.install_operator().await?;
    create_secrets(lab, namespace).await?;
    let cluster = Cluster::new(&lab.client, namespace, "prod");
    // A busy host shares its CPUs by request, so these pods ask for as much as the shared cluster's.
    let resources = json!({ "requests": { "cpu": "100m", "memory": "64Mi" } });
    let clients = client_list(&[shipper(1), submitter("former"), submitter("temporary")], &LEAVERS);
    let api = json!({ "replicas": 1, "resources": resources, "clients": clients });
    let backup = json!({
        "destination": destination(s3), "continuous": { "maxLagSeconds": 15, "history": {} },
        "generateKey": true, "resources": resources,
    });
    let fields = json!({ "replicas": 1, "resources": resources, "api": api, "backup": backup });
    let mut manifest = small_spec(&fields);
    let folder = Folder::new()?;
    let path = folder.place("recovery.age");
    let file = path.to_str().context("the temporary directory is not UTF-8")?;
    cluster.apply(&manifest).await?;
    tokio::try_join!(save(lab, file), started(&cluster))?;
    let (old, former) = (
        GatewayClient::of(&cluster, "shipper").await?,
        GatewayClient::of(&cluster, "former").await?,
    );
    former.ship_until(200).await?;

    cluster.change(&json!({ "storage": { "records": { "maxSizeMb": 500 } } })).await?;
    change_backup_key(lab, &cluster, file).await?;
    let mut events = 1 + rotate(lab, &cluster, &old).await?;
    let current = GatewayClient::of(&cluster, "shipper").await?;
    // The bucket has the new settings, so they do not outdate the file.
    cluster.condition("RecoveryFileCurrent", "True", Duration::ZERO).await?;

    let temporary = GatewayClient::of(&cluster, "temporary").await?;
    let mut leavers = LEAVERS.to_vec();
    manifest["api"]["clients"] = client_list(&[shipper(2)], &leavers);
    manifest["storage"]["records"] = json!({ "maxSizeMb": 500 });
    let plan = path.with_file_name("erasure.json");
    let order = erase(lab, namespace, &plan, &["--all", "--topic=audit"], "hide").await?;
    for wait_for_restore in [None, Some(Value::Null), Some(json!(false))] {
        if wait_for_restore.is_none() {
            // Hibernation drains into the archive, so not one event may be missing afterwards.
            cluster.change(&json!({ "hibernate": true })).await?;
            cluster.condition("Hibernated", "True", LIMIT).await?;
        } else {
            archived(&cluster).await?;
        }
        operator.uninstall(&lab.settings).await?;
        delete_namespace(&lab.client, namespace, LIMIT).await?;
        let mut restore = plugin(lab, namespace, &["restore", "--recovery-file", file]);
        if let Some(value) = wait_for_restore {
            let backup = manifest["backup"].as_object_mut().context("there is no backup")?;
            backup.insert("waitForRestore".into(), value);
            backup.retain(|_, value| !value.is_null());
            Box::pin(restore_under_gitops(lab, &cluster, &manifest, restore)).await?;
            let leaver =
                GatewayClient::of(&cluster, leavers.pop().context("no client is left")?).await?;
            leaver.ship_until(200).await?;
            events += 1;
            manifest["api"]["clients"] = client_list(&[shipper(2)], &leavers);
            cluster.apply(&manifest).await?;
            revoked(lab, &cluster, &leaver).await?;
        } else {
            // Nothing listens at this proxy, so only a pod can read the bucket.
            let closed = tokio::net::TcpSocket::new_v4()?;
            closed.bind(([127, 0, 0, 1], 0).into())?;
            restore.env("HTTP_PROXY", format!("http://{}", closed.local_addr()?));
            restore.env("NO_PROXY", "localhost").arg("--relay-image");
            program(restore.arg(lab.settings.node_image.name())).await?;
            tokio::try_join!(operator.operator(&lab.settings), started(&cluster))?;
            temporary.ship_until(200).await?;
            events += 1;
            // The manifest owns the restored spec, so its first apply revokes this client.
            let applied = cluster.apply(&manifest).await?.spec;
            let clients = applied.api.and_then(|api| api.clients).unwrap_or_default();
            ensure!(
                clients.len() == 1 + leavers.len(),
                "a client that left the manifest stays: {clients:?}"
            );
            ensure!(applied.bootstrap.is_some(), "the manifest removed the restore request");
            revoked(lab, &cluster, &temporary).await?;
        }
        ensure!(
            GatewayClient::of(&cluster, "shipper").await? == current,
            "token, URL or CA changed"
        );
        former.ship_until(401).await?;
        temporary.ship_until(401).await?;
        current.ship_until(200).await?;
        events += 1;
        cluster.condition("RecoveryFileCurrent", "True", LIMIT).await?;
    }
    cluster.condition("HistoryAvailable", "True", LIMIT).await?;
    let status =
        program(&mut plugin(lab, namespace, &["erase", "status", "prod", "--timeout=90"])).await?;
    let is_hidden =
        [": hidden", "reader prod-history", "the bucket"].iter().all(|it| status.contains(it));
    ensure!(is_hidden, "the order did not survive the restores: {status}");
    erase(lab, namespace, &plan, &["--order", &order], "show").await?;
    let mut extract = plugin(lab, namespace, &["connect", "prod", "--client", "shipper", "--"]);
    extract
        .arg(&lab.settings.client_binary)
        .args(["extract", "--topic", "audit", "--since", "2020-01-01", "--file"])
        .arg(path.with_file_name("extract"));
    let summary = program(extract.env("CRETO_HOME", path.with_file_name("home"))).await?;
    ensure!(summary.contains(&format!(": {events}, ")), "{events} events were sent: {summary}");
    history_joined(&cluster).await?;

    change_destination(&cluster, &mut manifest).await?;
    save(lab, file).await?;
    operator.uninstall(&lab.settings).await?;
    delete_namespace(&lab.client, namespace, LIMIT).await?;
    kubectl(&lab.settings, &["create", "namespace", namespace]).await?;
    operator.operator(&lab.settings).await?;
    let mut drill = plugin(lab, namespace, &["restore", "--recovery-file", file, "--drill"]);
    let verdict = program(drill.arg("--timeout=3m")).await?;
    let has_all = verdict.contains(&format!(": {events}, "));
    ensure!(has_all && verdict.contains("the drill passed"), "{events} events: {verdict}");
    Ok(format!(
        "token, certificate and backup key rotated without a failed request; one recovery file \
         restored all {events} events three times, twice under GitOps, closed to anonymous and \
         revoked clients; a drill found them all in a new destination"
    ))
}
