//! The proof that the checks can fail: engines, disks and drivers with one rule broken, each hunted
//! with seeds of a scenario in which that rule matters, until a check notices. The same seed
//! without the breakage keeps every rule.

use crate::{
    bootstrap,
    byzantine::Strategy,
    clocks, compaction,
    crypto::{admin_keys, member_key},
    disk::DiskFault,
    fast_path, fast_views, full_disks,
    invariants::Broken,
    joining::join,
    machine::BEGINNING_MS,
    network::Weather,
    pruning, receipts,
    rng::Rng,
    scenario::{self, Change, Fault, Planned, Scenario},
    scenes,
    seeds::text_of,
    traffic,
    uplink::Setup,
    world::World,
    zones,
};
use cretoai_types::{
    Change as Order, Epoch, NodeId, PROTOCOL_2, Parameters, Payload, Ready, Reconfig, Sequence,
    SignedReconfig, Signer,
    mutants::{Mutant, set as set_mutant},
};

/// The most seeds for one breakage.
pub const BUDGET: u64 = 400;

/// The longest time that a client waits for an answer while one clock is wrong, microseconds. A
/// leader's time may be ten seconds behind, and some payloads become valid only 0.7 s after their
/// submission.
const SLOWEST_ANSWER: u64 = 12_000_000;

/// A broken rule or disk.
#[derive(Clone, Copy, Debug)]
pub enum Breakage {
    /// A rule of the engine.
    Engine(Mutant),
    /// The driver or the disk around it.
    Driver(scenario::Broken, &'static str),
}

/// The result of a hunt.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// The name of the breakage.
    pub name: String,
    /// The rule that it breaks.
    pub rule: String,
    /// The check that noticed, and the number of the seed in which it did, from 1. Nothing if no
    /// check noticed within the budget.
    pub caught: Option<(String, u64)>,
}

