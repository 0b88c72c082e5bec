//! `kubectl creto restore --recovery-file`: recreates a cluster so that its clients resume
//! unchanged.
//!
//! A recovery file holds the spec and the Secrets of a cluster. Each restore starts a new chain
//! that continues an earlier one, so one ledger can consist of several chains, and the bucket may
//! have newer ones than the file names. A drill is a rehearsal, which restores a copy.
//!
//! Everything is checked before anything is created, apart from a pod that reads the bucket and
//! what that needs. The restore request comes last, so a run that fails can be repeated. A
//! CretoCluster that exists keeps its spec, which its manifest owns. Otherwise the spec is the
//! newest one [in the bucket](settings).

use super::{
    accidental,
    bucket_access::source::{Connector, Pods},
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
    Backup, Bootstrap, CretoCluster, Recovery,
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
/// newest last. The second list has the chains that claim this, but are not authenticated.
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

/// Returns the chain that continues the ledger among `chains`. A fork is an error, unless the user
/// has `named` a chain.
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

/// Fails if a `kept` Secret has another CA or tokens file than the one to restore.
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
        // A drill has no backups to wait for, and the original's bucket has what it prunes.
        if let Some(records) = &mut new.spec.storage.records {
            records.require_archived = Some(false);
        }
    } else if is_copy {
        eprintln!("warning: this copy backs up beside the original; for a rehearsal, pass --drill");
    }

    new.spec.replicas = args.replicas.unwrap_or(new.spec.replicas);
    // Volumes may have grown since the file was saved.
    new.spec.storage.size = match &args.storage_size {
        Some(size) => volume_size(Some(size.clone()), needed, is_partial),
        None => volume_size(
            Some(new.spec.storage.size.clone()),
            needed.saturating_add(needed / 4),
            false,
        )
        .or_else(|_| volume_size(None, needed, false)),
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
    live.spec = resolve(&live).portable;

    if args.drill || (is_running(&live) && scope.namespace != file.namespace) {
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

    // Decide which Secrets and ConfigMaps of the namespace stay.
    let live = live_secrets(scope, &file, &[]).await?;
    // The cluster is read after the Secrets, so it is found if it has caused any of them.
    let existing = existing(scope, args, &file).await?;
    let is_replaced = |secret: &Secret| {
        !args.keep_secrets && existing.iter().any(|cluster| is_regenerated(secret, cluster))
    };
    let (regenerated, mut kept): (Vec<_>, Vec<_>) = live.into_iter().partition(is_replaced);
    if !args.keep_secrets {
        let seed = [(seed_secret(&name), SEED_KEY.into())];
        check_unchanged(&kept, &file.secrets, seed).map_err(failed)?;
    }

    let mut config_maps = Vec::new();
    for saved in &file.config_maps {
        let live = limited("reading a ConfigMap", scope.api().get_opt(&saved.name_any())).await?;
        config_maps.push(live.unwrap_or_else(|| saved.clone()));
    }

    // Choose the bucket, and find the chains of the ledger in it.
    let saved =
        file.spec.backup.clone().ok_or_else(|| Error::NoDestination(name.clone()))?.destination;
    let mut flags = args.location.over(&saved);
    let credentials = flags.as_mut().map(|flags| secret(args, &name, flags));
    let credentials = credentials.transpose().map_err(failed)?.flatten();
    let mut secrets = [&kept[..], &file.secrets, &regenerated].concat();
    // Without a Secret of that name, the reader takes the same credentials from the environment.
    secrets.retain(|secret| credentials.iter().all(|new| new.name_any() != secret.name_any()));

    let spec = existing.as_ref().map_or(&file.spec, |cluster| &cluster.spec);
    let waiting = existing.iter().filter(|cluster| !is_running(cluster));
    let waiting = waiting.flat_map(|cluster| &cluster.spec.backup).next();
    let is_standby = waiting.is_some_and(|backup| backup.standby.is_some());
    let waiting = waiting.map(|backup| &backup.destination);

    let mut connector = Connector::new(scope, args.connect_options(), spec, pods);
    connector.secrets = secrets;
    connector.config_maps = config_maps;
    connector.service_accounts.clone_from(&file.service_accounts);
    connector.credentials.clone_from(&credentials);
    let saved_chain = file.chain_id.parse().map_err(failed)?;
    let (destination, reader) = connector.choose((&saved, saved_chain), flags, waiting).await?;

    // In a failback, the file's own destination has become the replica.
    let is_replica = is_standby || destination.location() != saved.location();
    let route = connector.route;
    let family = reader.family().await.map_err(failed)?;
    let [mut chains, claimed] = lineage(&family, &file, scope)?;
    let named = args.named_chain().and_then(|id| id.parse::<Hash>().ok());

    // A client list authenticates itself, so a rollback does not undo a revocation.
    let with_lists = [&chains[..], named.as_slice(), &claimed].concat();
    let saved_secrets = Vec::from_iter(file.secrets.iter().map(Secret::name_any));
    let from_file_only = args.clients_from_file;
    let stored = settings::update(&mut file, &reader, &with_lists, &kept, from_file_only).await?;
    stored.check_rules(existing.as_ref().map_or(&file.spec, |cluster| &cluster.spec))?;
    let added = live_secrets(scope, &file, &saved_secrets).await?;
    kept.extend(added.into_iter().filter(|secret| !is_replaced(secret)));
    if !args.keep_secrets {
        check_callers(&file, &kept)?;
    }

    // Choose the chain to restore.
    let backup = existing.as_ref().map_or(&file.spec, |cluster| &cluster.spec).backup.as_ref();
    let abandoned = backup.iter().flat_map(|backup| &backup.abandoned_chains);
    let abandoned: Vec<Hash> = abandoned.filter_map(|id| id.parse().ok()).collect();
    let mut candidates = chains.clone();
    candidates.retain(|chain| !abandoned.contains(chain));
    let newest = match named.filter(|id| !chains.contains(id)) {
        Some(unknown) => {
            chains.push(unknown);
            unknown
        }
        None => {
            let newest = newest_chain(&family, &candidates, named).await?;
            newest.or(candidates.last().or(chains.last()).copied()).unwrap_or(Hash::ZERO)
        }
    };
    let chain = named.unwrap_or(newest);
    // A copy must take neither the anchor log nor the address of the original.
    let is_copy = args.drill || scope.namespace != file.namespace;
    let replaced = (!is_copy).then(|| newest.to_string());
    chains.extend(claimed);

    let running = existing.as_ref().filter(|cluster| is_running(cluster));
    let own: Vec<String> = chains.iter().map(Hash::to_string).collect();
    let location = destination.location();
    let source_service_account = destination.service_account_name.clone();
    let accident = running
        .map(|cluster| accidental::check(cluster, &own, (&location, is_copy)))
        .transpose()?;

    // Build the restore request, and check it against the bucket.
    let mut recovery = recovery(args, None, Some(&destination))?;
    recovery.chain_id = Some(chain.to_string());
    recovery.destination = Some(destination);
    recovery.requested_at.take_if(|_| !args.rolls_back());
    eprintln!("restoring chain {chain}");
    let mut spec = existing.as_ref().map_or(&file.spec, |cluster| &cluster.spec).clone();
    // The Job of a drill gets none of these settings.
    spec.backup.take_if(|_| args.drill);
    let mut request = args.request(Intent {
        form: Form::RecoveryFile,
        rolls_back: args.rolls_back(),
        // A script that rolls back cannot be asked.
        accepts_old_clients: args.clients_from_file || !std::io::stdin().is_terminal(),
        names_chain: named.is_some(),
        is_copy,
        is_replica,
    });
    request.waived.extend(accident.iter().filter_map(|(chain, _)| chain.parse::<Hash>().ok()));
    request.waived.extend(abandoned.iter().filter(|_| args.drill));
    let resubmit = format!("kubectl creto resubmit {name}{}", scope.flags());
    let Inspection { bytes: needed, mut questions, has_later_chain, has_tail, .. } =
        inspect(&reader, &recovery, &spec, request, &resubmit).await.map_err(failed)?;

    let overrules = running.is_some() || !abandoned.is_empty() || has_later_chain;
    let (mut new, manifest) = match &existing {
        Some(live) => {
            eprintln!("CretoCluster {name} exists, so its spec decides, and not the stored one");
            (from_live(live, recovery, needed)?, Manifest::of(live))
        }
        None => {
            let manifest = if is_copy { Manifest::default() } else { file.manifest.clone() };
            (from_file(args, &file, recovery, (needed, is_copy))?, manifest)
        }
    };

    if let Some(backup) = &mut new.spec.backup
        && backup.take_over_anchors(replaced.clone())
        && let Some(chain) = &replaced
    {
        eprintln!("{}", describe_anchoring(backup, file.spec.backup.as_ref(), chain, is_replica));
    }
    if let Some(backup) = &new.spec.backup
        && backup.destination.service_account_name != source_service_account
        && backup.destination.store().credentials_secret.is_none()
    {
        eprintln!(
            "warning: no write to the destination is tested, because it needs another \
             ServiceAccount than the source; check that the first backup succeeds"
        );
    }
    check_reader(&new.spec.effective(&name)).map_err(failed)?;

    // Ask all questions at once, before anything is changed.
    let waiting = existing.as_ref().map(|cluster| &cluster.spec);
    questions.extend(stored.question(&name, &file.spec, waiting));
    // A switchover has stopped the old chain, and a copy has another name.
    if !is_copy && args.end.is_none() && !args.yes && !write_options.dry_run {
        let repository = reader.repository(newest).map_err(failed)?;
        questions.extend(fence::question(scope, &file.spec.effective(&name), &repository).await?);
    }
    questions.extend(accident.iter().map(|(_, question)| question.clone()));
    if !questions.is_empty() {
        confirm(args.yes, write_options, &questions.join("\n"))?;
        if args.yes || write_options.dry_run {
            eprintln!("{}", questions.join("\n"));
        }
    }

    if let Some((cluster, (chain, _))) = running.zip(accident.as_ref()) {
        if write_options.dry_run {
            return write_options.done(&format!("cretocluster/{name} replaced"), "");
        }
        accidental::retire(
            scope,
            write_options,
            (cluster, chain),
            (path, passphrase),
            route.as_ref(),
        )
        .await?;
    }

    if let Some(bootstrap) = new.spec.bootstrap.as_mut().filter(|_| overrules) {
        // The Job refuses to leave out a backup that is newer than the request.
        let now = scope.now().await?.max(Timestamp::now()).as_second();
        bootstrap.recovery.requested_at = Timestamp::from_second(now + 1).ok().map(Time);
    }

    // Write the saved objects, and the restore request last.
    let mut verb = "created";
    if prepare_namespace(scope, args.write_options, credentials).await? {
        let secrets = file.secrets.iter_mut().map(|secret| &mut secret.metadata);
        let config_maps = file.config_maps.iter_mut().map(|map| &mut map.metadata);
        let service_accounts = file.service_accounts.iter_mut().map(|object| &mut object.metadata);
        secrets
            .chain(config_maps)
            .chain(service_accounts)
            .for_each(|metadata| new.spec.inherited_metadata.add_to(metadata));

        write_secrets(scope, write_options, &mut file.secrets, (&kept, &Backup::key_ring(&name)))
            .await?;
        for config_map in &mut file.config_maps {
            create_missing(scope, write_options, config_map).await?;
        }
        for service_account in &mut file.service_accounts {
            create_missing(scope, write_options, service_account).await?;
        }

        if let Some(list) = stored.list.clone().filter(|_| !write_options.dry_run) {
            // The gateway admits no client until the operator has rendered this list.
            let list = ByteString(list.into());
            let patch = Patch::Merge(json!({ "data": { LIST_KEY: list, TOKENS_KEY: "" } }));
            let api = scope.api::<Secret>();
            let secret = list_secret(&name);
            limited("writing the client list", api.patch(&secret, &write_options.patch(), &patch))
                .await?;
        }

        let Manifest { labels, annotations, manager } = manifest;
        *new.labels_mut() = labels;
        *new.annotations_mut() = annotations;
        new.annotations_mut().insert(ANNOTATION.into(), file.annotation()?);
        if let Some(cluster) = running {
            accidental::delete(scope, write_options, cluster).await?;
        }
        let request = Request {
            new,
            stored: &stored,
            manager: manager.as_ref(),
            take_over_from: replaced.as_deref(),
            predecessor: running.and_then(ResourceExt::uid),
        };
        verb = establish(scope, write_options, &request).await?;
    }

    if !args.drill {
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
    write_options.done(&format!("cretocluster/{name} {verb}"), &status_of(scope, &name))?;
    if args.drill && !write_options.dry_run {
        drill::evaluate(scope, args, &name, &reader.repository(chain).map_err(failed)?).await?;
    }
    Ok(())
}
