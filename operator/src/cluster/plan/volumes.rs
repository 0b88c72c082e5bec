//! Plans the validators' volume claims: their size, their storage class, and whether they outlive
//! the CretoCluster. It also describes their problems for the status.
//!
//! A validator is a node that votes, and a retired volume is that of a validator that left. The
//! genesis (the chain's first document) and the admin key (which signs changes of the chain) are
//! retained together with the volumes.
//!
//! The bootstrap is the start of the chain, at which the genesis is created. `view.volumes` holds
//! the claims and `view.storage` the nodes' own reports of their disks, both by pod ordinal.

use super::step::{Part, Step};
use crate::{
    chain_identity::ChainIdentity,
    cluster::view::{AdminKey, ClusterView, GenesisConfigMap, Volume},
    names::CLUSTER_UID,
    resources::{Key, Kind},
};
use cretoai_crds::{RetentionPolicy, quantity};
use cretoai_types::believed;

/// How many days before a volume is full the status warns, and `autoExpand` acts.
pub(crate) const WARNING_DAYS: u64 = 14;
/// The days of growth that one expansion makes room for. Providers limit how often a volume grows.
const EXPANSION_DAYS: u64 = 2 * WARNING_DAYS;
/// A volume with less free space than this is short of space, however slowly it fills.
const MIN_FREE_PERCENT: u64 = 15;
/// The default of the nodes' `storage.reserve_mb`, in bytes. A node keeps that much unused, and
/// does not report it as available.
const RESERVE: u64 = 256 << 20;
/// A driver that grows a mounted file system also reports FileSystemResizePending, until the
/// kubelet's next sync. So a pod restarts only once the condition has lasted this long.
const ONLINE_RESIZE_MS: u64 = 300_000;

/// Parses a Kubernetes quantity as bytes. An invalid one counts as zero.
fn bytes(size: &str) -> u64 {
    quantity::thousandths(size)
        .and_then(|thousandths| u64::try_from(thousandths / 1000).ok())
        .unwrap_or_default()
}

/// Returns the size that all volumes are to have.
///
/// Under `autoExpand`, the largest claim records how far they have grown. They grow again once `w`
/// nodes, which include an honest one, report that they are short of space.
///
/// An expansion adds `EXPANSION_DAYS` of growth, but at least half of the size. The result is at
/// most `autoExpand.maxSize`, and never less than `spec.storage.size`.
pub(in crate::cluster) fn desired_size(view: &ClusterView) -> String {
    let storage = &view.cluster.spec.storage;
    let Some(auto_expand) = &storage.auto_expand else { return storage.size.clone() };

    let claims = view.volumes.values().filter(|volume| !volume.retired).map(|volume| &volume.size);
    let largest =
        claims.chain([&storage.size]).max_by_key(|size| bytes(size)).unwrap_or(&storage.size);
    let size = bytes(largest);

    let short = view.storage.iter().filter(|(ordinal, report)| {
        let has_grown =
            view.volumes.get(ordinal).is_some_and(|volume| bytes(size_of(volume)) >= size);
        // A report from before the last expansion must not cause another one. Its total is at most
        // two thirds of the present size, because an expansion adds at least half. A total above
        // three quarters therefore shows that the file system has grown.
        let total =
            report.used_bytes.saturating_add(report.available_bytes).saturating_add(RESERVE);
        let is_report_current = total > size / 4 * 3;
        // `search_paused` says that the node's search index lacks records for want of space.
        let is_short = report.days_until_full.is_some_and(|days| days <= WARNING_DAYS)
            || report.available_bytes < size / 100 * MIN_FREE_PERCENT
            || report.search_paused;
        has_grown && is_report_current && is_short
    });

    let growths = short.map(|(_, report)| {
        // A node that predicts no day on which it is full deletes old records as new ones come, so
        // its growth counts as 0.
        report.days_until_full.and(report.growth_bytes_per_day).unwrap_or_default()
    });
    // `believed` returns the highest growth that `w` nodes reach, or `None` if fewer are short of
    // space. One faulty node thus cannot run up the bill.
    let next = match believed(growths, view.quorum().w.min(view.cluster.replicas)) {
        Some(growth) => {
            let step = growth.saturating_mul(EXPANSION_DAYS).max(size / 2);
            format!("{}Gi", size.saturating_add(step).div_ceil(1 << 30))
        }
        None => largest.clone(),
    };

    let capped = if is_less(&auto_expand.max_size, &next) { &auto_expand.max_size } else { &next };
    if is_less(&storage.size, capped) { capped.clone() } else { storage.size.clone() }
}

fn has_another_class(view: &ClusterView, volume: &Volume) -> bool {
    let class = &view.cluster.spec.storage.storage_class_name;
    class.is_some() && volume.class != *class
}

/// Returns the claims that follow the desired size.
///
/// A claim of another class than the spec names is left out. That earlier class may not allow
/// expansion, and a failed expansion would block the migration to the new class. `autoExpand`
/// implies a class that allows it, so all claims follow then.
fn resizable(view: &ClusterView) -> impl Iterator<Item = (&usize, &Volume)> {
    let expands = view.cluster.spec.storage.auto_expand.is_some();
    view.volumes.iter().filter(move |(_, volume)| expands || !has_another_class(view, volume))
}

