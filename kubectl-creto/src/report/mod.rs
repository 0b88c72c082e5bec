//! `kubectl creto report`: writes a support bundle, an archive for somebody who helps remotely.
//!
//! Invariant: the bundle holds no secret ([`redact`]). It lists whatever could not be read, with
//! the reason, so that a missing part is not mistaken for a healthy one.
//!
//! A `Snapshot` is what the plugin has already read about the cluster. A node is the Creto process
//! in a pod of the cluster's StatefulSet, and not a Kubernetes Node. `ABOUT` lists the bundle's
//! files.

mod events;
mod redact;

use crate::{
    access::{Scope, limited},
    error::Error,
    logs::of_pod,
    merge::Line,
    snapshot::{CLUSTER, OPERATOR, Operator, Snapshot, from_port},
    status::{page, status_report},
};
use cretoai_control::files::open_private;
use cretoai_crds::CretoClusterSpec;
use events::ClusterObjects;
use flate2::{Compression, write::GzEncoder};
use futures::future::join_all;
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, ReplicaSet, StatefulSet},
        batch::v1::{CronJob, Job},
        core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service},
        networking::v1::NetworkPolicy,
        policy::v1::PodDisruptionBudget,
    },
    jiff::Timestamp,
};
use kube::{
    Api, ResourceExt,
    api::{ApiResource, DynamicObject, ListParams},
};
use redact::Redactor;
use serde_json::{Value, json};
use std::{
    fs::{File, OpenOptions},
    io::Write,
    path::{Path, PathBuf},
};

/// The newest lines of each log that are taken along.
const MAX_LOG_LINES: i64 = 20_000;
/// The port on which a node serves its metrics.
const METRICS_PORT: u16 = 9090;
/// The most bytes of one file. A longer file loses its beginning.
const MAX_FILE_BYTES: usize = 16 << 20;

/// Where the archive goes.
#[derive(clap::Args, Clone, Debug)]
pub struct Report {
    /// The CretoCluster.
    pub name: String,
    /// The archive. The default is NAME-report-TIME.tar.gz in this directory.
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// The files of the archive, each without secrets.
struct Bundle {
    redactor: Redactor,
    files: Vec<(String, Vec<u8>)>,
    /// The parts that could not be read.
    missing: Vec<String>,
}

impl Bundle {
    /// Adds a text file, cut to its last [`MAX_FILE_BYTES`] and redacted.
    fn text(&mut self, name: &str, text: &str) {
        let text = self.redactor.text(tail(text, MAX_FILE_BYTES));
        self.files.push((name.into(), text.into_bytes()));
    }

    /// Adds a pod's log, and notes the error if a part of it could not be read.
    fn log(&mut self, name: &str, (lines, missing): (Vec<Line>, Option<Error>)) {
        let lines = lines.iter().map(|line| format!("{} {}\n", line.at, line.text));
        self.text(&format!("logs/{name}.log"), &lines.collect::<String>());
        self.missing.extend(missing.map(|error| error.to_string()));
    }

    /// Adds Kubernetes objects as one redacted JSON file.
    fn objects(&mut self, name: &str, mut objects: Vec<Value>) -> Result<(), Error> {
        objects.iter_mut().for_each(|object| self.redactor.object(object));
        let text = serde_json::to_vec_pretty(&objects)?;
        self.files.push((format!("resources/{name}.json"), text));
        Ok(())
    }

