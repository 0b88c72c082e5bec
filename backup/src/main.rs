//! `cretoai-backup`: the program that the operator's Jobs and people run.

mod commands {
    pub mod archive;
    pub mod bundle;
    pub mod create;
    pub mod encryption;
    pub mod export_tail;
    pub mod extract;
    pub mod inventory;
    pub mod ledgers;
    pub mod network;
    pub mod orders;
    pub mod proxy;
    pub mod removal;
    pub mod restore;
    pub mod serve;
    pub mod source;
    pub mod survivors;
    pub mod witnesses;
    pub mod write_probe;
}

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use cretoai_backup::{
    archiver::Addresses,
    jobs::{self, Verification},
    request::{SERVICE_ACCOUNT, request},
};
use cretoai_bucket::{
    BackupError,
    backend::{bucket::Bucket, environment::Environment},
    commands::{
        file,
        holds::{annotated_holds, forget_annotated_hold, is_held_by_command, note_annotated_holds},
        prune::{Retention, Tracked},
        rollback::Relatives,
        trash::discard,
    },
    format::{increment::continued_to, point::parse_timestamp},
    replay::{forks::resolve, reread::Reread},
    repository::Repository,
    trust::Trust,
};
use cretoai_control::keys::SecretKey;
use cretoai_serve::{logging, threads};
use cretoai_trash::Consent;
use cretoai_types::{EpochPin, Hash};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::{
    io::Write,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Creates, verifies, prunes and restores backups of Creto chains in S3, Azure Blob Storage,
/// Google Cloud Storage and directories.
///
/// Credentials come from the environment. S3: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, web
/// identity or EKS Pod Identity. Azure: AZURE_STORAGE_ACCOUNT with AZURE_STORAGE_KEY,
/// AZURE_STORAGE_SAS_TOKEN or workload identity. Google: GOOGLE_SERVICE_ACCOUNT_KEY or
/// GOOGLE_APPLICATION_CREDENTIALS. The instance metadata service is used only with
/// CRETO_BACKUP_INSTANCE_METADATA=true. CRETO_BACKUP_KEY, 64 hexadecimal digits, encrypts backups
/// before the upload; a new archive needs it, or --unencrypted. CRETO_BACKUP_OLD_KEYS lists earlier
/// keys, which only decrypt.
/// CRETO_TRASH_DELAY sets how long removed objects stay in the trash; the default is 7d.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Write the result or error to this file, and the result to the log.
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    result: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Read the archive of a node, and upload what the bucket lacks.
    #[command(after_help = "Examples:
  cretoai-backup create --bucket file:///mnt/backups --dir chain")]
    Create(commands::create::Arguments),
    /// Download a backup, recompute every hash, and replay the chain up to the certificate of a
    /// quorum.
    #[command(after_help = "Examples:
  cretoai-backup verify latest --bucket chains --chain-id $ID")]
    Verify(VerifyArguments),
    #[command(flatten)]
    Inventory(commands::inventory::Command),
    /// Restore a backup into nodes that have no chain yet.
    #[command(after_help = "Examples:
  cretoai-backup restore latest --bucket file:///mnt/backups --chain-id $ID --dir chain")]
    Restore(commands::restore::Arguments),
    /// Upload newly certified records continuously, until terminated.
    ///
    /// With --from-bucket, --from-prefix or --from-endpoint it also receives the history of an
    /// earlier destination, as `copy` does, and its status says when that has arrived.
    #[command(after_help = "Examples:
  cretoai-backup archive --bucket chains --chain-id $ID --node a:9000,b:9000 --reader control.key")]
    Archive(commands::archive::Arguments),
    /// Write a topic's payloads with the proof that none is missing, from the bucket alone.
    #[command(after_help = "Examples:
  cretoai-backup extract --bucket chains --chain-id $ID --topic audit --file audit.extract")]
    Extract(commands::extract::Arguments),
    /// Write an auditor's bundle of a period, from the bucket alone. Witnessed anchors need
    /// CRETO_ANCHOR_KEY.
    #[command(after_help = "Examples:
  cretoai-backup bundle --bucket chains --topic audit --since 2026-03-01 --until 2026-04-01")]
    Bundle(commands::bundle::Arguments),
    /// Serve archived records to gateways, until terminated. Needs only read access.
    #[command(after_help = "Examples:
  cretoai-backup serve --bucket chains --chain-id $ID --history-key history.key")]
    Serve(commands::serve::Arguments),
    /// Remove old backups, at most 32 scheduled ones per run. Each cluster is counted separately and keeps its
    /// newest verified backup. Removed objects stay in the trash for CRETO_TRASH_DELAY (default 7d).
    Prune {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        keep: Keep,
        #[command(flatten)]
        trash: commands::removal::TrashFlags,
    },
    /// Undo the expiry of the records that are still in the bucket or its trash. Correct the
    /// archiver's age limit first.
    WithdrawCutoff {
        #[command(flatten)]
        place: Place,
        /// The name of the cluster, as for `rebuild`. The default is that of the newest manifest.
        #[arg(long)]
        cluster: Option<String>,
    },
    /// Delete entries of the trash, or objects that cannot be read, for good. Refused while a
    /// backup is held.
    Discard {
        #[command(flatten)]
        place: Place,
        /// The paths, as `prune` or `copy` prints them.
        #[arg(value_name = "PATH", required = true)]
        paths: Vec<String>,
        /// Also delete entries that have the only copy of records, if all are in this range.
        #[arg(long, value_name = "FIRST-LAST", value_parser = commands::inventory::sequences)]
        accept_loss: Option<RangeInclusive<u64>>,
        /// Also delete what may be an only copy and has no known records: an object that cannot be
        /// read, an entry whose key is lost, and the last copy of certificates or a manifest.
        #[arg(long)]
        unchecked: bool,
    },
    /// Exempt a backup from retention.
    Hold(Named),
    /// Subject a held backup to retention again.
    Release(Named),
    /// Move one backup to the trash, such as a fork, and warn if that opens a hole.
    /// The next prune removes its unused objects.
    Delete(Named),
    /// Take objects back from the trash, and remove the delete markers of backups and anchor logs in
    /// a versioned S3 bucket. With the backup key, it also covers the chains that this one continues.
    Undelete {
        #[command(flatten)]
        place: Place,
        /// Only what was deleted at or after this time, such as 2026-12-17T16:45:00Z or 2h.
        /// Without it, pruned backups return too.
        #[arg(long, value_name = "TIME", value_parser = parse_timestamp, allow_hyphen_values = true)]
        since: Option<Timestamp>,
    },
    /// List the backups.
    #[command(after_help = "Examples:
  cretoai-backup list --bucket chains --endpoint https://s3.example.com")]
    List {
        #[command(flatten)]
        bucket: Bucket,
        /// Only the backups of this chain.
        #[arg(long, value_name = "ID")]
        chain_id: Option<Hash>,
    },
    /// List the chains that have backups of one cluster, newest first, and tell what a failover
    /// would restore. Without the backup key, it checks only the names of objects.
    Ledgers(commands::ledgers::Arguments),
    /// Write a backup into one file, FILE.tar.zst or FILE.tar.gz. The file is not encrypted, even
    /// if the backup is.
    Export {
        #[command(flatten)]
        place: Place,
        /// The backup ID, or `latest` for the verified backup with the most records.
        id: String,
        /// The file.
        file: PathBuf,
        /// Export it although it has hidden entries, whose content the file then holds.
        #[arg(long)]
        include_hidden: bool,
    },
    /// Write the final records after a backup's checkpoint into a file for `resubmit --tail`. The
    /// file is not encrypted.
    ExportTail(commands::export_tail::Arguments),
    /// Serve reads of the bucket on loopback, for `kubectl creto restore`.
    #[command(hide = true)]
    Proxy(commands::proxy::Arguments),
    /// Upload a backup from a file to a bucket. With another key than before it gets another id. If
    /// it was encrypted before, it needs a key.
    Import {
        #[command(flatten)]
        bucket: Bucket,
        #[command(flatten)]
        encryption: commands::encryption::Encryption,
        /// The file.
        file: PathBuf,
    },
    /// Make a CretoBackup, as the CronJob of a cluster does.
    #[command(hide = true)]
    Request {
        /// The CretoCluster.
        #[arg(long)]
        cluster: String,
        /// The name of the CretoBackup.
        #[arg(long)]
        name: String,
        /// The uid of the Job that asks. It comes as a variable, because the programs of earlier
        /// releases refuse an argument that they do not know.
        #[arg(long, env = "JOB_UID", value_name = "UID")]
        job: Option<String>,
    },
}

