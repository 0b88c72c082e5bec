//! `kubectl creto replace POD`: replaces a validator whose disk is lost or whose key has leaked.
//!
//! A validator is a node that votes on the ledger's records, with a signing key that is on its
//! volume. The command only deletes the volume claim and the pod. The new node generates a key, and
//! the operator swaps that into the validator set. The other validators have to decide that swap,
//! so they must be a quorum, the number that a decision needs. The node copies the older records
//! from its peers, which is called a backfill.

use super::{Cost, WriteOptions, confirm, node, status_of, warn_if_paused};
use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_crds::{
    LostVolume, MemberStatus,
    conditions::{lost_nodes, out_of_service_command},
};
use cretoai_roster::{membership::is_only_copy, report::History};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;

/// Which validator.
#[derive(clap::Args, Clone, Debug)]
pub struct Replace {
    /// The pod of the validator.
    pub pod: String,
    /// Replace it although it may hold the last copy of older records.
    #[arg(long)]
    pub force: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

/// Fails while the records of `pod` are still needed: it has the only copy of some, or another
/// validator is in the middle of a backfill.
pub(super) fn check_backfills(
    cluster: &cretoai_crds::CretoCluster,
    pod: &str,
) -> Result<(), Error> {
    let mut members = cluster.status.iter().flat_map(|status| {
        // A suspected validator is proven to have broken the protocol. It is ignored, because it
        // could claim a backfill forever.
        status.members.iter().filter(|member| !status.suspected.contains(&member.name))
    });
    // `first` is the member's oldest record. It is truncated if no peer supplied the earlier ones.
    let history = |member: &MemberStatus| History {
        first: member.first_sequence.and_then(|first| first.try_into().ok()),
        is_truncated: member.history_truncated == Some(true),
        ..History::default()
    };

    let others: Vec<_> = members.clone().filter(|member| member.name != pod).map(history).collect();
    if members.clone().any(|member| member.name == pod && is_only_copy(history(member), &others)) {
        return Err(Error::OnlyCopy(pod.into()));
    }

    let copying = members.find(|member| member.name != pod && member.backfill_percent.is_some());
    copying.map_or(Ok(()), |other| {
        Err(Error::Backfilling { pod: pod.into(), other: other.name.clone() })
    })
}

/// Deletes the volume claim and the pod of a validator, provided that the others keep a quorum.
pub async fn replace(scope: &Scope, args: &Replace) -> Result<(), Error> {
    let (pod, snapshot, status_report) = node(scope, &args.pod).await?;
    let name = pod.name_any();
    let write_options = args.write_options;

    // With `Alert`, the operator would only report the empty volume, and not swap the key in.
    if snapshot.cluster.spec.remediation.lost_volume == LostVolume::Alert {
        return Err(Error::OnlyAlerts(status_report.name, name));
    }
    let cost = Cost::of(&status_report, &name);
    if !cost.quorum_stays() {
        return Err(Error::Irreplaceable { pod: name, why: cost.sentence() });
    }
    if !args.force {
        check_backfills(&snapshot.cluster, &name)?;
    }

    let claim = format!("data-{name}");
    let signing_note = match snapshot.cluster.spec.owners() {
        Some(_) => " The other owners have to sign the new key first (`kubectl creto ceremony`).",
        None => "",
    };
    let risk = format!(
        "The volume of {claim} is deleted with the key and the records on it, unless its reclaim \
         policy is Retain. {name} syncs the chain from the others and takes its place with a new \
         key.{signing_note} The old key is void from then on; until then, anybody who has it \
         can still use it."
    );
    warn_if_paused(&snapshot.cluster);
    confirm(args.yes, write_options, &risk)?;

    let claims = scope.api::<PersistentVolumeClaim>();
    let what = format!("deleting volume claim {claim}");
    if let Some(found) = limited(&what, claims.get_opt(&claim)).await? {
        limited(&what, claims.delete(&claim, &write_options.delete(found.uid()))).await?;
    }

    let pods = scope.api::<Pod>();
    let parameters = write_options.delete(pod.uid());
    limited(&format!("deleting pod {name}"), pods.delete(&name, &parameters)).await?;

    let mut what = format!("persistentvolumeclaim/{claim} and pod/{name} deleted");
    // These are the Kubernetes Nodes that do not respond. No kubelet ends a pod on one of them.
    let lost = snapshot.cluster.status.as_ref().map(lost_nodes).unwrap_or_default();
    let host = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    if let Some(host) = host.filter(|host| lost.contains(host)) {
        what = format!(
            "persistentvolumeclaim/{claim} and pod/{name} stay Terminating, because Node {host} \
             does not respond; once it is surely powered off, run: {}{}",
            out_of_service_command(host),
            scope.connection_flags()
        );
    }
    write_options.done(&what, &status_of(scope, &status_report.name))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::{Value, from_value, json};

    /// Checks whether `a`, which has all records, may go while `b` is in this state.
    fn check(mut other: Value, suspected: &[&str]) -> Result<(), Error> {
        other["name"] = "b".into();
        other["role"] = "Validator".into();
        let own = json!({ "name": "a", "role": "Validator", "firstSequence": 1 });
        let spec = from_value(json!({ "replicas": 4 })).unwrap();
        let mut cluster = cretoai_crds::CretoCluster::new("prod", spec);
        let status = cluster.status.get_or_insert_default();
        status.members = vec![from_value(own).unwrap(), from_value(other).unwrap()];
        status.suspected = suspected.iter().map(ToString::to_string).collect();
        check_backfills(&cluster, "a")
    }

    #[test]
    fn only_copy_stays_unless_pruned_or_suspected() {
        let truncated = |first: i64| json!({ "firstSequence": first, "historyTruncated": true });
        assert!(matches!(check(truncated(65), &[]), Err(Error::OnlyCopy(_))));
        check(truncated(1), &[]).unwrap();
        check(truncated(65), &["a"]).unwrap();
        check(truncated(65), &["b"]).unwrap();
        check(json!({ "firstSequence": 65 }), &[]).unwrap();
    }

    #[test]
    fn backfill_blocks_unless_suspected() {
        let copying = json!({ "backfillPercent": 40 });
        assert!(matches!(check(copying.clone(), &[]), Err(Error::Backfilling { .. })));
        check(copying, &["b"]).unwrap();
    }
}
