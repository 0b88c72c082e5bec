//! The replication of each cloud. `docs/how-to/failover.md` names the sources.

use super::{
    history::{Content, History, Moment},
    snapshot::Snapshot,
};
use crate::rng::Rng;
use std::collections::BTreeMap;

/// Just within the time for which a standby takes an object to be on its way.
const MAX_DELAY_MS: u64 = 14 * 60_000;
const HOUR_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    S3,
    Google,
    Azure,
}

/// A replication rule, and the instant at which its replica is read.
#[derive(Debug)]
pub struct Rule {
    cloud: Cloud,
    pub copies_deletes: bool,
    /// The number of changes before the rule was added.
    start: usize,
    /// Whether a batch job or an option has copied the objects that existed then.
    copies_existing: bool,
    /// The share of the changes whose replication fails for good.
    failure_percent: u64,
    /// Each change is delayed by itself, so that they arrive in any order.
    pub max_delay_ms: u64,
    /// The index of the moment at which the first region is lost.
    pub end: usize,
    /// Whether all that will ever arrive has done so long ago.
    pub is_settled: bool,
}

impl Rule {
    pub fn draw(rng: &mut Rng, history: &History) -> Self {
        let cloud = rng.pick(&[Cloud::S3, Cloud::Google, Cloud::Azure]);
        let end = rng.range(1, history.moments.len() as u64 - 1) as usize;
        let added = rng.pick(&history.moments[..end]);
        Self {
            cloud,
            copies_deletes: cloud == Cloud::Azure || (cloud == Cloud::S3 && rng.percent(40)),
            start: if rng.percent(40) { added.changes } else { 0 },
            copies_existing: rng.percent(50),
            failure_percent: rng.pick(&[0, 0, 0, 3, 15]),
            max_delay_ms: rng.pick(&[60_000, 300_000, MAX_DELAY_MS]),
            end,
            is_settled: rng.percent(40),
        }
    }

    /// Whether every object arrives sooner or later.
    pub const fn is_complete(&self) -> bool {
        self.failure_percent == 0 && (self.start == 0 || self.copies_existing)
    }

    pub fn replicate(&self, rng: &mut Rng, history: &History) -> Snapshot {
        let Moment { time_ms: lost_ms, changes, .. } = history.moments[self.end];
        let waited_ms = if self.is_settled { HOUR_MS } else { rng.range(0, self.max_delay_ms) };
        let (now_ms, mut objects) = (lost_ms + waited_ms, BTreeMap::new());
        for (index, change) in history.changes[..changes].iter().enumerate() {
            let is_early = index < self.start;
            let arrival_ms =
                change.time_ms + rng.range(0, if is_early { 0 } else { self.max_delay_ms });
            if (is_early && !self.copies_existing)
                || arrival_ms > now_ms
                || rng.percent(self.failure_percent)
            {
                continue;
            }
            // Only S3 gives a replica the time of its original.
            let time_ms = if self.cloud == Cloud::S3 { change.time_ms } else { arrival_ms };
            match change.content.clone() {
                Some(content) => drop(objects.insert(change.path.clone(), (time_ms, content))),
                None if is_early || self.copies_deletes => drop(objects.remove(&change.path)),
                None => {}
            }
        }
        // The first bucket has once failed many reads, and has removed their marks since.
        if !self.copies_deletes && rng.percent(50) {
            let marks = Vec::from_iter(objects.keys().filter_map(|path| {
                let (chain, name) = path.split_once("/objects/")?;
                Some(format!("{chain}/unreadable/failing-{chain}.objects.{name}"))
            }));
            objects.extend(marks.into_iter().map(|mark| (mark, (lost_ms, Content::default()))));
        }
        Snapshot { objects, now_ms, ..Snapshot::default() }
    }
}
