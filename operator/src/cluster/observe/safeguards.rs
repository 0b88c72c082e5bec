//! Reads the safeguards of a retained chain, before a new CretoCluster adopts it.
//!
//! A chain is a cluster's ledger. It is retained if its volumes have outlived a deleted
//! CretoCluster, and a new one of the same name then adopts it.
//!
//! Safeguards are the settings that protect a ledger, such as the encryption of its backups. The
//! new spec is compared with them, so that it cannot drop one by leaving a field out. They are
//! recorded in an annotation on the ConfigMap of the genesis (the document that starts the chain),
//! so they outlive the CretoCluster.

use crate::names::{Names, SAFEGUARDS};
use cretoai_crds::{CretoCluster, safeguards::Safeguards};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client, ResourceExt};

/// Returns the safeguards of the chain that `resource` is about to adopt, if there is one.
///
/// # Errors
/// If the genesis or its annotation cannot be read. Going on could open a protected ledger.
pub async fn retained_safeguards(
    client: &Client,
    resource: &CretoCluster,
) -> Result<Option<Safeguards>, kube::Error> {
    let names = Names::new(resource.namespace().unwrap_or_default(), resource.name_any());
    let config_maps: Api<ConfigMap> = Api::namespaced(client.clone(), &names.namespace);
    let Some(genesis) = config_maps.get_opt(&names.genesis()).await? else {
        return Ok(None);
    };

    // The garbage collector deletes a genesis that an earlier resource still owns.
    let mut owners = genesis.owner_references().iter();
    let is_terminating = genesis.metadata.deletion_timestamp.is_some()
        || owners.any(|owner| Some(&owner.uid) != resource.metadata.uid.as_ref());
    if is_terminating {
        return Ok(None);
    }

    match genesis.annotations().get(SAFEGUARDS) {
        Some(json) => serde_json::from_str(json).map(Some).map_err(kube::Error::SerdeError),
        // The chain has no record of its safeguards. It has run before, so it accepts writes.
        // `is_unrecorded` makes the validation require that the spec states its gateway, tokens,
        // TLS and backup encryption, because a default may not be what the chain's clients expect.
        None => {
            Ok(Some(Safeguards { accepts_writes: true, is_unrecorded: true, ..Default::default() }))
        }
    }
}
