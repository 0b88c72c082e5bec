//! The key that encrypts backups before the bucket sees them.
//!
//! The rule: the key stays with the programs that make, verify and restore backups. An encrypted
//! object is AES-256-GCM under a random nonce, and bound to the hash of its content.
//! `docs/internals/decisions/backups.md` has the reasons.

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey},
    cipher::{AES_256, AES_CTR_IV_LEN, DecryptingKey, DecryptionContext, UnboundCipherKey},
};
use cretoai_control::archiver::backup_key_id;
use cretoai_types::Hash;
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// The environment variable, and in Kubernetes the key of the Secret, that holds the key.
pub const VARIABLE: &str = "CRETO_BACKUP_KEY";
/// The variable with earlier keys, which only decrypt. Commas or white space separate them.
pub const OLD_KEYS: &str = "CRETO_BACKUP_OLD_KEYS";
/// The variable that lets a program without a key continue an encrypted archive.
pub const ALLOW_PLAINTEXT: &str = "CRETO_BACKUP_ALLOW_PLAINTEXT";
/// The bytes that encryption adds: the tag and the nonce.
pub const ENCRYPTION_OVERHEAD: u64 = 16 + NONCE_LEN as u64;
/// The size of the nonce, with which encrypted data end.
pub const NONCE_BYTES: usize = NONCE_LEN;
/// A range of encrypted data can be decrypted if it starts at a multiple of this size.
pub const CIPHER_BLOCK: u64 = 16;

/// A key for backups.
#[derive(Clone, Debug)]
pub struct BackupKey {
    id: KeyId,
    /// The key in GCM mode, for whole objects.
    sealing: Arc<RandomizedNonceKey>,
    /// The key in counter mode, for ranges of objects.
    ranges: Arc<DecryptingKey>,
}

impl BackupKey {
    /// Reads a key: 64 hexadecimal digits.
    ///
    /// # Errors
    /// [`InvalidKey`] for any other text.
    pub fn read(text: &str) -> Result<Self, InvalidKey> {
        let invalid = || {
            let reason = "holds no key: a key is 64 hexadecimal digits, as `openssl rand -hex 32` \
                prints them";
            InvalidKey(format!("{VARIABLE} {reason}"))
        };
        let Hash(key) =
            text.trim_start_matches('\u{feff}').trim().parse().map_err(|_| invalid())?;

        let derived = blake3::derive_key("cretoai.io 2026 the objects of a backup", &key);
        let ranges = UnboundCipherKey::new(&AES_256, &derived).and_then(DecryptingKey::ctr);
        let ranges = Arc::new(ranges.map_err(|_| invalid())?);
        let sealing = RandomizedNonceKey::new(&AES_256_GCM, &derived).map_err(|_| invalid())?;

        let id = KeyId(backup_key_id(&key));
        Ok(Self { id, sealing: Arc::new(sealing), ranges })
    }

    /// Returns the key's ID.
    #[must_use]
    pub const fn id(&self) -> KeyId {
        self.id
    }

    /// Encrypts in place, and appends the tag and the nonce. `content` is the hash of the content
    /// that `data` was packed from, to which the result is bound.
    pub fn seal(&self, content: Hash, data: &mut Vec<u8>) -> Result<(), String> {
        let nonce = self.sealing.seal_in_place_append_tag(Aad::from(content.0), data);
        let nonce = nonce.map_err(|_| "it cannot be encrypted".to_owned())?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        data.extend_from_slice(nonce);
        Ok(())
    }