/// The backups of one chain.
#[derive(Args)]
#[command(mut_args = group_bucket_flags)]
struct Place {
    #[command(flatten)]
    bucket: Bucket,
    /// The id of the chain, 64 hexadecimal digits. It decides which backups are trusted, so do not
    /// take it from the bucket.
    #[arg(long, env = "CRETO_CHAIN_ID", value_name = "ID", help_heading = "Trust")]
    chain_id: Hash,
    /// Accept only backups signed in this epoch or a later one. Keys of earlier epochs then cannot
    /// forge a backup.
    #[arg(long, env = "CRETO_BACKUP_PIN", value_name = "EPOCH:HASH", help_heading = "Trust")]
    pin: Option<EpochPin>,
    /// A chain hash confirmed by the live validators. A backup that ends there overrules
    /// conflicting backups.
    #[arg(long, env = "CRETO_BACKUP_CONFIRMED", value_name = "HASH", help_heading = "Trust")]
    confirmed: Option<Hash>,
    /// A chain below the same prefix that shares no record with this one, so that its erasure
    /// orders need not be readable.
    #[arg(long = "unrelated-chain", env = "CRETO_UNRELATED_CHAINS", value_name = "ID")]
    #[arg(value_delimiter = ',', help_heading = "Trust")]
    unrelated: Vec<Hash>,
    /// For credentials that cannot list the prefix: a chain that continues this one or an ancestor,
    /// and whose erasure orders apply. Name this chain itself if there is none.
    #[arg(long = "related-chain", env = "CRETO_RELATED_CHAINS", value_name = "ID")]
    #[arg(value_delimiter = ',', help_heading = "Trust")]
    related: Vec<Hash>,
    /// A chain of the same cluster that was given up. If no key reads it, its erasure orders are
    /// left out; otherwise they still apply.
    #[arg(long = "abandoned-chain", env = "CRETO_ABANDONED_CHAINS", value_name = "ID")]
    #[arg(value_delimiter = ',', help_heading = "Trust")]
    abandoned: Vec<Hash>,
}

