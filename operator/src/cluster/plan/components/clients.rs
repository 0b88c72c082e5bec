//! Issues, rotates and revokes the tokens of `spec.api.clients`, as one of a reconcile's
//! components.
//!
//! Tokens are derived from the seed, a random secret of the cluster, and from a random nonce of
//! each client. The client list records what was issued, and is backed up. The tokens file holds
//! the hashes that the gateways (the proxies for clients) load. List and file share one Secret, and
//! each client has a Secret with its own token. A rotation takes these stages:
//!
//! 1. The client's `tokenGeneration` changes, so it gets a new nonce and with it a new token.
//! 2. The tokens file gets the new hash, and keeps the old one as `retiring`.
//! 3. Once all gateways have loaded that file, the token is published: written to the client's
//!    Secret.
//! 4. After the overlap, the time for which both tokens work, the old hash is dropped.
//!
//! A grant is a role or a topic (a named stream of events) that a client may use. Some grants need
//! a protective rule in the gateway, such as the logging of reads, which arrives only with a new
//! pod.
//!
//! `Secrets::put` plans a write and returns an error until the Secret has the data. The plan is
//! made again after the write.
//!
//! Invariant: a client's Secret shows only a token that every gateway admits. A new token is
//! published once all gateways have loaded it, and the old one expires an overlap after that. An
//! overlap of zero is the exception: it is meant for a leak, so the old token waits for nothing.
//! The tokens file has only the grants that [need not wait](crate::cluster::protection) for a rule.
//! The list also has those that wait, so that their tokens survive a restore.

