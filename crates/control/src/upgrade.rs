//! Raises the protocol version of a running chain through its validators' control ports.
//!
//! The validators and the version in force come from epoch-change certificates that are verified
//! from the genesis on, never from a node's status.

use crate::{
    api::NodeStatus,
    client::{ControlClient, ControlError},
    keys::{MlDsa87, SecretKey},
};
use cretoai_types::{
    Change, Genesis, Hash, PROTOCOL, PublicKey, Reconfig, SignedReconfig, Validators,
};
use std::{net::SocketAddr, time::Duration};
use tokio::time::{Instant, sleep};

/// The first and the longest delay between two polls of the nodes.
const POLL: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));
/// How long a submitted change may take before the next validator gets it.
const RESUBMIT: Duration = Duration::from_secs(3);
/// How long a signed change is valid, in milliseconds.
const VALID_MS: u64 = 15_000;

/// Why the protocol version was not raised.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// This release does not know the version.
    #[error("protocol version {0} is unknown; this release supports versions 1 to {PROTOCOL}")]
    Unknown(u32),
    /// The control key cannot be used.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// A node belongs to another chain.
    #[error("the node at {0} runs another chain; check the genesis and the addresses")]
    OtherChain(SocketAddr),
    /// The admin key alone cannot sign for the chain.
    #[error("admin key {0} cannot sign for this chain alone; use the chain's current admin key")]
    AdminKey(Hash),
    /// A validator does not support the version.
    #[error("{name} supports protocol versions up to {newest}; upgrade it first")]
    Unsupported {
        /// The validator.
        name: String,
        /// The newest version that it supports.
        newest: u32,
    },
    /// The time ran out.
    #[error("timed out: {0}")]
    Timeout(String),
}

/// The result of [`raise`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raised {
    /// The version in force. It may be higher than the requested one.
    pub protocol: u32,
    /// Whether this call submitted a change.
    pub changed: bool,
}

/// A node that responded.
struct Node {
    address: SocketAddr,
    key: PublicKey,
    status: NodeStatus,
}

/// Raises the chain to at least `protocol`, and waits until its validators run the new epoch.
/// `addresses` must include the control port of every validator, because each has to consent.
///
/// # Errors
/// [`UpgradeError`]. After a timeout the change may still take effect for 15 seconds.
pub async fn raise(
    control: &SecretKey,
    admin: &SecretKey,
    genesis: &Genesis,
    addresses: &[SocketAddr],
    protocol: u32,
    timeout: Duration,
) -> Result<Raised, UpgradeError> {
    if !(1..=PROTOCOL).contains(&protocol) {
        return Err(UpgradeError::Unknown(protocol));
    }
    let mut upgrade = Upgrade {
        client: ControlClient::new(control)?,
        chain_id: genesis.chain_id(),
        validators: genesis.validators(),
        submissions: 0,
    };
    let started = Instant::now();
    let (mut submitted, mut delay) = (None::<Instant>, POLL.0);
    loop {
        let expired = started.elapsed() >= timeout;
        let (nodes, errors) = upgrade.poll(addresses).await?;
        let validators = &upgrade.validators;
        let waiting = if validators.protocol >= protocol {
            let changed = upgrade.submissions > 0;
            if !changed || expired || upgrade.ready(&nodes).is_ok() {
                return Ok(Raised { protocol: validators.protocol, changed });
            }
            String::new()
        } else if submitted.is_some_and(|at| at.elapsed() < RESUBMIT) {
            "the change was submitted, but is not decided yet".to_owned()
        } else {
            upgrade.check(admin, &nodes, protocol)?;
            match upgrade.submit(admin, &nodes, protocol).await {
                Ok(()) => {
                    (submitted, delay) = (Some(Instant::now()), POLL.0);
                    continue;
                }
                Err(why) => [vec![why], errors].concat().join("; "),
            }
        };
        if expired {
            return Err(UpgradeError::Timeout(waiting));
        }
        sleep(delay).await;
        delay = (delay * 3 / 2).min(POLL.1);
    }
}

struct Upgrade {
    client: ControlClient,
    chain_id: Hash,
    /// The newest proven epoch.
    validators: Validators,
    submissions: usize,
}

