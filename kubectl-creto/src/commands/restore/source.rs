//! Selects the backup that a restore reads, and builds the restore request that names it.

use super::{args::Restore, spec::with_defaults};
use crate::{
    access::{Scope, limited},
    commands::{
        accidental,
        bucket_access::source::{ConnectOptions, Connector, Pods},
    },
    error::Error,
};
use cretoai_bucket::replay::forks::LATEST;
use cretoai_crds::{CretoBackup, CretoBackupStatus, CretoCluster, Destination, Recovery};
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use kube::{ResourceExt, api::ListParams};

/// What a restore reads, and where the new cluster's settings come from.
pub(super) struct Source {
    /// The restore request.
    pub(super) recovery: Recovery,
    /// The cluster whose settings the new one inherits. `None` selects the default settings.
    pub(super) like: Option<CretoCluster>,
    /// The bytes of the whole backup according to its CretoBackup, if there is one.
    pub(super) recorded_size: Option<i64>,
}

/// Selects the backup, and the cluster whose settings the new one inherits.
pub(super) async fn find_source(
    scope: &Scope,
    args: &Restore,
    pods: &mut Pods,
) -> Result<Source, Error> {
    // A CretoBackup is needed only if the chain's ID comes neither from a flag nor from the cluster
    // that --like names.
    let archived_chain = archiving_chain(scope, args).await;
    let backup = match (args.named_chain(), &archived_chain) {
        (None, None) => Some(verified(scope, args, pods).await?),
        _ => None,
    };

    let like_name = args.like.as_ref().or(backup.as_ref().map(|backup| &backup.spec.cluster));
    let like = match like_name {
        None => None,
        Some(name) => match scope.cluster(name).await {
            // The cluster of a CretoBackup may be gone, but one that --like names has to exist.
            Err(Error::NoCluster { .. }) if args.like.is_none() => None,
            Err(error @ Error::NoCluster { .. }) => {
                return Err(Error::NoSettings(error.to_string()));
            }
            found => Some(found?),
        },
    };

    // `--from latest` is a keyword, unless a CretoBackup happens to have that very name.
    let asks_for_latest =
        args.from == LATEST && backup.as_ref().is_none_or(|backup| backup.name_any() != LATEST);
    // Continuous archiving uploads records after the newest CretoBackup. A cluster that is gone may
    // have had it on.
    let may_have_later_records = like.as_ref().is_none_or(accidental::is_archived);

    let status = backup.and_then(|backup| backup.status);
    let recorded_size =
        status.as_ref().and_then(|status| status.restore_bytes.or(status.size_bytes));
    let current = like.as_ref().and_then(|like| like.spec.backup.as_ref());
    let mut recovery = recovery(args, status, current.map(|backup| &backup.destination))?;
    recovery.chain_id = recovery.chain_id.or(archived_chain);

    // The CretoBackup's ID and hash would end the restore at that backup. `latest` goes on to the
    // end of the bucket, which is also what --end is compared with.
    if asks_for_latest && (may_have_later_records || args.end.is_some()) {
        recovery.id = Some(LATEST.into());
        recovery.chain_hash = args.chain_hash.clone();
    }
    Ok(Source { recovery, like, recorded_size })
}

/// Returns the chain of the cluster --like, if `latest` is requested and that cluster archives
/// continuously. Such a cluster may have no CretoBackup.
async fn archiving_chain(scope: &Scope, args: &Restore) -> Option<String> {
    if args.from != LATEST {
        return None;
    }
    let name = args.like.as_ref()?;
    let status = scope.cluster(name).await.ok()?.status?;
    let has_archived_records = status.archive?.sequence.is_some();
    if has_archived_records { status.chain_id } else { None }
}

