//! Collects the settings that a restore needs: the spec, and the Secrets and ConfigMaps that it
//! names.
//!
//! They are stored in the client list, the Secret that records the tokens of the ledger's clients,
//! because the backups copy that list to the bucket. They are encrypted with the seed, the random
//! secret from which those tokens are derived. The planner of the list calls this whenever it
//! checks the tokens.

use crate::{
    cluster::snapshot::Snapshot,
    resources::{Key, Kind},
    spec::Cluster,
};
use anyhow::{Result, anyhow};
use cretoai_crds::{
    client_list::ClientList,
    recovery_file::{References, lasting},
    stored_settings::StoredSettings,
};
use k8s_openapi::{ByteString, api::core::v1::ConfigMap};
use kube::{Resource, ResourceExt, api::ObjectMeta};

/// The settings share a Secret of 1 MiB with the clients, and their encoding there adds a third.
const MAX_BYTES: usize = 600 << 10;

/// The encrypted settings for the next revision of the client list.
pub(super) struct EncryptedSettings {
    pub(super) encrypted: ByteString,
    /// Why an object is missing from them, or is not current.
    pub(super) problem: Option<anyhow::Error>,
}

/// Returns the current spec, and the objects that it names.
///
/// An object that is gone or cannot be read keeps the content that the list had `before`. So
/// deleting it does not also destroy its only copy. Nor does it fail the plan of the list, which
/// would delay the revocation of a token.
pub(super) fn collect(
    cluster: &Cluster,
    snapshot: &Snapshot,
    before: &ClientList,
    seed: &[u8],
) -> Result<EncryptedSettings> {
    // The portable spec is the user's spec without defaults, in a form that means the same in
    // another CretoCluster. `lasting` removes one-time requests from it, such as a pause or a
    // restore.
    let spec = lasting(&cluster.portable_spec);
    let references = References::stored(&cluster.names.cluster, &spec);
    let mut settings = StoredSettings { spec, secrets: Vec::new(), config_maps: Vec::new() };
    // After the loss of the seed, the earlier settings cannot be decrypted any more.
    let earlier = before.settings.as_ref().and_then(|old| StoredSettings::decrypt(old, seed).ok());
    // `settings` has no objects yet, so it stands for "nothing was stored".
    let earlier = earlier.unwrap_or_else(|| settings.clone());

    let mut problem = None;
    for name in references.secrets {
        let live = snapshot.secret(&name).map(Option::<&_>::cloned);
        settings.secrets.extend(current(&name, live, &earlier.secrets, &mut problem));
    }
    for name in references.config_maps {
        let live = config_map(snapshot, &name);
        settings.config_maps.extend(current(&name, live, &earlier.config_maps, &mut problem));
    }

    let mut encrypted = settings.encrypt(seed)?;
    if encrypted.0.len() > MAX_BYTES {
        problem = Some(anyhow!(
            "the Secrets and ConfigMaps that the spec names are not in the backups, because they \
             exceed {} KiB together; move unrelated keys out of them",
            MAX_BYTES >> 10
        ));
        settings.secrets.clear();
        settings.config_maps.clear();
        encrypted = settings.encrypt(seed)?;
    }
    Ok(EncryptedSettings { encrypted, problem })
}

fn config_map(snapshot: &Snapshot, name: &str) -> Result<Option<ConfigMap>> {
    let live = snapshot.object(&Key { kind: Kind::ConfigMap, name: name.to_owned() })?;
    Ok(live.cloned().map(serde_json::from_value).transpose()?)
}

/// Returns the `live` object with only its name and labels as metadata, or else the earlier one.
///
/// Other metadata changes without the content. Each change of the list restarts the archiver, the
/// pod that copies it to the bucket. A failure to read is recorded in `problem`.
fn current<K: Resource + Clone>(
    name: &str,
    live: Result<Option<K>>,
    earlier: &[K],
    problem: &mut Option<anyhow::Error>,
) -> Option<K> {
    match live {
        Ok(Some(mut object)) => {
            let labels = object.meta_mut().labels.take();
            *object.meta_mut() =
                ObjectMeta { name: Some(name.into()), labels, ..Default::default() };
            return Some(object);
        }
        Ok(None) => {}
        Err(error) => *problem = Some(error),
    }
    earlier.iter().find(|object| object.name_any() == name).cloned()
}
