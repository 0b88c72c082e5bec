//! The network: delay, loss, duplication, reordering, one-way and partial partitions, slow and
//! narrow links. A channel that breaks loses the messages on their way.

use crate::rng::Rng;
use cretoai_consensus::Message;
use cretoai_types::{Phase, encode};
use std::time::Duration;

/// The treatment of every message by the network.
#[derive(Clone, Copy, Debug)]
pub struct Weather {
    /// Microseconds.
    pub delay: (u64, u64),
    /// In a thousand.
    pub loss: u64,
    /// In a thousand.
    pub duplicates: u64,
    /// In a thousand: messages that take very long, so that others overtake them.
    pub stragglers: u64,
}

impl Weather {
    /// Every message takes exactly this long.
    #[must_use]
    pub const fn exactly(micros: u64) -> Self {
        Self { delay: (micros, micros), loss: 0, duplicates: 0, stragglers: 0 }
    }

    /// A LAN: the network after healing, and the one for the figures of outages.
    #[must_use]
    pub const fn lan() -> Self {
        Self { delay: (100, 500), loss: 0, duplicates: 0, stragglers: 0 }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// How many faults cut it.
    cut: u32,
    /// Microseconds more than the weather says.
    slow: u64,
    /// Counts breaks. Messages that were sent before a break are lost.
    era: u64,
}

/// 1 Mbit/s in bytes a second.
pub const MEGABIT: u64 = 125_000;

/// The queue at an uplink's bottleneck, microseconds. It knows no priorities, so a vote waits this
/// long at most behind bulk data.
const BOTTLENECK_QUEUE: u64 = 20_000;
/// A sender drops a message that would wait longer for its uplink, microseconds.
const SEND_QUEUE: u64 = 2_000_000;

/// A link of limited bandwidth, shared by all messages to one machine or by all from it.
#[derive(Clone, Copy, Debug)]
struct Narrow {
    rate: u64,
    /// When the link has passed on all messages of each urgency, and all that are more urgent.
    free: [u64; 3],
    /// The bytes that came.
    bytes: u64,
}

impl Narrow {
    /// Queues a message behind all that are as urgent. Returns when its last byte has passed.
    fn pass(&mut self, at: u64, message: &Message) -> u64 {
        let bytes = encode(message).len() as u64;
        self.bytes += bytes;
        let takes = bytes * 1_000_000 / self.rate;
        let urgency = message.urgency() as usize;
        for free in &mut self.free[urgency..] {
            *free = at.max(*free) + takes;
        }
        self.free[urgency]
    }
}

/// Votes of one step reach one machine only. Together with an isolation afterwards, decisions
/// become known to a single node in this way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The phase of the votes.
    pub phase: Phase,
    /// The only machine that still gets the votes.
    pub only: usize,
}

/// All links between all machines, members or not.
#[derive(Debug)]
pub struct Network {
    /// For all links.
    pub weather: Weather,
    /// In force now.
    pub filters: Vec<Filter>,
    /// The bytes that all machines have sent, if they are counted.
    pub sent: Option<u64>,
    links: Vec<Vec<Link>>,
    /// For each machine, unless its link takes everything at once.
    narrow: Vec<Option<Narrow>>,
    /// For each machine, unless it sends everything at once.
    uplinks: Vec<Option<Narrow>>,
}

/// A direction between two machines.
pub type Pair = (usize, usize);

impl Network {
    /// Links between `machines`.
    #[must_use]
    pub fn new(machines: usize, weather: Weather) -> Self {
        Self {
            weather,
            filters: Vec::new(),
            sent: None,
            links: vec![vec![Link::default(); machines]; machines],
            narrow: vec![None; machines],
            uplinks: vec![None; machines],
        }
    }