/// Lists the flags of [`Bucket`] under one heading. `next_help_heading` would also take all later
/// flags of the command.
fn group_bucket_flags(flag: clap::Arg) -> clap::Arg {
    let bucket = Bucket::augment_args(clap::Command::default());
    let is_of_bucket = bucket.get_arguments().any(|own| own.get_id() == flag.get_id());
    if is_of_bucket { flag.help_heading("Bucket") } else { flag }
}

impl Place {
    fn open(&self) -> Result<Repository> {
        Ok(repository(&self.bucket, self.chain_id)?.with_trust(self.trust()))
    }

    fn relatives(&self, repository: &Repository) -> Relatives {
        Relatives::new(repository, self.chain_id, &self.unrelated)
            .with_abandoned(&self.abandoned)
            .with_related(&self.related)
    }

    /// Opens the repository for a command that hands out the content of entries. It then also obeys
    /// the erasure orders of the chains that continue this one.
    async fn open_for_content(&self) -> Result<Repository, BackupError> {
        let repository = self.bucket.repository_with(self.chain_id, &Environment::of_process())?;
        let repository = repository.with_trust(self.trust());
        Box::pin(self.relatives(&repository).apply_orders()).await?;
        repository.orders().require_later_chains()?;
        // A merge may replace the last object or the manifest while the command runs.
        repository.with_trash().await
    }

    const fn trust(&self) -> Trust {
        Trust { pin: self.pin, confirmed: self.confirmed }
    }

    /// The repository, and `id` with `latest` resolved.
    async fn find(&self, id: &str) -> Result<(Repository, String)> {
        let repository = self.open()?;
        let id = resolve(&repository, id).await?;
        Ok((repository, id))
    }
}

fn repository(bucket: &Bucket, chain: Hash) -> Result<Repository> {
    Ok(bucket.repository_with(chain, &Environment::of_process())?)
}

