//! The scenario that a seed stands for: the number of nodes, the attackers and their strategies,
//! the faults of network, disks, clocks and processes, and the reconfigurations that the admin
//! orders meanwhile.

use crate::{
    byzantine::{STRATEGIES, Strategy},
    disk::DiskFault,
    network::{MEGABIT, Weather},
    rng::Rng,
};
use cretoai_consensus::engine::{LONGEST_PACE, Timing};
use cretoai_types::{
    FaultModel, GENESIS_PROTOCOL, MAX_MEMBERS, NodeId, PROTOCOL_2, PROTOCOL_3, PROTOCOL_4,
    Parameters, Quorum, Sequence,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

/// A deliberate fault of the driver around an engine. The checks must notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// Messages leave before the writes that they depend on.
    SendsBeforeWriting,
    /// The store is broken.
    Disk(DiskFault),
    /// The driver drops the records that a laggard asks for.
    AnswersNothing,
}

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A fault that happens once, for a while.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[$doc])* $name,)*
        }

        /// All of them.
        pub const FAULTS: &[Fault] = &[$(Fault::$name,)*];
    };
}

faults! {
    /// Two halves that do not hear each other.
    Split,
    /// One half that does not hear the other.
    OneWaySplit,
    /// Some links are cut, in some directions.
    PartialCut,
    /// One node hears and is heard by nobody.
    Isolate,
    /// One node is heard by nobody.
    Mute,
    /// One node hears nobody.
    Deafen,
    /// The leader hears and is heard by nobody.
    CutLeader,
    /// The channels of one node break and are made again, over and over.
    Flap,
    /// The links of one node are slow.
    SlowLink,
    /// All that one node sends shares 10 to 100 Mbit/s.
    NarrowUplink,
    /// COMMITs reach one node only, which is then alone for a while.
    OneDecides,
    /// PREPAREs reach one node only, which is then alone for a while.
    OnePrepares,
    /// One node gets no processor time.
    Pause,
    /// The leader gets no processor time.
    PauseLeader,
    /// The leader's process is killed.
    KillLeader,
    /// One node after the other is restarted.
    RollingRestart,
    /// All nodes lose power at once.
    Blackout,
    /// A clock is set forward.
    ClockForward,
    /// A clock is set back.
    ClockBack,
    /// Several clocks are set forward together, by up to four years, and their nodes may restart.
    ClocksLeap,
    /// The fsyncs of one node take long.
    SlowDisk,
    /// A write fails: the node stops, and is started later.
    WriteError,
    /// A volume is full: the node stops at its next write, until there is room.
    FullDisk,
    /// A volume is lost, and the key on it.
    LostVolume,
    /// A volume is restored from an older copy.
    RestoredVolume,
    /// Clients submit nothing for a while.
    Idle,
    /// The nodes of one zone hear only each other, and perhaps the attackers.
    ZoneCut,
    /// The nodes of one zone lose power at once, and start again together.
    ZonePowerLoss,
}

/// An order of the admin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The next machine joins.
    Add,
    /// A member goes.
    Remove(NodeId),
    /// The leader of the newest view goes.
    RemoveLeader,
    /// A member changes its key.
    Rotate(NodeId),
    /// The admins change their keys.
    RotateAdmins,
    /// Other shared intervals.
    SetParameters,
    /// A higher protocol version.
    Upgrade,
    /// A member that lost its volume gets a new key. The admin orders this when it happens.
    Replace(NodeId),
}

/// The seeds whose last digit is this one play an attack on liveness and no other fault.
const ATTACKED: u64 = 9;

/// The strategies of the first leader in such an attack.
const ATTACKS: [&[Strategy]; 9] = [
    &[Strategy::FeedTopDown],
    &[Strategy::HeavyForks],
    &[Strategy::TinyPayloads],
    &[Strategy::Trickle],
    &[Strategy::Trickle, Strategy::Withhold],
    &[Strategy::SlowLeader],
    &[Strategy::PushRecords, Strategy::Selective],
    &[Strategy::FloodInvalid],
    &[Strategy::Exile],
];

/// One in so many seeds plays each of the following, and no other fault.
const RARE: u64 = 50;
/// A Byzantine author reaches only the leader, and the uplinks are narrow.
const NARROW_UPLINKS: u64 = 18;
/// A member returns to a pruned chain.
const PRUNED: u64 = 48;
/// A member of an old chain loses its volume. Other faults do strike while it is replaced.
const REPLACED: u64 = 28;