/// Plans to resize the claims that request less than the desired size, and those whose unfinished
/// expansion can be lowered to it.
///
/// This never waits for the chain's health. The API server refuses to resize an unbound claim, and
/// to lower a request to the capacity or below.
pub(super) fn expansions(view: &ClusterView) -> Vec<Step> {
    let size = &desired_size(view);
    let pod_count = view.pod_count();

    let to_resize = resizable(view).filter(|(ordinal, volume)| {
        let overshoots = is_less(size, &volume.size)
            && volume.capacity.as_ref().is_some_and(|capacity| is_less(capacity, size));
        **ordinal < pod_count && !volume.pending && (is_less(&volume.size, size) || overshoots)
    });
    to_resize
        .map(|(_, volume)| Step::ExpandVolume { claim: volume.name.clone(), size: size.clone() })
        .collect()
}

/// Why a pending claim will never be bound.
#[derive(PartialEq, Eq)]
enum FailingClass {
    /// The claim has an earlier class, which fails to provision it.
    Outdated,
    /// The spec still names the claim's class, which does not exist.
    Missing,
}

fn failing_class(view: &ClusterView, claim: &Volume) -> Option<FailingClass> {
    let failure = claim.provisioning_failure.as_ref()?;
    // Kubernetes reports a missing class only in the text of an Event.
    let not_found = |class: &String| format!("storage.k8s.io {class:?} not found");
    let is_missing = claim.class.as_ref().is_some_and(|class| failure.contains(&not_found(class)));

    match &view.cluster.spec.storage.storage_class_name {
        Some(_) if has_another_class(view, claim) => Some(FailingClass::Outdated),
        Some(_) => is_missing.then_some(FailingClass::Missing),
        // The spec asks for the default class. A class that does not exist cannot be the default,
        // so the claim has an earlier one.
        None => is_missing.then_some(FailingClass::Outdated),
    }
}

/// Describes the first claim of a validator that [`failed_claims`] leaves to a person.
pub(super) fn unbound(view: &ClusterView) -> Option<String> {
    if !view.cluster.status.bootstrapped {
        return None;
    }

    view.validators().into_iter().find_map(|ordinal| {
        let claim =
            view.volumes.get(&ordinal).filter(|claim| claim.pending && !claim.terminating)?;
        let first_step = match failing_class(view, claim)? {
            FailingClass::Outdated => "unless you are restoring its volume by hand,",
            FailingClass::Missing => {
                "create that class, or correct spec.storage.storageClassName and"
            }
        };
        Some(format!(
            "PersistentVolumeClaim {} gets no volume from the storage class {:?}; {first_step} run \
             `kubectl creto replace {}`",
            claim.name,
            claim.class.as_deref().unwrap_or_default(),
            view.cluster.names.pod(ordinal),
        ))
    })
}

/// Describes the claims of validators that only their running pods keep from being deleted.
pub(super) fn deleted(view: &ClusterView) -> Option<String> {
    let ordinals = view.validators().into_iter().filter(|ordinal| view.loses_volume(*ordinal));
    let names: Vec<&str> =
        ordinals.filter_map(|ordinal| Some(view.volumes.get(&ordinal)?.name.as_str())).collect();
    (!names.is_empty()).then(|| {
        format!(
            "PersistentVolumeClaim {} is being deleted, so the next eviction or deletion of its pod \
             destroys the volume; to keep the data, make a backup, and set \
             spec.persistentVolumeReclaimPolicy to Retain on the PersistentVolume that `kubectl get \
             pvc {}` names",
            names.join(", "),
            names.join(" ")
        )
    })
}

/// Deletes the claims that an earlier class fails to provision; the StatefulSet recreates them.
/// A validator's claim stays, because it may wait for a volume that is being restored by hand.
pub(super) fn failed_claims(view: &ClusterView, identity: &ChainIdentity) -> Vec<Step> {
    let validators = view.validators();
    let steps = view.volumes.iter().filter_map(|(ordinal, claim)| {
        let is_outdated = failing_class(view, claim)? == FailingClass::Outdated;
        let is_unused =
            claim.pending && (identity.genesis.is_none() || !validators.contains(ordinal));
        let is_ours = claim.cluster_uid.as_ref() == Some(&identity.cluster_uid);
        (is_outdated && is_unused && is_ours && !claim.terminating).then(|| Step::Remove {
            key: Key { kind: Kind::PersistentVolumeClaim, name: claim.name.clone() },
            uid: claim.uid.clone(),
        })
    });
    steps.collect()
}

/// Compares two Kubernetes quantities. Returns false if either is invalid.
fn is_less(left: &str, right: &str) -> bool {
    let sizes = quantity::thousandths(left).zip(quantity::thousandths(right));
    sizes.is_some_and(|(left, right)| left < right)
}

