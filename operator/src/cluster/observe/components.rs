//! The observe stage for a cluster's components: all that it owns besides the chain, such as
//! credentials, the archiver, the history reader and the backup schedule.
//!
//! The archiver copies the ledger to a bucket, and the history reader serves records from there.
//!
//! This stage reads only what the checks that are due in this reconcile need. Secrets are read by
//! name, never listed.
//!
//! The gateway is the ledger's HTTP API. Its clients' tokens are derived from a secret seed, and
//! the client list, another Secret, records which tokens were issued.

use super::{get, hosts, jobs, metadata};
use crate::{
    api,
    cluster::{
        gateways::{Diagnostics, Gateways},
        protection::Protection,
        snapshot::{DueChecks, Read, ScheduleRuns, Snapshot, running_ip, text},
    },
    failure::Failure,
    names::copy_of,
    nodes::Connector,
    resources::{
        Key, Kind,
        backup::{
            deployments::{self, ANCHORS_STATUS_PATH, HISTORY_STATUS_PATH, SUCCESSORS_PATH},
            jobs::upload_name,
            schedule,
        },
        gateway_managed_selector,
    },
    spec::{Cluster, Settings},
};
use cretoai_control::{archiver::ARCHIVER_STATUS_PATH, gateway::CONFIG_PATH};
use cretoai_crds::{
    ApiClient,
    client_list::{ClientList, LIST_KEY, list_secret, seed_secret},
    conditions::lost_nodes,
    recovery_file::References,
};
use futures::future::{OptionFuture, join_all};
use k8s_openapi::{api::core::v1::Secret, jiff::Timestamp};
use kube::{Api, Client, ResourceExt};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tracing::warn;

fn read<T>(what: &str, result: kube::Result<T>) -> Read<T> {
    result.map_err(|error| Failure::of_request(&error).context(format!("reading {what}")))
}

/// Returns the names of the Secrets, and the keys of the other objects, that the due checks need.
fn dependencies(
    cluster: &Cluster,
    settings: &Settings,
    due: &DueChecks,
) -> (BTreeSet<String>, BTreeSet<Key>) {
    let names = &cluster.names;
    let name = &names.cluster;
    let mut secrets = BTreeSet::new();
    let mut keys = BTreeSet::new();
    // The operator keeps a second Secret as a copy of each of these, from which it rebuilds a
    // deleted one. The copy is read too.
    let mut with_copy = Vec::new();
    let config_map = |name| Key { kind: Kind::ConfigMap, name };

    // These Secrets hold the keys that encrypt backups. The key ring keeps every such key ever
    // used, so that old backups stay readable.
    if (due.credentials || due.archive || due.backups) && !cluster.encryption_secrets().is_empty() {
        secrets.extend(cluster.encryption_secrets());
        with_copy.push(names.key_ring());
    }

    if due.credentials {
        if let Some(api) = &cluster.spec.api {
            secrets.extend(api.tls.iter().map(|tls| tls.secret(name)));
            secrets.extend(api.tokens.iter().map(|tokens| tokens.secret_name.clone()));
            with_copy.extend(api.tls.as_ref().and_then(|tls| tls.ca_secret(name)));
        }
        if cluster.has_client_list() {
            with_copy.extend([seed_secret(name), list_secret(name)]);
            secrets
                .extend(cluster.clients().map(|client| ApiClient::secret_name(name, &client.name)));
        }
        if cluster.spec.backup.is_some() {
            // These are the objects that the cluster depends on. They are read for the check of the
            // recovery file, the copy of its keys that a person saves for a restore. The portable
            // spec is the user's spec without defaults.
            let references = References::of(name, &cluster.portable_spec);
            secrets.extend(references.secrets);
            keys.extend(references.config_maps.into_iter().map(config_map));
        }
    }

    if due.archive {
        // The objects of both Deployments and the Secrets with their own keys are read even if
        // archiving is off, so that they can be removed. The operator needs the control key to
        // authorize the archiver on the nodes. The archiver uploads the client list.
        keys.extend(deployments::archiver_keys(names));
        keys.extend(deployments::history_keys(names));
        with_copy.extend([names.archiver(), names.history()]);
        secrets.extend([names.control_key(), list_secret(name)]);
        if let Some((backup, spec)) = cluster.spec.backup.as_ref().zip(cluster.continuous()) {
            let inputs = deployments::secret_inputs(cluster, &backup.destination);
            secrets.extend(inputs.into_iter().map(|source| source.name));
            secrets
                .extend(spec.history.iter().flat_map(|reader| reader.credentials_secret.clone()));
            keys.extend(backup.destination.store().ca_config_map.map(|ca| config_map(ca.into())));
        }
    }

    if due.backups {
        // Only the objects' keys are used, so the image is left empty.
        keys.extend(schedule::objects(cluster, settings, "").into_iter().map(|object| object.key));
        secrets.insert(names.control_key());
    }

    secrets.extend(with_copy.into_iter().flat_map(|name| [copy_of(&name), name]));
    (secrets, keys)
}

