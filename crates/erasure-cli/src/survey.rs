//! One poll of all components. The validators are proved from the genesis, and a node counts as one
//! only by its key.

use crate::{
    TIMEOUT,
    deployment::{Components, Deployment, Endpoint},
    plan_file::PlanFile,
};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Server, api::NodeStatus};
use cretoai_control::{
    archiver::{ARCHIVER_STATUS_PATH, ArchiverStatus},
    client::ControlClient,
    keys::{MlDsa87, SecretKey},
    tls::Expect,
};
use cretoai_erasure::{Masks, OrderList, PATH, RecordedOrder};
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{Genesis, Hash, PublicKey};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

/// A node that responded.
pub(crate) struct Node {
    pub(crate) address: SocketAddr,
    pub(crate) key: PublicKey,
    pub(crate) control: Server,
    pub(crate) status: NodeStatus,
    /// It was read after the status, so it covers the status's records.
    pub(crate) list: Result<OrderList>,
}

pub(crate) struct Survey {
    genesis: Genesis,
    pub(crate) epoch: ProvenEpoch,
    pub(crate) components: Components,
    pub(crate) nodes: Vec<Node>,
    /// The name and the orders of each history reader.
    pub(crate) readers: Vec<(String, Result<OrderList>)>,
    /// The last sequence that an archiver has stored.
    pub(crate) archived: u64,
}

async fn poll_node(client: &ControlClient, own: &SecretKey, address: SocketAddr) -> Result<Node> {
    let (key, status) = client.identify(address).await?;
    let control = Server::known(&format!("https://{address}"), own, Expect::Key(key.clone()))?;
    let list = async { Ok(control.get(PATH, TIMEOUT).await?.json()?) }.await;
    Ok(Node { address, key, control, status, list })
}

async fn poll_reader(reader: &Endpoint, chain_id: Hash) -> Result<OrderList> {
    let list = reader.get(PATH).await?.json()?;
    let status: NodeStatus = reader.get("/status").await?.json()?;
    ensure!(status.chain_id == Some(chain_id.to_string()), "it serves another chain");
    Ok(list)
}

impl Survey {
    /// With a plan, the lists keep only the orders that are related to it.
    pub(crate) async fn poll(
        deployment: &impl Deployment,
        plan: Option<&PlanFile>,
    ) -> Result<Self> {
        let (genesis, key) = deployment.credentials().await?;
        let (client, mut epoch) = (ControlClient::new(&key)?, ProvenEpoch::first(&genesis));
        let chain_id = epoch.chain.to_string();
        // Addresses may follow from names, so new members need another round.
        let (components, nodes) = loop {
            let members = epoch.validators.members.clone();
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            let components = deployment.components(&names).await?;
            let hosts = components.nodes.iter().map(|node| tokio::net::lookup_host(&node.address));
            let addresses =
                BTreeSet::from_iter(join_all(hosts).await.into_iter().flatten().flatten());
            let mut polled =
                join_all(addresses.into_iter().map(|at| poll_node(&client, &key, at))).await;
            if polled.iter().all(Result::is_err) {
                polled.pop().context("no node was found")?.context("no node responds")?;
            }
            let mut nodes: Vec<Node> = polled.into_iter().flatten().collect();
            let mut keys = BTreeSet::new();
            nodes.retain(|node| {
                node.status.chain_id.as_ref() == Some(&chain_id) && keys.insert(node.key.clone())
            });
            ensure!(!nodes.is_empty(), "no node runs chain {chain_id}");
            for node in &nodes {
                while let before = epoch.validators.epoch
                    && before.0 < node.status.epoch
                    && let Ok(ends) = client.epoch_ends(node.address, before).await
                    && epoch.follow(&ends, &MlDsa87).is_ok()
                    && epoch.validators.epoch > before
                {}
            }
            if epoch.validators.members.iter().all(|member| names.contains(&member.name.as_str())) {
                break (components, nodes);
            }
        };
        let readers = components.readers.iter().flatten();
        let readers =
            join_all(readers.map(async |it| (it.name.clone(), poll_reader(it, epoch.chain).await)))
                .await;
        // An archiver that does not respond confirms nothing.
        let archived = join_all(components.archivers.iter().map(async |archiver| {
            let status: ArchiverStatus =
                archiver.get(ARCHIVER_STATUS_PATH).await.ok()?.json().ok()?;
            status.sequence.filter(|_| status.chain_id == chain_id)
        }));
        let archived = archived.await.into_iter().flatten().max().unwrap_or(0);
        let mut survey = Self { genesis, epoch, components, nodes, readers, archived };
        if let Some(plan) = plan {
            survey.keep_related(plan);
        }
        Ok(survey)
    }

    /// The relation is taken over all lists together, because each may lack a link.
    fn keep_related(&mut self, plan: &PlanFile) {
        let nodes = self.nodes.iter_mut().map(|node| &mut node.list);
        let readers = self.readers.iter_mut().map(|(_, list)| list);
        let lists: Vec<&mut OrderList> = nodes.chain(readers).flatten().collect();
        let related = plan.related(lists.iter().flat_map(|list| &list.orders));
        let related: BTreeSet<RecordedOrder> = related.into_iter().cloned().collect();
        for list in lists {
            list.orders.retain(|order| related.contains(order));
        }
    }

    pub(crate) fn validators(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| self.epoch.validators.by_key(&node.key).is_some())
    }

    /// The number of validators that must list an order: a weak quorum, or all validators of an
    /// owner who has fewer.
    pub(crate) fn confirmations(&self) -> usize {
        let (validators, w) = (&self.epoch.validators, self.epoch.validators.quorum().w);
        if validators.admins.keys.len() > 1 { w.min(self.components.nodes.len()) } else { w }
    }

    /// Whether the order is from an ancestor's record that a restore left out.
    pub(crate) fn is_discarded(&self, order: &RecordedOrder) -> bool {
        self.genesis.origin.as_ref().is_some_and(|origin| {
            order.sequence > origin.sequence().0 && order.recorded_ms < self.genesis.created_ms
        })
    }

    /// Returns the masks of [`Self::orders`], unless too few validators have listed theirs.
    pub(crate) fn confirmed_masks(&self) -> Result<Masks> {
        // The masks also say which orders do not exist, and a zone that is cut off cannot know that.
        let (validators, lists) =
            (&self.epoch.validators, self.validators().flat_map(|it| &it.list));
        let is_shared = validators.admins.keys.len() > 1;
        let needed =
            if is_shared { self.confirmations() } else { validators.quorum().proves_absence() };
        ensure!(
            lists.count() >= needed,
            "too few validators list their orders; they must be running"
        );
        Ok(Masks::from_iter(self.orders()))
    }

    /// Returns the orders that a reader or a weak quorum lists, so that no Byzantine validator can
    /// invent one.
    pub(crate) fn orders(&self) -> BTreeSet<RecordedOrder> {
        let needed = self.confirmations();
        let mut counts = BTreeMap::<&RecordedOrder, usize>::new();
        for list in self.validators().flat_map(|node| &node.list) {
            // A validator counts once, however often it lists an order.
            for order in BTreeSet::from_iter(&list.orders) {
                *counts.entry(order).or_default() += 1;
            }
        }
        let confirmed =
            counts.into_iter().filter_map(|(it, count)| (count >= needed).then_some(it));
        let archived = self.readers.iter().flat_map(|(_, list)| list).flat_map(|list| &list.orders);
        confirmed.chain(archived).cloned().collect()
    }
}