/// Returns the size of a volume: its request, or its capacity if that is less.
fn size_of(volume: &Volume) -> &String {
    volume
        .capacity
        .as_ref()
        .filter(|capacity| is_less(capacity, &volume.size))
        .unwrap_or(&volume.size)
}

/// Returns the size of the smallest volume of a validator.
pub(super) fn smallest(view: &ClusterView) -> Option<String> {
    let validators = view.validators();
    let volumes = view.volumes.iter().filter(|(ordinal, _)| validators.contains(ordinal));
    let sizes = volumes.map(|(_, volume)| size_of(volume));
    let known = sizes.filter_map(|size| Some((quantity::thousandths(size)?, size)));
    known.min().map(|(_, size)| size.clone())
}

/// Returns the validators' claims that have another class than the spec names.
pub(super) fn of_another_class(view: &ClusterView) -> Vec<String> {
    let claims = view.validators().into_iter().filter_map(|ordinal| view.volumes.get(&ordinal));
    claims.filter(|claim| has_another_class(view, claim)).map(|claim| claim.name.clone()).collect()
}

/// Returns the claims whose volumes are smaller than the spec or the claim requests. Claims without
/// a pod are left out, because their volumes cannot grow.
pub(super) fn awaiting_expansion(view: &ClusterView) -> Vec<String> {
    let size = &desired_size(view);
    let claims = resizable(view).filter(|(ordinal, volume)| {
        // A failed expansion no longer matters once the spec is back at the capacity.
        let is_abandoned =
            volume.capacity.as_ref().is_some_and(|capacity| !is_less(capacity, size));
        let is_small = volume.awaiting_expansion && !is_abandoned || is_less(&volume.size, size);
        view.pods.contains_key(ordinal) && is_small
    });
    claims.map(|(_, volume)| volume.name.clone()).collect()
}

/// Returns the ordinals of the pods whose file systems grow only when they restart.
///
/// A pod that is newer than its claim's condition has had that restart, so a failing driver causes
/// no restart loop.
pub(super) fn awaiting_restart(view: &ClusterView, now_ms: u64) -> Vec<usize> {
    let awaiting = view.pods.iter().filter_map(|(ordinal, pod)| {
        let since_ms = view.volumes.get(ordinal)?.resize_pending_ms?;
        let has_lasted = now_ms.saturating_sub(since_ms) >= ONLINE_RESIZE_MS;
        (has_lasted && pod.created_ms? <= since_ms).then_some(*ordinal)
    });
    awaiting.collect()
}

/// Describes the claims of someone else that new pods would mount, and the remedies. Those pods are
/// not created.
pub(super) fn foreign(view: &ClusterView) -> Option<String> {
    let names: Vec<&str> = view.foreign_claims().into_values().collect();
    // The label that gives a claim to the chain holds the UID of the CretoCluster for which the
    // genesis was created, which may be an earlier one than this.
    let (uid, alternative) = match &view.genesis {
        GenesisConfigMap::Present { created_for, .. } => (created_for, "set spec.replicas back"),
        _ => (&view.cluster.uid, "choose another metadata.name"),
    };
    (!names.is_empty()).then(|| {
        format!(
            "PersistentVolumeClaim {} was not created for this CretoCluster, and a pod would write \
             to its volume; delete it, {alternative}, or let the pod have it: `kubectl label \
             pvc {} {CLUSTER_UID}={uid}`",
            names.join(", "),
            names.join(" ")
        )
    })
}

/// Plans the owner references of the admin key, the genesis and the volumes.
///
/// They have one exactly if they are to be deleted with the CretoCluster. Before the bootstrap all
/// are, so that a chain that never started leaves nothing behind. Afterwards the retention policy
/// decides. An admin key that the user supplies is left alone.
pub(super) fn retention(view: &ClusterView, identity: &ChainIdentity) -> Vec<Step> {
    let is_deleted = identity.genesis.is_none()
        || view.cluster.spec.storage.retention_policy == RetentionPolicy::Delete;

    // `owned` says that an object has the owner reference now, so it needs a step if that differs
    // from `is_deleted`.
    let mut parts = Vec::new();
    if !view.cluster.brings_admin_key()
        && matches!(view.admin_key, AdminKey::Present { owned, .. } if owned != is_deleted)
    {
        parts.push(Part::AdminKey);
    }
    if matches!(view.genesis, GenesisConfigMap::Present { owned, .. } if owned != is_deleted) {
        parts.push(Part::Genesis);
    }

    let pod_count = view.pod_count();
    // This includes the volumes of validators that left, and of pods that never became validators.
    // A volume that was restored by hand may lack the chain's label.
    let volumes = view.volumes.iter().filter(|(ordinal, volume)| {
        let has_chain_label = volume.cluster_uid.as_ref() == Some(&identity.cluster_uid);
        let is_ours = **ordinal < pod_count || volume.retired || has_chain_label;
        is_ours && !volume.terminating && volume.owned != is_deleted
    });
    parts.extend(volumes.map(|(_, volume)| Part::Volume(volume.name.clone())));

    parts.into_iter().map(|part| Step::SetRetention { part, goes: is_deleted }).collect()
}