/// The client list that the operator mounts, if there is one.
fn client_list() -> Result<Option<String>> {
    let path = std::env::var_os("CRETO_BACKUP_CLIENT_LIST").filter(|it| Path::new(it).exists());
    path.map(std::fs::read_to_string).transpose().context("reading the client list")
}

/// One backup.
#[derive(Args)]
struct Named {
    #[command(flatten)]
    place: Place,
    /// The backup ID.
    id: String,
}

/// A key by its seed alone, as the operator makes it for one backup or restore, or from a key file.
fn key(path: &Path) -> Result<SecretKey> {
    let content = std::fs::read(path).with_context(|| path.display().to_string())?;
    Ok(match <[u8; 32]>::try_from(content.as_slice()) {
        Ok(seed) => SecretKey::from_seed(&seed)?,
        Err(_) => SecretKey::load(path)?,
    })
}

#[derive(Args)]
struct VerifyArguments {
    #[command(flatten)]
    place: Place,
    /// The backup ID, or `latest` for the verified backup with the most records.
    id: String,
    /// The chain hash at which it must end.
    #[arg(long, value_name = "HASH")]
    chain_hash: Option<Hash>,
    /// Replay only new records, and re-read each older object once in this period, such as 7d.
    /// The default replays everything.
    #[arg(long, env = "CRETO_BACKUP_REREAD_WITHIN", value_name = "DURATION")]
    #[arg(value_parser = cretoai_args::duration::signed)]
    reread_within: Option<SignedDuration>,
    /// The most MiB of older objects to re-read. The result reports the rest as `rereadOverdue`.
    #[arg(long, env = "CRETO_BACKUP_REREAD_LIMIT", value_name = "MIB", requires = "reread_within")]
    reread_limit: Option<u64>,
    /// The backup whose records need no replay, or `none`. The default is the newest one that the
    /// bucket calls verified.
    #[arg(long, env = "CRETO_BACKUP_BASE", value_name = "ID", requires = "reread_within")]
    base: Option<String>,
    /// Then allow these nodes to prune the backup's records, under storage.require_archived.
    #[arg(long = "node", value_name = "HOST:PORT", value_delimiter = ',', requires = "reader",
        value_parser = commands::archive::host)]
    nodes: Vec<String>,
    /// The file with the control key of those nodes.
    #[arg(long, value_name = "FILE", requires = "nodes")]
    reader: Option<PathBuf>,
    /// Then remove the backups of the same cluster that --keep and --max-age do not keep.
    #[arg(long, help_heading = "Retention")]
    prune: bool,
    /// Backups that the operator believes to be there. The result of --prune names those that are
    /// gone.
    #[arg(
        long,
        env = "CRETO_BACKUPS_LISTED",
        value_name = "IDS",
        value_delimiter = ',',
        hide = true
    )]
    listed: Vec<String>,
    /// Backups that the operator exempts from retention.
    #[arg(long, env = "CRETO_BACKUPS_HELD", value_delimiter = ',', hide = true)]
    held: Vec<String>,
    #[command(flatten)]
    keep: Keep,
}

#[derive(Args)]
struct Keep {
    /// The number of verified backups to keep.
    #[arg(long, value_name = "COUNT", help_heading = "Retention")]
    keep: Option<usize>,
    /// The age up to which verified backups are kept, such as 30d.
    #[arg(long, value_name = "DURATION", help_heading = "Retention")]
    #[arg(value_parser = cretoai_args::duration::signed)]
    max_age: Option<SignedDuration>,
}

impl Keep {
    const fn retention(&self) -> Retention {
        Retention { count: self.keep, max_age: self.max_age }
    }
}

