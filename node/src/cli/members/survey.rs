//! One poll of a chain's control ports, and the requests that change its validators.
//!
//! The validators come from epoch-change certificates that are verified from the genesis on. A node
//! counts as a validator only by the key that it proves.

use super::super::{chain::ChainArguments, inherit::most_common};
use anyhow::{Context, Result, ensure};
use cretoai_control::{
    account::{from_status, history},
    client::ControlClient,
    keys::{MlDsa87, SecretKey},
    report::NodeReport,
};
use cretoai_roster::{
    epoch::ProvenEpoch,
    participation::{self, Participation},
    report::{MemberObservation, PodFacts, PollResponse, SelfReport},
    roster::Roster,
};
use cretoai_types::{
    Change, Hash, Member, PublicKey, Ready, Reconfig, Signature, SignedGenesis, SignedReconfig,
    believed,
};
use futures::future::join_all;
use std::net::SocketAddr;

/// How long a signed change is valid, in milliseconds.
const VALID_MS: u64 = 15_000;

/// A node that responded.
pub(super) struct Node {
    pub(super) address: SocketAddr,
    pub(super) key: PublicKey,
    pub(super) report: NodeReport,
}

/// A chain as its nodes reported it last.
pub(super) struct Survey<'a> {
    arguments: &'a ChainArguments,
    pub(super) client: ControlClient,
    genesis: SignedGenesis,
    pub(super) epoch: ProvenEpoch,
    pub(super) nodes: Vec<Node>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(arguments: &'a ChainArguments) -> Result<Self> {
        let genesis = arguments.genesis()?;
        let (client, epoch) =
            (ControlClient::new(&arguments.control_key()?)?, ProvenEpoch::first(&genesis.genesis));
        Ok(Self { arguments, client, genesis, epoch, nodes: Vec::new() })
    }

    /// Polls all addresses, including that of the node `joining`, and follows the epochs.
    pub(super) async fn poll(&mut self, joining: Option<&str>) -> Result<()> {
        let names = self.epoch.validators.members.iter().map(|member| member.name.as_str());
        let hosts = self.arguments.hosts(names.chain(joining))?;
        // The host of a lost or removed node may no longer resolve.
        let resolved = join_all(hosts.iter().map(tokio::net::lookup_host)).await;
        let client = &self.client;
        let reports = resolved.into_iter().flatten().flatten().map(async |address| {
            let (key, report) = client.report(address).await.ok()?;
            Some(Node { address, key, report })
        });
        self.nodes = join_all(reports).await.into_iter().flatten().collect();
        for Node { address, report, .. } in &self.nodes {
            ensure!(
                report.status.chain_id.iter().all(|id| *id == self.epoch.chain.to_string()),
                "the node at {address} runs another chain; check the genesis and the addresses"
            );
            while self.epoch.validators.epoch.0 < report.status.epoch {
                let before = self.epoch.validators.epoch;
                let Ok(ends) = client.epoch_ends(*address, before).await else { break };
                if self.epoch.follow(&ends, &MlDsa87).is_err()
                    || self.epoch.validators.epoch == before
                {
                    break;
                }
            }
        }
        Ok(())
    }

    pub(super) fn member(&self, name: &str) -> Option<&Member> {
        self.epoch.validators.members.iter().find(|member| member.name == name)
    }

    pub(super) fn node(&self, fingerprint: Hash) -> Option<&Node> {
        self.nodes.iter().find(|node| node.key.fingerprint() == fingerprint)
    }

    fn validators(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(|node| self.epoch.validators.by_key(&node.key).is_some())
    }

    /// How each validator stands. The one named `last` has the highest ordinal.
    pub(super) fn roll_call(&self, last: &str) -> Participation {
        let validators = &self.epoch.validators;
        let mut names: Vec<&str> = validators.members.iter().map(|member| &*member.name).collect();
        names.sort_by_key(|name| *name == last);
        let ordinal = |wanted: &str| names.iter().position(|name| *name == wanted);
        let sightings = validators.members.iter().map(|member| {
            let answer = match self.node(member.key.fingerprint()) {
                Some(Node { report, .. }) => {
                    let account =
                        SelfReport { history: history(report), ..from_status(&report.status) };
                    PollResponse::Report(Box::new(account))
                }
                None => PollResponse::Silent("no node with its key responds".into()),
            };
            let pod = Some(PodFacts { running: true, ..PodFacts::default() });
            (
                member.id,
                MemberObservation { pod, response: Some(answer), ..MemberObservation::default() },
            )
        });
        participation::evaluate(
            &Roster::of_epoch(self.epoch.chain, validators, ordinal),
            &sightings.collect(),
        )
    }

    /// Returns the only caller that most of the validators serve, unless they serve everybody.
    fn gateway(&self) -> Option<Hash> {
        let gateways = self.validators().map(|node| node.report.status.gateway.as_ref());
        most_common(gateways).flatten()?.parse().ok()
    }

    /// Lets `learner` copy the chain. A validator that does not respond is told in the next poll.
    pub(super) async fn admit(&self, learner: &Node) -> Result<()> {
        // A node that was set up by hand, or on a new disk, is closed before it gets any record.
        if let Some(gateway) = self.gateway().filter(|_| learner.report.status.gateway.is_none()) {
            self.client.admit_gateway(learner.address, &learner.key, Some(gateway)).await?;
            eprintln!("{} now serves only the gateway {gateway}", learner.report.status.name);
        }
        let keys = std::slice::from_ref(&learner.key);
        let admit = |node: &Node| (node.address, node.key.clone());
        let requests = self
            .validators()
            .map(admit)
            .map(async |(address, key)| self.client.admit_learners(address, &key, keys).await);
        let admitted = join_all(requests).await.into_iter().reduce(Result::or);
        admitted.context("no validator responds")??;
        if learner.report.status.chain_id.is_none() {
            self.client
                .put_genesis_to_learner(learner.address, &learner.key, &self.genesis)
                .await?;
        }
        Ok(())
    }

    /// Signs a change that its keys have consented to, and gives it to a weak quorum of validators.
    pub(super) async fn submit(
        &self,
        admin: &SecretKey,
        change: Change,
        (ready, consents): (Option<Ready>, Vec<Signature>),
    ) -> Result<()> {
        let validators = &self.epoch.validators;
        let voters = self.validators().filter(|node| node.report.status.ready);
        // The validators' clocks judge the expiry.
        let clocks = voters.clone().filter_map(|node| node.report.status.clock_ms);
        let weak = validators.quorum().w;
        let now_ms = believed(clocks, weak).context("too few validators report their clocks")?;
        let reconfig = Reconfig::new(validators.epoch, now_ms.saturating_add(VALID_MS), change);
        let signed = SignedReconfig::new(reconfig, self.epoch.chain, &validators.admins, &[admin]);
        let signed = SignedReconfig { ready, consents, ..signed };
        let requests =
            voters.take(weak).map(|to| self.client.reconfigure(to.address, &to.key, &signed));
        let taken = join_all(requests).await.into_iter().reduce(Result::or);
        Ok(taken.context("no validator is ready")??)
    }
}
