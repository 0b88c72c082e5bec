//! Port 9000: attestation, genesis, reconfiguration and status for the holder of the node's control
//! key, and the archive for its reader. See `cretoai_control::api` and `cretoai_control::archive`.

use super::{
    ApiError, ServerState, admin_events, archive, body::body, erasures, restore, resubmit,
    server_state::GenesisOfferError,
};
use crate::{
    process::version::VERSION,
    runtime::handle::{GenesisRefused, NodeHandle, OrderRefused},
    search::SearchIndex,
};
use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Query, Request, State, rejection::BytesRejection},
    http::{HeaderMap, Method, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use cretoai_control::{
    admin::ADMIN_EVENTS_PATH,
    api::{
        ATTEST_PATH, AttestRequest, Attestation, CONSENT_PATH, CONTROL_ALPN, Consent,
        ConsentRequest, DATAGRAMS_PATH, Datagrams, DatagramsRequest, EPOCHS_PATH, GATEWAY_PATH,
        GENESIS_PATH, Gateway, LEARNERS_PATH, Learners, MAX_BODY, RECONFIG_PATH, REJOIN_PATH,
        ROTATE_PATH, RotateRequest, Rotated, STATUS_PATH, attest_message, decode_base64,
        encode_base64,
    },
    archive::{
        ARCHIVE_PATH, ARCHIVER_LINEAGE_PATH, ARCHIVER_SNAPSHOT_PATH, BLOCKS_PATH, CUTOFF_PATH,
        INCREMENT_PATH, INFO_PATH, LINEAGE_PATH, LOSS_PATH, RECORDS_PATH, RESTORE_BLOCKS_PATH,
        RESTORE_EPOCH_ENDS_PATH, RESTORE_LINEAGE_PATH, RESTORE_PLAN_PATH, RESTORE_RECORDS_PATH,
        RESTORE_TAIL_PATH, SNAPSHOT_PATH, TAIL_PATH, WATERMARK_PATH,
    },
    keys::SecretKey,
    report::NodeReport,
    tls::{TlsError, peer_key, server_config},
};
use cretoai_serve::PeerCertificate;
use cretoai_types::{
    Change, Epoch, Genesis, Hash, MAX_MEMBERS, NodeId, PROTOCOL, PublicKey, Reconfig, Sequence,
    SignedGenesis, SignedReconfig, decode, encode,
};
use std::{collections::HashMap, sync::Arc};

const PATHS: &str = "POST /v1/attest, POST /v1/datagrams, GET and PUT /v1/genesis, \
    PUT /v1/learners, PUT /v1/gateway, POST /v1/consent, POST /v1/rotate, POST /v1/reconfig, \
    GET /v1/epochs, GET /v1/status, GET, PUT and DELETE /v1/archive, GET /v1/archive/lineage, \
    GET /v1/archive/records, GET /v1/archive/blocks, GET /v1/archive/info, \
    GET /v1/archive/snapshot, PUT and DELETE /v1/archiver, GET /v1/archiver/lineage, \
    GET /v1/archiver/snapshot, GET /v1/archiver/increment, PUT /v1/archiver/watermark, \
    POST /v1/archiver/cutoff, POST /v1/archiver/loss, POST /v1/admin-events, \
    GET and POST /v1/erasures, PUT /v1/rejoin, GET and PUT /v1/restore, \
    PUT /v1/restore/lineage, PUT /v1/restore/plan, PUT /v1/restore/records, \
    PUT /v1/restore/epoch-ends, \
    PUT /v1/restore/blocks, GET /v1/archive/tail, PUT /v1/restore/tail, POST /v1/tail/plan, \
    POST /v1/tail/claim and POST /v1/tail/resubmit";
/// A projected token has about 1 KiB.
const MAX_TOKEN: u64 = 64 * 1024;

/// TLS that admits only the control key, and the key for which the archive is open.
///
/// # Errors
/// When rustls does not take the node's key.
pub fn tls(server: &Arc<ServerState>) -> Result<rustls::ServerConfig, TlsError> {
    let admits = Arc::clone(server);
    let admit = move |key: &PublicKey| Role::of(&admits, key).next().is_some();
    server_config(&server.key, Arc::new(admit), CONTROL_ALPN)
}

/// The rights of a caller at this port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// The holder of the control key. It may do everything.
    Control,
    /// The reader of the archive. It may do nothing else.
    Reader,
    /// The continuous archiver. It may only read certified records, set watermarks, and log cutoffs
    /// and losses.
    Archiver,
    /// The writer of a restore. It may do nothing else.
    Writer,
}

