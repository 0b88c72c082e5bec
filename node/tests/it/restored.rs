//! The volumes of a chain that continues another one.

use cretoai_control::keys::SecretKey;
use cretoai_store_harness::{Cluster, Validator, admin, archived, decide, until};
use cretoai_types::SignedGenesis;
use std::{cell::Cell, path::Path};

/// The volumes of four members of a restored chain. Only the last one has the records from before
/// the restore, as if the others had joined later. They have one payload more. Returns the keys and
/// the genesis.
pub(crate) fn joined_later(volume: &Path) -> (Vec<SecretKey>, SignedGenesis) {
    let home = |n: usize| volume.join(format!("node-{n}"));
    let keys: Vec<SecretKey> =
        (0..4).map(|n| SecretKey::create(home(n).join("keys/identity.key")).unwrap()).collect();
    let seeds: Vec<[u8; 32]> = keys.iter().map(|key| *key.seed()).collect();
    let (old, next) = (archived(20), Cell::new(0));
    let genesis = old.successor(&seeds);
    let signed = SignedGenesis::sign(genesis.clone(), &[&admin()]);
    let mut cluster = Cluster::on(genesis, seeds, |storage| {
        let n = next.replace(next.get() + 1);
        if n == 3 {
            old.restore(storage);
        }
        storage.signer().put_genesis(&signed, keys[n].public_key().fingerprint()).unwrap();
    });
    let is_covered = |validator: &Validator| {
        let stable = validator.storage.chain().stable().unwrap();
        stable.is_some_and(|stable| stable.state.sequence == validator.engine.executed())
    };
    decide(&mut cluster, (0..20).map(|n| until(40, n)));
    cluster.run_until("a checkpoint", |cluster| cluster.validators.iter().all(is_covered));
    cluster.validators[3].down = true;
    decide(&mut cluster, [until(40, 20)].into_iter());
    cluster.run_until("the next one", |cluster| cluster.validators[..3].iter().all(is_covered));
    let Cluster { validators, folder, .. } = cluster;
    drop(validators);
    for n in 0..keys.len() {
        std::fs::rename(folder.path().join(n.to_string()), home(n).join("db")).unwrap();
    }
    (keys, signed)
}
