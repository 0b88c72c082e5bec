//! Selects the Events of one cluster for its support bundle.
//!
//! An Event has only the kind and the name of its object, and not its labels. A prefix of the name
//! would not do, because the objects of `prod-eu` also start with `prod-`. So an Event is taken
//! only if its object is in the bundle, or is a deleted pod, claim or Job with exactly a name that
//! this cluster gives.

use super::Bundle;
use crate::access::{Scope, limited};
use k8s_openapi::{api::core::v1::Event, jiff::Timestamp};
use kube::api::ListParams;
use std::collections::BTreeSet;

/// The number of Events that one request lists.
const PAGE_SIZE: u32 = 500;
/// The length of the random suffix in the name of a pod of a ReplicaSet or a Job.
const POD_SUFFIX_LENGTH: usize = 5;

/// The objects that belong to one cluster.
pub(super) struct ClusterObjects {
    /// The name of the CretoCluster.
    cluster: String,
    /// The kind and the name of each object that was listed.
    listed: BTreeSet<(String, String)>,
}

impl ClusterObjects {
    pub(super) const fn new(cluster: String) -> Self {
        Self { cluster, listed: BTreeSet::new() }
    }

    /// Records that the objects of this `kind` with these `names` belong to the cluster.
    pub(super) fn extend(&mut self, kind: &str, names: impl IntoIterator<Item = String>) {
        self.listed.extend(names.into_iter().map(|name| (kind.to_owned(), name)));
    }

    /// Returns true if the object belongs to the cluster, or did until it was deleted.
    fn contains(&self, kind: &str, name: &str) -> bool {
        if self.is_listed(kind, name) {
            return true;
        }
        match kind {
            "CretoCluster" => name == self.cluster,
            "Pod" => self.is_node_pod(name) || self.is_generated_pod(name),
            "PersistentVolumeClaim" => {
                name.strip_prefix("data-").is_some_and(|pod| self.is_node_pod(pod))
            }
            "Job" => self.is_job(name),
            _ => false,
        }
    }

    fn is_listed(&self, kind: &str, name: &str) -> bool {
        self.listed.contains(&(kind.to_owned(), name.to_owned()))
    }

    /// Returns true for a pod of the cluster's StatefulSet.
    fn is_node_pod(&self, pod: &str) -> bool {
        without_number(pod) == Some(self.cluster.as_str())
    }

    /// Returns true for a pod of one of the cluster's ReplicaSets or Jobs.
    fn is_generated_pod(&self, pod: &str) -> bool {
        let Some((owner, suffix)) = pod.rsplit_once('-') else { return false };
        let is_owner_ours = self.is_listed("ReplicaSet", owner) || self.is_job(owner);
        suffix.len() == POD_SUFFIX_LENGTH && is_owner_ours
    }

    /// Returns true for a Job of the cluster or of one of its backups, even if the operator has
    /// deleted it.
    fn is_job(&self, job: &str) -> bool {
        let suffix = job.strip_prefix(self.cluster.as_str());
        let is_of_cluster = matches!(suffix, Some("-restore" | "-ledgers"));

        // A backup's Jobs are named `BACKUP-upload-ATTEMPT` and `BACKUP-verify-ATTEMPT`.
        let is_of_backup = match without_number(job).and_then(|name| name.rsplit_once('-')) {
            Some((backup, "upload" | "verify")) => self.is_listed("CretoBackup", backup),
            _ => false,
        };
        self.is_listed("Job", job) || is_of_cluster || is_of_backup
    }
}

/// Returns `NAME` if `name` has the form `NAME-NUMBER`.
fn without_number(name: &str) -> Option<&str> {
    let (rest, number) = name.rsplit_once('-')?;
    number.parse::<u32>().is_ok().then_some(rest)
}

/// Adds the Events about `objects`, oldest first. If a page cannot be read, the bundle says so, and
/// has the Events of the earlier pages.
pub(super) async fn add(scope: &Scope, objects: &ClusterObjects, bundle: &mut Bundle) {
    let concerns_cluster = |event: &&Event| {
        let object = &event.involved_object;
        let kind = object.kind.as_deref().unwrap_or_default();
        let name = object.name.as_deref().unwrap_or_default();
        objects.contains(kind, name)
    };

    let api = scope.api::<Event>();
    let mut parameters = ListParams::default().limit(PAGE_SIZE);
    let mut lines: Vec<(Option<Timestamp>, String)> = Vec::new();
    loop {
        let page = limited("listing Events", api.list(&parameters)).await;
        let Some(page) = bundle.read("Events", page) else { break };
        lines.extend(page.items.iter().filter(concerns_cluster).map(event_line));

        parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if parameters.continue_token.is_none() {
            break;
        }
    }

    lines.sort();
    let lines: Vec<String> = lines.into_iter().map(|(_, line)| line).collect();
    bundle.text("events.txt", &lines.join("\n"));
}

/// Returns the time by which an Event is sorted, and its line.
fn event_line(event: &Event) -> (Option<Timestamp>, String) {
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    let at = last.or_else(|| event.event_time.as_ref().map(|time| time.0));
    let at = at.or_else(|| event.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let object = &event.involved_object;
    let line = format!(
        "{}  {:<7}  {}/{}  {}  {} (x{})",
        at.map_or_else(|| "-".to_owned(), |at| at.to_string()),
        text(&event.type_),
        text(&object.kind),
        text(&object.name),
        text(&event.reason),
        text(&event.message),
        event.count.unwrap_or(1),
    );
    (at, line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_objects_belong_to_the_cluster_and_those_with_a_similar_name_do_not() {
        let mut objects = ClusterObjects::new("prod".into());
        objects.extend("Service", ["prod-api".to_owned()]);
        objects.extend("ReplicaSet", ["prod-api-7d9c5b6f4".to_owned()]);
        objects.extend("CretoBackup", ["monday".to_owned()]);

        for (kind, name) in [
            ("CretoCluster", "prod"),
            ("CretoBackup", "monday"),
            ("Service", "prod-api"),
            ("Pod", "prod-12"),
            ("Pod", "prod-api-7d9c5b6f4-x2k8p"),
            ("Pod", "prod-restore-x2k8p"),
            ("PersistentVolumeClaim", "data-prod-12"),
            ("Job", "prod-ledgers"),
            ("Job", "monday-upload-0"),
        ] {
            assert!(objects.contains(kind, name), "{kind}/{name}");
        }
        for (kind, name) in [
            ("CretoCluster", "prod-eu"),
            ("CretoCluster", "prod-api"),
            ("StatefulSet", "prod-1"),
            ("Deployment", "prod"),
            ("Pod", "prod-eu-0"),
            ("Pod", "prod-restore-0"),
            ("Pod", "prod-eu-api-7d9c5b6f4-x2k8p"),
            ("PersistentVolumeClaim", "data-prod-eu-0"),
            ("Job", "prod-eu-restore"),
            ("Job", "prod-eu-first-5a3c0000-upload-0"),
        ] {
            assert!(!objects.contains(kind, name), "{kind}/{name}");
        }
    }
}
