//! Finds out what the volumes of a chain hold, and whether the bucket has all of that, before
//! `restore --lost-quorum` deletes them.
//!
//! A volume counts as read only if its node reports its records. Any other volume may hold the only
//! copy of an acknowledged event, so only the user can give it up.
//!
//! A chain is the replicated log of records, which are numbered from 1. Its validators are the
//! nodes that vote on it, and a learner is a node that follows it without a vote. The volume of the
//! pod `NAME-N` has the claim `data-NAME-N`. In the status, only a validator has a node id.

use crate::{
    error::Error,
    recovery_file::failed,
    snapshot::{CLUSTER, Snapshot},
};
use cretoai_control::api::Role;
use cretoai_crds::CretoCluster;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use std::ops::RangeInclusive;

/// The content of a volume, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Its node reports these records.
    Records(RangeInclusive<u64>),
    /// It holds no record.
    Empty,
    /// It holds no record, and has replaced a validator's volume that is gone.
    Recreated,
    /// Its validator has left the chain, so the others have all later records.
    Retired,
    /// The user has given it up with `--lost`.
    Lost,
}

/// The volume of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Volume {
    pub(super) pod: String,
    /// The UID of the volume's claim.
    pub(super) uid: Option<String>,
    pub(super) content: Content,
}

impl Volume {
    pub(super) const fn records(&self) -> Option<&RangeInclusive<u64>> {
        match &self.content {
            Content::Records(records) => Some(records),
            _ => None,
        }
    }

    /// Returns the volume's line in the confirmation prompt.
    pub(super) fn describe(&self) -> String {
        let content = match &self.content {
            Content::Records(records) => {
                format!("records {} to {}", records.start(), records.end())
            }
            Content::Empty => "empty".into(),
            Content::Recreated => "recreated; the records of the earlier volume are gone".into(),
            Content::Retired => "not read; its validator has left the chain".into(),
            Content::Lost => "named as lost; it may hold acknowledged events".into(),
        };
        format!("  data-{}: {content}", self.pod)
    }
}

/// Returns the names of the validators, and of the pods that are to become validators.
pub(super) fn members(cluster: &CretoCluster) -> Vec<String> {
    let members = cluster.status.iter().flat_map(|status| &status.members);
    members.map(|member| member.name.clone()).collect()
}

/// Returns the pod of `claim`, if that is a claim of the cluster. The claim of a member that was
/// put back by hand may lack the labels.
pub(super) fn pod_of(
    claim: &PersistentVolumeClaim,
    cluster: &str,
    members: &[String],
) -> Option<String> {
    let pod = claim.metadata.name.as_ref()?.strip_prefix("data-")?;
    pod.strip_prefix(cluster)?.strip_prefix('-')?.parse::<usize>().ok()?;
    let is_labelled = claim.labels().get(CLUSTER).is_some_and(|label| label == cluster);
    (is_labelled || members.iter().any(|member| member == pod)).then(|| pod.to_owned())
}

/// Returns false if the claim has no volume yet, and so cannot hold a record.
fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.as_ref().is_none_or(|spec| spec.volume_name.is_some())
}

/// Fails if `claim` of `pod` may hold records that nobody has verified or given up. `inspected` has
/// the UIDs of the claims at the verification. For example, an admin may bind a retained volume
/// again between two runs of the command.
pub(super) fn check_inspected(
    claim: &PersistentVolumeClaim,
    pod: &String,
    inspected: &[&str],
    lost: &[String],
) -> Result<(), Error> {
    let is_inspected = claim.uid().is_some_and(|uid| inspected.contains(&&*uid));
    if is_inspected || !is_bound(claim) || lost.contains(pod) {
        return Ok(());
    }

    let reason = format!(
        "the claim data-{pod} is newer than the verified backup, and may hold acknowledged events; \
         copy its volume or set its reclaim policy to Retain, and run this again"
    );
    Err(Error::UnreadVolumes { pods: vec![pod.clone()], why: reason })
}

/// Returns the content of a volume that has neither a record nor a validator's key.
fn blank(snapshot: &Snapshot, pod: &str) -> Content {
    let mut members = snapshot.cluster.status.iter().flat_map(|status| &status.members);
    let was_validator = members.any(|member| member.name == pod && member.node_id.is_some());
    if was_validator { Content::Recreated } else { Content::Empty }
}

