//! Applies one step of a restore, which precedes the bootstrap of a chain that starts from a
//! backup.
//!
//! A Job writes the backup into the nodes' volumes. It has a key of its own, which the operator
//! authorizes on each node with the control key.

use crate::{
    api,
    cluster::{
        observe::Observation,
        plan::restore::{RestoreStep, RestoreWait},
        snapshot::RestoreSnapshot,
    },
    nodes::Connector,
};
use kube::{Api, Client};

/// Executes one step. An error is the reason why the bootstrap keeps waiting.
pub(crate) async fn apply(
    client: &Client,
    connector: &dyn Connector,
    observation: &Observation,
    snapshot: &RestoreSnapshot,
    step: RestoreStep,
) -> Result<(), RestoreWait> {
    let names = &observation.view.cluster.names;
    match step {
        RestoreStep::CreateKey(secret) => {
            Api::namespaced(client.clone(), &names.namespace)
                .create(&super::created_by(), &*secret)
                .await?;
        }
        RestoreStep::Authorize { writer, chain_id } => {
            let control = observation
                .control
                .as_ref()
                .ok_or_else(|| RestoreWait::ControlKey(names.control_key()))?;
            for (node, key) in &snapshot.nodes {
                let archive = connector.archive(control.clone(), node.address, Some(*key));
                let opened = archive.open_restore(writer, chain_id).await;
                opened.map_err(|source| RestoreWait::Node { pod: node.pod.clone(), source })?;
            }
        }
        RestoreStep::CreateJob(job) => {
            api::create(client, &*job).await?;
        }
        RestoreStep::StopSidecars(job) => api::stop_sidecars(client, &names.namespace, &job).await,
        RestoreStep::DeleteJob(job) => api::delete_job(client, &names.namespace, &job).await?,
    }
    Ok(())
}
