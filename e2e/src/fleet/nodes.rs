//! Pods without a kubelet, and nodes that speak the control interface and run nothing.
//!
//! The rule: they show what real ones at rest show, so that the operator does all that it does for
//! a real chain: it attests them, reviews their tokens, and gives them a genesis that they sign.

use anyhow::{Context, Result};
use cretoai_control::{
    api::{
        ATTEST_PATH, AttestRequest, Attestation, CONTROL_ALPN, GENESIS_PATH, NodeStatus,
        PeerStatus, Preflight, Role, STATUS_PATH, attest_message, encode_base64,
    },
    keys::SecretKey,
    tls::{Expect, server_config},
};
use cretoai_types::{Genesis, SignedGenesis};
use futures::StreamExt;
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::{
    authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec},
    core::v1::{Pod, ServiceAccount},
};
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams, PostParams},
    runtime::{WatchStreamExt, watcher},
};
use serde::Serialize;
use serde_json::json;
use std::{
    collections::HashSet,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::OnceCell,
};
use tokio_rustls::TlsAcceptor;

/// The first address of a pod. `scripts/long/fleet` makes a network in which all of 10.88.0.0/16 is
/// local.
const FIRST: Ipv4Addr = Ipv4Addr::new(10, 88, 1, 0);
const CONTROL_PORT: u16 = 9000;
/// Pods that get their addresses at a time.
const AT_ONCE: usize = 16;

/// The chain that a node is a validator of.
struct Chain {
    id: String,
    members: Vec<String>,
}

impl Chain {
    fn of(genesis: &Genesis) -> Self {
        let members = genesis.members.iter().map(|member| member.name.clone()).collect();
        Self { id: genesis.chain_id().to_string(), members }
    }
}

/// A node behind the address of a pod.
struct Node {
    pod: Pod,
    ordinal: usize,
    token: OnceCell<String>,
    chain: OnceLock<Chain>,
}

impl Node {
    fn new(pod: Pod) -> Option<Self> {
        let ordinal = pod.name_any().rsplit_once('-')?.1.parse().ok()?;
        Some(Self { pod, ordinal, token: OnceCell::new(), chain: OnceLock::new() })
    }

    /// The value of a variable of its container.
    fn variable(&self, name: &str) -> Option<&str> {
        let containers = &self.pod.spec.as_ref()?.containers;
        let mut variables = containers.iter().flat_map(|container| container.env.iter().flatten());
        variables.find(|variable| variable.name == name)?.value.as_deref()
    }

    /// The ServiceAccount of its pod, and the audience of the token in its volume.
    fn account(&self) -> Option<(&str, &str)> {
        let spec = self.pod.spec.as_ref()?;
        let projected = spec.volumes.iter().flatten().filter_map(|one| one.projected.as_ref());
        let mut sources = projected.flat_map(|one| one.sources.iter().flatten());
        let token = sources.find_map(|source| source.service_account_token.as_ref())?;
        Some((spec.service_account_name.as_deref()?, token.audience.as_deref()?))
    }
}

/// All nodes, in the order of their addresses.
pub struct Nodes {
    client: Client,
    /// One for each ordinal. Only the validators of one chain need different keys.
    keys: Vec<SecretKey>,
    tls: Vec<Arc<rustls::ServerConfig>>,
    all: Mutex<Vec<Arc<Node>>>,
}

impl Nodes {
    /// Nodes of clusters of at most `validators`.
    ///
    /// # Errors
    /// No key can be made.
    pub fn new(client: &Client, validators: usize) -> Result<Arc<Self>> {
        let keys: Result<Vec<SecretKey>, _> =
            (0..validators).map(|_| SecretKey::generate()).collect();
        let keys = keys?;
        let tls = |key| Ok(Arc::new(server_config(key, Arc::new(Expect::Any), CONTROL_ALPN)?));
        let tls: Result<Vec<_>> = keys.iter().map(tls).collect();
        Ok(Arc::new(Self { client: client.clone(), keys, tls: tls?, all: Mutex::default() }))
    }

