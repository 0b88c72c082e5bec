//! The health of this process: whether its engine takes turns, whether its disk answers, how much
//! space is left, whether data is damaged, and whether the process is about to end.
//!
//! The rule: readiness, liveness and intake ask here, and nowhere else. The engine's thread only
//! stores numbers here, so that a stalled engine or disk is seen from outside.

use super::ballast::{Ballast, floor};
use crate::{
    config::Config,
    metrics::Metrics,
    process::safety::or_stop,
    storage::{Released, RetentionClock, Storage},
    sync::lock,
};
use cretoai_consensus::engine::Space;
use cretoai_http_api::unix_ms;
use std::{
    io,
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// The interval between looks at the engine's thread, which takes a turn at least once a second.
const TICK: Duration = Duration::from_millis(250);
/// The length of a stall that makes the node unready.
const UNREADY: Duration = Duration::from_secs(2);
/// The length of a stall after which the node does not count as alive, and the kubelet restarts it.
const DEAD: Duration = Duration::from_secs(30);
/// The length of a stall after which the process ends by itself.
const HOPELESS: Duration = Duration::from_secs(60);
/// The interval between looks at the disk's free space.
const DISK_EVERY: Duration = Duration::from_secs(1);
/// The interval between deletions of old records, and the one while there are more of them. Each
/// deletes up to 256 records, and a chain decides less than 1,000 a second.
const PRUNE_EVERY: Duration = Duration::from_secs(1);
const PRUNE_AGAIN: Duration = Duration::from_millis(200);

/// The interval between looks for records to seal, the pause between steps while there are more,
/// and the backoff after an error.
const SEAL_EVERY: Duration = Duration::from_millis(500);
const SEAL_AGAIN: Duration = Duration::from_millis(5);
const SEAL_RETRY: Duration = Duration::from_secs(30);

const SERVING: u8 = 0;
const LEAVING: u8 = 1;
const CLOSED: u8 = 2;

/// The health of the process.
pub(super) struct Vitals {
    turns: AtomicU64,
    writing: AtomicBool,
    stalled_ms: AtomicU64,
    reserve: u64,
    free: AtomicU64,
    low: AtomicBool,
    exhausted: AtomicBool,
    read_only: AtomicBool,
    stage: AtomicU8,
    damage: Mutex<Option<String>>,
}

impl Vitals {
    /// `reserve` is how many bytes must stay free; 0 for none.
    pub(super) fn new(reserve: u64) -> Self {
        Self {
            turns: AtomicU64::new(0),
            writing: AtomicBool::new(false),
            stalled_ms: AtomicU64::new(0),
            reserve,
            free: AtomicU64::new(u64::MAX),
            low: AtomicBool::new(false),
            exhausted: AtomicBool::new(false),
            read_only: AtomicBool::new(false),
            stage: AtomicU8::new(SERVING),
            damage: Mutex::new(None),
        }
    }

    // ---- reports of the threads

    /// The engine finished a turn, or had nothing to do.
    pub(super) fn turned(&self) {
        self.turns.fetch_add(1, Relaxed);
    }

    /// Notes whether the engine's thread waits for the disk.
    pub(super) fn writes(&self, writing: bool) {
        self.writing.store(writing, Relaxed);
    }

    /// Notes damage. The first one is kept.
    pub(super) fn damaged(&self, what: &str) {
        let mut damage = lock(&self.damage);
        if damage.is_none() {
            tracing::error!(what, "the store is damaged: this node is no longer ready");
            *damage = Some(what.to_owned());
        }
    }

    /// Notes that the node is about to stop. It serves on, but is not ready.
    pub(super) fn leave(&self) {
        self.stage.fetch_max(LEAVING, Relaxed);
    }

    /// Accepts nothing from now on.
    pub(super) fn close(&self) {
        self.stage.fetch_max(CLOSED, Relaxed);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.stage.load(Relaxed) >= CLOSED
    }

    /// Notes the free space of the disk.
    pub(super) fn free(&self, free: u64) {
        self.free.store(free, Relaxed);
        // A limit ends only at a sixteenth more free space, so that it does not flicker.
        let crossed = |is_below: &AtomicBool, limit: u64| {
            let margin = if is_below.load(Relaxed) { limit / 16 } else { 0 };
            let below = free < limit.saturating_add(margin);
            (is_below.swap(below, Relaxed) != below).then_some(below)
        };
        let (free_mib, reserve_mib) = (free >> 20, self.reserve >> 20);
        match crossed(&self.low, self.reserve) {
            Some(true) => {
                tracing::error!(free_mib, reserve_mib, "disk space is low: rejecting payloads");
            }
            Some(false) => {
                tracing::info!(free_mib, reserve_mib, "disk space recovered: accepting payloads");
            }
            None => {}
        }
        match crossed(&self.exhausted, floor(self.reserve)) {
            Some(true) => tracing::error!(free_mib, "disk space is exhausted: not voting"),
            Some(false) => tracing::info!(free_mib, "disk space is above the floor: voting again"),
            None => {}
        }
    }

    /// Notes whether the disk takes no write. An idle node would not notice it.
    fn read_only(&self, read_only: bool) {
        self.read_only.store(read_only, Relaxed);
    }

    /// Notes that time passed. `seen` is the engine's last counter. Time is counted in ticks and
    /// not by a clock, so that a process that was suspended as a whole does not take itself for
    /// stuck.
    fn tick(&self, seen: &mut u64, passed: Duration) -> Duration {
        let turns = self.turns.load(Relaxed);
        let stalled = if std::mem::replace(seen, turns) == turns {
            let passed = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
            self.stalled_ms.load(Relaxed).saturating_add(passed)
        } else {
            0
        };
        self.stalled_ms.store(stalled, Relaxed);
        Duration::from_millis(stalled)
    }

    // ---- questions

    /// The reason to restart the node, or nothing.
    pub(super) fn death(&self) -> Option<String> {
        self.standstill(DEAD)
    }

    /// The reason within the process why the node is not ready, or nothing.
    pub(super) fn ailment(&self) -> Option<String> {
        self.illness().or_else(|| self.shortage())
    }

    /// Whether the node could do all of its work if there were more space.
    pub(super) fn only_lacks_space(&self) -> bool {
        self.illness().is_none() && self.low.load(Relaxed)
    }

    /// The free space, as the engine needs it.
    pub(super) fn space(&self) -> Space {
        match (self.exhausted.load(Relaxed), self.low.load(Relaxed)) {
            (true, _) => Space::Exhausted,
            (false, true) => Space::Low,
            (false, false) => Space::Enough,
        }
    }

    /// The bytes that payloads may still take.
    pub(super) fn available(&self) -> u64 {
        let above_reserve = self.free.load(Relaxed).saturating_sub(self.reserve);
        if self.low.load(Relaxed) { 0 } else { above_reserve }
    }

    /// An ailment because of which nobody may count on this node's votes.
    fn illness(&self) -> Option<String> {
        if self.stage.load(Relaxed) >= LEAVING {
            return Some("this node is stopping; use another one".to_owned());
        }
        if let Some(what) = lock(&self.damage).as_ref() {
            return Some(what.clone());
        }
        if self.read_only.load(Relaxed) {
            let told = "the file system of the database is read-only: check the kernel log, and \
                 replace the disk or repair its file system";
            return Some(told.to_owned());
        }
        self.standstill(UNREADY)
    }

    /// The reason why no payload can be stored, or nothing.
    pub(super) fn shortage(&self) -> Option<String> {
        self.low.load(Relaxed).then(|| {
            format!(
                "{} MiB are free on the disk of the database, less than storage.reserve_mb = {}: \
                 enlarge the volume, or use another node",
                self.free.load(Relaxed) >> 20,
                self.reserve >> 20
            )
        })
    }

    /// Whether twice the reserve is free, so that optional data may grow.
    pub(super) fn has_headroom(&self) -> bool {
        self.free.load(Relaxed) / 2 >= self.reserve
    }

    fn standstill(&self, from: Duration) -> Option<String> {
        let stalled = Duration::from_millis(self.stalled_ms.load(Relaxed));
        (stalled >= from).then(|| {
            let seconds = stalled.as_secs();
            if self.writing.load(Relaxed) {
                format!("the disk of the database has not responded for {seconds} s")
            } else {
                format!("the engine has not finished a turn for {seconds} s")
            }
        })
    }
}

/// The threads that watch the engine and the disk.
pub(super) struct Watch {
    stopping: Arc<(Mutex<bool>, Condvar)>,
    threads: Vec<JoinHandle<()>>,
}

impl Watch {
    /// Starts the threads. They call `hopeless` to end the process.
    pub(super) fn start(
        vitals: &Arc<Vitals>,
        storage: Arc<Storage>,
        metrics: &Arc<Metrics>,
        running: watch::Receiver<Config>,
        ballast: Ballast,
        hopeless: impl Fn(&str) + Send + 'static,
    ) -> io::Result<Self> {
        metrics.storage_reserve_bytes.set(i64::try_from(vitals.reserve).unwrap_or(i64::MAX));
        let stopping = Arc::new((Mutex::new(false), Condvar::new()));
        let mut watch = Self { stopping: Arc::clone(&stopping), threads: Vec::new() };
        let (seen_vitals, seen_metrics) = (Arc::clone(vitals), Arc::clone(metrics));
        watch.spawn("creto-watch", {
            let mut seen = 0;
            move || {
                let stalled = seen_vitals.tick(&mut seen, TICK);
                seen_metrics.engine_stalled.set(stalled.as_secs_f64());
                if stalled >= HOPELESS {
                    hopeless(&seen_vitals.standstill(HOPELESS).unwrap_or_default());
                }
                TICK
            }
        })?;
        let (sealed, config, errors) =
            (Arc::clone(&storage), running.clone(), metrics.segments.errors.clone());
        watch.spawn("creto-seal", move || {
            let sealing = config.borrow().sealing();
            match sealed.sealer().seal(&sealing) {
                Ok(true) => SEAL_AGAIN,
                Ok(false) => SEAL_EVERY,
                Err(error) => {
                    errors.inc();
                    tracing::error!(%error, "failed to seal records; retrying");
                    SEAL_RETRY
                }
            }
        })?;
        let pruned = Arc::clone(&storage);
        let mut clock =
            RetentionClock::load(storage.database(), unix_ms()).map_err(io::Error::other)?;
        let (mut ticked, paused) = (Instant::now(), metrics.retention_pause.clone());
        watch.spawn("creto-prune", move || {
            let config = running.borrow().storage.clone();
            let mut retention = config.retention;
            let (wall_ms, mut pause, mut trusted_ms) = (unix_ms(), Duration::ZERO, None);
            if retention.age_ms.is_some() {
                let elapsed = std::mem::replace(&mut ticked, Instant::now()).elapsed();
                match clock.tick(pruned.database(), wall_ms, elapsed) {
                    Ok(rest) => (pause, trusted_ms) = (rest, clock.trusted_ms()),
                    Err(error) => {
                        tracing::error!(%error, "failed to store the retention clock");
                        pause = PRUNE_EVERY;
                    }
                }
            }
            paused.set(pause.as_secs_f64());
            retention.age_ms.take_if(|_| trusted_ms.is_none());
            let more = pruned
                .pruner()
                .prune_guarded(retention, trusted_ms.unwrap_or(wall_ms), config.require_archived)
                .unwrap_or_else(|error| {
                    tracing::error!(%error, "failed to prune old records");
                    false
                });
            if more { PRUNE_AGAIN } else { PRUNE_EVERY }
        })?;
        let (vitals, metrics) = (Arc::clone(vitals), Arc::clone(metrics));
        let mut released = Released::default();
        watch.spawn("creto-disk", move || {
            let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
            match storage.database().free_bytes() {
                Ok(free) => {
                    vitals.free(free);
                    ballast.restore(free);
                    metrics.storage_free_bytes.set(number(free));
                }
                Err(error) => tracing::debug!(%error, "cannot read the free disk space"),
            }
            let remaining =
                storage.backfill().backfill_status().map_or(0, |it| it.remaining_records.max(1));
            metrics.backfill_remaining.set(number(remaining));
            metrics.pruning_blocked.set(storage.archive_guard().is_pruning_blocked().into());
            vitals.read_only(storage.database().is_read_only());
            if let Some(what) = storage.database().damage() {
                vitals.damaged(&what);
            }
            match storage.chain().first() {
                Ok(first) => metrics.first_sequence.set(number(first.0)),
                Err(error) => tracing::debug!(%error, "the first record is unknown"),
            }
            if let Err(error) = storage.tail().release_vertices(&mut released) {
                tracing::debug!(%error, "failed to evict old vertices from the page cache");
            }
            let sizes = storage.reclaimer().sizes();
            metrics.rocksdb_size_bytes.set(number(sizes.tables));
            metrics.segments.count.set(number(sizes.segments));
            metrics.segments.bytes.set(number(sizes.segment_bytes));
            metrics
                .segments
                .damaged
                .set(number(storage.segments().damaged_segments().len() as u64));
            metrics.segments.sealed_sequence.set(number(storage.segments().sealed().0));
            metrics.segments.backlog.set(number(storage.sealer().seal_backlog()));
            metrics.rocksdb_pending_compaction_bytes.set(number(sizes.pending_compaction));
            metrics.rocksdb_running_compactions.set(number(sizes.running_compactions));
            DISK_EVERY
        })?;
        Ok(watch)
    }

    /// Starts a thread that looks again and again. Each look returns the pause after it.
    fn spawn(
        &mut self,
        name: &str,
        mut look: impl FnMut() -> Duration + Send + 'static,
    ) -> io::Result<()> {
        let (stopping, name) = (Arc::clone(&self.stopping), name.to_owned());
        let look_on = move || {
            let (stop, woken) = &*stopping;
            loop {
                let pause = look();
                let held = lock(stop);
                if *held {
                    return;
                }
                let (held, _) =
                    woken.wait_timeout(held, pause).unwrap_or_else(PoisonError::into_inner);
                if *held {
                    return;
                }
            }
        };
        // Without this thread a stall, a full disk or damage would go unnoticed.
        let thread = cretoai_serve::threads::named(&name).spawn(move || or_stop(&name, look_on))?;
        self.threads.push(thread);
        Ok(())
    }

    /// Ends the threads.
    pub(super) fn stop(&mut self) {
        *lock(&self.stopping.0) = true;
        self.stopping.1.notify_all();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a health check thread panicked");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use std::sync::mpsc;

    const SECOND: Duration = Duration::from_secs(1);

    /// Old records are deleted faster while there are more of them.
    #[test]
    fn a_look_says_when_the_next_one_is() {
        let mut watch = Watch { stopping: Arc::default(), threads: Vec::new() };
        let (tell, told) = mpsc::channel();
        let mut left = 3;
        let look = move || {
            tell.send(left).unwrap();
            left -= 1;
            if left > 0 { Duration::ZERO } else { HOPELESS }
        };
        watch.spawn("test", look).unwrap();
        for expected in [3, 2, 1] {
            assert_eq!(told.recv_timeout(10 * SECOND), Ok(expected));
        }
        assert!(told.recv_timeout(SECOND / 10).is_err());
        watch.stop();
    }

    #[test]
    fn a_standstill_is_told_first_as_unready_and_then_as_dead() {
        let vitals = Vitals::new(0);
        let mut seen = 0;
        vitals.turned();
        vitals.tick(&mut seen, SECOND);
        assert_eq!((vitals.ailment(), vitals.death()), (None, None));
        vitals.writes(true);
        for _ in 0..3 {
            vitals.tick(&mut seen, SECOND);
        }
        let told = vitals.ailment().unwrap();
        assert_eq!(told, "the disk of the database has not responded for 3 s");
        assert_eq!(vitals.death(), None);
        vitals.writes(false);
        for _ in 0..30 {
            vitals.tick(&mut seen, SECOND);
        }
        assert!(vitals.death().unwrap().contains("has not finished a turn for 33 s"));
        vitals.turned();
        vitals.tick(&mut seen, SECOND);
        assert_eq!((vitals.ailment(), vitals.death()), (None, None));
    }

    #[test]
    fn a_reserve_of_space_stops_intake_until_there_is_more_than_it() {
        let vitals = Vitals::new(160);
        vitals.free(160);
        assert_eq!(vitals.shortage(), None);
        vitals.free(159);
        assert!(vitals.shortage().is_some_and(|told| told.contains("storage.reserve_mb")));
        assert_eq!(vitals.ailment(), vitals.shortage());
        assert!(vitals.only_lacks_space());
        vitals.free(165);
        assert!(vitals.shortage().is_some(), "it must not flicker");
        vitals.free(170);
        assert_eq!(vitals.shortage(), None);
        vitals.free(0);
        vitals.damaged("a table is damaged");
        assert!(!vitals.only_lacks_space(), "it has a worse ailment");
    }

    #[test]
    fn floor_is_half_of_the_reserve_and_has_a_margin_too() {
        let vitals = Vitals::new(160);
        let steps = [(160, Space::Enough), (80, Space::Low), (79, Space::Exhausted)];
        for (free, space) in steps.into_iter().chain([(84, Space::Exhausted), (85, Space::Low)]) {
            vitals.free(free);
            assert_eq!(vitals.space(), space, "{free}");
        }
        assert_eq!(floor(1 << 40), 128 << 20);
    }

    #[test]
    fn a_node_that_can_write_nothing_is_not_ready() {
        let vitals = Vitals::new(0);
        vitals.read_only(true);
        assert!(vitals.ailment().is_some_and(|told| told.contains("is read-only")));
        vitals.read_only(false);
        assert_eq!(vitals.ailment(), None);
    }

    #[test]
    fn damage_and_leaving_are_told_first() {
        let vitals = Vitals::new(0);
        vitals.damaged("a table is damaged");
        vitals.damaged("another one");
        assert_eq!(vitals.ailment().as_deref(), Some("a table is damaged"));
        vitals.leave();
        assert!(vitals.ailment().unwrap().contains("stopping") && !vitals.is_closed());
        vitals.close();
        vitals.leave();
        assert!(vitals.is_closed());
    }
}
