//! Signs with the admin key, which authorizes a chain's genesis and every change of its validators.
//!
//! The chain is the ledger, its validators are the nodes that vote, and its genesis is the document
//! that starts it. A `policy` lists a chain's admin keys, and each signature is returned with the
//! position of its key in that list. The keys are ML-DSA-87, a post-quantum signature scheme.
//!
//! The apply stage signs with the seed (the secret bytes of the key) from a Secret, or calls the
//! external signer that `spec.keys.admin` names. That is an HTTP service that holds the key.
//!
//! The admin key is replaced in three steps:
//!
//! 1. The user configures the next key in `spec.keys.admin`, and names the holder of the chain's
//!    current key in `replaces` (a Secret) or `replacesSigner`. The code calls that key the former
//!    one.
//! 2. The next key signs its consent, through `sign`.
//! 3. The former key signs the change itself, through `sign_as_former`.
//!
//! Invariant: a signer's signature is used only if it verifies, and nothing else in the body of a
//! signer's response gets into a log or a status.

use super::{StepError, api_error};
use crate::{
    cluster::{
        identity::fault,
        observe::{Observation, read_key},
        view::AdminKey,
    },
    failure::Failure,
    spec::{Cluster, key_of},
};
use cretoai_client::{Credentials, Options, Proxies, Server};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_crds::AdminSigner;
use cretoai_types::{AdminPolicy, AdminSignatures, PublicKey, Signature, Verifier};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, Client};
use std::time::Duration;

/// How long a signer may take. A reconfiguration, the signed change of the validators or admins, is
/// valid for three times as long.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a response. An error response may be longer than a signature.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Key of the bearer token in its Secret. No other Secret has it, so nobody can have the operator
/// send a Secret that was made for something else.
const TOKEN_KEY: &str = "CRETO_SIGNER_TOKEN";
/// Key of the certificate authority in its ConfigMap.
const AUTHORITY_KEY: &str = "ca.crt";

/// Why a signer gave no signature.
#[derive(Debug, thiserror::Error)]
pub enum SignerError {
    /// Its token or its certificate authority cannot be read.
    #[error("{0}")]
    Credentials(Failure),
    /// There was no response, or it exceeded the size limit.
    #[error(transparent)]
    NoResponse(#[from] cretoai_client::Error),
    /// The signer responded with an HTTP error status.
    #[error("it responded with {0}; see its log")]
    Refused(String),
    /// The response does not have the length of a signature.
    #[error(
        "its response has {0} bytes, and an ML-DSA-87 signature has {size}",
        size = Signature::SIZE
    )]
    Length(usize),
    /// The signature is of another key, or of another message.
    #[error(
        "its signature does not verify with its publicKey in spec.keys.admin; it has another key, \
        or signs something else than the bytes that it gets"
    )]
    Wrong,
}

/// Signs a message with the admin key. Returns no signature if `policy` does not include that key.
pub(super) async fn sign(
    client: &Client,
    observation: &Observation,
    policy: &AdminPolicy,
    message: &[u8],
) -> Result<AdminSignatures, StepError> {
    let cluster = &observation.view.cluster;
    let (Some(signer), Some(key)) = (cluster.spec.keys.signer(), &cluster.signer_key) else {
        // There is no external signer, so the observe stage has read the key from its Secret.
        let admin = observation.admin.as_ref().ok_or(StepError::AdminKeyChanged)?;
        return Ok(policy.sign(message, &[admin]));
    };

    let signatures = signed_by(client, cluster, signer, key, policy, message).await;
    signatures.map_err(|source| StepError::Signer { url: signer.url.clone(), source })
}

/// Has an external signer sign a message. Returns no signature if `policy` does not include its
/// key.
async fn signed_by(
    client: &Client,
    cluster: &Cluster,
    signer: &AdminSigner,
    key: &PublicKey,
    policy: &AdminPolicy,
    message: &[u8],
) -> Result<AdminSignatures, SignerError> {
    let Some((position, _)) = (0..).zip(&policy.keys).find(|(_, admin)| *admin == key) else {
        return Ok(Vec::new());
    };
    let signature =
        request_signature(client, &cluster.names.namespace, signer, key, message).await?;
    Ok(vec![(position, signature)])
}

/// Signs a message with the chain's current admin key, which the key in the spec is to replace.
pub(super) async fn sign_as_former(
    client: &Client,
    cluster: &Cluster,
    policy: &AdminPolicy,
    message: &[u8],
) -> Result<AdminSignatures, StepError> {
    let (key, seed) = former_admin(client, cluster, policy).await?;
    if let Some(seed) = seed {
        return Ok(policy.sign(message, &[&seed]));
    }

    let signer = cluster.spec.keys.admin.as_ref().and_then(|admin| admin.replaces_signer.as_ref());
    let signer = signer.ok_or(StepError::AdminKeyChanged)?;
    let signatures = signed_by(client, cluster, signer, &key, policy, message).await;
    signatures
        .map_err(|source| former_admin_error(&former_signer(signer), policy, source.to_string()))
}

