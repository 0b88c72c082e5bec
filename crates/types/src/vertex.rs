//! Vertices: the signed blocks of payloads that form the DAG, with one lane for each author. The
//! rule: only a [`CheckedVertex`] is believed, and making one checks everything that needs no
//! state.

use crate::{
    crypto::{PublicKey, Signature, Signer, Verifier},
    domain::Domain,
    hash::Hash,
    header::VertexHeader,
    ids::{Height, NodeId},
    item::{Item, MAX_ITEMS, items_bytes, items_root},
    merkle::merkle_root,
    mutants::mutant,
    payload::Payload,
    tip::{Link, Tip},
};
use borsh::{BorshDeserialize, BorshSerialize};
use std::sync::Arc;

/// The most bytes of payloads and system items in one vertex.
pub const MAX_BODY: usize = 256 * 1024;

/// The most payloads in one vertex. A limit on bytes alone would not bound memory, because each
/// payload takes more than its bytes.
pub const MAX_PAYLOADS: usize = 2_048;

/// The memory that a vertex takes beside the bytes of its body.
const OVERHEAD: usize = 8 * 1024;
const PAYLOAD_OVERHEAD: usize = 128;

pub(crate) fn payload_ids(payloads: &[Payload], domain: &Domain) -> Vec<Hash> {
    let ids = Payload::ids(payloads, domain.chain_id);
    if mutant!(PayloadIdWithEpoch) {
        return ids.iter().map(|id| domain.id("mutant", id)).collect();
    }
    ids
}

/// Checks a body against the size limits and the roots in its header. Returns the payload ids.
pub(crate) fn verify_body(
    header: &VertexHeader,
    payloads: &[Payload],
    items: &[Item],
    domain: &Domain,
) -> Result<Vec<Hash>, VertexError> {
    let bytes: usize = payloads.iter().map(Payload::encoded_len).sum();
    let fits = bytes + items_bytes(items) <= MAX_BODY && payloads.len() <= MAX_PAYLOADS;
    if !fits
        || bytes != header.payload_bytes as usize
        || !payloads.iter().all(Payload::has_valid_size)
        || items.len() > MAX_ITEMS
    {
        return Err(VertexError::Body);
    }
    let ids = payload_ids(payloads, domain);
    if merkle_root(&ids) != header.payload_root || items_root(items) != header.items_root {
        return Err(VertexError::Root);
    }
    Ok(ids)
}

/// A signed header with the payloads and items that it names.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Vertex {
    /// The header.
    pub header: VertexHeader,
    /// The author's signature over the header.
    pub signature: Signature,
    /// The payloads, in the order in which they execute.
    pub payloads: Vec<Payload>,
    /// System items, at most [`MAX_ITEMS`].
    pub items: Vec<Item>,
}

impl Vertex {
    /// The bytes of its payloads, as its header says, and of its system items.
    #[must_use]
    pub fn body_bytes(&self) -> usize {
        self.header.payload_bytes as usize + items_bytes(&self.items)
    }

    /// Whether `signature` is more than the placeholder for one that compaction dropped. The
    /// signature is not verified.
    #[must_use]
    pub fn is_signed(&self) -> bool {
        self.signature.as_bytes() != &[0; Signature::SIZE]
    }
}

/// A vertex whose form, body and signature were checked, with the ids that were computed for it.
/// Only one that a checkpoint certifies may lack the signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedVertex {
    vertex: Arc<Vertex>,
    id: Hash,
    payload_ids: Vec<Hash>,
    body_bytes: usize,
}

/// Why a vertex is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VertexError {
    /// Another epoch, an unknown author, height 0 or links out of order.
    #[error("its header is malformed")]
    Header,
    /// A payload of a forbidden size, or too many bytes.
    #[error("its body is malformed or too large")]
    Body,
    /// Payloads or items that are not those that the header names.
    #[error("its body does not match its header")]
    Root,
    /// A signature that is not the author's.
    #[error("its signature does not verify")]
    Signature,
}

