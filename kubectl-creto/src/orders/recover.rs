//! `kubectl creto restore --recovery-file`: recreates a cluster so that its clients resume
//! unchanged.
//!
//! Everything is checked before anything is created, and the CretoCluster comes last, so a run that
//! fails can be repeated.

use super::{
    Trial,
    bucket::Reader,
    existing::{check_unchanged, client_list, merged_ring, value},
    restore::{
        Restore, check_newest, continued, inspect, prepare_namespace, recovery, volume_size,
    },
    status_of,
};
use crate::{
    access::{Scope, limited},
    error::Error,
    recovery_file::{RecoveryFile, failed},
};
use cretoai_bucket::key::OLD_KEYS;
use cretoai_crds::{
    Backup, CretoCluster, GatewayTokens,
    client_list::{ClientList, LIST_KEY, SEED_KEY, TOKENS_KEY, list_secret, seed_secret},
    recovery_file::{ANNOTATION, digests},
};
use cretoai_types::Hash;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Resource, ResourceExt,
    api::{ObjectMeta, Patch},
    core::NamespaceResourceScope,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use std::{fmt::Debug, path::Path};

/// The file's chain and those that restores of the same cluster have made of it, the newest last.
/// Also returns the chains that only claim to be among them.
async fn lineage(
    reader: &Reader,
    file: &RecoveryFile,
    scope: &Scope,
) -> Result<[Vec<Hash>; 2], Error> {
    let first = file.chain_id.parse().map_err(failed)?;
    let own = [&file.namespace, &scope.namespace].map(|it| format!("{it}/{}", file.name));
    let (mut authentic, mut claimed) = (vec![first], Vec::new());
    for later in reader.successors(first).await.map_err(failed)? {
        if own.contains(&later.cluster) {
            if later.is_authentic { &mut authentic } else { &mut claimed }.push(later.chain_id);
        }
    }
    Ok([authentic, claimed])
}

/// The newest client list among `newest` and those in the backups of `chains`.
async fn newest_clients(
    reader: &Reader,
    mut newest: ClientList,
    seed: &[u8],
    chains: &[Hash],
) -> Result<ClientList, Error> {
    let unusable = |why: String| {
        failed(format!(
            "cannot tell which clients were revoked: {why}; use a newer file, or accept this \
             one's clients with --clients-from-file"
        ))
    };
    for chain in chains.iter().rev() {
        let stored = reader.repository(*chain).map_err(failed)?.client_list().await;
        let Some(text) = stored.map_err(|error| unusable(error.to_string()))? else { continue };
        if ClientList::decode(&text).is_ok_and(|list| list.revision <= newest.revision) {
            continue;
        }
        let list = ClientList::verify(&text, seed);
        newest = list.map_err(|error| unusable(error.to_string()))?;
    }
    Ok(newest)
}

/// Makes the file's spec and Secrets admit exactly `list`.
fn admit(file: &mut RecoveryFile, list: &ClientList) {
    let Some(api) = &mut file.spec.api else { return };
    let clients: Vec<_> = list.clients.iter().map(|client| client.spec.clone()).collect();
    for client in &clients {
        eprintln!("admits {}: {}", client.name, client.roles.join(", "));
    }
    // An empty list keeps the gateway closed.
    api.clients = (!clients.is_empty() || list.tokens_file.is_none()).then_some(clients);
    let Some(content) = list.tokens_file.clone() else {
        api.tokens = None;
        return;
    };
    let GatewayTokens { secret_name, key } = api.tokens.get_or_insert_with(|| GatewayTokens {
        secret_name: format!("{}-tokens", file.name),
        key: "tokens.toml".into(),
    });
    eprintln!("admits the callers in {key} of Secret {secret_name}:");
    for line in String::from_utf8_lossy(&content.0).lines() {
        if line.split_once('=').is_some_and(|(key, _)| ["name", "issuer"].contains(&key.trim())) {
            eprintln!("  {}", line.trim());
        }
    }
    let mut secret =
        file.secrets.extract_if(.., |it| it.name_any() == *secret_name).last().unwrap_or_default();
    secret.metadata.name = Some(secret_name.clone());
    secret.data.get_or_insert_default().insert(key.clone(), content);
    file.secrets.push(secret);
}

