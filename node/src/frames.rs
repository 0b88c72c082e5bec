//! Decodes peers' frames. A frame is a [`Message`], a [`PackedVertex`] that stands for
//! [`Message::Vertex`], or a segment block that stands for [`Message::Vertices`] with the block's
//! vertices. No message starts with the magic number of either.
//!
//! A small block can decompress to a full frame, which the transport's budget does not cover. So
//! a peer's blocks are decoded only up to the size that this node requested from it.

use crate::sync::lock;
use anyhow::{Context, ensure};
use cretoai_archive::{Block, Blocks, Frame, PackedVertex};
use cretoai_consensus::Message;
use cretoai_store::{MAX_BLOCK_BYTES, fits_frame};
use cretoai_types::{NodeId, decode};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

/// The message that a block stands for.
pub(crate) fn vertices_of(block: &Block) -> anyhow::Result<Message> {
    let vertices = block.frames()?.into_iter().filter_map(Frame::into_vertex);
    Ok(Message::Vertices(vertices.map(|(vertex, _)| vertex).collect()))
}

/// A decoder for the frames of all peers.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    /// The decompressed bytes of blocks that each peer may still send.
    credit: Mutex<HashMap<NodeId, usize>>,
}

impl FrameDecoder {
    /// Notes a message to a peer. Call it before sending.
    pub fn expect_response(&self, peer: NodeId, request: &Message) {
        if matches!(request, Message::FetchVertices { .. }) {
            let mut credit = lock(&self.credit);
            let left = credit.entry(peer).or_default();
            // The response to a request that timed out may still arrive.
            *left = MAX_BLOCK_BYTES + MAX_BLOCK_BYTES.min(*left);
        }
    }

    /// Returns `None` for a block that was not requested.
    ///
    /// # Errors
    /// The frame is malformed.
    pub fn decode(&self, peer: NodeId, frame: &[u8]) -> anyhow::Result<Option<Message>> {
        if PackedVertex::has_magic(frame) {
            let vertex = PackedVertex::parse(frame)?.unpack()?;
            return Ok(Some(Message::Vertex(Arc::new(vertex))));
        }
        if !Block::has_magic(frame) {
            return Ok(Some(decode(frame)?));
        }
        let block = Blocks::new(frame).next().context("the frame has no block")??;
        ensure!(block.as_bytes().len() == frame.len(), "bytes follow the block");
        ensure!(fits_frame(&block), "the block decompresses to more than a frame");
        self.charge(peer, block.decompressed_len()).map(|()| vertices_of(&block)).transpose()
    }

    fn charge(&self, peer: NodeId, bytes: usize) -> Option<()> {
        let mut credit = lock(&self.credit);
        let left = credit.get_mut(&peer)?;
        *left = left.checked_sub(bytes)?;
        Some(())
    }
}
