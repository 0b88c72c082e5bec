//! What the fast path saves, and what a faulty member can make it cost.
//!
//! The yardstick is the same run under protocol 1, which always has three phases.

use crate::{
    crypto::{member_key, nonsense},
    invariants::Broken,
    latency::{Cost, Load},
    network::{Pair, Weather},
    scenario::{Change, Scenario},
    world::World,
};
use cretoai_consensus::{Message, engine::Role};
use cretoai_types::{
    Ballot, CheckedVertex, Domain, Epoch, Evidence, ExtendedHead, GENESIS_PROTOCOL, Item, NodeId,
    PROTOCOL_2, Phase, Sequence, Signer, Tip, View, ViewChangeHead, Vote, Voted,
};

/// The member that misbehaves. It does not lead.
const FAULTY: usize = 3;

const LAN: Load = Load { seconds: 2, payload_bytes: 100, ..Load::DEFAULT };
const WAN: Load = Load { rate: 50, seconds: 20, one_way_ms: Some(75), ..LAN };

fn with_faulty_member(scenario: Scenario) -> World {
    World::new(Scenario { attackers: [(NodeId(FAULTY as u32), [].into())].into(), ..scenario })
}

/// Delays the faulty member's votes by so many microseconds, or drops them.
fn treat_votes(world: &mut World, treat: impl Fn(&Ballot, usize) -> Option<u64> + 'static) {
    world.script = Some(Box::new(move |(from, to): Pair, message| match &message {
        Message::Vote(vote) if from == FAULTY => Some((treat(&vote.ballot, to)?, message)),
        Message::FastCertificate(_) if from == FAULTY => None,
        _ => Some((0, message)),
    }));
}

/// The costs of a run with three phases, and with the fast path.
fn compare(load: Load, build: impl Fn(Load) -> World) -> Result<(Cost, Cost), Broken> {
    let run = |load: Load| load.run_in(build(load)).map(|(cost, _)| cost);
    Ok((run(Load { protocol: GENESIS_PROTOCOL, ..load })?, run(load)?))
}

/// The faulty member raises the median by at most a tenth.
fn costs_little(
    load: Load,
    seed: u64,
    treat: impl Fn(&Ballot, usize) -> Option<u64> + Copy + 'static,
) -> Result<(), Broken> {
    let (slow, fast) = compare(load, |load| {
        let mut world = with_faulty_member(load.scenario(4, seed));
        treat_votes(&mut world, treat);
        world
    })?;
    match fast.p50 * 10 <= slow.p50 * 11 && fast.views == 0 {
        true => Ok(()),
        false => Err(format!("cost: {fast:?}, and with three phases {slow:?}")),
    }
}

/// Messages and fsyncs take up to 4 ms, as on busy processors. Nearly all decisions are fast, and
/// save a quarter of the bytes.
///
/// # Errors
/// The rule that is broken.
pub fn jitter(seed: u64) -> Result<(), Broken> {
    let (slow, fast) = compare(Load { pace: 12, seconds: 4, ..LAN }, |load| {
        let weather = Weather { delay: (100, 4_000), ..Weather::lan() };
        World::new(Scenario { weather, fsync: (500, 4_000), ..load.scenario(4, seed) })
    })?;
    let each = |cost: Cost| cost.bytes / cost.decisions;
    match fast.fast >= 95 && each(fast) * 4 <= each(slow) * 3 && fast.p50 < slow.p50 {
        true => Ok(()),
        false => Err(format!("saving: {fast:?}, and with three phases {slow:?}")),
    }
}

/// Under load a payload is final within 4.8 one-way delays.
///
/// # Errors
/// The rule that is broken.
pub fn distance(seed: u64) -> Result<(), Broken> {
    for load in [WAN, Load { one_way_ms: Some(8), rate: 500, ..LAN }] {
        let (cost, _) = load.run(Scenario { fsync: (0, 0), ..load.scenario(4, seed) })?;
        if cost.p50 * 10 > cost.one_way * 48 {
            return Err(format!("saving: {cost:?}"));
        }
    }
    Ok(())
}

/// A member stops. At most two decisions wait for it, and all are fast again after its return.
///
/// # Errors
/// The rule that is broken.
pub fn dead_member(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(LAN.scenario(4, seed));
    let decide = |world: &mut World, count: usize| {
        (0..count).try_for_each(|number| {
            world.submit_sized(number % FAULTY, 100)?;
            world.run_until(world.now + 40_000)
        })
    };
    world.run_until(400_000)?;
    decide(&mut world, 5)?;
    world.stop(FAULTY, false);
    decide(&mut world, 30)?;
    let timeline = &world.timeline;
    let took = |(sequence, at): (&Sequence, &u64)| timeline.executed[&(*sequence, 0)] - at;
    let waits = timeline.proposed.iter().map(took).filter(|took| *took > 16_000).count();
    world.start(FAULTY)?;
    decide(&mut world, 20)?;
    let before = world.fast_decisions();
    decide(&mut world, 10)?;
    match (waits, world.fast_decisions() - before) {
        (..=2, 40) => Ok(()),
        (_, fast) => {
            Err(format!("cost: {waits} decisions waited, and then {fast} of 40 were fast"))
        }
    }
}

