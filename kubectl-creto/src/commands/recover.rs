//! `kubectl creto restore --recovery-file`: recreates a cluster so that its clients resume
//! unchanged.
//!
//! A recovery file holds the spec and the Secrets of a cluster. Each restore starts a new chain (a
//! log of records) that continues an earlier one, so one ledger can consist of several chains, and
//! the bucket may have newer ones than the file names. A drill is a rehearsal, which restores a
//! copy. A CretoCluster is waiting if it exists, but has not started a chain.
//!
//! Everything is checked before anything is created, apart from a pod that reads the bucket and
//! what that needs. The restore request comes last, so a run that fails can be repeated. A
//! CretoCluster that exists keeps its spec, which its manifest owns. Otherwise the spec is the
//! newest one [in the bucket](settings).
//!
//! The steps are:
//!
//! 1. Decide which Secrets of the namespace stay, and connect to the bucket.
//! 2. Update the file's settings from the bucket, and choose the chain to restore.
//! 3. Check the restore, build the CretoCluster, and ask the user all questions.
//! 4. Remove an accidental chain, one that started empty because the manifest was applied again.
//! 5. Write the saved objects, and then the request in `spec.bootstrap`, for which the operator
//!    runs a Job.
//!
//! The client list names the clients that may use the ledger's API, and the bucket has a copy of
//! it. The seed is the Secret that authenticates the list, and from which the clients' tokens are
//! derived. The anchor log is the log of the chain's hashes that outside witnesses sign. A copy is
//! a drill, or a restore into another namespace, and runs beside the original.

use super::{
    accidental,
    bucket_access::{
        bucket::{Reader, Route},
        source::{Connector, Pods},
    },
    confirm, drill,
    establish::{Request, check_waiting, establish, without_drain},
    existing::{check_unchanged, create_missing, is_regenerated, write_secrets},
    fence,
    inspect::{Inspection, inspect},
    namespace::prepare_namespace,
    restore::{
        Restore, check_reader, continued, continued_in_place, recovery, secret, volume_size,
    },
    settings, status_of,
};
use crate::{
    access::{Scope, limited},
    error::Error,
    recovery_file::{Manifest, RecoveryFile, failed},
};
use age::secrecy::SecretString;
use cretoai_bucket::commands::{
    restore::{Form, Intent},
    rollback::Family,
};
use cretoai_crds::{
    Backup, Bootstrap, CretoCluster, CretoClusterSpec, Destination, Recovery,
    client_list::{LIST_KEY, SEED_KEY, TOKENS_KEY, list_secret, seed_secret},
    recovery_file::ANNOTATION,
    safeguards::resolve,
};
use cretoai_types::Hash;
use k8s_openapi::{
    ByteString, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp,
};
use kube::{ResourceExt, api::Patch};
use serde_json::json;
use std::{io::IsTerminal, path::Path};

/// Returns the file's chain and those that restores of the same cluster have derived from it, the
/// newest last. The second list has the chains that claim this, but were not written with the
/// backup key. Anybody who can write to the bucket could have added those.
fn lineage(family: &Family, file: &RecoveryFile, scope: &Scope) -> Result<[Vec<Hash>; 2], Error> {
    let first = file.chain_id.parse().map_err(failed)?;
    let own =
        [&file.namespace, &scope.namespace].map(|namespace| format!("{namespace}/{}", file.name));
    let mut authentic = vec![first];
    let mut claimed = Vec::new();
    for later in family.successors(first) {
        if own.contains(&later.cluster) {
            let chains = if later.is_authentic { &mut authentic } else { &mut claimed };
            chains.push(later.chain_id);
        }
    }
    Ok([authentic, claimed])
}

/// Returns the chain that continues the ledger among `chains`. A fork, in which several chains
/// compete for that, is an error, unless the user has `named` a chain.
async fn newest_chain(
    family: &Family,
    chains: &[Hash],
    named: Option<Hash>,
) -> Result<Option<Hash>, Error> {
    let Some(descent) = family.descend(chains).await.map_err(failed)? else { return Ok(None) };
    match (&descent.fork, named) {
        (Some(fork), None) => {
            return Err(failed(format!(
                "{fork}; pass the chain to restore as --chain-id, or list the others in \
                 spec.backup.abandonedChains of the waiting CretoCluster"
            )));
        }
        (Some(fork), Some(_)) => eprintln!("warning: {fork}"),
        (None, _) => {}
    }
    Ok(Some(descent.newest))
}

