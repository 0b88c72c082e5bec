//! Decides whether a turn's vertices go into rows or into a vertex file, and when that file is
//! synced. See `tail::vertex_files` for the rule.

use super::ConsensusLog;
use crate::{
    error::StorageError,
    sync::lock,
    tail::{keys::place, vertex_files::Waiting},
};
use cretoai_consensus::engine::{Turn, Write};
use cretoai_types::{CheckedVertex, NodeId};
use std::{sync::Arc, time::Duration};

/// The smallest body for which a vertex is worth one more fsync, in bytes.
const LARGE: usize = 8 << 10;
/// The same for the vertices that this node seals in one turn. Their clients wait for that fsync,
/// and no other vertex shares it.
const LARGE_OF_OWN: usize = 64 << 10;
/// The most bytes of vertices whose rows wait.
const MOST_WAITING: usize = 8 << 20;

/// The vertices that a turn writes.
fn vertices(turn: &Turn) -> impl Iterator<Item = &Arc<CheckedVertex>> + Clone {
    turn.writes.iter().filter_map(|write| match write {
        Write::Vertex(vertex) => Some(vertex),
        _ => None,
    })
}

/// This node's lane, if the turn's vertices of that lane go into their rows. The fsync of the turn
/// then needs none of a file.
fn lane_in_rows(turn: &Turn) -> Option<NodeId> {
    turn.only_lane.filter(|own| {
        let of_lane = vertices(turn).filter(|vertex| vertex.header().author == *own);
        of_lane.map(|vertex| vertex.body_bytes()).sum::<usize>() < LARGE_OF_OWN
    })
}

/// Whether a turn is written after the rows that wait. An execution need not be, unless it orders
/// one of their vertices, and so its clients wait for no fsync.
fn needs(turn: &Turn, waiting: &Waiting) -> bool {
    let waits =
        |vertex: &CheckedVertex| waiting.contains_key(&place(vertex.header().author, vertex.tip()));
    let is_alone = lane_in_rows(turn).is_some();
    let needs = |write: &Write| match write {
        Write::Vertex(_) => false,
        Write::Execution(execution) => execution.vertices.iter().any(|(vertex, _)| waits(vertex)),
        _ => !is_alone,
    };
    (turn.sync && !is_alone) || turn.writes.iter().any(needs)
}

impl ConsensusLog {
    /// Writes a turn. Its vertices go to the newest file if one of them is large, or if an fsync of
    /// that file is due anyway.
    pub(super) fn write_turn(&self, turn: &Turn) -> Result<(), StorageError> {
        let mut newest = lock(&self.tail.vertex_files.newest);
        let in_rows = lane_in_rows(turn);
        let is_for_file = |vertex: &CheckedVertex| Some(vertex.header().author) != in_rows;
        let vertices = vertices(turn).filter(|vertex| is_for_file(vertex));
        if newest.waiting == 0 && vertices.clone().all(|vertex| vertex.body_bytes() < LARGE) {
            return self.db.commit(self.batch(turn)?, turn.sync);
        }

        let mut waiting = lock(&self.tail.vertex_files.waiting).clone();
        for vertex in vertices {
            let row = self.tail.row_of(vertex)?;
            let extent = self
                .tail
                .append(&mut newest, vertex, row, self.last_written())
                .map_err(|e| self.db.io_failed(e))?;
            let place = place(vertex.header().author, vertex.tip());
            waiting.insert(place, (Arc::clone(vertex), extent));
        }

        let others = turn
            .writes
            .iter()
            .filter(|write| !matches!(write, Write::Vertex(vertex) if is_for_file(vertex)));
        let is_due = newest.waiting >= MOST_WAITING || needs(turn, &waiting);
        if is_due || others.clone().next().is_some() {
            let mut batch = self.turn_batch();
            let mut synced = Duration::ZERO;
            if is_due {
                synced = self.tail.put_waiting(
                    &mut batch,
                    &mut newest,
                    &std::mem::take(&mut waiting),
                )?;
            }

            self.put_writes(&mut batch, turn, others)?;
            self.db.commit_after(synced, batch, turn.sync)?;
        }

        *lock(&self.tail.vertex_files.waiting) = waiting;
        if newest.waiting == 0 && newest.contents.bytes >= self.tail.vertex_files.full {
            self.tail.vertex_files.close(&mut newest);
        }
        Ok(())
    }

    /// Writes the rows that wait, if any do.
    pub(super) fn write_waiting(&self) -> Result<(), StorageError> {
        if lock(&self.tail.vertex_files.waiting).is_empty() {
            return Ok(());
        }
        self.write_turn(&Turn { sync: true, ..Turn::default() })
    }
}