impl Breakage {
    /// All of them.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let engines = Mutant::ALL.iter().copied().map(Self::Engine);
        let disks = DiskFault::ALL
            .into_iter()
            .map(|fault| Self::Driver(scenario::Broken::Disk(fault), rule_of(fault)));
        let drivers = [
            (
                scenario::Broken::SendsBeforeWriting,
                "nothing leaves before the writes that it rests on",
            ),
            (scenario::Broken::AnswersNothing, "laggards are given what they ask for"),
        ];
        engines
            .chain(disks)
            .chain(drivers.into_iter().map(|(broken, rule)| Self::Driver(broken, rule)))
            .collect()
    }

    fn name(self) -> String {
        match self {
            Self::Engine(mutant) => format!("{mutant:?}"),
            Self::Driver(scenario::Broken::Disk(fault), _) => format!("disk {fault:?}"),
            Self::Driver(broken, _) => format!("driver {broken:?}"),
        }
    }

    fn rule(self) -> &'static str {
        match self {
            Self::Engine(mutant) => mutant.rule(),
            Self::Driver(_, rule) => rule,
        }
    }

    /// Hunts it.
    #[must_use]
    pub fn hunt(self) -> Hunt {
        let mut caught = None;
        for seed in 0..BUDGET {
            let Err(broken) = self.run(seed, true) else { continue };
            if let Err(without) = self.run(seed, false) {
                // The breakage is not to blame, because the same seed breaks a rule without it.
                caught = Some((format!("NOT BY THE BREAKAGE: {without}"), seed + 1));
                break;
            }
            let rule = broken.split(':').next().unwrap_or_default().to_owned();
            caught = Some((rule, seed + 1));
            break;
        }
        Hunt { name: self.name(), rule: self.rule().to_owned(), caught }
    }

    fn run(self, seed: u64, broken: bool) -> Result<(), Broken> {
        let mut driver = None;
        match self {
            Self::Engine(mutant) => set_mutant(broken.then_some(mutant)),
            Self::Driver(kind, _) => driver = Some(kind),
        }
        let result = std::panic::catch_unwind(|| self.scene(seed, driver.filter(|_| broken)));
        set_mutant(None);
        result.unwrap_or_else(|panic| Err(format!("panic: {}", text_of(&*panic))))
    }

    /// The scenario in which the rule matters.
    fn scene(self, seed: u64, driver: Option<scenario::Broken>) -> Result<(), Broken> {
        use Strategy as S;
        let add = [Change::Add];
        let scenario = match self {
            Self::Engine(Mutant::UnsignedUnderCommit | Mutant::CompactionIgnored) => {
                return compaction::absent_member(seed, &[S::CommitRanges]);
            }
            Self::Engine(
                Mutant::UnsignedUnnamed
                | Mutant::UnsignedBodyUnchecked
                | Mutant::KeptSignatureUnchecked
                | Mutant::UnsignedInLane,
            ) => return compaction::absent_member(seed, &[S::ForgeUnsigned]),
            Self::Engine(Mutant::UnsignedRecalled) => {
                return compaction::absent_member(seed, &[S::StripSignatures]);
            }
            Self::Engine(Mutant::ClaimedRecordCertified) => {
                return compaction::absent_member(seed, &[S::ForgeLastRecord]);
            }
            Self::Engine(Mutant::OwnUnsignedIgnored) => {
                return compaction::stale_volume(seed, true);
            }
            Self::Engine(
                Mutant::BulkIgnoresReserve | Mutant::OneFullDiskStops | Mutant::FullLeaderStays,
            ) => return full_disks::leader_fills(seed, PROTOCOL_2),
            Self::Engine(Mutant::FullDiskUnreported | Mutant::DrainOff) => {
                return full_disks::all_fill_under_load(seed, PROTOCOL_2);
            }
            Self::Engine(
                Mutant::ReserveIgnored | Mutant::DrainUnbounded | Mutant::EmptyVerticesUnlimited,
            ) => return full_disks::leader_floods(seed, PROTOCOL_2),
            Self::Engine(Mutant::ChoiceRefusedWhenFull) => {
                return full_disks::quorum_fills_before_commit(seed, PROTOCOL_2);
            }
            Self::Engine(Mutant::DecidedRefusedWhenFull) => {
                return full_disks::one_fills_earlier(seed, PROTOCOL_2);
            }
            Self::Engine(Mutant::LaggardHasSpace) => {
                return full_disks::laggard_gets_space_first(seed, PROTOCOL_2);
            }
            Self::Engine(Mutant::FloorIgnored) => return full_disks::floor(seed, PROTOCOL_2),
            Self::Engine(Mutant::CheckpointNotJoined) => return receipts::quiet_chain(seed),
            Self::Engine(Mutant::CheckpointsUnlimited) => return receipts::many_requests(seed),
            Self::Engine(Mutant::RegularCheckpointLost) => return receipts::stalled_member(seed),
            Self::Engine(Mutant::BudgetIgnored | Mutant::BudgetUnshared) => {
                return traffic::steady_load(seed);
            }
            Self::Engine(Mutant::BudgetBlamed) => return traffic::differing_budgets(seed),
            Self::Engine(
                Mutant::BucketNotRescaled | Mutant::BudgetInTurnaround | Mutant::AllowanceWithdrawn,
            ) => return traffic::relaxed_budget(seed),
            Self::Engine(Mutant::BudgetOfOne) => return traffic::claimed_budget(seed),
            Self::Engine(Mutant::FastRangesUnbounded) => {
                return receipts::withheld_checkpoints(seed);
            }
            Self::Engine(Mutant::CheckpointUnagreed) => return receipts::under_load(seed),
            Self::Engine(Mutant::PrepareUnreported | Mutant::HiddenPrepareIgnored) => {
                return fast_views::hidden_prepare(seed);
            }
            Self::Engine(Mutant::PrePrepareUnreported) => return fast_views::correct_leader(seed),
            Self::Engine(Mutant::ReportLostOnRestart) => return fast_views::power_loss(seed),
            Self::Engine(Mutant::CandidateOfOne) => return fast_views::invented_prepare(seed),
            Self::Engine(Mutant::CandidateOfOneView) => return fast_views::mixed_views(seed),
            Self::Engine(Mutant::CertificateAlwaysWins) => {
                return fast_views::old_certificate(seed);
            }
            Self::Engine(Mutant::CandidateAlwaysWins | Mutant::CandidateAtHighestView) => {
                return fast_views::old_candidate(seed);
            }
            Self::Engine(Mutant::CandidateWinsTies) => return fast_views::tie(seed),
            Self::Engine(Mutant::CandidateTimeTrusted) => {
                return fast_views::future_candidate(seed);
            }
            Self::Engine(Mutant::CandidateAwaited) => return clocks::attested_candidate(seed),
            Self::Engine(Mutant::LeapSigned) => return clocks::brief_leap(4, seed),
            Self::Engine(Mutant::EvidenceBeforeRaise) => return fast_path::early_evidence(seed),
            Self::Engine(Mutant::FastNotRecalled) => return fast_path::stale_volume(seed),
            Self::Engine(Mutant::CommitUndelayed) => return fast_path::jitter(seed),
            Self::Engine(Mutant::SealedAfterPrepare) => return fast_path::distance(seed),
            Self::Engine(Mutant::CommitUnanswered) => return fast_path::stranded_commit(seed),
            Self::Engine(Mutant::AbsentAwaited) => return fast_path::dead_member(seed),
            Self::Engine(Mutant::DebtIgnored) => return fast_path::slow_member(seed),
            Self::Engine(Mutant::SlowPathIgnored) => return fast_path::selective_member(seed),
            Self::Engine(Mutant::FastByQuorum | Mutant::FastCertificateUnverified) => {
                Scenario { protocol: PROTOCOL_2, ..busy(seed, 4, &[S::ForgeVotes], &[], &[]) }
            }
            Self::Engine(Mutant::AbsentAreFaulty | Mutant::SkipsOnlyFaulty) => {
                return zones::leaders_zone_dies(6, seed).map(drop);
            }
            Self::Engine(Mutant::QuorumBeforeRaise) => {
                return zones::zone_dies_before_the_raise(seed);
            }
            Self::Engine(Mutant::WeakQuorumOfFaulty) => {
                return zones::faulty_members_want_a_view(seed);
            }
            Self::Engine(Mutant::AbsentProveProgress) => return zones::zone_dies_ahead(seed),
            Self::Engine(Mutant::FollowsOnlyAvailable) => {
                return zones::zone_dies_in_a_view_change(seed);
            }
            Self::Engine(Mutant::OmittedTipsStale) => return traffic::idle_cluster(seed),
            Self::Engine(Mutant::WantForever) => return wants_end(seed),
            Self::Engine(Mutant::LeaderGoneIgnored) => return leader_leaves_alone(seed),
            Self::Engine(Mutant::TimeoutConstant) => return slow_network(seed),
            Self::Engine(Mutant::QuietIsSilent) => return seldom(seed),
            Self::Engine(Mutant::UnseenWorkOwed) => return scenes::unseen_work(seed),
            Self::Engine(Mutant::RoundTripIgnored) => return far_apart(seed),
            Self::Engine(Mutant::TimeStandsStill) => return slow_clock(seed),
            Self::Engine(Mutant::SlowLeaderStays) => return scenes::slow_leader(seed),
            Self::Engine(Mutant::LaneRateIgnored) => return scenes::gushing_lane(seed),
            Self::Engine(Mutant::LaneRateShared) => return scenes::distracted_leader(seed),
            Self::Engine(Mutant::LaneRateBlamed) => return scenes::starved_leader(seed),
            Self::Engine(Mutant::RecordsKept) => return scenes::deleted_vertices(seed),
            Self::Engine(Mutant::GapNotFetched) => return scenes::refused_vertices(seed),
            Self::Engine(Mutant::SealedBeforePause) => return scenes::pausing_leader(seed),
            Self::Engine(Mutant::LateLaneLeftOut | Mutant::LeaderSealsTwice) => {
                return scenes::late_lanes(seed);
            }
            Self::Engine(Mutant::StallResented) => return scenes::short_stall(seed),
            Self::Engine(Mutant::SlowLinkIgnored) => return scenes::narrow_link(seed),
            Self::Engine(Mutant::CopiesFillLink) => return scenes::needed_on_a_slow_link(seed),
            Self::Engine(Mutant::ResendsConstant) => return scenes::starved_member(seed),
            Self::Engine(Mutant::ForgersHeard) => return scenes::forged_votes(seed),
            Self::Engine(Mutant::FailuresRemembered) => return scenes::old_failures(seed),
            Self::Engine(Mutant::RenewedKeyUnmarked) => return scenes::renewed_key(seed),
            Self::Engine(Mutant::AheadBytesUnbounded) => return Setup::flood(seed).check(),
            Self::Engine(Mutant::PenaltyKeepsBytes | Mutant::RelayUnpaced) => {
                return Setup::below_the_bound(seed).check();
            }
            Self::Engine(Mutant::RelayOff) => return Setup { seed, ..Setup::BAR }.check(),
            Self::Engine(Mutant::PrunedSnapshotTaken) => return pruning::old_snapshot(seed),
            Self::Engine(Mutant::SnapshotSourceRepeated) => return pruning::old_snapshots(seed),
            Self::Engine(Mutant::HistoryDeleted) => return pruning::archive_node(seed),
            Self::Engine(Mutant::PartialHistoryKept) => return pruning::empty_node(seed),
            Self::Engine(Mutant::LaggardBootstraps | Mutant::RejoinNeverExpires) => {
                return bootstrap::laggard(seed);
            }
            Self::Engine(Mutant::BootstrapWithoutBackfill) => {
                return bootstrap::replacement(seed, 1);
            }
            Self::Engine(Mutant::BootstrapNotRetried) => {
                return bootstrap::replacement(seed | 1, PROTOCOL_2);
            }
            Self::Engine(Mutant::WayNeverLeft) => return scenes::past_snapshots(seed),
            Self::Engine(Mutant::FreshSnapshotTaken) => return scenes::fresh_snapshots(seed),
            Self::Engine(Mutant::NewestOutcomesWait) => {
                return scenes::fresh_snapshot(seed, [S::FreshSnapshots]);
            }
            Self::Engine(Mutant::OneTellsOutcomes) => {
                return scenes::fresh_snapshot(seed, [S::FreshSnapshots, S::ForgeSnapshots]);
            }
            Self::Engine(
                rule @ (Mutant::OneAdminSuffices
                | Mutant::OrderNeverExpires
                | Mutant::ReadyNeverExpires
                | Mutant::UpgradeUnsigned),
            ) => return void_order(rule),
            Self::Engine(Mutant::OriginIgnored) => {
                Scenario { continues: Some(Sequence(1_003)), ..busy(seed, 4, &[], &[], &[]) }
            }
            Self::Engine(Mutant::CutUnbounded) => {
                let strategy = [S::TinyPayloads, S::FeedTopDown][seed as usize % 2];
                Scenario::led_by_an_attacker(seed, 1_500_000, 80, [strategy])
            }
            Self::Engine(Mutant::FetchedByHeight) => {
                Scenario::led_by_an_attacker(seed, 1_500_000, 80, [S::HeavyForks])
            }
            Self::Engine(Mutant::HolderNeverFails) => {
                Scenario::led_by_an_attacker(seed, 1_500_000, 80, [S::Withhold, S::Trickle])
            }
            Self::Engine(Mutant::WeakQuorumTooSmall) => {
                busy(seed, 3, &[], &[Fault::Pause, Fault::Isolate, Fault::SlowDisk], &[])
            }
            // Many small vertices, so that the bound on bytes does not stand in for this one.
            Self::Engine(Mutant::AheadUnbounded) => Scenario {
                payloads: 200,
                payload_bytes: 100,
                ..busy(seed, 4, &[], &[Fault::Split, Fault::PartialCut, Fault::Split], &[])
            },
            Self::Engine(
                Mutant::SnapshotUncertified
                | Mutant::SnapshotStateUnchecked
                | Mutant::OutcomesUnchecked,
            ) => return join(seed).map(drop),
            Self::Engine(Mutant::RepairOff) => return lost_vertex(seed),
            Self::Engine(Mutant::LinksRequired) => return link_to_what_others_lack(),
            Self::Engine(Mutant::NewViewNotRecomputed) => busy(
                seed,
                4,
                &[S::LieNewView, S::Equivocate, S::Silence],
                &[Fault::OnePrepares, Fault::OneDecides, Fault::KillLeader],
                &[],
            ),
            Self::Engine(
                Mutant::PreparedDropped | Mutant::ChoiceIgnored | Mutant::StaleViewAccepted,
            ) => busy(
                seed,
                4,
                &[],
                &[Fault::OneDecides, Fault::OnePrepares, Fault::CutLeader, Fault::PauseLeader],
                &[],
            ),
            Self::Engine(Mutant::LockLostOnRestart | Mutant::VotesLostOnRestart)
            | Self::Driver(scenario::Broken::Disk(_), _) => restless(busy(
                seed,
                4,
                &[],
                &[
                    Fault::OneDecides,
                    Fault::OnePrepares,
                    Fault::KillLeader,
                    Fault::Blackout,
                    Fault::RollingRestart,
                ],
                &[],
            )),
            Self::Engine(
                Mutant::TipNotDescending
                | Mutant::DataNotHeld
                | Mutant::NamedDataUnsynced
                | Mutant::CommitUnprepared,
            ) => busy(
                seed,
                4,
                &[S::BadProposals, S::Equivocate, S::Withhold],
                &[Fault::PauseLeader, Fault::PartialCut],
                &[],
            ),
            Self::Engine(Mutant::ForkAcknowledged) => busy(seed, 4, &[S::ForkLane], &[], &[]),
            Self::Engine(Mutant::LearnerVotes) => Scenario {
                lax_senders: true,
                ..busy(seed, 5, &[], &[], &[Change::Remove(NodeId(seed as u32 % 5))])
            },
            Self::Engine(Mutant::OldEpochVotes) => {
                busy(seed, 4, &[S::OtherDomain], &[Fault::Pause], &add)
            }
            Self::Engine(Mutant::PreparedPastReconfig | Mutant::PayloadIdWithEpoch) => {
                busy(seed, 4, &[], &[Fault::PartialCut], &add)
            }
            Self::Engine(Mutant::StaleVolumeSigns) => return older_copy(seed),
            Self::Engine(Mutant::ItemsJudgedOnArrival) => busy(
                seed,
                4,
                &[S::Equivocate, S::ConflictingVotes, S::ForkLane],
                &[Fault::PartialCut, Fault::KillLeader],
                &[],
            ),
            Self::Engine(Mutant::VotesErasedEarly) => {
                busy(seed, 4, &[], &[Fault::Pause, Fault::SlowLink, Fault::Isolate], &[])
            }
            Self::Engine(Mutant::EvidenceAcrossEpochs | Mutant::EvidenceUnsigned) => busy(
                seed,
                4,
                &[S::Frame],
                &[],
                &[Change::RotateAdmins, Change::SetParameters, Change::RotateAdmins],
            ),
            Self::Engine(Mutant::ShareIgnored) => {
                let mut scenario = busy(seed, 4, &[], &[Fault::Pause], &[]);
                scenario.parameters.recent_payloads = 100;
                scenario
            }
            Self::Engine(Mutant::UnverifiedVote) => {
                busy(seed, 4, &[S::ForgeVotes, S::OtherDomain], &[], &[])
            }
            Self::Engine(Mutant::LeaderFromLocalBans) => busy(
                seed,
                4,
                &[S::Equivocate, S::ConflictingVotes, S::ForkLane],
                &[Fault::PartialCut],
                &[],
            ),
            Self::Driver(scenario::Broken::AnswersNothing, _) => {
                busy(seed, 4, &[], &[Fault::Isolate, Fault::Pause, Fault::Isolate], &[])
            }
            Self::Engine(_) | Self::Driver(..) => {
                busy(seed, 4, &[], &[Fault::CutLeader, Fault::KillLeader, Fault::Isolate], &[])
            }
        };
        World::new(Scenario { broken: driver, ..scenario }).run().map(|_| ())
    }
}

