//! A node's identity: an ML-DSA-87 key, and the chain in which the node has voted. The key is made
//! in the node's own volume and never leaves it.
//!
//! The rule: key and votes belong together. A key that has voted and finds no votes beside it might
//! contradict them. Such a node refuses to start and says what is missing. A key that can never
//! vote again is replaced by a fresh one, and its votes are erased.

use crate::storage::Storage;
use anyhow::{Context, bail};
use cretoai_control::keys::{KeyError, SecretKey};
use cretoai_types::Hash;
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// The private key, in the folder `crypto.key_path`.
pub(crate) const KEY_FILE: &str = "identity.key";
/// The key that is about to take the place of the other.
const NEXT_KEY_FILE: &str = "next.key";
const CHAIN_FILE: &str = "chain";

/// The key, and the folder that holds it.
#[derive(Clone)]
pub struct Identity {
    /// The node's key.
    pub key: SecretKey,
    folder: PathBuf,
}

impl Identity {
    /// Reads the key in `folder`, or makes one there on the first start. Removes what an earlier
    /// start left of making a key.
    ///
    /// # Errors
    /// When there is a key that cannot be read, or none can be written; when a chain was noted but
    /// the key is gone.
    pub fn open(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(KEY_FILE);
        SecretKey::remove_copies(&path)?;
        SecretKey::remove_copies(folder.join(NEXT_KEY_FILE))?;
        let key = match SecretKey::load(&path) {
            Ok(key) => key,
            Err(KeyError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                if let Some(chain) = read_chain(folder)? {
                    bail!(
                        "{} is missing, but {} says that this volume's key voted in chain {chain}; \
                         put the key back, or replace this validator",
                        path.display(),
                        folder.join(CHAIN_FILE).display()
                    );
                }
                let key = SecretKey::create(&path)?;
                let fingerprint = key.public_key().fingerprint();
                tracing::info!(
                    %fingerprint,
                    path = %path.display(),
                    "generated this node's identity"
                );
                key
            }
            Err(error) => return Err(error.into()),
        };
        Ok(Self { key, folder: folder.to_owned() })
    }

    /// Reads the key without ever making one.
    ///
    /// # Errors
    /// When there is none, or it cannot be read.
    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(KEY_FILE);
        let key = match SecretKey::load(&path) {
            Err(KeyError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                bail!(
                    "there is no identity in {} yet; the first `cretoai-node run` generates one",
                    folder.display()
                )
            }
            loaded => loaded?,
        };
        Ok(Self { key, folder: folder.to_owned() })
    }

    /// The key that replaces the present one when the chain no longer knows the present one. Makes
    /// it, if there is none yet.
    ///
    /// # Errors
    /// When the key cannot be read or written.
    pub fn next_key(&self) -> anyhow::Result<SecretKey> {
        Ok(self
            .load_next()?
            .map_or_else(|| SecretKey::create(self.folder.join(NEXT_KEY_FILE)), Ok)?)
    }

    fn load_next(&self) -> anyhow::Result<Option<SecretKey>> {
        match SecretKey::load(self.folder.join(NEXT_KEY_FILE)) {
            Err(KeyError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Ok(None)
            }
            loaded => Ok(Some(loaded?)),
        }
    }

    /// Replaces a key that can never vote again by a fresh one, in a store that keeps its records.
    /// The process may end at any moment: the store names its owner, and the next start continues
    /// from there.
    ///
    /// # Errors
    /// When a key or the store cannot be written.
    pub fn renew_if_spent(&mut self, storage: &Storage) -> anyhow::Result<()> {
        let Some(signed) = storage.chain().genesis()? else { return Ok(()) };
        let next = self.load_next()?;
        let is_owner =
            |key: &SecretKey| storage.signer().is_owned_by(key.public_key().fingerprint());
        let handed_over = next.as_ref().map(is_owner).transpose()?.unwrap_or_default();
        if !handed_over && !storage.signer().is_spent(&signed.genesis, self.key.public_key())? {
            return Ok(());
        }
        let next = next.map_or_else(|| self.next_key(), Ok)?;
        if !handed_over {
            storage.signer().hand_over(next.public_key().fingerprint())?;
        }
        // The old key is gone with this.
        fs::rename(self.folder.join(NEXT_KEY_FILE), self.folder.join(KEY_FILE))?;
        File::open(&self.folder)?.sync_all()?;
        tracing::warn!(
            old = %self.key.public_key().fingerprint(), new = %next.public_key().fingerprint(),
            "this node's key can never vote again; the node follows the chain with a new key \
             until it is added as a validator"
        );
        self.key = next;
        Ok(())
    }

    /// Checks, before the database in `db` is opened, that it exists if the key has voted.
    ///
    /// # Errors
    /// When the key has voted in a chain and there is no database, or its folder cannot be read.
    /// Then nothing was made.
    pub fn expect_database(&self, db: &Path) -> anyhow::Result<()> {
        let Some(noted) = read_chain(&self.folder)? else { return Ok(()) };
        let current = db.join("CURRENT");
        // A folder that cannot be read may hold the database.
        let exists = current.try_exists();
        if exists.with_context(|| format!("looking for the database's {}", current.display()))? {
            return Ok(());
        }
        bail!(
            "the key in {} voted in chain {noted}, and {} holds no database that remembers its \
             votes (the file CURRENT is missing); put the database back, or replace this \
             validator by one with a new key",
            self.folder.display(),
            db.display()
        )
    }

    /// Compares the chain noted beside the key with the one in the database, and notes the latter
    /// if nothing is noted yet. Called before the first vote.
    ///
    /// # Errors
    /// When the database is gone or holds another chain than the key has voted in.
    pub fn bind(&self, held: Option<Hash>) -> anyhow::Result<()> {
        let noted = read_chain(&self.folder)?;
        match (noted, held) {
            (None, Some(held)) => write_chain(&self.folder, held),
            (Some(noted), Some(held)) if noted == held => Ok(()),
            (None, None) => Ok(()),
            (Some(noted), None) => bail!(
                "the key in {} voted in chain {noted}, and the database that remembers its votes \
                 is empty; put the database back, or replace this validator by one with a new key",
                self.folder.display()
            ),
            (Some(noted), Some(held)) => bail!(
                "the key in {} voted in chain {noted}, but the database holds chain {held}; use \
                 the key and the database of one volume",
                self.folder.display()
            ),
        }
    }
}