impl CheckedVertex {
    /// Seals payloads and items into the vertex after `previous`, and signs it.
    #[must_use]
    #[allow(clippy::too_many_arguments, reason = "the parts of a vertex, each once")]
    pub fn seal(
        domain: &Domain,
        signer: &dyn Signer,
        author: NodeId,
        previous: Tip,
        links: Vec<Link>,
        timestamp_ms: u64,
        payloads: Vec<Payload>,
        items: Vec<Item>,
    ) -> Self {
        let payload_ids = payload_ids(&payloads, domain);
        let header = VertexHeader {
            epoch: domain.epoch,
            author,
            height: previous.height.next(),
            parent: previous.id,
            links,
            timestamp_ms,
            payload_root: merkle_root(&payload_ids),
            payload_bytes: payloads.iter().map(Payload::encoded_len).sum::<usize>() as u32,
            items_root: items_root(&items),
        };
        let id = header.id(domain);
        let signature = signer.sign(&header.signing_message(domain));
        Self::of(Vertex { header, signature, payloads, items }, id, payload_ids)
    }

    pub(crate) fn of(vertex: Vertex, id: Hash, payload_ids: Vec<Hash>) -> Self {
        let body_bytes = vertex.body_bytes();
        Self { vertex: Arc::new(vertex), id, payload_ids, body_bytes }
    }

    /// Checks everything that needs no state: form, sizes, the body against its roots, and the
    /// signature. `author_key` returns the key of a lane's author.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn check<'k>(
        vertex: Vertex,
        domain: &Domain,
        verifier: &dyn Verifier,
        author_key: impl Fn(NodeId) -> Option<&'k PublicKey>,
    ) -> Result<Self, VertexError> {
        let header = &vertex.header;
        let in_order =
            header.links.windows(2).all(|pair| matches!(pair, [a, b] if a.author < b.author));
        let strangers = header
            .links
            .iter()
            .any(|link| link.author == header.author || author_key(link.author).is_none());
        if header.epoch != domain.epoch || header.height == Height(0) || !in_order || strangers {
            return Err(VertexError::Header);
        }
        let key = author_key(header.author).ok_or(VertexError::Header)?;
        let payload_ids = verify_body(header, &vertex.payloads, &vertex.items, domain)?;
        if !verifier.verify(key, &header.signing_message(domain), &vertex.signature) {
            return Err(VertexError::Signature);
        }
        let id = header.id(domain);
        Ok(Self::of(vertex, id, payload_ids))
    }

    /// The author's signature, unless compaction dropped it.
    #[must_use]
    pub fn signature(&self) -> Option<&Signature> {
        self.vertex.is_signed().then_some(&self.vertex.signature)
    }

    /// Wraps a vertex from the node's own store, which was checked before it was written.
    #[must_use]
    pub fn trusted(vertex: Vertex, domain: &Domain) -> Self {
        let payload_ids = payload_ids(&vertex.payloads, domain);
        let id = vertex.header.id(domain);
        Self::of(vertex, id, payload_ids)
    }

    /// The vertex id.
    #[must_use]
    pub const fn id(&self) -> Hash {
        self.id
    }

    /// The signed header.
    #[must_use]
    pub fn header(&self) -> &VertexHeader {
        &self.vertex.header
    }

    /// The place of the vertex in its lane.
    #[must_use]
    pub fn tip(&self) -> Tip {
        Tip { height: self.vertex.header.height, id: self.id }
    }

    /// The greatest weight that a vertex can have.
    pub const MAX_WEIGHT: usize = OVERHEAD + MAX_BODY + PAYLOAD_OVERHEAD * MAX_PAYLOADS;

    /// As [`Vertex::body_bytes`], but counted once: a lane weighs all its vertices again and again,
    /// and counting the bytes of items means encoding them.
    #[must_use]
    pub const fn body_bytes(&self) -> usize {
        self.body_bytes
    }

    /// The memory that it takes, in bytes: its body, and an allowance for itself and each payload.
    #[must_use]
    pub fn weight(&self) -> usize {
        OVERHEAD + self.body_bytes + PAYLOAD_OVERHEAD * self.vertex.payloads.len()
    }

    /// The whole vertex.
    #[must_use]
    pub fn vertex(&self) -> &Vertex {
        &self.vertex
    }

    /// The whole vertex without a copy, to be sent.
    #[must_use]
    pub fn shared(&self) -> Arc<Vertex> {
        Arc::clone(&self.vertex)
    }

    /// Returns the id of each payload, in order.
    #[must_use]
    pub fn payload_ids(&self) -> &[Hash] {
        &self.payload_ids
    }

    /// The payloads with their ids, in order.
    pub fn payloads(&self) -> impl DoubleEndedIterator<Item = (Hash, &Payload)> {
        self.payload_ids.iter().copied().zip(&self.vertex.payloads)
    }
}
