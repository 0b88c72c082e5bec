//! The objects of a CretoAI chain, which are signed, hashed, stored and sent.
//!
//! A payload keeps its id wherever it is sent, and has another one on each chain:
//!
//! ```
//! use cretoai_types::{Hash, Payload, decode, encode};
//!
//! let data = b"order 17 was paid".to_vec();
//! let sent = Payload { key: [7; 16], valid_until_ms: 1_800_000_000_000, topic: None, data };
//! let received: Payload = decode(&encode(&sent))?;
//!
//! let (chain, other_chain) = (Hash([1; 32]), Hash([2; 32]));
//! assert_eq!(received.id(chain), sent.id(chain));
//! assert_ne!(received.id(other_chain), sent.id(chain));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Every object has one encoding ([`encode`], strict borsh), which serves disk, wire and hashing,
//! and an id or a signature that is bound to its kind, its chain and its epoch ([`Domain`]).
//! Everything that can be verified offline is verified here: vertices, certificates, checkpoints,
//! evidence and reconfigurations. Signatures go through the [`Verifier`] and [`Signer`] traits, so
//! that this crate brings no cryptographic library and also runs in a browser.
//!
//! | module | objects |
//! |---|---|
//! | `ids`, `hash`, `domain`, `wire`, `version` | numbers, hashes, the domain of signatures, the encoding |
//! | `genesis`, `validators`, `quorum` | the members of a chain, and how many of them decide |
//! | `offer` | what each of several owners brings into a genesis |
//! | `admins` | the people who may change a chain |
//! | `payload`, `topic`, `item`, `header`, `vertex`, `compact_vertex`, `tip` | the data of a lane, and places in it |
//! | `encoded` | vertices that are read without a copy of their payloads |
//! | `proposal`, `vote`, `certificate`, `view` | one decision, and the change of a view |
//! | `head` | the signed part of a VIEW-CHANGE |
//! | `outcome`, `merkle`, `receipt` | the outcome of a payload, and its proof |
//! | `pin`, `epoch_chain` | what a reader trusts and knows about epochs |
//! | `file_kind` | decoding of saved files, with errors that identify a wrong one |
//! | `checkpoint`, `chain_state`, `reconfig`, `evidence` | the state that follows from decisions |
//! | `address_record` | where a member listens, for the others |

mod address_record;
mod admins;
mod certificate;
mod chain_state;
mod checkpoint;
mod compact_vertex;
mod crypto;
mod domain;
mod encoded;
mod epoch_chain;
mod evidence;
mod file_kind;
mod genesis;
mod hash;
mod head;
mod header;
mod ids;
mod item;
mod merkle;
#[cfg(feature = "multi-buffer")]
mod multi_buffer;
pub mod mutants;
mod offer;
mod outcome;
mod payload;
mod pin;
mod proposal;
mod quorum;
mod receipt;
mod receipt_error;
mod reconfig;
mod snapshot;
mod tip;
mod topic;
mod validators;
mod version;
mod vertex;
mod view;
mod vote;
mod wire;

pub use address_record::{
    ADDRESS_RECORD_MS, AddressRecord, MAX_ADDRESSES, SignedAddressRecord, can_be_dialled,
    canonical_address,
};
pub use admins::{AdminPolicy, AdminSignatures, MAX_ADMINS, TooFewAdmins};
pub use certificate::{Certificate, CertificateError};
pub use chain_state::{ChainState, Conduct, FULL_REPUTATION, Judged, Leaders};
pub use checkpoint::{Checkpoint, CheckpointCertificate, CheckpointState};
pub use compact_vertex::CompactVertex;
pub use crypto::{PublicKey, Signature, Signer, Verifier};
pub use domain::{Domain, signing_message};
pub use encoded::{EncodedPayload, EncodedVertex};
pub use epoch_chain::{EpochChain, EpochEnd, EpochError, EpochStep};
pub use evidence::{Evidence, Offence, OffenceKind, SignedHeader};
pub use file_kind::{FileKind, PROOF_MAGIC};
pub use genesis::{Genesis, GenesisError, GenesisMember, Origin, SignedGenesis};
pub use hash::{Hash, NotAHash, TaggedHasher};
pub use head::{ExtendedHead, Head, LastPrepare, ViewChangeHead, Voted};
pub use header::VertexHeader;
pub use ids::{Epoch, Height, NodeId, Sequence, View};
pub use item::{Item, MAX_ITEMS, items_bytes};
pub use merkle::{MerklePath, merkle_root};
pub use offer::{Offer, OfferError, owner_of};
pub use outcome::{
    Outcome, OutcomeLeaf, outcome_leaves, outcomes_root, pack_outcomes, unpack_outcomes,
};
pub use payload::{MAX_PAYLOAD_DATA, Payload, REMEMBERED_MS, VALIDITY_WINDOW_MS};
pub use pin::{EpochPin, NotAPin, PinError};
pub use proposal::{Cut, MAX_FOLLOWING, Proposal, Record, RecordLink};
pub use quorum::{FaultModel, MAX_MEMBERS, PROTOCOL_4, Quorum, believed};
pub use receipt::{MAX_RECEIPT, Receipt, ReceiptProof};
pub use receipt_error::ReceiptError;
pub use reconfig::{Approval, Change, ORDER_VALID_MS, Ready, Reconfig, SignedReconfig, Void};
pub use snapshot::{Snapshot, SnapshotError};
pub use tip::{Link, Tip};
pub use topic::{NotATopic, Topic, quoted};
pub use validators::{
    DEFAULT_PROTOCOL, GENESIS_PROTOCOL, Member, PROTOCOL, PROTOCOL_2, PROTOCOL_3, Parameters,
    Validators,
};
pub use version::Version;
pub use vertex::{CheckedVertex, MAX_BODY, MAX_PAYLOADS, Vertex, VertexError};
pub use view::{Choice, NewView, Opening, Prepared, Proof, ViewChange};
pub use vote::{Ballot, Phase, Vote};
pub use wire::{DecodeError, MAX_FRAME, decode, decode_first, encode, read_list};