const fn rule_of(fault: DiskFault) -> &'static str {
    match fault {
        DiskFault::IgnoresFsync => "what an fsync covered is durable",
        DiskFault::ForgetsPrepared => "a restart gives back the prepared certificate",
        DiskFault::ForgetsView => "a restart gives back the view",
        DiskFault::ForgetsRecentPayloads => "a restart gives back the executed payloads",
        DiskFault::ForgetsVertices => "a restart gives back the undecided vertices",
    }
}

/// A scenario with clients, some of the faults at some time each, one attacker if there are
/// strategies, and changes.
fn busy(
    seed: u64,
    n: usize,
    strategies: &[Strategy],
    faults: &[Fault],
    changes: &[Change],
) -> Scenario {
    let mut rng = Rng::new(seed ^ 0xB05E);
    let trouble = 1_600_000;
    let mut scenario = Scenario::lan(n, seed, trouble, 80);
    scenario.weather = Weather {
        delay: (100, 3_000),
        loss: rng.pick(&[0, 10, 50]),
        duplicates: 20,
        stragglers: 10,
    };
    scenario.fsync = (200, 1_500);
    scenario.parameters =
        Parameters { checkpoint_interval: 8, window: 16, ..Parameters::default() };
    if !strategies.is_empty() {
        scenario
            .attackers
            .insert(NodeId(rng.below(n as u64) as u32), strategies.iter().copied().collect());
    }
    for fault in faults.iter().chain(faults) {
        let from = rng.range(50_000, trouble - 100_000);
        scenario.faults.push(Planned {
            fault: *fault,
            from,
            until: from + rng.range(30_000, 700_000),
        });
    }
    scenario.spare = changes.iter().filter(|change| **change == Change::Add).count();
    scenario.changes = changes.to_vec();
    scenario
}

