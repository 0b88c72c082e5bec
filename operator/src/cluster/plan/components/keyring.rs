//! Plans the backup encryption key and the key ring, a Secret that keeps every key ever used, so
//! that replacing the key leaves no backup unreadable. It is one of a reconcile's components.
//!
//! A recovery file is the export of the keys that a person saves outside of the cluster. An
//! annotation on the CretoCluster has digests of what the last one contains.
//!
//! Invariant: a running ledger encrypts with a generated key only once a recovery file has it. A
//! key that replaces a deleted one therefore waits in its Secret as [`NEXT_BACKUP_KEY`].
//!
//! If the operator generates the key, its Secret goes through these stages:
//!
//! 1. While no backup uses a key, the new key is written as `KEY`, the entry that encrypts.
//! 2. If the Secret is deleted later, it is recreated with the key in use, which comes from the
//!    ring, and with a new key as the next one.
//! 3. Once a recovery file has the next key, that becomes `KEY`.
//!
//! `OLD_KEYS` is the entry for keys that only decrypt. The safeguards are the protections in force,
//! and record the id of the key in use. `Secrets::put` plans a write and returns an error until the
//! Secret has the data, so no key is used before it is stored.

use super::{
    Planner,
    secrets::{SecretWrite, Secrets},
};
use crate::{
    cluster::snapshot::text,
    resources::backup::environment::{KEY, OLD_KEYS},
    spec::Cluster,
};
use anyhow::Result;
use cretoai_control::archiver::backup_key_id;
use cretoai_crds::{
    recovery_file::{ANNOTATION, NEXT_BACKUP_KEY, digests, outdated},
    safeguards::BackupEncryption,
};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::json;
use std::slice;

/// Returns the hexadecimal keys in `text`, whatever separates them.
fn parse(text: &str) -> impl Iterator<Item = Hash> {
    text.split(|letter: char| !letter.is_ascii_hexdigit()).filter_map(|key| key.parse().ok())
}

fn key_id(key: &Hash) -> String {
    format!("{:016x}", backup_key_id(&key.0))
}

/// Creates the Secret `name` if it is missing, and puts its next key to use once that is saved.
fn generate(secrets: &mut Secrets<'_>, cluster: &Cluster, name: &str, ring: &[Hash]) -> Result<()> {
    let Some(live) = secrets.get(name)? else {
        let new_key = secrets.random(name);
        let is_in_use = cluster.status.bootstrapped
            && cluster.safeguards.backups == Some(BackupEncryption::Encrypted)
            && cluster.safeguards.backup_key_id.is_some();
        if !is_in_use {
            return secrets.put(name, &[(KEY, &new_key)]);
        }

        // If the key in use is lost too, new pods wait for the next one, and running ones go on.
        let in_use = ring.iter().find(|key| Some(key_id(key)) == cluster.safeguards.backup_key_id);
        let in_use = in_use.map(Hash::to_string);
        let mut data = vec![(NEXT_BACKUP_KEY, new_key.as_str())];
        data.extend(in_use.as_deref().map(|key| (KEY, key)));
        return secrets.put(name, &data);
    };

    let next_key = text(Some(live), NEXT_BACKUP_KEY);
    if !next_key.is_empty() && is_saved(cluster, live) {
        secrets.put(name, &[(KEY, &next_key), (NEXT_BACKUP_KEY, "")])?;
    }
    Ok(())
}

/// Returns true if the last recovery file has the newest key in `secret`.
///
/// It computes the digest that a recovery file would record for the Secret now, and compares it
/// with the saved one. The portable spec is the user's spec as a recovery file stores it, and tells
/// `digests` which Secrets matter.
fn is_saved(cluster: &Cluster, secret: &Secret) -> bool {
    let Some(saved) = &cluster.recovery_file else {
        return false;
    };
    let current =
        digests(&cluster.names.cluster, &cluster.portable_spec, slice::from_ref(secret), &[]);
    !outdated(saved, &current).contains(&format!("Secret {}", secret.name_any()))
}

/// Generates a backup key if the spec asks for that, and adds all keys in use to the ring.
pub(super) fn plan(Planner { cluster, secrets, plan, .. }: &mut Planner<'_>) -> Result<()> {
    let name = cluster.names.key_ring();
    // These are the Secrets with the keys of the backup bucket, and of the one to restore from.
    let sources = cluster.encryption_secrets();
    if sources.is_empty() {
        return Ok(());
    }

    let mut ring: Vec<Hash> = parse(&text(secrets.get_or_copy(&name)?, OLD_KEYS)).collect();
    // No key is generated while the destination (the bucket) may hold a ledger to restore, because
    // a restore brings that ledger's key.
    if let Some(generated) = &cluster.generated_key
        && !cluster.awaits_destination()
    {
        generate(secrets, cluster, generated, &ring)?;
    }
    for source in &sources {
        let secret = secrets.get(source)?;
        for key in parse(&[OLD_KEYS, KEY, NEXT_BACKUP_KEY].map(|key| text(secret, key)).join("\n"))
        {
            if !ring.contains(&key) {
                ring.push(key);
            }
        }
    }

    if !ring.is_empty() {
        let lines: Vec<String> = ring.iter().map(Hash::to_string).collect();
        secrets.put(&name, &[(OLD_KEYS, &lines.join("\n"))])?;
        // The copy is a second Secret, from which `get_or_copy` rebuilds a deleted ring.
        secrets.update_copy(&name);
        // The ring outlives the CretoCluster, so the next one learns here that its keys are saved.
        if let Some(saved) = cluster.recovery_file.as_ref().map(|saved| json!(saved).to_string())
            && secrets
                .get(&name)?
                .is_some_and(|ring| ring.annotations().get(ANNOTATION) != Some(&saved))
        {
            let mut patch = Secret::default();
            patch.annotations_mut().insert(ANNOTATION.into(), saved);
            // The error only says that the write is not done. Nothing below needs the annotation.
            drop(secrets.write(&name, SecretWrite::Put(patch)));
        }
    }

    let destination = cluster.spec.backup.as_ref().map(|backup| &backup.destination);
    if let Some(own) = destination.and_then(|destination| destination.encryption_secret.as_ref()) {
        plan.assessment.key_ids = ring.iter().map(key_id).collect();
        plan.assessment.key_in_use =
            parse(&text(secrets.get(own)?, KEY)).next().as_ref().map(key_id);
    }
    Ok(())
}