/// Reads the live Secrets of `file`, apart from the `known` ones.
async fn live_secrets(
    scope: &Scope,
    file: &RecoveryFile,
    known: &[String],
) -> Result<Vec<Secret>, Error> {
    let mut live = Vec::new();
    for name in file.secrets.iter().map(Secret::name_any).filter(|name| !known.contains(name)) {
        live.extend(limited("reading a Secret", scope.api().get_opt(&name)).await?);
    }
    Ok(live)
}

/// Fails if a `kept` Secret has another CA or tokens file (the user's own list of callers) than the
/// one to restore, because that would change who can connect.
fn check_callers(file: &RecoveryFile, kept: &[Secret]) -> Result<(), Error> {
    let Some(api) = file.spec.effective(&file.name).api else { return Ok(()) };
    let ca = api.tls.and_then(|tls| tls.ca_secret(&file.name)).map(|ca| (ca, "ca.key".into()));
    let tokens = api.tokens.map(|tokens| (tokens.secret_name, tokens.key));
    check_unchanged(kept, &file.secrets, ca.into_iter().chain(tokens)).map_err(failed)
}

/// Builds the CretoCluster from the file, for a namespace that has none. Each volume needs `needed`
/// bytes.
fn from_file(
    args: &Restore,
    file: &RecoveryFile,
    recovery: Recovery,
    (needed, is_copy): (u64, bool),
) -> Result<CretoCluster, Error> {
    let is_partial = recovery.sequence.is_some() || recovery.time.is_some();
    let mut new = CretoCluster::new(&file.name, file.spec.clone());
    if let Some((backup, source)) = new.spec.backup.as_mut().zip(recovery.destination.clone()) {
        backup.destination = source;
    }
    new.spec = if is_copy { continued(&new, recovery) } else { continued_in_place(&new, recovery) };
    if args.drill {
        new.spec.backup = None;
        // Nodes normally delete old records only once a backup has them. A drill has no backups to
        // wait for, and the original's bucket has what it deletes.
        if let Some(records) = &mut new.spec.storage.records {
            records.require_archived = Some(false);
        }
    } else if is_copy {
        eprintln!("warning: this copy backs up beside the original; for a rehearsal, pass --drill");
    }

    new.spec.replicas = args.replicas.unwrap_or(new.spec.replicas);
    // Volumes may have grown since the file was saved. So the saved size is kept only if it has a
    // quarter to spare, and is otherwise replaced by the default for this backup.
    let with_headroom = needed.saturating_add(needed / 4);
    let may_need_less = false;
    new.spec.storage.size = match &args.storage_size {
        Some(size) => volume_size(Some(size.clone()), needed, is_partial),
        None => volume_size(Some(new.spec.storage.size.clone()), with_headroom, may_need_less)
            .or_else(|_| volume_size(None, needed, may_need_less)),
    }
    .map_err(failed)?;
    Ok(new)
}

/// Builds the CretoCluster from the spec of the `live` one. Fails if its volumes are too small.
fn from_live(live: &CretoCluster, recovery: Recovery, needed: u64) -> Result<CretoCluster, Error> {
    let is_partial = recovery.sequence.is_some() || recovery.time.is_some();
    let mut new = CretoCluster::new(&live.name_any(), without_drain(live).spec);
    if volume_size(Some(new.spec.storage.size.clone()), needed, is_partial).is_err() {
        return Err(failed(format!(
            "the backup needs at least {} MiB on each volume; raise spec.storage.size in the \
             manifest",
            needed >> 20
        )));
    }
    new.spec.bootstrap = Some(Bootstrap { recovery });
    Ok(new)
}

