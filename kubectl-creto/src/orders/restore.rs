//! `kubectl creto restore NEW`: makes a CretoCluster whose chain continues that of a backup.

use super::{Trial, destination::Location, status_of};
use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_backup::history::LATEST;
use cretoai_crds::{
    Bootstrap, CretoBackup, CretoBackupStatus, CretoCluster, CretoClusterSpec, Destination,
    GatewayService, Recovery, Rotation,
};
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use kube::{ResourceExt, api::ListParams};

/// From what to what.
#[derive(clap::Args, Clone, Debug)]
pub struct Restore {
    /// The name of the new CretoCluster.
    pub new: String,
    /// A CretoBackup in this namespace, or with --chain-id a backup ID in the bucket. `latest` is
    /// the most recent verified one.
    #[arg(long, value_name = "BACKUP")]
    pub from: String,
    /// The ID of the backed-up chain. Take it from a receipt or your records, not from the bucket.
    #[arg(long, value_name = "ID", value_parser = hash)]
    pub chain_id: Option<String>,
    /// The chain hash at which the backup must end. It selects the real chain if the bucket also
    /// holds a fork.
    #[arg(long, value_name = "HASH", value_parser = hash, requires = "chain_id")]
    pub chain_hash: Option<String>,
    /// The CretoCluster whose settings the new one inherits. The default is that of the
    /// CretoBackup, or default settings if that cluster is gone.
    #[arg(long, value_name = "CLUSTER")]
    pub like: Option<String>,
    /// The number of validators. The default is inherited, or 4.
    #[arg(long, value_name = "NUMBER")]
    pub replicas: Option<i32>,
    /// The size of each volume, such as 50Gi. It must hold the whole chain.
    #[arg(long, value_name = "SIZE")]
    pub storage_size: Option<String>,
    /// Restores up to the last checkpoint that is not after this sequence, and not all of the
    /// backup.
    #[arg(long, value_name = "NUMBER", conflicts_with = "time",
        value_parser = clap::value_parser!(i64).range(1..))]
    pub sequence: Option<i64>,
    /// Restores up to the last checkpoint that is not after this time, such as
    /// 2026-12-17T16:45:00Z, and not all of the backup.
    #[arg(long, value_name = "TIME")]
    pub time: Option<Timestamp>,
    #[command(flatten)]
    pub trial: Trial,
    #[command(flatten)]
    pub location: Location,
}

fn hash(text: &str) -> Result<String, cretoai_types::NotAHash> {
    Ok(text.trim().parse::<cretoai_types::Hash>()?.to_string())
}

/// Creates the cluster.
pub async fn restore(scope: &Scope, wanted: &Restore) -> Result<(), Error> {
    let backup = match wanted.chain_id {
        Some(_) => None,
        None => Some(verified(scope, wanted).await?),
    };
    let like = wanted.like.as_ref().or(backup.as_ref().map(|backup| &backup.spec.cluster));
    let like = match like {
        None => None,
        Some(name) => match scope.cluster(name).await {
            Err(Error::NoCluster { .. }) if wanted.like.is_none() => None,
            Err(error @ Error::NoCluster { .. }) => {
                return Err(Error::NoSettings(error.to_string()));
            }
            found => Some(found?),
        },
    };
    let present = like.as_ref().and_then(|like| like.spec.backup.as_ref());
    let status = backup.and_then(|backup| backup.status);
    let recovery = recovery(wanted, status, present.map(|backup| &backup.destination))?;
    let mut spec = match &like {
        Some(like) => continued(like, recovery),
        None => with_defaults(recovery)?,
    };
    spec.replicas = wanted.replicas.unwrap_or(spec.replicas);
    if let Some(size) = &wanted.storage_size {
        spec.storage.size.clone_from(size);
    }
    let new = CretoCluster::new(&wanted.new, spec);
    let api = scope.api::<CretoCluster>();
    let parameters = wanted.trial.post();
    let created = api.create(&parameters, &new);
    limited(&format!("creating CretoCluster {}", wanted.new), created).await?;
    let settings = match &like {
        Some(like) => format!("{} is not touched", like.name_any()),
        None => format!(
            "it has default settings: {} validators with {} each, no gateway and no backups",
            new.spec.replicas, new.spec.storage.size
        ),
    };
    let what = format!("cretocluster/{} created with a new chain ID; {settings}", wanted.new);
    wanted.trial.done(&what, &status_of(scope, &wanted.new))?;
    if let Some(like) = like.filter(|like| new.spec.api != like.spec.api) {
        eprintln!(
            "external clients still reach {}: move its spec.api.service to {} to switch them over",
            like.name_any(),
            wanted.new
        );
    }
    Ok(())
}

