//! The Deployment that serves pruned records to the gateway: `spec.backup.continuous.history`.
//!
//! Its NetworkPolicy admits only the gateway's pods, and its TLS only the key that it shares with
//! them. That key opens nothing at the validators.

use super::{
    deployments::{
        INPUTS, TIMEOUT, has_labels, ip, keep_running, pods, seed_and_inputs, why_no_pod,
    },
    jobs::Frame,
    labels,
    objects::{keep, read},
    runs::trouble,
    schedule::{Wanted, wanted},
};
use crate::{
    cluster::{apply::Notice, validate::Cluster},
    context::Context,
    names::{API_PORT, METRICS_PORT, SEED_KEY},
    resources::{
        Key, Kind, gateway,
        parts::{
            self, all_pods, container_port, metadata, owner, policy, probe, selecting, way_in,
        },
    },
};
use anyhow::Result;
use cretoai_client::{Credentials, Server, api::NodeStatus};
use cretoai_crds::{Destination, History};
use cretoai_types::Hash;
use futures::future::join_all;
use k8s_openapi::api::{
    apps::v1::{Deployment, DeploymentSpec},
    core::v1::{Service, ServicePort, ServiceSpec},
};
use kube::ResourceExt;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// The status, reason and message of the condition HistoryAvailable.
type Finding = (&'static str, &'static str, String);

fn selector(cluster: &Cluster) -> BTreeMap<String, String> {
    let mut labels = labels(&cluster.names);
    labels.insert("app.kubernetes.io/component".into(), "history".into());
    labels
}

/// The bucket with the reader's own identity, if it has one. That replaces the writer's entirely.
pub(super) fn destination(backups: &Destination, spec: &History) -> Destination {
    let mut own = backups.clone();
    if spec.credentials_secret.is_some() || spec.service_account_name.is_some() {
        own.service_account_name.clone_from(&spec.service_account_name);
        let s3 = own.s3.iter_mut().map(|it| &mut it.credentials_secret);
        let azure = own.azure.iter_mut().map(|it| &mut it.access.credentials_secret);
        let gcs = own.gcs.iter_mut().map(|it| &mut it.access.credentials_secret);
        s3.chain(azure).chain(gcs).for_each(|it| it.clone_from(&spec.credentials_secret));
    }
    own
}

pub(super) fn objects(frame: &Frame<'_>, spec: &History, inputs: Hash) -> [Wanted; 4] {
    let (cluster, names) = (frame.cluster, &frame.cluster.names);
    let (name, selector) = (names.history(), selector(cluster));
    let address = |port: u16| SocketAddr::new(frame.settings.listen_ip, port);
    let arguments = vec![
        "serve".to_owned(),
        format!("--history-key=/etc/key/{SEED_KEY}"),
        format!("--listen={}", address(API_PORT)),
        format!("--metrics-listen={}", address(METRICS_PORT)),
    ];
    let mut template = frame.pod(selector.clone(), arguments, Some(&name));
    let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(INPUTS.into(), inputs.to_string());
    if let Some(pod) = &mut template.spec {
        keep_running(pod, cluster, &selector);
        for container in &mut pod.containers {
            container.ports = Some(vec![
                container_port("history", API_PORT, "TCP"),
                container_port("status", METRICS_PORT, "TCP"),
            ]);
            container.liveness_probe = Some(probe("/status", 20, 10, 6));
            container.readiness_probe = Some(probe("/ready", 5, 5, 6));
            container.termination_message_policy = Some("FallbackToLogsOnError".into());
        }
    }
    let metadata = || metadata(names, &name, selector.clone(), owner(cluster));
    let deployment = DeploymentSpec {
        replicas: Some(if cluster.hibernates() { 0 } else { spec.replicas }),
        selector: selecting(selector.clone()),
        template,
        ..DeploymentSpec::default()
    };
    let deployment = Deployment { metadata: metadata(), spec: Some(deployment), status: None };
    let port = ServicePort {
        name: Some("history".into()),
        port: API_PORT.into(),
        ..ServicePort::default()
    };
    let service = ServiceSpec {
        selector: Some(selector.clone()),
        ports: Some(vec![port]),
        ..ServiceSpec::default()
    };
    let service = Service { metadata: metadata(), spec: Some(service), status: None };
    let ingress = vec![
        way_in(Some(parts::pods(selecting(gateway::selector(names)))), API_PORT, "TCP"),
        way_in(Some(all_pods()), METRICS_PORT, "TCP"),
    ];
    [
        wanted(Kind::NetworkPolicy, &name, Some(policy(metadata(), selector.clone(), ingress))),
        wanted(Kind::Deployment, &name, Some(deployment)),
        wanted(Kind::Service, &name, Some(service)),
        wanted(
            Kind::PodDisruptionBudget,
            &name,
            Some(parts::one_at_a_time(metadata(), selector.clone())),
        ),
    ]
}

