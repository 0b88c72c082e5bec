//! The keys in the `consensus` column family that several modules use. This table has the node's
//! identity and the state that says what it may still sign. `proofs` describes the certificates.
//!
//! | key | value |
//! |---|---|
//! | `genesis` | [`cretoai_types::SignedGenesis`] |
//! | `format` | the format of the whole store, written with the genesis |
//! | `owner` | fingerprint of the key whose votes these are, written with the genesis |
//! | `state` | [`cretoai_types::ChainState`] after the newest decision, or with which the epoch began |
//! | `validators/` epoch | [`cretoai_types::Validators`] of every epoch after the first; kept for ever |
//! | `successor` | the validators of the next epoch, between its order and its beginning |
//! | `view-change`, `new-view` | the messages that made this node enter its view, and that began the view |
//! | `prepared` | the prepared certificate of the highest view, with its proposal |
//! | `proposed` | the last proposal voted for, with the leader's vote; VIEW-CHANGE reports it |
//! | `prepare`, `commit` | the node's newest vote of each kind |
//! | `checkpoint`, `stable` | the node's newest checkpoint; the stable one |
//! | `swept` | up to which height of each lane leftovers were deleted; see `tail::lanes` |
//! | `snapshot/` sequence, `base` | see `consensus::snapshot` |
//! | `mark` | the newest object of each kind that the node signed |
//! | `stale` | present if the node's key must never sign again |
//!
//! Votes, views and prepared certificates belong to the current epoch only: the beginning of the
//! next epoch erases them.

use cretoai_types::{CheckpointState, Epoch, Sequence};

pub(crate) const RECENT_PREFIX: &[u8] = b"certificate/";
pub(crate) const KEPT_PREFIX: &[u8] = b"kept-certificate/";

pub(crate) const SNAPSHOT_PREFIX: &[u8] = b"snapshot/";
pub(crate) const BASE: &[u8] = b"base";

pub(crate) const GENESIS: &[u8] = b"genesis";
pub(crate) const OWNER: &[u8] = b"owner";
pub(crate) const FORMAT_KEY: &[u8] = b"format";
pub(crate) const STATE: &[u8] = b"state";
pub(crate) const SUCCESSOR: &[u8] = b"successor";
pub(crate) const VIEW_CHANGE: &[u8] = b"view-change";
pub(crate) const NEW_VIEW: &[u8] = b"new-view";
pub(crate) const PREPARED: &[u8] = b"prepared";
pub(crate) const PROPOSED: &[u8] = b"proposed";
pub(crate) const PREPARE: &[u8] = b"prepare";
pub(crate) const COMMIT: &[u8] = b"commit";
pub(crate) const CHECKPOINT: &[u8] = b"checkpoint";
pub(crate) const STABLE: &[u8] = b"stable";
pub(crate) const MARK: &[u8] = b"mark";
pub(crate) const STALE: &[u8] = b"stale";

pub(crate) const LINEAGE: &[u8] = b"restored/lineage";
pub(crate) const PROGRESS: &[u8] = b"restored/progress";

pub(crate) fn epoch_end_key(end: &CheckpointState) -> Vec<u8> {
    [b"epoch-end/".as_slice(), &end.chain_hash.0].concat()
}

pub(crate) fn certificate_key(sequence: Sequence) -> Vec<u8> {
    [RECENT_PREFIX, &sequence.0.to_be_bytes()].concat()
}

pub(crate) fn kept_certificate_key(sequence: Sequence) -> Vec<u8> {
    [KEPT_PREFIX, &sequence.0.to_be_bytes()].concat()
}

pub(crate) fn checkpoint_key(sequence: Sequence) -> Vec<u8> {
    [b"checkpoint-certificate/".as_slice(), &sequence.0.to_be_bytes()].concat()
}

pub(crate) fn epoch_certificate_key(epoch: Epoch) -> Vec<u8> {
    [b"epoch-certificate/".as_slice(), &epoch.0.to_be_bytes()].concat()
}

pub(crate) fn snapshot_key(sequence: Sequence) -> Vec<u8> {
    [SNAPSHOT_PREFIX, &sequence.0.to_be_bytes()].concat()
}

pub(crate) fn validators_key(epoch: Epoch) -> Vec<u8> {
    [b"validators/".as_slice(), &epoch.0.to_be_bytes()].concat()
}
