//! The one exit for messages of this node.
//!
//! The rule: every message of the runtime to another node passes an [`Outbox`]. The transport is
//! one. The build that attacks its cluster puts another outbox before it, here and nowhere else.

use crate::transport::Transport;
use bytes::Bytes;
use cretoai_archive::{Block, PackedVertex};
use cretoai_consensus::{Message, Urgency, engine::Recipient};
use cretoai_types::{NodeId, Validators, encode};
use std::{cell::LazyCell, sync::Arc};

/// Takes messages to other nodes. Never blocks.
pub(crate) trait Outbox: Send + Sync {
    /// Sends a message of the engine. The writes that it depends on are durable.
    fn say(&self, to: Recipient, message: &Message);

    /// Sends one of the answers to a peer's fetch, and returns how many bytes it has.
    fn answer(&self, to: NodeId, answer: Message) -> usize;

    /// Sends a segment block in response to a peer's fetch, and returns how many bytes it has.
    fn send_block(&self, to: NodeId, block: &Block) -> usize;

    /// An epoch begins: these are its members.
    fn opened(&self, validators: &Arc<Validators>);
}

/// Packs the vertex of a message, if that makes it smaller.
fn pack(message: &Message) -> Option<Bytes> {
    let Message::Vertex(vertex) = message else { return None };
    let packed = PackedVertex::encode(vertex).inspect_err(|error| {
        tracing::warn!(%error, "cannot compress a vertex; sending it as it is");
    });
    packed.ok()?.map(Bytes::from)
}

impl Outbox for Transport {
    fn say(&self, to: Recipient, message: &Message) {
        let class = message.urgency().into();
        let plain = LazyCell::new(|| Bytes::from(encode(message)));
        let packed = LazyCell::new(|| pack(message));

        let send = |peer: NodeId| {
            let is_vertex = matches!(message, Message::Vertex(_));
            let frame = if is_vertex && self.accepts_packed(peer) { packed.as_ref() } else { None };
            self.send(peer, class, frame.unwrap_or_else(|| &plain).clone());
        };
        match to {
            Recipient::All => self.members().into_iter().for_each(send),
            Recipient::One(peer) => send(peer),
        }
    }

    fn answer(&self, to: NodeId, answer: Message) -> usize {
        let frame = Bytes::from(encode(&answer));
        let length = frame.len();
        self.send(to, answer.urgency().into(), frame);
        length
    }

    fn send_block(&self, to: NodeId, block: &Block) -> usize {
        self.send(to, Urgency::Bulk.into(), Bytes::copy_from_slice(block.as_bytes()));
        block.as_bytes().len()
    }

    fn opened(&self, validators: &Arc<Validators>) {
        self.open_epoch(validators);
    }
}
