//! The control ports of a chain's validators, for other commands that act as its admin.

use crate::{deployment::Deployment, survey::Survey};
use anyhow::Result;
use cretoai_client::Server;
use cretoai_types::{AdminPolicy, Hash};
use std::net::SocketAddr;

/// The validators that respond. They are proved from the genesis.
pub struct ControlPorts {
    /// The chain.
    pub chain_id: Hash,
    /// Its present admins.
    pub admins: AdminPolicy,
    /// The number of equal responses that include one of a correct validator.
    pub confirmations: usize,
    /// The address, the key's fingerprint and a client of each validator.
    pub validators: Vec<(SocketAddr, Hash, Server)>,
}

impl ControlPorts {
    /// Connects to the validators of `deployment`.
    ///
    /// # Errors
    /// The keys cannot be read, or no node of the chain responds.
    pub async fn connect(deployment: &impl Deployment) -> Result<Self> {
        let survey = Survey::poll(deployment, None).await?;
        let validators = survey.validators();
        Ok(Self {
            chain_id: survey.epoch.chain,
            admins: survey.epoch.validators.admins.clone(),
            confirmations: survey.confirmations(),
            validators: validators
                .map(|node| (node.address, node.key.fingerprint(), node.control.clone()))
                .collect(),
        })
    }
}
