//! Asks the nodes, and attests those that nobody knows yet.

use crate::{
    clock::Clock,
    cluster::view::{
        Attested, ClusterView, GenesisConfigMap, JoiningNode, Measurements, Pod, Report,
    },
    failure::Failure,
    names::{PEER_PORT, token_audience},
    nodes::{Contact, NodeClient, NodeError},
    spec::{Cluster, control_address},
};
use cretoai_control::{
    api::{Attestation, AttestationError, NodeStatus, Preflight},
    client::ControlError,
    keys::MlDsa87,
    report::StorageStatus,
};
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_roster::report::History;
use cretoai_types::PublicKey;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use k8s_openapi::{
    api::authentication::v1::{TokenReview, TokenReviewSpec, TokenReviewStatus},
    jiff::Timestamp,
};
use kube::{Api, Client, api::PostParams};
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};
use tracing::debug;

/// The newest epoch of a cluster that was proven, for all looks at it: what is proven once need not
/// be asked for again.
pub type KnownEpoch = Mutex<Option<Arc<ProvenEpoch>>>;

/// The parts of a [`ClusterView`] that come from the nodes.
#[derive(Default)]
pub(super) struct Responses {
    pub(super) reports: BTreeMap<usize, Report>,
    pub(super) storage: BTreeMap<usize, StorageStatus>,
    pub(super) histories: BTreeMap<usize, History>,
    pub(super) epoch: Option<Arc<ProvenEpoch>>,
}

/// Asks all nodes at once. Returns the newest epoch that they prove, once there is a chain.
pub(super) async fn poll(
    client: &Client,
    nodes: &dyn NodeClient,
    clock: &Clock,
    view: &ClusterView,
    known: &KnownEpoch,
) -> Responses {
    let pods =
        || view.pods.iter().filter_map(|(at, pod)| Some((*at, pod, control_address(pod.ip?))));
    let GenesisConfigMap::Present { genesis, created_for, .. } = &view.genesis else {
        let attested = pods().map(|(ordinal, pod, address)| async move {
            let answer = attest(client, nodes, clock, view, &view.cluster.uid, pod, address).await;
            (ordinal, answer.map_or_else(Report::from, Report::Attested))
        });
        let mut reports = join_all(attested).await.into_iter().collect();
        try_datagrams(nodes, view, &mut reports).await;
        return Responses { reports, ..Responses::default() };
    };
    let questions = pods().map(|(ordinal, pod, address)| async move {
        (ordinal, pod, address, nodes.report(address).await)
    });
    let answers = join_all(questions).await;
    let chain = genesis.genesis.chain_id();
    let first = || Arc::new(ProvenEpoch::first(&genesis.genesis));
    let before = known.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let before = before.filter(|before| before.chain == chain).unwrap_or_else(first);
    let claims = answers.iter().filter_map(|(.., address, answer)| {
        let (_, report) = answer.as_ref().ok()?;
        Some((*address, report.status.epoch))
    });
    let epoch = newest_epoch(nodes, before, &claims.collect::<Vec<_>>(), known).await;
    let storage = answers.iter().filter_map(|(ordinal, .., answer)| {
        let (key, report) = answer.as_ref().ok()?;
        epoch.validators.by_key(key).and(report.storage).map(|storage| (*ordinal, storage))
    });
    let histories = answers.iter().filter_map(|(ordinal, .., answer)| {
        let (_, report) = answer.as_ref().ok()?;
        Some((*ordinal, cretoai_control::account::history(report)))
    });
    let (storage, histories) = (storage.collect(), histories.collect());
    let classifier = &Classifier { client, nodes, clock, view, uid: created_for, epoch: &epoch };
    let reports = answers.into_iter().map(|(ordinal, pod, address, answer)| async move {
        let report = match answer {
            Ok((key, report)) => {
                classifier.report(ordinal, pod, address, key, report.status).await?
            }
            Err(error) => Report::from(error),
        };
        Some((ordinal, report))
    });
    let reports = join_all(reports).await.into_iter().flatten().collect();
    Responses { reports, storage, histories, epoch: Some(epoch) }
}

