//! `cretoai-backup restore`.

use crate::{Place, key, repository};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use cretoai_backup::{
    BackupError,
    bootstrap::NewChain,
    environment::Environment,
    point::{Point, parse_timestamp},
    repository::Repository,
    restore::{End, Request, preflight},
    rollback::{Abandoned, descend, later_chains, newer_backup},
    timeline::{Retained, TimelineView},
    verify::Verified,
};
use cretoai_control::archive::ArchiveClient;
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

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
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    time: Option<(String, Timestamp)>,
    /// For a switchover: refuse unless the bucket ends exactly with this record, and lacks none.
    #[arg(long, value_name = "CHAIN:SEQUENCE")]
    #[arg(conflicts_with_all = ["sequence", "time", "chain_hash"])]
    end: Option<End>,
    /// How long to wait for objects that the bucket lacks, such as 5m. A replica may get them.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration)]
    wait: Duration,
    /// Restore only about this many MiB of the newest records, after checking that the bucket lists
    /// the others. It then has their only copy, and a history reader has to serve them.
    #[arg(long, env = "CRETO_RESTORE_NEWEST", value_name = "MIB",
        value_parser = clap::value_parser!(u64).range(1..))]
    newest: Option<u64>,
    /// If the restore leaves out an erasure order, give the nodes only the records after the hidden
    /// entries. Without this flag, such a restore is refused.
    #[arg(long, env = "CRETO_RESTORE_START_AFTER_HIDDEN")]
    start_after_hidden: bool,
    /// A node: its port 9000, and the fingerprint of its key.
    #[arg(long = "node", value_name = "ADDRESS=FINGERPRINT", value_parser = node)]
    #[arg(required_unless_present = "directory")]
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
    #[arg(long, value_name = "FILE", required_unless_present = "directory")]
    writer: Option<PathBuf>,
    /// Instead of --node and --writer: restore into the running nodes of this directory, which
    /// `cretoai-node init --restore` made, and start their chain. It can be repeated.
    #[arg(long = "dir", value_name = "DIR", conflicts_with_all = ["nodes", "writer"])]
    directory: Option<PathBuf>,
    /// With --dir: restore this chain although a newer one continues it.
    #[arg(long, requires = "directory")]
    roll_back: bool,
}

fn node(text: &str) -> Result<(SocketAddr, Hash), String> {
    let parsed = text
        .split_once('=')
        .and_then(|(address, key)| Some((address.parse().ok()?, key.parse().ok()?)));
    parsed.ok_or_else(|| "a node is ADDRESS:PORT=FINGERPRINT".to_owned())
}

/// Also returns the text, because `2h` is another time whenever the command is repeated.
fn time(text: &str) -> Result<(String, Timestamp), String> {
    Ok((text.to_owned(), parse_timestamp(text)?))
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let parsed = text.parse::<SignedDuration>().ok().and_then(|parsed| parsed.try_into().ok());
    parsed.ok_or("use a duration such as 90s or 5m")
}

impl Arguments {
    /// Returns the arguments that select the records, as they would be typed.
    fn selection(&self) -> String {
        let flags = [
            ("chain-hash", self.chain_hash.map(|hash| hash.to_string())),
            ("sequence", self.sequence.map(|sequence| sequence.to_string())),
            ("time", self.time.as_ref().map(|(text, _)| text.clone())),
            ("newest", self.newest.map(|mib| mib.to_string())),
            ("max-age", self.max_age.map(|age| format!("{age:#}"))),
            ("max-size", self.max_size.map(|mib| mib.to_string())),
            ("end", self.end.map(|end| end.to_string())),
        ];
        let given =
            flags.into_iter().filter_map(|(name, value)| Some(format!(" --{name}={}", value?)));
        given.fold(self.id.clone(), |all, flag| all + &flag)
    }

    fn request(&self) -> Request {
        let bytes = |mib: u64| mib.saturating_mul(1 << 20);
        Request {
            id: self.id.clone(),
            chain_hash: self.chain_hash,
            point: self
                .sequence
                .map(Point::Sequence)
                .or(self.time.as_ref().map(|(_, time)| Point::Time(*time))),
            retained: Retained { max_age: self.max_age, max_size: self.max_size.map(bytes) },
            newest: self.newest.map(bytes),
            end: self.end,
            wait: self.wait,
            starts_after_hidden: self.start_after_hidden,
        }
    }
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    if let Some(directory) = &arguments.directory {
        return bootstrap(&arguments, directory).await;
    }
    let key = key(arguments.writer.as_deref().context("--writer is required without --dir")?)?;
    let client = |&(address, node): &_| ArchiveClient::new(key.clone(), address, node);
    let nodes = async || {
        let nodes: Vec<_> = arguments.nodes.iter().map(client).collect();
        futures::future::join_all(nodes.iter().map(super::network::await_policies)).await;
        Ok(nodes)
    };
    let (restored, mut result) = copy(&arguments, nodes).await?;
    extend(&mut result, json!(restored));
    Ok(result)
}