/// Nodes that crash all the time.
fn restless(scenario: Scenario) -> Scenario {
    Scenario { crashes: 60, ..scenario }
}

/// A node seals one vertex while it is cut off, and nothing more. The others get the vertex when
/// they hear the node again.
fn lost_vertex(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.run_until(200_000)?;
    world.isolate(3);
    world.submit_now(3, payload(1))?;
    world.run_until(260_000)?;
    world.rejoin(3);
    world.run_until(2_000_000)?;
    if world.length().0 > 0 {
        Ok(())
    } else {
        Err("repair: a vertex that was lost on its way never came".into())
    }
}

/// A vertex links to a vertex of another lane that the leader lacks. It is final as soon as any
/// other.
fn link_to_what_others_lack() -> Result<(), Broken> {
    const DELAY: u64 = 10_000;
    let mut world = World::new(Scenario::calm(4, DELAY));
    world.run_until(120_000)?;
    let cut = [(3, 0), (3, 2)];
    cut.iter().for_each(|pair| world.network.cut(*pair));
    world.submit_now(3, payload(1))?;
    world.run_until(120_000 + DELAY + 1_000)?;
    let submitted = world.now;
    world.submit_now(1, payload(2))?;
    world.run_until(submitted + 6 * DELAY)?;
    if world.length().0 > 0 {
        Ok(())
    } else {
        Err("links: a vertex had to wait for another lane".into())
    }
}

