//! The list of API clients that a cluster's gateway (its HTTP API) admits. The operator stores it
//! in a Secret, and backups carry it.
//!
//! The seed is a random secret that the operator generates for each cluster. A client's token is
//! derived from the seed and a random nonce. The list thus holds no token. A recovery file, the
//! copy of the keys that a person saves outside of Kubernetes, has the seed. With the list from the
//! bucket, it therefore also restores clients that were added or rotated after it was saved.
//!
//! A token is rotated in three steps:
//!
//! 1. The client gets a new nonce, and the hash of its old token moves to `retiring`.
//! 2. Once all gateways admit the new token, it is published in the client's Secret.
//! 3. After the client's `overlapSeconds`, the old hash is dropped.
//!
//! The list also carries the cluster's [settings](crate::stored_settings).
//!
//! The encoding is a line `REVISION MAC`, and then JSON.

use crate::ApiClient;
use anyhow::{Context, Result, ensure};
use k8s_openapi::ByteString;
use serde::{Deserialize, Serialize};

/// The key of the encoded list in [`list_secret`].
pub const LIST_KEY: &str = "list";
/// The key of the gateway's tokens file in [`list_secret`]. That file has the hashes of the
/// clients' tokens with their access, in the form that gateways load.
pub const TOKENS_KEY: &str = "clients.toml";
/// The key of the seed in [`seed_secret`].
pub const SEED_KEY: &str = "seed";

/// Returns the name of the Secret with the list.
#[must_use]
pub fn list_secret(cluster: &str) -> String {
    format!("{cluster}-api-clients")
}

/// Returns the name of the Secret with the seed. No pod mounts it.
#[must_use]
pub fn seed_secret(cluster: &str) -> String {
    format!("{cluster}-api-seed")
}

/// Everybody whom the gateway admits.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientList {
    /// The time of the last change in Unix milliseconds. It grows even if the clock does not.
    pub revision: i64,
    /// The declared clients.
    pub clients: Vec<Issued>,
    /// The content of the Secret key that `spec.api.tokens` names: a further tokens file, which the
    /// user writes.
    pub tokens_file: Option<ByteString>,
    /// Whether callers without a token are refused, for a restore that cannot decrypt `settings`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requires_tokens: bool,
    /// The topics that store only digests, for a restore that cannot decrypt `settings`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub digest_topics: Vec<String>,
    /// The encrypted [settings](crate::stored_settings::StoredSettings) of a cluster with backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<ByteString>,
}

/// A client and its tokens.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Issued {
    /// The client's entry in the spec.
    pub spec: ApiClient,
    /// The part of that entry which gateways admit, if it is not all of it.
    ///
    /// New access is held back until every gateway pod has the rules that protect it. Otherwise an
    /// old pod could store a new client's events in the clear, in a topic meant for digests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub narrowed: Option<ApiClient>,
    /// The random value from which, with the seed, the current token is derived.
    pub nonce: String,
    /// The SHA-256 of the current token.
    pub sha256: String,
    /// The SHA-256 of earlier tokens that are still valid.
    pub retiring: Vec<String>,
    /// Since when the client's Secret has the current token, in Unix seconds, during a rotation.
    pub published_at: Option<i64>,
}

impl Issued {
    /// Returns the access that gateways give the client now.
    #[must_use]
    pub fn granted(&self) -> &ApiClient {
        self.narrowed.as_ref().unwrap_or(&self.spec)
    }

    /// Derives the current token from the cluster's `seed`.
    #[must_use]
    pub fn token(&self, seed: &[u8]) -> String {
        let key = blake3::derive_key("cretoai.io 2026 the token of a client", seed);
        blake3::keyed_hash(&key, self.nonce.as_bytes()).to_string()
    }
}

/// Returns the MAC of the JSON of a list, which only a holder of `seed` can compute.
fn mac(seed: &[u8], json: &str) -> blake3::Hash {
    blake3::keyed_hash(
        &blake3::derive_key("cretoai.io 2026 the client list", seed),
        json.as_bytes(),
    )
}

impl ClientList {
    /// Encodes the list, with a MAC whose key is derived from `seed`.
    #[must_use]
    pub fn encode(&self, seed: &[u8]) -> String {
        let json = serde_json::json!(self).to_string();
        format!("{} {}\n{json}", self.revision, mac(seed, &json))
    }

    /// Reads a list from a trusted source, without checking its MAC.
    ///
    /// # Errors
    /// If the text is no list.
    pub fn decode(text: &str) -> Result<Self> {
        let (_, json) = text.split_once('\n').unwrap_or_default();
        serde_json::from_str(json).context("the client list is malformed")
    }

    /// Reads a list from an untrusted source, such as a bucket, and checks its MAC.
    ///
    /// # Errors
    /// If it was altered, or written with another seed.
    pub fn verify(text: &str, seed: &[u8]) -> Result<Self> {
        let list = Self::decode(text)?;

        // The MAC covers only the JSON, so the revision in the header must equal the one in there.
        let (header, json) = text.split_once('\n').unwrap_or_default();
        let tag =
            header.strip_prefix(&format!("{} ", list.revision)).and_then(|hex| hex.parse().ok());
        ensure!(tag == Some(mac(seed, json)), "the client list was altered, or has another seed");
        Ok(list)
    }
}