/// Adds the fields of one JSON object to another.
fn extend(object: &mut Value, more: Value) {
    if let (Value::Object(object), Value::Object(more)) = (object, more) {
        object.extend(more);
    }
}

/// Restores into the nodes of `directory`, unless an earlier run has, and starts their chain.
async fn bootstrap(arguments: &Arguments, directory: &Path) -> Result<Value> {
    let (chain, old) = (NewChain::open(directory)?, arguments.place.chain_id);
    let saved = chain.saved_genesis(old)?;
    let is_resumed = saved.is_some();
    let (mut result, signed) = match saved {
        Some(signed) => {
            let sequence = signed.genesis.opening().0;
            (repeated(chain.saved_result()?, &arguments.selection(), sequence)?, signed)
        }
        None => {
            if !arguments.roll_back {
                check_not_continued(&arguments.place).await?;
            }
            let mut nodes = Vec::new();
            let open = async || {
                nodes = chain.open_restore(old).await?;
                Ok(nodes.clone())
            };
            let (restored, mut result) = copy(arguments, open).await?;
            let (first, warning) = (restored.first, &restored.warning);
            let requested = arguments.selection();
            extend(
                &mut result,
                json!({ "requested": requested, "first": first, "warning": warning }),
            );
            chain.save_result(&result)?;
            (result, chain.sign(&nodes, (old, &restored)).await?)
        }
    };
    chain.start(&signed).await?;
    let started = json!({
        "chainId": signed.genesis.chain_id().to_string(),
        "continues": old.to_string(),
        "sequence": signed.genesis.opening().0,
        "genesis": directory.join(cretoai_control::bootstrap::GENESIS_FILE),
        "genesisExisted": is_resumed,
    });
    extend(&mut result, started);
    Ok(result)
}

/// Returns the result of the earlier run whose genesis continues `sequence`. Fails if that run had
/// another request, because a genesis is never replaced.
fn repeated(saved: Option<Value>, requested: &str, sequence: u64) -> Result<Value> {
    let Some(saved) = saved else {
        let warning = format!(
            "an earlier run has restored this directory up to sequence {sequence}, so this one has \
             copied no record, whatever its arguments select"
        );
        return Ok(json!({ "newerBackup": null, "first": null, "warning": warning }));
    };
    let earlier = saved["requested"].as_str().unwrap_or_default();
    ensure!(
        earlier == requested,
        "`restore {earlier}` has already restored this directory up to sequence {sequence}; repeat \
         that command, or restore into new nodes from `cretoai-node init --restore`"
    );
    Ok(saved)
}

/// Refuses a chain ID that an earlier restore has superseded.
async fn check_not_continued(place: &Place) -> Result<()> {
    let bucket = &place.bucket;
    let store = bucket.open_with(&Environment::of_process())?;
    let chains = Repository::chains(&*store, &bucket.bucket, &bucket.prefix).await?;
    let chains = chains.into_iter().map(|chain| Ok((chain, repository(bucket, chain)?)));
    let chains = chains.collect::<Result<Vec<_>>>()?;
    let later = later_chains(&chains, place.chain_id).await?;
    if let Some(fork) = later.fork {
        bail!(
            "{fork}; pass the chain to restore as --chain-id, with --roll-back if another one \
             continues it"
        );
    }
    if let Some(next) = later.successors.last() {
        bail!(
            "chain {} continues this chain; if your records confirm that ID, pass it as \
             --chain-id, or leave its records out with --roll-back",
            next.chain_id
        );
    }
    Ok(())
}

