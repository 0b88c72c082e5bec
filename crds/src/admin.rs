//! The schema of `spec.keys.admin`: an admin key that the user provides.
//!
//! The admin key signs the genesis (the chain's founding document) and every change of the
//! validators. Without this field, the operator generates the key.
//!
//! The key is either a seed in a Secret (32 bytes from which the key pair is derived), or stays in
//! a signer, an HTTPS endpoint that signs on request. To change the key of a running chain,
//! `secretName` or `signer` names the new key, and `replaces` or `replacesSigner` names the present
//! one, which signs the change.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// An admin key that you provide: the seed in a Secret, or a signer that never shows the key.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.secretName) != has(self.signer)").message(
    "spec.keys.admin needs either secretName, the name of a Secret with the key's seed, or signer"
))]
#[x_kube(validation = Rule::new("!has(self.replaces) || !has(self.replacesSigner)").message(
    "spec.keys.admin takes either replaces or replacesSigner; remove one of them"
))]
pub struct Admin {
    /// Name of a Secret of this namespace whose key "seed" holds the present admin key of a running
    /// chain. The present key signs the change to the new one. Without this field, a running chain
    /// keeps its admin key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub replaces: Option<String>,
    /// Endpoint that signs with the present admin key, instead of `replaces`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces_signer: Option<AdminSigner>,
    /// Name of a Secret of this namespace whose key "seed" holds the 32 bytes from which the key
    /// follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// Endpoint that signs with the key, such as a proxy for a KMS or an HSM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<AdminSigner>,
}

/// An endpoint that signs with the admin key.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AdminSigner {
    /// URL that receives the bytes to sign by POST and responds with the signature, such as
    /// "https://signer.kms.svc/keys/prod".
    #[schemars(length(max = 300))]
    #[x_kube(validation = Rule::new("self.matches('^https://[-A-Za-z0-9.:]+\
        (/[-A-Za-z0-9._~/]*)?$')")
        .message("spec.keys.admin.signer.url is https://, a name or address, and a path, such as \
            https://signer.kms.svc/keys/prod; a token belongs in the Secret tokenSecret"))]
    pub url: String,
    /// Public key that verifies the signatures: the 2592 bytes of an ML-DSA-87 key, in base64.
    #[schemars(length(max = 4096))]
    #[x_kube(validation = Rule::new("self.size() == 3456 && self.matches('^[A-Za-z0-9+/]+$')")
        .message("spec.keys.admin.signer.publicKey has the 3456 characters of an ML-DSA-87 public \
            key in base64; of a key in DER form, encode the last 2592 bytes"))]
    pub public_key: String,
    /// Name of a Secret of this namespace whose key CRETO_SIGNER_TOKEN is sent as the bearer token.
    /// The default is no token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub token_secret: Option<String>,
    /// Name of a ConfigMap of this namespace whose key "ca.crt" holds the CA certificate of the
    /// endpoint. The default is the CAs that the operator's image trusts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_config_map: Option<String>,
}
