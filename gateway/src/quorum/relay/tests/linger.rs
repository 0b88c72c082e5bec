//! When the requests that linger leave, and with whom.

use super::{Honest, Kind, World};
use crate::quorum::relay::linger::Linger;
use std::time::Duration;

fn linger(world: &mut World, client: u8, count: usize) {
    let linger = Linger::aligned(world.now(), world.now_ms, Duration::from_secs(1));
    world.write_entries(client, 0, count, linger);
}

#[test]
fn requests_of_fifty_clients_leave_in_one_batch_each_period() {
    let mut world = World::new(0, &[Honest; 4]);
    for step in 0..145 {
        linger(&mut world, step % 50, 2);
        world.pass(20);
    }
    world.drain();
    assert!(world.is_all_final() && world.attempts == 3, "{} requests", world.attempts);
    assert!(world.traces.iter().all(|trace| trace.result.as_ref().unwrap().1 <= 1_050));
}

#[test]
fn lingering_requests_leave_early_with_a_write_a_full_batch_or_a_stop() {
    let causes: [fn(&mut World); 3] = [
        |world| assert!(world.write(1, Kind::Payloads, 1, 5_000).is_some()),
        |world| linger(world, 1, 700),
        |world| {
            world.scheduler.end_waits_at(world.now() + Duration::from_secs(3));
            world.poll();
        },
    ];
    for cause in causes {
        let mut world = World::new(0, &[Honest; 4]);
        linger(&mut world, 0, 2);
        world.pass(100);
        assert_eq!(world.attempts, 0);
        cause(&mut world);
        world.pass(50);
        assert!(world.is_all_final() && world.attempts == 1, "{} requests", world.attempts);
        world.drain();
    }
}

#[test]
fn lingering_requests_are_not_sent_into_an_outage() {
    let mut world = World::new(0, &[Honest; 4]);
    world.lose_quorum(true);
    world.pass(2_500);
    linger(&mut world, 0, 2);
    world.drain();
    assert_eq!((world.verdicts().as_str(), world.attempts), ("--", 0));
}
