//! Renders the archiver and the history reader, which `spec.backup.continuous` enables.
//!
//! The validators are the pods that keep the chain, a ledger of records. The destination is the
//! bucket for its backups, and the gateway is the HTTP server for clients.
//!
//! The archiver uploads each new record to the bucket. Its key lets it read certified records
//! (those that enough validators have signed) from the validators, and nothing else. It also
//! publishes anchors, which are hashes of the chain's history that outside witnesses cosign, and
//! looks for successors, which are chains restored from this one.
//!
//! The history reader serves old records from the bucket. It admits only the gateway, with which it
//! shares a key that grants nothing at the validators.

use super::{
    Desired, desired,
    environment::{anchoring_variables, attach_source, variables},
    jobs::{ABANDONED_CHAINS, JobBuilder, LOCATION, abandoned_chains},
    labels,
};
use crate::{
    names::{API_PORT, CONTROL_PORT, METRICS_PORT, Names, SEED_KEY},
    resources::{
        Key, Kind, gateway, metadata,
        parts::{
            all_pods, container_port, ingress_rule, one_at_a_time, pods, policy, probe, selecting,
            spread, variable,
        },
        pod::{Workload, annotate},
    },
    spec::Cluster,
};
use cretoai_control::archiver::ARCHIVER_STATUS_PATH;
use cretoai_crds::{Continuous, Destination, History};
use cretoai_types::Hash;
use k8s_openapi::api::{
    apps::v1::{Deployment, DeploymentSpec},
    core::v1::{EnvVar, PodTemplateSpec, SecretKeySelector, Service, ServicePort, ServiceSpec},
};
use kube::api::ObjectMeta;
use std::{collections::BTreeMap, net::SocketAddr};

/// Annotation on the archiver's pods: the fingerprint of their key.
const READER: &str = "cretoai.io/reader";

/// Annotation on pods: a digest of the Secrets and the CA that they read at startup, so that a
/// change of those replaces the pods.
pub(crate) const INPUTS: &str = "cretoai.io/inputs";
/// The status route of the history reader.
pub(crate) const HISTORY_STATUS_PATH: &str = "/status";
/// The archiver's route with the state of its anchors.
pub(crate) const ANCHORS_STATUS_PATH: &str = "/status/anchors";
pub(crate) use cretoai_control::archiver::SUCCESSORS_PATH;

type Labels = BTreeMap<String, String>;

/// Returns the labels of the pods of `component`, which is "archiver" or "history".
pub(crate) fn selector(names: &Names, component: &str) -> Labels {
    let mut labels = labels(names);
    labels.insert("app.kubernetes.io/component".into(), component.into());
    labels
}

pub(crate) fn archiver_keys(names: &Names) -> [Key; 3] {
    [Kind::Deployment, Kind::NetworkPolicy, Kind::Service]
        .map(|kind| Key { kind, name: names.archiver() })
}

pub(crate) fn history_keys(names: &Names) -> [Key; 4] {
    [Kind::Service, Kind::Deployment, Kind::NetworkPolicy, Kind::PodDisruptionBudget]
        .map(|kind| Key { kind, name: names.history() })
}

/// Returns the keys of Secrets that [`INPUTS`] covers, sorted by Secret.
pub(crate) fn secret_inputs(
    cluster: &Cluster,
    destination: &Destination,
) -> Vec<SecretKeySelector> {
    let extra = cluster.spec.backup.as_ref().map_or(&[][..], |backup| &backup.env);
    // Only the references to Secrets are used, so the chain ID may be empty.
    let mut variables = variables(&cluster.names, destination, "", extra);
    variables.extend(
        cluster.continuous().iter().flat_map(|spec| &spec.anchoring).flat_map(anchoring_variables),
    );

    let mut sources: Vec<_> =
        variables.into_iter().filter_map(|variable| variable.value_from?.secret_key_ref).collect();
    sources.sort_by(|left, right| left.name.cmp(&right.name));
    sources
}