impl Role {
    /// All roles of a key. One key may be both reader and archiver.
    fn of(server: &ServerState, key: &PublicKey) -> impl Iterator<Item = Self> + use<> {
        let (key, archive) = (key.fingerprint(), server.archive());
        let roles = [
            (Self::Control, server.identification.control == Some(key)),
            (Self::Reader, archive.is_some_and(|archive| archive.admits(key))),
            (Self::Archiver, archive.is_some_and(|archive| archive.archiver().admits(key))),
            (Self::Writer, server.restore().is_some_and(|restore| restore.admits(key))),
        ];
        roles.into_iter().filter_map(|(role, has_role)| has_role.then_some(role))
    }

    fn allows(self, method: &Method, path: &str) -> bool {
        match self {
            Self::Control => true,
            Self::Reader => {
                matches!(
                    path,
                    LINEAGE_PATH
                        | RECORDS_PATH
                        | BLOCKS_PATH
                        | INFO_PATH
                        | SNAPSHOT_PATH
                        | TAIL_PATH
                ) || (path == ARCHIVE_PATH && method == Method::DELETE)
            }
            Self::Archiver => {
                matches!(
                    path,
                    ARCHIVER_LINEAGE_PATH
                        | ARCHIVER_SNAPSHOT_PATH
                        | INCREMENT_PATH
                        | WATERMARK_PATH
                        | CUTOFF_PATH
                        | LOSS_PATH
                )
            }
            Self::Writer => matches!(
                path,
                RESTORE_LINEAGE_PATH
                    | RESTORE_PLAN_PATH
                    | RESTORE_RECORDS_PATH
                    | RESTORE_BLOCKS_PATH
                    | RESTORE_EPOCH_ENDS_PATH
                    | RESTORE_TAIL_PATH
            ),
        }
    }
}

/// Lets a request in by the key of its connection. The key is checked again, because an archive may
/// have been closed since the handshake.
async fn admit(State(server): State<Arc<ServerState>>, request: Request, next: Next) -> Response {
    let shown = request.extensions().get::<PeerCertificate>();
    let key = shown.and_then(|shown| peer_key(std::slice::from_ref(&shown.0)));
    let (method, path) = (request.method(), request.uri().path());
    if key.is_some_and(|key| Role::of(&server, &key).any(|role| role.allows(method, path))) {
        return next.run(request).await;
    }
    let message = "this operation requires the control key; an archive reader's key may only read \
         the open archive, and a restore writer's key may only write until the node has a genesis";
    ApiError::new(StatusCode::FORBIDDEN, "not_admitted", message).into_response()
}

/// The router of port 9000.
pub fn router(server: Arc<ServerState>) -> Router {
    Router::new()
        .route(ATTEST_PATH, post(attest))
        .route(DATAGRAMS_PATH, post(datagrams))
        .route(GENESIS_PATH, get(genesis).put(put_genesis))
        .route(LEARNERS_PATH, put(admit_learners))
        .route(GATEWAY_PATH, put(admit_gateway))
        .route(REJOIN_PATH, put(rejoin))
        .route(CONSENT_PATH, post(consent))
        .route(ROTATE_PATH, post(rotate))
        .route(RECONFIG_PATH, post(reconfigure))
        .route(EPOCHS_PATH, get(epochs))
        .route(STATUS_PATH, get(status))
        .route(ADMIN_EVENTS_PATH, post(admin_events::log))
        .route(cretoai_erasure::PATH, get(erasures::list).post(erasures::submit))
        .merge(archive::routes())
        .merge(restore::routes())
        .merge(resubmit::routes())
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .fallback(async || ApiError::no_such_path(PATHS))
        .method_not_allowed_fallback(async || ApiError::wrong_method(PATHS))
        .layer(middleware::from_fn_with_state(Arc::clone(&server), admit))
        .with_state(server)
}

async fn status(
    State(server): State<Arc<ServerState>>,
    index: Option<Extension<Arc<SearchIndex>>>,
) -> Json<NodeReport> {
    let mut report = server.report();
    if let (Some(storage), Some(index), Some(ledger)) =
        (&mut report.storage, index, server.ledger())
    {
        storage.search_paused = index.lacks_space(&**ledger);
    }
    Json(report)
}

