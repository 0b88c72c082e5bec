//! The JSON of port 9000, and the messages that an attestation signs.
//!
//! - `POST /v1/attest` takes [`AttestRequest`]. Returns [`Attestation`].
//! - `POST /v1/datagrams` takes [`DatagramsRequest`]. Returns [`Datagrams`]; 409 once the node has
//!   a genesis.
//! - `PUT /v1/genesis` takes `SignedGenesis::encode`, application/octet-stream. Returns 204; 409 if
//!   the volume holds another chain.
//! - `PUT /v1/genesis?as=learner` takes the same, for a node that the genesis does not name.
//!   Returns 204.
//! - `PUT /v1/rejoin` takes the node's newest sequence. Returns 204: it may give up its records for
//!   one snapshot.
//! - `PUT /v1/learners` takes [`Learners`]. Returns 204: these keys may connect to this node and
//!   fetch for an hour.
//! - `PUT /v1/gateway` takes [`Gateway`]. Returns 204: port 8080 serves only the holder of this
//!   key, or everybody.
//! - `POST /v1/consent` takes [`ConsentRequest`]. Returns [`Consent`]: the node agrees to a change
//!   that concerns its key.
//! - `POST /v1/rotate` takes [`RotateRequest`]. Returns [`Rotated`]: the node makes its next key,
//!   and agrees with both keys to take it.
//! - `POST /v1/reconfig` takes an encoded `SignedReconfig`, application/octet-stream. Returns 202;
//!   409 and the reason why it is void, or how many admins have signed.
//! - `GET /v1/epochs?from=N` returns the ends of epoch N and later ones, as many as fit: an encoded
//!   `Vec<EpochStep>`.
//! - `GET /v1/status` returns [`NodeStatus`].
//!
//! Every answer that is not 2xx is a [`Problem`].

use base64::{Engine, engine::general_purpose::STANDARD};
use cretoai_types::{Genesis, Hash, PublicKey, Signature, Verifier};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The ALPN protocol name of port 9000.
pub const CONTROL_ALPN: &[u8] = b"http/1.1";
/// The path of attestation.
pub const ATTEST_PATH: &str = "/v1/attest";
/// The path that has a waiting node ask others by UDP.
pub const DATAGRAMS_PATH: &str = "/v1/datagrams";
/// The path that takes a member's genesis.
pub const GENESIS_PATH: &str = "/v1/genesis";
/// The path that takes a learner's genesis.
pub const LEARNER_GENESIS_PATH: &str = "/v1/genesis?as=learner";
/// The path that takes the learners to admit.
pub const LEARNERS_PATH: &str = "/v1/learners";
/// The path that lets a node rejoin from a snapshot. The body is its newest sequence, in JSON.
pub const REJOIN_PATH: &str = "/v1/rejoin";
/// The path that says whom port 8080 serves.
pub const GATEWAY_PATH: &str = "/v1/gateway";
/// The path that asks a node to agree to a change.
pub const CONSENT_PATH: &str = "/v1/consent";
/// The path that asks a validator for its next key.
pub const ROTATE_PATH: &str = "/v1/rotate";
/// The path that takes an order to change the validators.
pub const RECONFIG_PATH: &str = "/v1/reconfig";
/// The path of the ends of epochs, which prove who the validators are.
pub const EPOCHS_PATH: &str = "/v1/epochs";
/// The path of the node's status.
pub const STATUS_PATH: &str = "/v1/status";
/// The largest body of a request or answer on port 9000, in bytes. A genesis of 31 members has 230
/// KiB.
pub const MAX_BODY: usize = 1 << 20;
/// The largest status that a client reads, in bytes. That of a node with 31 members, all with the
/// longest names, has less than half of it.
pub const MAX_STATUS: usize = 1 << 17;
/// The length of the datagrams without which QUIC does not work (RFC 9000, 14), in bytes.
pub const NEEDED_DATAGRAM: u16 = 1_200;

/// A request for attestation. Its nonce is fresh, so no earlier answer fits it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AttestRequest {
    /// 32 random bytes in hexadecimal.
    pub nonce: String,
    /// The name of the chain whose genesis is to name the node.
    pub chain_name: String,
}

/// Keys that may connect to a member without being members. The node adds them to the ones that it
/// knows, and forgets them after an hour, or when it stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Learners {
    /// ML-DSA-87 public keys, base64; at most 31.
    pub keys: Vec<String>,
}