/// Has the nodes find out by UDP whether they reach each other, once all of them wait for the
/// genesis. The chain may be born in this pass, so that this takes no longer than the answers need.
async fn try_datagrams(
    nodes: &dyn NodeClient,
    view: &ClusterView,
    reports: &mut BTreeMap<usize, Report>,
) {
    let waiting = |ordinal: usize| {
        let Some(Report::Attested(attested)) = reports.get(&ordinal) else { return None };
        // Nodes of an earlier version measure nothing.
        let waits = attested.chain_id.is_none() && attested.measured.is_some();
        let pod = view.pods.get(&ordinal).filter(|_| waits)?;
        let (address, key) = (control_address(pod.ip?), attested.key.clone());
        Some((ordinal, Contact { pod: pod.name.clone(), address, key }))
    };
    let all: Option<Vec<(usize, Contact)>> = (0..view.cluster.replicas).map(waiting).collect();
    let Some(all) = all.filter(|all| all.len() > 1) else { return };
    let answers = all.iter().map(|(own, node)| {
        let others = all.iter().filter(|(other, _)| other != own);
        let peers = others.map(|(_, other)| SocketAddr::new(other.address.ip(), PEER_PORT));
        let peers: Vec<SocketAddr> = peers.collect();
        async move { nodes.datagrams(node, &peers).await }
    });
    for ((own, node), answer) in all.iter().zip(join_all(answers).await) {
        let longest = match answer {
            Ok(longest) => longest,
            Err(error) => {
                // It is told to people and decides nothing.
                debug!(pod = node.pod, %error, "a node did not try datagrams");
                continue;
            }
        };
        let others = all.iter().map(|(other, _)| *other).filter(|other| other != own);
        if let Some(Report::Attested(attested)) = reports.get_mut(own)
            && let Some(measured) = &mut attested.measured
        {
            measured.datagrams = others.zip(longest).collect();
        }
    }
}

/// The genesis of a chain that lives, although its ConfigMap is gone: as any node holds it. It
/// counts only if it verifies and has the id that the status names.
pub(super) async fn regain(nodes: &dyn NodeClient, view: &ClusterView) -> Option<GenesisConfigMap> {
    let status = &view.cluster.status;
    let chain = status.chain_id.as_deref().filter(|_| status.bootstrapped)?;
    let addresses = view.pods.values().filter_map(|pod| Some(control_address(pod.ip?)));
    let answers = join_all(addresses.map(|address| nodes.genesis(address))).await;
    let genesis = answers.into_iter().flatten().find(|signed| {
        signed.genesis.chain_id().to_string() == chain && signed.verify(&MlDsa87).is_ok()
    })?;
    // The label that only our StatefulSets set.
    let created_for = view.volumes.values().find_map(|volume| volume.cluster_uid.clone())?;
    Some(GenesisConfigMap::Present {
        genesis: Arc::new(genesis),
        stored: false,
        created_for,
        owned: true,
        validators: None,
        image: None,
    })
}

impl From<NodeError> for Report {
    fn from(error: NodeError) -> Self {
        let why = error.to_string();
        match error {
            NodeError::Control(ControlError::Handshake { source, .. })
                if source.kind() == ErrorKind::InvalidData =>
            {
                Self::Refused(why)
            }
            NodeError::Control(ControlError::Connect { source, .. })
                if source.kind() == ErrorKind::ConnectionRefused =>
            {
                Self::NotServing(why)
            }
            NodeError::Control(ControlError::Refused { .. } | ControlError::Attestation { .. }) => {
                Self::Refused(why)
            }
            _ => Self::Silent(why),
        }
    }
}

