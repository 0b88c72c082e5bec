//! Remembers each backup key, so that replacing one in its Secret strands no history.

use crate::{
    cluster::validate::Cluster,
    secrets::{Secrets, text},
};
use anyhow::Result;
use cretoai_control::archiver::backup_key_id;
use cretoai_types::Hash;
use kube::Client;

/// The variable, and the key of `encryptionSecret`, with the key that encrypts.
pub(super) const KEY: &str = "CRETO_BACKUP_KEY";
/// The variable, and the key of the ring's Secret, with the keys that decrypt.
pub(super) const OLD_KEYS: &str = "CRETO_BACKUP_OLD_KEYS";

fn parse(text: &str) -> impl Iterator<Item = Hash> {
    text.split(|letter: char| !letter.is_ascii_hexdigit()).filter_map(|key| key.parse().ok())
}

/// Adds the keys in the cluster's encryption Secrets to its ring, after generating one if the spec
/// asks for that. Returns the IDs of the keys that a new Job gets.
pub(crate) async fn update(client: &Client, cluster: &Cluster) -> Result<Vec<String>> {
    let spec = &cluster.spec;
    let backup = spec.backup.as_ref().map(|backup| &backup.destination);
    let source = spec.bootstrap.as_ref().and_then(|it| it.recovery.destination.as_ref());
    let names: Vec<_> =
        backup.into_iter().chain(source).flat_map(|it| &it.encryption_secret).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let (secrets, name) = (Secrets::new(client, cluster), cluster.names.key_ring());
    if let Some(name) = names.first().filter(|_| cluster.generates_backup_key())
        && secrets.get(name).await?.is_none()
    {
        secrets.put(name, None, &[(KEY, &Hash(rand::random()).to_string())]).await?;
    }
    let live = secrets.get_owned(&name).await?;
    let mut ring: Vec<Hash> = parse(&text(live.as_ref(), OLD_KEYS)).collect();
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
    }
    let ring = ring.iter().filter(|_| backup.is_some_and(|it| it.encryption_secret.is_some()));
    Ok(ring.map(|key| format!("{:016x}", backup_key_id(&key.0))).collect())
}