async fn attest(
    State(server): State<Arc<ServerState>>,
    question: Result<Bytes, BytesRejection>,
) -> Result<Json<Attestation>, ApiError> {
    let question = body(question)?;
    let bad = |message: String| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_nonce", message).field("nonce")
    };
    let question: AttestRequest = serde_json::from_slice(&question).map_err(|e| {
        bad(format!(
            "{e}; send {{\"nonce\": \"64 hexadecimal digits\", \"chainName\": \"the chain's name\"}}"
        ))
    })?;
    let nonce: [u8; 32] = hex::decode(&question.nonce)
        .ok()
        .and_then(|bytes| bytes.try_into().ok())
        .ok_or_else(|| {
            bad("the nonce is not 64 hexadecimal digits; send 32 random bytes in hexadecimal"
                .into())
        })?;
    let who = &server.identification;
    let token = match &who.token_path {
        None => String::new(),
        Some(path) => read_token(path).await.map_err(|e| {
            let path = path.display();
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no_token",
                format!(
                    "the ServiceAccount token {path} cannot be read: {e}; project it into the pod"
                ),
            )
        })?,
    };
    let answer = Attestation {
        public_key: encode_base64(server.key.public_key().as_bytes()),
        pod_name: who.name.clone(),
        pod_uid: who.pod_uid.clone(),
        cluster_uid: who.cluster_uid.clone(),
        proof: encode_base64(
            server.key.sign(&attest_message(&nonce, &who.cluster_uid, &who.pod_uid)).as_bytes(),
        ),
        possession: encode_base64(
            server
                .key
                .sign(&Genesis::possession_message(&question.chain_name, &who.name))
                .as_bytes(),
        ),
        token,
        chain_id: server.chain_id().map(|id| id.to_string()),
        version: VERSION.into(),
        preflight: server.preflight(),
    };
    Ok(Json(answer))
}

async fn read_token(path: &std::path::Path) -> std::io::Result<String> {
    use tokio::io::AsyncReadExt;
    let mut token = String::new();
    tokio::fs::File::open(path).await?.take(MAX_TOKEN).read_to_string(&mut token).await?;
    Ok(token.trim().to_owned())
}

/// Asks other waiting nodes by UDP.
async fn datagrams(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Datagrams>, ApiError> {
    let bad = |message: String| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_peers", message).field("peers")
    };
    let question: DatagramsRequest = serde_json::from_slice(&body(bytes)?)
        .map_err(|e| bad(format!("{e}; send {{\"peers\": [\"10.0.0.1:9001\"]}}")))?;
    if question.peers.len() > MAX_MEMBERS {
        return Err(bad(format!(
            "{} addresses are too many; a chain has at most {MAX_MEMBERS} members",
            question.peers.len()
        )));
    }
    let longest = match server.asker() {
        Some(asker) => asker.ask(question.peers).await,
        None => None,
    };
    let longest = longest.ok_or_else(|| {
        let message = "this node has a genesis, or another process has its UDP port";
        ApiError::new(StatusCode::CONFLICT, "not_waiting", message)
    })?;
    Ok(Json(Datagrams { longest }))
}

/// Refuses a body that is not plain bytes.
fn check_octets(headers: &HeaderMap, what: &str) -> Result<(), ApiError> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|v| v.to_str().ok());
    if content_type == Some("application/octet-stream") {
        return Ok(());
    }
    let message = format!("send the encoded {what} with Content-Type: application/octet-stream");
    Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content_type", message)
        .field("Content-Type"))
}

fn ledger(server: &ServerState) -> Result<&Arc<dyn NodeHandle>, ApiError> {
    server.ledger().ok_or_else(|| {
        let message =
            format!("this node is {}; retry when it is running", server.status().waiting_for);
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", message).retry_after_ms(1_000)
    })
}

async fn admit_learners(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let bad =
        |message: String| ApiError::new(StatusCode::BAD_REQUEST, "bad_key", message).field("keys");
    let learners: Learners = serde_json::from_slice(&body(bytes)?)
        .map_err(|e| bad(format!("{e}; send {{\"keys\": [\"base64 of a public key\"]}}")))?;
    if learners.keys.len() > MAX_MEMBERS {
        return Err(bad(format!(
            "{} keys are too many; at most {MAX_MEMBERS} learners can wait",
            learners.keys.len()
        )));
    }
    let key = |text: &String| decode_base64(text).and_then(|bytes| PublicKey::from_slice(&bytes));
    let keys: Option<Vec<PublicKey>> = learners.keys.iter().map(key).collect();
    let keys = keys.ok_or_else(|| bad("a key is not base64 of an ML-DSA-87 public key".into()))?;
    ledger(&server)?.admit_learners(keys);
    Ok(StatusCode::NO_CONTENT)
}