/// The nodes are far apart, without any fault: the leader stays.
fn far_apart(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario {
        weather: Weather::exactly(100_000),
        ..Scenario::lan(4, seed, 10_000_000, 60)
    });
    world.run_until(10_000_000)?;
    let view = world.view();
    if view.0 == 0 {
        Ok(())
    } else {
        Err(format!("distance: view {view} was entered though the leader never failed"))
    }
}

/// A payload now and then, and nothing wrong: the leader stays.
fn seldom(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    for number in 1..=20 {
        world.run_until(u64::from(number) * (2_000_000 + seed % 100 * 1_000))?;
        world.submit_now(usize::from(number) % 4, payload(number))?;
    }
    let view = world.view();
    if view.0 == 0 {
        Ok(())
    } else {
        Err(format!("idle: view {view} was entered though the leader never failed"))
    }
}

/// Messages take so long that a view of T0 cannot decide anything, and no driver measured it.
fn slow_network(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario {
        weather: Weather::exactly(300_000),
        measured: false,
        ..Scenario::lan(4, seed, 0, 0)
    });
    world.submit_at(1_000_000, payload(1));
    world.run().map(|_| ())
}

/// The first leader's clock is a minute slow, for most of its term. Payloads become final even so.
fn slow_clock(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 45_000_000, 90));
    world.machines[0].skew_ms = -60_000;
    let waited = world.run()?.slowest_answer;
    if waited < SLOWEST_ANSWER {
        Ok(())
    } else {
        Err(format!("answers: a client waited {} ms", waited / 1000))
    }
}

