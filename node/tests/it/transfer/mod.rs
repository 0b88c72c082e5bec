//! Segment blocks between real nodes: archives, restores, the scrub and healing.

mod archive;
mod healing;

use crate::{
    cluster::{Addresses, try_http, until},
    http::now_ms,
};
use cretoai_control::keys::SecretKey;
use cretoai_node::storage::{Sealing, Storage};
use cretoai_store_harness::{Cluster, Validator, admin, decide, genesis, open, payload};
use cretoai_types::{Genesis, Hash, Payload, SignedGenesis};
use std::path::PathBuf;

const RECORDS: u64 = 150;

/// The volumes of four stopped validators, with one payload in each of [`RECORDS`] records.
struct Volumes {
    directory: tempfile::TempDir,
    keys: Vec<SecretKey>,
    genesis: Genesis,
    payloads: Vec<Payload>,
}

impl Volumes {
    fn new(protocol: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let home = |n: usize| directory.path().join(format!("node-{n}"));
        let key = |n| SecretKey::create(home(n).join("keys/identity.key")).unwrap();
        let keys: Vec<SecretKey> = (0..4).map(key).collect();
        let seeds: Vec<[u8; 32]> = keys.iter().map(|key| *key.seed()).collect();
        let began = now_ms() - 600_000;
        let genesis = Genesis { protocol, ..genesis(&seeds, began) };
        let signed = SignedGenesis::sign(genesis.clone(), &[&admin()]);
        let mut cluster = Cluster::on(genesis.clone(), seeds, |_| ());
        let payload = |n| Payload { valid_until_ms: began + 40_000, ..payload(n, 200) };
        let payloads: Vec<Payload> = (0..RECORDS as u32).map(payload).collect();
        decide(&mut cluster, payloads.iter().cloned());
        let is_certified = |validator: &Validator| {
            validator
                .storage
                .chain()
                .stable()
                .unwrap()
                .is_some_and(|it| it.state.sequence.0 == RECORDS)
        };
        cluster.run_until("a checkpoint", |cluster| cluster.validators.iter().all(is_certified));
        let Cluster { validators, folder, .. } = cluster;
        for (n, validator) in validators.into_iter().enumerate() {
            validator
                .storage
                .signer()
                .put_genesis(&signed, keys[n].public_key().fingerprint())
                .unwrap();
            drop(validator);
            std::fs::rename(folder.path().join(n.to_string()), home(n).join("db")).unwrap();
        }
        Self { directory, keys, genesis, payloads }
    }

    fn database(&self, n: usize) -> PathBuf {
        self.directory.path().join(format!("node-{n}/db"))
    }

    fn store(&self, n: usize) -> Storage {
        open(&self.database(n))
    }

    /// Seals all records of a validator, and returns the file of its oldest segment.
    fn seal(&self, n: usize) -> PathBuf {
        self.store(n).sealer().compact(&Sealing::default(), |_, _| {}).unwrap().unwrap();
        let files = std::fs::read_dir(self.database(n).join("segments")).unwrap();
        let paths = files.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|it| it == "segment")).min().unwrap()
    }

    /// The id of the payload in a record.
    fn id(&self, sequence: u64) -> Hash {
        self.payloads[sequence as usize - 1].id(self.genesis.chain_id())
    }

    /// Waits until a node serves the payload of a record.
    async fn until_served(&self, node: Addresses, sequence: u64) {
        self.until_read(node, sequence, false).await;
    }

    /// Waits for the payload of a record. A node without a quorum serves only a stale read.
    async fn until_read(&self, node: Addresses, sequence: u64, is_stale: bool) {
        let request = format!("GET /v1/payloads/{}?stale={is_stale}", self.id(sequence));
        let served = async || try_http(node.clients, &request, b"").await.filter(|it| it.0 == 200);
        assert_eq!(until("the payload", served).await.1, self.payloads[sequence as usize - 1].data);
    }
}