/// The only caller that port 8080 serves. The node keeps the choice when it stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Gateway {
    /// BLAKE3 of the gateway's public key, 64 hex digits. `null` serves everybody.
    pub key: Option<String>,
}

/// Asks a node to agree to a change that brings its key in, or that raises the protocol version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ConsentRequest {
    /// The epoch that the change ends.
    pub epoch: u64,
    /// Base64 of the encoded `Change`.
    pub change: String,
}

/// A node's part of an order: `SignedReconfig::ready` and one of `SignedReconfig::consents`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Consent {
    /// Base64 of the encoded `Ready` if the change brings the node in. It is short-lived.
    pub ready: Option<String>,
    /// Base64 signature over `Reconfig::consent_message`.
    pub signature: String,
}

/// Asks a validator for its next key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RotateRequest {
    /// The epoch that the change ends.
    pub epoch: u64,
    /// The validator's id.
    pub node_id: u32,
}

/// A validator's part of an order that gives it its next key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rotated {
    /// The next key, base64. It is the same in every answer until the node uses it.
    pub public_key: String,
    /// `SignedReconfig::consents`: base64 signatures of the next key and of the present one.
    pub consents: Vec<String>,
}

/// A node's answer to [`AttestRequest`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attestation {
    /// The node's ML-DSA-87 public key, base64. It must be the key of the TLS connection.
    pub public_key: String,
    /// The pod's name, which will be the validator's name.
    pub pod_name: String,
    /// The pod's UID.
    pub pod_uid: String,
    /// The UID of the CretoCluster to which the pod belongs.
    pub cluster_uid: String,
    /// Base64 signature over [`attest_message`].
    pub proof: String,
    /// Base64 signature over [`Genesis::possession_message`], for the genesis.
    pub possession: String,
    /// The pod's projected ServiceAccount token, audience `creto.cretoai.io/<cluster UID>`; empty
    /// outside Kubernetes.
    pub token: String,
    /// The id of the chain that the node's volume holds, 64 hex digits.
    pub chain_id: Option<String>,
    /// The node's version.
    pub version: String,
    /// Measurements, while the node waits for its genesis.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub preflight: Option<Preflight>,
}

/// Measurements of a node that waits for its genesis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Preflight {
    /// The node's clock when it responded, in Unix milliseconds.
    pub clock_ms: u64,
    /// The median time of a synced write to its volume, in milliseconds.
    pub synced_write_ms: u64,
}

/// Has a node that waits for its genesis send datagrams to others that wait, too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DatagramsRequest {
    /// The UDP addresses of the others; at most 31.
    pub peers: Vec<SocketAddr>,
}

/// A node's answer to [`DatagramsRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Datagrams {
    /// The length in bytes of the longest datagram that each of the others answered, in the order
    /// of the request. It is 0 for one that answered none.
    pub longest: Vec<u16>,
}

impl std::fmt::Debug for Attestation {
    /// Leaves out the token, which is a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attestation")
            .field("pod_name", &self.pod_name)
            .field("pod_uid", &self.pod_uid)
            .field("cluster_uid", &self.cluster_uid)
            .field("chain_id", &self.chain_id)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

/// The bytes that the node signs for [`Attestation::proof`].
#[must_use]
pub fn attest_message(nonce: &[u8; 32], cluster_uid: &str, pod_uid: &str) -> Vec<u8> {
    let mut message = b"creto attestation v1".to_vec();
    message.extend_from_slice(nonce);
    for text in [cluster_uid, pod_uid] {
        message.extend_from_slice(&(text.len() as u64).to_le_bytes());
        message.extend_from_slice(text.as_bytes());
    }
    message
}

/// Why an attestation is not believed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttestationError {
    /// The body names another key than the connection.
    #[error("publicKey is not the key that the TLS connection proved")]
    OtherKey,
    /// A field is not base64 of the right number of bytes.
    #[error("{0} is not base64 of the right number of bytes")]
    Encoding(&'static str),
    /// The signature over the nonce does not verify.
    #[error("proof does not verify over this nonce, cluster UID and pod UID")]
    Proof,
    /// The signature for the genesis does not verify.
    #[error("possession does not verify over this chain name and pod name")]
    Possession,
}

impl Attestation {
    /// Checks that the holder of `tls_key` gave this answer to `nonce`, and agrees to be a
    /// validator of the chain with this name. The caller has to check the token and the UIDs.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn verify(
        &self,
        verifier: &dyn Verifier,
        tls_key: &PublicKey,
        nonce: &[u8; 32],
        chain_name: &str,
    ) -> Result<(), AttestationError> {
        let key = decode_base64(&self.public_key)
            .and_then(|b| PublicKey::from_slice(&b))
            .ok_or(AttestationError::Encoding("publicKey"))?;
        if key != *tls_key {
            return Err(AttestationError::OtherKey);
        }
        let signature = |text: &str, field| {
            decode_base64(text)
                .and_then(|b| Signature::from_slice(&b))
                .ok_or(AttestationError::Encoding(field))
        };
        let message = attest_message(nonce, &self.cluster_uid, &self.pod_uid);
        if !verifier.verify(&key, &message, &signature(&self.proof, "proof")?) {
            return Err(AttestationError::Proof);
        }
        let message = Genesis::possession_message(chain_name, &self.pod_name);
        if !verifier.verify(&key, &message, &signature(&self.possession, "possession")?) {
            return Err(AttestationError::Possession);
        }
        Ok(())
    }