/// Allows one snapshot. The sequence keeps a repeated request from deleting later records.
async fn rejoin(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let sequence: u64 = serde_json::from_slice(&body(bytes)?).map_err(|error| {
        let message = format!("{error}; send the node's newest sequence as a number");
        ApiError::new(StatusCode::BAD_REQUEST, "bad_sequence", message)
    })?;
    let ledger = ledger(&server)?;
    let executed = ledger.status().sequence;
    if executed != sequence {
        let message = format!("this node is at sequence {executed}, not {sequence}");
        return Err(ApiError::new(StatusCode::CONFLICT, "other_sequence", message));
    }
    ledger.allow_snapshot(Sequence(sequence));
    Ok(StatusCode::NO_CONTENT)
}

/// Chooses whom port 8080 serves.
async fn admit_gateway(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let bad = |what: &str| {
        let message = format!("{what}; send {{\"key\": \"64 hexadecimal digits\"}}, or null");
        ApiError::new(StatusCode::BAD_REQUEST, "bad_key", message).field("key")
    };
    let gateway: Gateway =
        serde_json::from_slice(&body(bytes)?).map_err(|error| bad(&error.to_string()))?;
    let key: Option<Hash> = gateway
        .key
        .map(|text| text.parse().map_err(|_| bad("invalid key fingerprint")))
        .transpose()?;
    let admitted =
        tokio::task::spawn_blocking(move || server.door().map(|door| door.admit(key))).await;
    match admitted {
        Ok(Some(Ok(()))) => Ok(StatusCode::NO_CONTENT),
        Ok(Some(Err(error))) => {
            Err(ApiError::internal(format!("the gateway setting could not be written: {error}")))
        }
        Ok(None) => Err(ApiError::internal("this node has no directory for the gateway setting")),
        Err(error) => {
            Err(ApiError::internal(format!("writing the gateway setting failed: {error}")))
        }
    }
}

/// Agrees to a change that concerns this node's key. The admins alone order the change.
async fn consent(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Consent>, ApiError> {
    let bad = |message: String| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_change", message).field("change")
    };
    let question: ConsentRequest =
        serde_json::from_slice(&body(bytes)?).map_err(|e| bad(e.to_string()))?;
    let change = decode_base64(&question.change).and_then(|bytes| decode::<Change>(&bytes).ok());
    let change = change.ok_or_else(|| bad("it is not base64 of an encoded change".into()))?;
    let conflict =
        |message: String| ApiError::new(StatusCode::CONFLICT, "not_ready_for_it", message);
    match change {
        Change::Upgrade { protocol } if protocol > PROTOCOL => {
            return Err(conflict(format!(
                "this node supports protocol versions up to {PROTOCOL}, and the change requires \
                 {protocol}; upgrade the node first"
            )));
        }
        Change::Upgrade { .. } => {}
        _ if change.new_key() != Some(server.key.public_key()) => {
            return Err(conflict(
                "the change does not name this node's key; attest this pod again".into(),
            ));
        }
        _ => {}
    }
    let chain_id =
        server.chain_id().ok_or_else(|| conflict("this node has no genesis yet".into()))?;
    let running = ledger(&server)?.clone();
    let known = tokio::task::spawn_blocking(move || running.knows()).await;
    let (epoch, ready) =
        known.map_err(|e| ApiError::internal(format!("reading the state failed: {e}")))??;
    if epoch.0 != question.epoch {
        return Err(conflict(format!(
            "this node is in epoch {epoch}, but the change ends epoch {}; refresh the status and \
             retry",
            question.epoch
        )));
    }
    let ready = change.joins().then_some(ready);
    let message = Reconfig::new(epoch, 0, change).consent_message(chain_id, ready);
    Ok(Json(Consent {
        ready: ready.map(|ready| encode_base64(&encode(&ready))),
        signature: encode_base64(server.key.sign(&message).as_bytes()),
    }))
}

