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
const LARGE_VERTEX_BYTES: usize = 8 << 10;
/// The smallest total size for which this node's own vertices of one turn are worth one more fsync.
/// It is higher because their clients wait for that fsync, and no other vertex shares it.
const LARGE_OWN_VERTICES_BYTES: usize = 64 << 10;
/// A vertex file is synced once it has this many bytes of vertices whose rows wait for that.
const MAX_WAITING_BYTES: usize = 8 << 20;

/// Returns the vertices that a turn writes.
fn vertices(turn: &Turn) -> impl Iterator<Item = &Arc<CheckedVertex>> + Clone {
    turn.writes.iter().filter_map(|write| match write {
        Write::Vertex(vertex) => Some(vertex),
        _ => None,
    })
}

/// Returns this node's lane if the turn's vertices of that lane are stored in rows. Syncing the
/// turn then needs no fsync of a vertex file.
fn lane_in_rows(turn: &Turn) -> Option<NodeId> {
    turn.only_lane.filter(|own| {
        let of_lane = vertices(turn).filter(|vertex| vertex.header().author == *own);
        of_lane.map(|vertex| vertex.body_bytes()).sum::<usize>() < LARGE_OWN_VERTICES_BYTES
    })
}

/// Returns true if the waiting rows must be written before `turn`, which costs an fsync of the
/// vertex file.
///
/// An execution may overtake them unless it orders one of their vertices, so its clients do not
/// wait for that fsync.
fn must_follow_waiting(turn: &Turn, waiting: &Waiting) -> bool {
    let is_waiting =
        |vertex: &CheckedVertex| waiting.contains_key(&place(vertex.header().author, vertex.tip()));
    let syncs_rows_only = lane_in_rows(turn).is_some();

    let must_follow = |write: &Write| match write {
        Write::Vertex(_) => false,
        Write::Execution(execution) => {
            execution.vertices.iter().any(|(vertex, _)| is_waiting(vertex))
        }
        _ => !syncs_rows_only,
    };
    (turn.sync && !syncs_rows_only) || turn.writes.iter().any(must_follow)
}

impl ConsensusLog {
    /// Writes a turn. Its vertices go to the newest file if one of them is large, or if an fsync of
    /// that file is due anyway.
    pub(super) fn write_turn(&self, turn: &Turn) -> Result<(), StorageError> {
        let mut newest = lock(&self.tail.vertex_files.newest);
        let in_rows = lane_in_rows(turn);
        let is_for_file = |vertex: &CheckedVertex| Some(vertex.header().author) != in_rows;
        let vertices = vertices(turn).filter(|vertex| is_for_file(vertex));
        if newest.waiting == 0
            && vertices.clone().all(|vertex| vertex.body_bytes() < LARGE_VERTEX_BYTES)
        {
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

        let other_writes = turn
            .writes
            .iter()
            .filter(|write| !matches!(write, Write::Vertex(vertex) if is_for_file(vertex)));
        let is_sync_due =
            newest.waiting >= MAX_WAITING_BYTES || must_follow_waiting(turn, &waiting);
        if is_sync_due || other_writes.clone().next().is_some() {
            let mut batch = self.turn_batch();
            let mut sync_duration = Duration::ZERO;
            if is_sync_due {
                let rows = std::mem::take(&mut waiting);
                sync_duration = self.tail.put_waiting(&mut batch, &mut newest, &rows)?;
            }

            self.put_writes(&mut batch, turn, other_writes)?;
            self.db.commit_after(sync_duration, batch, turn.sync)?;
        }

        *lock(&self.tail.vertex_files.waiting) = waiting;
        if newest.waiting == 0 && newest.contents.bytes >= self.tail.vertex_files.full {
            self.tail.vertex_files.close(&mut newest);
        }
        Ok(())
    }

    /// Syncs the vertex file and writes the rows that wait for that, if there are any.
    pub(super) fn write_waiting(&self) -> Result<(), StorageError> {
        if lock(&self.tail.vertex_files.waiting).is_empty() {
            return Ok(());
        }
        self.write_turn(&Turn { sync: true, ..Turn::default() })
    }
}
