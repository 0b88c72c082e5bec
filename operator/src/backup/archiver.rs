//! The Deployment that archives continuously: `spec.backup.continuous`.
//!
//! Its pod has the bucket's credentials and a key of its own, with which it may read certified
//! records from the validators and nothing else. A failure here never holds up a reconcile; it
//! shows as a growing lag.

use super::{
    access::control_key,
    anchoring,
    deployments::{
        INPUTS, TIMEOUT, has_labels, ip, keep_running, pods, seed_and_inputs, why_no_pod,
    },
    destinations::{self, SOURCE},
    expiry, history,
    jobs::{Frame, PLACE},
    labels,
    lag::{Lag, Observed},
    objects::{image, keep, of_cluster, read},
    runs::trouble,
    schedule::{Wanted, wanted},
};
use crate::{
    cluster::{
        apply::{Notice, api_error},
        status::condition,
        validate::{Cluster, control_address},
    },
    context::Context,
    names::{CONTROL_PORT, METRICS_PORT, SEED_KEY},
    resources::{
        Key, Kind,
        parts::{
            all_pods, container_port, metadata, owner, policy, probe, selecting, variable, way_in,
        },
    },
};
use anyhow::Result;
use cretoai_client::{Credentials, Server};
use cretoai_control::{
    archive::ArchiveClient,
    archiver::{ARCHIVER_STATUS_PATH, ArchiverStatus},
    client::ControlError,
    keys::SecretKey,
};
use cretoai_crds::{Continuous, CretoClusterStatus, Destination};
use cretoai_types::Hash;
use futures::future::join_all;
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, DeploymentSpec},
        core::v1::{EnvVar, Pod, Service, ServicePort, ServiceSpec},
    },
    jiff::Timestamp,
};
use kube::ResourceExt;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Instant,
};
use tokio::time::timeout;

/// Annotation on the archiver's pods: the fingerprint of their key.
const READER: &str = "cretoai.io/reader";
const CONDITIONS: [&str; 3] = [condition::ARCHIVING, condition::WITNESSED, condition::HISTORY];

fn name(cluster: &Cluster) -> String {
    cluster.names.archiver()
}

fn selector(cluster: &Cluster) -> BTreeMap<String, String> {
    let mut labels = labels(&cluster.names);
    labels.insert("app.kubernetes.io/component".into(), "archiver".into());
    labels
}

/// The objects of an archiver whose key has the fingerprint `reader`, and that receives the
/// history of `source`.
pub(super) fn objects(
    frame: &Frame<'_>,
    spec: &Continuous,
    (reader, inputs): (Hash, Hash),
    expiry: &[EnvVar],
    source: Option<&Destination>,
) -> [Wanted; 3] {
    let (cluster, names) = (frame.cluster, &frame.cluster.names);
    let (name, selector) = (name(cluster), selector(cluster));
    let arguments = vec![
        "archive".to_owned(),
        format!("--node={}.{}.svc:{CONTROL_PORT}", names.headless(), names.namespace),
        format!("--reader=/etc/key/{SEED_KEY}"),
        format!("--cluster={}", names.chain()),
        format!("--max-lag={}s", spec.max_lag_seconds),
        format!("--listen={}", SocketAddr::new(frame.settings.listen_ip, METRICS_PORT)),
    ];
    let mut template = frame.pod(selector.clone(), arguments, Some(&name));
    let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(PLACE.into(), frame.destination.place());
    annotations.insert(READER.into(), reader.to_string());
    annotations.insert(INPUTS.into(), inputs.to_string());
    if let Some(pod) = &mut template.spec {
        keep_running(pod, cluster, &selector);
        for container in &mut pod.containers {
            container.env.get_or_insert_default().extend(
                spec.anchoring.iter().flat_map(anchoring::variables).chain(expiry.iter().cloned()),
            );
            container.ports = Some(vec![container_port("status", METRICS_PORT, "TCP")]);
            container.liveness_probe = Some(probe(ARCHIVER_STATUS_PATH, 20, 10, 6));
            let summaries = spec.history.as_ref().map(|_| variable("CRETO_SUMMARIES", "true"));
            container.env.get_or_insert_default().extend(summaries);
            container.termination_message_policy = Some("FallbackToLogsOnError".into());
        }
    }
    if let Some(source) = source {
        destinations::attach(&mut template, source);
    }
    let metadata = || metadata(names, &name, selector.clone(), owner(cluster));
    let deployment = Deployment {
        metadata: metadata(),
        // Two archivers do no harm, so a rollout starts the new pod first.
        spec: Some(DeploymentSpec {
            replicas: Some(i32::from(!cluster.hibernates())),
            selector: selecting(selector.clone()),
            template,
            ..DeploymentSpec::default()
        }),
        status: None,
    };
    // The gateway reads the anchors through it.
    let port = ServicePort {
        name: Some("anchors".into()),
        port: METRICS_PORT.into(),
        ..ServicePort::default()
    };
    let service = spec.anchoring.as_ref().map(|_| Service {
        metadata: metadata(),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".into()),
            selector: Some(selector.clone()),
            ports: Some(vec![port]),
            ..ServiceSpec::default()
        }),
        status: None,
    });
    let ingress = vec![way_in(Some(all_pods()), METRICS_PORT, "TCP")];
    [
        wanted(Kind::Deployment, &name, Some(deployment)),
        wanted(Kind::NetworkPolicy, &name, Some(policy(metadata(), selector.clone(), ingress))),
        wanted(Kind::Service, &name, service),
    ]
}