/// A member's votes are late, always or for some sequences, but mostly in time to be waited for.
///
/// # Errors
/// The rule that is broken.
pub fn slow_member(seed: u64) -> Result<(), Broken> {
    let late = |micros: u64, every: u64| {
        move |ballot: &Ballot, _| {
            Some(if ballot.sequence.0.is_multiple_of(every) { micros } else { 0 })
        }
    };
    for (micros, every) in [(8_000, 1), (3_000, 1), (14_000, 3), (50_000, 1)] {
        costs_little(Load { seconds: 3, ..LAN }, seed, late(micros, every))?;
    }
    costs_little(WAN, seed, late(85_000, 1))
}

/// A member sends its PREPAREs to one node only, always or every other time, and never a COMMIT.
///
/// # Errors
/// The rule that is broken.
pub fn selective_member(seed: u64) -> Result<(), Broken> {
    for (load, favoured, every) in [(WAN, 1, 1), (LAN, 0, 1), (LAN, 1, 2)] {
        costs_little(load, seed, move |ballot, to| {
            let is_shown = to == favoured || !ballot.sequence.0.is_multiple_of(every);
            (ballot.phase == Phase::Prepare && is_shown).then_some(0)
        })?;
    }
    Ok(())
}

/// One node decides fast, so the others lack its COMMIT for a quorum. They get its certificate
/// long before they would fetch the record.
///
/// # Errors
/// The rule that is broken.
pub fn stranded_commit(seed: u64) -> Result<(), Broken> {
    let mut world = with_faulty_member(LAN.scenario(4, seed));
    treat_votes(&mut world, |ballot, to| (ballot.phase == Phase::Prepare && to == 1).then_some(0));
    world.run_until(400_000)?;
    world.submit_sized(0, 100)?;
    world.run_until(440_000)?;
    match (0..FAULTY).all(|node| world.timeline.executed.contains_key(&(Sequence(1), node))) {
        true => Ok(()),
        false => Err("cost: a COMMIT got no answer".into()),
    }
}

/// A volume is rolled back by one PREPARE, which its peers hold only in a fast certificate.
///
/// # Errors
/// The rule that is broken.
pub fn stale_volume(seed: u64) -> Result<(), Broken> {
    let mut world = World::new(LAN.scenario(4, seed));
    world.run_until(400_000)?;
    world.copy_volume(FAULTY);
    world.submit_sized(0, 100)?;
    world.run_until(450_000)?;
    (0..4).for_each(|node| world.stop(node, false));
    (0..FAULTY).try_for_each(|node| world.start(node))?;
    world.restore_volume()?;
    world.run_until(460_000)?;
    match (world.fast_decisions(), world.role(FAULTY)) {
        (4, Some(Role::Stale)) => Ok(()),
        (fast, role) => Err(format!("recall: after {fast} fast decisions the node is {role:?}")),
    }
}

/// The fast path begins with the raise. The checks of the world refuse it before.
///
/// # Errors
/// The rule that is broken.
pub fn raise(seed: u64) -> Result<(), Broken> {
    let changes = vec![Change::Upgrade];
    let report =
        World::new(Scenario { changes, ..Scenario::lan(4, seed, 2_000_000, 100) }).run()?;
    match report.fast {
        0 => Err("saving: no decision was fast after the raise".into()),
        _ => Ok(()),
    }
}

/// A vertex has evidence that only protocol 2 knows. It is decided only after the raise.
///
/// # Errors
/// The rule that is broken.
pub fn early_evidence(seed: u64) -> Result<(), Broken> {
    for (protocol, decisions) in [(GENESIS_PROTOCOL, 0), (PROTOCOL_2, 1)] {
        let mut world = with_faulty_member(Load { protocol, ..LAN }.scenario(4, seed));
        world.run_until(400_000)?;
        let (chain_id, epoch, node) = (world.genesis().chain_id(), Epoch(0), NodeId(FAULTY as u32));
        let (key, view, executed) = (member_key(FAULTY, 0), View(0), Sequence(0));
        let (phase, digest) = (Phase::Prepare, nonsense(seed));
        let ballot = Ballot { epoch, phase, view, sequence: executed, digest, voter: node };
        let base =
            ViewChangeHead { epoch, view, node, executed, chain_hash: digest, prepared: None };
        let signature = key.sign(&[]);
        let vote = Vote { ballot, signature: signature.clone() };
        let head = ExtendedHead { base, voted: Voted::Nothing };
        let items = vec![Item::Evidence(Box::new(Evidence::ConcealedVote(vote, head, signature)))];
        let domain = Domain { chain_id, epoch };
        let vertex =
            CheckedVertex::seal(&domain, &key, node, Tip::default(), vec![], 1, vec![], items);
        (0..FAULTY).try_for_each(|to| world.send(FAULTY, to, Message::Vertex(vertex.shared())))?;
        world.run_until(600_000)?;
        if world.length() != Sequence(decisions) {
            return Err(format!(
                "protocol: {} decisions under protocol {protocol}",
                world.length()
            ));
        }
    }
    Ok(())
}