/// Returns true if `pod` is gone because of a scale-down. The status must list all validators
/// without it: an operator that has restarted may know only those with which the chain started.
fn has_left(snapshot: &Snapshot, pod: &str) -> bool {
    let Some(status) = &snapshot.cluster.status else { return false };
    let validators = status.members.iter().filter(|member| member.node_id.is_some()).count();
    let ordinal = pod.rsplit('-').next().and_then(|ordinal| ordinal.parse::<i32>().ok());

    let lists_all_validators =
        status.quorum.as_ref().is_some_and(|quorum| usize::try_from(quorum.size) == Ok(validators));
    let is_member = status.members.iter().any(|member| member.name == pod);
    let is_beyond_replicas =
        ordinal.is_some_and(|ordinal| ordinal >= snapshot.cluster.spec.replicas);
    let is_pod_gone = snapshot.pods.as_ref().is_ok_and(|pods| !pods.contains_key(pod));
    lists_all_validators && !is_member && is_beyond_replicas && is_pod_gone
}

/// Returns what the node `pod` reports of its volume, or why that is unknown.
fn read(snapshot: &Snapshot, pod: &str) -> Result<Content, String> {
    let status = snapshot.cluster.status.clone().unwrap_or_default();
    if has_left(snapshot, pod) {
        return Ok(Content::Retired);
    }

    let node = snapshot.node_statuses.get(pod).ok_or("it has no pod")?.as_ref()?;
    let member = status.members.iter().find(|member| member.name == pod);
    if node.chain_id.is_none() {
        return Ok(blank(snapshot, pod));
    } else if node.chain_id != status.chain_id {
        return Err("it holds another chain".into());
    } else if node.role == Role::Waiting {
        return Err("it is still opening its store".into());
    } else if member.is_some_and(|member| member.role == "Dissenting") {
        return Err("its records differ from those of the others".into());
    }

    // An empty node of a restored chain reports the last restored record as its sequence, and the
    // next one as its first. The range is then empty. Record 0 is only the chain's founding
    // document, so it never counts.
    let records = node.first.max(1)..=node.sequence;
    Ok(match node.role {
        _ if !records.is_empty() => Content::Records(records),
        // A learner has no validator's key, so an empty one may be on a recreated volume.
        Role::Learner => blank(snapshot, pod),
        _ => Content::Empty,
    })
}

/// Returns the volumes among `claims`. `lost` names the pods whose volumes the user gives up.
///
/// # Errors
/// If any other volume cannot be read, or `lost` names no node.
pub(super) fn inspect_volumes(
    snapshot: &Snapshot,
    claims: &[PersistentVolumeClaim],
    lost: &[String],
) -> Result<Vec<Volume>, Error> {
    let name = snapshot.cluster.name_any();
    let members = members(&snapshot.cluster);
    let mut volumes = Vec::new();
    let mut unread = Vec::new();
    let mut pods = Vec::new();

    for claim in claims {
        let Some(pod) = pod_of(claim, &name, &members) else { continue };
        let content =
            if is_bound(claim) { read(snapshot, &pod) } else { Ok(blank(snapshot, &pod)) };
        // A node that has returned is backed up like any other, even if it was named as lost.
        match content {
            Ok(content) => volumes.push(Volume { pod, uid: claim.uid(), content }),
            Err(_) if lost.contains(&pod) => {
                volumes.push(Volume { pod, uid: claim.uid(), content: Content::Lost });
            }
            Err(reason) => {
                unread.push(format!("{pod} ({reason})"));
                pods.push(pod);
            }
        }
    }

    let is_node =
        |pod: &String| members.contains(pod) || volumes.iter().any(|volume| volume.pod == *pod);
    if let Some(unknown) = lost.iter().find(|pod| !is_node(pod)) {
        return Err(failed(format!("--lost {unknown}: the nodes are {}", members.join(", "))));
    }
    if !unread.is_empty() {
        let reason = format!(
            "the volumes of {} cannot be read, and may hold acknowledged events that no other node \
             has; bring these nodes back, or have their volumes deleted unread",
            unread.join(", ")
        );
        return Err(Error::UnreadVolumes { pods, why: reason });
    }
    Ok(volumes)
}