async fn run(command: Command) -> Result<Value> {
    logging::init().context("starting the thread of the log")?;
    Ok(match command {
        Command::Create(arguments) => commands::create::run(arguments).await?,
        Command::Verify(arguments) => {
            let VerifyArguments {
                place,
                id,
                chain_hash,
                reread_within,
                reread_limit,
                base,
                nodes,
                reader,
                prune: prunes,
                listed,
                held,
                keep,
            } = arguments;
            let (repository, id) = place.find(&id).await?;
            // Only the operator lists backups, and it keeps the holds of a Job current only if that
            // Job prunes.
            let knows_all_holds = prunes && !listed.is_empty();
            // The trash obeys the markers, so they are updated before it runs.
            if !listed.is_empty() {
                match repository.backups().view(&id).await {
                    Ok(view) => {
                        note_annotated_holds(&repository, &view.cluster, &held, knows_all_holds)
                            .await?;
                    }
                    // The verification reports that, and prunes nothing.
                    Err(error) if error.is_unreadable() => {}
                    Err(error) => return Err(error.into()),
                }
            }
            let limit = reread_limit.map(|mib| mib.saturating_mul(1 << 20));
            let reread = Reread { period: reread_within.unwrap_or_default(), limit };
            let prune =
                prunes.then(|| (keep.retention(), Tracked { listed: &listed, held: &held }));
            let options = Verification { chain_hash, reread, base: base.as_deref(), prune };
            let connect =
                || reader.map(|file| Ok(Addresses { hosts: nodes, key: key(&file)? })).transpose();
            jobs::verify(&repository, &id, options, connect).await?
        }
        Command::Inventory(command) => commands::inventory::run(command).await?,
        Command::Restore(arguments) => commands::restore::run(arguments).await?,
        Command::Archive(arguments) => commands::archive::run(arguments).await?,
        Command::Serve(arguments) => commands::serve::run(arguments).await?,
        Command::Extract(arguments) => commands::extract::run(arguments).await?,
        Command::Bundle(arguments) => arguments.run().await?,
        Command::Prune { place, keep, trash } => {
            commands::removal::prune(place.open()?, keep.retention(), trash).await?
        }
        Command::WithdrawCutoff { place, cluster } => {
            commands::removal::withdraw_cutoff(&place, cluster).await?
        }
        Command::Discard { place, paths, accept_loss, unchecked } => {
            let repository = place.open()?;
            let consent = Consent { records: accept_loss, is_unchecked: unchecked };
            for path in &paths {
                discard(&repository, path, &consent).await?;
            }
            json!({ "discarded": paths })
        }
        Command::Hold(Named { place, id }) => {
            let (repository, id) = place.find(&id).await?;
            repository.backups().hold(&id).await?;
            json!({ "id": id, "held": true })
        }
        Command::Release(Named { place, id }) => {
            let (repository, id) = place.find(&id).await?;
            // The command's hold goes first, so that releasing it leaves an annotation in force.
            if is_held_by_command(&repository, &id).await? {
                repository.markers().release(&id).await?;
            } else if annotated_holds(&repository).await?.contains(&id) {
                forget_annotated_hold(&repository, &id).await?;
            } else {
                bail!("backup {id} is not held; `cretoai-backup list` shows which are");
            }
            json!({ "id": id, "held": repository.markers().held().await?.contains(&id) })
        }
        Command::Delete(Named { place, id }) => {
            commands::removal::delete(&place.open()?, &id).await?
        }
        Command::Undelete { place, since } => {
            commands::removal::undelete(&place.open()?, since.unwrap_or(Timestamp::MIN)).await?
        }
        Command::List { bucket, chain_id } => list(&bucket, chain_id).await?,
        Command::Ledgers(arguments) => commands::ledgers::run(arguments).await?,
        Command::Export { place, id, file, include_hidden } => {
            let repository = place.open()?.with_trash().await?;
            let id = resolve(&repository, &id).await?;
            let (mut has_hidden, mut warning) = (false, None);
            if !include_hidden {
                let repository = place.open_for_content().await?;
                has_hidden = file::has_hidden(&repository, &id).await?;
                warning = repository.orders().unseen_warning();
            }
            anyhow::ensure!(
                !has_hidden,
                "backup {id} has hidden entries, and whoever has the file could read them; pass \
                 --include-hidden, or use `extract`, which leaves them out"
            );
            let bytes = file::export(&repository, &id, &file).await?;
            json!({ "id": id, "file": file, "bytes": bytes, "warning": warning })
        }
        Command::ExportTail(arguments) => commands::export_tail::run(arguments).await?,
        Command::Proxy(arguments) => commands::proxy::run(arguments).await?,
        Command::Import { bucket, encryption, file } => {
            let (_, manifest) = file::inspect(&file)?;
            let destination = repository(&bucket, manifest.chain_id)?;
            encryption.check(&destination).await?;
            let id = file::import(&destination, &file).await?;
            json!({ "id": id, "chainId": manifest.chain_id.to_string() })
        }
        Command::Request { cluster, name, job } => {
            let requested =
                request(&cluster, &name, job.as_deref(), SERVICE_ACCOUNT.as_ref()).await?;
            json!({ "requested": requested })
        }
    })
}

