//! A step of `restore --recovery-file`: brings the settings in the file up to date from the bucket.
//!
//! A recovery file holds a cluster's spec and Secrets as of the day when it was saved. The client
//! list names the clients that the gateway admits, and is authenticated with the seed, a Secret in
//! that file. The gateway is the Deployment that serves the ledger's API. The list's revision rises
//! with each change. Callers are the clients in that list, and the ones in the tokens file, a
//! Secret in which the user can list further ones. Each restore starts a new chain of records, and
//! the bucket has a client list for each chain.
//!
//! A topic with a `digestOnly` rule stores only the digests of its events, so a restore
//! that lost the rule would store them in the clear.
//!
//! The newest client list in the bucket carries the settings, encrypted with the seed: the spec and
//! the Secrets that were in force with it. A list of release 0.9 or earlier has no settings. The
//! settings replace those of the file, apart from what leads to the bucket: whoever can write there
//! must not redirect the backups, and the stored credentials may be the reason for the restore.
//!
//! Invariant: no client is admitted without the rules of its topics.

use super::{
    bucket_access::bucket::Reader,
    existing::{client_list, value},
};
use crate::{
    error::Error,
    recovery_file::{RecoveryFile, failed},
};
use cretoai_crds::{
    ApiClient, CretoClusterSpec, GatewayTokens,
    client_list::{ClientList, SEED_KEY, seed_secret},
    recovery_file::References,
    safeguards::{Undecided, missing_digest_rules},
    stored_settings::StoredSettings,
};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::Secret;
use kube::{Resource, ResourceExt};

/// The client list and the topic rules that were found in the bucket.
pub(super) struct StoredClients {
    /// The encoded client list to restore, if the file has the seed for one.
    pub(super) list: Option<String>,
    /// The topics that stored only digests.
    digest_topics: Vec<String>,
    /// Whether the tokens file has changed since the recovery file, and its rules are unknown.
    has_unchecked_callers: bool,
}

impl StoredClients {
    /// Returns what a person has to confirm about the callers. `lost` is the spec of the ledger,
    /// and `waiting` that of a CretoCluster which exists.
    pub(super) fn question(
        &self,
        name: &str,
        lost: &CretoClusterSpec,
        waiting: Option<&CretoClusterSpec>,
    ) -> Option<String> {
        let Some(waiting) = waiting else {
            let question = "The tokens file has changed since the recovery file was saved, and the \
                bucket has no settings. A topic that got digestOnly meanwhile would be stored in \
                the clear. To be sure, apply your current manifest first.";
            return self.has_unchecked_callers.then(|| question.to_owned());
        };

        let api = lost.effective(name).api;
        let was_open = api.as_ref().is_none_or(|api| api.admits_anonymous());
        let was_plain = api.as_ref().is_none_or(|api| api.tls.is_none());
        // A manifest that says nothing about tokens or TLS gets the defaults, which require both.
        let cuts_off_writers = (was_open && Undecided::Tokens.is_unstated(waiting))
            || (was_plain && Undecided::Tls.is_unstated(waiting));
        cuts_off_writers.then(|| {
            format!(
                "The ledger's writers have no tokens or no TLS, and the manifest of {name} leaves \
                 those at their defaults, which refuse such writers. To admit them, first state \
                 spec.api.anonymous: true and spec.api.tls.generate: false, as far as they apply."
            )
        })
    }

    /// Fails if the cluster would have `spec`, and that lacks a stored `digestOnly` rule.
    pub(super) fn check_rules(&self, spec: &CretoClusterSpec) -> Result<(), Error> {
        let missing = missing_digest_rules(spec, &self.digest_topics);
        if missing.is_empty() {
            return Ok(());
        }
        let reasons = Vec::from_iter(missing.iter().map(ToString::to_string));
        Err(failed(format!(
            "the ledger had a rule that the restored CretoCluster would lack: {}; apply a manifest \
             that has it, and run this again",
            reasons.join("; ")
        )))
    }
}

/// Updates `file` from the newest list of `chains`. `kept` are the Secrets that stay in the
/// namespace. With `clients_from_file`, the file decides who is admitted.
pub(super) async fn update(
    file: &mut RecoveryFile,
    reader: &Reader,
    chains: &[Hash],
    kept: &[Secret],
    clients_from_file: bool,
) -> Result<StoredClients, Error> {
    let lists = match read_lists(reader, chains).await {
        Ok(lists) => lists,
        Err(reason) if clients_from_file => {
            eprintln!("warning: the settings are those of the file: {reason}");
            Vec::new()
        }
        Err(reason) => return Err(unusable(&reason)),
    };
    apply(file, &lists, kept, clients_from_file)
}