/// Returns the CretoCluster that already has the name, if any. Fails if a restore may not use it.
async fn existing(
    scope: &Scope,
    args: &Restore,
    file: &RecoveryFile,
) -> Result<Option<CretoCluster>, Error> {
    let api = scope.api::<CretoCluster>();
    let name = &file.name;
    let Some(mut live) = limited("reading the CretoCluster", api.get_opt(name)).await? else {
        return Ok(None);
    };
    // The portable spec also states the settings that only the status records, so it means the same
    // in a recreated resource.
    live.spec = resolve(&live).portable;

    // A drill needs a cluster of its own, and a copy in another namespace never replaces a chain.
    let copy_would_replace_chain = is_running(&live) && scope.namespace != file.namespace;
    if args.drill || copy_would_replace_chain {
        return Err(failed(format!("CretoCluster {name} exists; delete it, or pass another -n")));
    }
    if args.replicas.is_some() || args.storage_size.is_some() {
        return Err(failed(format!(
            "CretoCluster {name} exists; set spec.replicas and spec.storage.size in its manifest"
        )));
    }
    if !is_running(&live) {
        check_waiting(scope, &live).await?;
    }
    Ok(Some(live))
}

/// Describes what becomes of the anchor log of `chain`, the log of its hashes that outside
/// witnesses sign. `saved` is the backup spec in the recovery file.
fn describe_anchoring(
    new: &Backup,
    saved: Option<&Backup>,
    chain: &str,
    is_replica: bool,
) -> String {
    let origin = |backup: &Backup| backup.anchoring()?.origin.clone();
    let takeover = format!("takes over the witnessed anchor log of chain {chain}");
    match origin(new).filter(|name| saved.and_then(origin).as_ref() != Some(name)) {
        Some(name) => format!(
            "writes the witnessed anchor log {name}; unless the old chain wrote that log too, \
             have the auditor run `cretoai audit add-origin` with its key now"
        ),
        None if is_replica => format!(
            "{takeover}\nwarning: nothing is witnessed if the replica lacks an anchor, or if the \
             old region overwrites one; set a new spec.backup.continuous.anchoring.origin"
        ),
        None => takeover,
    }
}

/// Returns true if the cluster has started a chain.
fn is_running(cluster: &CretoCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.bootstrapped)
}

/// Restores the cluster of the recovery file at `path`.
pub async fn recover(scope: &Scope, args: &Restore, path: &Path) -> Result<(), Error> {
    let mut pods = Pods::default();
    let (file, passphrase) = RecoveryFile::read(path)?;
    let scope = &scope.or_within(&file.namespace);
    let name = file.name.clone();
    let result = recover_with(scope, args, file, (path, &passphrase), &mut pods).await;
    pods.delete().await;
    result?;
    args.finish(scope, &name).await
}