/// Makes the node's next key, and agrees with both keys to take it.
async fn rotate(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Rotated>, ApiError> {
    let question: RotateRequest = serde_json::from_slice(&body(bytes)?)
        .map_err(|e| ApiError::new(StatusCode::BAD_REQUEST, "bad_request", e.to_string()))?;
    let conflict =
        |message: String| ApiError::new(StatusCode::CONFLICT, "not_ready_for_it", message);
    let chain_id =
        server.chain_id().ok_or_else(|| conflict("this node has no genesis yet".into()))?;
    let status = server.status();
    if status.epoch != question.epoch || status.node_id != Some(question.node_id) {
        return Err(conflict(format!(
            "this node is validator {:?} of epoch {}; refresh the status and retry",
            status.node_id, status.epoch
        )));
    }
    let keys = Arc::clone(&server);
    let next = tokio::task::spawn_blocking(move || keys.next_key()).await;
    let next = next.map_err(|e| ApiError::internal(format!("generating the key failed: {e}")))?;
    let next = next.map_err(|e| ApiError::internal(format!("the next key: {e:#}")))?;
    let change = Change::Rotate { id: NodeId(question.node_id), key: next.public_key().clone() };
    let message = Reconfig::new(Epoch(question.epoch), 0, change).consent_message(chain_id, None);
    let sign = |key: &SecretKey| encode_base64(key.sign(&message).as_bytes());
    Ok(Json(Rotated {
        public_key: encode_base64(next.public_key().as_bytes()),
        consents: vec![sign(&next), sign(&server.key)],
    }))
}

async fn reconfigure(
    State(server): State<Arc<ServerState>>,
    headers: HeaderMap,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    check_octets(&headers, "order")?;
    let order: SignedReconfig = decode(&body(bytes)?).map_err(|e| {
        ApiError::new(
            StatusCode::BAD_REQUEST,
            "bad_order",
            format!("{e}; send one encoded reconfiguration"),
        )
    })?;
    let running = ledger(&server)?.clone();
    let taken = tokio::task::spawn_blocking(move || running.reconfigure(order)).await;
    match taken
        .map_err(|e| ApiError::internal(format!("checking the reconfiguration failed: {e}")))?
    {
        Ok(()) => Ok(StatusCode::ACCEPTED),
        Err(OrderRefused::Unreadable(error)) => Err(error.into()),
        Err(why) => Err(ApiError::new(StatusCode::CONFLICT, "void", why.to_string())),
    }
}

async fn epochs(
    State(server): State<Arc<ServerState>>,
    Query(query): Query<HashMap<String, String>>,
) -> Result<impl IntoResponse, ApiError> {
    let first = query.get("from").map_or("0", String::as_str);
    let first: u64 = first.parse().map_err(|_| {
        let shown: String = first.chars().take(40).collect();
        let message = format!("from={shown} is not the number of an epoch; write from=0");
        ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", message).field("from")
    })?;
    let running = ledger(&server)?.clone();
    let read = move || running.epoch_ends(Epoch(first), MAX_BODY / 2);
    let ends = tokio::task::spawn_blocking(read).await;
    let ends =
        ends.map_err(|e| ApiError::internal(format!("reading the epochs failed: {e}")))??;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], encode(&ends)))
}

/// The genesis proves itself, so that it can be taken from any node.
async fn genesis(State(server): State<Arc<ServerState>>) -> Result<impl IntoResponse, ApiError> {
    let signed = server.genesis().ok_or_else(|| {
        let message = "this node has no genesis yet";
        ApiError::new(StatusCode::NOT_FOUND, "no_genesis", message)
    })?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], signed.encode()))
}

async fn put_genesis(
    State(server): State<Arc<ServerState>>,
    Query(query): Query<HashMap<String, String>>,
    headers: HeaderMap,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    check_octets(&headers, "genesis")?;
    let learner = match query.get("as").map(String::as_str) {
        None => false,
        Some("learner") => true,
        Some(other) => {
            let shown: String = other.chars().take(40).collect();
            let message = format!(
                "as={shown} is not known; leave it out for a validator, or write as=learner"
            );
            return Err(
                ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", message).field("as")
            );
        }
    };
    let bytes = body(bytes)?;
    let signed = SignedGenesis::decode(&bytes).map_err(|e| {
        ApiError::new(
            StatusCode::BAD_REQUEST,
            "bad_genesis",
            format!("{e}; send the bytes of the genesis ConfigMap as they are"),
        )
    })?;
    let offered = tokio::task::spawn_blocking(move || server.offer_genesis(signed, learner)).await;
    match offered.map_err(|e| ApiError::internal(format!("checking the genesis failed: {e}")))? {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(error) => {
            let (status, code) = match &error {
                GenesisOfferError::Invalid(_) => (StatusCode::BAD_REQUEST, "bad_genesis"),
                GenesisOfferError::NotAMember { .. } => (StatusCode::CONFLICT, "not_a_member"),
                GenesisOfferError::Refused(GenesisRefused::OtherChain { .. }) => {
                    (StatusCode::CONFLICT, "other_chain")
                }
                GenesisOfferError::Refused(GenesisRefused::OtherOrigin { .. }) => {
                    (StatusCode::CONFLICT, "other_origin")
                }
                GenesisOfferError::Refused(GenesisRefused::Storage(_)) => {
                    (StatusCode::INTERNAL_SERVER_ERROR, "storage")
                }
            };
            Err(ApiError::new(status, code, error.to_string()))
        }
    }
}