/// A member is down while the others prune the records that it lacks.
#[derive(Clone, Copy, Debug)]
pub struct Absence {
    /// Its machine.
    pub node: usize,
    /// When it stops, microseconds.
    pub from: u64,
    /// When it starts again.
    pub until: u64,
    /// The most records that it replays where a snapshot would spare them.
    pub max_replay: Option<u64>,
}

/// Machines lose power, and return only after the others have finalized every payload.
#[derive(Clone, Debug)]
pub struct ZoneLoss {
    /// The machines.
    pub machines: Vec<usize>,
    /// When they stop, microseconds.
    pub from: u64,
}

/// A fault and when.
#[derive(Clone, Copy, Debug)]
pub struct Planned {
    /// The fault.
    pub fault: Fault,
    /// From when, microseconds.
    pub from: u64,
    /// Until when.
    pub until: u64,
}

/// The settings of a run. All else follows from the seed.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The seed of all randomness.
    pub seed: u64,
    /// Validators at the beginning.
    pub n: usize,
    /// Machines that can join.
    pub spare: usize,
    /// The assumption about faulty nodes.
    pub model: FaultModel,
    /// Intervals that all share.
    pub parameters: Parameters,
    /// Local intervals.
    pub timing: Timing,
    /// The pace to which busy processors slow all nodes down.
    pub slowed_to: Duration,
    /// The attackers and their strategies.
    pub attackers: BTreeMap<NodeId, BTreeSet<Strategy>>,
    /// The network's treatment of every message.
    pub weather: Weather,
    /// Drivers measure round trips, when a connection is made.
    pub measured: bool,
    /// The duration of an fsync, microseconds.
    pub fsync: (u64, u64),
    /// How far clocks differ, milliseconds.
    pub skew_ms: u64,
    /// How long faults go on, microseconds.
    pub trouble: u64,
    /// Chance of a crash at a turn, in ten thousand.
    pub crashes: u64,
    /// The planned faults, with their times.
    pub faults: Vec<Planned>,
    /// The orders of the admin, one after the other.
    pub changes: Vec<Change>,
    /// Payloads that clients submit.
    pub payloads: u64,
    /// Bytes of most of them at the most.
    pub payload_bytes: u64,
    /// Payloads of the largest allowed size, in a thousand.
    pub full_payloads: u64,
    /// Further payloads of the largest size that each attacker seals.
    pub attacker_payloads: u64,
    /// A part of the trouble in which clients submit nothing new, microseconds.
    pub lull: Range<u64>,
    /// Machines whose uplink is limited until the trouble ends, with its bytes a second.
    pub uplinks: BTreeMap<usize, u64>,
    /// A member that has to rejoin from a snapshot.
    pub absence: Option<Absence>,
    /// A zone that stays away beyond the end of all other faults.
    pub zone_loss: Option<ZoneLoss>,
    /// If set, nodes keep their history as real ones do by default, and an empty one takes a
    /// snapshot that spares it more than so many records.
    pub initial_replay: Option<u64>,
    /// Nothing in the trouble justifies a view change, so one fails the run.
    pub stable_leader: bool,
    /// A mistake of the driver.
    pub broken: Option<Broken>,
    /// Drivers also send to machines that are not members, or no longer.
    pub lax_senders: bool,
    /// Two machines run with the key and id of this node.
    pub twin: Option<NodeId>,
    /// The chain was restored, and continues after this sequence of the old one.
    pub continues: Option<Sequence>,
    /// The protocol version of the genesis.
    pub protocol: u32,
    /// Once the chain runs protocol 2, a disk compacts about this often, microseconds.
    pub compaction: Option<u64>,
    /// A client requests a receipt about this often, microseconds.
    pub receipts: Option<u64>,
    /// Machines whose decision interval differs from that of `timing`.
    pub decision_intervals: BTreeMap<usize, Duration>,
}

