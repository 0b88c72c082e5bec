//! The Secrets that a restore from a recovery file finds in its namespace.
//!
//! They take precedence, so that new bucket credentials work. But a manifest that was applied again
//! after the disaster leaves a new seed, CA and backup key behind, which must not displace the saved
//! ones unnoticed.

use cretoai_bucket::key::OLD_KEYS;
use cretoai_crds::client_list::{ClientList, LIST_KEY, SEED_KEY, list_secret, seed_secret};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use std::collections::BTreeSet;

/// A value of the first Secret with this name.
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
        live.iter().any(|it| it.name_any() == *name)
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

/// The keys of both key rings.
pub(super) fn merged_ring(live: &[Secret], saved: &[Secret], name: &str) -> String {
    let rings = [live, saved].map(|it| String::from_utf8_lossy(value(it, name, OLD_KEYS)));
    let keys: BTreeSet<&str> = rings.iter().flat_map(|ring| ring.split_whitespace()).collect();
    Vec::from_iter(keys).join("\n")
}

/// The live client list if it belongs to the seed in use, and otherwise the saved one.
pub(super) fn client_list(
    live: &[Secret],
    saved: &[Secret],
    cluster: &str,
) -> Result<ClientList, String> {
    let [ours, theirs] =
        [saved, live].map(|it| String::from_utf8_lossy(value(it, &list_secret(cluster), LIST_KEY)));
    ClientList::verify(&theirs, value(&[live, saved].concat(), &seed_secret(cluster), SEED_KEY))
        .or_else(|_| ClientList::decode(&ours))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use k8s_openapi::ByteString;

    /// The seed, list and key ring that the operator generates.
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
        let (saved, live) = (generated("a", 1), generated("b", 2));
        let check = |live| check_unchanged(live, &saved, [("p-api-seed".into(), SEED_KEY.into())]);
        assert!(check(&live).unwrap_err().contains("p-api-seed"));
        assert_eq!((check(&live[1..]), check(&saved)), (Ok(()), Ok(())));
        assert_eq!(client_list(&live[1..], &saved, "p").unwrap().revision, 1);
        assert_eq!(client_list(&generated("a", 3), &saved, "p").unwrap().revision, 3);
        assert_eq!(merged_ring(&live, &saved, "ring"), "a\nb");
    }
}
