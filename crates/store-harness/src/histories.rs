//! Traffic and chains that many tests start from.

use crate::cluster::{Cluster, WALL, admin, genesis, key_of, payload, put_genesis};
use cretoai_entry::Metadata;
use cretoai_store::{Sealing, Storage};
use cretoai_types::{Change, Genesis, Hash, Parameters, Payload, SignedGenesis, Topic};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::time::Duration;

pub fn topic() -> Topic {
    Topic::new("orders").unwrap()
}

/// A payload that is valid until so many seconds after the beginning.
pub fn until(seconds: u64, n: u32) -> Payload {
    let payload = payload(n, 200);
    let valid_until_ms = payload.valid_until_ms + (seconds - 40) * 1_000;
    Payload { valid_until_ms, topic: Some(topic()), ..payload }
}

/// An event as the intake stores it.
pub fn entry(n: u32) -> Payload {
    let metadata = Metadata {
        id: format!("00ff-{n}"),
        content_type: "application/json".into(),
        subject: Some(format!("order {n}")),
        ..Metadata::default()
    };
    let data = metadata.inline(format!(r#"{{"paid":"order {n}"}}"#).as_bytes()).unwrap();
    Payload { data, ..until(40, n) }
}

pub fn newest(n: u32) -> Payload {
    until(150, 10_000 + n)
}

/// The same on top of the chain that a cluster has.
pub fn grown(mut cluster: Cluster, first: u32, more: u32) -> Cluster {
    let signed = SignedGenesis::sign(cluster.genesis.clone(), &[&admin()]);
    for (validator, seed) in cluster.validators.iter().zip(1_u8..) {
        validator.storage.signer().put_genesis(&signed, key_of(&[seed; 32]).fingerprint()).unwrap();
    }
    cluster.validators[3].down = true;
    decide(&mut cluster, (0..first).map(|n| until(40, n)));
    cluster.at += Duration::from_secs(35);
    decide(&mut cluster, (first..first + more).map(|n| until(80, n)));
    cluster.at += Duration::from_secs(70);
    decide(&mut cluster, (0..80).map(newest));
    cluster
}

/// One sequence for each payload.
pub fn decide(cluster: &mut Cluster, payloads: impl Iterator<Item = Payload>) {
    for (i, payload) in payloads.enumerate() {
        let before = cluster.validators[0].engine.executed();
        cluster.submit(i % 3, &payload);
        cluster.run_until("a decision", |c| c.all_at_least(before.next()));
    }
}

/// Seals each checkpoint interval into a segment of its own, and merges none.
pub const EACH_INTERVAL: Sealing = Sealing { records: 1, age_ms: 0, segment_bytes: 1, reserve: 0 };

pub const SEEDS: [[u8; 32]; 4] = [[1; 32], [2; 32], [3; 32], [4; 32]];

/// A genesis with a checkpoint after every four records.
pub fn short_intervals(genesis: Genesis, protocol: u32) -> Genesis {
    let parameters = Parameters { checkpoint_interval: 4, window: 64, ..Parameters::default() };
    Genesis { parameters, protocol, ..genesis }
}

pub fn cluster(genesis: &Genesis) -> Cluster {
    Cluster::on(genesis.clone(), SEEDS.to_vec(), |storage| put_genesis(storage, genesis))
}

/// Decides payloads of all sizes, some with a topic, and waits for a checkpoint of them.
pub fn grow(cluster: &mut Cluster, numbers: std::ops::Range<u32>) {
    for n in numbers {
        let before = cluster.validators[0].engine.executed();
        let mut data = vec![0; [20, 300, 300, 9_000, 100_000][n as usize % 5]];
        StdRng::seed_from_u64(n.into()).fill(data.as_mut_slice());
        let topic = (n % 3 == 0).then(|| Topic::new("orders").unwrap());
        cluster.submit(n as usize % 4, &Payload { data, topic, ..payload(n, 0) });
        // Some records have several vertices that span blocks, and a duplicate.
        for lane in (0..4).filter(|_| n % 10 == 9) {
            cluster.submit(lane, &payload(n * 4 + lane as u32 / 2 * 2, 120_000));
        }
        cluster.run_until("a decision", |cluster| cluster.all_at_least(before.next()));
    }
    settle(cluster);
}

pub fn settle(cluster: &mut Cluster) {
    (0..50).for_each(|_| cluster.step());
    cluster.run_until("a checkpoint of all records", |cluster| {
        cluster.validators.iter().filter(|it| !it.down).all(|it| {
            let stable = it.storage.chain().stable().unwrap();
            stable.is_some_and(|stable| stable.state.sequence == it.engine.executed())
        })
    });
}

pub fn raise(cluster: &mut Cluster) {
    raise_to(cluster, 2);
}

pub fn raise_to(cluster: &mut Cluster, protocol: u32) {
    let next = cluster.validators[0].engine.epoch().next();
    cluster.order(Change::Upgrade { protocol });
    cluster.run_until("the new protocol", |cluster| {
        cluster.validators.iter().all(|validator| validator.engine.epoch() == next)
    });
}

/// A chain of protocol 2 with at least 24 records.
pub fn raised_chain() -> Cluster {
    let mut cluster = cluster(&short_intervals(genesis(&SEEDS, WALL), 2));
    grow(&mut cluster, 0..24);
    cluster
}

pub fn seal_all(storage: &Storage, sealing: &Sealing) {
    while storage.sealer().seal(sealing).unwrap() {}
}

/// A cluster that decided this many payloads. Its last node is stopped, with all its data in
/// tables.
pub fn decided(payloads: u32) -> (Cluster, Vec<Hash>) {
    decided_of(payloads, 3_000)
}

/// The same with payloads of so many bytes.
pub fn decided_of(payloads: u32, bytes: usize) -> (Cluster, Vec<Hash>) {
    let mut cluster = Cluster::new(4);
    for i in 0..payloads {
        cluster.submit(i as usize % 4, &payload(i, bytes));
        for _ in 0..6 {
            cluster.step();
        }
    }
    let chain_id = cluster.genesis.chain_id();
    let ids: Vec<Hash> = (0..payloads).map(|i| payload(i, bytes).id(chain_id)).collect();
    cluster.run_until("everything is decided everywhere", |c| {
        c.validators.iter().all(|v| ids.iter().all(|id| v.storage.location(id).unwrap().is_some()))
    });
    cluster.restart(3);
    (cluster, ids)
}
