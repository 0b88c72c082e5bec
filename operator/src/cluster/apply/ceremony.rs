//! Applies this owner's steps of a ceremony, in which several owners create or change one chain.
//!
//! An owner is a party that runs some of the validators and holds one of the admin keys. Owners
//! exchange files (offers, signatures, reconfigurations) through a ConfigMap with one entry per
//! file.
//!
//! A chain is a replicated ledger, and its validators are the nodes that vote. Its genesis is the
//! document that names the first validators and admin keys. Each owner's operator takes three steps
//! to create it:
//!
//! 1. It publishes its offer. People copy each owner's files into the ConfigMaps of the others.
//! 2. It builds the genesis from all offers, signs it, and publishes the signature.
//! 3. It stores the genesis once enough owners have signed. The module `bootstrap` does that.
//!
//! The module `membership` uses `write` for the files of a reconfiguration, which is a later change
//! of the validators or admins.

use super::{Notice, StepError, api_error, bootstrap::metadata, created_by, merging, sign::sign};
use crate::cluster::{observe::Observation, view::ClusterView};
use cretoai_control::api::encode_base64;
use cretoai_types::{Genesis, Offer, encode};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client, api::Patch};
use serde_json::json;
use std::collections::BTreeMap;

/// Publishes this owner's offer: its validators and its admin key.
pub(super) async fn write_offer(
    client: &Client,
    view: &ClusterView,
    offer: &Offer,
) -> Result<Option<Notice>, StepError> {
    write(client, view, view.cluster.names.offer(), &encode(offer)).await?;
    Ok(None)
}

/// Signs the genesis with this owner's admin key, and publishes the signature for the other owners.
pub(super) async fn sign_genesis(
    client: &Client,
    observation: &Observation,
    genesis: &Genesis,
) -> Result<Option<Notice>, StepError> {
    let signatures = sign(client, observation, &genesis.admins, &genesis.signing_message()).await?;
    let names = &observation.view.cluster.names;
    write(client, &observation.view, names.signature(), &encode(&signatures)).await?;

    Ok(Some(Notice {
        reason: "GenesisSigned",
        action: "Sign",
        note: format!(
            "the admin key signed the genesis of chain {}; the other owners need {} of ConfigMap \
             {}",
            genesis.chain_id(),
            names.signature(),
            names.ceremony()
        ),
        warning: false,
        related: None,
    }))
}

/// Writes one file, and leaves the other files as they are. Creates the ConfigMap if it is missing.
pub(super) async fn write(
    client: &Client,
    view: &ClusterView,
    file: String,
    bytes: &[u8],
) -> Result<(), StepError> {
    let names = &view.cluster.names;
    let name = names.ceremony();
    let text = encode_base64(bytes);
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), &names.namespace);

    let patch = Patch::Merge(json!({ "data": { file.as_str(): text } }));
    let result = match api.patch(&name, &merging(), &patch).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => {
            let config_map = ConfigMap {
                metadata: metadata(view, &name),
                data: Some(BTreeMap::from([(file, text)])),
                ..ConfigMap::default()
            };
            api.create(&created_by(), &config_map).await
        }
        result => result,
    };
    result.map(drop).map_err(api_error(format!("writing ConfigMap {name}")))
}
