//! `cretoai-backup restore`.

use crate::{Place, key};
use anyhow::{Context, Result, ensure};
use clap::Args;
use cretoai_args::{
    duration,
    text::{shell_path, shell_word},
};
use cretoai_backup::bootstrap::NewChain;
use cretoai_bucket::{
    backend::environment::Environment,
    commands::{
        restore::{
            Approval, Delivered, End, Form, Intent, Preflight, Request, Warning, run_preflight,
            sinks,
        },
        rollback::Abandoned,
        verify::verify_with,
    },
    format::point::{Point, parse_timestamp},
    replay::{check::Verified, reread::Reread, timeline::Retained},
};
use cretoai_control::archive::ArchiveClient;
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    /// The backup ID, or `latest` for the backup with the most records that verifies, and the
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
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration::parse)]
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
    #[arg(required_unless_present_any = ["directory", "dry_run"])]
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
    #[arg(value_parser = duration::signed)]
    max_age: Option<SignedDuration>,
    /// Skip the oldest segments beyond this size.
    #[arg(long, env = "CRETO_RESTORE_MAX_SIZE", value_name = "MIB")]
    max_size: Option<u64>,
    /// The file with the key that the nodes let write.
    #[arg(long, value_name = "FILE", required_unless_present_any = ["directory", "dry_run"])]
    writer: Option<PathBuf>,
    /// Instead of --node and --writer: restore into the running nodes of this directory, which
    /// `cretoai-node init --restore` made, and start their chain. It can be repeated.
    #[arg(long = "dir", value_name = "DIR", conflicts_with_all = ["nodes", "writer"])]
    directory: Option<PathBuf>,
    /// With --dir: restore this chain although a newer one continues it.
    #[arg(long, requires = "directory")]
    roll_back: bool,
    /// Whether to warn if the bucket takes no write, which the new chain's archiver will need. The
    /// default is true with --dir. Set it to false for a drill, or if the archive moves elsewhere.
    #[arg(long, env = "CRETO_RESTORE_TEST_WRITE", value_name = "BOOL")]
    test_write: Option<bool>,
    /// Check the backup, and print what the restore would deliver and leave out. It contacts no
    /// node, and writes nothing.
    #[arg(long)]
    dry_run: bool,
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
            intent: Intent {
                form: if self.directory.is_some() { Form::Directory } else { Form::Nodes },
                rolls_back: self.roll_back,
                ..Intent::default()
            },
            cluster: self.cluster.clone(),
            requested_at: self.requested_at,
            reads_records: true,
            ..Request::default()
        }
    }

    /// Returns the command that resubmits a tail into the restored chain.
    fn resubmit_command(&self) -> String {
        match (&self.directory, self.cluster.as_deref().and_then(|name| name.split_once('/'))) {
            (Some(directory), _) => {
                format!("cretoai-node resubmit --dir {}", shell_path(directory))
            }
            (None, Some((namespace, name))) => {
                format!("kubectl creto resubmit {} -n {}", shell_word(name), shell_word(namespace))
            }
            (None, None) => "cretoai-node resubmit".to_owned(),
        }
    }
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    if arguments.dry_run {
        let mut result = dry_run(&arguments).await?;
        extend(&mut result, json!({ "dryRun": true }));
        return Ok(result);
    }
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