/// Returns the newest list of each chain that has one.
async fn read_lists(reader: &Reader, chains: &[Hash]) -> Result<Vec<String>, String> {
    let mut lists = Vec::new();
    for chain in chains {
        let repository = reader.repository(*chain).map_err(|error| error.to_string())?;
        let list = repository.documents().client_list().await.map_err(|error| error.to_string())?;
        lists.extend(list);
    }
    Ok(lists)
}

/// Returns the error for client lists that cannot be read or verified.
fn unusable(reason: &str) -> Error {
    failed(format!(
        "cannot tell which clients were revoked: {reason}; use a newer file, or accept this \
         one's clients with --clients-from-file"
    ))
}

/// Updates `file` from the newest authentic one of the encoded `lists`. See [`update`].
fn apply(
    file: &mut RecoveryFile,
    lists: &[String],
    kept: &[Secret],
    clients_from_file: bool,
) -> Result<StoredClients, Error> {
    let seed_name = seed_secret(&file.name);
    let saved_seed = value(&file.secrets, &seed_name, SEED_KEY).to_vec();
    if saved_seed.is_empty() {
        return without_seed(file, lists, clients_from_file);
    }

    // With --keep-secrets, the namespace may have another seed than the file.
    let seed = value(&[kept, &file.secrets].concat(), &seed_name, SEED_KEY).to_vec();
    // This is the list that is known without the bucket: the live one if the seed verifies it, or
    // else the file's.
    let saved = client_list(kept, &file.secrets, &file.name).map_err(failed)?;
    let newest = match newest_list(saved.clone(), lists, &seed) {
        Ok(newest) => newest,
        Err(reason) if clients_from_file => {
            eprintln!("warning: the settings are those of the file: {reason}");
            saved.clone()
        }
        Err(reason) => return Err(unusable(&reason)),
    };

    // The stored settings overwrite the spec. With --clients-from-file, the file's callers are put
    // back afterwards, so they are remembered here.
    let callers_of_file = file.spec.api.clone();
    if let Some(encrypted) = &newest.settings {
        let settings = StoredSettings::decrypt(encrypted, &seed)
            .or_else(|_| StoredSettings::decrypt(encrypted, &saved_seed));
        apply_settings(file, settings.map_err(failed)?);
    } else if !clients_from_file {
        apply_clients(&mut file.spec, &newest, &saved);
    }
    if clients_from_file && let Some(api) = &mut file.spec.api {
        let of_file = callers_of_file.unwrap_or_default();
        api.anonymous = of_file.anonymous;
        api.clients = of_file.clients;
        api.tokens = of_file.tokens;
    }

    let mut digest_topics = file.spec.digest_topics();
    digest_topics.extend(unverified_digest_topics(lists, &newest));
    // A caller in a changed tokens file may write to a topic whose rule is newer than the recovery
    // file. Only a list with settings would show that rule.
    let has_new_tokens = newest.tokens_file.is_some() && newest.tokens_file != saved.tokens_file;
    let has_unchecked_callers = has_new_tokens && newest.settings.is_none() && !clients_from_file;

    let list = if clients_from_file { saved } else { newest };
    apply_tokens_file(file, &list);
    describe_clients(file);
    Ok(StoredClients { list: Some(list.encode(&seed)), digest_topics, has_unchecked_callers })
}

/// Handles the file of a ledger that had no tokens when the file was saved, and so had no seed.
///
/// The bucket's lists can then be neither verified nor decrypted. Their readable fields serve only
/// to refuse a restore that would admit everybody, or drop a `digestOnly` rule.
fn without_seed(
    file: &RecoveryFile,
    lists: &[String],
    clients_from_file: bool,
) -> Result<StoredClients, Error> {
    let decoded: Result<Vec<_>, _> = lists.iter().map(|text| ClientList::decode(text)).collect();
    let decoded = decoded.map_err(|error| unusable(&error.to_string()))?;
    let newest = decoded.into_iter().max_by_key(|list| list.revision);

    if let Some(list) = &newest {
        // A list without settings was only ever written for a gateway that required tokens.
        let had_clients = list.requires_tokens || list.settings.is_none();
        if had_clients && !clients_from_file {
            return Err(failed(
                "the recovery file admits everybody, but the cluster has had clients; use a newer \
                 file, or pass --clients-from-file",
            ));
        }
        eprintln!("warning: this file cannot decrypt the bucket's settings, so its own are used");
    }
    describe_clients(file);

    let mut digest_topics = file.spec.digest_topics();
    digest_topics.extend(newest.into_iter().flat_map(|list| list.digest_topics));
    Ok(StoredClients { list: None, digest_topics, has_unchecked_callers: false })
}