    /// Authenticates and decrypts in place what [`Self::seal`] has made for the same `content`.
    pub fn open<'a>(&self, content: Hash, sealed: &'a mut [u8]) -> Result<&'a [u8], String> {
        let altered = || "it was altered after it had been encrypted".to_owned();
        let (data, nonce) = sealed.split_last_chunk_mut::<NONCE_LEN>().ok_or_else(altered)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = self.sealing.open_in_place(nonce, Aad::from(content.0), data);
        opened.map(|data| &*data).map_err(|_| altered())
    }

    /// Decrypts in place the part of sealed data that starts at `offset`, which is a multiple of
    /// [`CIPHER_BLOCK`]. **This authenticates nothing:** the caller must compare the result with a
    /// hash that it trusts before it reads any of it.
    ///
    /// GCM encrypts in counter mode, and the first block of data has the counter 2 (NIST SP
    /// 800-38D, section 7.1).
    pub fn decrypt_unauthenticated(
        &self,
        nonce: [u8; NONCE_BYTES],
        offset: u64,
        data: &mut [u8],
    ) -> Option<()> {
        let counter = u32::try_from(2 + offset / CIPHER_BLOCK).ok()?;
        let mut iv = [0; AES_CTR_IV_LEN];
        iv[..NONCE_BYTES].copy_from_slice(&nonce);
        iv[NONCE_BYTES..].copy_from_slice(&counter.to_be_bytes());
        self.ranges.decrypt(data, DecryptionContext::Iv128(iv.into())).ok().map(drop)
    }

    /// Reads the value of [`OLD_KEYS`].
    pub(crate) fn read_old(text: &str) -> Result<Vec<Self>, InvalidKey> {
        let keys = text.split(',').flat_map(str::split_whitespace).zip(1..);
        let invalid = |position: usize| {
            InvalidKey(format!("key {position} of {OLD_KEYS} is not 64 hexadecimal digits"))
        };
        keys.map(|(key, position)| Self::read(key).map_err(|_| invalid(position))).collect()
    }
}

/// Identifies a key without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyId(u64);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<KeyId> for String {
    fn from(id: KeyId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for KeyId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        let id = u64::from_str_radix(&text, 16).ok().map(Self);
        let id = id.filter(|id| id.to_string() == text);
        id.ok_or("the id of a key is 16 hexadecimal digits")
    }
}

/// The error for a variable whose text is not a key. The message names the variable.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidKey(String);

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn only_the_key_opens_what_it_sealed_and_only_for_the_same_content() {
        let key = ["01"; 32].concat();
        let other = ["02"; 32].concat();
        // A Secret that was made from a file ends with a line feed.
        let key = BackupKey::read(&format!("{key}\n")).unwrap();
        let other = BackupKey::read(&other).unwrap();
        assert_ne!(key.id(), other.id());
        assert_eq!(KeyId::try_from(key.id().to_string()), Ok(key.id()));

        let content = Hash([3; 32]);
        let data = b"payloads".to_vec();
        let seal = || {
            let mut sealed = data.clone();
            key.seal(content, &mut sealed).unwrap();
            sealed
        };
        let sealed = seal();
        assert_eq!(sealed.len() as u64, data.len() as u64 + ENCRYPTION_OVERHEAD);
        assert_ne!(sealed, seal(), "two seals of the same data have two nonces");
        assert_eq!(key.open(content, &mut sealed.clone()).unwrap(), data);
        other.open(content, &mut sealed.clone()).unwrap_err();
        key.open(Hash([4; 32]), &mut sealed.clone()).unwrap_err();

        for offset in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[offset] ^= 1;
            key.open(content, &mut altered).unwrap_err();
            key.open(content, &mut sealed[..offset].to_vec()).unwrap_err();
        }
    }

    #[test]
    fn any_aligned_range_of_sealed_data_is_decrypted() {
        let key = BackupKey::read(&"01".repeat(32)).unwrap();
        let data: Vec<u8> = (0..5_000_u32).map(|offset| (offset % 251) as u8).collect();
        let mut sealed = data.clone();
        key.seal(Hash::ZERO, &mut sealed).unwrap();
        for range in [0..1, 0..5_000, 16..49, 4_096..5_000] {
            let nonce = *sealed.last_chunk().unwrap();
            let mut part = sealed[range.clone()].to_vec();
            key.decrypt_unauthenticated(nonce, range.start as u64, &mut part).unwrap();
            assert_eq!(part, data[range]);
        }
    }

    #[test]
    fn a_text_that_is_no_key_is_refused_with_how_to_make_one() {
        for text in ["", "secret", &"0".repeat(63), &"x".repeat(64)] {
            let refused = BackupKey::read(text).unwrap_err().to_string();
            assert!(refused.contains(VARIABLE) && refused.contains("openssl rand"), "{refused}");
        }
    }
}