use super::{Planner, secrets::Secrets, stored_settings};
use crate::{
    cluster::{
        protection::{MissingRules, has_no_topic},
        snapshot::text,
    },
    resources::api_port,
    spec::Cluster,
};
use anyhow::{Context, Result, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use cretoai_crds::{
    ApiClient,
    client_list::{ClientList, Issued, LIST_KEY, SEED_KEY, TOKENS_KEY, list_secret, seed_secret},
};
use cretoai_types::Hash;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

/// The default of `overlapSeconds`.
const OVERLAP_SECONDS: i32 = 3600;

/// The tokens files that every gateway has to load: the generated one, and the user's own in
/// `spec.api.tokens`.
#[derive(Default)]
pub(crate) struct TokenFiles {
    /// The origins of the files, for messages.
    pub(crate) sources: String,
    /// The hash of each file. A gateway reports the hashes of those that it has loaded.
    pub(crate) hashes: Vec<String>,
    /// Says which clients wait for a rule that a gateway lacks.
    pub(crate) waiting: Option<String>,
}

/// Returns a client's token state, given its state `before`. A new token gets `nonce`.
pub(crate) fn advance(
    spec: &ApiClient,
    before: Option<&Issued>,
    seed: &[u8],
    now: i64,
    nonce: String,
) -> Issued {
    // The same generation keeps its nonce, and so its token.
    let kept = before.filter(|before| before.spec.token_generation == spec.token_generation);
    let nonce = kept.map_or(nonce, |kept| kept.nonce.clone());
    let mut next = Issued {
        spec: spec.clone(),
        narrowed: None,
        nonce,
        sha256: String::new(),
        retiring: Vec::new(),
        published_at: None,
    };
    next.sha256 = hex::encode(digest(&SHA256, next.token(seed).as_bytes()));
    let Some(before) = before else { return next };

    let overlap = i64::from(spec.overlap_seconds.unwrap_or(OVERLAP_SECONDS));
    // `next` has no retiring tokens, so all earlier ones are revoked at once.
    if overlap == 0 {
        return next;
    }

    // `retiring` has the hashes of earlier tokens that still work. Their overlap starts at
    // `published_at`, which is absent until the new token is in the client's Secret.
    let is_within_overlap = before.published_at.is_none_or(|at| now.saturating_sub(at) < overlap);
    if is_within_overlap {
        next.retiring = before.retiring.clone();
        next.published_at = before.published_at;
    }
    // The token has changed, so the previous one starts to retire, and the overlap starts again.
    if before.sha256 != next.sha256 {
        next.retiring.retain(|hash| *hash != next.sha256);
        next.retiring.push(before.sha256.clone());
        next.published_at = None;
    }
    next
}

/// Renders the gateway's tokens file. JSON strings and arrays are valid TOML.
pub(crate) fn tokens_file(clients: &[Issued]) -> String {
    let mut lines = vec!["# Generated from spec.api.clients.".to_owned()];
    for client @ Issued { sha256, retiring, .. } in clients {
        let spec = client.granted();
        lines.push(format!("[[token]]\nname = {}\nsha256 = \"{sha256}\"", json!(spec.name)));
        lines.push(format!("roles = {}", json!(spec.roles)));
        lines.extend(spec.topics.as_ref().map(|topics| format!("topics = {}", json!(topics))));
        if let Some(prefixes) = &spec.topic_prefixes {
            lines.push(format!("topic_prefixes = {}", json!(prefixes)));
        }
        if let Some(time) = &spec.expires_at {
            lines.push(format!("expires_at = {}", json!(time)));
        }
        if !retiring.is_empty() {
            lines.push(format!("previous_sha256 = {}", json!(retiring)));
        }
    }
    lines.join("\n")
}

/// Returns the clients in a form that gateways without support for `expires_at` can load.
///
/// Those would reject a file with that field, and with it every revocation. So the field is
/// dropped, and expired clients are left out.
fn without_expiry(clients: &[Issued], now: Timestamp) -> Vec<Issued> {
    let unless_expired = |client: &Issued| {
        let mut spec = client.granted().clone();
        let has_expired = spec.expires_at.take().is_some_and(|time| time.0 <= now);
        (!has_expired).then(|| Issued { spec, narrowed: None, ..client.clone() })
    };
    clients.iter().filter_map(unless_expired).collect()
}

/// Returns the seed from which all tokens are derived, and creates or rebuilds its Secret.
fn seed(secrets: &mut Secrets<'_>, cluster: &Cluster) -> Result<Vec<u8>> {
    let name = seed_secret(&cluster.names.cluster);
    let stored = secrets.get_or_copy(&name)?;
    let seed = if stored.is_some() { text(stored, SEED_KEY) } else { secrets.random(&name) };
    ensure!(seed.len() >= 64, "Secret {name} has no seed; delete it, and it is created again");
    // A client list without a seed shows that there was a seed before, and that it is lost.
    if stored.is_none() && secrets.get(&list_secret(&cluster.names.cluster))?.is_some() {
        secrets.announce_loss(&name, "all tokens rotate; the old ones work during their overlap");
    }

    secrets.put(&name, &[(SEED_KEY, &seed)])?;
    secrets.update_copy(&name);
    Ok(seed.into())
}

/// Returns the stored client list. If it is lost, the tokens in the clients' Secrets stand in for
/// it, so that they retire with an overlap.
fn stored_list(secrets: &mut Secrets<'_>, cluster: &Cluster) -> Result<ClientList> {
    let name = list_secret(&cluster.names.cluster);
    if let Some(stored) = secrets.get_or_copy(&name)? {
        let list = ClientList::decode(&text(Some(stored), LIST_KEY));
        let list = list.with_context(|| format!("Secret {name}"))?;
        secrets.update_copy(&name);
        return Ok(list);
    }

    let mut list = ClientList::default();
    for spec in cluster.clients() {
        let name = ApiClient::secret_name(&cluster.names.cluster, &spec.name);
        let secret = secrets.get(&name)?.filter(|secret| secrets.owns(secret));
        let token = text(secret, "token");
        if !token.is_empty() {
            list.clients.push(Issued {
                spec: spec.clone(),
                narrowed: None,
                // The old nonce is lost. With this new one `advance` derives another token, and
                // lets the one with the hash below retire.
                nonce: secrets.random(&name),
                sha256: hex::encode(digest(&SHA256, token.as_bytes())),
                retiring: Vec::new(),
                published_at: None,
            });
        }
    }

    if !list.clients.is_empty() {
        secrets.announce_loss(&name, "all tokens rotate; the old ones work during their overlap");
    }
    Ok(list)
}

/// Writes the clients' Secrets. One that fails does not hold up the others.
fn publish<'a>(
    secrets: &mut Secrets<'_>,
    cluster: &Cluster,
    clients: impl Iterator<Item = &'a mut Issued>,
    seed: &[u8],
    now: i64,
) -> Result<()> {
    let names = &cluster.names;
    let (scheme, ca) = match cluster.spec.api.as_ref().and_then(|api| api.tls.as_ref()) {
        Some(tls) => ("https", text(secrets.get(&tls.secret(&names.cluster))?, "ca.crt")),
        None => ("http", String::new()),
    };
    let url = format!("{scheme}://{}.{}.svc:{}", names.api(), names.namespace, api_port(cluster));

    let mut result = Ok(());
    for client in clients {
        let name = ApiClient::secret_name(&names.cluster, &client.spec.name);
        let token = client.token(seed);
        let data = [("token", token.as_str()), ("url", &url), ("ca.crt", &ca)];
        let written = secrets.put(&name, &data);
        if written.is_ok() && !client.retiring.is_empty() {
            client.published_at.get_or_insert(now);
        }
        result = result.and(written);
    }
    result
}