/// Returns the result of a restore, as far as it is known without the nodes.
async fn dry_run(arguments: &Arguments) -> Result<Value> {
    if let Some(directory) = &arguments.directory {
        let chain = NewChain::open(directory)?;
        if let Some(signed) = chain.saved_genesis(arguments.place.chain_id)? {
            let sequence = signed.genesis.opening().0;
            let mut result = repeated(chain.saved_result()?, &arguments.selection(), sequence)?;
            extend(&mut result, json!({ "sequence": sequence, "genesisExisted": true }));
            return Ok(result);
        }
    }
    let (found, warnings, mut result) = check(arguments).await?;
    let (codes, warning) = summarize(warnings);
    let planned = json!({
        "id": found.timeline.id,
        "first": Some(*found.records.start()).filter(|first| *first > 1),
        "sequence": found.records.end(),
        "warning": warning,
        "warningCodes": codes,
    });
    extend(&mut result, planned);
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

/// Checks the backup, and then copies it into `nodes`. Also returns the fields of the result that
/// name what the restore leaves out.
async fn copy(
    arguments: &Arguments,
    nodes: impl AsyncFnOnce() -> Result<Vec<ArchiveClient>>,
) -> Result<(Verified, Value)> {
    let (found, mut warnings, mut result) = check(arguments).await?;
    let Delivered { mut restored, warning, late_start, .. } =
        found.deliver(&sinks(nodes().await?)).await?;
    warnings.extend(warning.into_iter().chain(late_start));
    let (codes, warning) = summarize(warnings);
    restored.warning = warning;
    extend(&mut result, json!({ "warningCodes": codes }));
    Ok((restored, result))
}

/// Runs the preflight, and logs its warnings. Also returns the fields of the result that it knows.
async fn check(arguments: &Arguments) -> Result<(Preflight, Vec<Warning>, Value)> {
    let request = arguments.request();
    let (approval, found) = preflight(&arguments.place, &request).await?;
    let genesis = found.timeline.lineage.0.last().map(|chain| &chain.genesis.genesis);
    let parent = genesis.and_then(|genesis| Some(genesis.origin.as_ref()?.chain_id));
    let mut warnings = found.tail_warnings(&arguments.resubmit_command());
    warnings.extend(approval.warnings);
    if !arguments.dry_run && arguments.test_write.unwrap_or(arguments.directory.is_some()) {
        warnings.extend(super::write_probe::run(&arguments.place).await);
    }
    if !arguments.dry_run && found.is_newly_verified {
        warnings.extend(mark_verified(&arguments.place, &found).await);
    }
    let only_copy = request.only_copy_warning(*found.records.start());
    warnings.extend(only_copy.map(|message| Warning::new("only_copy", message)));
    let notes = found.uncompared_note().into_iter().chain(super::write_probe::untested_note());
    let unchecked = notes.reduce(|all, next| format!("{all}; {next}"));
    unchecked.iter().for_each(|note| tracing::warn!("{note}"));
    warnings.iter().for_each(|Warning { code, message, .. }| tracing::warn!(code, "{message}"));
    approval.abandoned.iter().for_each(|abandoned| tracing::warn!("{abandoned}"));
    let abandoned = approval.abandoned.iter().filter(|it| Some(it.chain_id) == parent);
    let abandoned = Vec::from_iter(abandoned.map(|Abandoned { chain_id, records, .. }| {
        json!({ "chainId": chain_id.to_string(), "first": records.start(), "last": records.end() })
    }));
    let omitted = found.omitted.clone().map(RangeInclusive::into_inner);
    let result = json!({
        "newerBackup": approval.newer_backup,
        "abandoned": abandoned,
        "omitted": omitted.map(|(first, last)| json!({ "first": first, "last": last })),
        "tail": found.tail.as_ref().map(|tail| tail.records),
        "unchecked": unchecked,
    });
    Ok((found, warnings, result))
}

/// Marks the backup that `latest` has just verified, because history readers and extracts use only
/// marked ones. Returns a warning if that fails, and the nodes will not have all of its records.
async fn mark_verified(place: &Place, found: &Preflight) -> Option<Warning> {
    let id = &found.timeline.id;
    // The records that an earlier verification has covered are not read again.
    let reread = Reread { period: SignedDuration::from_hours(7 * 24), limit: Some(0) };
    let verify = async { anyhow::Ok(verify_with(&place.open()?, id, None, reread, None).await?) };
    let error = Box::pin(verify).await.err()?;
    tracing::warn!(id, "cannot mark the backup as verified: {error:#}");
    (*found.records.start() > 1).then(|| {
        let message = format!(
            "backup {id} could not be marked as verified, so a history reader may lack its older \
             records; run `cretoai-backup verify {id}` with write access"
        );
        Warning::new("unmarked_backup", message)
    })
}

/// Returns the distinct codes, and the first message of each. Kubernetes keeps 4096 bytes of a
/// Job's result, so only the log names every chain of a kind.
fn summarize(warnings: Vec<Warning>) -> (Vec<&'static str>, Option<String>) {
    let (mut codes, mut messages) = (Vec::new(), Vec::new());
    for Warning { code, message, .. } in warnings {
        if !codes.contains(&code) {
            codes.push(code);
            messages.push(message);
        }
    }
    (codes, (!messages.is_empty()).then(|| messages.join("; ")))
}

/// Runs the preflight of `request`, with the keys and the other chains that `place` names.
pub async fn preflight(place: &Place, request: &Request) -> Result<(Approval, Preflight)> {
    let request = Request {
        abandoned: place.abandoned.clone(),
        unrelated: place.unrelated.clone(),
        related: place.related.clone(),
        ..request.clone()
    };
    let open = async || {
        let repository =
            place.bucket.repository_with(place.chain_id, &Environment::of_process())?;
        Ok(repository.with_trust(place.trust()))
    };
    let on_wait = |lack: &str| tracing::info!(lack, "waiting for the bucket");
    Ok(run_preflight(open, &request, on_wait).await?.approved()?)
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
