//! The store as the control port uses it: it holds one chain or none, and never changes its chain.

use super::handle::{GenesisRefused, GenesisStore};
use crate::{
    backup::{export::Archive, import::Restore},
    metrics::Metrics,
    process::safety::written,
    storage::{Storage, StorageError},
    sync::lock,
};
use cretoai_types::{Hash, SignedGenesis};
use std::sync::{Arc, Mutex};

/// A node's store, before and after it has a genesis.
pub struct Store {
    storage: Arc<Storage>,
    archive: Archive,
    restore: Restore,
    genesis: Mutex<Option<SignedGenesis>>,
    /// Held while the genesis is written. Probes ask for the chain meanwhile, on threads that must
    /// not wait for the disk.
    writing: Mutex<()>,
    key: Hash,
}

impl Store {
    /// `key` is the fingerprint of the node's key, and `reserve` how many bytes must stay free.
    pub(super) fn new(
        storage: Storage,
        genesis: Option<SignedGenesis>,
        key: Hash,
        metrics: Arc<Metrics>,
        reserve: u64,
    ) -> Self {
        let storage = Arc::new(storage);
        let archive = Archive::new(Arc::clone(&storage), metrics, reserve);
        let restore = Restore::new(Arc::clone(&storage), reserve);
        let (genesis, writing) = (Mutex::new(genesis), Mutex::default());
        Self { storage, archive, restore, genesis, writing, key }
    }

    pub(super) fn storage(&self) -> Arc<Storage> {
        Arc::clone(&self.storage)
    }
}

impl Store {
    /// A volume with the records of another chain takes a genesis that continues exactly them.
    fn check_origin(&self, signed: &SignedGenesis) -> Result<(), GenesisRefused> {
        let storage = |error: StorageError| GenesisRefused::Storage(error.to_string());
        let Some((lineage, progress)) = self.storage.chain().restored().map_err(storage)? else {
            return Ok(());
        };
        let restored = (lineage.chain_id(), progress.sequence, progress.chain_hash);
        let origin = signed.genesis.origin.as_ref().map(|origin| {
            let state = &origin.checkpoint.state;
            (Some(origin.chain_id), state.sequence, state.chain_hash)
        });
        if origin == Some(restored) {
            return Ok(());
        }
        Err(GenesisRefused::OtherOrigin {
            restored: lineage.chain_id().unwrap_or_default(),
            sequence: progress.sequence,
        })
    }
}

impl GenesisStore for Store {
    fn chain_id(&self) -> Option<Hash> {
        self.genesis().map(|signed| signed.genesis.chain_id())
    }

    fn genesis(&self) -> Option<SignedGenesis> {
        lock(&self.genesis).clone()
    }

    fn archive(&self) -> Option<&Archive> {
        Some(&self.archive)
    }

    fn restore(&self) -> Option<&Restore> {
        Some(&self.restore)
    }

    fn accept_genesis(&self, genesis: SignedGenesis) -> Result<(), GenesisRefused> {
        let _writing = lock(&self.writing);
        let offered = genesis.genesis.chain_id();
        match self.chain_id() {
            Some(held) if held == offered => Ok(()),
            Some(held) => Err(GenesisRefused::OtherChain { held, offered }),
            None => {
                self.check_origin(&genesis)?;
                self.restore.close();
                // The restore may have written its last records after the first check.
                self.check_origin(&genesis)?;
                written(self.storage.signer().put_genesis(&genesis, self.key));
                *lock(&self.genesis) = Some(genesis);
                // A restore may have been opened during the write.
                self.restore.close();
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::storage::{Progress, StorageOptions};
    use cretoai_archive::Lineage;
    use cretoai_control::keys::SecretKey;
    use cretoai_types::{AdminPolicy, Genesis, Sequence};
    use std::{path::Path, sync::mpsc, thread, time::Duration};

    fn empty_store(folder: &Path) -> (Arc<Store>, SignedGenesis) {
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(Metrics::new().unwrap());
        let storage = Storage::open(folder, options, Arc::clone(&metrics)).unwrap();
        let store = Arc::new(Store::new(storage, None, Hash([1; 32]), metrics, 0));
        let admin = SecretKey::from_seed(&[9; 32]).unwrap();
        let admins = AdminPolicy::one(admin.public_key().clone());
        let genesis = Genesis::new("test", admins, vec![], 1_000);
        (store, SignedGenesis { genesis, signatures: vec![] })
    }

    #[test]
    fn probes_are_answered_while_the_disk_does_not_take_the_genesis() {
        let folder = tempfile::tempdir().unwrap();
        let (store, signed) = empty_store(folder.path());
        // The last write of a restore hangs, and the genesis waits for it.
        let hangs = store.restore.hang();
        let accepting = Arc::clone(&store);
        let accepted = thread::spawn(move || accepting.accept_genesis(signed));
        thread::sleep(Duration::from_millis(100));
        let (tell, told) = mpsc::channel();
        let asked = Arc::clone(&store);
        thread::spawn(move || tell.send(asked.chain_id()));
        assert_eq!(told.recv_timeout(Duration::from_secs(10)), Ok(None));
        drop(hangs);
        accepted.join().unwrap().unwrap();
        assert!(store.chain_id().is_some());
    }

    #[test]
    fn a_genesis_must_continue_even_the_last_records_of_a_restore() {
        let folder = tempfile::tempdir().unwrap();
        let (store, signed) = empty_store(folder.path());
        let hangs = store.restore.hang();
        let accepting = Arc::clone(&store);
        let accepted = thread::spawn(move || accepting.accept_genesis(signed));
        thread::sleep(Duration::from_millis(100));
        let (sequence, chain_hash) = (Sequence(5), Hash([5; 32]));
        let progress = Progress { sequence, chain_hash, payloads: 0, time_ms: 0 };
        store.storage.restore().begin_restore(&Lineage(vec![]), &progress).unwrap();
        drop(hangs);
        let refused = GenesisRefused::OtherOrigin { restored: Hash::default(), sequence };
        assert_eq!(accepted.join().unwrap(), Err(refused));
        assert_eq!(store.chain_id(), None);
    }
}