/// Returns the list with the highest revision. One that is newer than `known` has to be authentic.
fn newest_list(known: ClientList, lists: &[String], seed: &[u8]) -> Result<ClientList, String> {
    let mut newest = known;
    for text in lists.iter().rev() {
        if ClientList::decode(text).is_ok_and(|list| list.revision <= newest.revision) {
            continue;
        }
        newest = ClientList::verify(text, seed).map_err(|error| error.to_string())?;
    }
    Ok(newest)
}

/// Returns the digest-only topics of the lists that are newer than `used`, which the seed could not
/// verify. Believing them can only refuse a restore, and ignoring them could leak events.
fn unverified_digest_topics(lists: &[String], used: &ClientList) -> Vec<String> {
    let decoded = lists.iter().filter_map(|text| ClientList::decode(text).ok());
    let newer = decoded.filter(|list| list.revision > used.revision);
    newer.flat_map(|list| list.digest_topics).collect()
}

/// Replaces the spec and the objects of `file`, apart from those that lead to the bucket.
fn apply_settings(file: &mut RecoveryFile, settings: StoredSettings) {
    let StoredSettings { mut spec, secrets, config_maps } = settings;
    spec.hibernate = false;
    spec.paused = false;
    if let Some((backup, saved)) = spec.backup.as_mut().zip(file.spec.backup.as_ref()) {
        backup.destination = saved.destination.clone();
        backup.generate_key = saved.generate_key;
        backup.env.clone_from(&saved.env);
        backup.standby.clone_from(&saved.standby);

        let saved_reader = saved.continuous.as_ref().and_then(|saved| saved.history.clone());
        let saved_reader = saved_reader.unwrap_or_default();
        if let Some(reader) = backup.continuous.as_mut().and_then(|own| own.history.as_mut()) {
            reader.credentials_secret = saved_reader.credentials_secret;
            reader.service_account_name = saved_reader.service_account_name;
        }
    }
    file.spec = spec;

    let of_bucket = References::of_bucket(&file.name, &file.spec);
    for secret in
        secrets.into_iter().filter(|secret| !of_bucket.secrets.contains(&secret.name_any()))
    {
        replace(&mut file.secrets, secret);
    }
    let config_maps = config_maps.into_iter();
    for map in config_maps.filter(|map| !of_bucket.config_maps.contains(&map.name_any())) {
        replace(&mut file.config_maps, map);
    }
}

/// Replaces the saved object of the same name with `object`, and keeps its annotations.
fn replace<K: Resource>(saved: &mut Vec<K>, mut object: K) {
    let name = object.name_any();
    if let Some(mut old) = saved.extract_if(.., |old| old.name_any() == name).last() {
        object.meta_mut().annotations = old.meta_mut().annotations.take();
    }
    saved.push(object);
}

/// Makes `spec` admit the clients of a `list` that has no settings, as 0.9 and earlier wrote it.
///
/// Such a list does not tell which topics got a rule after the file was saved. So a client may
/// write only to the topics that the file knows, whose own list is `saved`.
fn apply_clients(spec: &mut CretoClusterSpec, list: &ClientList, saved: &ClientList) {
    let mut known: Vec<String> = spec.intake_topics().map(|topic| topic.name.clone()).collect();
    known.extend(saved.clients.iter().flat_map(|client| client.spec.topics.clone()).flatten());

    let mut clients = Vec::new();
    for client in list.clients.iter().map(|issued| &issued.spec) {
        let before = saved.clients.iter().map(|issued| &issued.spec);
        let before = before.filter(|before| submits(before)).find(|old| old.name == client.name);
        let admitted = with_known_topics(client, before, &known);
        if admitted.as_ref() != Some(client) {
            eprintln!(
                "warning: {} loses the topics that it got after the file was saved, because their \
                 rules are unknown; add them again together with those rules",
                client.name
            );
        }
        clients.extend(admitted);
    }

    let Some(api) = &mut spec.api else { return };
    // Without a tokens file, even an empty list is stated, because that keeps the gateway closed.
    // An absent list would get the default clients.
    let has_only_tokens_file = clients.is_empty() && list.tokens_file.is_some();
    api.clients = if has_only_tokens_file { None } else { Some(clients) };
    api.tokens = list.tokens_file.as_ref().map(|_| {
        // `apply_tokens_file` replaces the empty name with a default one.
        let default = GatewayTokens { secret_name: String::new(), key: "tokens.toml".into() };
        api.tokens.take().unwrap_or(default)
    });
}