    fn all(&self) -> MutexGuard<'_, Vec<Arc<Node>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives pods an address and calls them ready, as a kubelet does. Ends only with an error.
    ///
    /// # Errors
    /// The API server does not take a status.
    pub async fn start_pods(self: Arc<Self>) -> Result<()> {
        let pods = watcher(Api::<Pod>::all(self.client.clone()), watcher::Config::default());
        let known = Mutex::new(HashSet::new());
        let results = pods.default_backoff().applied_objects().map(|pod| async {
            let pod = pod?;
            let uid = pod.uid().context("a pod without UID")?;
            let index = {
                let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
                if !known.insert(uid) {
                    return anyhow::Ok(());
                }
                let mut all = self.all();
                all.push(Arc::new(Node::new(pod.clone()).context("a pod without ordinal")?));
                all.len() - 1
            };
            let address = Ipv4Addr::from(u32::from(FIRST) + u32::try_from(index)?);
            self.start(&pod, address).await
        });
        let mut results = std::pin::pin!(results.buffer_unordered(AT_ONCE));
        while let Some(result) = results.next().await {
            result?;
        }
        anyhow::bail!("the watch of pods ended")
    }

    async fn start(&self, pod: &Pod, address: Ipv4Addr) -> Result<()> {
        let since = "2026-01-01T00:00:00Z";
        let status = json!({ "status": {
            "phase": "Running",
            "podIP": address,
            "podIPs": [{ "ip": address }],
            "conditions": [{ "type": "Ready", "status": "True", "lastTransitionTime": since }],
            "containerStatuses": [{
                "name": "node", "image": "none", "imageID": "none", "ready": true,
                "restartCount": 0, "state": { "running": { "startedAt": since } },
            }],
        }});
        let api: Api<Pod> =
            Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
        let name = pod.name_any();
        let patched = api.patch_status(&name, &PatchParams::default(), &Patch::Merge(status)).await;
        patched.with_context(|| format!("the status of pod {name}"))?;
        Ok(())
    }

