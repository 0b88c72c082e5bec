//! A vertex that may have lost its signature to compaction.
//!
//! The chain hash covers each vertex id, and the id covers header and body. Once a checkpoint
//! certifies that chain hash, the author's signature proves nothing more, and it is three quarters
//! of the bytes.

use crate::{
    CheckedVertex, Domain, Hash, Item, Payload, Signature, Tip, Vertex, VertexError, VertexHeader,
    vertex::{payload_ids, verify_body},
};
use borsh::{BorshDeserialize, BorshSerialize};
use std::sync::LazyLock;

/// Stands in for a dropped signature. It verifies under no key.
static PLACEHOLDER: LazyLock<Signature> = LazyLock::new(|| [0; Signature::SIZE].into());

/// A vertex whose signature is optional. Without one, it counts only if a record under a
/// checkpoint certificate names its id. It is never acknowledged as new, and is never evidence.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct CompactVertex {
    /// The header.
    pub header: VertexHeader,
    /// The author's signature over the header, if it was kept.
    pub signature: Option<Signature>,
    /// The payloads, in execution order.
    pub payloads: Vec<Payload>,
    /// The system items.
    pub items: Vec<Item>,
}

impl CompactVertex {
    /// Checks the body against the header, and returns the payload ids. The caller compares
    /// [`Self::tip`] with the id that a certified record names. The signature is not checked.
    ///
    /// # Errors
    /// The header belongs to another epoch, or the body does not match it.
    pub fn verify_body(&self, domain: &Domain) -> Result<Vec<Hash>, VertexError> {
        if self.header.epoch != domain.epoch {
            return Err(VertexError::Header);
        }
        verify_body(&self.header, &self.payloads, &self.items, domain)
    }

    /// The payload ids of a vertex that was verified earlier.
    #[must_use]
    pub fn payload_ids(&self, domain: &Domain) -> Vec<Hash> {
        payload_ids(&self.payloads, domain)
    }

    /// The height and id of the vertex.
    #[must_use]
    pub fn tip(&self, domain: &Domain) -> Tip {
        Tip { height: self.header.height, id: self.header.id(domain) }
    }

    /// Drops the signature.
    #[must_use]
    pub fn unsigned(self) -> Self {
        Self { signature: None, ..self }
    }

    /// The signed vertex, if the signature was kept.
    #[must_use]
    pub fn into_signed(self) -> Option<Vertex> {
        let Self { header, signature, payloads, items } = self;
        Some(Vertex { header, signature: signature?, payloads, items })
    }

    /// The vertex, with an all-zero placeholder for a dropped signature. Such a vertex must not be
    /// sent to a peer: see [`Vertex::is_signed`].
    #[must_use]
    pub fn into_vertex(self) -> Vertex {
        let Self { header, signature, payloads, items } = self;
        let signature = signature.unwrap_or_else(|| PLACEHOLDER.clone());
        Vertex { header, signature, payloads, items }
    }
}

impl CheckedVertex {
    /// Checks the body of a vertex whose id a record under a checkpoint certificate names. The
    /// caller compares that id, and verifies the signature if there is one.
    ///
    /// # Errors
    /// The header belongs to another epoch, or the body does not match it.
    pub fn certified(vertex: CompactVertex, domain: &Domain) -> Result<Self, VertexError> {
        let payload_ids = vertex.verify_body(domain)?;
        let id = vertex.header.id(domain);
        Ok(Self::of(vertex.into_vertex(), id, payload_ids))
    }

    /// A copy with the signature, if there is one.
    #[must_use]
    pub fn to_compact(&self) -> CompactVertex {
        self.vertex().clone().into()
    }
}

impl From<Vertex> for CompactVertex {
    fn from(vertex: Vertex) -> Self {
        let is_signed = vertex.is_signed();
        let Vertex { header, signature, payloads, items } = vertex;
        Self { header, signature: is_signed.then_some(signature), payloads, items }
    }
}
