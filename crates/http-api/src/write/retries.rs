//! Remembers the writes whose clients got no 200, so that a retry stores only what is missing.
//!
//! A *write* is the progress of one request of a log shipper: which of its events are stored as
//! *entries*, and which *payloads* (submitted units) still await their outcome. Requests are equal
//! if they have the same sender and *fingerprint*, a hash of their content.
//!
//! A write is *settled* once the outcome of all its submitted payloads is known, and *void* if none
//! of them was stored. Its life here has these stages:
//!
//! 1. Its request calls `remember` when it fails, or when its client has timed out. In the second
//!    case the request may still be running.
//! 2. The write stays while its request runs or it is not settled, and for `RETENTION` after that.
//! 3. An equal request calls `take`, and continues it. Otherwise the write is forgotten when it is
//!    void, when its retention ends, or when the table is full.
//!
//! A client that half-closes its connection may or may not have left. The server *probes* it by
//! sending the first byte of the response, which a closed socket answers with a reset. The table
//! also notes these probes, so that a quick retry can wait for the write of its first attempt.
//!
//! Shippers cannot send an idempotency key, and two equal requests may well be two events, such as
//! heartbeats. So a write is never matched by its content alone. It is remembered only if its
//! client waited and certainly got no 200, and it moves to the one equal request that takes it
//! over. Each 200 thus has entries of its own, even if the request that took over was no retry: the
//! real retry then finds nothing, and stores its events. Forgetting a write can cost a copy, but
//! never an event.

use crate::write::{
    metrics::{ForgetReason, IntakeMetrics},
    write_state::WriteState,
};
use cretoai_types::Hash;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, hash_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// How long a write is remembered after its request has ended and its outcome is known.
const RETENTION: Duration = Duration::from_secs(300);
/// The memory for all remembered writes.
const CAPACITY: usize = 32 << 20;
/// The memory of a write beside its ids, including a task that follows its payloads.
const OVERHEAD: usize = 2 << 10;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a write. Its request holds the lock for as long as it works on it.
pub(crate) type SharedWrite = Arc<tokio::sync::Mutex<WriteState>>;

/// A write whose client got no 200.
pub(crate) struct Unacknowledged {
    pub(crate) sender: Arc<str>,
    pub(crate) fingerprint: Hash,
    /// The ledger's chain ID at the time, which changes with a restore from a backup.
    pub(crate) chain_id: Option<String>,
    pub(crate) write: SharedWrite,
    /// The memory of its ids, or an upper bound while its request still runs.
    pub(crate) bytes: usize,
    /// Stops that request, which goes on after its client has left. It is `None` if the request has
    /// ended.
    pub(crate) stop: Option<oneshot::Sender<()>>,
}

/// A write in the table.
struct Remembered {
    write: Unacknowledged,
    /// When the write was added to the table.
    since: Instant,
}

impl Remembered {
    /// Returns true if the request has ended, and its outcome has been known for [`RETENTION`].
    fn is_expired(&self, now: Instant) -> bool {
        // A locked state means that the request is still running.
        let Ok(mut state) = self.write.write.try_lock() else { return false };
        // `unsettled` returns the submission whose outcome is still open. It needs `mut`, because
        // it also records an outcome that has arrived since the last call.
        if state.unsettled().is_some() {
            return false;
        }

        let retained_since = state.settled_at().map_or(self.since, |at| at.max(self.since));
        now >= retained_since + RETENTION
    }

    /// Returns true if none of the write's payloads was stored after all.
    fn is_void(&self) -> bool {
        let state = self.write.write.try_lock();
        state.is_ok_and(|mut state| state.unsettled().is_none() && state.is_empty())
    }
}

/// The writes of one sender.
#[derive(Default)]
struct SenderWrites {
    /// Each write gets the next number of `Memory::last_number`, so the oldest write is first.
    by_number: BTreeMap<u64, Remembered>,
    /// An index of `by_number`, in which the writes of equal requests are adjacent, oldest first.
    by_fingerprint: BTreeSet<(Hash, u64)>,
    bytes: usize,
}

