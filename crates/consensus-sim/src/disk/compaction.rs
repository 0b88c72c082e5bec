//! Dropping the signatures of certified vertices, and serving what remains.

use super::{Disk, vertex};
use cretoai_consensus::{Message, response};
use cretoai_types::{
    CheckedVertex, CompactVertex, Domain, Epoch, Hash, PROTOCOL_2, Proof, Sequence,
};
use std::{collections::BTreeSet, sync::Arc};

impl Disk {
    /// Seals one segment: all durable records under a checkpoint. The last vertex of each lane in
    /// the segment and in each epoch keeps its signature. The caller checks the protocol version.
    pub fn compact(&mut self, chain_id: Hash) {
        let (first, executed) = (self.durable.compacted.next(), self.durable.executed());
        let newest = self.durable.checkpoints.range(..=executed).next_back();
        let Some(last) = newest.map(|(last, _)| *last).filter(|last| *last >= first) else {
            return;
        };
        for content in [&mut self.visible, &mut self.durable] {
            content.compacted = last;
            let mut lanes = BTreeSet::new();
            let executions = content.executions.range(first..=last).map(|(_, it)| it);
            for (decided, _) in executions.flat_map(|execution| &execution.vertices).rev() {
                let header = decided.header();
                if lanes.insert((header.epoch, header.author)) {
                    continue;
                }
                let slot = content.vertices.get_mut(&(header.author, header.height));
                for stored in slot.into_iter().flatten().filter(|it| it.id() == decided.id()) {
                    let unsigned = stored.to_compact().unsigned().into_vertex();
                    let domain = Domain { chain_id, epoch: header.epoch };
                    *stored = Arc::new(CheckedVertex::trusted(unsigned, &domain));
                }
            }
        }
    }

    /// How many stored vertices have no signature.
    #[must_use]
    pub fn unsigned(&self) -> usize {
        self.visible.vertices.values().flatten().filter(|it| it.signature().is_none()).count()
    }

    /// The first sequence from this one on whose checkpoint certificate is stored.
    #[must_use]
    pub fn checkpoint_from(&self, sequence: Sequence) -> Option<Sequence> {
        self.visible.checkpoints.range(sequence..).next().map(|(sequence, _)| *sequence)
    }

    /// The stored vertices of consecutive records, in their order of execution.
    pub fn ordered(&self, from: Sequence, to: Sequence) -> impl Iterator<Item = CompactVertex> {
        let executions = (from.0..=to.0).map_while(|at| self.visible.executions.get(&Sequence(at)));
        let decided = executions.flat_map(|execution| &execution.vertices);
        let stored =
            decided.map_while(|(it, _)| vertex(&self.visible, it.header().author, it.tip()));
        stored.map(|vertex| vertex.to_compact())
    }

    /// At most `count` records that end at a commit certificate, even one that a correct node has
    /// deleted.
    #[must_use]
    pub fn commit_range(&self, epoch: Epoch, from: Sequence, count: usize) -> Option<Message> {
        let executions = self.visible.executions.range(from..).map(|(_, execution)| execution);
        let mut range: Vec<_> = executions.take(count).take_while(|it| it.epoch == epoch).collect();
        while range.pop_if(|last| !matches!(last.proof, Some(Proof::Commit(_)))).is_some() {}
        let proof = range.last()?.proof.clone()?;
        let records = range.iter().map(|execution| execution.record.clone()).collect();
        Some(Message::Records { epoch, records, proof })
    }

    /// The certificates that show protocol 2 to a peer in an epoch of protocol 1.
    pub(super) fn raise(&self, epoch: Epoch) -> Vec<Message> {
        let is_raised = |epoch| self.validators(epoch).is_some_and(|it| it.protocol >= PROTOCOL_2);
        if is_raised(epoch) || !is_raised(self.epoch()) {
            return Vec::new();
        }
        response::raise(epoch, |ended| self.end_of(ended))
    }
}
