//! Reads the safeguards of a retained chain, before a new CretoCluster adopts it.
//!
//! Safeguards are the settings that protect a ledger. They are recorded in an annotation on the
//! ConfigMap of the genesis (the document that starts the chain), so they outlive the CretoCluster.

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
        None => {
            Ok(Some(Safeguards { accepts_writes: true, is_unrecorded: true, ..Default::default() }))
        }
    }
}
