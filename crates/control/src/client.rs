//! A client for port 9000, for the operator and the tests.
//!
//! The rule: the client believes a node only by its key. [`ControlClient::attest`] learns a key
//! together with proofs of it. Every other call names the key that it expects.

use crate::{
    api::{
        ATTEST_PATH, AttestRequest, Attestation, AttestationError, CONSENT_PATH, CONTROL_ALPN,
        Consent, ConsentRequest, DATAGRAMS_PATH, Datagrams, DatagramsRequest, EPOCHS_PATH,
        GATEWAY_PATH, GENESIS_PATH, Gateway, LEARNER_GENESIS_PATH, LEARNERS_PATH, Learners,
        MAX_BODY, MAX_STATUS, NodeStatus, Problem, RECONFIG_PATH, REJOIN_PATH, ROTATE_PATH,
        RotateRequest, Rotated, STATUS_PATH, decode_base64, encode_base64,
    },
    keys::{MlDsa87, SecretKey},
    report::NodeReport,
    tls::{self, Expect, TlsError},
};
use cretoai_types::{
    Change, Epoch, EpochStep, Hash, NodeId, PublicKey, Ready, Signature, SignedGenesis,
    SignedReconfig, decode, encode,
};
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::{future::Future, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The most time that one call may take, the connection included.
pub const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The delays before the retries of an interrupted handshake.
const BACKOFF: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_millis(200), Duration::from_millis(800)];

/// Why a call to a node failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The client's own key cannot be used for TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Nothing listens at the address, or the network does not let the client through.
    #[error("no connection to {address}: {source}; is the pod running, and does a NetworkPolicy \
        allow port {}?", .address.port())]
    Connect {
        /// The node's address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The TLS handshake failed: the node has another key than expected, does not admit ours, or
    /// closed the connection.
    #[error("TLS with {address}: {source}; {}", handshake_advice(.source))]
    Handshake {
        /// The node's address.
        address: SocketAddr,
        /// The error of rustls.
        source: io::Error,
    },
    /// The HTTP exchange failed, or the answer is not of the expected form.
    #[error("HTTP with {address}: {reason}")]
    Http {
        /// The node's address.
        address: SocketAddr,
        /// The reason.
        reason: String,
    },
    /// No answer came within [`CALL_LIMIT`].
    #[error("{address} did not respond within {} s", CALL_LIMIT.as_secs())]
    Timeout {
        /// The node's address.
        address: SocketAddr,
    },
    /// The node refused.
    #[error("{address} returned {status} ({code}): {message}")]
    Refused {
        /// The node's address.
        address: SocketAddr,
        /// The HTTP status.
        status: StatusCode,
        /// The error's fixed word.
        code: String,
        /// The error's sentence.
        message: String,
    },
    /// The node's identity is not proven.
    #[error("attestation of {address} is invalid: {source}")]
    Attestation {
        /// The node's address.
        address: SocketAddr,
        /// The reason.
        source: AttestationError,
    },
}

/// Whether the connection ended without a TLS alert. A node does that to a slow handshake or when
/// it is out of connections. It rejects a key with an alert.
fn is_interrupted(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
}

fn handshake_advice(error: &io::Error) -> &'static str {
    if is_interrupted(error) {
        "the node closed the connection, as it does when overloaded or restarting; try again"
    } else {
        "the node admits only the control key that its CRETO_CONTROL_KEY names"
    }
}

/// A client with one key. Every call makes a connection of its own.
#[derive(Clone)]
pub struct ControlClient {
    config: rustls::ClientConfig,
}

impl ControlClient {
    /// A client that shows `key` to the nodes: their control key.
    ///
    /// # Errors
    /// [`ControlError::Tls`] if the key cannot be used for TLS.
    pub fn new(key: &SecretKey) -> Result<Self, ControlError> {
        Ok(Self { config: tls::client_config(key, Expect::Any, CONTROL_ALPN)? })
    }

