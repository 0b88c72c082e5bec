//! The state that all simulated programs share.

use crate::{
    bucket::Bucket,
    checker::IssuedOrder,
    ledger::Ledger,
    node::Node,
    operator::Backup,
    scheduler::{Program, Request},
    violation::{Actor, Kind, Violation},
};
use cretoai_bucket::clock::Clock;
use jiff::Timestamp;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

pub const DAY: Duration = Duration::from_hours(24);
/// The default delay of the trash.
pub const TRASH_DELAY: Duration = Duration::from_hours(7 * 24);
/// The true time at which a run starts: 2030-01-01.
const START_MS: u64 = 1_893_456_000_000;

pub struct World {
    pub ledger: Ledger,
    /// A hash of all written bytes. Encrypted ones have a random nonce, so only their size counts.
    pub written: blake3::Hasher,
    pub orders: Vec<IssuedOrder>,
    /// The date of the last of these orders.
    pub last_order_ms: u64,
    pub nodes: Vec<Node>,
    /// The number of newest records that the nodes' retention keeps.
    pub node_retention: u64,
    pub buckets: Vec<Bucket>,
    /// The bucket that the cluster archives to.
    pub destination: usize,
    /// The previous destination, until it is retired.
    pub earlier: Option<usize>,
    /// The directory that programs see instead of the destination while its disk is not mounted.
    pub mount_point: Option<usize>,
    /// The age from which the administrator wants records to expire.
    pub max_age: Option<Duration>,
    /// The records that an earlier age has rightly deleted.
    pub given_up: BTreeSet<u64>,
    pub is_encrypted: bool,
    /// The records whose loss the administrator has accepted, and that have not returned since.
    pub accepted: BTreeSet<u64>,
    pub ever_accepted: BTreeSet<u64>,
    /// The IDs for which nodes have refused watermarks.
    pub awaited_archives: BTreeSet<String>,
    /// Whether the buckets are directories, which can be unmounted.
    pub has_directories: bool,
    /// Whether the programs fill pages and reuse listings with a few objects.
    pub is_scaled_down: bool,
    pub armed: Armed,
    /// The paths that a fault has damaged or put back.
    pub tampered: BTreeMap<String, Tampering>,
    /// Whether an abandoned chain stands in for the ledger, so that the checker lacks the truth.
    pub is_abandoned: bool,
    /// Whether callers of the trash may act wrongly or late, so that only the trash is judged.
    pub is_hostile: bool,
    /// The records that a verified backup or an increment has ever held.
    pub archived: BTreeSet<u64>,
    /// The requests of frozen programs, in their order.
    pub stalled: Vec<Request>,
    nonces: u64,
    /// The backup whose watermark the operator renews.
    pub operator: Option<Backup>,
    /// The error of the programs' clock. The bucket and the chain have the true time.
    pub clock_offset_ms: i64,
    pub has_clock_jumped: bool,
    pub programs: Vec<Program>,
    /// The requests that wait for the scheduler.
    pub pending: Vec<Request>,
    /// The tick of the last delete of each bucket and path.
    pub deleted_at: BTreeMap<(usize, String), u64>,
    /// The objects in each page that was ever written, by its path.
    pub pages: BTreeMap<String, Vec<String>>,
    /// Orders requests and faults.
    pub tick: u64,
    pub trace: Vec<String>,
    /// The first violation of each kind.
    pub violations: BTreeMap<Kind, Violation>,
    started: Instant,
}