impl Upgrade {
    /// Returns the nodes that respond and the errors of the others, and follows their epochs.
    async fn poll(
        &mut self,
        addresses: &[SocketAddr],
    ) -> Result<(Vec<Node>, Vec<String>), UpgradeError> {
        let (mut nodes, mut errors) = (Vec::new(), Vec::new());
        for &address in addresses {
            match self.client.identify(address).await {
                Ok((key, status)) => nodes.push(Node { address, key, status }),
                Err(error) => errors.push(error.to_string()),
            }
        }
        for node in &nodes {
            if node.status.chain_id.as_ref().is_some_and(|id| *id != self.chain_id.to_string()) {
                return Err(UpgradeError::OtherChain(node.address));
            }
            errors.extend(self.follow(node).await.err());
        }
        Ok((nodes, errors))
    }

    /// Verifies the epochs that `node` is ahead by.
    async fn follow(&mut self, node: &Node) -> Result<(), String> {
        while self.validators.epoch.0 < node.status.epoch {
            let ends = self.client.epoch_ends(node.address, self.validators.epoch).await;
            let ends = ends.map_err(|error| error.to_string())?;
            if ends.is_empty() {
                break;
            }
            for end in ends {
                end.verify(self.chain_id, &self.validators, &MlDsa87)
                    .map_err(|error| format!("{}: {error}", node.address))?;
                self.validators = end.validators;
            }
        }
        Ok(())
    }

    /// Fails for what waiting does not fix.
    fn check(&self, admin: &SecretKey, nodes: &[Node], protocol: u32) -> Result<(), UpgradeError> {
        let admins = &self.validators.admins;
        // Without a response the admins of the genesis may be outdated.
        let is_current = nodes.iter().any(|node| node.status.ready);
        if is_current && (admins.required > 1 || !admins.holds(admin.public_key())) {
            return Err(UpgradeError::AdminKey(admin.public_key().fingerprint()));
        }
        for node in nodes.iter().filter(|node| node.status.ready) {
            let newest = node.status.protocol.unwrap_or(1);
            if let Some(member) = self.validators.by_key(&node.key).filter(|_| newest < protocol) {
                return Err(UpgradeError::Unsupported { name: member.name.clone(), newest });
            }
        }
        Ok(())
    }

    /// The validators' nodes in the order of the members, if all are ready in the proven epoch.
    fn ready<'a>(&self, nodes: &'a [Node]) -> Result<Vec<&'a Node>, String> {
        let members = self.validators.members.iter().map(|member| {
            let name = &member.name;
            let node = nodes.iter().find(|node| node.key == member.key);
            let node =
                node.ok_or_else(|| format!("every validator must consent, and {name} is missing"))?;
            if !node.status.ready && !node.status.storage_low {
                return Err(format!("{name} is not ready: {}", node.status.waiting_for));
            }
            if node.status.epoch != self.validators.epoch.0 {
                return Err(format!("{name} is in epoch {}", node.status.epoch));
            }
            Ok(node)
        });
        members.collect()
    }

    /// Collects the consents, signs the change, and submits it to one validator.
    async fn submit(
        &mut self,
        admin: &SecretKey,
        nodes: &[Node],
        protocol: u32,
    ) -> Result<(), String> {
        let members = self.ready(nodes)?;
        let (epoch, change) = (self.validators.epoch, Change::Upgrade { protocol });
        let mut consents = Vec::new();
        for node in &members {
            let consent = self.client.consent(node.address, &node.key, epoch, &change).await;
            consents.push(consent.map_err(|error| error.to_string())?.1);
        }
        let to = members.iter().cycle().nth(self.submissions).ok_or("there is no validator")?;
        // The validators' clocks judge the expiry. The earliest one cannot extend the validity.
        let times = members.iter().filter_map(|node| node.status.clock_ms);
        let now_ms = times.min().ok_or("no validator reports its clock")?;
        let reconfig = Reconfig::new(epoch, now_ms.saturating_add(VALID_MS), change);
        let signed =
            SignedReconfig::new(reconfig, self.chain_id, &self.validators.admins, &[admin]);
        let signed = SignedReconfig { consents, ..signed };
        self.submissions += 1;
        let response = self.client.reconfigure(to.address, &to.key, &signed).await;
        response.map_err(|error| error.to_string())
    }
}