/// Why a node is not attested.
#[derive(Debug, thiserror::Error)]
enum Unattested {
    /// The node gave no answer that counts.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The API server did not judge the token.
    #[error("the TokenReview of its token failed: {}", Failure::of_request(.0))]
    Review(#[source] kube::Error),
    /// The answer is not that of the pod at the address.
    #[error(transparent)]
    Unproven(#[from] PodIdentityError),
    /// The answer holds no signature by which the node agrees to be a validator.
    #[error(transparent)]
    Possession(#[from] AttestationError),
}

impl From<Unattested> for Report {
    fn from(error: Unattested) -> Self {
        match error {
            Unattested::Node(error) => error.into(),
            Unattested::Review(ref source) => Self::Unreviewed(Failure {
                message: error.to_string(),
                ..Failure::of_request(source)
            }),
            Unattested::Unproven(_) | Unattested::Possession(_) => Self::Refused(error.to_string()),
        }
    }
}

/// Follows the ends of epochs from the one that is known to the newest that any node proves, however
/// many there are: in an earlier epoch the present validators would be strangers. A node that claims
/// an epoch and proves none costs a question, and nothing else.
async fn newest_epoch(
    nodes: &dyn NodeClient,
    before: Arc<ProvenEpoch>,
    claims: &[(SocketAddr, u64)],
    known: &KnownEpoch,
) -> Arc<ProvenEpoch> {
    let mut newest = before;
    loop {
        let number = newest.validators.epoch;
        let later = claims.iter().filter(|(_, epoch)| *epoch > number.0);
        let mut answers: FuturesUnordered<_> =
            later.map(|(address, _)| nodes.epoch_ends(*address, number)).collect();
        let mut epoch = newest.as_ref().clone();
        // An answer holds a few ends only. The first that proves one suffices, so that no slow node
        // holds up a long way.
        while epoch.validators.epoch == number
            && let Some(answer) = answers.next().await
        {
            let Ok(ends) = answer else { continue };
            if let Err(error) = epoch.follow(&ends, &MlDsa87) {
                debug!(%error, "a node claims a later epoch and does not prove it");
            }
        }
        if epoch.validators.epoch == number {
            return newest;
        }
        newest = Arc::new(epoch);
        // Now, because the pass may end before the way does.
        *known.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&newest));
    }
}

/// Tells validators, joining nodes and foreign nodes of a running chain apart.
struct Classifier<'a> {
    client: &'a Client,
    nodes: &'a dyn NodeClient,
    clock: &'a Clock,
    view: &'a ClusterView,
    /// UID of the CretoCluster that the chain was born under.
    uid: &'a str,
    epoch: &'a ProvenEpoch,
}

impl Classifier<'_> {
    /// Nothing for the pod of a validator that left, or that nobody asked for.
    async fn report(
        &self,
        ordinal: usize,
        pod: &Pod,
        address: SocketAddr,
        key: PublicKey,
        status: NodeStatus,
    ) -> Option<Report> {
        let members = &self.epoch.validators.members;
        let member = members.iter().find(|member| member.name == pod.name);
        if member.is_some_and(|member| member.key == key) {
            return Some(Report::Status(Box::new(status)));
        }
        if member.is_none() && ordinal >= self.view.cluster.replicas {
            return None;
        }
        let (chain, proven) = (self.epoch.chain.to_string(), self.epoch.validators.epoch.0);
        // The epochs of another chain are proven by nobody here.
        if status.epoch > proven && status.chain_id.as_ref() == Some(&chain) {
            // It may be a validator there, and who joins now is free to be taken away.
            return Some(Report::Silent(format!(
                "it is in epoch {}, and no node has proven a later one than {proven} yet",
                status.epoch
            )));
        }
        let attested =
            attest(self.client, self.nodes, self.clock, self.view, self.uid, pod, address).await;
        let attested = match attested {
            Ok(attested) => attested,
            Err(error) => return Some(Report::from(error)),
        };
        let other_chain = attested.chain_id.filter(|held| *held != chain);
        Some(if let Some(held) = other_chain {
            Report::Refused(format!("its volume holds chain {held}, not {chain}"))
        } else if let Some(owner) = members.iter().find(|member| member.key == attested.key) {
            Report::Refused(format!(
                "it holds the key of {}: two pods share a copied or exchanged volume",
                owner.name
            ))
        } else {
            Report::JoiningNode(Box::new(JoiningNode { key: attested.key, status }))
        })
    }
}

async fn attest(
    client: &Client,
    nodes: &dyn NodeClient,
    clock: &Clock,
    view: &ClusterView,
    cluster_uid: &str,
    pod: &Pod,
    address: SocketAddr,
) -> Result<Attested, Unattested> {
    let nonce: [u8; 32] = rand::random();
    let asked = clock.now();
    let (key, attestation) = nodes.attest(address, &nonce, &view.cluster.chain()).await?;
    let measured = attestation.preflight.map(|found| measured(found, asked, clock.now()));
    check_claims(&attestation, cluster_uid, pod)?;
    let audience = token_audience(cluster_uid);
    let review = TokenReview {
        spec: TokenReviewSpec {
            token: Some(attestation.token.clone()),
            audiences: Some(vec![audience.clone()]),
        },
        ..TokenReview::default()
    };
    let reviews: Api<TokenReview> = Api::all(client.clone());
    let review =
        reviews.create(&PostParams::default(), &review).await.map_err(Unattested::Review)?;
    check_token(&review.status.unwrap_or_default(), &audience, &view.cluster, pod)?;
    Ok(Attested {
        key,
        possession: attestation.possession_signature()?,
        chain_id: attestation.chain_id.clone(),
        version: attestation.version.chars().take(64).collect(),
        measured,
    })
}