/// Checks and performs the restore. Records the temporary pods that it starts in `pods`.
async fn recover_with(
    scope: &Scope,
    args: &Restore,
    mut file: RecoveryFile,
    (path, passphrase): (&Path, &SecretString),
    pods: &mut Pods,
) -> Result<(), Error> {
    let name = file.name.clone();
    let write_options = args.write_options;
    if !args.new.is_empty() && args.new != name {
        return Err(failed(format!(
            "the recovery file is of cluster {name}; for a copy, pass another namespace"
        )));
    }

    // Decide which Secrets of the namespace stay. Those that the operator has generated since the
    // disaster give way to the saved ones.
    let live = live_secrets(scope, &file, &[]).await?;
    // The cluster is read after the Secrets. If the operator has generated any of them for a new
    // CretoCluster, this read therefore finds that CretoCluster.
    let existing = existing(scope, args, &file).await?;
    let existing = existing.as_ref();
    let is_replaced = |secret: &Secret| {
        !args.keep_secrets && existing.is_some_and(|cluster| is_regenerated(secret, cluster))
    };
    let (regenerated, mut kept): (Vec<_>, Vec<_>) = live.into_iter().partition(is_replaced);
    if !args.keep_secrets {
        let seed = [(seed_secret(&name), SEED_KEY.into())];
        check_unchanged(&kept, &file.secrets, seed).map_err(failed)?;
    }

    let secrets_by_priority = [&kept[..], &file.secrets, &regenerated].concat();
    let source = open_source(scope, args, &file, existing, secrets_by_priority, pods).await?;
    let reader = &source.reader;
    let family = reader.family().await.map_err(failed)?;
    let [authentic, claimed] = lineage(&family, &file, scope)?;
    let named = args.named_chain().and_then(|id| id.parse::<Hash>().ok());

    // Update the file's settings from the bucket. The seed verifies each client list, so the lists
    // of all chains are read, even of those that are only claimed or are left out. Restoring an
    // earlier state therefore does not bring back a revoked client.
    let with_lists = [&authentic[..], named.as_slice(), &claimed].concat();
    let saved_secrets = Vec::from_iter(file.secrets.iter().map(Secret::name_any));
    let from_file_only = args.clients_from_file;
    let stored = settings::update(&mut file, reader, &with_lists, &kept, from_file_only).await?;
    // Fail if the spec lacks a rule by which a topic stored only the digests of its events.
    stored.check_rules(deciding_spec(existing, &file))?;
    // The updated settings may name further Secrets, whose live versions are sorted in the same
    // way.
    let added = live_secrets(scope, &file, &saved_secrets).await?;
    kept.extend(added.into_iter().filter(|secret| !is_replaced(secret)));
    if !args.keep_secrets {
        check_callers(&file, &kept)?;
    }

    let spec = deciding_spec(existing, &file);
    let chains = choose_chains(&family, spec, authentic, claimed, named).await?;
    let chain = chains.restored;
    // A copy must take neither the anchor log nor the address of the original.
    let is_copy = args.drill || scope.namespace != file.namespace;
    let take_over_from = if is_copy { None } else { Some(chains.newest.to_string()) };

    // A cluster that runs is replaced only if its chain is accidental: it started empty in place
    // of the lost ledger. `accident` has that chain's ID, and the question that confirms this.
    let running = existing.filter(|cluster| is_running(cluster));
    let location = source.destination.location();
    let accident = running
        .map(|cluster| accidental::check(cluster, &chains.of_ledger, (&location, is_copy)))
        .transpose()?;

    let recovery = restore_request(args, &source.destination, chain)?;
    eprintln!("restoring chain {chain}");
    let mut job_spec = spec.clone();
    if args.drill {
        // The copy of a drill has no spec.backup, so its Job does not see those settings either.
        job_spec.backup = None;
    }
    let mut request = args.request(Intent {
        form: Form::RecoveryFile,
        rolls_back: args.rolls_back(),
        // A rollback may bring back clients that an unreadable later chain has revoked. A script
        // cannot be asked about that, so it counts as accepted without a terminal.
        accepts_old_clients: args.clients_from_file || !std::io::stdin().is_terminal(),
        names_chain: named.is_some(),
        is_copy,
        is_replica: source.is_replica,
    });
    // The check lets the restore leave out waived chains. A drill waives the abandoned ones, which
    // its `job_spec` no longer lists.
    request.waived.extend(accident.iter().filter_map(|(chain, _)| chain.parse::<Hash>().ok()));
    if args.drill {
        request.waived.extend(&chains.abandoned);
    }
    let resubmit = format!("kubectl creto resubmit {name}{}", scope.flags());
    let Inspection { bytes: needed, mut questions, has_later_chain, has_tail, .. } =
        inspect(reader, &recovery, &job_spec, request, &resubmit).await.map_err(failed)?;

    let (mut new, manifest) = match existing {
        Some(live) => {
            eprintln!("CretoCluster {name} exists, so its spec decides, and not the stored one");
            (from_live(live, recovery, needed)?, Manifest::of(live))
        }
        None => {
            let manifest = if is_copy { Manifest::default() } else { file.manifest.clone() };
            (from_file(args, &file, recovery, (needed, is_copy))?, manifest)
        }
    };
    if let Some(backup) = &mut new.spec.backup {
        prepare_backup(backup, &file, &source, take_over_from.as_deref());
    }
    check_reader(&new.spec.effective(&name)).map_err(failed)?;

    // Ask all questions at once, before anything is changed.
    questions.extend(stored.question(&name, &file.spec, existing.map(|cluster| &cluster.spec)));
    // The restored chain makes the old one refuse writes, if that still runs. A planned move to
    // another region (--end) has stopped the old chain, and a copy has another name.
    let may_fence_old_chain = !is_copy && args.end.is_none();
    let prompts_user = !args.yes && !write_options.dry_run;
    if may_fence_old_chain && prompts_user {
        let repository = reader.repository(chains.newest).map_err(failed)?;
        questions.extend(fence::question(scope, &file.spec.effective(&name), &repository).await?);
    }
    questions.extend(accident.iter().map(|(_, question)| question.clone()));
    confirm_all(args, &questions)?;

    if let Some((cluster, (chain, _))) = running.zip(accident.as_ref()) {
        if write_options.dry_run {
            return write_options.done(&format!("cretocluster/{name} replaced"), "");
        }
        // Save the accidental chain's records and keys, and then delete its volumes.
        let route = source.route.as_ref();
        accidental::retire(scope, write_options, (cluster, chain), (path, passphrase), route)
            .await?;
    }

    // The Job leaves out another chain only if `requested_at` is later than that chain's backups.
    // The time is set last, because retiring an accidental chain has just backed it up.
    let leaves_out_chains = running.is_some() || !chains.abandoned.is_empty() || has_later_chain;
    if leaves_out_chains && let Some(bootstrap) = &mut new.spec.bootstrap {
        let now = scope.now().await?.max(Timestamp::now()).as_second();
        bootstrap.recovery.requested_at = Timestamp::from_second(now + 1).ok().map(Time);
    }

    // Write the saved objects, and the restore request last. Only a dry run leaves the namespace
    // missing, and the API server can then validate nothing in it.
    let mut verb = "created";
    let namespace_exists = prepare_namespace(scope, write_options, source.credentials).await?;
    if namespace_exists {
        write_saved_objects(scope, args, &mut file, &new.spec, &kept, &stored).await?;

        let Manifest { labels, annotations, manager } = manifest;
        *new.labels_mut() = labels;
        *new.annotations_mut() = annotations;
        new.annotations_mut().insert(ANNOTATION.into(), file.annotation()?);
        // The accidental chain's CretoCluster is deleted, and `establish` creates it anew.
        if let Some(cluster) = running {
            accidental::delete(scope, write_options, cluster).await?;
        }
        let request = Request {
            new,
            stored: &stored,
            manager: manager.as_ref(),
            take_over_from: take_over_from.as_deref(),
            predecessor: running.and_then(ResourceExt::uid),
        };
        // Create the CretoCluster, or add the restore request to a waiting one.
        verb = establish(scope, write_options, &request).await?;
    }

    if !args.drill {
        print_next_steps(args, &name, chain, has_tail, &resubmit);
    }
    write_options.done(&format!("cretocluster/{name} {verb}"), &status_of(scope, &name))?;
    if args.drill && !write_options.dry_run {
        drill::evaluate(scope, args, &name, &reader.repository(chain).map_err(failed)?).await?;
    }
    Ok(())
}

