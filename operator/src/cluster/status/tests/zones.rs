//! Tests the status of six validators in three zones under protocol version 4, whose quorum of four
//! survives the loss of a whole zone.

use super::*;
use crate::resources::Kind;
use cretoai_types::{Change, PROTOCOL_4};

/// Returns a running chain of six validators that has been upgraded to protocol 4.
fn six() -> World {
    let mut world = World::alive(6);
    world.execute(&Change::Upgrade { protocol: PROTOCOL_4 });
    world.settle(5);
    world.remember();
    world
}

/// Returns the value of QuorumAvailable once `world` has lasted beyond every grace period.
fn lasting_quorum(mut world: World) -> String {
    for round in 0..30 {
        world.resource.status = Some(status_of(&world.view(), &[], at(2 * round)));
    }
    is(world.resource.status.as_ref().unwrap(), condition::QUORUM).0.to_owned()
}

#[test]
fn column_shows_both_kinds_of_tolerance() {
    let mut world = six();
    for (ordinal, expected) in (0..).zip(["1 faulty or 2 down", "1 faulty", "0 faulty"]) {
        assert_eq!(status_now(&world).summary.unwrap().tolerates, expected);
        world.pods.get_mut(&ordinal).unwrap().up = false;
    }
}

#[test]
fn cluster_stays_ready_without_a_zone() {
    let mut world = six();
    (0..2).for_each(|ordinal| world.pods.get_mut(&ordinal).unwrap().up = false);

    let status = status_now(&world);
    let quorum = status.quorum.as_ref().unwrap();
    assert_eq!((quorum.required, quorum.participating, quorum.fault_tolerance), (4, 4, 1));
    assert_eq!(is(&status, condition::READY).0, "True");
    assert_eq!(lasting_quorum(world.clone()), "True");

    world.pods.get_mut(&2).unwrap().up = false;
    assert_eq!(lasting_quorum(world), "False");
}

#[test]
fn zone_that_is_cut_off_proves_no_lost_quorum_even_with_a_third_validator() {
    for (reporting, expected) in [(2, "Unknown"), (3, "Unknown"), (4, "False")] {
        let mut world = six();
        for (ordinal, pod) in &mut world.pods {
            pod.isolated = *ordinal < reporting;
            pod.reachable = *ordinal < reporting;
        }

        assert_eq!(lasting_quorum(world), expected, "{reporting} report a loss");
    }
}

#[test]
fn two_validators_may_share_a_zone_only_under_protocol_4() {
    let domains = |world: &World, zones: [&str; 6]| {
        let mut view = world.view();
        view.pods.values_mut().zip(zones).for_each(|(pod, zone)| pod.zone = Some(zone.into()));
        is(&status_of(&view, &[], world.now()), condition::FAILURE_DOMAINS).1.to_owned()
    };
    let even = ["a", "b", "c", "a", "b", "c"];

    assert_eq!(domains(&World::alive(6), even), "ZonesShared");
    assert_eq!(domains(&six(), even), "HostsSpread");
    assert_eq!(domains(&six(), ["a", "b", "c", "a", "b", "a"]), "ZonesShared");
}

#[test]
fn drains_take_one_of_six_validators_at_a_time() {
    let view = six().view();
    let mut objects = view.live.iter();
    let (_, budget) = objects.find(|(key, _)| key.kind == Kind::PodDisruptionBudget).unwrap();

    assert_eq!((view.quorum().q, &budget["spec"]["minAvailable"]), (4, &json!(5)));
}
