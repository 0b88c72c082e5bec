//! Remembers each backup key, so that replacing one in its Secret strands no history.

use super::{Planner, secrets::SecretWrite};
use crate::{
    cluster::snapshot::text,
    resources::backup::environment::{KEY, OLD_KEYS},
};
use anyhow::Result;
use cretoai_control::archiver::backup_key_id;
use cretoai_crds::recovery_file::ANNOTATION;
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::json;

fn parse(text: &str) -> impl Iterator<Item = Hash> {
    text.split(|letter: char| !letter.is_ascii_hexdigit()).filter_map(|key| key.parse().ok())
}

/// Generates a backup key if the spec asks for that, and adds all keys in use to the ring.
pub(super) fn plan(Planner { cluster, secrets, plan, .. }: &mut Planner<'_>) -> Result<()> {
    let (name, sources) = (cluster.names.key_ring(), cluster.encryption_secrets());
    let Some(own) = sources.first() else { return Ok(()) };
    if cluster.generates_backup_key()
        && !cluster.awaits_destination()
        && secrets.get(own)?.is_none()
    {
        secrets.put(own, &[(KEY, &secrets.random(own))])?;
    }
    let mut ring: Vec<Hash> = parse(&text(secrets.get_or_copy(&name)?, OLD_KEYS)).collect();
    for source in &sources {
        let secret = secrets.get(source)?;
        for key in parse(&[OLD_KEYS, KEY].map(|key| text(secret, key)).join("\n")) {
            if !ring.contains(&key) {
                ring.push(key);
            }
        }
    }
    if !ring.is_empty() {
        let lines: Vec<String> = ring.iter().map(Hash::to_string).collect();
        secrets.put(&name, &[(OLD_KEYS, &lines.join("\n"))])?;
        secrets.update_copy(&name);
        // The ring outlives the CretoCluster, so the next one learns here that its keys are saved.
        if let Some(saved) = cluster.recovery_file.as_ref().map(|saved| json!(saved).to_string())
            && secrets
                .get(&name)?
                .is_some_and(|ring| ring.annotations().get(ANNOTATION) != Some(&saved))
        {
            let mut patch = Secret::default();
            patch.annotations_mut().insert(ANNOTATION.into(), saved);
            drop(secrets.write(&name, SecretWrite::Put(patch)));
        }
    }
    if cluster.spec.backup.iter().any(|backup| backup.destination.encryption_secret.is_some()) {
        plan.assessment.key_ids =
            ring.iter().map(|key| format!("{:016x}", backup_key_id(&key.0))).collect();
    }
    Ok(())
}
