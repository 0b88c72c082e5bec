//! Remembers each backup key, so that replacing one in its Secret strands no history.

use crate::{
    cluster::{apply::Notice, validate::Cluster},
    secrets::{Secrets, text},
    version,
};
use anyhow::Result;
use cretoai_control::archiver::backup_key_id;
use cretoai_types::Hash;

/// The variable, and the key of `encryptionSecret`, with the key that encrypts.
pub(super) const KEY: &str = "CRETO_BACKUP_KEY";
/// The variable, and the key of the ring's Secret, with the keys that decrypt.
pub(super) const OLD_KEYS: &str = "CRETO_BACKUP_OLD_KEYS";

const OUTDATED: &str = "the key ring needs a node image of 0.3.0 or later: until then only the \
                        current backup key decrypts, and history is not re-encrypted";

fn parse(text: &str) -> impl Iterator<Item = Hash> {
    text.split(|letter: char| !letter.is_ascii_hexdigit()).filter_map(|key| key.parse().ok())
}

/// Adds the keys in the cluster's encryption Secrets to its ring, after generating one if the spec
/// asks for that. Returns the IDs of the keys that a new Job gets.
pub(crate) async fn update(secrets: &Secrets<'_>, cluster: &Cluster) -> Result<Vec<String>> {
    let spec = &cluster.spec;
    let backup = spec.backup.as_ref().map(|backup| &backup.destination);
    let source = spec.bootstrap.as_ref().and_then(|it| it.recovery.destination.as_ref());
    let names: Vec<_> =
        backup.into_iter().chain(source).flat_map(|it| &it.encryption_secret).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let name = cluster.names.key_ring();
    if let Some(name) = names.first().filter(|_| cluster.generates_backup_key())
        && !cluster.awaits_destination()
        && secrets.get(name).await?.is_none()
    {
        secrets.put(name, None, &[(KEY, &Hash(rand::random()).to_string())]).await?;
    }
    let live = secrets.get_owned(&name).await?;
    let known = secrets.or_copy(&name, live.as_ref()).await?;
    let mut ring: Vec<Hash> = parse(&text(known.as_ref(), OLD_KEYS)).collect();
    for name in names {
        let secret = secrets.get(name).await?;
        for key in parse(&[OLD_KEYS, KEY].map(|key| text(secret.as_ref(), key)).join("\n")) {
            if !ring.contains(&key) {
                ring.push(key);
            }
        }
    }
    if !ring.is_empty() {
        let lines: Vec<String> = ring.iter().map(Hash::to_string).collect();
        secrets.put(&name, live.as_ref(), &[(OLD_KEYS, &lines.join("\n"))]).await?;
        secrets.keep_copy(live.as_ref()).await;
    }
    let ring = ring.iter().filter(|_| backup.is_some_and(|it| it.encryption_secret.is_some()));
    Ok(ring.map(|key| format!("{:016x}", backup_key_id(&key.0))).collect())
}

/// Adds a note to a condition's message if the ring has earlier keys that the node image ignores.
/// Returns an Event unless the status has the note already.
pub(super) fn check_image(
    cluster: &Cluster,
    key_count: usize,
    message: &mut String,
) -> Option<Notice> {
    if key_count < 2 || version::at_least(cluster.status.version.as_ref()?, (0, 3)) {
        return None;
    }
    *message = format!("{message}; {OUTDATED}");
    let is_new = !cluster.status.conditions.iter().any(|it| it.message.contains(OUTDATED));
    is_new.then(|| Notice {
        reason: "WaitingForImage",
        action: "Backup",
        note: OUTDATED.to_owned(),
        warning: true,
        related: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::health::Health;
    use k8s_openapi::jiff::Timestamp;

    #[test]
    fn earlier_keys_warn_once_of_an_old_image() {
        for (version, keys, warns) in [
            (Some("0.2.0"), 2, true),
            (Some("0.2.0, 0.3.0"), 2, true),
            (Some("0.2.0"), 1, false),
            (Some("0.3.0"), 2, false),
            (None, 2, false),
        ] {
            let mut cluster = crate::testing::cluster(serde_json::json!({ "replicas": 4 }));
            cluster.status.version = version.map(str::to_owned);
            let mut message = String::new();
            assert_eq!(check_image(&cluster, keys, &mut message).is_some(), warns, "{version:?}");
            let finding = Some(("True", "BackupVerified", message));
            let health = Health { last: None, finding, deadline: None };
            cluster.status.conditions.extend(health.condition(&[], 1, Timestamp::UNIX_EPOCH));
            assert_eq!(check_image(&cluster, keys, &mut String::new()), None);
        }
    }
}