    /// The member's proof of possession for the genesis.
    ///
    /// # Errors
    /// [`AttestationError::Encoding`].
    pub fn possession_signature(&self) -> Result<Signature, AttestationError> {
        decode_base64(&self.possession)
            .and_then(|b| Signature::from_slice(&b))
            .ok_or(AttestationError::Encoding("possession"))
    }
}

/// Standard base64 with padding.
#[must_use]
pub fn encode_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes standard base64 with padding.
#[must_use]
pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// A node's role in the chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub enum Role {
    /// The node has no genesis yet.
    #[default]
    Waiting,
    /// The node follows the chain without a vote.
    Learner,
    /// The member has started and asks the others what it signed before. It does not vote yet.
    Checking,
    /// The member votes.
    Validator,
    /// The member's volume was restored from an older copy. It never votes again with its key and
    /// has to be replaced.
    Stale,
}

/// A node's account of itself. One node may lie, so a fact of the chain needs equal accounts of `w`
/// nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// The pod's name.
    pub name: String,
    /// The node's id as a validator.
    pub node_id: Option<u32>,
    /// BLAKE3 of the public key, 64 hex digits.
    pub key_fingerprint: String,
    /// The node's role in the chain.
    pub role: Role,
    /// The chain id, 64 hex digits, once there is a genesis.
    pub chain_id: Option<String>,
    /// The node's epoch.
    pub epoch: u64,
    /// The node's view.
    pub view: u64,
    /// Whether that view has begun. Until then a view change is in progress.
    #[serde(default)]
    pub active: bool,
    /// The view that the node wants. If it is above `view`, the node suspects the leader.
    #[serde(default)]
    pub want: u64,
    /// The name of the view's leader.
    pub leader: Option<String>,
    /// The newest sequence that the node executed; 0 is the genesis.
    pub sequence: u64,
    /// The chain hash after that sequence, 64 hex digits.
    pub chain_hash: String,
    /// The decision time of that sequence, Unix milliseconds.
    pub time_ms: u64,
    /// The node's clock when it responded, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub clock_ms: Option<u64>,
    /// The sequence of the node's stable checkpoint.
    #[serde(default)]
    pub stable: u64,
    /// The first sequence whose record the node keeps.
    #[serde(default)]
    pub first: u64,
    /// The quorum sizes of the current epoch.
    pub quorum: Option<QuorumStatus>,
    /// The members of the epoch as the chain knows them, in order of their ids.
    #[serde(default)]
    pub members: Vec<MemberStatus>,
    /// The names of the members against whom evidence counted.
    #[serde(default)]
    pub suspected: Vec<String>,
    /// The other members, as this node sees them.
    pub peers: Vec<PeerStatus>,
    /// BLAKE3 of the keys of connected nodes that copy the chain and are no members, 64 hex digits.
    #[serde(default)]
    pub guests: Vec<String>,
    /// How the node is reached from outside, if it is configured to find out.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub nat: Option<NatStatus>,
    /// At most 64 of the newest records, newest last. Nodes at slightly different sequences can be
    /// compared by them.
    pub recent: Vec<RecentRecord>,
    /// The 99th percentile, in milliseconds, of the time from submission to finality of the newest
    /// payloads that were submitted to this node.
    pub finality_p99_ms: Option<f64>,
    /// BLAKE3 of the gateway's public key, 64 hex digits, if port 8080 serves only the gateway.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub gateway: Option<String>,
    /// BLAKE3 of the node.toml that the node runs, without other nodes' addresses, 64 hex digits.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub config: Option<String>,
    /// The node's version.
    pub version: String,
    /// The newest protocol version that the node speaks, unless that is the first one.
    #[cfg_attr(feature = "openapi", schema(ignore))]
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub protocol: Option<u32>,
    /// Whether the node would be ready, but takes no payloads because little disk space is left.
    #[serde(default)]
    pub storage_low: bool,
    /// Whether the node is a validator with a connected quorum and has caught up.
    pub ready: bool,
    /// One sentence that says what the node waits for or does.
    pub waiting_for: String,
    /// Milliseconds in which payloads have waited here and none got its outcome; 0 if none waits.
    #[serde(default)]
    pub waiting_ms: u64,
}