/// Applies or removes the reader. The condition stays until it is gone, so a failure is retried.
pub(super) async fn reconcile(
    context: &Context,
    frame: &Frame<'_>,
    spec: Option<&History>,
    notices: &mut Vec<Notice>,
) -> Option<Finding> {
    let cluster = frame.cluster;
    let result = match spec {
        Some(spec) if cluster.serves_history() => {
            apply(context, frame, spec, notices).await.map(Some)
        }
        None if !was_enabled(cluster) => Ok(None),
        None if cluster.spec.paused => {
            Ok(Some(("Unknown", "Paused", "the reader stays while spec.paused is set".into())))
        }
        _ => remove(context, cluster, notices).await.map(|()| {
            spec.map(|_| match cluster.spec.api {
                None => {
                    ("False", "NoGateway", "only a gateway serves history; set spec.api".into())
                }
                Some(_) => ("False", "ImageTooOld", "waiting for nodes of 0.3.0 or later".into()),
            })
        }),
    };
    result.unwrap_or_else(|error| Some(judge(&[], Some(error.to_string()))))
}

fn was_enabled(cluster: &Cluster) -> bool {
    cluster
        .status
        .conditions
        .iter()
        .any(|it| it.type_ == crate::cluster::status::condition::HISTORY)
}

pub(super) async fn remove(
    context: &Context,
    cluster: &Cluster,
    notices: &mut Vec<Notice>,
) -> Result<()> {
    for kind in [Kind::Service, Kind::Deployment, Kind::NetworkPolicy, Kind::PodDisruptionBudget] {
        let wanted = Wanted { key: Key { kind, name: cluster.names.history() }, object: None };
        let live = read(&context.client, cluster, &wanted.key).await?;
        keep(&context.client, cluster, &wanted, live, notices).await?;
    }
    Ok(())
}

async fn apply(
    context: &Context,
    frame: &Frame<'_>,
    spec: &History,
    notices: &mut Vec<Notice>,
) -> Result<Finding> {
    let (cluster, destination) = (frame.cluster, &destination(frame.destination, spec));
    let frame = &Frame { destination, owner: owner(cluster), ..*frame };
    let (_, inputs) = seed_and_inputs(context, frame, cluster.names.history(), notices).await?;
    let mut refusal = None;
    for wanted in objects(frame, spec, inputs) {
        let live = read(&context.client, cluster, &wanted.key).await?;
        let live = keep(&context.client, cluster, &wanted, live, notices).await?;
        refusal = refusal.or(live.as_ref().and_then(why_no_pod));
    }
    if cluster.hibernates() {
        return Ok(("Unknown", "NotRunning", "the cluster hibernates".into()));
    }
    let (mut pods, selector, inputs) =
        (pods(context, cluster).await?, selector(cluster), inputs.to_string());
    pods.retain(|pod| has_labels(pod, &selector) && pod.annotations().get(INPUTS) == Some(&inputs));
    let reports = join_all(pods.iter().filter_map(ip).map(report)).await;
    let reports: Vec<NodeStatus> = reports.into_iter().flatten().collect();
    Ok(judge(&reports, refusal.or_else(|| pods.iter().find_map(trouble))))
}

async fn report(ip: IpAddr) -> Result<NodeStatus> {
    let address = format!("http://{}", SocketAddr::new(ip, METRICS_PORT));
    let server = Server::new(&address, &Credentials::default())?;
    Ok(server.get_json("/status", TIMEOUT).await?.json()?)
}

fn judge(reports: &[NodeStatus], cause: Option<String>) -> Finding {
    if let Some(report) = reports.iter().find(|report| report.ready) {
        // A ready reader names a hole in place of what it waits for.
        let mut ready = reports.iter().filter(|report| report.ready);
        if let Some(report) = ready.find(|report| !report.waiting_for.is_empty()) {
            return ("False", "RecordsMissing", report.waiting_for.clone());
        }
        return (
            "True",
            "ReaderReady",
            format!("the reader has the archive from sequence {} on", report.first),
        );
    }
    let cause = reports.first().map(|report| report.waiting_for.clone()).or(cause);
    ("False", "ReaderUnavailable", cause.unwrap_or_else(|| "no reader responds".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_ready_reader_suffices_and_otherwise_its_error_is_shown() {
        let failing = NodeStatus { waiting_for: "no backup".into(), ..NodeStatus::default() };
        let reports = [failing, NodeStatus { ready: true, ..NodeStatus::default() }];
        assert_eq!(judge(&reports, None).0, "True");
        assert_eq!(judge(&reports[..1], None), ("False", "ReaderUnavailable", "no backup".into()));
        assert_eq!(judge(&[], Some("quota".into())).2, "quota");
    }

    #[test]
    fn hole_that_a_ready_reader_reports_makes_history_unavailable() {
        let ready = NodeStatus { ready: true, ..NodeStatus::default() };
        let reports = [ready.clone(), NodeStatus { waiting_for: "records 3 to 5".into(), ..ready }];
        assert_eq!(judge(&reports, None), ("False", "RecordsMissing", "records 3 to 5".into()));
    }
}