/// Returns the CretoBackup that --from names, provided that it is verified. With --bucket, the
/// error lists the backups there.
async fn verified(scope: &Scope, args: &Restore, pods: &mut Pods) -> Result<CretoBackup, Error> {
    let api = scope.api::<CretoBackup>();
    let name = args.from.as_str();
    let found = match limited("reading the CretoBackup", api.get_opt(name)).await? {
        Some(backup) => Ok(backup),
        None => {
            let all = limited("listing CretoBackups", api.list(&ListParams::default())).await?;
            select(all.items, name, args.like.as_deref())
        }
    };

    let checked = found.and_then(|backup| match &backup.status {
        Some(status) if status.verified_at.is_some() => Ok(backup),
        status => Err(format!(
            "it is {} and not verified; use one that has an age in the column VERIFIED",
            status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
        )),
    });

    let mut reason = match checked {
        Ok(backup) => return Ok(backup),
        Err(reason) => reason,
    };
    if let Some(destination) = args.location.destination()
        && let Ok(listed) = list(scope, args, &destination, pods).await
    {
        reason = format!("{reason}. Compare these with your records:\n{}", listed.trim_end());
    }
    Err(Error::NoBackup { name: name.into(), why: reason })
}

/// Resolves a `name` that no CretoBackup has: `latest` is the most recent verified one of
/// `cluster`.
fn select(all: Vec<CretoBackup>, name: &str, cluster: Option<&str>) -> Result<CretoBackup, String> {
    let names: Vec<String> = all.iter().map(ResourceExt::name_any).collect();
    let mut verified = all;
    verified.retain(|backup| {
        name == LATEST
            && cluster.is_none_or(|cluster| backup.spec.cluster == cluster)
            && backup.status.as_ref().is_some_and(|status| status.verified_at.is_some())
    });
    verified.sort_by_key(|backup| backup.creation_timestamp().map(|time| time.0));

    let Some(newest) = verified.pop() else {
        return Err(format!(
            "there is no such verified CretoBackup (there are: {}); a backup in the bucket needs \
             --chain-id, and --like or --bucket",
            if names.is_empty() { "none".to_owned() } else { names.join(", ") }
        ));
    };
    match verified.iter().find(|other| other.spec.cluster != newest.spec.cluster) {
        Some(other) => Err(format!(
            "both {} and {} have backups; choose with --like, or name a CretoBackup",
            other.spec.cluster, newest.spec.cluster
        )),
        None => Ok(newest),
    }
}

/// Lists the backups in `destination`.
pub(super) async fn list(
    scope: &Scope,
    args: &Restore,
    destination: &Destination,
    pods: &mut Pods,
) -> Result<String, Error> {
    // The spec only supplies the settings of a proxy pod, so the defaults will do.
    let spec = with_defaults(Recovery::default())?;
    // A listing leaves nothing behind, so it stores no credentials for a pod.
    let may_start_pod = args.list && !args.location.credentials_from_env;
    let options =
        ConnectOptions { may_start_pod, may_create_namespace: false, ..args.connect_options() };
    let reader = Connector::new(scope, options, &spec, pods).connect(destination).await?;
    reader
        .list()
        .await
        .map_err(|error| Error::NoBackup { name: args.from.clone(), why: error.to_string() })
}

