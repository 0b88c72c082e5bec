//! ML-DSA-87 keys (FIPS 204, computed by AWS-LC) and the file that holds one.
//!
//! The rule: a private key is made where it is used and never overwritten. [`SecretKey::create`]
//! refuses an existing file. A damaged file is an error, because reading it could silently give
//! another identity.

use crate::files;
use aws_lc_rs::{
    encoding::{AsRawBytes, PqdsaPrivateKeyRaw},
    rand,
    signature::{KeyPair, ML_DSA_87_SIGNING, PqdsaKeyPair},
};
use cretoai_mldsa::ExpandedKey;
use cretoai_types::{PublicKey, Signature, Signer, Verifier};
use std::{
    fmt,
    fs::{File, OpenOptions},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};
use zeroize::Zeroizing;

/// The first bytes of a key file. The 32-byte seed follows, then the 32-byte fingerprint of its
/// public key.
const FILE_TAG: &[u8; 16] = b"creto-mldsa87-v1";
const SEED: usize = 32;
const FINGERPRINT: usize = 32;
const FILE_SIZE: usize = FILE_TAG.len() + SEED + FINGERPRINT;
/// The random bytes in the name of a temporary file.
const SUFFIX: usize = 8;

/// Why a key could not be made, read or written.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// AWS-LC refused. A caller can correct nothing.
    #[error(
        "AWS-LC could not make an ML-DSA-87 key ({0}); check the CPU and the memory of this machine"
    )]
    Crypto(&'static str),
    /// The file or its folder cannot be read or written.
    #[error(
        "key file {path}: {action} failed: {source}; give the process read and write access to \
         the directory"
    )]
    File {
        /// The key file.
        path: PathBuf,
        /// The action that failed.
        action: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// The file exists already.
    #[error(
        "key file {0} exists already and is never overwritten; use it, or move it away if this is \
        to be another identity"
    )]
    Exists(PathBuf),
    /// The file is not a key file or was damaged.
    #[error(
        "key file {path} is damaged: {reason}; put the intact file back, or replace this \
        validator by a new one"
    )]
    Damaged {
        /// The key file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// Other users may read the file.
    #[error(
        "key file {path} has mode {mode:o}, so that others may read it; run `chmod 600 {path}`"
    )]
    Exposed {
        /// The key file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
}

/// An ML-DSA-87 private key. It is cheap to clone, and printing it shows only the fingerprint of
/// its public key.
#[derive(Clone)]
pub struct SecretKey(Arc<Inner>);

struct Inner {
    seed: Zeroizing<[u8; SEED]>,
    pair: PqdsaKeyPair,
    /// As FIPS 204 encodes it. It overwrites itself when it is dropped.
    secret: PqdsaPrivateKeyRaw<'static>,
    public: PublicKey,
}

impl SecretKey {
    /// Makes a new key from the system's randomness.
    ///
    /// # Errors
    /// [`KeyError::Crypto`].
    pub fn generate() -> Result<Self, KeyError> {
        let mut seed = Zeroizing::new([0; SEED]);
        rand::fill(seed.as_mut_slice()).map_err(|_| KeyError::Crypto("no randomness"))?;
        Self::from_seed(&seed)
    }

    /// The key that belongs to this seed (FIPS 204, ML-DSA.KeyGen_internal).
    ///
    /// # Errors
    /// [`KeyError::Crypto`].
    pub fn from_seed(seed: &[u8; SEED]) -> Result<Self, KeyError> {
        let pair = PqdsaKeyPair::from_seed(&ML_DSA_87_SIGNING, seed)
            .map_err(|_| KeyError::Crypto("seed refused"))?;
        let public = PublicKey::from_slice(pair.public_key().as_ref())
            .ok_or(KeyError::Crypto("public key of an unexpected size"))?;
        let secret = pair
            .private_key()
            .as_raw_bytes()
            .map_err(|_| KeyError::Crypto("private key not encoded"))?;
        Ok(Self(Arc::new(Inner { seed: Zeroizing::new(*seed), pair, secret, public })))
    }

    /// The seed of this key, which is the secret itself.
    #[must_use]
    pub fn seed(&self) -> &[u8; SEED] {
        &self.0.seed
    }

    /// The public key.
    #[must_use]
    pub fn public_key(&self) -> &PublicKey {
        &self.0.public
    }