fn read_chain(folder: &Path) -> anyhow::Result<Option<Hash>> {
    let path = folder.join(CHAIN_FILE);
    match fs::read_to_string(&path) {
        Ok(text) => {
            let chain =
                text.trim().parse().with_context(|| format!("{} is damaged", path.display()))?;
            Ok(Some(chain))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
    }
}

fn write_chain(folder: &Path, chain: Hash) -> anyhow::Result<()> {
    let path = folder.join(CHAIN_FILE);
    cretoai_control::files::replace(&path, format!("{chain}\n").as_bytes())
        .with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn the_first_start_makes_a_key_and_later_ones_keep_it() {
        let volume = tempfile::tempdir().unwrap();
        let folder = volume.path().join("keys");
        assert!(Identity::read(&folder).is_err());
        let first = Identity::open(&folder).unwrap();
        let again = Identity::open(&folder).unwrap();
        assert_eq!(first.key.public_key(), again.key.public_key());
        assert_eq!(Identity::read(&folder).unwrap().key.public_key(), first.key.public_key());
    }

    #[test]
    fn no_key_outlives_its_file_under_a_name_that_a_crash_left() {
        let volume = tempfile::tempdir().unwrap();
        let folder = volume.path();
        Identity::open(folder).unwrap().next_key().unwrap();
        for key in [KEY_FILE, NEXT_KEY_FILE] {
            let left = folder.join(format!("{key}.0123456789abcdef"));
            fs::hard_link(folder.join(key), left).unwrap();
        }
        fs::write(folder.join("identity.key.old"), "somebody's own copy").unwrap();
        Identity::open(folder).unwrap();
        let files = fs::read_dir(folder).unwrap();
        let mut names: Vec<_> =
            files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        assert_eq!(names, ["identity.key", "identity.key.old", "next.key"]);
    }

    #[test]
    fn key_and_votes_are_never_parted_unnoticed() {
        let volume = tempfile::tempdir().unwrap();
        let folder = volume.path().join("keys");
        let identity = Identity::open(&folder).unwrap();
        let (ours, other) = (Hash([1; 32]), Hash([2; 32]));
        identity.bind(None).unwrap();
        let db = volume.path().join("db");
        identity.expect_database(&db).unwrap();
        identity.bind(Some(ours)).unwrap();
        identity.bind(Some(ours)).unwrap();
        let emptied = identity.expect_database(&db).unwrap_err().to_string();
        assert!(emptied.contains("CURRENT") && emptied.contains("replace"), "{emptied}");
        assert!(!db.exists(), "nothing may be made");
        // This folder cannot be read, whoever runs the test.
        std::os::unix::fs::symlink(&db, &db).unwrap();
        let unreadable = format!("{:#}", identity.expect_database(&db).unwrap_err());
        assert!(unreadable.contains("looking for") && !unreadable.contains("replace"));
        let lost = identity.bind(None).unwrap_err().to_string();
        assert!(lost.contains(&ours.to_string()) && lost.contains("replace"), "{lost}");
        let mixed = identity.bind(Some(other)).unwrap_err().to_string();
        assert!(mixed.contains(&ours.to_string()) && mixed.contains(&other.to_string()), "{mixed}");
        fs::remove_file(folder.join(KEY_FILE)).unwrap();
        let Err(gone) = Identity::open(&folder) else { panic!("a second identity was made") };
        assert!(gone.to_string().contains("put the key back"), "{gone}");
        assert!(!folder.join(KEY_FILE).exists());
    }
}