/// All remembered writes, and the total of their memory.
#[derive(Default)]
struct Memory {
    senders: HashMap<Arc<str>, SenderWrites>,
    bytes: usize,
    last_number: u64,
    last_sweep: Option<Instant>,
    /// The number of open requests with each fingerprint whose clients may just have left.
    probed: HashMap<Hash, usize>,
}

impl Memory {
    fn remove(&mut self, sender: &str, number: u64) -> Option<Remembered> {
        let writes = self.senders.get_mut(sender)?;
        let removed = writes.by_number.remove(&number)?;
        writes.by_fingerprint.remove(&(removed.write.fingerprint, number));
        writes.bytes -= OVERHEAD + removed.write.bytes;
        self.bytes -= OVERHEAD + removed.write.bytes;
        if writes.by_number.is_empty() {
            self.senders.remove(sender);
        }
        Some(removed)
    }

    /// Drops a write, and counts that unless it had stored nothing.
    fn forget(&mut self, sender: &str, number: u64, reason: ForgetReason, metrics: Metrics<'_>) {
        let removed = self.remove(sender, number).filter(|removed| !removed.is_void());
        if removed.is_some()
            && let Some(metrics) = metrics
        {
            metrics.forgot(reason);
        }
    }

    /// Drops the writes that are expired or stored nothing, at most once in [`SWEEP_INTERVAL`].
    fn sweep(&mut self, now: Instant, metrics: Metrics<'_>) {
        if self.last_sweep.is_some_and(|at| now < at + SWEEP_INTERVAL) {
            return;
        }
        self.last_sweep = Some(now);

        let all = self.senders.values().flat_map(|writes| &writes.by_number);
        let ended: Vec<_> = all
            .filter(|(_, remembered)| remembered.is_void() || remembered.is_expired(now))
            .map(|(number, remembered)| (Arc::clone(&remembered.write.sender), *number))
            .collect();
        for (sender, number) in ended {
            self.forget(&sender, number, ForgetReason::Expired, metrics);
        }
    }

    /// Returns the write to evict: the oldest of the sender that holds the most memory.
    fn victim(&self) -> Option<(Arc<str>, u64)> {
        let (sender, writes) = self.senders.iter().max_by_key(|(_, writes)| writes.bytes)?;
        Some((Arc::clone(sender), *writes.by_number.keys().next()?))
    }
}

type Metrics<'a> = Option<&'a IntakeMetrics>;

/// A request of which the server does not know yet whether its client has left.
pub(crate) struct Probing<'a> {
    retries: &'a Retries,
    fingerprint: Hash,
}

impl Drop for Probing<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.retries.memory().probed.entry(self.fingerprint) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// The unacknowledged writes of one server.
#[derive(Default)]
pub(crate) struct Retries(Mutex<Memory>);

