//! The lines Backup, Storage, Keys, Operator and Release of `kubectl creto status`.
//!
//! Each is one sentence, derived from the snapshot and the operator's status. A sequence is the
//! number of a record in the ledger, and the archive is the copy of the records in the bucket.
//!
//! The snapshot is what the plugin has read from the API server and the nodes. A validator is a
//! node that votes on the records, with a signing key of its own. Each function returns the text
//! after its line's label, such as `volumes: 4 of 10Gi` for Storage.

use super::{MAX_LEASE_AGE, ago, condition};
use crate::snapshot::Snapshot;
use cretoai_control::forecast::{Forecast, size};
use cretoai_crds::{CretoCluster, CretoClusterStatus, StorageStatus, TrashStatus};
use cretoai_types::owner_of;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use std::collections::BTreeMap;

/// Describes the last verified backup, a newer unfinished one, and the state of the archive.
pub(super) fn backup(snapshot: &Snapshot, status: &CretoClusterStatus) -> String {
    let newest = snapshot.backups.as_ref().ok().and_then(|backups| backups.last());
    let unfinished = newest.and_then(|backup| {
        let status = backup.status.as_ref()?;
        let phase = status.phase.as_deref().filter(|phase| *phase != "Completed")?;
        let reason =
            status.message.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        Some(format!("; {} is {phase}{reason}", backup.name_any()))
    });
    let mut details = unfinished.unwrap_or_default();

    let archive = status.archive.as_ref();
    if let Some((sequence, until)) =
        archive.and_then(|archive| archive.sequence.zip(archive.archived_until.clone()))
    {
        details +=
            &format!("; archived up to sequence {sequence}, {} ago", ago(snapshot.now, until.0));
    }
    details.extend(archive.and_then(|archive| archive.trash.as_ref()).map(trash));
    let first_expiry = archive.and_then(|archive| archive.first_expiry.as_ref());
    details
        .extend(first_expiry.map(|time| format!("; the first records expire from {} on", time.0)));

    match &status.last_backup {
        Some(last) => format!(
            "{} is {} old and verified, up to sequence {}{details}",
            last.name,
            ago(snapshot.now, last.time.0),
            last.sequence
        ),
        None if snapshot.cluster.spec.backup.is_none() => {
            "none: spec.backup is not set, so the chain is lost if all volumes are lost".into()
        }
        None => format!("none was verified yet{details}"),
    }
}

/// Describes the expired records that the bucket has not yet deleted for good.
///
/// They stay in the trash, a directory of the bucket, for a delay that ends at `until`. If they
/// stay longer, `kept_by` names the reason: the store's own retention policy, a hold that somebody
/// has placed on them, or the cluster's settings.
fn trash(TrashStatus { records, since, until, kept_by }: &TrashStatus) -> String {
    let end = match (until, kept_by.as_deref()) {
        (Some(until), _) => format!("and are deleted for good from {} on", until.0),
        (None, Some("retentionPolicy")) => {
            format!("for one period of the bucket's retention policy from {} on", since.0)
        }
        (None, Some("hold")) => "where a hold keeps them".to_owned(),
        (None, _) => "where the present settings keep them".to_owned(),
    };
    format!("; {records} expired records are only in the trash, {end}")
}

/// Describes the volumes, with the operator's forecast if that is current.
pub(super) fn storage(snapshot: &Snapshot, forecast: Option<&StorageStatus>) -> String {
    let mut parts = vec![volumes(snapshot)];
    let fullest = snapshot.used_bytes.iter().max();
    parts.extend(fullest.map(|bytes| format!("{} used on the fullest", size(*bytes))));

    // The numbers only change their types here, so that `Forecast` can word them.
    // `conversion_percent` is the progress of converting older records to the current storage
    // format.
    let StorageStatus { growth_bytes_per_day, days_until_full, conversion_percent } =
        forecast.cloned().unwrap_or_default();
    let forecast = Forecast {
        growth_bytes_per_day: growth_bytes_per_day.and_then(|bytes| bytes.try_into().ok()),
        days_until_full: days_until_full.and_then(|days| days.try_into().ok()),
        conversion_percent: conversion_percent.and_then(|percent| percent.try_into().ok()),
    };
    parts.extend(forecast.phrases("each grows"));
    parts.join("; ")
}