/// Reconciles the archiver if a check is due, and reports its lag in `status`.
pub(super) async fn reconcile(
    context: &Context,
    cluster: &Cluster,
    status: &mut CretoClusterStatus,
    notices: &mut Vec<Notice>,
) {
    let before = context.backups.of(&cluster.uid, |seen| seen.lag.take());
    let backup = cluster.spec.backup.as_ref();
    let Some((backup, spec)) = backup.and_then(|it| Some((it, it.continuous.as_ref()?))) else {
        status.conditions.retain(|it| !CONDITIONS.contains(&it.type_.as_str()));
        // The place stays until the archiver is gone, so that a failure is retried.
        let has_place = status.archive.as_ref().is_some_and(|archive| !archive.place.is_empty());
        if (has_place || before.is_some()) && !cluster.spec.paused {
            match remove(context, cluster, notices).await {
                Ok(()) => status.archive = status.archive.take().and_then(destinations::remembered),
                Err(error) => tracing::warn!(%error, "cannot remove the archiver; retrying"),
            }
        }
        return;
    };
    let is_current = |(lag, checked, generation): &(Lag, Instant, i64)| {
        let interval = if lag.is_healthy() && !cluster.spec.hibernate {
            context.settings.timing.poll_healthy_archiver
        } else {
            context.settings.timing.poll_archiver
        };
        checked.elapsed() < interval && *generation == cluster.generation
    };
    // The metrics keep their last values while the check runs.
    context.backups.of(&cluster.uid, |seen| seen.lag.clone_from(&before));
    let current = match before {
        Some(before) if is_current(&before) => before,
        before => {
            let before = before.as_ref().map(|(lag, ..)| lag);
            let known = before.map(|before| &before.status).or(cluster.status.archive.as_ref());
            let known = known.map_or(&[][..], |known| &known.destinations);
            let mut observed = Observed::default();
            if let Some(chain_id) = &cluster.status.chain_id {
                let frame = Frame {
                    cluster,
                    settings: &context.settings,
                    destination: &backup.destination,
                    image: &image(context, cluster),
                    chain_id,
                    name: &cluster.names.cluster,
                    owner: owner(cluster),
                };
                let source = destinations::source(known, backup);
                let mut own = spec.clone();
                own.anchoring.take_if(|_| destinations::has_later_source(known, backup));
                observed = check(context, &frame, &own, source, notices).await;
                observed.history =
                    history::reconcile(context, &frame, spec.history.as_ref(), notices).await;
            }
            let spec = (spec, backup.destination.place());
            let has_history = observed.has_history;
            let mut lag = Lag::new(cluster, spec, before, observed, Timestamp::now());
            let is_archived = lag.status.sequence.is_some();
            let list = destinations::updated(known, backup, is_archived, has_history);
            if let Some(source) = destinations::source(&list, backup) {
                lag.await_history(cluster, &source.place());
            }
            lag.status.destinations = list;
            (lag, Instant::now(), cluster.generation)
        }
    };
    let conditions = current.0.conditions(&status.conditions, cluster.generation);
    status.conditions.retain(|it| !CONDITIONS.contains(&it.type_.as_str()));
    status.conditions.extend(conditions);
    status.archive = Some(current.0.status.clone());
    context.backups.of(&cluster.uid, |seen| {
        seen.cluster = [cluster.names.namespace.clone(), cluster.names.cluster.clone()];
        seen.lag = Some(current);
    });
}