impl Scenario {
    /// All faults at once, or an attack on liveness.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let mut scenario = Self::faults_of_seed(seed);
        scenario.choose_protocol(&mut Rng::new(seed ^ 0x2222));
        if runs_protocol_4(seed) {
            scenario.adopt_protocol_4(&mut Rng::new(seed ^ 0x5555));
        }
        scenario
    }

    /// The chain runs protocol 4, from the genesis or from a raise among the faults. Where the
    /// scenario has random faults, zones fail too.
    fn adopt_protocol_4(&mut self, rng: &mut Rng) {
        let is_raised = self.changes.first() == Some(&Change::Upgrade);
        self.protocol = if is_raised { PROTOCOL_3 } else { PROTOCOL_4 };
        if self.faults.is_empty() || !self.lull.is_empty() {
            return;
        }
        for _ in 0..rng.below(3) {
            let fault = rng.pick(&[Fault::ZoneCut, Fault::ZonePowerLoss]);
            let from = rng.below(self.trouble);
            self.faults.push(Planned { fault, from, until: from + rng.range(30_000, 900_000) });
        }
        // The others have to decide without the zone, so no volume may be lost as well. Attackers
        // may stay silent, and count as absent.
        let loses_volume =
            |it: &Planned| matches!(it.fault, Fault::LostVolume | Fault::RestoredVolume);
        if self.changes.is_empty() && !self.faults.iter().any(loses_volume) {
            let absent = Quorum::of_protocol(self.n, self.model, self.protocol).may_be_absent();
            let first = rng.index(self.n);
            let machines = (first..first + self.n).map(|machine| machine % self.n);
            let honest = machines.filter(|it| !self.attackers.contains_key(&NodeId(*it as u32)));
            let machines = honest.take(absent.saturating_sub(self.attackers.len())).collect();
            self.zone_loss = Some(ZoneLoss { machines, from: rng.below(self.trouble) });
        }
    }

    /// Most chains run protocol 2, from the genesis or from a raise among the faults.
    fn choose_protocol(&mut self, rng: &mut Rng) {
        let is_short = self.lull.is_empty();
        // A raise needs the consent of every member, and changes the leader.
        let may_raise = is_short && !self.stable_leader && self.seed % 10 != ATTACKED;
        match rng.below(5) {
            0 => {}
            1 | 2 if may_raise => self.changes.insert(0, Change::Upgrade),
            _ => self.protocol = PROTOCOL_2,
        }
        self.compaction = rng.pick(&[None, Some(5_000), Some(100_000)]).filter(|_| is_short);
        self.receipts = rng.pick(&[None, Some(10_000), Some(100_000)]).filter(|_| is_short);
        if rng.chance(250) {
            let intervals = [20, 40, 100].map(Duration::from_millis);
            self.timing.decision_interval = rng.pick(&intervals);
            self.decision_intervals.insert(rng.index(self.n), rng.pick(&intervals));
        }
    }

    fn faults_of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        if seed % 10 == ATTACKED {
            let strategies = rng.pick(&ATTACKS).iter().copied();
            return Self::led_by_an_attacker(seed, 1_500_000, 80, strategies);
        }
        match seed % RARE {
            NARROW_UPLINKS => return Self::narrow_uplinks(seed),
            PRUNED => return Self::pruned(seed),
            REPLACED => return Self::replaced(seed),
            _ => {}
        }
        let n = if runs_protocol_4(seed) {
            rng.pick(&[3, 4, 5, 6, 6, 6, 6, 6, 6, 7, 9, 9])
        } else {
            rng.pick(&[1, 3, 4, 4, 4, 4, 4, 5, 6, 7, 7, 10])
        };
        let model =
            if n <= 3 && rng.chance(300) { FaultModel::Crash } else { FaultModel::Byzantine };
        let low = rng.range(50, 1_500);
        let weather = Weather {
            delay: (low, low + rng.range(0, 6_000)),
            loss: rng.pick(&[0, 0, 10, 50, 150]),
            duplicates: rng.pick(&[0, 20, 100]),
            stragglers: rng.pick(&[0, 10, 50]),
        };
        let trouble = rng.range(900_000, 2_500_000);
        let payloads = rng.range(20, 120);
        let mut scenario = Self {
            n,
            model,
            parameters: parameters(&mut rng, payloads),
            weather,
            fsync: if rng.chance(400) { (0, 0) } else { (200, rng.range(400, 3_000)) },
            skew_ms: 400,
            trouble,
            crashes: rng.pick(&[0, 2, 8, 25]),
            payloads,
            full_payloads: if seed.is_multiple_of(23) { 150 } else { 0 },
            lax_senders: rng.chance(300),
            continues: seed.is_multiple_of(5).then_some(Sequence(1_000_003)),
            ..Self::calm(n, 0)
        };
        scenario.seed = seed;
        if seed.is_multiple_of(7) {
            scenario.slowed_to = if seed % 3 == 1 { LONGEST_PACE * 5 / 8 } else { LONGEST_PACE };
        }
        scenario.choose_attackers(&mut rng);
        scenario.choose_faults(&mut rng);
        scenario.choose_changes(&mut rng);
        scenario
    }

    /// Nothing goes wrong, and every message takes exactly `micros`.
    #[must_use]
    pub fn calm(n: usize, micros: u64) -> Self {
        Self {
            seed: 1,
            n,
            spare: 0,
            model: FaultModel::Byzantine,
            parameters: Parameters::default(),
            timing: Timing::default(),
            slowed_to: Duration::ZERO,
            measured: true,
            attackers: BTreeMap::new(),
            weather: Weather::exactly(micros),
            fsync: (0, 0),
            skew_ms: 1,
            trouble: 0,
            crashes: 0,
            faults: Vec::new(),
            changes: Vec::new(),
            payloads: 0,
            payload_bytes: 300,
            full_payloads: 0,
            attacker_payloads: 0,
            lull: 0..0,
            uplinks: BTreeMap::new(),
            absence: None,
            zone_loss: None,
            initial_replay: None,
            stable_leader: false,
            broken: None,
            lax_senders: false,
            twin: None,
            continues: None,
            protocol: GENESIS_PROTOCOL,
            compaction: None,
            receipts: None,
            decision_intervals: BTreeMap::new(),
        }
    }

    /// A LAN with good disks and small checkpoints, and clients for this long.
    #[must_use]
    pub fn lan(n: usize, seed: u64, trouble: u64, payloads: u64) -> Self {
        let parameters = Parameters { checkpoint_interval: 8, window: 32, ..Parameters::default() };
        Self {
            seed,
            parameters,
            weather: Weather::lan(),
            fsync: (1_000, 2_000),
            skew_ms: 100,
            trouble,
            payloads,
            ..Self::calm(n, 0)
        }
    }

    /// A LAN of four whose first leader follows these strategies.
    #[must_use]
    pub fn led_by_an_attacker(
        seed: u64,
        trouble: u64,
        payloads: u64,
        strategies: impl IntoIterator<Item = Strategy>,
    ) -> Self {
        let attackers = BTreeMap::from([(NodeId(0), strategies.into_iter().collect())]);
        Self { attackers, ..Self::lan(4, seed, trouble, payloads) }
    }

    /// A LAN of four in which the last member sends its lane to the leader alone. The uplinks of
    /// the others take 20 Mbit/s, and the author's clients submit payloads of the largest size.
    #[must_use]
    pub fn narrow_uplinks(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let strategy = rng.pick(&[Strategy::LaneToLeader, Strategy::AllToLeader]);
        Self {
            attackers: BTreeMap::from([(NodeId(3), [strategy].into())]),
            uplinks: (0..3).map(|node| (node, 20 * MEGABIT)).collect(),
            parameters: Parameters::default(),
            payload_bytes: 100,
            attacker_payloads: rng.range(6, 24),
            stable_leader: true,
            ..Self::lan(4, seed, 2_000_000, 30)
        }
    }

    /// A member is down for longer than the others keep records, and one of them may misbehave
    /// when it is asked for a snapshot.
    #[must_use]
    pub fn pruned(seed: u64) -> Self {
        use Strategy as S;
        let mut rng = Rng::new(seed);
        let n = rng.pick(&[4, 4, 4, 5, 7]);
        let strategies: &[S] = rng.pick(&[
            &[][..],
            &[S::OldSnapshots],
            &[S::OldSnapshots, S::FeignPruning],
            &[S::OldSnapshots, S::FeignPruning],
            &[S::FreshSnapshots],
            &[S::ForgeSnapshots],
        ]);
        let mut scenario = Self::with_absence(n, seed, rng.range(2, n as u64 - 1) as usize);
        if let Some(absence) = &mut scenario.absence {
            absence.from = rng.below(300_000);
            absence.max_replay = rng.pick(&[None, None, Some(16)]);
        }
        if !strategies.is_empty() {
            let attacker = NodeId(rng.pick(&[0, 1, 1, 1]));
            scenario.attackers.insert(attacker, strategies.iter().copied().collect());
        }
        scenario
    }

    /// A member loses its volume once snapshots are served. Nobody prunes, a member may misbehave
    /// when it is asked for a snapshot, and faults strike while the replacement starts.
    #[must_use]
    pub fn replaced(seed: u64) -> Self {
        use Fault as F;
        let (mut rng, mut old) = (Rng::new(seed ^ 0x3333), Self::pruned(seed));
        // The lost volume is one of the f faults.
        if old.f() < 2 {
            old.attackers.clear();
        }
        let lost = old.trouble;
        let mut faults = vec![Planned { fault: F::LostVolume, from: lost, until: lost + 1 }];
        for _ in 0..rng.below(4) {
            let fault = rng.pick(&[
                F::Split,
                F::PartialCut,
                F::Isolate,
                F::Flap,
                F::Pause,
                F::KillLeader,
                F::Blackout,
                F::SlowDisk,
            ]);
            let from = lost + rng.below(500_000);
            faults.push(Planned { fault, from, until: from + rng.range(30_000, 900_000) });
        }
        Self {
            absence: None,
            initial_replay: Some(4),
            trouble: lost + 1_500_000,
            payloads: 150,
            faults,
            ..old
        }
    }

    /// A LAN whose member `node` stops early and returns when the others have pruned. A snapshot is
    /// served after 61 s, so the chain idles for that long, which costs few events.
    #[must_use]
    pub fn with_absence(n: usize, seed: u64, node: usize) -> Self {
        Self {
            parameters: Parameters { checkpoint_interval: 4, window: 16, ..Parameters::default() },
            lull: 1_500_000..64_000_000,
            absence: Some(Absence { node, from: 200_000, until: 64_400_000, max_replay: None }),
            payload_bytes: 100,
            ..Self::lan(n, seed, 64_500_000, 80)
        }
    }

    /// How many may be Byzantine.
    #[must_use]
    pub const fn f(&self) -> usize {
        Quorum::new(self.n, self.model).f
    }

    fn choose_attackers(&mut self, rng: &mut Rng) {
        let most = if self.model == FaultModel::Byzantine { self.f() as u64 } else { 0 };
        for _ in 0..rng.range(0, most) {
            let node = NodeId(rng.below(self.n as u64) as u32);
            let share = rng.pick(&[80, 200, 400]);
            let follows = |strategy: &Strategy| !strategy.is_played_apart() && rng.chance(share);
            let strategies: BTreeSet<Strategy> =
                STRATEGIES.iter().copied().filter(follows).collect();
            self.attackers.insert(node, strategies);
        }
    }

    fn choose_faults(&mut self, rng: &mut Rng) {
        let mut bad = self.attackers.len();
        let count = rng.pick(&[0, 3, 6, 12]);
        for _ in 0..count {
            let fault = rng.pick(FAULTS);
            let costs = usize::from(matches!(fault, Fault::LostVolume | Fault::RestoredVolume));
            let needs_f = costs > 0 && (self.model == FaultModel::Crash || bad + costs > self.f());
            if needs_f {
                continue;
            }
            bad += costs;
            let from = rng.below(self.trouble);
            let until = from + rng.range(30_000, 900_000);
            self.faults.push(Planned { fault, from, until });
        }
    }

    /// Chooses changes after which the chain still tolerates as many faulty nodes as there are.
    fn choose_changes(&mut self, rng: &mut Rng) {
        let volumes = self
            .faults
            .iter()
            .filter(|p| matches!(p.fault, Fault::LostVolume | Fault::RestoredVolume))
            .count();
        let bad = self.attackers.len() + volumes;
        let mut n = self.n;
        let count = if rng.chance(450) { rng.range(1, 3) } else { 0 };
        for _ in 0..count {
            let any = NodeId(rng.below(self.n as u64) as u32);
            let change = match rng.below(7) {
                0 | 1 => Change::Add,
                2 => Change::Remove(any),
                3 => Change::RemoveLeader,
                4 => Change::Rotate(any),
                5 => Change::RotateAdmins,
                _ if self.seed.is_multiple_of(2) => Change::Upgrade,
                _ => Change::SetParameters,
            };
            let after = match change {
                Change::Add => n + 1,
                Change::Remove(_) | Change::RemoveLeader => n - 1,
                _ => n,
            };
            let model_fits = self.model == FaultModel::Byzantine || after <= 3;
            if after == 0
                || !model_fits
                || after == n - 1 && n <= 3
                || (bad > 0 && Quorum::new(after, self.model).f < bad)
            {
                continue;
            }
            self.spare += usize::from(change == Change::Add);
            n = after;
            self.changes.push(change);
        }
    }

    /// Every kind of fault in the scenario, for the summary.
    #[must_use]
    pub fn strategies(&self) -> BTreeSet<Strategy> {
        self.attackers.values().flatten().copied().collect()
    }
}

/// Half of all seeds run protocol 4.
fn runs_protocol_4(seed: u64) -> bool {
    Rng::new(seed ^ 0x4444).chance(500)
}

fn parameters(rng: &mut Rng, payloads: u64) -> Parameters {
    let checkpoint_interval = rng.pick(&[4, 8, 8, 16, 64]);
    Parameters {
        checkpoint_interval,
        window: checkpoint_interval * rng.pick(&[2, 4]),
        term_sequences: rng.pick(&[10, 40, 10_000]),
        term_ms: rng.pick(&[500, 60_000]),
        // The lanes of a quorum can just take all payloads of the clients, or have plenty of room.
        recent_payloads: rng.pick(&[(payloads * 3 / 2 + 10).max(MAX_MEMBERS as u64), 3 << 20]),
    }
}