    /// Signs `message` with an empty context (hedged: two signatures of one message differ).
    ///
    /// # Panics
    /// If AWS-LC cannot sign, which it does not do for a key that it made, short of exhausted
    /// memory. A validator that cannot sign has nothing better to do than to stop.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Signature {
        let secret = self.0.secret.as_ref().try_into().ok();
        match secret.and_then(|secret| expanded(&self.0.public, |key| key.sign(secret, message))) {
            Some(signature) => signature.into(),
            #[allow(clippy::panic)]
            None => panic!("AWS-LC could not sign with {self:?}"),
        }
    }

    /// Reads a key file that [`SecretKey::create`] wrote.
    ///
    /// # Errors
    /// [`KeyError::File`] (with `io::ErrorKind::NotFound` if there is none), [`KeyError::Exposed`]
    /// if its mode lets everybody read it, [`KeyError::Damaged`].
    pub fn load(path: impl AsRef<Path>) -> Result<Self, KeyError> {
        let path = path.as_ref();
        let failed =
            |action| move |source| KeyError::File { path: path.to_owned(), action, source };
        let damaged = |reason: String| KeyError::Damaged { path: path.to_owned(), reason };
        let file = File::open(path).map_err(failed("opening"))?;
        let mode = files::mode(&file.metadata().map_err(failed("reading its mode"))?);
        // A group may be allowed to read: Kubernetes sets that with fsGroup when it mounts the
        // volume.
        if mode & 0o007 != 0 {
            return Err(KeyError::Exposed { path: path.to_owned(), mode });
        }
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_SIZE + 1));
        file.take(FILE_SIZE as u64 + 1).read_to_end(&mut bytes).map_err(failed("reading"))?;
        if bytes.len() != FILE_SIZE {
            return Err(damaged(format!("it must have {FILE_SIZE} bytes and has {}", bytes.len())));
        }
        let (tag, rest) = bytes.split_at(FILE_TAG.len());
        let (seed, fingerprint) = rest.split_at(SEED);
        let seed: Zeroizing<[u8; SEED]> =
            Zeroizing::new(seed.try_into().map_err(|_| damaged("its seed is truncated".into()))?);
        if tag != FILE_TAG {
            return Err(damaged(format!(
                "it does not begin with {:?}",
                String::from_utf8_lossy(FILE_TAG)
            )));
        }
        let key = Self::from_seed(&seed)?;
        if fingerprint != key.public_key().fingerprint().0 {
            return Err(damaged(
                "its seed does not give the key whose fingerprint is stored next to it".into(),
            ));
        }
        Ok(key)
    }

    /// Makes a new key and writes it to `path`, mode 0600, durably: a temporary file, fsync, link
    /// to its name, fsync of the folder. The folder is made if it is missing.
    ///
    /// # Errors
    /// [`KeyError::Exists`] if there is a file of that name, whatever it holds; [`KeyError::File`];
    /// [`KeyError::Crypto`].
    pub fn create(path: impl AsRef<Path>) -> Result<Self, KeyError> {
        let path = path.as_ref();
        let key = Self::generate()?;
        let failed =
            |action| move |source| KeyError::File { path: path.to_owned(), action, source };
        let folder = folder_of(path);
        make_folder(folder).map_err(failed("creating its directory"))?;
        if path.symlink_metadata().is_ok() {
            return Err(KeyError::Exists(path.to_owned()));
        }
        let mut suffix = [0; SUFFIX];
        rand::fill(&mut suffix).map_err(|_| KeyError::Crypto("no randomness"))?;
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{}", hex::encode(suffix)));
        let temporary = PathBuf::from(temporary);
        let written = (|| {
            let mut file =
                files::open_private(&temporary, OpenOptions::new().write(true).create_new(true))?;
            file.write_all(FILE_TAG)?;
            file.write_all(key.seed())?;
            file.write_all(&key.public_key().fingerprint().0)?;
            file.sync_all()?;
            // A link, unlike a rename, fails if the name has been taken in the meantime.
            std::fs::hard_link(&temporary, path)
        })();
        let removed = std::fs::remove_file(&temporary);
        written.map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => KeyError::Exists(path.to_owned()),
            _ => failed("writing")(source),
        })?;
        removed.map_err(failed("removing its temporary copy"))?;
        files::sync_directory(folder).map_err(failed("syncing its directory"))?;
        Ok(key)
    }

    /// Removes the temporary files that a crash within [`SecretKey::create`] left beside `path`.
    /// One of them may be a second name of the key, which would outlive it.
    ///
    /// # Errors
    /// [`KeyError::File`].
    pub fn remove_copies(path: impl AsRef<Path>) -> Result<(), KeyError> {
        let path = path.as_ref();
        let is_copy = |file: &Path| {
            let suffix = file.extension().and_then(|suffix| hex::decode(suffix.to_str()?).ok());
            file.file_stem() == path.file_name() && suffix.is_some_and(|it| it.len() == SUFFIX)
        };
        let remove = || -> io::Result<()> {
            for file in folder_of(path).read_dir()? {
                let file = file?.path();
                if is_copy(&file) {
                    std::fs::remove_file(file)?;
                }
            }
            Ok(())
        };
        match remove() {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                let action = "removing its temporary copies";
                Err(KeyError::File { path: path.to_owned(), action, source })
            }
            _ => Ok(()),
        }
    }

    /// PKCS#8 v1 of this key, for TLS.
    pub(crate) fn pkcs8(&self) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let document = self.0.pair.to_pkcs8v1().map_err(|_| KeyError::Crypto("PKCS#8 encoding"))?;
        Ok(Zeroizing::new(document.as_ref().to_vec()))
    }
}

