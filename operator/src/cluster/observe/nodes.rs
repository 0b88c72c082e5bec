//! Polls a cluster's nodes at the end of the observe stage, and checks who they are.
//!
//! The nodes are the pods that replicate the ledger (the chain), and a validator is a node that
//! votes. A node is trusted as a validator if it proves the key that the newest epoch (a period
//! with fixed validators) names for its pod. Any other node is attested: it presents its key and
//! its pod's ServiceAccount token, which the API server reviews. Before the genesis, which starts
//! the chain, that applies to all nodes.
//!
//! Each node ends up as one `Report`:
//!
//! - `Status`: a validator.
//! - `Attested`: an attested node before the genesis.
//! - `JoiningNode`: an attested node of a running chain whose key is no validator's.
//! - `Refused`: a node that is not what it should be.
//! - `NotServing`, `Silent` or `Unreviewed`: the connection was refused, there was no usable
//!   response, or the TokenReview request failed.
//!
//! The genesis begins epoch 0. Each epoch ends with a signed change that names the next validators,
//! and the nodes serve these ends. An epoch is proven once all ends before it are verified.
//!
//! Invariant: an epoch is believed only with a chain of signatures from the genesis.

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
use tracing::{debug, warn};

/// The most characters that are kept of a text that a node reports.
const MAX_REPORTED_CHARS: usize = 64;

/// The newest proven epoch of a cluster. It is shared by all its reconciles, so that no proof is
/// fetched twice.
pub type KnownEpoch = Mutex<Option<Arc<ProvenEpoch>>>;

/// The parts of a [`ClusterView`] that come from the nodes.
#[derive(Default)]
pub(super) struct Responses {
    pub(super) reports: BTreeMap<usize, Report>,
    pub(super) storage: BTreeMap<usize, StorageStatus>,
    /// Which older records each node holds.
    pub(super) histories: BTreeMap<usize, History>,
    pub(super) epoch: Option<Arc<ProvenEpoch>>,
}