/// Applies the archiver's objects, authorizes its key, and collects its reports.
async fn check(
    context: &Context,
    frame: &Frame<'_>,
    spec: &Continuous,
    source: Option<&Destination>,
    notices: &mut Vec<Notice>,
) -> Observed {
    let cluster = frame.cluster;
    let pods = match pods(context, cluster).await {
        Ok(pods) => pods,
        Err(error) => return Observed { cause: Some(error.to_string()), ..Observed::default() },
    };
    let (mut current, mut note) = (None, None);
    let applied = async {
        let (seed, inputs) = seed_and_inputs(context, frame, name(cluster), notices).await?;
        let reader = SecretKey::from_seed(&seed)?.public_key().fingerprint();
        current = Some(inputs.to_string());
        let authorized = authorize(context, cluster, &pods, Some(reader)).await;
        let mut refusal = None;
        let mut setting = Vec::new();
        if let Some(days) = expiry::max_age_days(cluster) {
            let backups = of_cluster(&context.client, &cluster.names).await;
            match expiry::setting(
                cluster,
                days,
                &backups.map_err(api_error("listing CretoBackups"))?,
            ) {
                Ok(variables) => setting = variables,
                Err(reason) => note = Some(reason),
            }
        }
        if setting.is_empty() {
            note = pods.iter().find_map(expiry::still_enabled).or(note.take());
        }
        for wanted in objects(frame, spec, (reader, inputs), &setting, source) {
            let live = read(&context.client, cluster, &wanted.key).await?;
            let live = keep(&context.client, cluster, &wanted, live, notices).await?;
            refusal = refusal.or(live.as_ref().and_then(why_no_pod));
        }
        authorized.map(|()| refusal)
    };
    let cause = applied.await.unwrap_or_else(|error| Some(error.to_string()));
    let (place, selector) = (frame.destination.place(), selector(cluster));
    let source = source.map(Destination::place);
    let own = || {
        let own = pods.iter().filter(|pod| has_labels(pod, &selector));
        // A terminating pod on a lost Node stays, and never responds.
        let own = own.filter(|pod| pod.metadata.deletion_timestamp.is_none());
        // A pod with outdated Secrets must not hide that its successor fails.
        let is_stale =
            |pod: &Pod| current.is_some() && pod.annotations().get(INPUTS) != current.as_ref();
        let own = own.filter(move |pod| cluster.spec.paused || !is_stale(pod));
        own.filter(|pod| pod.annotations().get(PLACE) == Some(&place))
    };
    let running = || own().filter_map(|pod| Some((pod, ip(pod)?)));
    let reports = join_all(running().map(|(_, ip)| report(ip))).await;
    // A pod that is being replaced reports on the previous source.
    let has_history = running().zip(&reports).any(|((pod, _), report)| {
        pod.annotations().get(SOURCE) == source.as_ref()
            && report.as_ref().is_ok_and(|report| report.history_received)
    });
    let (reports, errors): (Vec<_>, Vec<_>) = reports.into_iter().partition(Result::is_ok);
    let unreachable = errors.into_iter().find_map(Result::err);
    let unreachable = unreachable.map(|error| format!("the archiver does not respond: {error}"));
    let anchored = own().filter_map(ip).filter(|_| spec.anchoring.is_some());
    let anchors = join_all(anchored.map(|ip| anchoring::report(ip, TIMEOUT))).await;
    Observed {
        note,
        has_history,
        anchors: anchors.into_iter().flatten().collect(),
        reports: reports.into_iter().flatten().collect(),
        cause: cause.or_else(|| own().find_map(trouble)).or(unreachable),
        history: None,
    }
}

async fn remove(context: &Context, cluster: &Cluster, notices: &mut Vec<Notice>) -> Result<()> {
    history::remove(context, cluster, notices).await?;
    for kind in [Kind::Deployment, Kind::NetworkPolicy, Kind::Service] {
        let wanted = Wanted { key: Key { kind, name: name(cluster) }, object: None };
        let live = read(&context.client, cluster, &wanted.key).await?;
        keep(&context.client, cluster, &wanted, live, notices).await?;
    }
    if let Err(error) = authorize(context, cluster, &pods(context, cluster).await?, None).await {
        tracing::warn!(%error, "the archiver's key was not revoked");
    }
    Ok(())
}

/// Tells every node which key may read its records; a node forgets that when it restarts. Fails
/// only if no node accepts.
async fn authorize(
    context: &Context,
    cluster: &Cluster,
    pods: &[Pod],
    reader: Option<Hash>,
) -> Result<()> {
    let requests =
        node_clients(context, cluster, pods).await?.into_iter().map(|(_, client)| async move {
            match reader {
                Some(reader) => timeout(TIMEOUT, client.admit_archiver(reader)).await??,
                None => timeout(TIMEOUT, client.dismiss_archiver()).await??,
            }
            anyhow::Ok(())
        });
    let result = join_all(requests).await.into_iter().reduce(Result::or).unwrap_or(Ok(()));
    result.map_err(|error| match error.downcast_ref() {
        Some(ControlError::Refused { status, .. }) if status.as_u16() == 404 => {
            anyhow::anyhow!("no node admits the archiver, which needs 0.2.0 or later: {error}")
        }
        _ => anyhow::anyhow!("no node responded to the admission of the archiver: {error}"),
    })
}

/// A client with the control key for each running node, by pod name.
pub(super) async fn node_clients(
    context: &Context,
    cluster: &Cluster,
    pods: &[Pod],
) -> Result<Vec<(String, ArchiveClient)>> {
    let control = control_key(&context.client, cluster).await??;
    let selector = cluster.names.selector();
    let client = |ip| ArchiveClient::unpinned(control.clone(), control_address(ip));
    let nodes = pods.iter().filter(|pod| has_labels(pod, &selector));
    Ok(nodes.filter_map(|pod| Some((pod.name_any(), client(ip(pod)?)))).collect())
}

async fn report(ip: IpAddr) -> Result<ArchiverStatus> {
    let address = format!("http://{}", SocketAddr::new(ip, METRICS_PORT));
    let server = Server::new(&address, &Credentials::default())?;
    Ok(server.get_json(ARCHIVER_STATUS_PATH, TIMEOUT).await?.json()?)
}