/// Returns the spec that the restored cluster gets: that of an `existing` CretoCluster, which its
/// manifest owns, or else the file's.
fn deciding_spec<'a>(
    existing: Option<&'a CretoCluster>,
    file: &'a RecoveryFile,
) -> &'a CretoClusterSpec {
    existing.map_or(&file.spec, |cluster| &cluster.spec)
}

/// The bucket that the restore reads.
struct Source {
    destination: Destination,
    reader: Reader,
    /// The proxy pod, if this machine cannot read the bucket.
    route: Option<Route>,
    /// The Secret to create for --credentials-from-env.
    credentials: Option<Secret>,
    /// Whether the bucket is a replica of another region's, so that records may yet arrive.
    is_replica: bool,
}

/// Chooses the bucket, and connects to it. Of two `secrets` with one name, the first counts.
async fn open_source(
    scope: &Scope,
    args: &Restore,
    file: &RecoveryFile,
    existing: Option<&CretoCluster>,
    mut secrets: Vec<Secret>,
    pods: &mut Pods,
) -> Result<Source, Error> {
    let mut config_maps = Vec::new();
    for saved in &file.config_maps {
        let live = limited("reading a ConfigMap", scope.api().get_opt(&saved.name_any())).await?;
        config_maps.push(live.unwrap_or_else(|| saved.clone()));
    }

    let name = &file.name;
    let saved =
        file.spec.backup.clone().ok_or_else(|| Error::NoDestination(name.clone()))?.destination;
    // With --bucket, this is the flags' destination, with the saved values for missing flags.
    let mut flags = args.location.over(&saved);
    let credentials = flags.as_mut().map(|flags| secret(args, name, flags));
    let credentials = credentials.transpose().map_err(failed)?.flatten();
    // Without a Secret of that name, the reader takes the same credentials from the environment.
    secrets.retain(|secret| credentials.iter().all(|new| new.name_any() != secret.name_any()));

    let waiting_cluster = existing.filter(|cluster| !is_running(cluster));
    let waiting_backup = waiting_cluster.and_then(|cluster| cluster.spec.backup.as_ref());
    let is_standby = waiting_backup.is_some_and(|backup| backup.standby.is_some());
    let waiting = waiting_backup.map(|backup| &backup.destination);

    let spec = deciding_spec(existing, file);
    let mut connector = Connector::new(scope, args.connect_options(), spec, pods);
    connector.secrets = secrets;
    connector.config_maps = config_maps;
    connector.service_accounts.clone_from(&file.service_accounts);
    connector.credentials.clone_from(&credentials);
    let saved_chain = file.chain_id.parse().map_err(failed)?;
    let (destination, reader) = connector.choose((&saved, saved_chain), flags, waiting).await?;

    // A standby, a waiting cluster that watches a replica of another region's bucket, always reads
    // a replica. When the ledger moves back to its first region, that is the file's own
    // destination, so the locations alone would not show it.
    let is_replica = is_standby || destination.location() != saved.location();
    Ok(Source { destination, reader, route: connector.route, credentials, is_replica })
}

