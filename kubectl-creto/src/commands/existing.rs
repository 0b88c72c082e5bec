//! Merges the Secrets of a recovery file with those that a restore finds in its namespace.
//!
//! A recovery file is the encrypted copy of a cluster's spec and Secrets. "Saved" means from that
//! file, and "live" means in the namespace. The live Secrets take precedence, so that new bucket
//! credentials work. But a manifest that was applied again after the disaster makes the operator
//! generate a new CA, backup key and seed, which must not displace the saved ones.
//!
//! The client list names the clients that may use the ledger's API. The seed is the secret from
//! which their tokens are derived, and which authenticates that list. The key ring holds the
//! earlier backup keys, which older backups need.

use super::WriteOptions;
use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_bucket::format::key::OLD_KEYS;
use cretoai_crds::{
    CretoCluster,
    client_list::{ClientList, LIST_KEY, SEED_KEY, list_secret, seed_secret},
};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Resource, ResourceExt,
    api::{ObjectMeta, Patch},
    core::NamespaceResourceScope,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use std::{collections::BTreeSet, fmt::Debug, slice::from_ref};

/// Returns true if the operator generated `secret`.
pub(super) fn is_generated(secret: &Secret) -> bool {
    let manager = secret.labels().get("app.kubernetes.io/managed-by");
    manager.is_some_and(|manager| manager == "creto-operator")
}

/// Returns true if the operator generated `secret` for `cluster`, and not for an earlier
/// CretoCluster of that name, as the creation times show. `cluster` is assumed not to run the lost
/// ledger.
pub(super) fn is_regenerated(secret: &Secret, cluster: &CretoCluster) -> bool {
    is_generated(secret) && secret.creation_timestamp() >= cluster.creation_timestamp()
}

/// Creates `object` unless it exists, and sets its UID to that of the live object. Returns the live
/// object if it existed before.
pub(super) async fn create_missing<K>(
    scope: &Scope,
    write_options: WriteOptions,
    object: &mut K,
) -> Result<Option<K>, Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned,
{
    let api = scope.api::<K>();
    let what = format!("{} {}", K::kind(&()), object.name_any());
    // The rest of the saved metadata, such as the UID and the owners, is that of the lost object.
    let ObjectMeta { name, labels, annotations, .. } = object.meta().clone();
    *object.meta_mut() = ObjectMeta { name, labels, annotations, ..ObjectMeta::default() };

    let name = object.name_any();
    let reading = format!("reading {what}");
    let live = match limited(&reading, api.get_opt(&name)).await? {
        Some(live) => live,
        None => {
            match limited(&format!("creating {what}"), api.create(&write_options.post(), object))
                .await
            {
                Err(error) if error.is_conflict() => limited(&reading, api.get(&name)).await?,
                created => {
                    object.meta_mut().uid = created?.uid();
                    return Ok(None);
                }
            }
        }
    };
    object.meta_mut().uid = live.uid();
    Ok(Some(live))
}

/// Creates the `saved` Secrets that are missing. A live one is overwritten only if the operator
/// generated it and it is not among the `kept`. The Secret named `ring` is the key ring, which gets
/// the keys of both versions and so only ever grows.
pub(super) async fn write_secrets(
    scope: &Scope,
    write_options: WriteOptions,
    saved: &mut [Secret],
    (kept, ring): (&[Secret], &str),
) -> Result<(), Error> {
    for secret in saved {
        let Some(live) = create_missing(scope, write_options, secret).await? else { continue };
        let name = live.name_any();
        let is_kept = !is_generated(&live) || kept.iter().any(|kept| kept.name_any() == name);
        let mut data = if is_kept { live.data.clone() } else { secret.data.clone() };

        if name == ring {
            let own = value(from_ref(&live), ring, OLD_KEYS).to_vec();
            let merged = merged_ring(from_ref(&live), from_ref(secret), ring).into_bytes();
            // The merge sorts the keys, so it replaces the live ring only if it is longer.
            // Otherwise a new order alone would cause a write.
            let keys = if merged.len() > own.len() { merged } else { own };
            data.get_or_insert_default().insert(OLD_KEYS.into(), ByteString(keys));
        }

        if is_kept {
            eprintln!("Secret {name} exists, and is kept");
        } else {
            // The caller derives the annotation that marks the recovery file as current from
            // `saved`. The ring may have gained the keys of a chain that started empty after the
            // disaster, and those must not make the file look outdated.
            secret.data.clone_from(&data);
        }

        if data != live.data {
            let api = scope.api::<Secret>();
            let patch = Patch::Merge(json!({ "data": data }));
            limited(
                &format!("writing Secret {name}"),
                api.patch(&name, &write_options.patch(), &patch),
            )
            .await?;
        }
    }
    Ok(())
}

