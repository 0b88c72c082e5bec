//! Records the writes and deletes of a healthy installation, from which many replicas are drawn.

use crate::{
    contents::Contents,
    rng::Rng,
    scenario::{ROUND, Simulation, Until},
    world::DAY,
};
use bytes::Bytes;
use cretoai_types::Hash;
use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

const STEPS: usize = 16;

/// What an object holds.
#[derive(Clone, Default)]
pub struct Content {
    pub bytes: Bytes,
    pub records: Option<RangeInclusive<u64>>,
}

/// A write, or without content a delete.
pub struct Change {
    pub time_ms: u64,
    pub path: String,
    pub content: Option<Content>,
}

/// A moment at which no program was at work.
#[derive(Clone, Copy)]
pub struct Moment {
    pub time_ms: u64,
    /// The number of changes until then.
    pub changes: usize,
    pub chain_id: Hash,
    /// The last record that was archived.
    pub archived: u64,
    /// The last record that was old enough to expire.
    pub expired: u64,
}

#[derive(Default)]
pub struct History {
    pub changes: Vec<Change>,
    pub moments: Vec<Moment>,
    /// The key ring, the current key last.
    pub keys: Vec<u8>,
    pub is_scaled_down: bool,
    /// The chain hash after each record.
    pub hashes: BTreeMap<u64, Hash>,
    /// The objects at the last moment.
    current: BTreeMap<String, Bytes>,
}

impl History {
    pub async fn record(seed: u64) -> Self {
        let (mut simulation, mut history) =
            (Simulation::new(seed, &[], Until::End), Self::default());
        let mut rng = Rng::new(seed, "replicated history");
        simulation.faults.clear();
        for step in 0..STEPS {
            let mut backs_up = step == 0 || !simulation.config.has_archiver;
            match rng.range(0, 15) {
                _ if step == 0 => {}
                0 => {
                    simulation.lose_all_nodes(0).await;
                    backs_up = true;
                }
                1 if simulation.keys == [0] => {
                    simulation.keys.push(1);
                    simulation.stop_services();
                }
                2 => history.mark_briefly(&mut rng),
                3..=9 => {
                    simulation.skip(rng.pick(&[Duration::from_hours(2), DAY, 3 * DAY])).await;
                    backs_up = true;
                }
                _ => simulation.maybe_order().await,
            }
            simulation.supervise();
            simulation.write();
            if backs_up && simulation.config.has_schedule {
                simulation.back_up(0, &simulation.normal());
            }
            simulation.scheduler.run_for(2 * ROUND).await;
            simulation.scheduler.settle().await;
            simulation.reconcile();
            history.observe(&simulation);
        }
        simulation.stop_services();
        history.keys = simulation.keys;
        history
    }

    /// Adds the mark of an object whose reads have failed for a moment, and its delete.
    fn mark_briefly(&mut self, rng: &mut Rng) {
        let Moment { time_ms, chain_id, .. } = *self.moments.last().unwrap();
        let objects = Vec::from_iter(self.current.keys().filter(|path| path.contains("/objects/")));
        let Some(object) = rng.choose(&objects) else { return };
        let path = format!("{chain_id}/unreadable/failing-{}", object.replace('/', "."));
        for content in [Some(Content::default()), None] {
            self.changes.push(Change { time_ms, path: path.clone(), content });
        }
    }

    fn observe(&mut self, simulation: &Simulation) {
        let world = simulation.shared.lock();
        let (bucket, time_ms) = (&world.buckets[world.destination], world.now_ms());
        for (path, object) in &bucket.objects {
            let bytes = object.bytes.clone();
            if self.current.insert(path.clone(), bytes.clone()).as_ref() != Some(&bytes) {
                // A restore also reads the trash.
                let records = match &object.contents {
                    Contents::Trashed(records) => Some(records.clone()),
                    other => other.records().cloned(),
                };
                let content = Some(Content { bytes, records });
                let time_ms = object.meta.last_modified.timestamp_millis().unsigned_abs();
                self.changes.push(Change { time_ms, path: path.clone(), content });
            }
        }
        self.current.retain(|path, _| {
            let exists = bucket.objects.contains_key(path);
            self.changes.extend((!exists).then(|| Change {
                time_ms,
                path: path.clone(),
                content: None,
            }));
            exists
        });
        let (archived, chain_id) = (bucket.archived_end, world.ledger.chain_id);
        let expired =
            (1..=archived).take_while(|sequence| world.is_expired(*sequence)).count() as u64;
        self.hashes.extend((1..=archived).map(|at| (at, world.ledger.get(at).unwrap().chain_hash)));
        self.moments.push(Moment {
            time_ms,
            changes: self.changes.len(),
            chain_id,
            archived,
            expired,
        });
        self.is_scaled_down = world.is_scaled_down;
    }
}