/// The verified CretoBackup that --from names.
async fn verified(scope: &Scope, wanted: &Restore) -> Result<CretoBackup, Error> {
    let (api, name) = (scope.api::<CretoBackup>(), wanted.from.as_str());
    let found = match limited("reading the CretoBackup", api.get_opt(name)).await? {
        Some(backup) => Ok(backup),
        None => {
            let all = limited("listing CretoBackups", api.list(&ListParams::default())).await?;
            select(all.items, name, wanted.like.as_deref())
        }
    };
    let checked = found.and_then(|backup| match &backup.status {
        Some(status) if status.verified_at.is_some() => Ok(backup),
        status => Err(format!(
            "it is {} and not verified; use one that has an age in the column VERIFIED",
            status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
        )),
    });
    checked.map_err(|why| Error::NoBackup { name: name.into(), why })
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

/// Names the backup by its ID and location, so that the restore needs neither the old cluster nor
/// its CretoBackup. `present` is the old cluster's current destination.
fn recovery(
    wanted: &Restore,
    status: Option<CretoBackupStatus>,
    present: Option<&Destination>,
) -> Result<Recovery, Error> {
    let status = status.unwrap_or_else(|| CretoBackupStatus {
        id: Some(wanted.from.clone()),
        chain_id: wanted.chain_id.clone(),
        chain_hash: wanted.chain_hash.clone(),
        ..CretoBackupStatus::default()
    });
    let Some(destination) = wanted.location.destination().or_else(|| status.source(present)) else {
        let why = match (status.place, present) {
            (Some(place), Some(present)) => format!(
                "it is in {place}, and the cluster now uses {}; name its location with --bucket",
                present.place()
            ),
            (Some(place), None) => format!("it is in {place}; name that location with --bucket"),
            (None, _) => "its location is unknown; name it with --bucket, or with --like a \
                CretoCluster whose spec.backup has it"
                .to_owned(),
        };
        return Err(Error::NoBackup { name: wanted.from.clone(), why });
    };
    Ok(Recovery {
        backup: None,
        id: status.id,
        chain_id: status.chain_id,
        chain_hash: status.chain_hash,
        destination: Some(destination),
        sequence: wanted.sequence,
        time: wanted.time.map(Time),
    })
}

/// Default settings, for a restore whose old cluster is gone.
fn with_defaults(recovery: Recovery) -> Result<CretoClusterSpec, Error> {
    let spec = serde_json::json!({ "replicas": 4, "bootstrap": Bootstrap { recovery } });
    serde_json::from_value(spec).map_err(|error| Error::NoSettings(error.to_string()))
}

/// The settings of `like`, for a chain that continues a backup.
fn continued(like: &CretoCluster, recovery: Recovery) -> CretoClusterSpec {
    let mut spec = like.spec.clone();
    spec.bootstrap = Some(Bootstrap { recovery });
    (spec.paused, spec.hibernate) = (false, false);
    // A chain that was restored has one owner, even if the old one had several. One owner cannot
    // run a chain of two validators.
    if spec.members.take().is_some() && spec.replicas == 2 {
        spec.replicas = 4;
    }
    // By a name in DNS, for example, clients would otherwise reach both chains.
    if let Some(api) = &mut spec.api {
        api.service = GatewayService::default();
    }
    // The new validators have new keys.
    let schedule = spec.keys.rotation.schedule.take();
    spec.keys.rotation = Rotation { schedule, ..Rotation::default() };
    spec
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    #[test]
    fn a_restored_cluster_keeps_the_settings_and_no_order_of_the_old_one() {
        let old = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoCluster",
            "metadata": { "name": "prod", "uid": "u" },
            "spec": {
                "replicas": 7, "paused": true, "members": { "chain": "trade" },
                "keys": { "rotation": { "requestedAt": "2026-12-17T20:00:00Z", "schedule": "0 3 1 * *" } },
                "backup": { "destination": { "s3": { "bucket": "chains", "credentialsSecret": "s" } } },
            },
        });
        let old: CretoCluster = serde_json::from_value(old).unwrap();
        let spec = continued(&old, Recovery::default());
        assert_eq!((spec.replicas, spec.paused, &spec.members), (7, false, &None));
        let mut owner = old.clone();
        owner.spec.replicas = 2;
        assert_eq!(continued(&owner, Recovery::default()).replicas, 4);
        assert_eq!(spec.keys.rotation.requested_at, None);
        assert_eq!(spec.keys.rotation.schedule.as_deref(), Some("0 3 1 * *"));
    }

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
        let wanted =
            <Command as clap::Parser>::parse_from(["restore", "new", "--from", "b"]).restore;
        let present = serde_json::from_value(json!({ "s3": { "bucket": "second" } })).unwrap();
        let mut status =
            json!({ "id": "i", "chainId": "c", "chainHash": "h", "place": "s3://first" });
        let of = |status: &serde_json::Value| {
            recovery(&wanted, backup("b", "prod", 1, status.clone()).status, Some(&present))
        };
        let error = of(&status).unwrap_err().to_string();
        assert!(error.contains("s3://first") && error.contains("s3://second"), "{error}");
        status["destination"] = json!({ "s3": { "bucket": "first" } });
        let found = of(&status).unwrap();
        assert_eq!(found.destination.unwrap().place(), "s3://first");
        assert_eq!((found.id.as_deref(), found.chain_hash.as_deref()), (Some("i"), Some("h")));
    }

    #[test]
    fn the_way_of_clients_from_outside_stays_with_the_old_cluster() {
        let name = "creto.example.com";
        let place = json!({ "s3": { "bucket": "chains", "credentialsSecret": "s" } });
        let old = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoCluster",
            "metadata": { "name": "prod" },
            "spec": {
                "replicas": 4,
                "api": { "tokens": { "secretName": "t" }, "service": {
                    "type": "LoadBalancer",
                    "annotations": { "external-dns.alpha.kubernetes.io/hostname": name },
                    "route": { "parentRefs": [{ "name": "public" }], "hostnames": [name] },
                } },
                "backup": { "destination": place },
            },
        });
        let old: CretoCluster = serde_json::from_value(old).unwrap();
        let mut asleep = old.clone();
        asleep.spec.hibernate = true;
        assert!(!continued(&asleep, Recovery::default()).hibernate);
        let api = continued(&old, Recovery::default()).api.unwrap();
        assert_eq!(api.service, GatewayService::default());
        assert_eq!(api.tokens, old.spec.api.unwrap().tokens);
    }
}