    /// Serves the control ports of all nodes. Ends only with an error.
    ///
    /// # Errors
    /// The port is taken.
    pub async fn serve(self: Arc<Self>) -> Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, CONTROL_PORT)).await?;
        loop {
            let (socket, _) = listener.accept().await?;
            // A caller that hangs up concerns nobody else.
            tokio::spawn(Arc::clone(&self).serve_one(socket));
        }
    }

    async fn serve_one(self: Arc<Self>, socket: TcpStream) -> Result<()> {
        let IpAddr::V4(address) = socket.local_addr()?.ip() else {
            anyhow::bail!("no node has an address of version 6")
        };
        let index = u32::from(address).checked_sub(u32::from(FIRST)).context("no pod's address")?;
        let node = self.all().get(usize::try_from(index)?).cloned().context("no such node")?;
        let tls = self.tls.get(node.ordinal).context("no key for this ordinal")?;
        let stream = TlsAcceptor::from(Arc::clone(tls)).accept(socket).await?;
        let answer = service_fn(|request| self.answer(&node, request));
        http1::Builder::new().serve_connection(TokioIo::new(stream), answer).await?;
        Ok(())
    }

    async fn answer(
        &self,
        node: &Node,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        match (&head.method, head.uri.path()) {
            (&Method::GET, STATUS_PATH) => json_of(&self.status(node)?),
            (&Method::POST, ATTEST_PATH) => json_of(&self.attest(node, &body).await?),
            (&Method::PUT, GENESIS_PATH) => {
                let genesis = SignedGenesis::decode(&body)?.genesis;
                node.chain.get_or_init(|| Chain::of(&genesis));
                Ok(answered(StatusCode::NO_CONTENT, Bytes::new()))
            }
            _ => Ok(answered(StatusCode::NOT_FOUND, Bytes::new())),
        }
    }

    fn key(&self, node: &Node) -> Result<&SecretKey> {
        self.keys.get(node.ordinal).context("no key for this ordinal")
    }

    /// The account of a validator at rest, or of a node that waits for its genesis.
    fn status(&self, node: &Node) -> Result<NodeStatus> {
        let (name, chain) = (node.pod.name_any(), node.chain.get());
        let members = chain.map(|chain| chain.members.as_slice()).unwrap_or_default();
        let peer = |name: &String| PeerStatus {
            name: name.clone(),
            connected: true,
            sequence: 0,
            last_seen_ms: Some(100),
        };
        let peers = members.iter().filter(|member| **member != name);
        let chain_id = chain.map(|chain| chain.id.clone());
        Ok(NodeStatus {
            node_id: u32::try_from(node.ordinal).ok().filter(|_| chain.is_some()),
            key_fingerprint: self.key(node)?.public_key().fingerprint().to_string(),
            role: if chain.is_some() { Role::Validator } else { Role::Waiting },
            active: true,
            leader: members.first().cloned(),
            chain_hash: chain_id.clone().unwrap_or_default(),
            chain_id,
            first: 1,
            peers: peers.map(peer).collect(),
            version: env!("CARGO_PKG_VERSION").into(),
            ready: chain.is_some(),
            name,
            ..NodeStatus::default()
        })
    }

    async fn attest(&self, node: &Node, question: &[u8]) -> Result<Attestation> {
        let question: AttestRequest = serde_json::from_slice(question)?;
        let nonce = <[u8; 32]>::try_from(hex::decode(&question.nonce)?.as_slice())?;
        let (key, name) = (self.key(node)?, node.pod.name_any());
        let pod_uid = node.pod.uid().unwrap_or_default();
        let cluster_uid = node.variable("CRETO_CLUSTER_UID").unwrap_or_default();
        let proof = key.sign(&attest_message(&nonce, cluster_uid, &pod_uid));
        let possession = key.sign(&Genesis::possession_message(&question.chain_name, &name));
        let clock = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
        Ok(Attestation {
            public_key: encode_base64(key.public_key().as_bytes()),
            pod_name: name,
            pod_uid,
            cluster_uid: cluster_uid.into(),
            proof: encode_base64(proof.as_bytes()),
            possession: encode_base64(possession.as_bytes()),
            token: node.token.get_or_try_init(|| self.token(node)).await?.clone(),
            chain_id: node.chain.get().map(|chain| chain.id.clone()),
            version: env!("CARGO_PKG_VERSION").into(),
            preflight: Some(Preflight { clock_ms: u64::try_from(clock)?, synced_write_ms: 1 }),
        })
    }

    /// The token that a kubelet would project into the pod.
    async fn token(&self, node: &Node) -> Result<String> {
        let (account, audience) = node.account().context("a pod without a token's volume")?;
        let request = TokenRequest {
            spec: TokenRequestSpec {
                audiences: vec![audience.into()],
                bound_object_ref: Some(BoundObjectReference {
                    api_version: Some("v1".into()),
                    kind: Some("Pod".into()),
                    name: node.pod.metadata.name.clone(),
                    uid: node.pod.metadata.uid.clone(),
                }),
                expiration_seconds: Some(3600),
            },
            ..TokenRequest::default()
        };
        let namespace = node.pod.namespace().unwrap_or_default();
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), &namespace);
        let parameters = PostParams::default();
        let answer = accounts.create_token_request(account, &parameters, &request);
        Ok(answer.await?.status.context("the API server gave no token")?.token)
    }
}

fn json_of(value: &impl Serialize) -> Result<Response<Full<Bytes>>> {
    Ok(answered(StatusCode::OK, serde_json::to_vec(value)?.into()))
}

fn answered(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let mut answer = Response::new(Full::new(body));
    *answer.status_mut() = status;
    answer
}