async fn read_secrets(
    client: &Client,
    namespace: &str,
    names: BTreeSet<String>,
) -> BTreeMap<String, Read<Option<Secret>>> {
    let api = &Api::namespaced(client.clone(), namespace);
    let reads = names.into_iter().map(|name| async move {
        let secret = read(&format!("Secret {name}"), api.get_opt(&name).await);
        (name, secret)
    });
    join_all(reads).await.into_iter().collect()
}

/// Returns the Secrets of the clients that are in the stored list, but no longer in the spec. They
/// are recognized by not having been read yet. A list that cannot be read or decoded yields none.
fn removed_clients(cluster: &str, snapshot: &Snapshot) -> BTreeSet<String> {
    let lists = [list_secret(cluster), copy_of(&list_secret(cluster))];
    let lists =
        lists.iter().flat_map(|name| ClientList::decode(&text(snapshot.secret(name)?, LIST_KEY)));
    let names = lists
        .flat_map(|list| list.clients)
        .map(|client| ApiClient::secret_name(cluster, &client.spec.name));
    names.filter(|name| !snapshot.secrets.contains_key(name)).collect()
}

/// Takes a snapshot of the components. It never fails as a whole: each read keeps its own error.
pub(crate) async fn observe(
    client: &Client,
    connector: &dyn Connector,
    cluster: &Cluster,
    settings: &Settings,
    due: DueChecks,
    now: Timestamp,
) -> Snapshot {
    let names = &cluster.names;
    let namespace = &names.namespace;
    let (secrets, keys) = dependencies(cluster, settings, &due);
    let search = names.ledger_search();

    let objects = keys.into_iter().map(|key| async move {
        let object = read(&key.to_string(), get(client, namespace, key.clone()).await);
        (key, object.map(|found| found.map(|(_, object)| object)))
    });
    let needs_backups = due.archive || due.backups;
    let (secrets, objects, pods, backups, search) = futures::join!(
        read_secrets(client, namespace, secrets),
        join_all(objects),
        OptionFuture::from(
            (needs_backups || due.credentials).then(|| api::list_pods(client, names))
        ),
        OptionFuture::from(needs_backups.then(|| api::list_backups(client, names))),
        OptionFuture::from(due.ledger_search.then(|| jobs::get(client, namespace, &search, now))),
    );

    let mut snapshot = Snapshot {
        due,
        now,
        entropy: rand::random(),
        secrets,
        unwritable: BTreeMap::new(),
        objects: objects.into_iter().collect(),
        pods: pods.map(|pods| read("pods", pods)),
        backups: backups.map(|backups| read("CretoBackups", backups)),
        search: search.map(|job| read("its Job", job)),
        reports: BTreeMap::new(),
        gateways: Gateways::default(),
        lost_hosts: None,
        unapplied: None,
        schedule: ScheduleRuns::default(),
    };

    // The remaining reads depend on the results of the first ones.
    if snapshot.due.credentials {
        let removed = removed_clients(&names.cluster, &snapshot);
        snapshot.secrets.extend(read_secrets(client, namespace, removed).await);
        if let Some(Ok(pods)) = &snapshot.pods {
            match hosts::lost(client, pods, now).await {
                Ok(lost) => snapshot.lost_hosts = Some(lost),
                Err(error) => warn!(cluster = names.cluster, %error, "cannot check the Nodes"),
            }
        }
        snapshot.gateways = poll_gateways(connector, cluster, &snapshot).await;
    }

    if snapshot.due.metadata {
        // Each attempt to upload a backup has a Secret of its own, numbered from 0.
        let uploads = snapshot.backups().into_iter().flatten().flat_map(|backup| {
            let failures = backup.status.as_ref().map_or(0, |status| status.failures.len());
            (0..=failures).map(|number| upload_name(&backup.name_any(), number))
        });
        let uploads = uploads.collect();
        snapshot.unapplied =
            Some(read("metadata", metadata::unapplied(client, cluster, uploads).await));
    }

    if snapshot.due.archive {
        poll_archive(connector, cluster, &mut snapshot).await;
    }

    // The CronJob is in the snapshot only if the check of the backups is due.
    if let Ok(Some(cron_job)) = snapshot.object(&schedule::key(cluster))
        && let Some(uid) = cron_job["metadata"]["uid"].as_str()
        && let Some(Ok(pods)) = &snapshot.pods
    {
        match jobs::scheduled(client, names, uid, pods, now).await {
            Ok(runs) => snapshot.schedule = runs,
            Err(error) => warn!(cluster = names.cluster, %error, "cannot list the scheduled Jobs"),
        }
    }
    snapshot
}