impl Signer for SecretKey {
    fn public_key(&self) -> &PublicKey {
        SecretKey::public_key(self)
    }

    fn sign(&self, message: &[u8]) -> Signature {
        SecretKey::sign(self, message)
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey(of {})", self.0.public.fingerprint())
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes a folder and those that it lies in, durably: a loss of power must not take a folder whose
/// files were synced.
///
/// # Errors
/// The system's error.
pub fn make_folder(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path
        .ancestors()
        .take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists())
        .collect();
    std::fs::create_dir_all(path)?;
    for folder in missing {
        files::sync_directory(folder_of(folder))?;
    }
    Ok(())
}

/// Verifies ML-DSA-87 signatures (FIPS 204, empty context).
#[derive(Clone, Copy, Debug, Default)]
pub struct MlDsa87;

impl Verifier for MlDsa87 {
    fn verify(&self, key: &PublicKey, message: &[u8], signature: &Signature) -> bool {
        expanded(key, |key| key.verify(message, signature.as_bytes()))
    }
}

/// The number of expanded keys that the process keeps: 4 MB, and more than a chain has members and
/// admins. Whoever verifies for many chains expands their keys again and again.
const KEPT: usize = 64;

type Kept = Arc<OnceLock<ExpandedKey>>;

/// Uses the expanded form of a key.
fn expanded<T>(key: &PublicKey, work: impl FnOnce(&ExpandedKey) -> T) -> T {
    work(kept(key).get_or_init(|| ExpandedKey::new(key.as_bytes())))
}

/// The place of a key among those that were used last. The caller expands it there, so that nobody
/// who uses another key waits for that.
fn kept(key: &PublicKey) -> Kept {
    static KNOWN: Mutex<Vec<(PublicKey, Kept)>> = Mutex::new(Vec::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let found = known.iter().rposition(|(it, _)| it == key).map(|at| known.remove(at));
    let newest = found.unwrap_or_else(|| (key.clone(), Kept::default()));
    if known.len() == KEPT {
        known.remove(0);
    }
    let place = Arc::clone(&newest.1);
    known.push(newest);
    place
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn nobody_waits_while_another_key_is_expanded() {
        let [slow, other] = [1_u8, 2].map(|seed| SecretKey::from_seed(&[seed; 32]).unwrap());
        let expand = || {
            assert!(MlDsa87.verify(other.public_key(), b"message", &other.sign(b"message")));
            ExpandedKey::new(slow.public_key().as_bytes())
        };
        let place = kept(slow.public_key());
        assert!(place.get_or_init(expand).verify(b"message", slow.sign(b"message").as_bytes()));
    }

    #[test]
    fn more_keys_than_are_kept_verify_each_its_own_signature() {
        let keys: Vec<_> =
            (100..200_u8).map(|seed| SecretKey::from_seed(&[seed; 32]).unwrap()).collect();
        assert!(keys.len() > KEPT);
        let signatures: Vec<_> = keys.iter().map(|key| key.sign(b"message")).collect();
        // The second time, the first keys are no longer kept.
        for _ in 0..2 {
            let others = signatures.iter().cycle().skip(1);
            for ((key, own), other) in keys.iter().zip(&signatures).zip(others) {
                assert!(MlDsa87.verify(key.public_key(), b"message", own));
                assert!(!MlDsa87.verify(key.public_key(), b"message", other));
            }
        }
    }
}
