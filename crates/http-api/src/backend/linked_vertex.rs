//! The JSON form of a vertex together with its edges.
//!
//! A *vertex* is a block of client submissions that one validator (a voting node), its author, has
//! signed. Each author's vertices form a chain, its *lane*, in which a vertex's position is its
//! *height*. A vertex refers to its parent in that lane, and links to vertices of other lanes, so
//! all of them form a directed acyclic graph.
//!
//! Callers of the client library may construct a [`VertexView`], and new fields would break their
//! code. So the edges are kept beside it, and both are flattened into one JSON object.

use cretoai_client::api::VertexView;
use cretoai_ledger::OrderedVertex;
use cretoai_types::{Height, NodeId, Tip};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A reference to a vertex, which is served at `/v1/vertices/{author}/{height}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub(crate) struct VertexLink {
    /// The id of the validator in whose lane the vertex is.
    author: u32,
    /// The vertex's height in that lane.
    height: u64,
    /// The vertex's hash, 64 hexadecimal digits.
    id: String,
}

impl VertexLink {
    /// Returns a link to the given vertex of a lane, or `None` at height 0, where there is no
    /// vertex.
    pub(crate) fn to(author: NodeId, Tip { height, id }: Tip) -> Option<Self> {
        (height.0 > 0).then(|| Self { author: author.0, height: height.0, id: id.to_string() })
    }
}

/// The members that [`LinkedVertex`] adds to a [`VertexView`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub(crate) struct Edges {
    /// The author's previous vertex. Absent at height 1, and whenever `links` is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parent: Option<VertexLink>,
    /// The newest vertices of other lanes that the author held. Absent if the vertex was read from
    /// servers of 0.6 or earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    links: Option<Vec<VertexLink>>,
}

/// A vertex with its parent and its links, if the backend knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedVertex {
    /// The vertex itself.
    #[serde(flatten)]
    pub view: VertexView,
    #[serde(flatten)]
    edges: Edges,
}

impl LinkedVertex {
    /// Converts the vertex at this height of a lane.
    #[must_use]
    pub fn new(vertex: OrderedVertex, lane: NodeId, height: Height) -> Self {
        // A `Tip` is a height with the hash of the vertex there. At height 1, the parent gets
        // height 0, for which `VertexLink::to` returns no link.
        let parent = Tip { height: Height(height.0.saturating_sub(1)), id: vertex.parent };
        let links = vertex.links.iter().filter_map(|link| VertexLink::to(link.author, link.tip));
        let edges = Edges { parent: VertexLink::to(lane, parent), links: Some(links.collect()) };
        Self { view: vertex.into_view(lane, height), edges }
    }
}

impl From<VertexView> for LinkedVertex {
    fn from(view: VertexView) -> Self {
        Self { view, edges: Edges::default() }
    }
}