/// Counts the volumes by size, and names the claims that are not bound.
fn volumes(snapshot: &Snapshot) -> String {
    let claims = match &snapshot.claims {
        Ok(claims) => claims,
        Err(_) => return "not known".into(),
    };
    // A retired claim is that of a validator which has left the chain.
    let is_retired =
        |claim: &&PersistentVolumeClaim| claim.labels().contains_key("cretoai.io/retired-in-epoch");
    let used: Vec<_> = claims.iter().filter(|claim| !is_retired(claim)).collect();

    let mut sizes: BTreeMap<String, usize> = BTreeMap::new();
    let mut unbound = Vec::new();
    for claim in &used {
        let status = claim.status.as_ref();
        let size = status
            .and_then(|status| status.capacity.as_ref()?.get("storage").cloned())
            .map_or_else(|| "unknown size".to_owned(), |size| size.0);
        *sizes.entry(size).or_default() += 1;
        let phase = status.and_then(|status| status.phase.as_deref()).unwrap_or("Unknown");
        if phase != "Bound" {
            unbound.push(format!("{} is {phase}", claim.name_any()));
        }
    }

    let sizes: Vec<String> =
        sizes.iter().map(|(size, count)| format!("{count} of {size}")).collect();
    let mut text = match sizes.as_slice() {
        [] => "no volumes".to_owned(),
        sizes => format!("volumes: {}", sizes.join(", ")),
    };
    if !unbound.is_empty() {
        text += &format!("; {}", unbound.join(", "));
    }
    match claims.len() - used.len() {
        0 => {}
        retired_count => text += &format!("; {retired_count} of validators that left"),
    }
    text
}

/// Describes the validity and the age of the validators' keys, and a pending rotation.
pub(super) fn keys(snapshot: &Snapshot, status: &CretoClusterStatus) -> String {
    let valid = condition(status, "KeysValid").map_or("unknown", |keys| match &*keys.status {
        "True" => "valid",
        "False" => "NOT valid",
        _ => "unknown",
    });
    let since = status.members.iter().filter_map(|member| Some(member.key_since.as_ref()?.0));
    let oldest =
        since.min().map(|since| format!("; the oldest is {} old", ago(snapshot.now, since)));

    let waiting = keys_to_rotate(&snapshot.cluster, snapshot.now);
    let waiting = match waiting.as_slice() {
        [] => String::new(),
        pods => format!("; still to be rotated: {}", pods.join(", ")),
    };
    format!("{valid}{}{waiting}", oldest.unwrap_or_default())
}

/// Returns the validators whose keys are older than the requested rotation, once that is due.
pub fn keys_to_rotate(cluster: &CretoCluster, now: Timestamp) -> Vec<String> {
    let rotation = &cluster.spec.keys.rotation;
    // A rotation that is requested for a later time is not due yet.
    let Some(requested_at) =
        rotation.requested_at.as_ref().filter(|requested_at| requested_at.0 <= now)
    else {
        return Vec::new();
    };

    let members = cluster.status.iter().flat_map(|status| &status.members);
    // In a chain of several owners, the validators of the others keep their keys.
    let ours = members.filter(|member| owner_of(&member.name) == cluster.name_any());
    // Only a validator has a node id.
    let due = ours
        .filter(|member| member.node_id.is_some() && rotation.concerns(&member.name))
        .filter(|member| member.key_since.as_ref().is_some_and(|since| since.0 < requested_at.0));
    due.map(|member| member.name.clone()).collect()
}

/// Says which operator pod holds the lease, or that none does.
pub(super) fn operator(snapshot: &Snapshot) -> String {
    let operator = match &snapshot.operator {
        Ok(operator) => operator,
        Err(reason) => return format!("not known: {reason}"),
    };
    let namespace = &operator.namespace;
    match (&operator.holder, operator.renewed) {
        (Some(holder), Some(renewed)) if snapshot.now.duration_since(renewed) <= MAX_LEASE_AGE => {
            format!("{holder} in namespace {namespace} is the leader")
        }
        (Some(holder), Some(renewed)) => format!(
            "no leader: {holder} in namespace {namespace} last renewed its lease {} ago",
            ago(snapshot.now, renewed)
        ),
        _ => format!("no leader: nobody holds the lease in namespace {namespace}"),
    }
}

/// Names the validators' releases if one is older than the operator's. A tenant may not see the
/// operator, and gets a comparison with this plugin.
pub(super) fn older_release(snapshot: &Snapshot, status: &CretoClusterStatus) -> Option<String> {
    // This turns `v0.9.1-rc1` into the numbers 0, 9 and 1, which compare in that order.
    let numbers = |version: &str| -> Option<Vec<u64>> {
        let release = version.trim().trim_start_matches('v').split(['-', '+', '_']).next()?;
        release.split('.').map(|number| number.parse().ok()).collect()
    };
    let (program, newest) = match snapshot.operator.as_ref().map(|operator| &operator.version) {
        Ok(Some(version)) => ("the operator", version.as_str()),
        _ => ("this plugin", env!("CARGO_PKG_VERSION")),
    };

    // The status lists the releases with commas if the validators run several.
    let running = status.version.as_ref()?;
    let oldest_running = running.split(',').filter_map(numbers).min()?;
    if oldest_running >= numbers(newest)? {
        return None;
    }
    Some(format!(
        "validators and backups run {running}, but {program} is {newest}; spec.image upgrades \
         them"
    ))
}