/// The node's clock, compared with the operator's between question and answer. Where the moment of
/// the answer leaves a range, the clock gets the benefit of the doubt.
fn measured(found: Preflight, asked: Timestamp, answered: Timestamp) -> Measurements {
    let clock = i64::try_from(found.clock_ms).unwrap_or(i64::MAX);
    let (least, most) = (
        clock.saturating_sub(answered.as_millisecond()),
        clock.saturating_sub(asked.as_millisecond()),
    );
    let clock_ahead_ms = if least > 0 { least } else { most.min(0) };
    Measurements {
        synced_write_ms: found.synced_write_ms,
        clock_ahead_ms,
        datagrams: BTreeMap::new(),
    }
}

/// Why a node is not believed to be the pod at its address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PodIdentityError {
    /// It says that it is another one.
    #[error("it says that its {what} is {said:?}, but the API server says {expected:?}")]
    Claim {
        /// Which claim.
        what: &'static str,
        /// The node's word.
        said: String,
        /// The API server's word.
        expected: String,
    },
    /// The API server does not know its token.
    #[error("the API server rejects its token: {0}")]
    Token(String),
    /// Its token is for somebody else.
    #[error("its token is not for the audience {0}")]
    Audience(String),
    /// Its token is another ServiceAccount's.
    #[error("its token is of {found}, not of {expected}")]
    User {
        /// The user that it names.
        found: String,
        /// The user that it should name.
        expected: String,
    },
    /// Its token is another pod's.
    #[error("its token names the {key} {found:?}, not {expected:?}")]
    Pod {
        /// `pod-name` or `pod-uid`.
        key: &'static str,
        /// The values that it names.
        found: Vec<String>,
        /// The value that it should name.
        expected: String,
    },
}

/// Whether a node says that it is the pod that the API server has at this address.
///
/// # Errors
/// The first claim that does not hold.
pub fn check_claims(
    attestation: &Attestation,
    cluster_uid: &str,
    pod: &Pod,
) -> Result<(), PodIdentityError> {
    for (what, said, expected) in [
        ("pod name", &attestation.pod_name, pod.name.as_str()),
        ("pod UID", &attestation.pod_uid, pod.uid.as_str()),
        ("cluster UID", &attestation.cluster_uid, cluster_uid),
    ] {
        if said != expected {
            let said = said.chars().take(64).collect();
            return Err(PodIdentityError::Claim { what, said, expected: expected.to_string() });
        }
    }
    Ok(())
}

/// Whether the API server vouches that the token is of this very pod, and meant for this cluster's
/// operator.
///
/// # Errors
/// The first fault.
pub fn check_token(
    review: &TokenReviewStatus,
    audience: &str,
    cluster: &Cluster,
    pod: &Pod,
) -> Result<(), PodIdentityError> {
    if review.authenticated != Some(true) {
        let why = review.error.as_deref().unwrap_or("not authenticated");
        return Err(PodIdentityError::Token(why.to_string()));
    }
    if !review.audiences.as_deref().unwrap_or_default().iter().any(|one| one == audience) {
        return Err(PodIdentityError::Audience(audience.to_string()));
    }
    let user = review.user.clone().unwrap_or_default();
    let expected = cluster.names.service_account_user();
    if user.username.as_deref() != Some(expected.as_str()) {
        let found = user.username.unwrap_or_else(|| "nobody".to_string());
        return Err(PodIdentityError::User { found, expected });
    }
    let extra = user.extra.unwrap_or_default();
    for (key, expected) in [("pod-name", &pod.name), ("pod-uid", &pod.uid)] {
        let found = extra.get(&format!("authentication.kubernetes.io/{key}"));
        if found.map(Vec::as_slice) != Some(std::slice::from_ref(expected)) {
            let found = found.cloned().unwrap_or_default();
            return Err(PodIdentityError::Pod { key, found, expected: expected.clone() });
        }
    }
    Ok(())
}
