//! The flags of `kubectl creto restore`, which its three forms share.

use crate::{
    access::Scope,
    commands::{
        WriteOptions,
        bucket_access::{destination::Location, source::ConnectOptions},
        readiness::finish_restore,
    },
    error::Error,
    times::{age, parse_timestamp},
};
use clap::ArgGroup;
use cretoai_bucket::{
    commands::restore::{End, Intent, Request},
    replay::forks::LATEST,
};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// From what to what.
#[derive(clap::Args, Clone, Debug)]
#[command(group = ArgGroup::new("confirms").args(["recovery_file", "lost_quorum"]).multiple(true))]
#[command(group = ArgGroup::new("waits").args(["drill", "lost_quorum", "wait_ready"]))]
pub struct Restore {
    /// The name of the new CretoCluster, or with --lost-quorum of the existing one.
    #[arg(required_unless_present_any = ["list", "recovery_file", "lost_quorum"])]
    #[arg(default_value = "", hide_default_value = true)]
    pub new: String,
    /// Recreate the cluster of this recovery file under its name, with the newest settings in the
    /// bucket, from the newest chain that continues it. A CretoCluster that waits is filled, and a
    /// chain that started empty in its place is replaced after a confirmation.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["list", "like"])]
    #[arg(help_heading = "From a recovery file")]
    pub recovery_file: Option<std::path::PathBuf>,
    /// Admit the clients in the recovery file, even those that were revoked since.
    #[arg(long, requires = "recovery_file", help_heading = "From a recovery file")]
    pub clients_from_file: bool,
    /// Keeps a seed, CA or tokens file of the namespace that differs from the saved one.
    #[arg(long, requires = "recovery_file", help_heading = "From a recovery file")]
    pub keep_secrets: bool,
    /// The node image for the pod that reads the bucket if this machine cannot. The default is the
    /// operator's node image.
    #[arg(long, value_name = "IMAGE")]
    pub relay_image: Option<String>,
    /// Rehearse a recovery: restore a copy without backups, read the whole ledger from the bucket,
    /// verify an extract across it, and print a verdict. Exits with 1 if a part fails.
    #[arg(long, requires = "recovery_file", help_heading = "From a recovery file")]
    pub drill: bool,
    /// The topic of a drill's extract. It proves all records with any topic, even an unused one.
    #[arg(
        long,
        default_value = "audit",
        requires = "drill",
        help_heading = "From a recovery file"
    )]
    pub topic: cretoai_types::Topic,
    /// How long a drill waits for its copy, after it has read the bucket. --lost-quorum and
    /// --wait-ready wait as long for the new chain, and the former also for its backup.
    #[arg(long, value_name = "AGE", value_parser = age, default_value = "1h", requires = "waits")]
    #[arg(help_heading = "From a recovery file")]
    pub timeout: SignedDuration,
    /// Skip all confirmations, even the one to delete the volumes of a chain that started empty.
    #[arg(long, short, requires = "confirms", help_heading = "From a recovery file")]
    pub yes: bool,
    /// Replace a chain that has no quorum, and keep its CretoCluster, Service and Secrets. This
    /// refuses clients, saves the keys in --recovery-file or NEW.recovery.age, backs up the
    /// survivors, deletes the volumes once the bucket proves their records, restores, and resubmits
    /// the tail. After an interruption, run it again.
    #[arg(long, help_heading = "After a lost quorum", conflicts_with_all = [
        "list", "like", "clients_from_file", "keep_secrets", "roll_back", "from", "chain_id",
        "chain_hash", "replicas", "storage_size", "sequence", "time", "end", "newest",
        "start_after_hidden", "Location",
    ])]
    pub lost_quorum: bool,
    /// Delete the volume of this node even if it cannot be read, and so may hold acknowledged
    /// events. It can be repeated.
    #[arg(long, value_name = "POD", value_delimiter = ',', requires = "lost_quorum")]
    #[arg(help_heading = "After a lost quorum")]
    pub lost: Vec<String>,
    /// Restore this chain although a newer one continues it, without the newer one's records.
    #[arg(long, help_heading = "What to restore")]
    pub roll_back: bool,
    /// List the chains and verified backups in --bucket, and restore nothing.
    #[arg(long, requires = "bucket")]
    pub list: bool,
    /// A CretoBackup in this namespace, or with --chain-id a backup ID in the bucket. `latest` is
    /// the most recent verified one, and the continuously archived records after it.
    #[arg(long, value_name = "BACKUP", default_value = LATEST, help_heading = "What to restore")]
    pub from: String,
    /// The ID of the backed-up chain. Take it from a receipt or your records, not from the bucket.
    #[arg(long, value_name = "ID", value_parser = hash, help_heading = "What to restore")]
    pub chain_id: Option<String>,
    /// The chain hash at which the backup must end. It selects the real chain if the bucket also
    /// holds a fork.
    #[arg(long, value_name = "HASH", value_parser = hash, requires = "chain_id")]
    #[arg(help_heading = "What to restore")]
    pub chain_hash: Option<String>,
    /// The CretoCluster whose settings the new one inherits. The default is that of the
    /// CretoBackup, or default settings if that cluster is gone.
    #[arg(long, value_name = "CLUSTER", help_heading = "The new cluster")]
    pub like: Option<String>,
    /// Wait until the new chain is ready, and then remove the restore request, spec.bootstrap.
    #[arg(long, help_heading = "The new cluster")]
    #[arg(conflicts_with_all = ["list", "drill", "lost_quorum"])]
    pub wait_ready: bool,
    /// The number of validators. The default is inherited, or 4.
    #[arg(long, value_name = "NUMBER", help_heading = "The new cluster")]
    pub replicas: Option<i32>,
    /// The size of each volume, such as 50Gi. The default is inherited, or twice the backup's size
    /// and at least 10Gi.
    #[arg(long, value_name = "SIZE", help_heading = "The new cluster")]
    pub storage_size: Option<String>,
    /// Restores up to the last checkpoint that is not after this sequence, and not all of the
    /// backup.
    #[arg(long, value_name = "NUMBER", conflicts_with = "time",
        value_parser = clap::value_parser!(i64).range(1..))]
    #[arg(help_heading = "What to restore")]
    pub sequence: Option<i64>,
    /// Restores up to the last checkpoint that is not after this time, such as
    /// 2026-12-17T16:45:00Z or 2h, and not all of the backup. A time without a zone is in UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp, allow_hyphen_values = true)]
    #[arg(help_heading = "What to restore")]
    pub time: Option<Timestamp>,
    /// For a switchover: status.chainEnd of the hibernated cluster. Refuses unless the bucket ends
    /// exactly there, and lacks no record.
    #[arg(long, value_name = "CHAIN:SEQUENCE", help_heading = "What to restore")]
    #[arg(conflicts_with_all = ["from", "sequence", "time", "chain_hash"])]
    pub end: Option<End>,
    /// How long to wait for objects that the bucket lacks, such as 5m. A replica may get them.
    #[arg(long, value_name = "AGE", value_parser = age, help_heading = "What to restore")]
    pub wait: Option<SignedDuration>,
    /// Restore only about this many MiB of the newest records, after checking that the bucket lists
    /// the others. It then has their only copy, and the cluster's history reader serves them.
    #[arg(long, value_name = "MIB", conflicts_with = "drill", help_heading = "What to restore",
        value_parser = clap::value_parser!(i32).range(1..=1 << 30))]
    pub newest: Option<i32>,
    /// If the restore leaves out an erasure order, give the nodes only the records after the hidden
    /// entries. Without this flag, such a restore is refused.
    #[arg(long, help_heading = "What to restore")]
    pub start_after_hidden: bool,
    #[command(flatten)]
    pub write_options: WriteOptions,
    #[command(flatten)]
    pub location: Location,
}