/// BLAKE3 of a node.toml without the lines that only hold another validator's address. These lines
/// change with the number of validators, and no rollout has to wait for such a change.
#[must_use]
pub fn config_hash(node_toml: &str) -> Hash {
    let is_address = |line: &&str| line.trim_start().starts_with("\"/");
    let rest: String = node_toml.split_inclusive('\n').filter(|line| !is_address(line)).collect();
    Hash::of_bytes(rest.as_bytes())
}

/// The quorum sizes of an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct QuorumStatus {
    /// The number of validators.
    pub members: u32,
    /// The number of validators that a decision needs.
    pub required: u32,
    /// The number of validators that may lie or fail.
    pub fault_tolerance: u32,
}

/// A member as the chain knows it. It is equal on all honest nodes at the same sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The member's name.
    pub name: String,
    /// The member's id.
    pub node_id: u32,
    /// BLAKE3 of the public key, 64 hex digits.
    pub key_fingerprint: String,
    /// The reputation: 10 less the number of offences, and not below 0.
    pub reputation: u32,
    /// Whether the member is banned: its turns to lead and its lane are passed over.
    pub banned: bool,
}

/// A member as another node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PeerStatus {
    /// The member's name.
    pub name: String,
    /// Whether connections exist in both directions.
    pub connected: bool,
    /// The newest sequence that the member reported.
    pub sequence: u64,
    /// Milliseconds since the node last heard it.
    pub last_seen_ms: Option<u64>,
}

/// How a node behind a NAT is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NatStatus {
    /// The outside address, as it is configured or as a server sees it.
    pub outside: Option<String>,
    /// How many times the address that STUN servers see has changed.
    pub outside_changes: u32,
    /// Whether the NAT shows another address to each destination. Others then reach it only
    /// over a relay.
    pub outside_varies: bool,
    /// Where a relay takes packets for the node, if one does.
    pub relayed: Option<String>,
    /// The names of the members that the node reaches only over a relay.
    #[serde(default)]
    pub relayed_members: Vec<String>,
    /// The problem, with its fix.
    pub trouble: Vec<String>,
}

/// One record's place in the chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RecentRecord {
    /// The record's sequence.
    pub sequence: u64,
    /// The chain hash after it, 64 hex digits.
    pub chain_hash: String,
}

/// Every response that is not a success, on every port: a problem document (RFC 9457).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Problem {
    /// A URN that ends with `code`.
    #[serde(rename = "type")]
    pub kind: String,
    /// `code` in words.
    pub title: String,
    /// The status of the response.
    pub status: u16,
    /// One sentence: what is wrong, with the value that is wrong.
    pub detail: String,
    /// A fixed word for programs.
    pub code: String,
    /// The header, parameter or field that is wrong, if one is.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub field: Option<String>,
    /// The fix.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub fix: Option<String>,
}

impl Problem {
    /// The content type of a problem document.
    pub const CONTENT_TYPE: &str = "application/problem+json";

    /// A document whose type and title follow from `code`.
    #[must_use]
    pub fn new(
        status: u16,
        code: &str,
        field: Option<String>,
        detail: String,
        fix: Option<String>,
    ) -> Self {
        Self {
            kind: format!("urn:cretoai:problem:{code}"),
            title: code.replace('_', " "),
            status,
            detail,
            code: code.into(),
            field,
            fix,
        }
    }

    /// The fault and the fix, for people.
    #[must_use]
    pub fn sentence(&self) -> String {
        match &self.fix {
            Some(fix) => format!("{}; {fix}", self.detail),
            None => self.detail.clone(),
        }
    }
}