/// The chains of the ledger, by their part in the restore.
struct Chains {
    /// The chain to restore: the one that the user has named, or else `newest`.
    restored: Hash,
    /// The chain that ran last, whose place the new chain takes.
    newest: Hash,
    /// The chains that the user has given up in `spec.backup.abandonedChains`.
    abandoned: Vec<Hash>,
    /// The IDs of all chains that belong to the ledger, or claim to.
    of_ledger: Vec<String>,
}

/// Chooses the chain to restore. `authentic` and `claimed` are the two lists of [`lineage`], and
/// `named` is the chain of --chain-id or --end.
async fn choose_chains(
    family: &Family,
    spec: &CretoClusterSpec,
    mut authentic: Vec<Hash>,
    claimed: Vec<Hash>,
    named: Option<Hash>,
) -> Result<Chains, Error> {
    let abandoned = spec.backup.iter().flat_map(|backup| &backup.abandoned_chains);
    let abandoned: Vec<Hash> = abandoned.filter_map(|id| id.parse().ok()).collect();
    let mut candidates = authentic.clone();
    candidates.retain(|chain| !abandoned.contains(chain));

    let newest = match named {
        // A named chain is believed, even if the bucket does not link it to the file's chain.
        Some(unknown) if !authentic.contains(&unknown) => {
            authentic.push(unknown);
            unknown
        }
        _ => {
            let newest = newest_chain(family, &candidates, named).await?;
            // `authentic` has at least the file's chain, so the zero hash is never used.
            let last_known = candidates.last().or(authentic.last()).copied();
            newest.or(last_known).unwrap_or(Hash::ZERO)
        }
    };

    let of_ledger = authentic.iter().chain(&claimed).map(Hash::to_string).collect();
    Ok(Chains { restored: named.unwrap_or(newest), newest, abandoned, of_ledger })
}

/// Builds the request to restore `chain` from `source`.
fn restore_request(args: &Restore, source: &Destination, chain: Hash) -> Result<Recovery, Error> {
    let backup_status = None;
    let mut request = recovery(args, backup_status, Some(source))?;
    request.chain_id = Some(chain.to_string());
    request.destination = Some(source.clone());
    if !args.rolls_back() {
        // `requested_at` would permit the Job to leave out the chains that exist at that time.
        request.requested_at = None;
    }
    Ok(request)
}

