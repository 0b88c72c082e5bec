//! A store finds the valid erasure orders, however their records reach it. The test submits them
//! as a Byzantine validator would, without the checks of the API.

use crate::backfill::step;
use cretoai_erasure::{Masks, Order, Reason, SignedOrder, TOPIC, Target, Verb};
use cretoai_store::{Backfill, Storage};
use cretoai_store_harness::{
    Cluster, EACH_INTERVAL, admin, archived_with, decide, open, put_genesis, seal_all, settle,
    topic, until,
};
use cretoai_types::{Change, Epoch, Genesis, Hash, Payload};
use std::sync::Arc;

fn masks(storage: &Storage, genesis: &Genesis) -> Arc<Masks> {
    storage
        .erasure()
        .masks(
            genesis,
            storage.chain().first().unwrap(),
            storage.chain().state(genesis).unwrap().sequence,
        )
        .unwrap()
}

fn current(cluster: &Cluster) -> Arc<Masks> {
    masks(&cluster.validators[0].storage, &cluster.genesis)
}

fn execute(cluster: &mut Cluster, order: &SignedOrder) {
    let key = [cluster.validators[0].engine.executed().0 as u8; 16];
    let payload = Payload { key, topic: TOPIC.parse().ok(), data: order.encode(), ..until(40, 0) };
    cluster.submit(0, &payload);
    let id = payload.id(cluster.genesis.chain_id());
    cluster.run_until("the order", |it| it.validators[0].storage.location(&id).unwrap().is_some());
}

#[test]
fn only_valid_orders_count_also_after_sealing_a_restart_a_restore_and_a_backfill() {
    let mut expected = Arc::default();
    let old = archived_with(|cluster| {
        decide(cluster, (0..2).map(|n| until(40, n)));
        let (own, now_ms) = (cluster.genesis.chain_id(), cluster.validators[0].engine.time_ms());
        let at = cluster.validators[0].storage.location(&until(40, 0).id(own)).unwrap().unwrap();
        let at = (at.sequence.0, at.index);
        let signed = |chain_id, verb, later_ms| {
            let targets = vec![Target::new(topic(), [at])];
            let order = Order { time_ms: now_ms + later_ms, verb, reason: Reason::Secret, targets };
            SignedOrder {
                chain_id,
                signatures: vec![(0, admin().sign(&order.message(chain_id)))],
                order,
            }
        };
        let is_hidden = |cluster: &Cluster| current(cluster).get("orders", at).is_some();
        let hide = signed(own, Verb::Hide, 0);
        execute(cluster, &hide);
        cluster.order(Change::Upgrade { protocol: 3 });
        cluster.run_until("protocol 3", |it| {
            it.validators.iter().all(|it| it.engine.epoch() == Epoch(1))
        });
        execute(cluster, &SignedOrder { signatures: Vec::new(), ..hide.clone() });
        execute(cluster, &signed(Hash::ZERO, Verb::Hide, 0));
        assert_eq!(current(cluster).orders(), []);

        execute(cluster, &hide);
        assert!(is_hidden(cluster));
        execute(cluster, &signed(own, Verb::Show, 1));
        let shown = current(cluster);
        execute(cluster, &hide);
        assert!(!is_hidden(cluster) && current(cluster) == shown, "a replay has an effect");
        execute(cluster, &signed(own, Verb::Hide, 2));
        assert!(is_hidden(cluster));

        expected = current(cluster);
        settle(cluster);
        seal_all(&cluster.validators[1].storage, &EACH_INTERVAL);
        for node in [0, 1] {
            cluster.restart(node);
            assert_eq!(masks(&cluster.validators[node].storage, &cluster.genesis), expected);
        }
    });
    let directory = tempfile::tempdir().unwrap();
    let genesis = Genesis { protocol: 2, ..old.successor(&[[1; 32]]) };
    let [restored, joined] = ["restored", "joined"].map(|name| open(&directory.path().join(name)));
    old.restore(&restored);
    put_genesis(&restored, &genesis);
    put_genesis(&joined, &genesis);
    assert_eq!(masks(&restored, &genesis), expected);
    let mut backfill = Backfill::resume(&joined, &genesis).unwrap().unwrap();
    while !backfill.is_done() {
        let first = joined.chain().first().unwrap().0;
        let held = expected.orders().iter().rfind(|order| order.sequence >= first);
        assert_eq!(masks(&joined, &genesis).orders().last(), held);
        step(&mut backfill, &restored, &joined);
    }
    assert_eq!(masks(&joined, &genesis), expected);
}
