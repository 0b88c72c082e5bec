//! Runs `restore --lost-quorum` against a cluster in memory.
//!
//! A randomized test kills the command at each of its calls, disturbs the cluster, and then follows
//! the advice of `kubectl creto status`. The other tests cover single scenarios.
#![allow(clippy::unwrap_used, clippy::panic)]

mod world;

use super::{loss::Loss, run::Run, steps::Outcome};
use crate::{
    commands::{readiness::is_ready, restore::Restore},
    error::Error,
    status::status_report,
};
use clap::Parser;
use cretoai_crds::replacement::{ANNOTATION, Replacement};
use futures::FutureExt;
use serde_json::json;
use world::{State, TIME, World, merge};

/// Runs the command, with `--lost` for each of `lost`.
fn run(world: &World, lost: &[String]) -> Result<Outcome, Error> {
    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        restore: Restore,
    }
    let mut args = Command::parse_from(["restore", "--lost-quorum", "--timeout=5m"]).restore;
    args.lost = lost.to_vec();
    world.state().named_lost.extend_from_slice(lost);

    let uid = Some("u".into());
    let flags = String::new();
    let run = Run { environment: world, args: &args, name: "prod", uid, flags };
    let outcome = Box::pin(run.recover()).now_or_never().unwrap();
    world.state().calls_left = None;
    outcome
}

fn pods(ordinals: impl IntoIterator<Item = usize>) -> Vec<String> {
    ordinals.into_iter().map(|ordinal| format!("prod-{ordinal}")).collect()
}

fn chain_id(world: &World) -> Option<String> {
    world.state().chain.as_ref().map(|chain| chain.id.clone())
}

fn set_reachable(state: &mut State, ordinals: impl IntoIterator<Item = usize>, is_reachable: bool) {
    for ordinal in ordinals {
        state.disks[ordinal].iter_mut().for_each(|disk| disk.is_reachable = is_reachable);
    }
    state.reconcile();
}

fn lose_all_volumes(state: &mut State) {
    state.disks.fill(None);
    state.reconcile();
}

/// Returns true if the ledger serves clients, and nothing of a recovery is left on the
/// CretoCluster.
fn works(world: &World) -> bool {
    let cluster = world.state().cluster();
    cluster.status.as_ref().is_some_and(is_ready) && Replacement::of(&cluster).is_none()
}

/// Does what `kubectl creto status` and the command's errors say, until the ledger works. Returns
/// the outcome of the last run.
fn follow_advice(world: &World) -> Option<Outcome> {
    let mut lost = Vec::new();
    let mut outcome = None;
    let mut errors = Vec::new();
    for _ in 0..6 {
        world.state().reconcile();
        if works(world) {
            return outcome;
        }

        let steps = status_report(&world.state().snapshot()).next;
        let advises = |flag| {
            steps.iter().flat_map(|step| &step.command).any(|command| command.contains(flag))
        };
        if advises("--lost-quorum") {
            match run(world, &lost) {
                Ok(done) => outcome = Some(done),
                Err(Error::UnreadVolumes { pods, .. }) => lost.extend(pods),
                Err(error) => {
                    errors.push(error.to_string());
                    world.state().is_bucket_away = false;
                }
            }
        } else {
            assert!(advises("--recovery-file"), "a dead end: {steps:?}\n{:?}", world.state());
            let newest = world.state().bucket.keys().last().cloned();
            world.state().start_chain(newest);
        }
    }
    panic!("the advice leads nowhere: {errors:?}\n{:?}", world.state());
}

/// The generator SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }

    fn is_one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

/// Takes the quorum away. Returns the pods that cannot be reached.
fn lose_quorum(state: &mut State, random: &mut Random) -> Vec<String> {
    state.write(random.below(3) * 7);
    if random.is_one_in(2) {
        // A chain without a record of its own has no backup.
        drop(state.back_up());
    }
    state.write(random.below(3) * 5);

    let survivors = usize::try_from(random.below(state.quorum as u64)).unwrap();
    let mut unreachable = Vec::new();
    for ordinal in survivors..state.disks.len() {
        match &mut state.disks[ordinal] {
            Some(disk) if random.is_one_in(2) => {
                disk.is_reachable = false;
                unreachable.push(ordinal);
            }
            disk => *disk = None,
        }
    }
    state.reconcile();
    pods(unreachable)
}

