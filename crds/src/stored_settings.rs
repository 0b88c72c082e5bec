//! The settings that the bucket keeps, so that a restore brings back the current ones.
//!
//! The settings travel to the backup bucket inside the [client list](crate::client_list), the
//! operator's record of who may call the API. So no revision of that list has a client without the
//! rules of its topics, such as the rule that a topic stores only hashes of its events.
//!
//! The bucket is encrypted with the backup key. But the archiver and the history readers, the pods
//! that write and read records there, have that key, and must not read the Secrets. So the settings
//! are encrypted once more, with a key from the cluster's seed. That is a random secret which only
//! the operator has, and the recovery file that a person keeps for a restore.
//!
//! The cipher is AES-256-GCM-SIV with a fixed nonce. Equal settings thus give equal bytes, and the
//! list gets a new revision only if something has changed. That is also all that the fixed nonce
//! reveals.

use crate::CretoClusterSpec;
use anyhow::{Context, Result, anyhow};
use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use k8s_openapi::{
    ByteString,
    api::core::v1::{ConfigMap, Secret},
};
use serde::{Deserialize, Serialize};

/// A spec, and the objects that it names. It has none of those that give access to the bucket.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredSettings {
    /// The [portable](crate::safeguards::Resolved::portable) spec, which means the same in a new
    /// CretoCluster, without one-time requests such as `spec.bootstrap`.
    pub spec: CretoClusterSpec,
    /// The Secrets.
    pub secrets: Vec<Secret>,
    /// The ConfigMaps.
    pub config_maps: Vec<ConfigMap>,
}

fn key(seed: &[u8]) -> Result<LessSafeKey> {
    let key = blake3::derive_key("cretoai.io 2027 the stored settings", seed);
    let key = UnboundKey::new(&AES_256_GCM_SIV, &key).map_err(|_| anyhow!("AES refuses a key"))?;
    Ok(LessSafeKey::new(key))
}

/// Returns the fixed nonce. Unlike GCM, GCM-SIV stays secure when a nonce is repeated.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

impl StoredSettings {
    /// Encrypts the settings with a key from `seed`.
    ///
    /// # Errors
    /// If the cipher fails.
    pub fn encrypt(&self, seed: &[u8]) -> Result<ByteString> {
        let mut bytes = serde_json::to_vec(self)?;
        let sealed = key(seed)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes);
        sealed.map_err(|_| anyhow!("the settings cannot be encrypted"))?;
        Ok(ByteString(bytes))
    }

    /// Decrypts what [`Self::encrypt`] has returned.
    ///
    /// # Errors
    /// If the bytes were altered, or encrypted with another seed.
    pub fn decrypt(encrypted: &ByteString, seed: &[u8]) -> Result<Self> {
        let mut bytes = encrypted.0.clone();
        let json = key(seed)?
            .open_in_place(nonce(), Aad::empty(), &mut bytes)
            .map_err(|_| anyhow!("the stored settings were altered, or have another seed"))?;
        serde_json::from_slice(json).context("the stored settings are malformed")
    }
}
