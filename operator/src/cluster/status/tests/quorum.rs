//! Tests what the status says about the quorum: whether enough validators participate, whether they
//! can finalize records, and which failure they would not survive.
//!
//! In the names of the tests, `w` is a weak quorum: enough nodes to include an honest one.

use super::*;
use cretoai_crds::MemberStatus;
use std::collections::BTreeMap;

#[test]
fn a_lost_quorum_names_the_missing_and_keeps_the_facts() {
    let mut world = World::alive(4);
    let before = world.resource.status.clone().unwrap();
    for ordinal in [1, 3] {
        world.pods.get_mut(&ordinal).unwrap().up = false;
    }

    let status = status(&world);

    let (condition_status, reason, message) = is(&status, condition::QUORUM);
    assert_eq!((condition_status, reason), ("False", "QuorumLost"));
    assert!(
        message.contains("prod-1") && message.contains("prod-3") && !message.contains("prod-0 ("),
        "{message}"
    );
    assert!(message.contains("2 of 4") && message.contains("3 are needed"), "{message}");
    assert_eq!(is(&status, condition::READY).0, "False");
    assert_eq!(status.summary.as_ref().unwrap().quorum, "no (needs 3)");
    assert_eq!(status.chain_id, before.chain_id);
    assert!(status.sequence >= before.sequence);
}

#[test]
fn a_quorum_of_lost_volumes_is_told_with_the_way_out_and_nobody_waits_for_it() {
    let mut world = World::alive(4);
    for ordinal in [1, 2] {
        world.disks.remove(&ordinal);
        world.pods.remove(&ordinal);
    }
    world.settle(10);
    let status = status_now(&world);

    let (condition_status, reason, message) = is(&status, condition::READY);
    assert_eq!((condition_status, reason), ("False", "QuorumLost"));
    assert!(message.contains("2 of 4 validators are participating"), "{message}");
    let summary = status.summary.as_ref().unwrap().status.as_str();
    for words in ["prod-1, prod-2", "restore the original volumes", "kubectl creto restore"] {
        assert!(summary.contains(words), "{words:?} is not in {summary:?}");
    }
    assert_eq!(is(&status, condition::STALLED).0, "True");
}

#[test]
fn nodes_that_we_cannot_reach_make_the_quorum_unknown_and_the_facts_stale() {
    let mut world = World::alive(4);
    let before = status(&world);
    world.resource.status = Some(before.clone());
    for pod in world.pods.values_mut() {
        pod.reachable = false;
    }

    let status = status_of(&world.view(), &[], at(600));

    let (condition_status, reason, message) = is(&status, condition::QUORUM);
    assert_eq!((condition_status, reason), ("Unknown", "NodesUnreachable"));
    assert!(message.contains("prod-0") && message.contains("prod-3"), "{message}");
    assert_eq!(is(&status, condition::READY).0, "Unknown");
    assert_eq!(
        (status.sequence, &status.agreed_at, &status.leader),
        (before.sequence, &before.agreed_at, &before.leader)
    );
}

#[test]
fn nodes_that_answer_but_are_not_connected_are_no_quorum() {
    let world = World::alive(4);
    let mut view = world.view();
    for report in view.reports.values_mut() {
        let Report::Status(status) = report else { panic!() };
        status.ready = false;
        status.waiting_for = "waiting for connections to 2 more validators".into();
    }

    let status = status_of(&view, &[], at(0));

    let (condition_status, reason, message) = is(&status, condition::QUORUM);
    assert_eq!((condition_status, reason), ("False", "NotConnected"));
    assert!(message.contains("waiting for connections"), "{message}");
}

#[test]
fn a_quorum_that_decides_nothing_is_told_once_payloads_wait_at_w_nodes() {
    let world = World::alive(4);
    let after = |nodes: usize, waiting_ms: u64| {
        let mut view = world.view();
        for report in view.reports.values_mut().take(nodes) {
            let Report::Status(status) = report else { panic!("{report:?}") };
            status.waiting_ms = waiting_ms;
        }
        status_of(&view, &[], at(0))
    };

    for (nodes, waiting_ms) in [(1, 150_000), (4, 59_999)] {
        assert_eq!(is(&after(nodes, waiting_ms), condition::READY).0, "True", "{nodes}");
    }

    let reported = after(2, 150_000);

    let (condition_status, reason, message) = is(&reported, condition::READY);
    assert_eq!((condition_status, reason), ("False", "ConsensusStalled"));
    assert!(message.contains("2 min") && message.contains("kubectl creto report"), "{message}");
    assert_eq!(is(&reported, condition::DEGRADED).1, "ConsensusStalled");
    assert_eq!(is(&reported, condition::QUORUM).0, "True");
}

#[test]
fn nodes_without_space_are_no_lost_quorum_and_are_told_with_the_fix() {
    let world = World::alive(4);
    let mut view = world.view();
    for (full, ready) in [(1, "True"), (2, "False"), (4, "False")] {
        for ordinal in 0..full {
            let Some(Report::Status(status)) = view.reports.get_mut(&ordinal) else { panic!() };
            status.ready = false;
            status.storage_low = true;
        }

        let status = status_of(&view, &[], at(0));
        assert_eq!(is(&status, condition::QUORUM).0, "True", "they vote");
        assert_eq!(is(&status, condition::READY).0, ready);
        let (condition_status, reason, message) = is(&status, condition::DEGRADED);
        assert_eq!((condition_status, reason), ("True", "StorageLow"));
        assert!(message.contains("disks of prod-0") && message.contains("spec.storage.size"));
        assert_eq!(message.contains("prod-0, prod-1"), full > 1);
        // A restored chain deletes nothing before it has one, and another one would lose records.
        assert!(message.contains("make a backup and then let nodes keep less"), "{message}");
        assert_eq!(status.summary.as_ref().unwrap().status, message);
    }

    // A person raised the size already.
    view.volumes.get_mut(&1).unwrap().awaiting_expansion = true;
    let status = status_of(&view, &[], at(0));
    let message = is(&status, condition::DEGRADED).2;
    assert!(message.contains("`kubectl describe pvc data-prod-1` says why"), "{message}");
    assert!(!message.contains("spec.storage.size"), "{message}");
}

