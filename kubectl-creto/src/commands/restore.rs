//! `kubectl creto restore NEW`: creates a CretoCluster whose new chain continues that of a backup.
//!
//! The command selects the backup, derives the spec from an existing cluster or from defaults,
//! checks the bucket, and creates the resource with the restore request in `spec.bootstrap`. The
//! operator's Job then does the restore.
//!
//! A chain is a log of records, and a ledger is the whole audit trail. Each restore starts a new
//! chain, so a bucket can hold several chains of one ledger. A rollback is a restore that leaves
//! out the records of a later chain.
//!
//! `Recovery` is the restore request as the spec has it. `Request` is its form for this machine's
//! check of the bucket. A destination names a bucket and the Secrets for it, and `like` is the
//! existing CretoCluster whose settings are copied.
//!
//! The flags and helpers here also serve `--recovery-file`, in `recover`, and `--lost-quorum`, in
//! `lost_quorum`.

use super::{
    WriteOptions, accidental,
    bucket_access::{
        bucket::{Reader, local_credentials},
        destination::Location,
        source::{ConnectOptions, Connector, Pods},
    },
    inspect::{Inspection, inspect},
    namespace::prepare_namespace,
    ownership::hand_over,
    readiness::finish_restore,
    settings::{may_be_digest_only, submits},
    status_of,
};
use crate::{
    access::{Scope, limited},
    error::Error,
    times::{age, parse_timestamp},
};
use clap::ArgGroup;
use cretoai_bucket::{
    BackupError,
    commands::restore::{End, Form, Intent, Request},
    format::key::VARIABLE as KEY,
    replay::forks::LATEST,
};
use cretoai_crds::{
    Bootstrap, CretoBackup, CretoBackupStatus, CretoCluster, CretoClusterSpec, Destination,
    Recovery, Rotation,
    quantity::thousandths,
    safeguards::{DEFAULT_TOPIC, default_clients, resolve},
};
use k8s_openapi::{
    api::core::v1::Secret,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
    jiff::{SignedDuration, Timestamp},
};
use kube::{ResourceExt, api::ListParams};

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
    pub(super) fn connect_options(&self) -> ConnectOptions {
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
    pub(super) fn new_recovery_file(&self, name: &str) -> std::path::PathBuf {
        self.recovery_file.clone().unwrap_or_else(|| format!("{name}.recovery.age").into())
    }

    /// Finishes the restore of the cluster `name`, if --wait-ready asks for that.
    pub(super) async fn finish(&self, scope: &Scope, name: &str) -> Result<(), Error> {
        if !self.wait_ready || self.write_options.dry_run {
            return Ok(());
        }
        finish_restore(scope, name, self.write_options, self.timeout.unsigned_abs()).await
    }

    /// Returns the chain that --chain-id or --end names.
    pub(super) fn named_chain(&self) -> Option<String> {
        self.chain_id.clone().or(self.end.map(|end| end.chain_id.to_string()))
    }

    /// Returns the options for checking the bucket that the new cluster's spec does not hold. The
    /// `intent` says which form of restore this is, and which losses the user accepts.
    pub(super) fn request(&self, intent: Intent) -> Request {
        Request { intent, wait: self.wait.unwrap_or_default().unsigned_abs(), ..Request::default() }
    }

    /// Returns true if the user asks for less than all that the bucket has.
    pub(super) fn rolls_back(&self) -> bool {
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

/// Creates the restored cluster, and deletes the temporary pods whether or not that succeeds.
pub async fn restore(scope: &Scope, args: &Restore) -> Result<(), Error> {
    let mut pods = Pods::default();
    let result = restore_with(scope, args, &mut pods).await;
    pods.delete().await;
    result?;
    args.finish(scope, &args.new).await
}

/// Lists the backups in `destination`.
async fn list(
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

/// Lists the backups, or creates the cluster. Records the temporary pods that it starts in `pods`.
async fn restore_with(scope: &Scope, args: &Restore, pods: &mut Pods) -> Result<(), Error> {
    let failed = |reason: String| Error::NoBackup { name: args.from.clone(), why: reason };
    if let Some(destination) = args.location.destination()
        && args.list
    {
        print!("{}", list(scope, args, &destination, pods).await?);
        return Ok(());
    }

    let Source { mut recovery, like, recorded_size } = find_source(scope, args, pods).await?;
    let destination = recovery.destination.get_or_insert_default();
    let secret = secret(args, &args.new, destination).map_err(failed)?;

    // A restore that would leave out a later chain's records is refused, unless `rolls_back`
    // accepts that. A copy of the chain that `like` still runs loses nothing, so it is accepted.
    let like_status = like.as_ref().and_then(|cluster| cluster.status.as_ref());
    let copies_live_chain = like_status.is_some_and(|status| status.chain_id == recovery.chain_id);
    let rolls_back = copies_live_chain || args.rolls_back();
    if !rolls_back {
        // `requested_at` permits the Job to leave out the chains that exist at that time. Without
        // it, the Job itself refuses a rollback, which matters if this machine cannot read the
        // bucket.
        recovery.requested_at = None;
    }

    let mut spec = match &like {
        Some(like) => continued(like, recovery.clone()),
        None => with_defaults(recovery.clone())?,
    };
    spec.replicas = args.replicas.unwrap_or(spec.replicas);
    check_reader(&spec.effective(&args.new)).map_err(failed)?;

    let mut connector = Connector::new(scope, args.connect_options(), &spec, pods);
    connector.credentials.clone_from(&secret);
    let reader = connector.connect(&recovery.destination.clone().unwrap_or_default()).await?;
    let request = args.request(Intent { form: Form::NewCluster, rolls_back, ..Intent::default() });
    let resubmit = format!("kubectl creto resubmit {}{}", args.new, scope.flags());
    let inspection = inspect(&reader, &recovery, &spec, request, &resubmit).await;
    let needed = needed_bytes(args, &spec, inspection, recorded_size).map_err(failed)?;

    // If the needed bytes are unknown, they count as 0 below, so any given size passes.
    let inherited_size = like.as_ref().map(|cluster| cluster.spec.storage.size.clone());
    let size = args.storage_size.clone().or(inherited_size);
    let is_partial = recovery.sequence.is_some() || recovery.time.is_some();
    spec.storage.size =
        volume_size(size, needed.unwrap_or_default(), is_partial).map_err(failed)?;

    if like.is_none() {
        restrict_default_clients(&mut spec, &reader, &recovery).await;
    }
    create(scope, args, CretoCluster::new(&args.new, spec), secret, like).await
}

/// What a restore reads, and where the new cluster's settings come from.
struct Source {
    /// The restore request.
    recovery: Recovery,
    /// The cluster whose settings the new one inherits. `None` selects the default settings.
    like: Option<CretoCluster>,
    /// The bytes of the whole backup according to its CretoBackup, if there is one.
    recorded_size: Option<i64>,
}

/// Selects the backup, and the cluster whose settings the new one inherits.
async fn find_source(scope: &Scope, args: &Restore, pods: &mut Pods) -> Result<Source, Error> {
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

/// Returns the bytes that each volume needs, if that is known. Fails if the `inspection` of the
/// bucket has refused the restore.
///
/// A bucket that cannot be read is no failure, because this machine may lack the credentials or the
/// route that the restore's Job has. The CretoBackup's `recorded_size` then stands in.
fn needed_bytes(
    args: &Restore,
    spec: &CretoClusterSpec,
    inspection: Result<Inspection, BackupError>,
    recorded_size: Option<i64>,
) -> Result<Option<u64>, String> {
    match inspection {
        // `inspection.questions` is empty: only a restore from a recovery file or from a replica
        // needs confirmations, and `Form::NewCluster` warns or refuses instead.
        Ok(inspection) => Ok(Some(inspection.bytes)),
        Err(
            error @ (BackupError::Bucket { .. }
            | BackupError::Key { .. }
            | BackupError::Unreadable { .. }),
        ) => {
            eprintln!("the bucket was not checked from here: {error}");
            // With a retention limit or --newest, the nodes get only a part of the backup.
            let gets_whole_backup = spec.storage.records.is_none() && args.newest.is_none();
            if !gets_whole_backup {
                return Ok(None);
            }
            Ok(recorded_size.and_then(|size| u64::try_from(size).ok()))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Removes the clients that may write from the default `spec`, if the old cluster may have stored
/// only the digests of the default topic's events. A topic is a label of events, and its
/// `digestOnly` rule keeps their content out of the ledger. The defaults lack that rule, and would
/// store them in the clear.
async fn restrict_default_clients(
    spec: &mut CretoClusterSpec,
    reader: &Reader,
    recovery: &Recovery,
) {
    let chain = recovery.chain_id.as_ref().and_then(|chain| chain.parse().ok());
    if let Some(chain) = chain
        && may_be_digest_only(reader, chain, DEFAULT_TOPIC).await
    {
        let mut read_only_clients = default_clients();
        read_only_clients.retain(|client| !submits(client));
        spec.api.get_or_insert_default().clients = Some(read_only_clients);
        eprintln!(
            "no client may write, because the topic {DEFAULT_TOPIC} may have stored only digests; \
             add writers to spec.api.clients together with the rules of their topics"
        );
    }
}

/// Creates the namespace, the `secret` with the bucket's credentials and the `new` cluster, and
/// reports the result. `like` is the cluster whose settings it has.
async fn create(
    scope: &Scope,
    args: &Restore,
    new: CretoCluster,
    secret: Option<Secret>,
    like: Option<CretoCluster>,
) -> Result<(), Error> {
    let namespace_exists = prepare_namespace(scope, args.write_options, secret).await?;
    if !namespace_exists {
        // Only a dry run leaves the namespace missing. The API server cannot validate a resource
        // in it then, so this just reports what would be created.
        let what = format!("namespace/{} and cretocluster/{} created", scope.namespace, args.new);
        return args.write_options.done(&what, &status_of(scope, &args.new));
    }

    let api = scope.api::<CretoCluster>();
    let parameters = args.write_options.restore_post();
    let created = api.create(&parameters, &new);
    let created = limited(&format!("creating CretoCluster {}", args.new), created).await?;
    if !args.write_options.dry_run {
        // Give up the managed fields of the spec, so that applying a manifest meets no conflict.
        let saved_manager = None;
        hand_over(scope, args.write_options, created, saved_manager).await?;
    }

    let settings = match &like {
        Some(like) => format!("{} is not touched", like.name_any()),
        None => format!(
            "it has default settings: {} validators with {} each, a gateway with new tokens, and \
             no backups",
            new.spec.replicas, new.spec.storage.size
        ),
    };
    let what = format!("cretocluster/{} created with a new chain ID; {settings}", args.new);
    args.write_options.done(&what, &status_of(scope, &args.new))?;

    if resolve(&new).effective.api.is_none_or(|api| api.admits_anonymous()) {
        eprintln!("warning: it admits anonymous clients, as the cluster whose settings it has");
    }
    let service = |cluster: &CretoCluster| cluster.spec.api.as_ref().map(|api| api.service.clone());
    if let Some(like) = &like
        && service(&new) != service(like)
    {
        eprintln!(
            "external clients still reach {}: move its spec.api.service to {} to switch them over",
            like.name_any(),
            args.new
        );
    }
    Ok(())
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

/// Builds the Secret of the cluster `name` for --credentials-from-env, and makes `destination`
/// refer to it. Returns `None` without that flag.
pub(super) fn secret(
    args: &Restore,
    name: &str,
    destination: &mut Destination,
) -> Result<Option<Secret>, String> {
    if !args.location.credentials_from_env {
        return Ok(None);
    }

    let variables = local_credentials(destination);
    let keys = destination.credential_keys();
    let is_set = |key: &str| variables.contains_key(key);
    let has_any_key = keys.iter().any(|(key, _)| is_set(key));
    let lacks_required_key = keys.iter().any(|(key, is_optional)| !*is_optional && !is_set(key));
    if !has_any_key || lacks_required_key {
        let keys: Vec<_> = keys.iter().map(|(key, _)| *key).collect();
        return Err(format!("--credentials-from-env needs credentials in {}", keys.join(", ")));
    }

    let name = format!("{name}-bucket");
    let location = Location { credentials_secret: Some(name.clone()), ..args.location.clone() };
    // Lay the flags, which now name the new Secret, over the destination's own values.
    *destination = location.over(destination).unwrap_or_default();
    if is_set(KEY) {
        destination.encryption_secret.get_or_insert_with(|| name.clone());
    }
    let metadata = ObjectMeta { name: Some(name), ..ObjectMeta::default() };
    Ok(Some(Secret { metadata, string_data: Some(variables), ..Secret::default() }))
}

/// Refuses a restore with --newest if the effective `spec` has no history reader. With that flag
/// the nodes get only the newest records, and the history reader is the pod that serves the older
/// ones from the bucket.
pub(super) fn check_reader(spec: &CretoClusterSpec) -> Result<(), String> {
    let recovery = spec.bootstrap.as_ref().map(|bootstrap| &bootstrap.recovery);
    let source = recovery
        .filter(|recovery| recovery.newest_mb.is_some())
        .and_then(|recovery| recovery.destination.as_ref());
    match source.filter(|source| !spec.reads_history_from(source)) {
        None => Ok(()),
        Some(source) => Err(format!(
            "--newest needs a history reader for the older records: a gateway, and \
             spec.backup.continuous.history with {} as the destination",
            source.location()
        )),
    }
}

/// Returns the size of the new volumes: the `given` one, or else twice the `needed` bytes and at
/// least 10Gi.
///
/// Fails if the given size is too small, unless the restore `is_partial`. A restore to an earlier
/// point may need less, which only its Job finds out.
pub(super) fn volume_size(
    given: Option<String>,
    needed: u64,
    is_partial: bool,
) -> Result<String, String> {
    const GIB: u64 = 1 << 30;
    const MIN_SIZE_GIB: u64 = 10;

    let suggested = format!("{}Gi", needed.saturating_mul(2).div_ceil(GIB).max(MIN_SIZE_GIB));
    let is_too_small =
        |size: &str| thousandths(size).is_some_and(|size| size / 1000 < u128::from(needed));
    match given {
        Some(size) if !is_partial && is_too_small(&size) => Err(format!(
            "it needs at least {} MiB on each volume, and the size is {size}; pass \
                 --storage-size {suggested}",
            needed >> 20
        )),
        given => Ok(given.unwrap_or(suggested)),
    }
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

/// Builds the restore request. It names the backup by its ID and location, so that the restore
/// needs neither the old cluster nor its CretoBackup. `current` is the old cluster's destination.
pub(super) fn recovery(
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
pub(super) fn latest_of(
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

/// Returns default settings, for a restore whose old cluster is gone.
fn with_defaults(recovery: Recovery) -> Result<CretoClusterSpec, Error> {
    let spec = serde_json::json!({ "replicas": 4, "bootstrap": Bootstrap { recovery } });
    serde_json::from_value(spec).map_err(|error| Error::NoSettings(error.to_string()))
}

/// Returns the settings of `like` for a copy that runs beside it. It lacks those that act outside
/// the namespace, such as the Service's.
pub(super) fn continued(like: &CretoCluster, recovery: Recovery) -> CretoClusterSpec {
    let mut spec = continued_in_place(like, recovery);
    super::copy::detach(&mut spec);
    spec
}

/// Returns the settings of `like` for a chain that continues a backup and replaces it.
pub(super) fn continued_in_place(like: &CretoCluster, recovery: Recovery) -> CretoClusterSpec {
    let mut spec = like.spec.clone();
    spec.bootstrap = Some(Bootstrap { recovery });
    spec.paused = false;
    spec.hibernate = false;

    // `spec.members` shares a chain between several owners, but a restored chain has only one.
    // Two validators may be one owner's share, but cannot be a whole chain.
    let had_several_owners = spec.members.take().is_some();
    if had_several_owners && spec.replicas == 2 {
        spec.replicas = 4;
    }

    // The new validators have new keys, so a pending request to rotate keys is dropped. Only the
    // schedule stays.
    let schedule = spec.keys.rotation.schedule.take();
    spec.keys.rotation = Rotation { schedule, ..Rotation::default() };
    spec
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_crds::GatewayService;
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

    #[test]
    fn volume_smaller_than_the_backup_is_refused_and_the_default_fits() {
        let size =
            |given: Option<&str>, gib: u64| volume_size(given.map(Into::into), gib << 30, false);
        assert_eq!((size(None, 1), size(None, 30)), (Ok("10Gi".into()), Ok("60Gi".into())));
        for small in ["10Gi", "32G", "1e9", "0.01Ti"] {
            assert!(size(Some(small), 30).unwrap_err().contains("--storage-size 60Gi"), "{small}");
        }
        assert_eq!(size(Some("33G"), 30), Ok("33G".into()));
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

    #[test]
    fn the_way_of_clients_from_outside_stays_with_the_old_cluster() {
        let name = "creto.example.com";
        let destination = json!({ "s3": { "bucket": "chains", "credentialsSecret": "s" } });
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
                "backup": { "destination": destination },
            },
        });
        let old: CretoCluster = serde_json::from_value(old).unwrap();
        let mut hibernated = old.clone();
        hibernated.spec.hibernate = true;

        assert!(!continued(&hibernated, Recovery::default()).hibernate);
        let api = continued(&old, Recovery::default()).api.unwrap();
        assert_eq!(api.service, GatewayService::default());
        assert_eq!(api.tokens, old.spec.api.unwrap().tokens);
    }
}