/// Checks the backup, and then copies it into `nodes`. Also returns the fields of the result that
/// name what the restore leaves out.
async fn copy(
    arguments: &Arguments,
    nodes: impl AsyncFnOnce() -> Result<Vec<ArchiveClient>>,
) -> Result<(Verified, Value)> {
    let (Arguments { place, id, cluster, .. }, request) = (arguments, arguments.request());
    let on_wait = |lack: &str| tracing::info!(lack, "waiting for the bucket");
    let found = preflight(async || place.open_for_content().await, &request, on_wait).await?;
    let mut newer = None;
    if let Some(cluster) = cluster {
        let made_at = found.timeline.manifest.made_at;
        // A restore by ID alone is all that 0.1 had, and may be repeated: it only warns.
        let requested_at = arguments.requested_at.or((id == "latest").then_some(Timestamp::MIN));
        newer = check_rollback(place, cluster, made_at, requested_at).await?;
    }
    found.check(&request)?;
    let missing = found.missing_warning().inspect(|missing| tracing::warn!("{missing}"));
    let abandoned = abandoned_records(place, &found.timeline).await?;
    abandoned.iter().for_each(|abandoned| tracing::warn!("{abandoned}"));
    let mut restored = Box::pin(found.restore(nodes().await?)).await?;
    let only_copy = request.only_copy_warning(restored.first.unwrap_or(1));
    let warnings = [
        ("missing_records", missing),
        ("other", restored.warning.take()),
        ("only_copy", only_copy),
    ];
    let (codes, warnings): (Vec<_>, Vec<_>) =
        warnings.into_iter().filter_map(|(code, warning)| Some((code, warning?))).unzip();
    restored.warning = (!warnings.is_empty()).then(|| warnings.join("; "));
    let abandoned = abandoned.iter().map(|Abandoned { chain_id, records, .. }| {
        json!({ "chainId": chain_id.to_string(), "first": records.start(), "last": records.end() })
    });
    let abandoned = Vec::from_iter(abandoned);
    Ok((restored, json!({ "newerBackup": newer, "abandoned": abandoned, "warningCodes": codes })))
}

/// Returns the records that the chain's parent has in the bucket after the restore point.
async fn abandoned_records(place: &Place, timeline: &TimelineView) -> Result<Vec<Abandoned>> {
    let origin = timeline.lineage.0.last().and_then(|chain| chain.genesis.genesis.origin.as_ref());
    let Some(parent) = origin.map(|origin| origin.chain_id) else { return Ok(Vec::new()) };
    let chains = [(parent, repository(&place.bucket, parent)?), (place.chain_id, place.open()?)];
    // The restore itself does not need the parent's directory.
    let descent = descend(&chains).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot tell whether the parent chain has later records");
        None
    });
    Ok(descent.map(|descent| descent.abandoned).unwrap_or_default())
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
        Err(error) if error.is_forbidden() => {
            tracing::warn!(%error, "cannot list the bucket, so a rollback goes unnoticed");
            return Ok(None);
        }
        chains => chains?,
    };
    let others = chains.into_iter().filter(|chain| *chain != place.chain_id);
    let others = others.map(|chain| Ok((chain, repository(bucket, chain)?)));
    let mut chains = others.collect::<Result<Vec<_>>>()?;
    chains.push((place.chain_id, place.open()?));
    let later = later_chains(&chains, place.chain_id).await?;
    let select = |is_wanted: &dyn Fn(&Hash) -> bool| -> Vec<Repository> {
        let kept = chains.iter().filter(|(chain, _)| is_wanted(chain));
        kept.map(|(_, repository)| repository.clone()).collect()
    };
    // A successor is later whenever it was backed up, and an ancestor never is.
    let successors = select(&|chain| later.successors.iter().any(|next| next.chain_id == *chain));
    let others = select(&|chain| *chain != place.chain_id && !later.ancestors.contains(chain));
    if let Some(requested_at) = requested_at {
        for (chains, since) in [(&successors, requested_at), (&others, requested_at.max(made_at))] {
            if let Some(backup) = newer_backup(chains, cluster, since).await? {
                let fork = later.fork.as_ref().map(|fork| format!(" ({fork})")).unwrap_or_default();
                return Err(BackupError::Rollback(backup + &fork).into());
            }
        }
    }
    // Leaving out a chain that started empty beside this one is no rollback, if that was requested.
    let is_waived = |chain: &Hash| {
        later.ancestors.contains(chain)
            || (requested_at.is_some() && later.unrelated.contains(chain))
    };
    let newer = newer_backup(&select(&|chain| !is_waived(chain)), cluster, made_at).await?;
    match newer {
        None => Ok(newer_backup(&successors, cluster, Timestamp::MIN).await?),
        newer => Ok(newer),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use clap::Parser;

    fn selection(flags: &str) -> String {
        #[derive(Parser)]
        struct Command {
            #[command(flatten)]
            arguments: Arguments,
        }
        let line = format!("restore {flags} --dir=d --bucket=b --chain-id={}", Hash::ZERO);
        Command::try_parse_from(line.split(' ')).unwrap().arguments.selection()
    }

    #[test]
    fn run_that_finds_a_genesis_succeeds_only_for_the_same_records() {
        let requests =
            ["latest", "other", "latest --sequence=2", "latest --time=2h", "latest --newest=1"];
        for earlier in requests {
            let saved = json!({ "requested": selection(earlier), "first": 3 });
            for later in requests {
                let later_flags = format!("{later} --wait=1m --roll-back");
                let result = repeated(Some(saved.clone()), &selection(&later_flags), 2);
                assert_eq!(result.ok(), (later == earlier).then(|| saved.clone()), "{later}");
            }
        }
        assert!(repeated(None, "latest", 2).unwrap()["warning"].is_string());
    }
}