/// One node after the other is alone for a while and wants another leader. Once all are back, none
/// wants one any more, and the leader stays.
fn wants_end(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 6_000_000, 300));
    world.run_until(200_000)?;
    for node in [1, 2, 3] {
        world.isolate(node);
        world.run_until(world.now + 900_000)?;
        world.rejoin(node);
        world.run_until(world.now + 500_000)?;
    }
    let view = world.view();
    if view.0 == 0 {
        Ok(())
    } else {
        Err(format!("wants: view {view} was entered though the leader never failed"))
    }
}

/// The leader resigns while the others do not hear each other. Only the leader sees that a quorum
/// is ready, and leaves the view. One node is down, so that every other node is needed.
fn leader_leaves_alone(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 0, 0));
    world.run_until(200_000)?;
    world.stop(3, false);
    let between = [(1, 2), (2, 1)];
    between.iter().for_each(|pair| world.network.cut(*pair));
    world.resign(0)?;
    world.run_until(260_000)?;
    between.iter().for_each(|pair| world.mend(*pair));
    world.run_until(460_000)?;
    let behind = world
        .machines
        .iter()
        .filter_map(|m| m.engine.as_ref())
        .filter(|engine| engine.view() != world.view())
        .count();
    if behind == 0 {
        Ok(())
    } else {
        Err(format!("alone: the leader left for view {}, and {behind} nodes stayed", world.view()))
    }
}