    /// Returns the value of `response`, or notes `what` as missing and returns `None`.
    fn read<T>(&mut self, what: &str, response: Result<T, impl std::fmt::Display>) -> Option<T> {
        match response {
            Ok(value) => Some(value),
            Err(error) => {
                self.missing.push(format!("{what}: {error}"));
                None
            }
        }
    }
}

/// Returns the last bytes of a text, from the beginning of a line on.
fn tail(text: &str, max_bytes: usize) -> &str {
    if text.len() <= max_bytes {
        return text;
    }
    let end = text.as_bytes().get(text.len() - max_bytes..).unwrap_or_default();
    // The cut usually falls inside a line, whose rest is skipped. Without a line break, nothing is
    // left.
    let line = end.iter().position(|byte| *byte == b'\n').map_or(max_bytes, |at| at + 1);
    text.get(text.len() - max_bytes + line..).unwrap_or_default()
}

/// Writes the archive. Returns its path.
pub async fn write(scope: &Scope, args: &Report, snapshot: &Snapshot) -> Result<PathBuf, Error> {
    let mut bundle = Bundle { redactor: Redactor::new()?, files: Vec::new(), missing: Vec::new() };
    let status_report = status_report(snapshot);
    let colour = false;
    bundle.text("status.txt", &page(&status_report, snapshot.now, colour));
    bundle.text("status.json", &serde_json::to_string_pretty(&status_report)?);
    let objects = resources(scope, snapshot, &mut bundle).await?;
    events::add(scope, &objects, &mut bundle).await;
    nodes(scope, snapshot, &mut bundle).await;
    if let Ok(operator) = &snapshot.operator {
        of_operator(scope, operator, &mut bundle).await?;
    }

    let stamp = snapshot.now.strftime("%Y%m%dt%H%M%Sz").to_string();
    let directory = format!("{}-report-{stamp}", args.name);
    let missing = match bundle.missing.as_slice() {
        [] => "Everything could be read.\n".to_owned(),
        missing => format!("This could not be read:\n{}\n", missing.join("\n")),
    };
    bundle.text("README.txt", &format!("{ABOUT}\n{missing}"));
    let path = args.file.clone().unwrap_or_else(|| format!("{directory}.tar.gz").into());
    pack(&path, &directory, &bundle.files, snapshot.now).map_err(Error::file(&path))?;
    Ok(path)
}

const ABOUT: &str = "\
status.txt      the cluster on one screen, as `kubectl creto status` showed it
resources/      objects of Kubernetes; of Secrets only the names
events.txt      Events about them, oldest first
logs/           the nodes' and the operator's logs
nodes/          the status that each node reports, and its metrics

The values of Secrets were never asked for. Anything that looks like a secret in the
other texts was replaced by [removed]. This archive contains no payloads.
";

/// Adds the CretoCluster, its backups, and everything that carries the cluster's label. Returns
/// which objects those are.
async fn resources(
    scope: &Scope,
    snapshot: &Snapshot,
    bundle: &mut Bundle,
) -> Result<ClusterObjects, Error> {
    let mut found = ClusterObjects::new(snapshot.cluster.name_any());
    bundle.objects("cretocluster", vec![serde_json::to_value(&snapshot.cluster)?])?;
    let backups = snapshot.backups.clone();
    if let Some(backups) = bundle.read("CretoBackups", backups) {
        found.extend("CretoBackup", backups.iter().map(ResourceExt::name_any));
        let backups = backups.iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
        bundle.objects("cretobackups", backups)?;
    }

    let selector =
        ListParams::default().labels(&format!("{CLUSTER}={}", snapshot.cluster.name_any()));
    let kinds = [
        ApiResource::erase::<Pod>(&()),
        ApiResource::erase::<StatefulSet>(&()),
        ApiResource::erase::<Deployment>(&()),
        ApiResource::erase::<ReplicaSet>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<ConfigMap>(&()),
        ApiResource::erase::<PersistentVolumeClaim>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
        ApiResource::erase::<NetworkPolicy>(&()),
        ApiResource::erase::<CronJob>(&()),
        ApiResource::erase::<Job>(&()),
    ];

    let listed = kinds.iter().map(|kind| {
        let api: Api<DynamicObject> =
            Api::namespaced_with(scope.client.clone(), &scope.namespace, kind);
        let selector = selector.clone();
        async move { limited(&format!("listing {}", kind.plural), api.list(&selector)).await }
    });
    let listed = join_all(listed).await;
    for (kind, listed) in kinds.iter().zip(listed) {
        if let Some(list) = bundle.read(&kind.plural, listed) {
            found.extend(&kind.kind, list.items.iter().map(ResourceExt::name_any));
            let objects = list.items.iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
            bundle.objects(&kind.plural, objects)?;
        }
    }

    secret_names(scope, snapshot, bundle).await?;
    Ok(found)
}

/// Adds the names of the Secrets that carry the cluster's label, or that its spec names.
///
/// Only metadata is requested, so the API server leaves the values out. The annotations are dropped
/// too, because they may repeat the values.
async fn secret_names(
    scope: &Scope,
    snapshot: &Snapshot,
    bundle: &mut Bundle,
) -> Result<(), Error> {
    let secrets = scope.api::<Secret>();
    let everything = ListParams::default();
    let secrets = limited("listing Secrets", secrets.list_metadata(&everything)).await;
    if let Some(mut secrets) = bundle.read("the names of Secrets", secrets) {
        let spec = &snapshot.cluster.spec;
        let name = snapshot.cluster.name_any();
        let named = named_secrets(spec);
        secrets.items.retain(|secret| {
            let label = secret.metadata.labels.as_ref().and_then(|labels| labels.get(CLUSTER));
            label == Some(&name) || named.contains(&secret.metadata.name.as_deref())
        });
        let summary = |secret: &kube::core::PartialObjectMeta<Secret>| {
            json!({
                "name": secret.metadata.name,
                "labels": secret.metadata.labels,
                "created": secret.metadata.creation_timestamp,
                "owners": secret.metadata.owner_references,
            })
        };
        bundle.objects("secrets", secrets.items.iter().map(summary).collect())?;
    }
    Ok(())
}

/// Returns the Secrets that a spec names. The user creates them, so they may lack the label.
fn named_secrets(spec: &CretoClusterSpec) -> Vec<Option<&str>> {
    let gateway = spec.api.as_ref();
    let tls = gateway.and_then(|api| api.tls.as_ref()?.secret_name.as_deref());
    let tokens = gateway.and_then(|api| Some(api.tokens.as_ref()?.secret_name.as_str()));
    let destination = spec.backup.as_ref().map(|backup| &backup.destination);
    let bucket = destination.and_then(|destination| destination.store().credentials_secret);
    let backups = destination.and_then(|destination| destination.encryption_secret.as_deref());
    let images = spec.pod_template.image_pull_secrets.iter().map(|name| Some(name.as_str()));
    let named = [tls, tokens, bucket, backups].into_iter().chain(images);
    named.filter(Option::is_some).collect()
}

/// Adds each node's log, metrics and status.
async fn nodes(scope: &Scope, snapshot: &Snapshot, bundle: &mut Bundle) {
    let api = &scope.api::<Pod>();
    let read = snapshot.pods.iter().flat_map(|pods| pods.iter()).map(|(name, pod)| async move {
        let metrics = from_port(scope, name, METRICS_PORT, "/metrics").await;
        (name, of_pod(api, pod, None, MAX_LOG_LINES).await, metrics)
    });
    for (name, log, metrics) in join_all(read).await {
        bundle.log(name, log);
        if let Some(metrics) = bundle.read(&format!("metrics of {name}"), metrics) {
            bundle.text(&format!("nodes/{name}.metrics"), &metrics);
        }
        match snapshot.node_statuses.get(name) {
            Some(Ok(response)) => {
                let text = serde_json::to_string_pretty(response).unwrap_or_default();
                bundle.text(&format!("nodes/{name}.json"), &text);
            }
            Some(Err(reason)) => {
                bundle.missing.push(format!("the status that {name} reports: {reason}"))
            }
            None => {}
        }
    }
}

/// Adds the operator's pods and their logs.
async fn of_operator(scope: &Scope, operator: &Operator, bundle: &mut Bundle) -> Result<(), Error> {
    let api: Api<Pod> = Api::namespaced(scope.client.clone(), &operator.namespace);
    let of_operators = ListParams::default().labels(OPERATOR);
    let pods = limited("listing the operator's pods", api.list(&of_operators)).await;
    let Some(pods) = bundle.read("the operator's pods", pods) else { return Ok(()) };
    for pod in &pods.items {
        let log = of_pod(&api, pod, None, MAX_LOG_LINES).await;
        bundle.log(&format!("operator-{}", pod.name_any()), log);
    }
    let pods = pods.items.iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
    bundle.objects("operator-pods", pods)
}

/// Writes an archive that only its owner may read. It never replaces a file.
fn pack(
    path: &Path,
    directory: &str,
    files: &[(String, Vec<u8>)],
    now: Timestamp,
) -> std::io::Result<()> {
    let file = open_private(path, OpenOptions::new().write(true).create_new(true))?;
    let written = fill(file, directory, files, now);
    if written.is_err() {
        // Half an archive helps nobody, and the error says why there is none.
        std::fs::remove_file(path)?;
    }
    written
}

/// Writes `files` into `file` as a .tar.gz, below `directory`.
fn fill(
    file: File,
    directory: &str,
    files: &[(String, Vec<u8>)],
    now: Timestamp,
) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(u64::try_from(now.as_second()).unwrap_or_default());
        archive.append_data(&mut header, format!("{directory}/{name}"), content.as_slice())?;
    }
    archive.into_inner()?.finish()?.flush()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_long_log_keeps_its_end_in_whole_lines() {
        assert_eq!(tail("one\ntwo\nthree\n", 100), "one\ntwo\nthree\n");
        assert_eq!(tail("one\ntwo\nthree\n", 9), "three\n");
        assert_eq!(tail("né\nzwei", 6), "zwei");
        assert_eq!(tail("no line ends here", 4), "");
    }

    #[test]
    fn an_archive_is_its_owners_and_replaces_nothing() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.tar.gz");
        let files = [("logs/a.log".to_owned(), b"line\n".to_vec())];
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        pack(&path, "prod", &files, now).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let file = flate2::read::GzDecoder::new(File::open(&path).unwrap());
        let mut archive = tar::Archive::new(file);
        let names: Vec<String> = archive
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().to_string_lossy().into_owned())
            .collect();
        assert_eq!(names, ["prod/logs/a.log"]);
        assert!(pack(&path, "prod", &files, now).is_err());
        assert!(path.exists());
    }
}
