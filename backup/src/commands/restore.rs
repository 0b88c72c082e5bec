//! `cretoai-backup restore`.

use crate::{Place, key, repository};
use anyhow::Result;
use clap::Args;
use cretoai_backup::{
    BackupError,
    environment::Environment,
    point::{Point, parse_timestamp},
    repository::Repository,
    restore::{open, restore_timeline},
    rollback::{later_chains, newer_backup},
    timeline::Retained,
};
use cretoai_control::archive::ArchiveClient;
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::{net::SocketAddr, path::PathBuf};

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    /// The backup ID, or `latest` for the verified backup with the most records and the
    /// continuously archived records after it.
    id: String,
    /// The chain hash at which it must end.
    #[arg(long, value_name = "HASH")]
    chain_hash: Option<Hash>,
    /// Restore up to the last checkpoint that is not after this sequence.
    #[arg(long, value_name = "NUMBER", conflicts_with = "time")]
    sequence: Option<u64>,
    /// Restore up to the last checkpoint that is not after this time, such as
    /// 2026-12-17T16:45:00Z or 2h. A time without a zone is in UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp, allow_hyphen_values = true)]
    time: Option<Timestamp>,
    /// A node: its port 9000, and the fingerprint of its key.
    #[arg(long = "node", value_name = "ADDRESS=FINGERPRINT", required = true, value_parser = node)]
    nodes: Vec<(SocketAddr, Hash)>,
    /// The cluster that is restored. If it has a newer backup in the bucket, the result names that
    /// in `newerBackup`. If that backup is of another chain, a restore of `latest` or one with
    /// --requested-at is refused.
    #[arg(long, env = "CRETO_RESTORE_CLUSTER", value_name = "NAME")]
    cluster: Option<String>,
    /// Discard the backups that other chains of --cluster made before this time.
    #[arg(long, env = "CRETO_RESTORE_REQUESTED_AT", value_name = "TIME")]
    requested_at: Option<Timestamp>,
    /// Skip the segments that are this much older than the last record, such as 720h.
    #[arg(long, env = "CRETO_RESTORE_MAX_AGE", value_name = "DURATION")]
    max_age: Option<SignedDuration>,
    /// Skip the oldest segments beyond this size.
    #[arg(long, env = "CRETO_RESTORE_MAX_SIZE", value_name = "MIB")]
    max_size: Option<u64>,
    /// The file with the key that the nodes let write.
    #[arg(long, value_name = "FILE")]
    writer: PathBuf,
}

fn node(text: &str) -> Result<(SocketAddr, Hash), String> {
    let parsed = text
        .split_once('=')
        .and_then(|(address, key)| Some((address.parse().ok()?, key.parse().ok()?)));
    parsed.ok_or_else(|| "a node is ADDRESS:PORT=FINGERPRINT".to_owned())
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    let Arguments { place, id, chain_hash, sequence, time, nodes, cluster, .. } = &arguments;
    let key = key(&arguments.writer)?;
    let client = |&(address, node): &_| ArchiveClient::new(key.clone(), address, node);
    let nodes = nodes.iter().map(client).collect();
    let repository = place.open()?;
    let timeline = open(&repository, id, *chain_hash).await?;
    let mut newer = None;
    if let Some(cluster) = cluster {
        let made_at = timeline.manifest.made_at;
        // A restore by ID alone is all that 0.1 had, and may be repeated: it only warns.
        let requested_at = arguments.requested_at.or((id == "latest").then_some(made_at));
        let requested_at = requested_at.map(|time| time.max(made_at));
        newer = check_rollback(place, cluster, made_at, requested_at).await?;
    }
    let point = sequence.map(Point::Sequence).or(time.map(Point::Time));
    let max_size = arguments.max_size.map(|mib| mib.saturating_mul(1 << 20));
    let retained = Retained { max_age: arguments.max_age, max_size };
    let mut result = json!(restore_timeline(&repository, timeline, point, retained, nodes).await?);
    result["newerBackup"] = json!(newer);
    Ok(result)
}

/// Refuses to discard a chain that `cluster` had after the restore was requested. Returns a backup
/// that is newer than the restored one.
async fn check_rollback(
    place: &Place,
    cluster: &str,
    made_at: Timestamp,
    requested_at: Option<Timestamp>,
) -> Result<Option<String>> {
    let bucket = &place.bucket;
    let store = bucket.open_with(&Environment::of_process())?;
    let chains = match Repository::chains(&*store, &bucket.bucket, &bucket.prefix).await {
        // Credentials for a restore may allow reading alone.
        Err(BackupError::Bucket { why, .. }) if why.contains("403 Forbidden") => {
            tracing::warn!(why, "cannot list the bucket, so a rollback goes unnoticed");
            return Ok(None);
        }
        chains => chains?,
    };
    let others = chains.into_iter().filter(|chain| *chain != place.chain_id);
    let others = others.map(|chain| Ok((chain, repository(bucket, chain)?)));
    let mut chains = others.collect::<Result<Vec<_>>>()?;
    let except = |chains: &[(Hash, Repository)], skipped: &[Hash]| -> Vec<Repository> {
        let kept = chains.iter().filter(|(chain, _)| !skipped.contains(chain));
        kept.map(|(_, repository)| repository.clone()).collect()
    };
    if let Some(requested_at) = requested_at
        && let Some(later) = newer_backup(&except(&chains, &[]), cluster, requested_at).await?
    {
        return Err(BackupError::Rollback(later).into());
    }
    chains.push((place.chain_id, place.open()?));
    // Leaving out a chain that started empty beside this one is no rollback, if that was requested.
    let unrelated = match requested_at {
        Some(_) => later_chains(&chains, place.chain_id).await?.unrelated,
        None => Vec::new(),
    };
    Ok(newer_backup(&except(&chains, &unrelated), cluster, made_at).await?)
}