    /// Attests the node at `address`. The holder of the returned key gave the returned answer to
    /// this `nonce`, and agrees to be a validator of the chain with this name.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn attest(
        &self,
        address: SocketAddr,
        nonce: &[u8; 32],
        chain_name: &str,
    ) -> Result<(PublicKey, Attestation), ControlError> {
        let question =
            AttestRequest { nonce: hex::encode(nonce), chain_name: chain_name.to_owned() };
        let body = serde_json::to_vec(&question)
            .map_err(|e| ControlError::Http { address, reason: e.to_string() })?;
        let call =
            self.call(address, Expect::Any, Method::POST, ATTEST_PATH, "application/json", body);
        let (key, answer) = call.await?;
        let attestation: Attestation = read_json(address, &answer)?;
        attestation
            .verify(&MlDsa87, &key, nonce, chain_name)
            .map_err(|source| ControlError::Attestation { address, source })?;
        Ok((key, attestation))
    }

    /// Has a node that waits for its genesis send datagrams to others that wait, too. Returns the
    /// length of the longest one that each of them answered, or 0.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if the node has a genesis, and every other kind.
    pub async fn datagrams(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        peers: &[SocketAddr],
    ) -> Result<Vec<u16>, ControlError> {
        let expect = Expect::Key(expect.clone());
        let body = serde_json::to_vec(&DatagramsRequest { peers: peers.to_vec() })
            .map_err(|e| ControlError::Http { address, reason: e.to_string() })?;
        let call =
            self.call(address, expect, Method::POST, DATAGRAMS_PATH, "application/json", body);
        let answer: Datagrams = read_json(address, &call.await?.1)?;
        Ok(answer.longest)
    }

    /// Gives a member its genesis. The node accepts the same genesis again.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if the node's volume holds another chain, and
    /// every other kind.
    pub async fn put_genesis(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        genesis: &SignedGenesis,
    ) -> Result<(), ControlError> {
        let expect = Expect::Key(expect.clone());
        let body = genesis.encode();
        self.call(address, expect, Method::PUT, GENESIS_PATH, "application/octet-stream", body)
            .await?;
        Ok(())
    }

    /// Gives the genesis to a node that it does not name, so that the node follows the chain as a
    /// learner.
    ///
    /// # Errors
    /// As [`Self::put_genesis`].
    pub async fn put_genesis_to_learner(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        genesis: &SignedGenesis,
    ) -> Result<(), ControlError> {
        let expect = Expect::Key(expect.clone());
        let body = genesis.encode();
        self.call(
            address,
            expect,
            Method::PUT,
            LEARNER_GENESIS_PATH,
            "application/octet-stream",
            body,
        )
        .await?;
        Ok(())
    }

    /// Asks a node for the genesis of its chain. The caller has to verify it, and then it does not
    /// matter who answered.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 404 if the node has none, and every other kind.
    pub async fn genesis(&self, address: SocketAddr) -> Result<SignedGenesis, ControlError> {
        let content_type = "application/octet-stream";
        let call = self.call(address, Expect::Any, Method::GET, GENESIS_PATH, content_type, vec![]);
        let (_, answer) = call.await?;
        SignedGenesis::decode(&answer)
            .map_err(|error| ControlError::Http { address, reason: error.to_string() })
    }

    /// Lets the holders of `keys` connect to the node and fetch for an hour.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn admit_learners(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        keys: &[PublicKey],
    ) -> Result<(), ControlError> {
        let expect = Expect::Key(expect.clone());
        let learners =
            Learners { keys: keys.iter().map(|key| encode_base64(key.as_bytes())).collect() };
        let body = serde_json::to_vec(&learners)
            .map_err(|e| ControlError::Http { address, reason: e.to_string() })?;
        self.call(address, expect, Method::PUT, LEARNERS_PATH, "application/json", body).await?;
        Ok(())
    }

    /// Has port 8080 of the node serve only the holder of the key with this fingerprint, or
    /// everybody.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn admit_gateway(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        gateway: Option<Hash>,
    ) -> Result<(), ControlError> {
        let expect = Expect::Key(expect.clone());
        let body = serde_json::to_vec(&Gateway { key: gateway.map(|key| key.to_string()) })
            .map_err(|e| ControlError::Http { address, reason: e.to_string() })?;
        self.call(address, expect, Method::PUT, GATEWAY_PATH, "application/json", body).await?;
        Ok(())
    }

    /// Lets the node give up its records for a snapshot, while `sequence` is its newest.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if it is at another sequence, and every other kind.
    pub async fn rejoin(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        sequence: u64,
    ) -> Result<(), ControlError> {
        let (expect, body) = (Expect::Key(expect.clone()), sequence.to_string().into_bytes());
        self.call(address, expect, Method::PUT, REJOIN_PATH, "application/json", body).await?;
        Ok(())
    }

    /// Asks a node for its part of an order that concerns its key: its signature, and if the change
    /// brings it in, its READY, a recent chain hash.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if it is in another epoch or the change does not
    /// concern its key, and every other kind.
    pub async fn consent(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        epoch: Epoch,
        change: &Change,
    ) -> Result<(Option<Ready>, Signature), ControlError> {
        let question = ConsentRequest { epoch: epoch.0, change: encode_base64(&encode(change)) };
        let body = serde_json::to_vec(&question)
            .map_err(|e| ControlError::Http { address, reason: e.to_string() })?;
        let call = self.call(
            address,
            Expect::Key(expect.clone()),
            Method::POST,
            CONSENT_PATH,
            "application/json",
            body,
        );
        let (_, answer) = call.await?;
        let answer: Consent = read_json(address, &answer)?;
        let unreadable = |what: &str| ControlError::Http {
            address,
            reason: format!("the node's {what} cannot be read"),
        };
        let ready = answer.ready.map(|ready| {
            decode_base64(&ready)
                .and_then(|bytes| decode(&bytes).ok())
                .ok_or_else(|| unreadable("READY"))
        });
        let signature = decode_base64(&answer.signature)
            .and_then(|bytes| Signature::from_slice(&bytes))
            .ok_or_else(|| unreadable("signature"))?;
        Ok((ready.transpose()?, signature))
    }

    /// Asks a validator for its next key, and for the signatures of both keys under the change that
    /// brings it in.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if it is in another epoch, and every other kind.
    pub async fn rotate(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        epoch: Epoch,
        id: NodeId,
    ) -> Result<(PublicKey, Vec<Signature>), ControlError> {
        let question = RotateRequest { epoch: epoch.0, node_id: id.0 };
        let body = serde_json::to_vec(&question)
            .map_err(|e| ControlError::Http { address, reason: e.to_string() })?;
        let expect = Expect::Key(expect.clone());
        let call = self.call(address, expect, Method::POST, ROTATE_PATH, "application/json", body);
        let answer: Rotated = read_json(address, &call.await?.1)?;
        let signature =
            |text: &String| decode_base64(text).and_then(|bytes| Signature::from_slice(&bytes));
        let key = decode_base64(&answer.public_key).and_then(|bytes| PublicKey::from_slice(&bytes));
        let consents: Option<Vec<Signature>> = answer.consents.iter().map(signature).collect();
        key.zip(consents).ok_or_else(|| ControlError::Http {
            address,
            reason: "the response is not a key with its signatures".into(),
        })
    }

    /// Hands in an order to change the validators. The order takes effect when a decision executes
    /// it; then the epoch in the status is the next one.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if it is void as far as the node knows or waits
    /// for signatures of admins, and every other kind.
    pub async fn reconfigure(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
        order: &SignedReconfig,
    ) -> Result<(), ControlError> {
        let expect = Expect::Key(expect.clone());
        self.call(
            address,
            expect,
            Method::POST,
            RECONFIG_PATH,
            "application/octet-stream",
            encode(order),
        )
        .await?;
        Ok(())
    }

    /// Asks the node for its status.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn status(
        &self,
        address: SocketAddr,
        expect: &PublicKey,
    ) -> Result<NodeStatus, ControlError> {
        let expect = Expect::Key(expect.clone());
        let (_, answer) = self
            .call(address, expect, Method::GET, STATUS_PATH, "application/json", vec![])
            .await?;
        read_json(address, &answer)
    }

    /// Asks whoever listens at the address for a status, and tells which key it proved. For a
    /// caller that does not know yet who is there.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn identify(
        &self,
        address: SocketAddr,
    ) -> Result<(PublicKey, NodeStatus), ControlError> {
        self.report(address).await.map(|(key, report)| (key, report.status))
    }

    /// Like [`Self::identify`], with the fields that only nodes report.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn report(
        &self,
        address: SocketAddr,
    ) -> Result<(PublicKey, NodeReport), ControlError> {
        let (key, answer) = self
            .call(address, Expect::Any, Method::GET, STATUS_PATH, "application/json", vec![])
            .await?;
        Ok((key, read_json(address, &answer)?))
    }

    /// Asks a node for the ends of the epochs from `first` on, as many as fit into one answer. They
    /// prove themselves, so it does not matter who answers.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn epoch_ends(
        &self,
        address: SocketAddr,
        first: Epoch,
    ) -> Result<Vec<EpochStep>, ControlError> {
        let path = format!("{EPOCHS_PATH}?from={}", first.0);
        let content_type = "application/octet-stream";
        let (_, answer) =
            self.call(address, Expect::Any, Method::GET, &path, content_type, vec![]).await?;
        decode(&answer).map_err(|error| ControlError::Http { address, reason: error.to_string() })
    }

    async fn call(
        &self,
        address: SocketAddr,
        expect: Expect,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Vec<u8>,
    ) -> Result<(PublicKey, Bytes), ControlError> {
        let config = Arc::new(tls::expecting(&self.config, expect));
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "node")
            .header(header::CONTENT_TYPE, content_type)
            .body(Full::new(Bytes::from(body)))
            .map_err(|e| ControlError::Http { address, reason: e.to_string() })?;
        within_limit(address, exchange(address, config, request)).await
    }
}