/// Asks each running gateway pod which configuration it has loaded.
async fn poll_gateways(
    connector: &dyn Connector,
    cluster: &Cluster,
    snapshot: &Snapshot,
) -> Gateways {
    let mut gateways = Gateways::new(cluster, None);
    let mut api = cluster.spec.api.iter();
    let has_files = api.any(|api| {
        api.authenticates() || api.tls.is_some() || api.queries.is_some() || api.intake.is_some()
    });
    // A gateway has nothing to confirm unless it loads files or rules, or is to refuse writes once
    // another chain has succeeded this one (`fences`).
    if !has_files && !cluster.fences() {
        return gateways;
    }

    let pods = match snapshot.pods(&gateway_managed_selector(&cluster.names)) {
        Ok(pods) => pods,
        Err(error) => {
            // The pods are unknown, so a stand-in without any protective rule is added. It holds
            // back new access of clients that needs a rule, such as storing only digests or logging
            // reads.
            let mut unknown = Gateways::new(cluster, Some(error.to_string()));
            unknown.protections.push(("the gateway".to_owned(), Protection::default()));
            return unknown;
        }
    };
    // If the Nodes could not be checked, the last status says which of them do not respond.
    let lost = match &snapshot.lost_hosts {
        Some(lost) => lost.keys().map(String::as_str).collect(),
        None => lost_nodes(&cluster.status),
    };

    let requests = Vec::from_iter(pods.iter().copied().filter_map(|pod| {
        let status = pod.status.as_ref()?;
        let container =
            status.container_statuses.iter().flatten().find(|container| container.name == "api")?;
        let ip = container.state.as_ref()?.running.as_ref().and(status.pod_ip.as_ref())?;
        let report = async move { connector.pod_status(ip.parse()?, CONFIG_PATH).await };
        Some(async move { (pod, report.await) })
    }));

    // The protective rules of each pod that has reported them.
    let mut reported = BTreeMap::new();
    for (pod, response) in join_all(requests).await {
        if let Ok(Some(response)) = &response
            && let Ok(rules) = Protection::deserialize(&response["rules"])
        {
            reported.insert(pod.name_any(), rules);
        }
        if let (Ok(Some(response)), None) = (&response, &pod.metadata.deletion_timestamp) {
            gateways.diagnostics.extend(Diagnostics::deserialize(response));
        }
        let report = response.and_then(|body| Ok(body.map(serde_json::from_value).transpose()?));
        gateways.add(pod, report, &lost);
    }

    // Collect the rules of every pod that could admit a client. One that has responded still
    // serves, even if it is terminating. A pod that has not reported may still come to serve
    // clients, with the rules in its spec.
    for pod in pods {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let has_ended = pod.metadata.deletion_timestamp.is_some()
            || matches!(phase, Some("Failed" | "Succeeded"));
        let report = reported.remove(&pod.name_any());
        if report.is_some() || !has_ended {
            let rules = report.unwrap_or_else(|| Protection::of_pod(pod));
            gateways.protections.push((pod.name_any(), rules));
        }
    }
    gateways
}

/// Adds the status responses of the archiver and the history reader to `snapshot`.
///
/// Besides its progress, the archiver reports successors, which are chains that were restored from
/// this one. With anchoring, it also reports on the ledger's hashes that it signs for outside
/// witnesses.
async fn poll_archive(connector: &dyn Connector, cluster: &Cluster, snapshot: &mut Snapshot) {
    let Some(spec) = cluster.continuous() else { return };
    let mut routes = vec![
        ("archiver", ARCHIVER_STATUS_PATH),
        ("archiver", SUCCESSORS_PATH),
        ("history", HISTORY_STATUS_PATH),
    ];
    routes.extend(spec.anchoring.as_ref().map(|_| ("archiver", ANCHORS_STATUS_PATH)));

    let mut requests = Vec::new();
    for (component, path) in routes {
        for pod in
            snapshot.pods(&deployments::selector(&cluster.names, component)).into_iter().flatten()
        {
            // A terminating pod on a lost Node stays, and never responds.
            let ip = running_ip(pod).filter(|_| pod.metadata.deletion_timestamp.is_none());
            let key = (pod.name_any(), path);
            requests.extend(ip.map(|ip| async move {
                (
                    key,
                    connector.pod_status(ip, path).await.map_err(|error| error.to_string().into()),
                )
            }));
        }
    }
    snapshot.reports.extend(join_all(requests).await);
}