/// Submits an order that only this rule forbids. The epoch must go on.
fn void_order(rule: Mutant) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, 1, 0, 0));
    world.run_until(200_000)?;
    let chain_id = world.genesis().chain_id();
    let (keys, time_ms) = (admin_keys(0), BEGINNING_MS + world.now / 1000);
    let signers: Vec<&dyn Signer> = match rule {
        Mutant::OneAdminSuffices => vec![&keys[2]],
        _ => vec![&keys[0], &keys[2]],
    };
    let until = if rule == Mutant::OrderNeverExpires { u64::MAX } else { time_ms + 60_000 };
    let joining = member_key(3, 1);
    let change = match rule {
        Mutant::ReadyNeverExpires => {
            Order::Replace { id: NodeId(3), key: joining.public_key().clone() }
        }
        Mutant::UpgradeUnsigned => Order::Upgrade { protocol: 2 },
        _ => Order::Remove { id: NodeId(3) },
    };
    let ready = change.joins().then_some(Ready {
        sequence: Sequence(0),
        chain_hash: chain_id,
        valid_until_ms: time_ms - 1_000,
    });
    let reconfig = Reconfig::new(Epoch(0), until, change);
    let consent = joining.sign(&reconfig.consent_message(chain_id, ready));
    let order = SignedReconfig {
        ready,
        consents: ready.map(|_| consent).into_iter().collect(),
        ..SignedReconfig::new(reconfig, chain_id, &world.genesis().admins, &signers)
    };
    world.reconfigure(1, order)?;
    world.run_until(1_000_000)?;
    if world.length().0 == 0 {
        Err("orders: the vertex with the order was not decided".into())
    } else if world.epoch() > Epoch(0) {
        Err("orders: a void order ended the epoch".into())
    } else {
        Ok(())
    }
}

/// A volume is restored from a copy that lacks the node's newest signatures.
fn older_copy(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(Scenario::lan(4, seed, 1_500_000, 120));
    let node = 1 + (seed % 3) as usize;
    world.run_until(300_000)?;
    world.copy_volume(node);
    world.run_until(900_000)?;
    world.restore_volume()?;
    world.run().map(|_| ())
}

fn payload(number: u8) -> Payload {
    Payload {
        key: [number; 16],
        valid_until_ms: BEGINNING_MS + 30_000,
        topic: None,
        data: vec![number; 50],
    }
}

/// Hunts the breakages with these names, or all if there is none, on this many threads. Prints each
/// line of the table once it is known.
#[must_use]
pub fn hunt(names: &[String], threads: usize) -> Vec<Hunt> {
    let mut all = Breakage::all();
    all.retain(|breakage| names.is_empty() || names.contains(&breakage.name()));
    let next = std::sync::atomic::AtomicUsize::new(0);
    let hunts = std::sync::Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                    let Some(breakage) = all.get(index) else { return };
                    let hunt = breakage.hunt();
                    println!("{}", hunt.line());
                    hunts.lock().unwrap().push((index, hunt));
                }
            });
        }
    });
    let mut hunts = hunts.into_inner().unwrap();
    hunts.sort_by_key(|(index, _)| *index);
    hunts.into_iter().map(|(_, hunt)| hunt).collect()
}

impl Hunt {
    /// Whether a check noticed, and the breakage was why.
    #[must_use]
    pub fn is_caught(&self) -> bool {
        self.caught.as_ref().is_some_and(|(by, _)| !by.starts_with("NOT"))
    }

    /// A line of the table.
    #[must_use]
    pub fn line(&self) -> String {
        let (by, seeds) = self.caught.as_ref().map_or_else(
            || ("nothing".to_owned(), format!("> {BUDGET}")),
            |(by, s)| (by.clone(), s.to_string()),
        );
        format!("| {} | {} | {by} | {seeds} |", self.name, self.rule)
    }
}