impl Restore {
    pub(in crate::commands) fn connect_options(&self) -> ConnectOptions {
        ConnectOptions {
            write_options: self.write_options,
            relay_image: self.relay_image.clone(),
            credentials_from_env: self.location.credentials_from_env,
            has_recovery_file: self.recovery_file.is_some(),
            may_start_pod: true,
            may_create_namespace: true,
        }
    }

    /// Returns the file in which --lost-quorum saves the keys of the cluster `name`.
    pub(in crate::commands) fn new_recovery_file(&self, name: &str) -> std::path::PathBuf {
        self.recovery_file.clone().unwrap_or_else(|| format!("{name}.recovery.age").into())
    }

    /// Finishes the restore of the cluster `name`, if --wait-ready asks for that.
    pub(in crate::commands) async fn finish(&self, scope: &Scope, name: &str) -> Result<(), Error> {
        if !self.wait_ready || self.write_options.dry_run {
            return Ok(());
        }
        finish_restore(scope, name, self.write_options, self.timeout.unsigned_abs()).await
    }

    /// Returns the chain that --chain-id or --end names.
    pub(in crate::commands) fn named_chain(&self) -> Option<String> {
        self.chain_id.clone().or(self.end.map(|end| end.chain_id.to_string()))
    }

    /// Returns the options for checking the bucket that the new cluster's spec does not hold. The
    /// `intent` says which form of restore this is, and which losses the user accepts.
    pub(in crate::commands) fn request(&self, intent: Intent) -> Request {
        Request { intent, wait: self.wait.unwrap_or_default().unsigned_abs(), ..Request::default() }
    }

    /// Returns true if the user asks for less than all that the bucket has.
    pub(in crate::commands) fn rolls_back(&self) -> bool {
        self.roll_back
            || self.from != LATEST
            || self.sequence.is_some()
            || self.time.is_some()
            || self.chain_hash.is_some()
    }
}

fn hash(text: &str) -> Result<String, cretoai_types::NotAHash> {
    Ok(text.trim().parse::<cretoai_types::Hash>()?.to_string())
}
