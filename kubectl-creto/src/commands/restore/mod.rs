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

mod args;
mod source;
mod spec;

pub use args::Restore;
pub(super) use source::{latest_of, recovery};
pub(super) use spec::{check_reader, continued, continued_in_place, volume_size};

use self::{
    source::{Source, find_source, list},
    spec::{restrict_default_clients, with_defaults},
};
use super::{
    bucket_access::{
        bucket::local_credentials,
        destination::Location,
        source::{Connector, Pods},
    },
    inspect::{Inspection, inspect},
    namespace::prepare_namespace,
    ownership::hand_over,
    status_of,
};
use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_bucket::{
    BackupError,
    commands::restore::{Form, Intent},
    format::key::VARIABLE as KEY,
};
use cretoai_crds::{CretoCluster, CretoClusterSpec, Destination, safeguards::resolve};
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::ResourceExt;

/// Creates the restored cluster, and deletes the temporary pods whether or not that succeeds.
pub async fn restore(scope: &Scope, args: &Restore) -> Result<(), Error> {
    let mut pods = Pods::default();
    let result = restore_with(scope, args, &mut pods).await;
    pods.delete().await;
    result?;
    args.finish(scope, &args.new).await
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