    /// When the copies of a message arrive, in microseconds from now.
    pub fn delays(&self, rng: &mut Rng, (from, to): Pair, message: &Message) -> Vec<u64> {
        let Weather { delay: (low, high), loss, duplicates, stragglers } = self.weather;
        let link = self.links[from][to];
        let filtered = || match message {
            Message::Vote(vote) => self
                .filters
                .iter()
                .any(|filter| filter.phase == vote.ballot.phase && filter.only != to),
            Message::Records { .. } | Message::Ranges { .. } | Message::FastCertificate(_) => {
                self.filters.iter().any(|filter| filter.only != to)
            }
            _ => false,
        };
        if link.cut > 0 || (loss > 0 && rng.chance(loss)) || filtered() {
            return Vec::new();
        }
        let copies = 1 + u64::from(duplicates > 0 && rng.chance(duplicates));
        let delay = |rng: &mut Rng| {
            if rng.chance(stragglers) { rng.range(high, high * 20) } else { rng.range(low, high) }
        };
        (0..copies).map(|_| link.slow + delay(rng)).collect()
    }

    /// When a message has arrived as a whole that would arrive at `at` if it had no size. It waits
    /// for all before it that are as urgent.
    pub fn arrives(&mut self, to: usize, at: u64, message: &Message) -> u64 {
        self.narrow[to].as_mut().map_or(at, |narrow| narrow.pass(at, message))
    }

    /// When a message that is sent at `at` has left its sender, unless the send queue is full.
    pub fn leaves(&mut self, from: usize, at: u64, message: &Message) -> Option<u64> {
        if let Some(sent) = &mut self.sent {
            *sent += encode(message).len() as u64;
        }
        let Some(uplink) = &mut self.uplinks[from] else { return Some(at) };
        if uplink.free[message.urgency() as usize] > at + SEND_QUEUE {
            return None;
        }
        let passed = uplink.pass(at, message);
        let [.., idle] = uplink.free;
        Some(passed + (idle - passed).min(BOTTLENECK_QUEUE))
    }

    /// Limits what a machine sends to all others together, in bytes a second, or lifts the limit.
    pub fn limit_uplink(&mut self, from: usize, rate: Option<u64>) {
        self.uplinks[from] = rate.map(|rate| Narrow { rate, free: [0; 3], bytes: 0 });
    }

    /// From now on the link to a machine takes so many bytes a second.
    pub fn narrow(&mut self, to: usize, rate: u64) {
        self.narrow[to] = Some(Narrow { rate, free: [0; 3], bytes: 0 });
    }

    /// The bytes that were sent over a machine's link since it became narrow.
    #[must_use]
    pub fn bytes(&self, to: usize) -> u64 {
        self.narrow[to].map_or(0, |narrow| narrow.bytes)
    }

    /// The round trip to another machine, as a machine measures it.
    #[must_use]
    pub fn round_trip(&self, (from, to): Pair) -> Duration {
        let (low, high) = self.weather.delay;
        let slow = self.links[from][to].slow + self.links[to][from].slow;
        Duration::from_micros(low + high + slow)
    }

    /// The life of a link that a message belongs to.
    #[must_use]
    pub fn era(&self, (from, to): Pair) -> u64 {
        self.links[from][to].era
    }

    /// Whether something cuts it.
    #[must_use]
    pub fn is_cut(&self, (from, to): Pair) -> bool {
        self.links[from][to].cut > 0
    }

    /// Breaks a link, and keeps it broken until [`Self::mend`].
    pub fn cut(&mut self, (from, to): Pair) {
        let link = &mut self.links[from][to];
        link.cut += 1;
        link.era += 1;
    }

    /// Takes back one [`Self::cut`].
    pub fn mend(&mut self, (from, to): Pair) {
        let link = &mut self.links[from][to];
        link.cut = link.cut.saturating_sub(1);
    }

    /// Makes a link slower by so many microseconds.
    pub fn slow(&mut self, (from, to): Pair, micros: u64) {
        self.links[from][to].slow = micros;
    }

    /// No more faults.
    pub fn heal(&mut self) {
        self.filters.clear();
        for link in self.links.iter_mut().flatten() {
            (link.cut, link.slow) = (0, 0);
        }
        self.narrow.fill(None);
        self.uplinks.fill(None);
    }
}