/// Changes the cluster while the command is stopped. Returns true if it removed the annotation.
fn disturb(state: &mut State, random: &mut Random) -> bool {
    if random.is_one_in(2) {
        state.reconcile();
    }
    state.is_bucket_away = random.is_one_in(4);
    let removes_annotation = random.is_one_in(3);
    if removes_annotation {
        merge(&mut state.resource, &json!({ "metadata": { "annotations": { ANNOTATION: null } } }));
    }
    match random.below(5) {
        0 | 1 => set_reachable(state, 0..state.disks.len(), true),
        2 => lose_all_volumes(state),
        _ => {}
    }
    removes_annotation
}

#[test]
fn advice_leads_to_a_working_ledger_wherever_the_command_stops() {
    let mut kept = 0;
    let mut losses = 0;
    for seed in 0..600_u64 {
        println!("seed {seed}");
        let mut random = Random(seed);
        let (validators, quorum) =
            [(1, 1), (4, 3), (6, 4)][usize::try_from(random.below(3)).unwrap()];
        let world = World::new(validators, quorum);
        world.state().enforces_policies = random.is_one_in(2);

        // The second loss strikes the chain that the first recovery has restored. The longest run
        // makes fewer than 40 calls, so the first one is stopped at each of them 15 times.
        for calls in [seed % 40, random.below(40)] {
            let lost = lose_quorum(&mut world.state(), &mut random);
            let old = world.state().chain.clone().unwrap();
            world.state().deleted_claims = 0;
            world.state().questions = Vec::new();
            world.state().calls_left = Some(u32::try_from(calls).unwrap());

            let is_finished = run(&world, &lost).is_ok();
            let has_no_annotation = disturb(&mut world.state(), &mut random);
            let must_keep = {
                let mut state = world.state();
                state.reconcile();
                let keys = state.snapshot().node_statuses.into_values().flatten();
                let keys = keys.filter(|node| node.role == cretoai_control::api::Role::Validator);
                let is_intact = state.deleted_claims == 0 && keys.count() >= quorum;
                is_intact && state.chain.as_ref().is_some_and(|chain| chain.id == old.id)
            };
            let is_undisturbed =
                chain_id(&world).is_none_or(|id| id == old.id) && !has_no_annotation;
            let outcome = follow_advice(&world);

            let new = world.state().chain.clone().unwrap();
            assert!(!must_keep || new.id == old.id, "a chain with a quorum was replaced");
            kept += usize::from(must_keep);
            if new.id != old.id && new.start() < old.sequence {
                let first = new.start() + 1;
                let since = TIME.parse().ok();
                let loss = Loss { first, last: old.sequence, since };
                let is_named = |question: &String| question.contains(&loss.to_string());
                assert!(world.state().questions.iter().any(is_named), "{loss} was not confirmed");
                if is_undisturbed && !is_finished {
                    let Some(Outcome::Replaced { loss: repeated, .. }) = outcome else { panic!() };
                    assert_eq!(repeated, Some(format!("Chain {}: {loss}", old.id)));
                    losses += 1;
                }
            }

            world.state().is_bucket_away = false;
            world.state().named_lost = Vec::new();
            // The operator replaces the validators that are still missing.
            let mut state = world.state();
            for disk in state.disks.iter_mut().flatten() {
                disk.has_key = true;
                disk.is_reachable = true;
                disk.last = new.sequence;
            }
            merge(&mut state.resource, &json!({ "spec": { "bootstrap": null } }));
        }
    }
    assert!(kept > 20 && losses > 20, "{kept} chains were kept, and {losses} losses were named");
}

#[test]
fn restored_ledger_that_loses_all_volumes_recovers_with_and_without_a_backup_of_its_own() {
    let world = World::new(4, 3);
    for has_backup in [true, true, false] {
        world.state().write(5);
        if has_backup {
            world.state().back_up().unwrap();
        }
        lose_all_volumes(&mut world.state());

        let Ok(Outcome::Replaced { loss, .. }) = run(&world, &[]) else { panic!("{has_backup}") };

        assert_eq!(
            loss.map(|line| line.contains("Records 41 to 45 ")),
            (!has_backup).then_some(true)
        );
        let cluster = world.state().cluster();
        assert!(works(&world) && cluster.spec.bootstrap.is_none());
        assert_eq!(cluster.metadata.annotations.unwrap_or_default(), [].into());
    }
}

