//! Byzantine senders of unsigned vertices, and of the other messages of protocol 2.

use super::{Attacker, Strategy, data::forged_records};
use crate::{disk::Disk, rng::Rng};
use cretoai_consensus::{Heartbeat, MAX_RECORDS, Message, Range};
use cretoai_types::{CompactVertex, Epoch, Sequence, Signature};

impl Attacker {
    /// Records that end at a commit certificate, with their vertices unsigned.
    pub(super) fn commit_range(
        &self,
        disk: &Disk,
        epoch: Epoch,
        from: Sequence,
    ) -> Option<Vec<Message>> {
        let forges = self.does(Strategy::ForgeLastRecord);
        // After a long range the requester fetches the next one at once.
        let count = if forges { MAX_RECORDS * 3 / 4 } else { 6 };
        let mut range = disk.commit_range(epoch, from, count)?;
        let Message::Records { records, proof, .. } = &mut range else { return None };
        if forges {
            records.last_mut()?.vertices.clear();
        }
        let vertices = disk.ordered(from, proof.sequence()).map(CompactVertex::unsigned).collect();
        Some(vec![range, Message::Vertices(vertices)])
    }

    pub(super) fn certified_vertices(
        &self,
        rng: &mut Rng,
        mut vertices: Vec<CompactVertex>,
    ) -> Message {
        if self.does(Strategy::StripSignatures) {
            vertices = vertices.into_iter().map(CompactVertex::unsigned).collect();
        }
        if self.does(Strategy::ForgeUnsigned) && !vertices.is_empty() {
            let index = rng.index(vertices.len());
            let vertex = &mut vertices[index];
            vertex.signature = None;
            match rng.below(4) {
                0 => vertex.header.timestamp_ms += 1,
                1 => vertex.payloads.iter_mut().for_each(|payload| payload.key[15] ^= 1),
                2 => vertex.signature = Some(Signature::from([1; Signature::SIZE])),
                _ => vertices.reverse(),
            }
        }
        Message::Vertices(vertices)
    }

    /// A tampered status in the form of the heartbeat that it came from.
    pub(super) fn heartbeat(&self, rng: &mut Rng, honest: &Heartbeat, lie: Message) -> Message {
        let Message::Status(status) = lie else { return lie };
        let mut heartbeat = Heartbeat { status, ..*honest };
        if self.does(Strategy::BogusStatus) {
            heartbeat.interval_us = rng.pick(&[0, 100_000, u32::MAX]);
            heartbeat.hold_us = rng.pick(&[0, 100_000, u32::MAX]);
            heartbeat.slow_path = rng.chance(500);
            heartbeat.lanes ^= rng.pick(&[0, 0, 0, 1, 1 << 31]);
        }
        Message::Heartbeat(heartbeat)
    }
}

/// Ranges of which one is forged or left out.
pub(super) fn forged_ranges(rng: &mut Rng, epoch: Epoch, mut ranges: Vec<Range>) -> Vec<Message> {
    let index = rng.index(ranges.len());
    let Range { records, proof } = ranges.remove(index);
    if let Some(Message::Records { records, proof, .. }) =
        forged_records(rng, epoch, records, proof).into_iter().next().filter(|_| rng.chance(800))
    {
        ranges.insert(index, Range { records, proof });
    }
    vec![Message::Ranges { epoch, ranges }]
}