impl Retries {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the client of a request may have left, until the result is dropped.
    pub(crate) fn probe(&self, fingerprint: Hash) -> Probing<'_> {
        *self.memory().probed.entry(fingerprint).or_default() += 1;
        Probing { retries: self, fingerprint }
    }

    /// Returns true if an equal request is about to leave its write to a retry, should its client
    /// have left.
    pub(crate) fn is_probing(&self, fingerprint: Hash) -> bool {
        self.memory().probed.contains_key(&fingerprint)
    }

    /// Remembers a write, and evicts others while the total exceeds [`CAPACITY`].
    pub(crate) fn remember(&self, now: Instant, write: Unacknowledged, metrics: Metrics<'_>) {
        let memory = &mut *self.memory();
        memory.sweep(now, metrics);

        memory.last_number += 1;
        memory.bytes += OVERHEAD + write.bytes;
        let writes = memory.senders.entry(Arc::clone(&write.sender)).or_default();
        writes.bytes += OVERHEAD + write.bytes;
        writes.by_fingerprint.insert((write.fingerprint, memory.last_number));
        writes.by_number.insert(memory.last_number, Remembered { write, since: now });

        while memory.bytes > CAPACITY
            && let Some((sender, number)) = memory.victim()
        {
            memory.forget(&sender, number, ForgetReason::Evicted, metrics);
        }
    }

    /// Removes and returns the oldest write of this sender and fingerprint. Void and expired ones
    /// are dropped on the way.
    ///
    /// `own` is the write of the calling request. It is in the table too if that request's client
    /// has left, and is skipped, so that a request never takes over itself.
    pub(crate) fn take(
        &self,
        now: Instant,
        (sender, fingerprint): (&str, Hash),
        own: &SharedWrite,
        metrics: Metrics<'_>,
    ) -> Option<Unacknowledged> {
        let memory = &mut *self.memory();
        memory.sweep(now, metrics);
        loop {
            let writes = memory.senders.get(sender)?;
            let (number, found) = writes
                .by_fingerprint
                .range((fingerprint, 0)..=(fingerprint, u64::MAX))
                .filter_map(|(_, number)| Some((*number, writes.by_number.get(number)?)))
                .find(|(_, found)| !Arc::ptr_eq(&found.write.write, own))?;
            if !found.is_void() && !found.is_expired(now) {
                return memory.remove(sender, number).map(|found| found.write);
            }
            memory.forget(sender, number, ForgetReason::Expired, metrics);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{backend::submission::Submission, write::write_state::Slot};
    use prometheus::{Registry, TextEncoder};

    struct Fixture {
        retries: Retries,
        registry: Registry,
        metrics: IntakeMetrics,
    }

    impl Fixture {
        fn new() -> Self {
            let registry = Registry::new();
            let metrics = IntakeMetrics::register(&registry).unwrap();
            Self { retries: Retries::default(), registry, metrics }
        }

        /// Remembers a write with one open payload.
        fn remember(&self, sender: &str, content: u8, bytes: usize) -> Submission {
            let mut state = WriteState::default();
            let submission = Submission::default();
            state.open(vec![Slot::Entry(0)], submission.clone());
            let write = Unacknowledged {
                sender: sender.into(),
                fingerprint: Hash([content; 32]),
                chain_id: None,
                write: Arc::new(state.into()),
                bytes,
                stop: None,
            };
            self.retries.remember(Instant::now(), write, Some(&self.metrics));
            submission
        }

        fn takes(&self, sender: &str, content: u8) -> bool {
            let request = (sender, Hash([content; 32]));
            let own = SharedWrite::default();
            self.retries.take(Instant::now(), request, &own, Some(&self.metrics)).is_some()
        }

        fn has_forgotten(&self, reason: &str, count: usize) -> bool {
            let text = TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap();
            text.contains(&format!("forgotten_writes_total{{reason=\"{reason}\"}} {count}\n"))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn write_is_kept_through_an_outage_and_for_five_minutes_after_its_outcome() {
        let fixture = Fixture::new();
        let submissions = [1, 2, 3].map(|content| fixture.remember("a", content, 0));
        tokio::time::advance(Duration::from_secs(86_400)).await;
        assert!(fixture.takes("a", 1));
        submissions.iter().for_each(|submission| submission.settle(vec![Some(Hash::ZERO)]));
        tokio::time::advance(RETENTION - Duration::from_millis(1)).await;
        assert!(fixture.takes("a", 2));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!fixture.takes("a", 3) && fixture.has_forgotten("expired", 1));
        assert_eq!(fixture.retries.memory().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn each_write_is_taken_once_and_only_by_its_sender() {
        let fixture = Fixture::new();
        fixture.remember("a", 1, 0).settle(vec![None]);
        fixture.remember("a", 1, 0);
        fixture.remember("a", 1, 0);
        assert!(!fixture.takes("b", 1) && !fixture.takes("a", 2));
        assert_eq!([(); 3].map(|()| fixture.takes("a", 1)), [true, true, false]);
        assert!(fixture.has_forgotten("expired", 0), "a write that stored nothing is no loss");
    }

    #[tokio::test(start_paused = true)]
    async fn sender_that_fills_the_memory_evicts_only_its_own_oldest_writes() {
        let fixture = Fixture::new();
        fixture.remember("light", 0, 100);
        for content in 0..100 {
            fixture.remember("heavy", content, 1 << 20);
            assert!(fixture.retries.memory().bytes <= CAPACITY);
        }
        assert!(fixture.has_forgotten("evicted", 69));
        assert!(!fixture.takes("heavy", 68) && fixture.takes("heavy", 69));
        assert!(fixture.takes("light", 0));
    }
}