async fn list(bucket: &Bucket, chain: Option<Hash>) -> Result<Value> {
    let chains = match chain {
        Some(chain) => vec![chain],
        None => bucket.chains(&Environment::of_process()).await?,
    };
    let mut all = Vec::new();
    for chain in chains {
        let repository = repository(bucket, chain)?;
        let held = repository.markers().held().await?;
        let increments = repository.increments().list_readable().await?;
        for (backup, missing) in repository.backups().list_with_faults().await? {
            all.push(match backup.manifest {
                Ok(manifest) => json!({
                    "id": backup.id,
                    "chainId": chain.to_string(),
                    "cluster": manifest.cluster,
                    "first": manifest.first,
                    "sequence": manifest.sequence,
                    "archivedTo": continued_to(&manifest, &increments)
                        .filter(|_| repository.keys().decrypts(manifest.key)),
                    "payloads": manifest.payloads,
                    "size": manifest.stored,
                    "key": manifest.key,
                    "chainHash": manifest.chain_hash.to_string(),
                    "madeAt": manifest.made_at,
                    "verified": backup.verified && missing.is_none(),
                    "missing": missing,
                    "held": held.contains(&backup.id),
                }),
                Err(error) => {
                    json!({ "id": backup.id, "chainId": chain.to_string(), "error": error })
                }
            });
        }
    }
    Ok(Value::Array(all))
}

/// Every command with a [`Place`] accepts the flags about other chains, but only those that hand
/// out the content of entries look at these chains. S3 needs the KMS key only for uploads.
fn is_ignored(command: &[&str], flag: &str) -> bool {
    let reads_content =
        matches!(command, ["extract" | "bundle" | "serve" | "export" | "export-tail"]);
    match flag {
        "related-chain" | "unrelated-chain" | "abandoned-chain" => {
            !reads_content && !matches!(command, ["restore"])
        }
        "kms-key" => reads_content || matches!(command, ["list" | "ledgers" | "anchors"]),
        _ => false,
    }
}

fn main() -> ExitCode {
    let arguments = cretoai_args::parse(&cretoai_args::programs::BACKUP, is_ignored);
    match threads::runtime().build().context("starting the runtime") {
        Ok(runtime) => runtime.block_on(run_and_report(arguments)),
        Err(error) => logging::ended(Err(error)),
    }
}

async fn run_and_report(Arguments { result: file, command }: Arguments) -> ExitCode {
    let result = run(command).await;
    let text = match &result {
        Ok(value) => format!("{value:#}\n"),
        Err(error) => format!("{error:#}\n"),
    };
    if let Some(path) = &file
        && let Err(error) = std::fs::write(path, &text)
    {
        tracing::warn!(path = %path.display(), %error, "the result was not written");
    }
    logging::ended(result.and_then(|_| {
        if file.is_some() {
            // Nobody has to read the standard output of a Job.
            logging::tell(&text);
            return Ok(());
        }
        std::io::stdout().write_all(text.as_bytes()).context("writing the result")
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_arguments_fit_together() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn a_key_comes_from_a_key_file_or_from_a_bare_seed() {
        let folder = tempfile::tempdir().unwrap();
        let (file, seed) = (folder.path().join("control.key"), folder.path().join("seed"));
        let made = SecretKey::create(&file).unwrap();
        assert_eq!(key(&file).unwrap().public_key(), made.public_key());
        std::fs::write(&seed, [7_u8; 32]).unwrap();
        let seeded = SecretKey::from_seed(&[7; 32]).unwrap();
        assert_eq!(key(&seed).unwrap().public_key(), seeded.public_key());
        std::fs::write(&seed, "neither").unwrap();
        assert!(key(&seed).is_err());
    }
}