#[test]
fn full_node_that_has_fallen_behind_counts_against_the_quorum_with_space() {
    let mut view = World::alive(4).view();
    for (ordinal, ready) in [(0, "True"), (1, "False")] {
        let Some(Report::Status(status)) = view.reports.get_mut(&ordinal) else { panic!() };
        status.ready = false;
        status.storage_low = ordinal == 1;
        view.storage.insert(ordinal, Default::default());
        let status = status_of(&view, &[], at(0));
        assert_eq!(is(&status, condition::READY).0, ready);
        assert_eq!(is(&status, condition::DEGRADED).1, "StorageLow");
    }
}

#[test]
fn a_pause_hides_no_lost_quorum() {
    let mut world = World::alive(4);
    world.resource.spec.paused = true;
    for ordinal in [1, 3] {
        world.pods.get_mut(&ordinal).unwrap().up = false;
    }

    let summary = status(&world).summary.unwrap().status;

    assert!(
        summary.contains("spec.paused is true") && summary.contains("2 of 4 validators"),
        "{summary}"
    );
}

#[test]
fn sizes_that_buy_less_than_people_think_say_so() {
    for (replicas, words) in [
        (1, "no fault tolerance"),
        (3, "takes 4 validators"),
        (5, "the same as with 4"),
        (6, "the same as with 4"),
    ] {
        let message = is(&status(&World::alive(replicas)), condition::QUORUM).2.to_string();
        assert!(message.contains(words), "{replicas}: {message}");
    }
    assert!(!is(&status(&World::alive(7)), condition::QUORUM).2.contains("tolera"));
}

#[test]
fn nodes_that_miss_one_look_do_not_make_the_quorum_unknown() {
    let mut world = World::alive(4);
    let before = status_of(&world.view(), &[], at(0));
    world.resource.status = Some(before);
    for pod in world.pods.values_mut() {
        pod.reachable = false;
    }

    let reported = status_of(&world.view(), &[], at(10));
    assert_eq!(is(&reported, condition::QUORUM).0, "True", "it took part a moment ago");
    let reported = status_of(&world.view(), &[], at(16));
    assert_eq!(is(&reported, condition::QUORUM).1, "NodesUnreachable");
}

#[test]
fn an_operator_that_hears_no_node_keeps_what_it_knew_of_a_chain_that_has_grown() {
    let mut world = World::alive(4);
    world.resource.spec.replicas = 7;
    world.settle(200);
    world.remember();
    let before = world.resource.status.clone().unwrap();
    // The operator was restarted, and knows the genesis alone. Two of seven are away, and five decide.
    for (ordinal, pod) in &mut world.pods {
        pod.up = *ordinal > 1;
        pod.reachable = false;
    }

    let reported = status_of(&world.view(), &[], world.now() + std::time::Duration::from_secs(600));
    assert_eq!(is(&reported, condition::QUORUM).1, "NodesUnreachable", "and not that it is lost");
    assert_eq!(is(&reported, condition::PROGRESSING).1, "Settled", "nobody is to join");
    assert_eq!((reported.replicas, reported.summary.unwrap().nodes.as_str()), (Some(7), "0/7"));

    let keys = |members: &[MemberStatus]| -> BTreeMap<_, _> {
        let key = |member: &MemberStatus| {
            (
                member.name.clone(),
                (member.node_id, member.key_fingerprint.clone(), member.key_since.clone()),
            )
        };
        members.iter().map(key).collect()
    };
    assert_eq!(keys(&reported.members), keys(&before.members));

    world.pods.values_mut().for_each(|pod| pod.up = false);
    let reported = status_of(&world.view(), &[], world.now() + std::time::Duration::from_secs(600));
    assert_eq!(is(&reported, condition::QUORUM).1, "QuorumLost", "no pod runs");
}

#[test]
fn a_host_whose_loss_takes_the_quorum_is_named() {
    let world = World::alive(4);
    assert_eq!(is(&status_now(&world), condition::FAILURE_DOMAINS).0, "True");
    let mut view = world.view();
    view.pods.get_mut(&1).unwrap().host = Some("host-0".into());
    let reported = status_of(&view, &[], at(0));

    let (condition_status, reason, message) = is(&reported, condition::FAILURE_DOMAINS);
    assert_eq!((condition_status, reason), ("False", "HostsShared"));
    assert!(message.contains("prod-0, prod-1 on host host-0"), "{message}");
}

#[test]
fn chain_time_ahead_of_w_clocks_degrades_the_cluster() {
    let world = World::alive(4);
    for (nodes, is_ahead) in [(1, false), (2, true)] {
        let mut view = world.view();
        for report in view.reports.values_mut().take(nodes) {
            let Report::Status(status) = report else { panic!("{report:?}") };
            status.clock_ms = Some(world.now_ms);
            status.time_ms = world.now_ms + 3_600_000;
        }

        let status = status_of(&view, &[], at(0));
        assert_eq!(is(&status, condition::DEGRADED).1 == "ChainTimeAhead", is_ahead);
    }
}
