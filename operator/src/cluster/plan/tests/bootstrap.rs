//! Tests the plans that bootstrap a chain, and those of a CretoCluster that is recreated for it.
//!
//! The genesis, the chain's first document, may be created only once every node is attested, which
//! means that it has proved its pod and its key.

use super::*;
use crate::cluster::view::Report;

#[test]
fn a_cluster_is_born_step_by_step() {
    let mut world = World::new(json!({"replicas": 4}));
    assert_eq!(world.plan().steps, [Step::CreateAdminKey, Step::CreateControlKey]);
    world.take(&Step::CreateAdminKey);
    assert_eq!(world.plan().steps, [Step::CreateControlKey]);
    world.take(&Step::CreateControlKey);

    let plan = world.plan();
    assert_eq!(plan.steps.len(), 10, "all objects, and nothing else: {:?}", plan.steps);
    assert!(plan.steps.iter().all(|step| matches!(step, Step::Apply { drift: None, .. })));

    world.settle(60);
    assert_eq!((world.bootstraps, world.participating()), (1, 4));
    assert_eq!(world.plan().steps, vec![], "settled");
    assert_eq!(world.plan().assessment.stage, Stage::Bootstrapped);
}

#[test]
fn no_genesis_without_every_attestation_in_this_pass() {
    let mut world = World::new(json!({"replicas": 4}));
    for _ in 0..30 {
        world.tick();
        for step in world.plan().steps {
            if !matches!(step, Step::CreateGenesis(_)) {
                world.take(&step);
            }
        }
    }
    assert!(world.plan().steps.iter().any(|step| matches!(step, Step::CreateGenesis(_))));

    let creates_genesis = |view: &ClusterView| {
        plan(view, &settings(), 1).steps.iter().any(|step| matches!(step, Step::CreateGenesis(_)))
    };
    let complete = world.view();

    let mut view = complete.clone();
    view.reports.remove(&2);
    assert!(!creates_genesis(&view), "one is missing");
    let Stage::Bootstrapping(waits) = plan(&view, &settings(), 1).assessment.stage else {
        panic!()
    };
    assert!(waits.contains("3 of 4") && waits.contains("prod-2"), "{waits}");

    let mut view = complete.clone();
    view.reports.insert(2, Report::Refused("its token is of another pod".into()));
    assert!(!creates_genesis(&view), "one is refused");

    let mut view = complete.clone();
    view.pods.get_mut(&2).unwrap().terminating = true;
    assert!(!creates_genesis(&view), "one is leaving");

    let mut view = complete.clone();
    view.pods.get_mut(&2).unwrap().revision = Some("older".into());
    assert!(!creates_genesis(&view), "one is of an older template");

    let mut view = complete.clone();
    view.volumes.remove(&2);
    assert!(!creates_genesis(&view), "one has no volume");

    let mut view = complete.clone();
    if let Some(Report::Attested(attested)) = view.reports.get_mut(&2) {
        attested.chain_id = Some("ab".into());
    }
    let refused = plan(&view, &settings(), 1);
    assert!(refused.steps.is_empty());
    assert!(matches!(
        refused.assessment.stage,
        Stage::Refused(TerminalError { reason: TerminalReason::VolumesHoldChain, .. })
    ));

    let mut view = complete;
    view.cluster.spec.paused = true;
    assert!(plan(&view, &settings(), 1).steps.is_empty(), "paused");
}

#[test]
fn replicas_may_change_before_birth() {
    let mut world = World::new(json!({"replicas": 7}));
    for _ in 0..3 {
        for step in world.plan().steps {
            world.take(&step);
        }
        world.tick();
    }

    world.resource.spec.replicas = 4;
    world.settle(60);

    assert_eq!(world.genesis.as_ref().unwrap().0.genesis.members.len(), 4);
    assert_eq!(world.participating(), 4);
}

#[test]
fn objects_of_an_earlier_cluster_are_waited_for() {
    let mut world = World::alive(4);
    let objects = world.live.clone();
    world.recreate();
    world.live = objects;

    let plan = world.plan();

    assert!(plan.steps.is_empty());
    assert!(matches!(plan.assessment.stage, Stage::Terminating(_)), "{:?}", plan.assessment.stage);
}

#[test]
fn a_node_without_the_genesis_is_replaced_or_given_it_never_both_at_once() {
    let mut world = World::new(json!({"replicas": 4}));
    while world.genesis.is_none() {
        for step in world.plan().steps {
            world.take(&step);
        }
        world.tick();
    }
    // Retained parts lose their owner before any node gets the genesis.
    for step in world.plan().steps {
        assert!(!matches!(step, Step::PushGenesis { .. }), "{step}");
        world.take(&step);
    }

    // Two have the genesis and the third is about to get it, which makes a quorum: the fourth is
    // down.
    world.pods.get_mut(&0).unwrap().up = false;
    change_template(&mut world, "1");
    for step in world.plan().steps {
        match &step {
            Step::PushGenesis { to, .. } if to.pod == "prod-3" => {}
            step => world.take(step),
        }
    }

    assert_eq!(world.voters(), vec![1, 2]);
    let plan = world.plan();
    assert_eq!(replaced(&plan), vec![3], "it takes no part yet");
    assert!(
        !plan.steps.iter().any(|step| matches!(step, Step::PushGenesis { .. })),
        "{:?}",
        plan.steps
    );
}

#[test]
fn a_recreated_cluster_goes_on_with_the_same_chain() {
    let mut world = World::alive(4);
    let chain = world.genesis.as_ref().unwrap().0.genesis.chain_id();
    let sequence = world.disks[&0].sequence;

    world.recreate();
    world.settle(60);

    assert_eq!((world.bootstraps, world.participating()), (1, 4));
    assert_eq!(world.genesis.as_ref().unwrap().0.genesis.chain_id(), chain);
    assert!(world.disks[&0].sequence > sequence);
}