/// Returns true if `client` may write.
pub(super) fn submits(client: &ApiClient) -> bool {
    client.roles.iter().any(|role| role == "submit")
}

/// Returns `client` limited to the topics whose rules the file knows, or `None` if that leaves it
/// none. `before` is the same client in the file's list, if it could write then.
///
/// A named topic stays if it is among the `known` ones. A prefix of topics stays only if `before`
/// had it too. A client without `topics` may write to all, so it falls back to those of `before`.
fn with_known_topics(
    client: &ApiClient,
    before: Option<&ApiClient>,
    known: &[String],
) -> Option<ApiClient> {
    // A reader stores no event, and a writer that could already write to all topics gains none.
    let could_write_all_topics = before.is_some_and(|before| before.topics.is_none());
    if !submits(client) || could_write_all_topics {
        return Some(client.clone());
    }

    let mut topics = client.topics.clone().or_else(|| before?.topics.clone()).unwrap_or_default();
    topics.retain(|topic| known.contains(topic));
    let earlier_prefixes = before.and_then(|before| before.topic_prefixes.clone());
    let mut prefixes = earlier_prefixes.unwrap_or_default();
    if client.topics.is_some() {
        prefixes.retain(|prefix| client.topic_prefixes.iter().flatten().any(|own| own == prefix));
    }

    let has_topic = !topics.is_empty() || !prefixes.is_empty();
    let topic_prefixes = (!prefixes.is_empty()).then_some(prefixes);
    has_topic.then(|| ApiClient { topics: Some(topics), topic_prefixes, ..client.clone() })
}

/// Puts the tokens file of `list` into the Secret that the spec names for it.
fn apply_tokens_file(file: &mut RecoveryFile, list: &ClientList) {
    let tokens = file.spec.api.as_mut().and_then(|api| api.tokens.as_mut());
    let Some((tokens, content)) = tokens.zip(list.tokens_file.clone()) else { return };
    if tokens.secret_name.is_empty() {
        tokens.secret_name = format!("{}-tokens", file.name);
    }

    let GatewayTokens { secret_name, key } = tokens.clone();
    eprintln!("admits the callers in {key} of Secret {secret_name}:");
    for line in String::from_utf8_lossy(&content.0).lines() {
        if line.split_once('=').is_some_and(|(key, _)| ["name", "issuer"].contains(&key.trim())) {
            eprintln!("  {}", line.trim());
        }
    }

    let saved = file.secrets.extract_if(.., |secret| secret.name_any() == secret_name);
    let mut secret = saved.last().unwrap_or_default();
    secret.metadata.name = Some(secret_name);
    secret.data.get_or_insert_default().insert(key, content);
    file.secrets.push(secret);
}

/// Prints the clients that the restored cluster admits.
fn describe_clients(file: &RecoveryFile) {
    let api = file.spec.effective(&file.name).api;
    if api.as_ref().is_none_or(|api| api.admits_anonymous()) {
        eprintln!("admits anonymous clients");
    }
    for client in api.iter().flat_map(|api| api.clients.iter().flatten()) {
        eprintln!("admits {}: {}", client.name, client.roles.join(", "));
    }
}

/// Returns false if the lists of `chain` show that `topic` stored its events in the clear. In any
/// doubt, as when they cannot be read, it returns true.
pub(super) async fn may_be_digest_only(reader: &Reader, chain: Hash, topic: &str) -> bool {
    let Ok(lists) = read_lists(reader, &[chain]).await else { return true };
    // Only a list with settings names the digest-only topics.
    let shows_clear_text = |list: ClientList| {
        list.settings.is_some() && list.digest_topics.iter().all(|name| name != topic)
    };
    !lists.iter().any(|text| ClientList::decode(text).is_ok_and(shows_clear_text))
}

#[cfg(test)]
mod tests;