/// Names the first volume with records outside of those that the bucket has `proved`.
pub(super) fn unproved(volumes: &[Volume], proved: &RangeInclusive<u64>) -> Option<String> {
    volumes.iter().find_map(|Volume { pod, content, .. }| {
        let Content::Records(records) = content else { return None };
        (!proved.contains(records.start()) || !proved.contains(records.end())).then(|| {
            format!(
                "{pod} has records {} to {}, and the bucket proves only {} to {}",
                records.start(),
                records.end(),
                proved.start(),
                proved.end()
            )
        })
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_control::api::NodeStatus;
    use serde_json::json;

    /// Inspects one bound claim whose node gives this response.
    fn inspect_with(
        node: Result<NodeStatus, String>,
        lost: &[String],
    ) -> Result<Vec<Volume>, Error> {
        // Only the first claim is of this cluster.
        let claims = ["data-prod-0", "data-prod-7", "data-prod-0-1"].map(|name| {
            let claim = json!({ "metadata": { "name": name }, "spec": { "volumeName": "pv" } });
            serde_json::from_value(claim).unwrap()
        });
        inspect_volumes(&snapshot_with(node), &claims, lost)
    }

    fn snapshot_with(node: Result<NodeStatus, String>) -> Snapshot {
        let cluster = json!({
            "metadata": { "name": "prod" }, "spec": { "replicas": 4 },
            "status": { "chainId": "old", "members": [{ "name": "prod-0", "role": "Validator" }] },
        });
        Snapshot {
            now: Default::default(),
            flags: String::new(),
            connection_flags: String::new(),
            cluster: serde_json::from_value(cluster).unwrap(),
            operator: Err(String::new()),
            pods: Ok(Default::default()),
            other_pods: Vec::new(),
            claims: Ok(Vec::new()),
            backups: Ok(Vec::new()),
            node_statuses: [("prod-0".into(), node)].into(),
            used_bytes: Vec::new(),
        }
    }

    fn node(chain: Option<&str>, role: Role) -> Result<NodeStatus, String> {
        let chain_id = chain.map(Into::into);
        Ok(NodeStatus { chain_id, role, first: 5, sequence: 94, ..NodeStatus::default() })
    }

    #[test]
    fn volume_that_cannot_be_read_is_given_up_only_by_name() {
        let only = |content| vec![Volume { pod: "prod-0".into(), uid: None, content }];
        let read = inspect_with(node(Some("old"), Role::Validator), &[]).unwrap();
        assert_eq!(read, only(Content::Records(5..=94)));
        assert_eq!(inspect_with(node(None, Role::Waiting), &[]).unwrap(), only(Content::Empty));

        let opening = node(Some("old"), Role::Waiting);
        for unread in [Err("timeout".into()), opening, node(Some("other"), Role::Validator)] {
            let error = inspect_with(unread.clone(), &[]).unwrap_err().to_string();
            assert!(error.ends_with("--lost prod-0"), "{error}");
            assert_eq!(inspect_with(unread, &["prod-0".into()]).unwrap(), only(Content::Lost));
        }

        let returned = inspect_with(node(Some("old"), Role::Validator), &["prod-0".into()]);
        assert_eq!(returned.unwrap(), read);
        assert!(inspect_with(node(None, Role::Waiting), &["prod-9".into()]).is_err());
    }

    #[test]
    fn empty_node_of_a_validator_is_recreated_and_the_claim_of_one_that_left_needs_no_node() {
        let learner = node(Some("old"), Role::Learner).map(|node| NodeStatus { first: 95, ..node });
        let mut snapshot = snapshot_with(learner);
        let status = snapshot.cluster.status.as_mut().unwrap();
        status.members[0].node_id = Some(0);
        assert_eq!(read(&snapshot, "prod-0"), Ok(Content::Recreated));

        // The status lists one validator, so it is complete only if the chain has one.
        for (size, pod, has_left) in
            [(1, "prod-4", true), (5, "prod-4", false), (1, "prod-3", false)]
        {
            let quorum =
                json!({ "size": size, "required": 1, "participating": 0, "faultTolerance": 0 });
            snapshot.cluster.status.as_mut().unwrap().quorum =
                serde_json::from_value(quorum).unwrap();
            assert_eq!(read(&snapshot, pod).ok(), has_left.then_some(Content::Retired));
        }
    }

    #[test]
    fn claim_that_was_bound_after_the_verification_is_given_up_only_by_name() {
        let pod = "prod-2".to_owned();
        let check = |uid: &str, volume: Option<&str>, lost: &[String]| {
            let claim = json!({ "metadata": { "uid": uid }, "spec": { "volumeName": volume } });
            check_inspected(&serde_json::from_value(claim).unwrap(), &pod, &["a", "b"], lost)
                .is_ok()
        };

        assert!(check("b", Some("pv"), &[]) && check("c", None, &[]));
        assert!(!check("c", Some("pv"), &[]) && check("c", Some("pv"), &["prod-2".into()]));
    }

    #[test]
    fn bucket_must_prove_the_oldest_and_the_newest_record_of_each_volume() {
        let volumes = [Content::Records(40..=94), Content::Records(5..=80), Content::Lost]
            .map(|content| Volume { pod: "prod-0".into(), uid: None, content });

        for (proved, is_enough) in
            [(5..=94, true), (1..=99, true), (6..=94, false), (1..=93, false)]
        {
            assert_eq!(unproved(&volumes, &proved).is_none(), is_enough, "{proved:?}");
        }
    }
}