/// Builds the restore request. It names the backup by its ID and location, so that the restore
/// needs neither the old cluster nor its CretoBackup. `current` is the old cluster's destination.
pub(in crate::commands) fn recovery(
    args: &Restore,
    status: Option<CretoBackupStatus>,
    current: Option<&Destination>,
) -> Result<Recovery, Error> {
    // Without a CretoBackup, the flags stand in for its status.
    let status = status.unwrap_or_else(|| CretoBackupStatus {
        id: Some(args.from.clone()),
        chain_id: args.named_chain(),
        chain_hash: args.chain_hash.clone(),
        ..CretoBackupStatus::default()
    });

    // `source` is the destination that the CretoBackup has recorded, with the current credentials
    // if the cluster still uses that location. `place` is only the bucket's URL.
    let Some(destination) = args.location.destination().or_else(|| status.source(current)) else {
        let reason = match (status.place, current) {
            (Some(location), Some(current)) => format!(
                "it is in {location}, and the cluster now uses {}; name its location with --bucket",
                current.location()
            ),
            (Some(location), None) => {
                format!("it is in {location}; name that location with --bucket")
            }
            (None, _) => "its location is unknown; name it with --bucket, or with --like a \
                CretoCluster whose spec.backup has it"
                .to_owned(),
        };
        return Err(Error::NoBackup { name: args.from.clone(), why: reason });
    };

    Ok(Recovery {
        backup: None,
        id: status.id,
        chain_id: status.chain_id,
        chain_hash: status.chain_hash,
        destination: Some(destination),
        sequence: args.sequence,
        time: args.time.map(Time),
        end: args.end.map(|end| end.to_string()),
        newest_mb: args.newest,
        start_after_hidden: args.start_after_hidden.then_some(true),
        // This permits a rollback, so a caller that wants none clears it. It is rounded up, because
        // Kubernetes drops fractions of a second.
        requested_at: Timestamp::from_second(Timestamp::now().as_second() + 1).ok().map(Time),
    })
}

/// Returns the request to restore all that the cluster's own bucket has of a chain.
pub(in crate::commands) fn latest_of(
    args: &Restore,
    cluster: &CretoCluster,
    chain_id: &str,
) -> Result<Recovery, Error> {
    let backup = cluster.spec.backup.as_ref();
    let backup = backup.ok_or_else(|| Error::NoDestination(cluster.name_any()))?;
    let latest = recovery(args, None, Some(&backup.destination))?;
    // Without `requested_at`, the restore's Job refuses to leave out a later chain.
    Ok(Recovery { chain_id: Some(chain_id.into()), requested_at: None, ..latest })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    fn backup(name: &str, cluster: &str, day: u8, status: serde_json::Value) -> CretoBackup {
        let metadata =
            json!({ "name": name, "creationTimestamp": format!("2026-01-0{day}T00:00:00Z") });
        let backup =
            json!({ "metadata": metadata, "spec": { "cluster": cluster }, "status": status });
        serde_json::from_value(backup).unwrap()
    }

    #[test]
    fn latest_is_the_newest_verified_backup_of_one_cluster() {
        let verified = || json!({ "verifiedAt": "2026-01-09T00:00:00Z" });
        let mut all = vec![
            backup("newer", "prod", 2, verified()),
            backup("older", "prod", 1, verified()),
            backup("running", "prod", 3, json!({})),
        ];
        assert_eq!(select(all.clone(), LATEST, None).unwrap().name_any(), "newer");
        assert!(select(all.clone(), "typo", None).unwrap_err().contains("older"));
        all.push(backup("foreign", "test", 4, verified()));
        assert!(select(all.clone(), LATEST, None).unwrap_err().contains("--like"));
        assert_eq!(select(all, LATEST, Some("prod")).unwrap().name_any(), "newer");
    }

    #[test]
    fn restore_reads_from_the_backups_own_location_or_names_both() {
        #[derive(clap::Parser)]
        struct Command {
            #[command(flatten)]
            restore: Restore,
        }
        let args = <Command as clap::Parser>::parse_from(["restore", "new", "--from", "b"]).restore;
        let current = serde_json::from_value(json!({ "s3": { "bucket": "second" } })).unwrap();
        let mut status =
            json!({ "id": "i", "chainId": "c", "chainHash": "h", "place": "s3://first" });
        let of = |status: &serde_json::Value| {
            recovery(&args, backup("b", "prod", 1, status.clone()).status, Some(&current))
        };

        let error = of(&status).unwrap_err().to_string();
        assert!(error.contains("s3://first") && error.contains("s3://second"), "{error}");
        status["destination"] = json!({ "s3": { "bucket": "first" } });
        let found = of(&status).unwrap();
        assert_eq!(found.destination.unwrap().location(), "s3://first");
        assert_eq!((found.id.as_deref(), found.chain_hash.as_deref()), (Some("i"), Some("h")));
    }
}