/// Makes the new cluster's `backup` continue the anchor log of the chain `take_over_from`, or of
/// none for a copy. Warns if the Job cannot test a write to the new destination.
fn prepare_backup(
    backup: &mut Backup,
    file: &RecoveryFile,
    source: &Source,
    take_over_from: Option<&str>,
) {
    let has_witnesses = backup.take_over_anchors(take_over_from.map(str::to_owned));
    if has_witnesses && let Some(chain) = take_over_from {
        let saved = file.spec.backup.as_ref();
        eprintln!("{}", describe_anchoring(backup, saved, chain, source.is_replica));
    }

    // The Job runs under the source's ServiceAccount, and a pod can have only one.
    let has_other_account =
        backup.destination.service_account_name != source.destination.service_account_name;
    let relies_on_account = backup.destination.store().credentials_secret.is_none();
    if has_other_account && relies_on_account {
        eprintln!(
            "warning: no write to the destination is tested, because it needs another \
             ServiceAccount than the source; check that the first backup succeeds"
        );
    }
}

/// Fails unless the user agrees to all `questions`. With --yes or --dry-run, it only prints them.
fn confirm_all(args: &Restore, questions: &[String]) -> Result<(), Error> {
    if questions.is_empty() {
        return Ok(());
    }

    confirm(args.yes, args.write_options, &questions.join("\n"))?;
    if args.yes || args.write_options.dry_run {
        eprintln!("{}", questions.join("\n"));
    }
    Ok(())
}

/// Writes the Secrets, ConfigMaps and ServiceAccounts of `file` with the inherited metadata of
/// `spec`, and then the `stored` client list. The `kept` Secrets are not overwritten.
async fn write_saved_objects(
    scope: &Scope,
    args: &Restore,
    file: &mut RecoveryFile,
    spec: &CretoClusterSpec,
    kept: &[Secret],
    stored: &settings::StoredClients,
) -> Result<(), Error> {
    let write_options = args.write_options;
    let secrets = file.secrets.iter_mut().map(|secret| &mut secret.metadata);
    let config_maps = file.config_maps.iter_mut().map(|map| &mut map.metadata);
    let service_accounts = file.service_accounts.iter_mut().map(|object| &mut object.metadata);
    secrets
        .chain(config_maps)
        .chain(service_accounts)
        .for_each(|metadata| spec.inherited_metadata.add_to(metadata));

    let key_ring = Backup::key_ring(&file.name);
    write_secrets(scope, write_options, &mut file.secrets, (kept, &key_ring)).await?;
    for config_map in &mut file.config_maps {
        create_missing(scope, write_options, config_map).await?;
    }
    for service_account in &mut file.service_accounts {
        create_missing(scope, write_options, service_account).await?;
    }

    if let Some(list) = stored.list.clone()
        && !write_options.dry_run
    {
        // The gateway reads only `TOKENS_KEY`, which the operator renders from the list. It is
        // emptied, so that the gateway admits no client until then.
        let list = ByteString(list.into());
        let patch = Patch::Merge(json!({ "data": { LIST_KEY: list, TOKENS_KEY: "" } }));
        let api = scope.api::<Secret>();
        let secret = list_secret(&file.name);
        limited("writing the client list", api.patch(&secret, &write_options.patch(), &patch))
            .await?;
    }
    Ok(())
}

/// Tells the user what is left to do. A tail is the records after the last checkpoint, whose events
/// the command `resubmit` writes into the new chain.
fn print_next_steps(args: &Restore, name: &str, chain: Hash, has_tail: bool, resubmit: &str) {
    // With --end, the restore was refused unless the bucket has every record of the chain.
    if has_tail {
        eprintln!("Once the cluster is ready, write the last events with `{resubmit}`.");
    } else if args.end.is_none() {
        eprintln!("Entries after the last restored record are lost, even acknowledged ones.");
    }
    eprintln!(
        "Tell the auditor that a new chain continues chain {chain} from status.restored on, \
         and hand over the new genesis from ConfigMap {name}-genesis."
    );
}