/// Names the external holder of the former key, for an error message.
fn former_signer(signer: &AdminSigner) -> String {
    format!("the signer {}, which spec.keys.admin.replacesSigner names", signer.url)
}

/// Returns the error for a holder of the current admin key that does not sign for the next one.
fn former_admin_error(holder: &str, policy: &AdminPolicy, reason: String) -> StepError {
    let needed: Vec<_> = policy.keys.iter().map(|key| key.fingerprint().to_string()).collect();
    StepError::FormerAdmin { holder: holder.to_owned(), needed: needed.join(", "), reason }
}

/// Returns the chain's current admin key, which the key in the spec is to replace. Also returns its
/// secret key, unless an external signer holds that.
pub(super) async fn former_admin(
    client: &Client,
    cluster: &Cluster,
    policy: &AdminPolicy,
) -> Result<(PublicKey, Option<SecretKey>), StepError> {
    let admin = cluster.spec.keys.admin.as_ref().ok_or(StepError::AdminKeyChanged)?;
    if let Some(signer) = &admin.replaces_signer {
        let key = key_of(signer).filter(|key| policy.holds(key));
        let wrong_key = || {
            former_admin_error(&former_signer(signer), policy, "its publicKey is another".into())
        };
        return Ok((key.ok_or_else(wrong_key)?, None));
    }

    let name = admin.replaces.as_ref().ok_or(StepError::AdminKeyChanged)?;
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &cluster.names.namespace);
    let read = secrets.get_opt(name).await;
    let secret = read.map_err(api_error(format!("reading Secret {name}")))?;
    let (found, key) = read_key(secret.as_ref(), &cluster.uid);

    let present = key.filter(|key| policy.holds(key.public_key()));
    let present = present.ok_or_else(|| {
        let reason = match &found {
            AdminKey::Present { key, .. } => format!("it has {}", key.fingerprint()),
            other => fault(other).unwrap_or_default().to_owned(),
        };
        former_admin_error(
            &format!("Secret {name}, which spec.keys.admin.replaces names"),
            policy,
            reason,
        )
    })?;
    Ok((present.public_key().clone(), Some(present)))
}

/// Posts `message` to the signer, and verifies the signature in its response.
async fn request_signature(
    client: &Client,
    namespace: &str,
    signer: &AdminSigner,
    key: &PublicKey,
    message: &[u8],
) -> Result<Signature, SignerError> {
    let credentials = credentials(client, namespace, signer).await?;

    let (scheme, location) = signer.url.split_once("://").unwrap_or_default();
    let (authority, path) = location.split_once('/').unwrap_or((location, ""));
    let options = Options::new(credentials).proxies(Proxies::from_env());
    let server = Server::with_options(&format!("{scheme}://{authority}"), &options)?;

    let response = server
        .post(&format!("/{path}"), message.to_vec(), MAX_RESPONSE_BYTES, SIGNER_TIMEOUT)
        .await?;
    if !response.status.is_success() {
        return Err(SignerError::Refused(response.status.to_string()));
    }

    let signature = Signature::from_slice(&response.body);
    let signature = signature.ok_or(SignerError::Length(response.body.len()))?;
    if MlDsa87.verify(key, message, &signature) { Ok(signature) } else { Err(SignerError::Wrong) }
}

/// Reads the signer's credentials. They are not cached, so that a new token takes effect at once.
async fn credentials(
    client: &Client,
    namespace: &str,
    signer: &AdminSigner,
) -> Result<Credentials, SignerError> {
    let read_error = |error: kube::Error| SignerError::Credentials(Failure::of_request(&error));
    let mut credentials = Credentials::default();

    if let Some(name) = &signer.token_secret {
        let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
        let data = secrets.get(name).await.map_err(read_error)?.data;
        let token = data.and_then(|mut data| String::from_utf8(data.remove(TOKEN_KEY)?.0).ok());
        let missing = || {
            SignerError::Credentials(format!("Secret {name} has no text under {TOKEN_KEY}").into())
        };
        credentials.token = Some(token.ok_or_else(missing)?);
    }

    if let Some(name) = &signer.ca_config_map {
        let config_maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
        let data = config_maps.get(name).await.map_err(read_error)?.data;
        let authority = data.and_then(|mut data| data.remove(AUTHORITY_KEY));
        let missing =
            || SignerError::Credentials(format!("ConfigMap {name} has no {AUTHORITY_KEY}").into());
        credentials.authorities = Some(authority.ok_or_else(missing)?.into_bytes());
    }
    Ok(credentials)
}