/// Wraps the pod template of a Job in a Deployment. Returns `None` if it has no container.
fn deployment(
    metadata: ObjectMeta,
    selector: &Labels,
    replicas: i32,
    mut template: PodTemplateSpec,
) -> Option<Deployment> {
    let pod = template.spec.as_mut()?;
    pod.restart_policy = Some("Always".into());
    pod.topology_spread_constraints = Some(spread(selector));
    pod.containers.first_mut()?.termination_message_policy = Some("FallbackToLogsOnError".into());

    let spec = DeploymentSpec {
        replicas: Some(replicas),
        selector: selecting(selector.clone()),
        template,
        ..DeploymentSpec::default()
    };
    Some(Deployment { metadata, spec: Some(spec), status: None })
}

fn service_spec(selector: &Labels, name: &str, port: u16) -> ServiceSpec {
    let port = ServicePort { name: Some(name.into()), port: port.into(), ..ServicePort::default() };
    ServiceSpec { selector: Some(selector.clone()), ports: Some(vec![port]), ..Default::default() }
}

/// Renders the archiver's Deployment, NetworkPolicy and Service.
///
/// `reader` is the fingerprint of its key and `inputs` the value of [`INPUTS`]; a change of either
/// replaces the pod. `expiry` has the variables that make it remove old records from the bucket.
/// `source` is set after the user has changed the destination: it is the earlier one, whose history
/// the archiver copies.
pub(crate) fn archiver(
    builder: &JobBuilder<'_>,
    spec: &Continuous,
    (reader, inputs): (Hash, Hash),
    expiry: &[EnvVar],
    source: Option<&Destination>,
) -> [Desired; 3] {
    let cluster = builder.cluster;
    let names = &cluster.names;
    let name = names.archiver();
    let selector = selector(names, "archiver");

    let arguments = vec![
        "archive".to_owned(),
        format!("--node={}.{}.svc:{CONTROL_PORT}", names.headless(), names.namespace),
        format!("--reader=/etc/key/{SEED_KEY}"),
        format!("--cluster={}", names.chain()),
        format!("--max-lag={}s", spec.max_lag_seconds),
        format!("--listen={}", SocketAddr::new(builder.settings.listen_ip, METRICS_PORT)),
    ];
    let mut template = builder.pod(Workload::Archiver, selector.clone(), arguments, Some(&name));
    annotate(&mut template, LOCATION, builder.destination.location());
    annotate(&mut template, READER, reader);
    annotate(&mut template, INPUTS, inputs);

    for container in template.spec.iter_mut().flat_map(|pod| &mut pod.containers) {
        container.env.get_or_insert_default().extend(
            spec.anchoring.iter().flat_map(anchoring_variables).chain(expiry.iter().cloned()),
        );
        container.ports = Some(vec![container_port("status", METRICS_PORT, "TCP")]);
        // Admission policies may require both probes. The numbers are the period and the timeout in
        // seconds, and the failure threshold.
        container.liveness_probe = Some(probe(ARCHIVER_STATUS_PATH, 20, 10, 6));
        container.readiness_probe = Some(probe(ARCHIVER_STATUS_PATH, 5, 5, 6));

        // Summaries are the search indexes in the bucket, which the history reader needs.
        let summaries = spec.history.as_ref().map(|_| variable("CRETO_SUMMARIES", "true"));
        container.env.get_or_insert_default().extend(summaries);

        // `abandonedDestinations` lists earlier buckets whose history is not to be copied. The
        // archiver hears of it only while there is no `source` that it still has to copy.
        let abandons =
            cluster.spec.backup.iter().any(|backup| !backup.abandoned_destinations.is_empty());
        if abandons && source.is_none() {
            container
                .env
                .get_or_insert_default()
                .push(variable("CRETO_BACKUP_ABANDON_EARLIER", "true"));
        }
    }
    if let Some(source) = source {
        attach_source(&mut template, source);
    }

    let metadata = || metadata::owned(cluster, &name, selector.clone());
    // Two archivers do no harm, so the default rollout, which starts the new pod first, is safe. A
    // cluster that hibernates stops all its pods.
    let replicas = if cluster.hibernates() { 0 } else { 1 };
    let deployment = deployment(metadata(), &selector, replicas, template);

    // The gateway reads the anchors and the successors through this Service. It needs the
    // successors if it `fences`, that is, refuses writes once there is one.
    let service = (spec.anchoring.is_some() || cluster.fences()).then(|| {
        let spec = service_spec(&selector, "anchors", METRICS_PORT);
        let spec = Some(ServiceSpec { cluster_ip: Some("None".into()), ..spec });
        Service { metadata: metadata(), spec, status: None }
    });

    let ingress = vec![ingress_rule(Some(all_pods()), METRICS_PORT, "TCP")];
    [
        desired(Kind::Deployment, &name, deployment),
        desired(Kind::NetworkPolicy, &name, Some(policy(metadata(), selector.clone(), ingress))),
        desired(Kind::Service, &name, service),
    ]
}