impl World {
    pub fn new(nodes: usize, node_retention: u64, protocol: u32) -> Self {
        Self {
            ledger: Ledger::new(START_MS, protocol),
            orders: Vec::new(),
            last_order_ms: 0,
            nodes: (0..nodes).map(|_| Node::new(1)).collect(),
            node_retention,
            buckets: vec![Bucket::default()],
            destination: 0,
            earlier: None,
            mount_point: None,
            max_age: None,
            given_up: BTreeSet::new(),
            is_encrypted: false,
            accepted: BTreeSet::new(),
            ever_accepted: BTreeSet::new(),
            awaited_archives: BTreeSet::new(),
            has_directories: false,
            is_scaled_down: true,
            armed: Armed::default(),
            tampered: BTreeMap::new(),
            is_abandoned: false,
            is_hostile: false,
            archived: BTreeSet::new(),
            stalled: Vec::new(),
            nonces: 0,
            operator: None,
            clock_offset_ms: 0,
            has_clock_jumped: false,
            programs: Vec::new(),
            pending: Vec::new(),
            deleted_at: BTreeMap::new(),
            pages: BTreeMap::new(),
            tick: 0,
            trace: Vec::new(),
            written: blake3::Hasher::new(),
            violations: BTreeMap::new(),
            started: Instant::now(),
        }
    }

    pub fn now_ms(&self) -> u64 {
        START_MS + self.started.elapsed().as_millis() as u64
    }

    pub const fn next_tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    /// The bucket that a program reaches at the address of `bucket`.
    pub fn resolve(&self, bucket: usize) -> usize {
        self.mount_point.filter(|_| bucket == self.destination).unwrap_or(bucket)
    }

    pub fn max_age_days(&self) -> Option<u64> {
        self.max_age.map(|max_age| max_age.as_secs() / DAY.as_secs())
    }

    pub fn is_expired(&self, sequence: u64) -> bool {
        self.given_up.contains(&sequence)
            || self.max_age.zip(self.ledger.get(sequence)).is_some_and(|(max_age, entry)| {
                entry.record.proposal.time_ms + max_age.as_millis() as u64 <= self.now_ms()
            })
    }

    pub fn log(&mut self, line: impl fmt::Display) {
        let seconds = self.started.elapsed().as_secs();
        let (day, hour, minute) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
        self.trace.push(format!("day {day} {hour:02}:{minute:02}:{:02} {line}", seconds % 60));
    }

    pub fn violate(&mut self, kind: Kind, detail: impl fmt::Display) {
        let is_judged = !self.is_abandoned && (!self.is_hostile || kind.1 == Actor::Trash);
        if is_judged && !self.violations.contains_key(&kind) {
            self.log(format_args!("VIOLATION {kind:?}: {detail}"));
            let violation =
                Violation { detail: detail.to_string(), trace_length: self.trace.len() };
            self.violations.insert(kind, violation);
        }
    }
}

/// The last fault that has damaged an object or put it back.
pub struct Tampering {
    pub tick: u64,
    /// The true time of that fault, or of the last attempt to read the object since.
    pub touched_ms: u64,
}

/// The faults that wait for a request to a bucket.
#[derive(Default)]
pub struct Armed {
    /// The number of new objects that are stored correctly before one is not.
    pub bad_write: Option<u64>,
    /// The directory whose next listing is incomplete, and a number that selects what it lacks.
    pub partial_listing: Option<(&'static str, usize)>,
    pub refuses_deletes: bool,
    /// The bucket to which every request fails.
    pub unreachable: Option<usize>,
}

/// A handle to the world. It is also the clock of the programs.
#[derive(Clone)]
pub struct Shared {
    world: Arc<Mutex<World>>,
    /// Wakes the scheduler for a new request or the end of a program.
    pub activity: Arc<Notify>,
}

impl Shared {
    pub fn new(world: World) -> Self {
        Self { world: Arc::new(Mutex::new(world)), activity: Arc::default() }
    }

    pub fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    /// Like [`Self::lock`], for async functions, which must not hold the guard across an await.
    pub fn with<T>(&self, action: impl FnOnce(&mut World) -> T) -> T {
        action(&mut self.lock())
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated world")
    }
}

impl Clock for Shared {
    fn nonce(&self) -> u64 {
        self.with(|world| {
            world.nonces += 1;
            world.nonces
        })
    }

    fn now(&self) -> Timestamp {
        let world = self.lock();
        Timestamp::from_millisecond(world.now_ms().cast_signed() + world.clock_offset_ms).unwrap()
    }
}
