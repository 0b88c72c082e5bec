//! Applies one step of a restore, which precedes the bootstrap of a chain that starts from a
//! backup.
//!
//! The chain is the ledger that the nodes (the StatefulSet's pods) replicate, and the bootstrap
//! creates it. Before that, a Job writes the backup into the nodes' volumes. The plan emits these
//! steps over several reconciles:
//!
//! 1. `CreateKey` stores a key for the Job in a Secret.
//! 2. `Authorize` tells each node to accept the old chain `chain_id` from the holder of that key,
//!    whose fingerprint is `writer`. The operator authenticates with its own control key.
//! 3. `CreateJob` starts the Job.
//! 4. `StopSidecars` suspends a Job whose work has ended, but which sidecars keep active.
//!    `DeleteJob` removes a Job.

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
                // `key` is the fingerprint of the key that the node has to prove.
                let archive = connector.archive(control.clone(), node.address, Some(*key));
                let opened = archive.open_restore(writer, chain_id).await;
                opened.map_err(|source| RestoreWait::Node { pod: node.pod.clone(), source })?;
            }
        }
        RestoreStep::CreateJob(job) => {
            api::create(client, &*job).await?;
        }
        // A failure of this step is only logged, because the Job's result does not depend on it.
        RestoreStep::StopSidecars(job) => api::stop_sidecars(client, &names.namespace, &job).await,
        RestoreStep::DeleteJob(job) => api::delete_job(client, &names.namespace, &job).await?,
    }
    Ok(())
}
