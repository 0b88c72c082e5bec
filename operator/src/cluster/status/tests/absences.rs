//! Tests QuorumAvailable over many reconciles, while validators are absent in different ways.
//!
//! The condition must never be False while a quorum (`q` validators) votes, and must be False once
//! a weak quorum (`w`, enough to include an honest one) reports the loss.

use super::*;
use cretoai_test_support::seeds;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// How a validator is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    /// Its container does not run.
    Down,
    /// It is cut off from the operator and its peers, and the kubelet calls it unready.
    Silent,
    /// Its host has lost power, so its pod still counts as ready.
    PoweredOff,
    /// It is cut off from its peers alone.
    Isolated,
    /// It has lost its records.
    Empty,
    /// It votes, and is cut off from the operator alone.
    Unreachable,
}

use Absence::{Down, Empty, Isolated, PoweredOff, Silent, Unreachable};

/// Reconciles `healthy` with these absences, 2 s after the status `before`.
fn reconcile(
    healthy: &World,
    absences: &[Option<Absence>],
    before: &CretoClusterStatus,
    round: i64,
) -> CretoClusterStatus {
    let mut world = healthy.clone();
    world.resource.status = Some(before.clone());
    for (ordinal, absence) in absences.iter().enumerate() {
        let pod = world.pods.get_mut(&ordinal).unwrap();
        match absence {
            Some(Down) => pod.up = false,
            Some(Silent | PoweredOff) => {
                pod.isolated = true;
                pod.reachable = false;
            }
            Some(Isolated) => pod.isolated = true,
            Some(Empty) => world.disks.get_mut(&ordinal).unwrap().chain = None,
            Some(Unreachable) => pod.reachable = false,
            None => {}
        }
    }

    let mut view = world.view();
    for (pod, absence) in view.pods.values_mut().zip(absences) {
        pod.ready |= *absence == Some(PoweredOff);
    }
    status_of(&view, &[], at(2 * round))
}

/// Asserts that the columns of `kubectl get` agree with each other and with Ready.
fn check_columns(status: &CretoClusterStatus) {
    let summary = status.summary.as_ref().unwrap();
    let quorum = status.quorum.as_ref().unwrap();
    let nodes: i32 = summary.nodes.split('/').next().unwrap().parse().unwrap();
    let has_quorum = summary.quorum.starts_with("yes");

    assert_eq!(has_quorum, nodes >= quorum.required, "{summary:?}");
    assert_eq!(has_quorum, is(status, condition::READY).0 == "True", "{summary:?}");
    assert!(has_quorum || summary.tolerates == "0 faulty", "{summary:?}");
}

fn has_loss_event(before: &CretoClusterStatus, after: &CretoClusterStatus) -> bool {
    transitions("uid-1", before, after, None).iter().any(|notice| notice.reason == "QuorumLost")
}

#[test]
fn quorum_follows_the_nodes_under_any_mix_of_absences_explored() {
    let worlds = [4, 5, 7].map(World::alive);
    for seed in seeds(12, 60) {
        let mut random = StdRng::seed_from_u64(seed);
        let healthy = &worlds[random.random_range(0..worlds.len())];
        let quorum = healthy.quorum();
        let mut status = status(healthy);
        let mut round = 0;

        for _ in 0..3 {
            let kinds = [Down, Silent, PoweredOff, Isolated, Empty, Unreachable];
            let absences = Vec::from_iter((0..quorum.n).map(|_| {
                random.random_bool(0.4).then(|| kinds[random.random_range(0..kinds.len())])
            }));
            let count = |kinds: &[Option<Absence>]| {
                absences.iter().filter(|absence| kinds.contains(absence)).count()
            };
            let has_quorum = count(&[None, Some(Unreachable)]) >= quorum.q;
            let is_reported = !has_quorum && count(&[None, Some(Isolated)]) >= quorum.w;
            let context = format!("seed {seed}: {absences:?}");

            for _ in 0..24 {
                round += 1;
                let next = reconcile(healthy, &absences, &status, round);
                check_columns(&next);
                let value = is(&next, condition::QUORUM).0;
                assert!(!has_quorum || value != "False", "{context}");
                if is_reported {
                    assert_eq!(
                        (value, is(&next, condition::READY).0),
                        ("False", "False"),
                        "{context}"
                    );
                    let (old_value, old_reason, _) = is(&status, condition::QUORUM);
                    let is_now_proven = old_reason == "NotConnected"
                        && is(&next, condition::QUORUM).1 == "QuorumLost";
                    let is_news = old_value != "False" || is_now_proven;
                    assert_eq!(has_loss_event(&status, &next), is_news, "{context}");
                }
                status = next;
            }

            let is_seen = count(&[None]) >= quorum.q;
            assert_eq!(is(&status, condition::QUORUM).0 == "True", is_seen, "{context}");
        }
    }
}

/// Returns the view in which no node is ready. `last_seen_ms` gives, for a node and a peer, the
/// time since their last contact, or `None` if they are not connected.
fn unready(world: &World, last_seen_ms: impl Fn(usize, usize) -> Option<u64>) -> ClusterView {
    let mut view = world.view();
    for (ordinal, report) in &mut view.reports {
        let Report::Status(status) = report else { continue };
        status.ready = false;
        for (other, peer) in status.peers.iter_mut().enumerate() {
            peer.last_seen_ms = last_seen_ms(*ordinal, other);
            peer.connected = peer.last_seen_ms.is_some();
        }
    }
    view
}

#[test]
fn even_partition_of_responding_validators_is_a_lost_quorum() {
    let world = World::alive(6);
    let view = unready(&world, |own, other| (own / 3 == other / 3).then_some(100));
    let status = status_of(&view, &[], world.now());

    check_columns(&status);
    assert!(has_loss_event(world.resource.status.as_ref().unwrap(), &status));
}

#[test]
fn slow_validator_beside_a_restarting_one_is_no_loss_until_it_times_out() {
    let mut world = World::alive(4);
    world.pods.get_mut(&3).unwrap().up = false;
    world.pods.get_mut(&2).unwrap().reachable = false;

    // In the last case it is connected, so the others are unready because it does not sign.
    for (silence_ms, expected) in [(3_000, "True"), (11_000, "False"), (100, "False")] {
        let view = unready(&world, |_, other| [100, 100, silence_ms].get(other).copied());
        let status = status_of(&view, &[], world.now());
        assert_eq!(is(&status, condition::QUORUM).0, expected, "{silence_ms}");
        check_columns(&status);
    }
}

#[test]
fn planned_changes_show_no_lost_quorum() {
    let mut world = World::alive(4);
    world.resource.spec.pod_template.labels.insert("change".into(), "1".into());
    world.tick();
    world.resource.spec.keys.rotation.requested_at = Some(Time(world.now()));
    world.resource.spec.replicas = 5;

    for _ in 0..200 {
        world.settle(1);
        world.remember();
        assert_eq!(is(world.resource.status.as_ref().unwrap(), condition::QUORUM).0, "True");
    }

    let status = status_now(&world);
    assert!(is_healthy_and_settled(&status) && status.epoch > Some(4), "{status:?}");
}
