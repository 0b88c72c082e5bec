//! One chain of four owners, and of a fifth who joins later. Each has a namespace, an operator that
//! sees no other one, an admin key and one validator. They exchange files in a folder, and nothing
//! else.

use super::{
    attacker::Folder,
    lab::{Lab, small_spec},
    plugin::creto_in,
};
use crate::{
    figures::seconds,
    install::Installation,
    k8s::{Cluster, condition, restricted_namespace, until},
    load::random_payload,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_control::{api::decode_base64, client::ControlClient, keys::MlDsa87};
use cretoai_crds::{CretoCluster, CretoClusterStatus};
use cretoai_types::{Approval, Genesis, Hash, Offer, SignedReconfig, Verifier, decode};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::DeleteParams;
use serde_json::json;
use std::time::{Duration, Instant};

const NAMES: [&str; 5] = ["alice", "bob", "carol", "dave", "erin"];
/// Until a node is attested, on a machine that starts four of them and their operators.
const OFFERS: Duration = Duration::from_secs(90);
const BEGINS: Duration = Duration::from_secs(60);
/// An operator with the shipped timers may wait 30 s before it looks again.
const NOTICES: Duration = Duration::from_secs(60);
const FINAL: Duration = Duration::from_secs(20);

/// An owner: its CretoCluster and its operator.
struct Owner {
    cluster: Cluster,
    installation: Installation,
}

impl Owner {
    fn new(lab: &Lab, name: &str) -> Self {
        let namespace = format!("{}-{name}", lab.cluster.namespace);
        let installation = Installation {
            release: "creto".into(),
            namespace: namespace.clone(),
            watches: Some(namespace.clone()),
        };
        Self { cluster: Cluster::new(&lab.client, &namespace, name), installation }
    }

    /// Installs its operator and applies its CretoCluster. `peers` are the nodes that it knows.
    async fn begins(&self, lab: &Lab, peers: &[String]) -> Result<()> {
        restricted_namespace(&lab.client, &self.cluster.namespace).await?;
        self.installation.operator(&lab.settings).await?;
        let members = json!({ "chain": "trade", "peers": peers });
        let spec = small_spec(&json!({ "replicas": 1, "members": members }));
        self.cluster.apply(&spec).await?;
        Ok(())
    }

    /// Exchanges files with the folder that all owners share.
    async fn exchanges(&self, lab: &Lab, folder: &Folder, more: &[&str]) -> Result<()> {
        let path = folder.place("");
        let path = path.to_string_lossy();
        let Cluster { name, namespace, .. } = &self.cluster;
        let arguments = [["ceremony", name.as_str(), &*path].as_slice(), more].concat();
        creto_in(lab, namespace, &arguments).await?;
        Ok(())
    }

    async fn status(&self) -> Result<CretoClusterStatus> {
        Ok(self.cluster.get().await?.status.unwrap_or_default())
    }

    /// Waits until its operator has written a file for the others.
    async fn writes(&self, kind: &str, limit: Duration) -> Result<()> {
        self.writes_such(kind, limit, |_| Some(())).await
    }

    /// Waits until its operator has written a file for the others in which `find` finds something.
    async fn writes_such<T>(
        &self,
        kind: &str,
        limit: Duration,
        find: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<T> {
        let name = &self.cluster.name;
        let (map, file) = (format!("{name}-ceremony"), format!("{name}.{kind}"));
        until(limit, &format!("the operator of {name} to write {file}"), || async {
            let found = self.cluster.api::<ConfigMap>().get_opt(&map).await?;
            let files = found.and_then(|found| found.data).unwrap_or_default();
            let bytes = files.get(&file).and_then(|text| decode_base64(text));
            let told = self.status().await?.summary.unwrap_or_default().status;
            Ok(bytes.and_then(|bytes| find(&bytes)).ok_or(told))
        })
        .await
    }

    /// Waits until it asks the others to sign an order that ends this epoch.
    async fn asks(&self, epoch: u64, limit: Duration) -> Result<SignedReconfig> {
        let of_epoch = |bytes: &[u8]| {
            let order: SignedReconfig = decode(bytes).ok()?;
            (order.reconfig.epoch.0 == epoch).then_some(order)
        };
        self.writes_such("order", limit, of_epoch).await
    }

    /// Waits until it has signed this message of another owner.
    async fn approves(&self, folder: &Folder, message: &[u8]) -> Result<()> {
        let offer: Offer = decode(&read(folder, &format!("{}.offer", self.cluster.name))?)?;
        let signed = |bytes: &[u8]| {
            let approval: Approval = decode(bytes).ok()?;
            let admins = approval.admins.iter().map(|(_, signature)| signature);
            let mut signatures = admins.chain(&approval.consents);
            signatures.any(|one| MlDsa87.verify(&offer.admin, message, one)).then_some(())
        };
        self.writes_such("approval", NOTICES, signed).await
    }

    /// Waits until the sentence of its status holds `words`.
    async fn says(&self, words: &str) -> Result<()> {
        until(NOTICES, &format!("the status of {} to say '{words}'", self.cluster.name), || async {
            let told = self.status().await?.summary.unwrap_or_default().status;
            Ok(if told.contains(words) { Ok(()) } else { Err(told) })
        })
        .await
    }

    /// Waits until it sees so many of the chain's validators take part in this epoch, and is ready.
    async fn sees(&self, nodes: &str, epoch: i64, limit: Duration) -> Result<()> {
        until(limit, &format!("{} to see {nodes} nodes", self.cluster.name), || async {
            let resource = self.cluster.get().await?;
            let ready = condition(&resource, "Ready").is_some_and(|(status, _)| status == "True");
            let status = resource.status.unwrap_or_default();
            let told = status.summary.unwrap_or_default();
            let so = ready && told.nodes == nodes && status.epoch == Some(epoch);
            Ok(if so { Ok(()) } else { Err(format!("{}: {}", told.nodes, told.status)) })
        })
        .await
    }

    /// A payload that becomes final at its node.
    async fn submits(&self) -> Result<()> {
        let mut node = self.cluster.node(&self.cluster.pod(0)).await?;
        node.submit(random_payload(100), FINAL).await?;
        Ok(())
    }
}

/// Four owners make a chain and change it together. One loses its volume and comes back, a fifth
/// one joins, and one goes away and is expelled.
pub async fn four(lab: &Lab) -> Result<String> {
    let owners = NAMES.map(|name| Owner::new(lab, name));
    let [founders @ .., erin] = &owners;
    let [alice, bob, carol, dave] = founders;
    let began = Instant::now();
    // One hint is enough: the others know the node of alice, and hear of each other from it.
    let hint = format!("/dns/alice-0.alice-nodes.{}.svc/udp/9001/quic", alice.cluster.namespace);
    let hint = [hint];
    let hints: [&[String]; 4] = [&[], &hint, &hint, &hint];
    let begin = founders.iter().zip(hints).map(|(owner, peers)| owner.begins(lab, peers));
    try_join_all(begin).await?;
    try_join_all(founders.iter().map(|owner| owner.writes("offer", OFFERS))).await?;

    let folder = Folder::new()?;
    let genesis = born(lab, founders, &folder).await?;
    let born = began.elapsed();
    try_join_all(founders.iter().map(Owner::submits)).await?;
    let began = Instant::now();
    renewed(lab, [alice, bob, carol], &folder, &genesis).await?;
    let renewed = began.elapsed();
    let began = Instant::now();
    back(lab, bob, [alice, dave], &folder, &genesis).await?;
    let back = began.elapsed();
    let began = Instant::now();
    erin.begins(lab, &hint).await?;
    joined(lab, erin, [alice, bob, carol], &folder, &genesis).await?;
    let joined = began.elapsed();

    let gone = Instant::now();
    dave.installation.uninstall(&lab.settings).await?;
    let clusters = dave.cluster.api::<CretoCluster>();
    clusters.delete(&dave.cluster.name, &DeleteParams::background()).await?;
    let stay = [alice, bob, carol, erin];
    for owner in stay {
        owner.sees("4/5", 4, NOTICES).await?;
        owner.submits().await?;
        let told = owner.cluster.condition("Degraded", "True", NOTICES).await?;
        ensure!(told.contains("dave-0"), "{} does not name dave-0: {told}", owner.cluster.name);
    }
    let gone = gone.elapsed();
    let began = Instant::now();
    alice.exchanges(lab, &folder, &["--expel", &dave.cluster.name]).await?;
    // His validator leaves first, and then his admin key.
    for epoch in [4, 5] {
        signed(lab, alice, epoch, &[bob, carol, erin], &folder, &genesis).await?;
    }
    for owner in stay {
        owner.sees("4/4", 6, BEGINS).await?;
        owner.submits().await?;
    }
    Ok(format!(
        "4 owners have a chain after {}; an order of one is refused with \"1 of 3\", and with two \
         more signatures alice has a new key {} later; bob, without his only volume, is back {} \
         later; erin joins within {}; dave gone: the others decide on, name him within {}, and \
         have expelled him {} later",
        seconds(born),
        seconds(renewed),
        seconds(back),
        seconds(joined),
        seconds(gone),
        seconds(began.elapsed())
    ))
}

/// Reads a file that an owner handed out.
fn read(folder: &Folder, name: &str) -> Result<Vec<u8>> {
    let text = std::fs::read_to_string(folder.place(name)).with_context(|| format!("no {name}"))?;
    decode_base64(text.trim()).with_context(|| format!("{name} is not base64"))
}

/// The owners exchange their offers, and then their signatures.
async fn born(lab: &Lab, owners: &[Owner], folder: &Folder) -> Result<Genesis> {
    // The first round brings all files into the folder, and the second one takes them to everybody.
    for owner in owners.iter().chain(owners) {
        owner.exchanges(lab, folder, &[]).await?;
    }
    let offers = owners.iter().map(|owner| -> Result<Offer> {
        Ok(decode::<Offer>(&read(folder, &format!("{}.offer", owner.cluster.name))?)?)
    });
    let genesis = Genesis::of_owners(&offers.collect::<Result<Vec<_>>>()?, &MlDsa87)?;
    let id = genesis.chain_id().to_string();
    try_join_all(owners.iter().map(|owner| owner.says(&id))).await?;
    for owner in owners {
        owner.exchanges(lab, folder, &["--sign", &id]).await?;
    }
    try_join_all(owners.iter().map(|owner| owner.writes("signature", NOTICES))).await?;
    for owner in owners.iter().chain(owners) {
        owner.exchanges(lab, folder, &[]).await?;
    }
    try_join_all(owners.iter().map(|owner| owner.sees("4/4", 0, BEGINS))).await?;
    Ok(genesis)
}

/// Alice wants a new key for her node. The chain refuses an order with her signature alone, and
/// takes it with those of bob and carol.
async fn renewed(
    lab: &Lab,
    [alice, bob, carol]: [&Owner; 3],
    folder: &Folder,
    genesis: &Genesis,
) -> Result<()> {
    let Cluster { name, namespace, .. } = &alice.cluster;
    creto_in(lab, namespace, &["rotate", name]).await?;
    alice.writes("order", NOTICES).await?;
    alice.exchanges(lab, folder, &[]).await?;
    let order: SignedReconfig = decode(&read(folder, "alice.order")?)?;

    let pod = alice.cluster.pod(0);
    let Some(member) = genesis.members.iter().find(|member| member.name == pod) else {
        bail!("the genesis does not name {pod}");
    };
    let control = ControlClient::new(&alice.cluster.secret_key("control-key").await?)?;
    let address = alice.cluster.pod_address(&pod, 9000).await?;
    let answer = control.reconfigure(address, &member.key, &order).await;
    let told = answer.err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(told.contains("1 of 3"), "one owner alone changed the chain: '{told}'");

    signed(lab, alice, 0, &[bob, carol], folder, genesis).await?;
    // Her node starts again with the new key.
    alice.sees("4/4", 1, BEGINS).await?;
    let status = alice.status().await?;
    let key = status.members.into_iter().find(|known| known.name == pod);
    let key = key.and_then(|known| known.key_fingerprint);
    ensure!(key != Some(member.key.fingerprint().to_string()), "{pod} has its old key");
    Ok(())
}

/// Others sign the order for which an owner asks in this epoch.
async fn signed(
    lab: &Lab,
    asks: &Owner,
    epoch: u64,
    others: &[&Owner],
    folder: &Folder,
    genesis: &Genesis,
) -> Result<()> {
    let order = asks.asks(epoch, OFFERS).await?;
    asks.exchanges(lab, folder, &[]).await?;
    let message = order.reconfig.signing_message(genesis.chain_id());
    let id = Hash::of_bytes(&message).to_string();
    for owner in others {
        owner.exchanges(lab, folder, &["--sign", &id]).await?;
    }
    try_join_all(others.iter().map(|owner| owner.approves(folder, &message))).await?;
    for owner in others.iter().chain([&asks]) {
        owner.exchanges(lab, folder, &[]).await?;
    }
    Ok(())
}

/// A new owner joins the living chain. The others first admit its admin key, then its validator.
async fn joined(
    lab: &Lab,
    owner: &Owner,
    [alice, bob, carol]: [&Owner; 3],
    folder: &Folder,
    genesis: &Genesis,
) -> Result<()> {
    owner.writes("offer", OFFERS).await?;
    owner.exchanges(lab, folder, &[]).await?;
    let chain = genesis.chain_id();
    owner.says(&chain.to_string()).await?;
    owner.exchanges(lab, folder, &["--sign", &chain.to_string()]).await?;
    // By this order the others let its node copy the chain, once they have admitted the owner.
    owner.asks(0, NOTICES).await?;
    owner.exchanges(lab, folder, &[]).await?;

    let offer: Offer = decode(&read(folder, &format!("{}.offer", owner.cluster.name))?)?;
    let key = offer.admin.fingerprint().to_string();
    alice.exchanges(lab, folder, &["--admit", &key]).await?;
    let order = alice.asks(2, NOTICES).await?;
    for one in [alice, owner] {
        one.exchanges(lab, folder, &[]).await?;
    }
    owner.approves(folder, &order.reconfig.consent_message(chain, None)).await?;
    owner.exchanges(lab, folder, &[]).await?;
    signed(lab, alice, 2, &[bob, carol], folder, genesis).await?;
    alice.sees("4/4", 3, BEGINS).await?;

    signed(lab, owner, 3, &[alice, bob, carol], folder, genesis).await?;
    owner.sees("5/5", 4, BEGINS).await?;
    owner.submits().await
}

/// The only validator of an owner loses its volume. Its new node copies the chain from the others'
/// nodes, and takes its place again once they have signed.
async fn back(
    lab: &Lab,
    owner: &Owner,
    others: [&Owner; 2],
    folder: &Folder,
    genesis: &Genesis,
) -> Result<()> {
    owner.sees("4/4", 1, BEGINS).await?;
    let Cluster { namespace, .. } = &owner.cluster;
    creto_in(lab, namespace, &["replace", &owner.cluster.pod(0), "--yes"]).await?;
    signed(lab, owner, 1, &others, folder, genesis).await?;
    owner.sees("4/4", 2, OFFERS).await?;
    owner.submits().await
}