#[test]
fn last_line_repeats_the_loss_of_a_replacement_that_no_run_has_finished() {
    let world = World::new(4, 3);
    world.state().write(7);
    world.state().is_partitioned = true;
    lose_all_volumes(&mut world.state());

    // The new chain has no quorum, so the command ends by its timeout.
    run(&world, &[]).unwrap_err();

    world.state().write(2);
    world.state().is_partitioned = false;
    lose_all_volumes(&mut world.state());

    let Ok(Outcome::Replaced { loss: Some(line), .. }) = run(&world, &[]) else { panic!() };

    assert!(line.contains("Records 31 to 37 ") && line.contains("Records 31 to 32 "), "{line}");
}

#[test]
fn tail_that_stays_in_the_bucket_is_confirmed_and_repeated() {
    let world = World::new(1, 1);
    world.state().withheld_from = Some(28);
    lose_all_volumes(&mut world.state());

    let Ok(Outcome::Replaced { loss: Some(line), .. }) = run(&world, &[]) else { panic!() };

    assert!(line.contains("Records 28 to 30 "), "{line}");
    assert!(world.state().questions.iter().any(|question| line.ends_with(question)));
}

#[test]
fn declined_loss_deletes_nothing() {
    let world = World::new(1, 1);
    world.state().write(37);
    lose_all_volumes(&mut world.state());
    world.state().declines = Some("31 to 67".into());

    assert!(matches!(run(&world, &[]), Err(Error::NotConfirmed)));
    assert_eq!(world.state().deleted_claims, 0);
}

#[test]
fn quorum_that_returns_during_the_backup_keeps_its_chain_although_the_fence_hides_it() {
    for is_bucket_away in [false, true] {
        let world = World::new(6, 4);
        let chain = chain_id(&world);
        set_reachable(&mut world.state(), 2..6, false);
        let mut state = world.state();
        state.enforces_policies = true;
        state.returns_during_backup = true;
        state.is_bucket_away = is_bucket_away;
        drop(state);

        assert!(matches!(run(&world, &pods(2..6)), Ok(Outcome::Kept { loss: None })));
        assert!(works(&world) && chain_id(&world) == chain);
    }
}

#[test]
fn validators_that_respond_and_never_decide_can_be_replaced_and_only_their_records_are_read() {
    let world = World::new(4, 3);
    world.state().write(1000);
    world.state().is_partitioned = true;
    world.state().reconcile();

    // The new chain is as partitioned as the old one, so the command ends by its timeout.
    run(&world, &[]).unwrap_err();

    assert_eq!(world.state().chain.as_ref().unwrap().start(), 1030);
    assert_eq!(world.state().proofs, [1011]);
}

#[test]
fn whole_quorum_is_named_as_lost_only_after_a_further_confirmation() {
    // With six validators, a quorum has five members or four, depending on the protocol.
    for (quorum, needs_confirmation) in [(5, false), (4, true)] {
        let world = World::new(6, quorum);
        set_reachable(&mut world.state(), 2..6, false);
        assert!(matches!(run(&world, &[]), Err(Error::UnreadVolumes { .. })));

        world.state().declines = Some("POWERED OFF".into());
        assert_eq!(
            matches!(run(&world, &pods(2..6)), Err(Error::NotConfirmed)),
            needs_confirmation
        );
        assert_eq!(world.state().deleted_claims == 0, needs_confirmation);
    }
}

#[test]
fn validator_whose_claim_was_deleted_counts_towards_that_quorum() {
    let world = World::new(6, 4);
    world.state().disks[2] = None;
    set_reachable(&mut world.state(), 3..6, false);
    world.state().declines = Some("POWERED OFF".into());

    assert!(matches!(run(&world, &pods(3..6)), Err(Error::NotConfirmed)));
}
