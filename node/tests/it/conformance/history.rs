//! The seeded history of the conformance suite. It reaches every limit that ends a page.

use cretoai_control::keys::SecretKey;
use cretoai_entry::Metadata;
use cretoai_store_harness::{Cluster, admin, archive_of, raise, settle, short_intervals};
use cretoai_types::{EpochStep, Genesis, Payload, SignedGenesis};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{cell::Cell, path::Path, time::Duration};

/// A chain, and the chain that it was restored from.
pub(super) struct History {
    pub(super) ancestor: Genesis,
    pub(super) genesis: Genesis,
    pub(super) epochs: Vec<EpochStep>,
    /// The events of the topic `audit`, in any order.
    pub(super) events: Vec<Vec<u8>>,
}

struct Traffic {
    rng: StdRng,
    valid_until_ms: u64,
    events: Vec<Vec<u8>>,
}

impl Traffic {
    fn payload(&mut self, topic: &str, data: Vec<u8>) -> Payload {
        let (key, valid_until_ms) = (self.rng.random(), self.valid_until_ms);
        Payload { key, valid_until_ms, topic: topic.parse().ok(), data }
    }

    fn entries(&mut self, count: usize) -> Vec<Payload> {
        let entry = |_| {
            let (number, user) = (self.events.len(), self.rng.random_range(10..50));
            let event = format!(r#"{{"user":"u{user}","request":"r{number:05}"}}"#).into_bytes();
            let metadata = Metadata {
                sender: format!("host-{}", user % 3),
                content_type: "application/json".into(),
                subject: Some(format!("users/{user}")),
                ..Metadata::default()
            };
            let data = metadata.inline(&event).unwrap();
            self.events.push(event);
            self.payload("audit", data)
        };
        (0..count).map(entry).collect()
    }

    fn filler(&mut self, topic: &str, count: usize, size: usize) -> Vec<Payload> {
        (0..count).map(|_| self.payload(topic, vec![b'x'; size])).collect()
    }
}

/// Spreads payloads over all lanes, and runs the cluster until they are ordered.
fn order(cluster: &mut Cluster, payloads: &[Payload]) {
    let next = cluster.validators[0].engine.executed().next();
    for (number, payload) in payloads.iter().enumerate() {
        cluster.submit(number % cluster.validators.len(), payload);
    }
    let ids = Payload::ids(payloads, cluster.genesis.chain_id());
    cluster.run_until("a decision", |cluster| {
        let storage = &cluster.validators[0].storage;
        cluster.all_at_least(next) && ids.iter().all(|id| storage.location(id).unwrap().is_some())
    });
}

impl History {
    /// Writes the volume `node-0`. Its validator is one of three, so alone it adds no record.
    pub(super) fn write(directory: &Path) -> Self {
        let start_ms = (crate::http::now_ms() - 600_000) / 1_000 * 1_000;
        let (rng, valid_until_ms) = (StdRng::seed_from_u64(1), start_ms + 40_000);
        let mut traffic = Traffic { rng, valid_until_ms, events: Vec::new() };
        let old = archive_of(Cluster::beginning_at(start_ms, vec![[1; 32]]), |cluster| {
            (0..20).for_each(|_| order(cluster, &traffic.entries(2)));
            raise(cluster);
            (0..1_020).for_each(|_| order(cluster, &traffic.entries(1)));
        });

        let home = |number: usize| directory.join(format!("node-{number}"));
        let keys = [0, 1, 2].map(|n| SecretKey::create(home(n).join("keys/identity.key")).unwrap());
        let seeds: Vec<[u8; 32]> = keys.iter().map(|key| *key.seed()).collect();
        let (genesis, next) = (short_intervals(old.successor(&seeds), 1), Cell::new(0));
        let signed = SignedGenesis::sign(genesis.clone(), &[&admin()]);
        let mut cluster = Cluster::on(genesis.clone(), seeds, |storage| {
            old.restore(storage);
            let owner = keys[next.replace(next.get() + 1)].public_key().fingerprint();
            storage.signer().put_genesis(&signed, owner).unwrap();
        });
        order(&mut cluster, &traffic.entries(4));
        raise(&mut cluster);
        for _ in 0..5 {
            order(&mut cluster, &[traffic.entries(250), traffic.filler("", 650, 4)].concat());
        }
        for _ in 0..10 {
            let (shown, hidden) =
                (traffic.filler("blobs", 3, 99_000), traffic.filler("", 16, 99_000));
            order(&mut cluster, &[shown, hidden].concat());
        }
        let (metadata, event) = (Metadata::default(), "hay ".repeat(40_000) + "needle");
        let parts = metadata.parts(event.as_bytes()).map(|part| traffic.payload("files", part));
        let parts: Vec<Payload> = parts.collect();
        let entry = metadata.in_parts(event.as_bytes(), &Payload::ids(&parts, genesis.chain_id()));
        order(&mut cluster, &parts);
        order(&mut cluster, &[traffic.payload("files", entry)]);
        // Retention needs a checkpoint that is older than a validity window.
        for (pause, validity) in [(35, 80), (70, 150)] {
            cluster.at += Duration::from_secs(pause);
            traffic.valid_until_ms = genesis.created_ms + validity * 1_000;
            (0..8).for_each(|_| order(&mut cluster, &traffic.entries(1)));
        }
        let twice = traffic.entries(1).remove(0);
        let expired = Payload { valid_until_ms: 1, ..twice.clone() };
        order(&mut cluster, &[twice.clone(), twice, expired]);
        order(&mut cluster, &traffic.entries(1));
        settle(&mut cluster);

        let epochs =
            cluster.validators[0].storage.chain().lineage().unwrap().0.pop().unwrap().epochs;
        drop(cluster.validators);
        std::fs::rename(cluster.folder.path().join("0"), home(0).join("db")).unwrap();
        Self {
            ancestor: old.lineage.0[0].genesis.genesis.clone(),
            genesis,
            epochs,
            events: traffic.events,
        }
    }
}