/// Creates the objects that are missing, and gives each the UID that it has now.
async fn create_missing<K>(scope: &Scope, trial: Trial, objects: &mut [K]) -> Result<(), Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned,
{
    for object in objects {
        let (api, what) = (scope.api::<K>(), format!("{} {}", K::kind(&()), object.name_any()));
        let ObjectMeta { name, labels, annotations, .. } = object.meta().clone();
        *object.meta_mut() = ObjectMeta { name, labels, annotations, ..ObjectMeta::default() };
        let live = match limited(&format!("reading {what}"), api.get_opt(&object.name_any()))
            .await?
        {
            Some(live) => {
                eprintln!("{what} exists, and is kept");
                live
            }
            None => limited(&format!("creating {what}"), api.create(&trial.post(), object)).await?,
        };
        object.meta_mut().uid = live.uid();
    }
    Ok(())
}

/// Restores the cluster of the recovery file at `path`.
pub async fn recover(scope: &Scope, wanted: &Restore, path: &Path) -> Result<(), Error> {
    let mut file = RecoveryFile::read(path)?;
    let (scope, name, trial) = (&scope.or_within(&file.namespace), file.name.clone(), wanted.trial);
    if !wanted.new.is_empty() && wanted.new != name {
        return Err(failed(format!("it is of cluster {name}; for a copy, pass another namespace")));
    }
    let clusters = scope.api::<CretoCluster>();
    if limited("reading the CretoCluster", clusters.get_opt(&name)).await?.is_some() {
        return Err(failed(format!("CretoCluster {name} exists; delete it, or pass another -n")));
    }
    let mut live = Vec::new();
    for saved in &file.secrets {
        live.extend(limited("reading a Secret", scope.api().get_opt(&saved.name_any())).await?);
    }
    if !wanted.keep_secrets {
        let ca = file.spec.api.iter().filter_map(|api| api.tls.as_ref()?.ca_secret(&name));
        let values =
            ca.map(|ca| (ca, "ca.key".into())).chain([(seed_secret(&name), SEED_KEY.into())]);
        check_unchanged(&live, &file.secrets, values).map_err(failed)?;
    }
    let secrets = [&live[..], &file.secrets].concat();
    let seed = value(&secrets, &seed_secret(&name), SEED_KEY);
    let mut config_maps = Vec::new();
    for saved in &file.config_maps {
        let live = limited("reading a ConfigMap", scope.api().get_opt(&saved.name_any())).await?;
        config_maps.push(live.unwrap_or_else(|| saved.clone()));
    }
    let destination =
        file.spec.backup.clone().ok_or_else(|| Error::NoDestination(name.clone()))?.destination;
    let reader = Reader::with(&destination, &secrets, &config_maps).patient();
    let [mut chains, claimed] = lineage(&reader, &file, scope).await?;
    let named = wanted.chain_id.as_ref().and_then(|id| id.parse::<Hash>().ok());
    chains.extend(named.filter(|id| !chains.contains(id)));
    // A copy must take neither the anchor log nor the address of the original.
    let is_copy = wanted.drill || scope.namespace != file.namespace;
    let replaced = chains.last().filter(|_| !is_copy).map(Hash::to_string);
    let chain = named.or(chains.last().copied()).unwrap_or(Hash::ZERO);
    // A client list authenticates itself, so a rollback does not undo a revocation.
    chains.extend(claimed);
    let mut recovery = recovery(wanted, None, Some(&destination))?;
    recovery.chain_id = Some(chain.to_string());
    if !wanted.rolls_back() {
        check_newest(&reader, chain).await.map_err(failed)?;
        recovery.requested_at = None;
    }
    eprintln!("restoring chain {chain}");
    let needed = inspect(&reader, &recovery, &file.spec).await.map_err(failed)?;

    let mut list = None;
    if file.spec.api.iter().any(|api| api.authenticates()) {
        let chains = if wanted.clients_from_file { &[][..] } else { &chains };
        let known = client_list(&live, &file.secrets, &name).map_err(failed)?;
        admit(&mut file, list.insert(newest_clients(&reader, known, seed, chains).await?));
        let tokens = file.spec.api.as_ref().and_then(|api| api.tokens.clone());
        if let Some(GatewayTokens { secret_name, key }) = tokens.filter(|_| !wanted.keep_secrets) {
            let live = limited("reading a Secret", scope.api().get_opt(&secret_name)).await?;
            check_unchanged(live.as_slice(), &file.secrets, [(secret_name, key)])
                .map_err(failed)?;
        }
    } else if !wanted.clients_from_file
        && reader.repository(chain).map_err(failed)?.client_list().await.map_err(failed)?.is_some()
    {
        return Err(failed(
            "it admits everybody, but the cluster has had clients; use a newer file, or pass \
             --clients-from-file",
        ));
    } else {
        eprintln!("admits anonymous clients");
    }
    let is_partial = recovery.sequence.is_some() || recovery.time.is_some();
    let mut new = CretoCluster::new(&name, file.spec.clone());
    new.spec = continued(&new, recovery);
    if !is_copy {
        new.spec.api.clone_from(&file.spec.api);
    }
    if wanted.drill {
        new.spec.backup = None;
        new.spec.storage.records.iter_mut().for_each(|records| records.require_archived = None);
    } else if is_copy {
        eprintln!("warning: this copy backs up beside the original; for a rehearsal, pass --drill");
    }
    if let Some(backup) = &mut new.spec.backup
        && backup.take_over_anchors(replaced.clone())
        && let Some(chain) = replaced
    {
        eprintln!("takes over the witnessed anchor log of chain {chain}");
    }
    new.spec.replicas = wanted.replicas.unwrap_or(new.spec.replicas);
    // Volumes may have grown since the file was saved.
    new.spec.storage.size = match &wanted.storage_size {
        Some(size) => volume_size(Some(size.clone()), needed, is_partial),
        None => volume_size(
            Some(new.spec.storage.size.clone()),
            needed.saturating_add(needed / 4),
            false,
        )
        .or_else(|_| volume_size(None, needed, false)),
    }
    .map_err(failed)?;

    if prepare_namespace(scope, wanted, None).await? {
        create_missing(scope, trial, &mut file.secrets).await?;
        create_missing(scope, trial, &mut file.config_maps).await?;
        create_missing(scope, trial, &mut file.service_accounts).await?;
        let ring = Backup::key_ring(&name);
        if live.iter().any(|it| it.name_any() == ring) {
            let keys = merged_ring(&live, &file.secrets, &ring);
            let (api, patch) =
                (scope.api::<Secret>(), Patch::Merge(json!({ "stringData": { OLD_KEYS: keys } })));
            if keys.len() > value(&live, &ring, OLD_KEYS).len() {
                limited("extending the key ring", api.patch(&ring, &trial.patch(), &patch)).await?;
            }
        }
        if let Some(list) = list.filter(|_| !trial.dry_run) {
            // The gateway admits no client until the operator has rendered this list.
            let list = ByteString(list.encode(seed).into());
            let patch = Patch::Merge(json!({ "data": { LIST_KEY: list, TOKENS_KEY: "" } }));
            let (api, secret) = (scope.api::<Secret>(), list_secret(&name));
            limited("writing the client list", api.patch(&secret, &trial.patch(), &patch)).await?;
        }
        let saved = serde_json::to_string(&digests(&file.spec, &file.secrets, &file.config_maps))?;
        new.annotations_mut().insert(ANNOTATION.into(), saved);
        limited("creating the CretoCluster", clusters.create(&trial.post(), &new)).await?;
    }
    eprintln!(
        "Entries after the last restored record are lost, even acknowledged ones.\n\
         Tell the auditor that a new chain continues chain {chain} from status.restored on, and \
         hand over the new genesis from ConfigMap {name}-genesis."
    );
    trial.done(&format!("cretocluster/{name} created"), &status_of(scope, &name))
}
