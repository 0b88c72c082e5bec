//! Access to the nodes' archives: the control key, the key of each Job, and opening an archive.

use super::{
    jobs::{Frame, Source},
    progress::{self, Run, Upload},
};
use crate::{
    cluster::{
        observe::{Observation, read_key},
        validate::{Cluster, control_address},
        view::Report,
    },
    names::{MANAGER, SEED_KEY},
};
use cretoai_control::{
    api::NodeStatus,
    archive::ArchiveClient,
    client::ControlError,
    keys::{KeyError, SecretKey},
};
use cretoai_types::{Hash, NotAHash};
use k8s_openapi::{api::core::v1::Secret, jiff::Timestamp};
use kube::{Api, Client, Resource, ResourceExt, api::PostParams};
use std::net::SocketAddr;

/// Why no node can be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Closed {
    /// The Secret of the control key holds none.
    #[error("Secret {0} with the control key is not usable")]
    ControlKey(String),
    /// The key that was made for the Job cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// While there may be a quorum, only a node that votes has the newest records.
    #[error("no node votes, so that none has the newest records")]
    NoneVotes,
    /// A node does not tell its key.
    #[error("{pod} has no fingerprint: {source}")]
    Fingerprint {
        /// Its pod.
        pod: String,
        /// The fault in the text.
        source: NotAHash,
    },
    /// A node refuses, or does not answer.
    #[error("{pod} does not open its archive: {source}")]
    Node {
        /// Its pod.
        pod: String,
        /// The answer.
        source: ControlError,
    },
}

impl Source {
    /// The fingerprint of its key.
    pub(super) fn fingerprint(&self) -> Result<Hash, Closed> {
        self.key.parse().map_err(|source| Closed::Fingerprint { pod: self.pod.clone(), source })
    }
}

/// Opens the archive of the healthiest node that lets it be opened. Returns since when it has been
/// open, too.
pub(super) async fn open(
    nodes: &[(SocketAddr, NodeStatus)],
    tried: &[Upload],
    has_quorum: bool,
    control: &SecretKey,
    seed: &[u8; 32],
) -> Result<(Source, Timestamp), Closed> {
    let reader = SecretKey::from_seed(seed)?.public_key().fingerprint();
    let mut tried = tried.to_vec();
    let mut why = Closed::NoneVotes;
    for _ in nodes {
        let Some(source) = progress::choose(nodes, &tried, has_quorum) else { break };
        let key = source.fingerprint()?;
        let archive = ArchiveClient::new(control.clone(), source.address, key);
        let opened_at = Timestamp::now();
        match archive.open(reader).await {
            Ok(()) => return Ok((source, opened_at)),
            Err(error) => why = Closed::Node { pod: source.pod.clone(), source: error },
        }
        let run = Run::Failed(why.to_string());
        tried.push(Upload { node: source.pod, run, check: None, is_lost: false });
    }
    Err(why)
}

/// Creates an object in its namespace. Says whether it was not there yet.
pub(super) async fn create<K>(client: &Client, object: &K) -> Result<bool, kube::Error>
where
    K: Resource<Scope = kube::core::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::Serialize
        + serde::de::DeserializeOwned,
    K::DynamicType: Default,
{
    let namespace = object.meta().namespace.clone().unwrap_or_default();
    let api: Api<K> = Api::namespaced(client.clone(), &namespace);
    let parameters = PostParams { field_manager: Some(MANAGER.into()), ..PostParams::default() };
    match api.create(&parameters, object).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
        Err(error) => Err(error),
    }
}

/// The seed of the key for the Job `name`, made once. Nothing while the Secret of that name is of
/// another owner, such as a deleted CretoBackup with which it is about to go.
pub(super) async fn made_key(
    client: &Client,
    frame: &Frame<'_>,
    name: &str,
) -> Result<Option<[u8; 32]>, kube::Error> {
    let fresh: [u8; 32] = rand::random();
    if create(client, &frame.key(name, &fresh)).await? {
        return Ok(Some(fresh));
    }
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &frame.cluster.names.namespace);
    Ok(seed(&secrets.get(name).await?, frame))
}

/// The seed in a Secret, if that belongs to the frame's owner.
pub(super) fn seed(secret: &Secret, frame: &Frame<'_>) -> Option<[u8; 32]> {
    let is_ours = secret.owner_references().iter().any(|owner| owner.uid == frame.owner.uid);
    let seed = secret.data.as_ref().and_then(|data| data.get(SEED_KEY)).filter(|_| is_ours);
    seed?.0.as_slice().try_into().ok()
}

/// The control key of a cluster, or why there is none.
pub(super) async fn control_key(
    client: &Client,
    cluster: &Cluster,
) -> Result<Result<SecretKey, Closed>, kube::Error> {
    let name = cluster.names.control_key();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &cluster.names.namespace);
    let (_, key) = read_key(secrets.get_opt(&name).await?.as_ref(), &cluster.uid);
    Ok(key.ok_or(Closed::ControlKey(name)))
}

/// The nodes that answered, with their addresses.
pub(super) fn nodes(seen: &Observation) -> Vec<(SocketAddr, NodeStatus)> {
    let answered = seen.view.reports.iter().filter_map(|(ordinal, report)| match report {
        Report::Status(status) => {
            let pod = seen.view.pods.get(ordinal)?;
            Some((control_address(pod.ip?), status.as_ref().clone()))
        }
        _ => None,
    });
    answered.collect()
}
