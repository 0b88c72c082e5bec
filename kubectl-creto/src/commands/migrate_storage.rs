//! `kubectl creto migrate-storage`: moves the validators to `spec.storage.storageClassName`. It
//! replaces them one at a time, and each copies the ledger from its peers onto a new volume.
//!
//! A validator is a node that votes on the ledger's records. To replace one, the command deletes
//! its claim and its pod. The StatefulSet creates a claim of the new class, the node on it
//! generates a new key, and the operator gives it the old one's place. The command first tests the
//! class with a claim and a pod of its own, so that no volume is deleted for a class that does not
//! work.
//!
//! Invariant: a volume is deleted only while the cluster is settled: all validators vote, none is
//! still copying older records, and the operator has no change in progress. The command keeps no
//! state, so it can be interrupted and run again.

use super::{
    Replace, WriteOptions, accidental::delete, bucket_access::temporary_pod, confirm, replace,
    status_of,
};
use crate::{
    access::{Scope, limited},
    error::Error,
    snapshot::{self, Snapshot},
    status::{condition, status_report},
    times::age,
};
use cretoai_crds::{CretoCluster, LostVolume, MemberStatus, conditions::kind};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{PersistentVolumeClaim, Pod},
    },
    jiff::SignedDuration,
};
use kube::{
    Resource, ResourceExt,
    api::{ListParams, ObjectMeta},
};
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The arguments.
#[derive(clap::Args, Clone, Debug)]
pub struct MigrateStorage {
    /// The CretoCluster.
    pub name: String,
    /// How long to wait for each validator and its backfill.
    #[arg(long, value_name = "AGE", value_parser = age, default_value = "24h")]
    pub timeout: SignedDuration,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

/// Returns the StorageClass to move to. Fails if no wait could make the move safe.
fn target_class(cluster: &CretoCluster) -> Result<String, Error> {
    let spec = &cluster.spec;
    let quorum = cluster.status.as_ref().and_then(|status| status.quorum.as_ref());
    let reason = match &spec.storage.storage_class_name {
        None => "set spec.storage.storageClassName to the new class first",
        _ if quorum.is_none_or(|quorum| quorum.fault_tolerance == 0) => {
            "the chain tolerates no fault; raise spec.replicas to 4 first"
        }
        _ if spec.paused || spec.hibernate => "set spec.paused and spec.hibernate to false first",
        // With `Alert`, the operator would only report the empty volume, and not give it a vote.
        _ if spec.remediation.lost_volume == LostVolume::Alert => {
            "set spec.remediation.lostVolume to Replace first"
        }
        Some(class) => return Ok(class.clone()),
    };
    Err(Error::Migration(reason.into()))
}

/// Returns the reason why no volume may be deleted now, if there is one. `moved` is the validator
/// that was replaced last, as it was before its move.
fn wait_reason(snapshot: &Snapshot, moved: Option<&MemberStatus>) -> Option<String> {
    let status = snapshot.cluster.status.as_ref();
    let Some(status) =
        status.filter(|status| status.observed_generation == snapshot.cluster.metadata.generation)
    else {
        return Some("the operator has not seen the spec yet".into());
    };

    // A replaced validator rejoins with a new key, so it has not rejoined while the status still
    // lists its old key.
    if let Some(old) = moved
        && status.members.iter().any(|member| member.key_fingerprint == old.key_fingerprint)
    {
        return Some(format!("{} has not rejoined yet", old.name));
    }
    // A validator that is suspected of a fault may stop at any moment, so it counts as absent.
    if let Some(absent) =
        status_report(snapshot).members.iter().find(|member| !member.takes_part || member.suspected)
    {
        return Some(format!("{} is absent or suspected", absent.pod));
    }

    [(kind::HISTORY_COMPLETE, "True"), (kind::RECONCILING, "False"), (kind::STALLED, "False")]
        .into_iter()
        .find_map(|(kind, healthy)| match condition(status, kind) {
            Some(found) => (found.status != healthy).then(|| found.message.clone()),
            None => Some(format!("the condition {kind} is not reported yet")),
        })
}

/// Waits until a volume may be deleted, and returns the CretoCluster at that moment. A dry run
/// fails instead of waiting.
async fn wait_until_settled(
    scope: &Scope,
    args: &MigrateStorage,
    class: &str,
    moved: Option<&MemberStatus>,
) -> Result<CretoCluster, Error> {
    let started = Instant::now();
    let mut shown = String::new();
    loop {
        let snapshot = snapshot::observe(scope, &args.name).await?;
        if target_class(&snapshot.cluster)? != class {
            return Err(Error::Migration("the class was changed meanwhile; run this again".into()));
        }

        let Some(reason) = wait_reason(&snapshot, moved) else { return Ok(snapshot.cluster) };
        if args.write_options.dry_run || started.elapsed() > args.timeout.unsigned_abs() {
            return Err(Error::Migration(format!("{reason}; run this again to continue")));
        }
        if reason != shown {
            eprintln!("waiting: {reason}");
            shown = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the name prefix of the test claim and its pod.
fn check_prefix(cluster: &CretoCluster) -> String {
    format!("{}-storage-check-", cluster.name_any())
}

/// Deletes the test claims and their pods that an interrupted run has left.
async fn remove_leftovers(
    scope: &Scope,
    cluster: &CretoCluster,
    write_options: WriteOptions,
) -> Result<(), Error> {
    let is_leftover = |metadata: &ObjectMeta| {
        let mut owners = metadata.owner_references.iter().flatten();
        metadata.generate_name == Some(check_prefix(cluster))
            && owners.any(|owner| Some(&owner.uid) == cluster.metadata.uid.as_ref())
    };

    let all = ListParams::default();
    let pods = limited("listing pods", scope.api::<Pod>().list(&all)).await?;
    for pod in pods.iter().filter(|pod| is_leftover(&pod.metadata)) {
        delete(scope, write_options, pod).await?;
    }

    let claims = limited("listing claims", scope.api::<PersistentVolumeClaim>().list(&all)).await?;
    for claim in claims.iter().filter(|claim| is_leftover(&claim.metadata)) {
        delete(scope, write_options, claim).await?;
    }
    Ok(())
}

/// Checks that a claim like the validators' next ones binds. It mounts the claim in a pod, because
/// most classes wait for one.
async fn check_binding(
    scope: &Scope,
    cluster: &CretoCluster,
    class: &str,
    write_options: WriteOptions,
) -> Result<(), Error> {
    let name = cluster.name_any();
    let set =
        json!(limited("reading the StatefulSet", scope.api::<StatefulSet>().get(&name)).await?);
    let template = &set["spec"]["volumeClaimTemplates"][0];
    let image = cluster.status.as_ref().and_then(|status| status.image.as_ref());
    let creates_target_class = template["spec"]["storageClassName"] == class;
    let (Some(image), true) = (image, creates_target_class) else {
        return Err(Error::Migration(format!(
            "StatefulSet {name} does not create claims of class {class}; upgrade the operator"
        )));
    };

    let prefix = check_prefix(cluster);
    let mut claim: PersistentVolumeClaim = serde_json::from_value(template.clone())?;
    let owner_references = cluster.owner_ref(&()).map(|owner| vec![owner]);
    claim.metadata = ObjectMeta {
        generate_name: Some(prefix.clone()),
        owner_references,
        ..ObjectMeta::default()
    };
    cluster.spec.inherited_metadata.add_to(&mut claim.metadata);
    let claims = scope.api::<PersistentVolumeClaim>();
    let claim = limited("creating a claim", claims.create(&write_options.post(), &claim)).await?;
    if write_options.dry_run {
        return Ok(());
    }

    // The pod only has to start with the volume mounted, so it prints its version and ends.
    let mut pod = temporary_pod::manifest(&cluster.spec, &prefix, image, "--version");
    pod["metadata"]["ownerReferences"] = json!(claim.owner_references());
    pod["spec"]["affinity"]["nodeAffinity"] = json!(cluster.spec.affinity)["nodeAffinity"].take();
    pod["spec"]["volumes"] =
        json!([{ "name": "data", "persistentVolumeClaim": { "claimName": claim.name_any() } }]);
    pod["spec"]["containers"][0]["volumeMounts"] =
        json!([{ "name": "data", "mountPath": "/data" }]);

    let started = temporary_pod::start(scope, pod).await;
    if let Ok(pod) = &started {
        temporary_pod::delete(scope, pod).await;
    }
    limited(
        "deleting a claim",
        claims.delete(&claim.name_any(), &write_options.delete(claim.uid())),
    )
    .await?;
    started.map(drop).map_err(|error| {
        Error::Migration(format!("a test volume of class {class} was not mounted: {error}"))
    })
}

/// Returns the validators whose claims have another class than the spec.
fn outdated(cluster: &CretoCluster) -> Vec<MemberStatus> {
    let mut status = cluster.status.clone().unwrap_or_default();
    status
        .members
        .retain(|member| status.outdated_claims.contains(&format!("data-{}", member.name)));
    status.members
}

/// Replaces each validator whose claim has another class, one at a time.
pub async fn migrate_storage(scope: &Scope, args: &MigrateStorage) -> Result<(), Error> {
    let cluster = scope.cluster(&args.name).await?;
    let write_options = args.write_options;
    remove_leftovers(scope, &cluster, write_options).await?;
    let class = target_class(&cluster)?;
    let cluster = wait_until_settled(scope, args, &class, None).await?;

    let pods = Vec::from_iter(outdated(&cluster).into_iter().map(|member| member.name));
    if !pods.is_empty() {
        let risk = format!(
            "The volumes of {} are deleted one at a time. Each validator copies the chain onto a \
             volume of class {class} and gets a new key; the chain tolerates one fault less \
             meanwhile.",
            pods.join(", ")
        );
        confirm(args.yes, write_options, &risk)?;
        check_binding(scope, &cluster, &class, write_options).await?;
    }

    for pod in &pods {
        if write_options.dry_run {
            break;
        }
        let find = |cluster| outdated(&cluster).into_iter().find(|member| member.name == *pod);
        // Somebody else may have moved this validator since the list was made.
        let Some(member) = find(wait_until_settled(scope, args, &class, None).await?) else {
            continue;
        };
        replace(scope, &Replace { pod: pod.clone(), force: false, yes: true, write_options })
            .await?;
        if find(wait_until_settled(scope, args, &class, Some(&member)).await?).is_some() {
            return Err(Error::Migration(format!(
                "the new claim of {pod} is not of class {class}"
            )));
        }
    }

    write_options.done(
        &format!("{} validators moved to class {class}", pods.len()),
        &status_of(scope, &args.name),
    )
}