/// Polls all nodes concurrently. Once there is a chain, the result includes the newest epoch that
/// they prove.
pub(super) async fn poll(
    client: &Client,
    nodes: &dyn NodeClient,
    clock: &Clock,
    view: &ClusterView,
    known: &KnownEpoch,
) -> Responses {
    let pods = || {
        view.pods
            .iter()
            .filter_map(|(ordinal, pod)| Some((*ordinal, pod, control_address(pod.ip?))))
    };
    let GenesisConfigMap::Present { genesis, created_for, .. } = &view.genesis else {
        // Without a genesis no key is a validator's yet, so every node is attested.
        let attested = pods().map(|(ordinal, pod, address)| async move {
            let response =
                attest(client, nodes, clock, view, &view.cluster.uid, pod, address).await;
            (ordinal, response.map_or_else(Report::from, Report::Attested))
        });
        let mut reports = join_all(attested).await.into_iter().collect();
        try_datagrams(nodes, view, &mut reports).await;
        return Responses { reports, ..Responses::default() };
    };

    let requests = pods().map(|(ordinal, pod, address)| async move {
        (ordinal, pod, address, nodes.report(address).await)
    });
    let responses = join_all(requests).await;

    // Prove the newest epoch that a node claims, from the cached one on if that is of this chain.
    let chain = genesis.genesis.chain_id();
    let first = || Arc::new(ProvenEpoch::first(&genesis.genesis));
    let cached = known.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let cached = cached.filter(|cached| cached.chain == chain).unwrap_or_else(first);
    let claims = responses.iter().filter_map(|(.., address, response)| {
        let (_, report) = response.as_ref().ok()?;
        Some((*address, report.status.epoch))
    });
    let epoch = newest_epoch(nodes, cached, &claims.collect::<Vec<_>>(), known).await;

    // The report of a volume counts only if the node holds a validator's key.
    let storage = responses.iter().filter_map(|(ordinal, .., response)| {
        let (key, report) = response.as_ref().ok()?;
        epoch.validators.by_key(key).and(report.storage).map(|storage| (*ordinal, storage))
    });
    let histories = responses.iter().filter_map(|(ordinal, .., response)| {
        let (_, report) = response.as_ref().ok()?;
        Some((*ordinal, cretoai_control::account::history(report)))
    });
    let storage = storage.collect();
    let histories = histories.collect();

    let classifier = &Classifier { client, nodes, clock, view, uid: created_for, epoch: &epoch };
    let reports = responses.into_iter().map(|(ordinal, pod, address, response)| async move {
        let report = match response {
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

/// Has the nodes test whether they reach each other by UDP, once all of them wait for the genesis.
///
/// The validators will talk over QUIC. The length of the longest datagram that reached each peer is
/// added to the node's entry in `reports`. The chain may be bootstrapped in this reconcile, so the
/// test runs at once and waits for nothing but the responses.
async fn try_datagrams(
    nodes: &dyn NodeClient,
    view: &ClusterView,
    reports: &mut BTreeMap<usize, Report>,
) {
    let waiting = |ordinal: usize| {
        let Some(Report::Attested(attested)) = reports.get(&ordinal) else { return None };
        // A node with a chain waits for no genesis.
        if attested.chain_id.is_some() {
            return None;
        }
        let pod = view.pods.get(&ordinal)?;
        let address = control_address(pod.ip?);
        let key = attested.key.clone();
        Some((ordinal, Contact { pod: pod.name.clone(), address, key }))
    };

    let contacts: Option<Vec<(usize, Contact)>> = (0..view.cluster.replicas).map(waiting).collect();
    let Some(contacts) = contacts.filter(|contacts| contacts.len() > 1) else { return };

    let responses = contacts.iter().map(|(own, node)| {
        let others = contacts.iter().filter(|(other, _)| other != own);
        let peers = others.map(|(_, other)| SocketAddr::new(other.address.ip(), PEER_PORT));
        let peers: Vec<SocketAddr> = peers.collect();
        async move { nodes.datagrams(node, &peers).await }
    });

    for ((own, node), response) in contacts.iter().zip(join_all(responses).await) {
        let longest = match response {
            Ok(longest) => longest,
            Err(error) => {
                // The node's measurements then have no datagrams, so the preflight check fails.
                warn!(pod = node.pod, %error, "the UDP test of a node failed");
                continue;
            }
        };
        let others = contacts.iter().map(|(other, _)| *other).filter(|other| other != own);
        if let Some(Report::Attested(attested)) = reports.get_mut(own)
            && let Some(measured) = &mut attested.measured
        {
            measured.datagrams = others.zip(longest).collect();
        }
    }
}

/// Recovers the genesis of a running chain from any node, after its ConfigMap was deleted.
///
/// A node's copy counts only if it verifies and has the chain id that the status names.
pub(super) async fn regain(nodes: &dyn NodeClient, view: &ClusterView) -> Option<GenesisConfigMap> {
    let status = &view.cluster.status;
    if !status.bootstrapped {
        return None;
    }

    let chain = status.chain_id.as_deref()?;
    let addresses = view.pods.values().filter_map(|pod| Some(control_address(pod.ip?)));
    let responses = join_all(addresses.map(|address| nodes.genesis(address))).await;
    let genesis = responses.into_iter().flatten().find(|signed| {
        signed.genesis.chain_id().to_string() == chain && signed.verify(&MlDsa87).is_ok()
    })?;

    // The UID of the chain's first CretoCluster survives in a label on the volume claims.
    let created_for = view.volumes.values().find_map(|volume| volume.cluster_uid.clone())?;
    Some(GenesisConfigMap::Present {
        genesis: Arc::new(genesis),
        // `stored: false` makes the plan recreate the ConfigMap. Its annotations are lost.
        stored: false,
        created_for,
        owned: true,
        validators: None,
        image: None,
    })
}

impl From<NodeError> for Report {
    fn from(error: NodeError) -> Self {
        let reason = error.to_string();
        match error {
            // The peer responded, but its handshake was invalid, so it is not merely silent.
            NodeError::Control(ControlError::Handshake { source, .. })
                if source.kind() == ErrorKind::InvalidData =>
            {
                Self::Refused(reason)
            }
            NodeError::Control(ControlError::Connect { source, .. })
                if source.kind() == ErrorKind::ConnectionRefused =>
            {
                Self::NotServing(reason)
            }
            NodeError::Control(ControlError::Refused { .. } | ControlError::Attestation { .. }) => {
                Self::Refused(reason)
            }
            _ => Self::Silent(reason),
        }
    }
}

/// Why a node is not attested.
#[derive(Debug, thiserror::Error)]
enum Unattested {
    /// The node gave no valid response.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The TokenReview request failed.
    #[error("the TokenReview of its token failed: {}", Failure::of_request(.0))]
    Review(#[source] kube::Error),
    /// The response is not from the pod at that address.
    #[error(transparent)]
    Unproven(#[from] PodIdentityError),
    /// The response has no valid signature by which the node agrees to be a validator.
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

/// Returns the newest epoch that any node proves, by verifying each epoch's end from `cached` on.
///
/// `claims` has the address of each node and the epoch that it says it is in. Each round asks the
/// nodes that claim a later epoch, and the loop ends when none of them proves one.
///
/// There is no limit on the number of epochs, because in an earlier epoch the current validators
/// would count as foreign. A node that claims an epoch and proves none costs one request, and
/// nothing else.
async fn newest_epoch(
    nodes: &dyn NodeClient,
    cached: Arc<ProvenEpoch>,
    claims: &[(SocketAddr, u64)],
    known: &KnownEpoch,
) -> Arc<ProvenEpoch> {
    let mut newest = cached;
    loop {
        let number = newest.validators.epoch;
        let later = claims.iter().filter(|(_, epoch)| *epoch > number.0);
        let mut responses: FuturesUnordered<_> =
            later.map(|(address, _)| nodes.epoch_ends(*address, number)).collect();
        let mut epoch = newest.as_ref().clone();
        // A response holds only a few ends. The first response that proves one suffices, so that a
        // slow node cannot delay every round.
        while epoch.validators.epoch == number
            && let Some(response) = responses.next().await
        {
            let Ok(ends) = response else { continue };
            // `follow` advances `epoch` past each end that verifies.
            if let Err(error) = epoch.follow(&ends, &MlDsa87) {
                debug!(%error, "a node claims a later epoch and does not prove it");
            }
        }

        if epoch.validators.epoch == number {
            return newest;
        }
        newest = Arc::new(epoch);
        // Save the progress now, because the reconcile may end before the loop does.
        *known.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&newest));
    }
}

/// Tells validators, joining nodes and foreign nodes of a running chain apart.
struct Classifier<'a> {
    client: &'a Client,
    nodes: &'a dyn NodeClient,
    clock: &'a Clock,
    view: &'a ClusterView,
    /// UID of the CretoCluster that bootstrapped the chain.
    uid: &'a str,
    epoch: &'a ProvenEpoch,
}

impl Classifier<'_> {
    /// Classifies the node that responded with `key`. Returns `None` for a pod that is no validator
    /// and that the spec does not ask for, such as that of a validator that left.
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

        let chain = self.epoch.chain.to_string();
        let proven = self.epoch.validators.epoch.0;
        // Only this chain's epochs can be proven here, so a node of another chain is attested
        // below.
        if status.epoch > proven && status.chain_id.as_ref() == Some(&chain) {
            // The node may be a validator in that later epoch. So it is not classified as a joining
            // node, whose pod the plan could replace regardless of the quorum.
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

/// Obtains a node's key, and checks with the API server that the node runs in `pod`.
///
/// The node signs a random nonce, so that no old response can be replayed. It also supplies
/// `possession`, the signature by which it agrees to be a validator of this chain.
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
    let requested_at = clock.now();
    let (key, attestation) = nodes.attest(address, &nonce, &view.cluster.chain()).await?;
    let measured =
        attestation.preflight.map(|preflight| measured(preflight, requested_at, clock.now()));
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
        version: attestation.version.chars().take(MAX_REPORTED_CHARS).collect(),
        measured,
    })
}

/// Converts what a node has measured before the bootstrap (its preflight figures), and compares its
/// clock with the operator's.
///
/// The node read its clock at some time between request and response. Of the offsets that this
/// allows, the one closest to zero is used.
fn measured(
    preflight: Preflight,
    requested_at: Timestamp,
    responded_at: Timestamp,
) -> Measurements {
    let clock = i64::try_from(preflight.clock_ms).unwrap_or(i64::MAX);
    let least = clock.saturating_sub(responded_at.as_millisecond());
    let most = clock.saturating_sub(requested_at.as_millisecond());
    let clock_ahead_ms = if least > 0 { least } else { most.min(0) };
    Measurements {
        synced_write_ms: preflight.synced_write_ms,
        clock_ahead_ms,
        datagrams: BTreeMap::new(),
    }
}

/// Why a node is not believed to be the pod at its address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PodIdentityError {
    /// The node claims to be another pod, or of another cluster.
    #[error("it says that its {what} is {said:?}, but the API server says {expected:?}")]
    Claim {
        /// Which claim.
        what: &'static str,
        /// The value that the node reports.
        said: String,
        /// The value that the API server has.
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

/// Checks that a node claims to be the pod that the API server has at its address.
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
            let said = said.chars().take(MAX_REPORTED_CHARS).collect();
            return Err(PodIdentityError::Claim { what, said, expected: expected.to_string() });
        }
    }
    Ok(())
}

/// Checks that, according to the TokenReview, the token is of this very pod and meant for this
/// cluster's operator.
///
/// # Errors
/// The first check that fails.
pub fn check_token(
    review: &TokenReviewStatus,
    audience: &str,
    cluster: &Cluster,
    pod: &Pod,
) -> Result<(), PodIdentityError> {
    if review.authenticated != Some(true) {
        let reason = review.error.as_deref().unwrap_or("not authenticated");
        return Err(PodIdentityError::Token(reason.to_string()));
    }
    if !review.audiences.as_deref().unwrap_or_default().iter().any(|granted| granted == audience) {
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