/// Returns the destination as the history reader accesses it.
///
/// If the reader has its own credentials or ServiceAccount, they replace the writer's entirely.
pub(crate) fn history_destination(backups: &Destination, spec: &History) -> Destination {
    let mut own = backups.clone();
    if spec.credentials_secret.is_some() || spec.service_account_name.is_some() {
        own.service_account_name.clone_from(&spec.service_account_name);
        let s3 = own.s3.iter_mut().map(|s3| &mut s3.credentials_secret);
        let azure = own.azure.iter_mut().map(|azure| &mut azure.access.credentials_secret);
        let gcs = own.gcs.iter_mut().map(|gcs| &mut gcs.access.credentials_secret);
        s3.chain(azure).chain(gcs).for_each(|secret| secret.clone_from(&spec.credentials_secret));
    }
    own
}

/// Renders the history reader's NetworkPolicy, Deployment, Service and PodDisruptionBudget.
pub(crate) fn history(builder: &JobBuilder<'_>, spec: &History, inputs: Hash) -> [Desired; 4] {
    let cluster = builder.cluster;
    let names = &cluster.names;
    let name = names.history();
    let selector = selector(names, "history");

    let address = |port: u16| SocketAddr::new(builder.settings.listen_ip, port);
    let arguments = vec![
        "serve".to_owned(),
        format!("--history-key=/etc/key/{SEED_KEY}"),
        format!("--listen={}", address(API_PORT)),
        format!("--metrics-listen={}", address(METRICS_PORT)),
    ];
    let mut template = builder.pod(Workload::History, selector.clone(), arguments, Some(&name));
    annotate(&mut template, INPUTS, inputs);

    // These are the IDs of other chains in the bucket that the user has given up.
    let abandoned = abandoned_chains(cluster);
    for container in template.spec.iter_mut().flat_map(|pod| &mut pod.containers) {
        let abandoned = abandoned.iter().map(|chains| variable(ABANDONED_CHAINS, chains));
        container.env.get_or_insert_default().extend(abandoned);
        container.ports = Some(vec![
            container_port("history", API_PORT, "TCP"),
            container_port("status", METRICS_PORT, "TCP"),
        ]);
        container.liveness_probe = Some(probe(HISTORY_STATUS_PATH, 20, 10, 6));
        container.readiness_probe = Some(probe("/ready", 5, 5, 6));
    }

    let metadata = || metadata::owned(cluster, &name, selector.clone());
    let replicas = if cluster.hibernates() { 0 } else { spec.replicas };
    let deployment = deployment(metadata(), &selector, replicas, template);
    let service = service_spec(&selector, "history", API_PORT);
    let service = Service { metadata: metadata(), spec: Some(service), status: None };
    let ingress = vec![
        ingress_rule(Some(pods(selecting(gateway::selector(names)))), API_PORT, "TCP"),
        ingress_rule(Some(all_pods()), METRICS_PORT, "TCP"),
    ];
    [
        desired(Kind::NetworkPolicy, &name, Some(policy(metadata(), selector.clone(), ingress))),
        desired(Kind::Deployment, &name, deployment),
        desired(Kind::Service, &name, Some(service)),
        desired(
            Kind::PodDisruptionBudget,
            &name,
            Some(one_at_a_time(metadata(), selector.clone())),
        ),
    ]
}
