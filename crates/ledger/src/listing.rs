//! Records and vertices as the API lists them: with ids and outcomes, and without data.

use crate::record::{Head, RecordData, Selection};
use cretoai_client::api::{
    OrderedPayload, OutcomeWord, RecordPage, RecordView, VertexLink, VertexView, executed_at,
};
use cretoai_types::{Epoch, Hash, Height, Link, NodeId, OutcomeLeaf, Sequence, Tip, Topic};
use std::ops::ControlFlow;

/// A page of records ends after the record that brings it to so many payloads.
pub const PAGE_PAYLOADS: usize = 4_096;
/// A page also ends with the record that brings its payloads to this many bytes, because the server
/// reads all of them while other requests wait.
const PAGE_BYTES: usize = 8 << 20;

/// The decision of one sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// The sequence.
    pub sequence: Sequence,
    /// The epoch in which it was decided.
    pub epoch: Epoch,
    /// The chain hash there.
    pub chain_hash: Hash,
    /// The decision's time, Unix milliseconds.
    pub time_ms: u64,
    /// The height that it reached in each lane.
    pub lanes: Vec<u64>,
    /// The outcomes of its payloads, in order. If the reader named a topic, only those of the topic.
    pub outcomes: Vec<OutcomeLeaf>,
    /// The number of all its payloads.
    pub payloads: usize,
    /// Their size. The node reads all of them to find their outcomes.
    pub bytes: usize,
}

/// A vertex that a decision ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderedVertex {
    /// The sequence that ordered it.
    pub sequence: Sequence,
    /// Its id.
    pub id: Hash,
    /// The id of its author's previous vertex, or [`Hash::ZERO`] at height 1.
    pub parent: Hash,
    /// The newest vertices of other lanes that its author held.
    pub links: Vec<Link>,
    /// The time of sealing as its author claims it, Unix milliseconds.
    pub timestamp_ms: u64,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<OutcomeLeaf>,
}

impl OrderedVertex {
    /// Converts the vertex at this height of a lane to its form in the API.
    #[must_use]
    pub fn into_view(self, lane: NodeId, height: Height) -> VertexView {
        // At height 1 the parent gets height 0, for which there is no link.
        let parent = Tip { height: Height(height.0.saturating_sub(1)), id: self.parent };
        let links = self.links.iter().filter_map(|link| VertexLink::to(link.author, link.tip));
        let links = Some(links.collect());

        VertexView {
            author: lane.0,
            height: height.0,
            id: self.id.to_string(),
            sequence: self.sequence.0,
            timestamp_ms: self.timestamp_ms,
            payloads: self.outcomes.into_iter().map(ordered_payload).collect(),
            parent: VertexLink::to(lane, parent),
            links,
        }
    }
}

/// Reads the outcomes of a record. With a topic, other payloads are counted but not hashed.
///
/// # Errors
/// As [`RecordData::scan`].
pub fn decided<R: RecordData>(data: &R, topic: Option<&Topic>) -> Result<Decided, R::Error> {
    let Head { domain, record, chain_hash } = data.head();
    let (mut outcomes, mut payloads, mut bytes) = (Vec::new(), 0, 0);
    data.scan(Selection::All, |vertex| {
        let wanted = vertex.iter().filter(|payload| topic.is_none() || payload.topic() == topic);
        outcomes.extend(wanted.map(|payload| payload.leaf(domain.chain_id)));
        payloads += vertex.outcomes.len();
        bytes += vertex.header.payload_bytes as usize;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Decided {
        sequence: record.proposal.sequence,
        epoch: domain.epoch,
        chain_hash,
        time_ms: record.proposal.time_ms,
        lanes: record.proposal.cut.iter().map(|tip| tip.height.0).collect(),
        outcomes,
        payloads,
        bytes,
    })
}

/// Reads the vertex at a height of a lane, if this record ordered it.
///
/// # Errors
/// As [`RecordData::scan`].
pub fn ordered_vertex<R: RecordData>(
    data: &R,
    lane: NodeId,
    height: Height,
) -> Result<Option<OrderedVertex>, R::Error> {
    let (Head { domain, record, .. }, mut found) = (data.head(), None);
    data.scan(Selection::Slot(lane, height), |vertex| {
        found = Some(OrderedVertex {
            sequence: record.proposal.sequence,
            id: vertex.header.id(&domain),
            parent: vertex.header.parent,
            links: vertex.header.links.clone(),
            timestamp_ms: vertex.header.timestamp_ms,
            outcomes: vertex.iter().map(|payload| payload.leaf(domain.chain_id)).collect(),
        });
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Fills a page of records. The caller adds those that its topic index names, in order.
#[derive(Debug)]
pub struct RecordPager {
    page: RecordPage,
    limit: usize,
    records: usize,
    payloads: usize,
    bytes: usize,
}

impl RecordPager {
    /// Starts a page of at most `limit` records.
    #[must_use]
    pub const fn new(from: Sequence, limit: usize) -> Self {
        let page = RecordPage { records: Vec::new(), next: from.0, newest: None };
        Self { page, limit, records: 0, payloads: 0, bytes: 0 }
    }

    /// Returns the sequence at which the page continues, or `None` if it is full.
    #[must_use]
    pub fn wanted(&self) -> Option<Sequence> {
        let has_room = self.payloads < PAGE_PAYLOADS && self.bytes < PAGE_BYTES;
        (has_room && self.records < self.limit).then_some(Sequence(self.page.next))
    }

    /// Counts the next matching record towards the limits, for a caller that lists it in another form.
    pub fn count(&mut self, decided: &Decided) {
        self.records += 1;
        self.payloads += decided.payloads;
        self.bytes += decided.bytes;
        self.skip_through(decided.sequence);
    }

    /// Adds the next matching record.
    pub fn push(&mut self, decided: Decided) {
        self.count(&decided);
        self.page.records.push(RecordView {
            sequence: decided.sequence.0,
            epoch: decided.epoch.0,
            chain_hash: decided.chain_hash.to_string(),
            time_ms: decided.time_ms,
            lanes: decided.lanes,
            payloads: decided.outcomes.into_iter().map(ordered_payload).collect(),
        });
    }

    /// Notes that no further record up to `last` matches, so the next page starts after it.
    pub fn skip_through(&mut self, last: Sequence) {
        self.page.next = self.page.next.max(last.next().0);
    }

    /// Returns the page.
    #[must_use]
    pub fn finish(self) -> RecordPage {
        self.page
    }
}

/// A payload of a record as clients see it.
#[must_use]
pub fn ordered_payload(leaf: OutcomeLeaf) -> OrderedPayload {
    OrderedPayload {
        index: leaf.index,
        id: leaf.payload.to_string(),
        topic: leaf.topic.map(String::from),
        outcome: OutcomeWord::from(leaf.outcome),
        executed_at: executed_at(leaf.outcome),
    }
}