/// Returns the value of `key` in the first Secret with this `name`, or nothing if either is
/// missing.
pub(super) fn value<'a>(secrets: &'a [Secret], name: &str, key: &str) -> &'a [u8] {
    let secret = secrets.iter().find(|secret| secret.name_any() == name);
    secret.and_then(|secret| secret.data.as_ref()?.get(key)).map_or(&[], |value| &value.0)
}

/// Fails if a live Secret has another value than the saved one, for a pair of name and key.
pub(super) fn check_unchanged(
    live: &[Secret],
    saved: &[Secret],
    values: impl IntoIterator<Item = (String, String)>,
) -> Result<(), String> {
    let differs = |(name, key): &(String, String)| {
        live.iter().any(|secret| secret.name_any() == *name)
            && value(live, name, key) != value(saved, name, key)
    };
    let names: Vec<_> = values.into_iter().filter(differs).map(|(name, _)| name).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(format!(
        "these Secrets differ from the saved ones, and would change who can connect: {}; delete \
         them if they were created after the disaster, or else pass --keep-secrets",
        names.join(", ")
    ))
}

/// Returns the union of the live and the saved key ring, one key per line.
fn merged_ring(live: &[Secret], saved: &[Secret], name: &str) -> String {
    let rings =
        [live, saved].map(|secrets| String::from_utf8_lossy(value(secrets, name, OLD_KEYS)));
    let keys: BTreeSet<&str> = rings.iter().flat_map(|ring| ring.split_whitespace()).collect();
    Vec::from_iter(keys).join("\n")
}

/// Returns the live client list if the seed in use verifies it, and otherwise the saved one.
pub(super) fn client_list(
    live: &[Secret],
    saved: &[Secret],
    cluster: &str,
) -> Result<ClientList, String> {
    let [saved_list, live_list] = [saved, live]
        .map(|secrets| String::from_utf8_lossy(value(secrets, &list_secret(cluster), LIST_KEY)));
    // `value` takes the first match, so a live seed takes precedence over the saved one.
    let secrets = [live, saved].concat();
    let seed = value(&secrets, &seed_secret(cluster), SEED_KEY);

    ClientList::verify(&live_list, seed)
        .or_else(|_| ClientList::decode(&saved_list))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// Returns the seed, client list and key ring as the operator generates them.
    fn generated(seed: &str, revision: i64) -> [Secret; 3] {
        let list = ClientList { revision, ..ClientList::default() }.encode(seed.as_bytes());
        [
            ("p-api-seed", SEED_KEY, seed),
            ("p-api-clients", LIST_KEY, &list),
            ("ring", OLD_KEYS, seed),
        ]
        .map(|(name, key, value)| {
            let data = Some([(key.into(), ByteString(value.into()))].into());
            let mut secret = Secret { data, ..Secret::default() };
            secret.metadata.name = Some(name.into());
            secret
        })
    }

    #[test]
    fn secrets_generated_after_the_disaster_do_not_displace_the_saved_ones() {
        let saved = generated("a", 1);
        let live = generated("b", 2);
        let check = |live| check_unchanged(live, &saved, [("p-api-seed".into(), SEED_KEY.into())]);

        assert!(check(&live).unwrap_err().contains("p-api-seed"));
        assert_eq!((check(&live[1..]), check(&saved)), (Ok(()), Ok(())));
        assert_eq!(client_list(&live[1..], &saved, "p").unwrap().revision, 1);
        assert_eq!(client_list(&generated("a", 3), &saved, "p").unwrap().revision, 3);
        assert_eq!(merged_ring(&live, &saved, "ring"), "a\nb");
    }
}