/// Plans the client list and the clients' Secrets.
pub(super) fn plan(planner: &mut Planner<'_>) -> Result<()> {
    let Planner { cluster, snapshot, secrets, plan, .. } = planner;
    if !cluster.has_client_list() {
        return Ok(());
    }

    let gateways = &snapshot.gateways;
    let now = snapshot.now;
    let api = cluster.spec.api.as_ref();
    let name = list_secret(&cluster.names.cluster);
    let declared = api.and_then(|api| api.clients.as_ref());
    let seed = seed(secrets, cluster)?;
    // `live` is the list's Secret as it is stored. `before` is the list in it, or a substitute if
    // the Secret is lost.
    let live = secrets.get_owned(&name)?;
    let before = stored_list(secrets, cluster)?;

    // While a gateway lacks a rule that a grant depends on, the client is `narrowed` to the grants
    // that are permitted without it.
    let missing = MissingRules::new(api, &gateways.protections);
    let mut waiting = Vec::new();
    let clients = declared.into_iter().flatten().map(|spec| {
        let before = before.clients.iter().find(|issued| issued.spec.name == spec.name);
        let nonce = secrets.random(&format!("nonce of {}", spec.name));
        let permitted = missing.permitted(spec, before.map(Issued::granted));
        let narrowed = (permitted != *spec).then_some(permitted);
        waiting.extend(narrowed.as_ref().map(|client| client.name.clone()));
        Issued { narrowed, ..advance(spec, before, &seed, now.as_second(), nonce) }
    });
    let mut list = ClientList {
        revision: before.revision,
        clients: clients.collect(),
        requires_tokens: api.is_some_and(|api| !api.admits_anonymous()),
        digest_topics: cluster.spec.digest_topics(),
        ..ClientList::default()
    };

    // Only a failure to read returns early. Other errors collect in `result`, which is returned
    // after the list is written, so that they delay no revocation.
    let mut sources = Vec::new();
    let mut hashes = Vec::new();
    let mut result = Ok(());
    // `spec.api.tokens` names a tokens file that the user maintains. The list carries a copy of it
    // into the backups.
    if let Some(tokens) = api.and_then(|api| api.tokens.as_ref()) {
        let secret = &tokens.secret_name;
        let key = &tokens.key;
        list.tokens_file =
            secrets.get(secret)?.and_then(|secret| secret.data.as_ref()?.get(key).cloned());
        sources.push(format!("Secret {secret}"));
        let hash = list.tokens_file.as_ref().map(|file| Hash::of_bytes(&file.0).to_string());
        result = hash.map(|hash| hashes.push(hash)).with_context(|| {
            format!("create Secret {secret} with {key}; running gateways keep their last tokens")
        });
        // If the Secret is gone, the list keeps the last tokens too, for a restore.
        list.tokens_file = list.tokens_file.or_else(|| before.tokens_file.clone());
    }

    // The list also carries the encrypted spec and the objects that it names, for a restore.
    if cluster.spec.backup.is_some() {
        let collected = stored_settings::collect(cluster, snapshot, &before, &seed)?;
        list.settings = Some(collected.encrypted);
        result = result.and(collected.problem.map_or(Ok(()), Err));
    }

    // A gateway of 0.9 never starts with a file that has `expires_at`, so it could not report that
    // it lacks support. While no gateway reports, a stored file without that field is therefore
    // kept.
    let unexpired = without_expiry(&list.clients, now);
    let is_unchanged = !gateways.is_reported() && tokens_file(&unexpired) == text(live, TOKENS_KEY);
    let loadable = if gateways.lacks_expiry() || is_unchanged { &unexpired } else { &list.clients };

    let file = tokens_file(loadable);
    if declared.is_some() {
        let hash = Hash::of_bytes(file.as_bytes()).to_string();
        if gateways.have_loaded(&hash) {
            // A client that is narrowed to no topic gets no Secret yet. Most log shippers (agents
            // that forward logs) drop a batch that gets 403, so they had better wait for their
            // token.
            let usable = list
                .clients
                .iter_mut()
                .filter(|client| !client.narrowed.as_ref().is_some_and(has_no_topic));
            result = result.and(publish(secrets, cluster, usable, &seed, now.as_second()));
        }
        sources.push("spec.api.clients".to_owned());
        hashes.push(hash);
    }

    // The Secrets of clients that have left the spec are deleted.
    for Issued { spec, .. } in &before.clients {
        if list.clients.iter().all(|kept| kept.spec.name != spec.name) {
            let name = ApiClient::secret_name(&cluster.names.cluster, &spec.name);
            result = result.and(secrets.delete(&name));
        }
    }

    // The revision is the time of the last change, and grows even if the clock does not.
    if list.encode(&seed) != text(live, LIST_KEY) {
        list.revision = now.as_millisecond().max(before.revision.saturating_add(1));
    }
    secrets.put(&name, &[(LIST_KEY, &list.encode(&seed)), (TOKENS_KEY, &file)])?;
    let waiting = missing.explain(&waiting);
    plan.assessment.token_files = TokenFiles { sources: sources.join(" and "), hashes, waiting };
    result
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn advance(spec: &ApiClient, before: Option<&Issued>, seed: &[u8], now: i64) -> Issued {
        super::advance(spec, before, seed, now, Hash(rand::random()).to_string())
    }

    fn spec(generation: i32) -> ApiClient {
        let spec = json!({ "name": "shipper", "roles": ["submit"], "tokenGeneration": generation });
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn old_token_expires_only_an_overlap_after_the_new_one_is_published() {
        let first = advance(&spec(1), None, b"seed", 0);
        assert_eq!(advance(&spec(1), Some(&first), b"seed", 9), first);

        let second = advance(&spec(2), Some(&first), b"seed", 10);
        let mut third = advance(&spec(3), Some(&second), b"seed", 1_000_000);
        assert_eq!(third.retiring, [first.sha256, second.sha256]);

        third.published_at = Some(2_000_000);
        assert_eq!(advance(&spec(3), Some(&third), b"seed", 2_003_599), third);
        let settled = advance(&spec(3), Some(&third), b"seed", 2_003_600);
        assert_eq!((settled.retiring.len(), settled.sha256), (0, third.sha256));
    }

    #[test]
    fn overlap_of_zero_revokes_all_earlier_tokens_before_the_new_one_is_published() {
        let first = advance(&spec(1), None, b"seed", 0);
        let second = advance(&spec(2), Some(&first), b"seed", 1);
        let after_leak = ApiClient { overlap_seconds: Some(0), ..spec(3) };

        let file = tokens_file(&[advance(&after_leak, Some(&second), b"seed", 2)]);
        assert!(!file.contains(&first.sha256) && !file.contains(&second.sha256), "{file}");
    }

    #[test]
    fn expiry_reaches_the_tokens_file_and_a_later_one_keeps_the_token() {
        let until = |time: &str| ApiClient {
            expires_at: serde_json::from_value(json!(time)).unwrap(),
            ..spec(1)
        };
        let first = advance(&until("2027-03-01T01:00:00+01:00"), None, b"seed", 0);
        let file = tokens_file(std::slice::from_ref(&first));
        assert!(file.ends_with(r#"expires_at = "2027-03-01T00:00:00Z""#), "{file}");

        let extended = advance(&until("2027-04-01T00:00:00Z"), Some(&first), b"seed", 1);
        assert_eq!(extended.sha256, first.sha256);

        let now = "2027-03-15T00:00:00Z".parse().unwrap();
        let file = tokens_file(&without_expiry(&[first, extended], now));
        assert_eq!((file.matches("[[token]]").count(), file.contains("expires_at")), (1, false));
    }

    #[test]
    fn tokens_file_has_the_topic_prefixes_of_a_client() {
        let spec = json!({ "name": "a", "roles": ["read"], "topics": [], "topicPrefixes": ["t-"] });
        let client = advance(&serde_json::from_value(spec).unwrap(), None, b"seed", 0);
        let file = tokens_file(&[client]);
        assert!(file.ends_with(r#"topic_prefixes = ["t-"]"#), "{file}");
    }

    #[test]
    fn client_that_is_added_again_gets_a_new_token_and_the_gateway_only_its_hash() {
        let [old, new] = [(); 2].map(|()| advance(&spec(1), None, b"seed", 0));
        assert_ne!(old.token(b"seed"), new.token(b"seed"));
        let file = tokens_file(std::slice::from_ref(&new));
        assert!(file.contains(&new.sha256) && !file.contains(&new.token(b"seed")));
    }
}