async fn within_limit<T>(
    address: SocketAddr,
    call: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, ControlError> {
    tokio::time::timeout(CALL_LIMIT, call).await.unwrap_or(Err(ControlError::Timeout { address }))
}

/// Opens a connection and returns the key that the node proved. An interrupted handshake is
/// retried, which is safe because no request has been sent.
pub(crate) async fn connect(
    address: SocketAddr,
    config: Arc<rustls::ClientConfig>,
) -> Result<(PublicKey, TlsStream<TcpStream>), ControlError> {
    for delay in BACKOFF {
        match connect_once(address, Arc::clone(&config)).await {
            Err(ControlError::Handshake { source, .. }) if is_interrupted(&source) => {
                tokio::time::sleep(delay).await;
            }
            result => return result,
        }
    }
    connect_once(address, config).await
}

async fn connect_once(
    address: SocketAddr,
    config: Arc<rustls::ClientConfig>,
) -> Result<(PublicKey, TlsStream<TcpStream>), ControlError> {
    let tcp = TcpStream::connect(address)
        .await
        .map_err(|source| ControlError::Connect { address, source })?;
    let name = ServerName::from(address.ip());
    let stream = TlsConnector::from(config)
        .connect(name, tcp)
        .await
        .map_err(|source| ControlError::Handshake { address, source })?;
    let key = stream.get_ref().1.peer_certificates().and_then(tls::peer_key).ok_or_else(|| {
        ControlError::Http { address, reason: "the node presented no key".into() }
    })?;
    Ok((key, stream))
}

async fn exchange(
    address: SocketAddr,
    config: Arc<rustls::ClientConfig>,
    request: Request<Full<Bytes>>,
) -> Result<(PublicKey, Bytes), ControlError> {
    let http = |reason: String| ControlError::Http { address, reason };
    // The operator asks all nodes of a cluster for their status at once, and any of them may lie.
    let limit = if request.uri().path() == STATUS_PATH { MAX_STATUS } else { MAX_BODY };
    let (key, stream) = connect(address, config).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|e| http(e.to_string()))?;
    let answer = async {
        let response = sender.send_request(request).await.map_err(|e| describe(address, &e))?;
        let (head, body) = response.into_parts();
        let body =
            Limited::new(body, limit).collect().await.map_err(|e| http(e.to_string()))?.to_bytes();
        if head.status.is_success() {
            return Ok(body);
        }
        let (code, message) = match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) => (problem.code.clone(), problem.sentence()),
            Err(_) => {
                ("unknown".into(), String::from_utf8_lossy(&body).chars().take(200).collect())
            }
        };
        Err(ControlError::Refused { address, status: head.status, code, message })
    };
    // The request only moves while the connection is polled. The connection ends with the answer.
    let mut answer = std::pin::pin!(answer);
    let mut connection = std::pin::pin!(connection);
    let answer = tokio::select! {
        answer = &mut answer => answer,
        ended = &mut connection => match ended {
            Ok(()) => answer.await,
            Err(e) => Err(describe(address, &e)),
        },
    };
    answer.map(|body| (key, body))
}

/// Turns an error of hyper into ours. A server refuses a TLS 1.3 client key after the client has
/// finished its own handshake, so the refusal comes back on the first read. It is reported as a
/// failed handshake.
pub(crate) fn describe(address: SocketAddr, error: &hyper::Error) -> ControlError {
    let mut cause = std::error::Error::source(error);
    while let Some(e) = cause {
        if let Some(io) = e.downcast_ref::<io::Error>()
            && let Some(tls) = io.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>())
        {
            // A TLS alert means that the server rejected our key.
            let refused = matches!(tls, rustls::Error::AlertReceived(_));
            let kind = if refused { io::ErrorKind::PermissionDenied } else { io.kind() };
            return ControlError::Handshake {
                address,
                source: io::Error::new(kind, io.to_string()),
            };
        }
        cause = e.source();
    }
    let reason = std::error::Error::source(error)
        .map_or_else(|| error.to_string(), |s| format!("{error}: {s}"));
    ControlError::Http { address, reason }
}

fn read_json<T: serde::de::DeserializeOwned>(
    address: SocketAddr,
    body: &[u8],
) -> Result<T, ControlError> {
    serde_json::from_slice(body)
        .map_err(|e| ControlError::Http { address, reason: format!("unexpected response: {e}") })
}
