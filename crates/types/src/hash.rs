//! BLAKE3 hashes. The hash of an object includes a tag for its kind, so that no two kinds of object
//! can share a hash.

use blake3::hazmat::{ContextKey, HasherExt, hash_derive_key_context};
use borsh::{BorshDeserialize, BorshSerialize};
use std::{fmt, str::FromStr};

/// A 32-byte BLAKE3 hash. As text: 64 lowercase hexadecimal digits.
#[derive(
    Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, BorshSerialize, BorshDeserialize,
)]
pub struct Hash(pub [u8; 32]);

impl Hash {
    /// The hash that stands for nothing, such as the parent of a lane's first vertex.
    pub const ZERO: Self = Self([0; 32]);

    /// The hash of plain bytes without a tag. Fingerprints of keys are such hashes.
    #[must_use]
    pub fn of_bytes(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&blake3::Hash::from_bytes(self.0), f)
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().take(4).try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str("..")
    }
}

/// Text that is not 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a hash is 64 hexadecimal digits")]
pub struct NotAHash;

impl FromStr for Hash {
    type Err = NotAHash;

    fn from_str(text: &str) -> Result<Self, NotAHash> {
        let text = text.as_bytes();
        if text.len() != 64 {
            return Err(NotAHash);
        }
        let digit = |c: u8| char::from(c).to_digit(16).ok_or(NotAHash);
        let mut bytes = [0; 32];
        for (byte, &[high, low]) in bytes.iter_mut().zip(text.as_chunks().0) {
            *byte = (digit(high)? * 16 + digit(low)?) as u8;
        }
        Ok(Self(bytes))
    }
}

/// The hash of a tag. Computing it takes as long as hashing a small object, so the objects that every
/// payload needs do it once.
pub(crate) struct Tag(ContextKey);

impl Tag {
    pub(crate) fn new(tag: &str) -> Self {
        Self(hash_derive_key_context(tag))
    }

    /// Starts a hash in the domain of this tag.
    pub(crate) fn hasher(&self) -> TaggedHasher {
        TaggedHasher(blake3::Hasher::new_from_context_key(&self.0))
    }

    /// The hash of each value.
    pub(crate) fn hash_all(
        &self,
        values: impl ExactSizeIterator<Item: BorshSerialize>,
    ) -> Vec<Hash> {
        #[cfg(feature = "multi-buffer")]
        if values.len() >= crate::multi_buffer::MIN_MESSAGES {
            return crate::multi_buffer::hash_values(&self.0, values);
        }
        values.map(|value| self.hasher().with(&value).finish()).collect()
    }
}

/// A hasher over the canonical encodings of values, within the domain of a tag. It has 2 KB, so it
/// stays where it is made. Moving it would cost more than hashing a few values.
pub struct TaggedHasher(blake3::Hasher);

impl TaggedHasher {
    /// Starts a hash in the domain `tag`.
    #[must_use]
    pub fn new(tag: &str) -> Self {
        Tag::new(tag).hasher()
    }

    /// Adds a value's canonical encoding.
    pub fn with(&mut self, value: &impl BorshSerialize) -> &mut Self {
        // A hasher accepts every byte, and no bounded object has a length beyond u32, so this
        // cannot fail.
        if borsh::to_writer(&mut self.0, value).is_err() {
            unreachable!("hashing never fails to take bytes");
        }
        self
    }

    /// Adds the canonical encoding of a value.
    pub(crate) fn with_encoded(&mut self, encoded: &[u8]) -> &mut Self {
        self.0.update(encoded);
        self
    }

    /// The hash of all values that were added.
    #[must_use]
    pub fn finish(&self) -> Hash {
        Hash(*self.0.finalize().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tagged_hash_is_one_in_the_mode_for_deriving_keys() {
        let hash = Hash(blake3::derive_key("tag", &[7]));
        assert_eq!(TaggedHasher::new("tag").with(&7_u8).finish(), hash);
    }

    #[test]
    fn a_hash_reads_back_what_it_prints() {
        let hash = Hash::of_bytes(b"creto");
        assert_eq!(hash.to_string(), blake3::hash(b"creto").to_string());
        assert_eq!(hash.to_string().parse(), Ok(hash));
        assert_eq!("zz".parse::<Hash>(), Err(NotAHash));
        assert_eq!("zz".repeat(32).parse::<Hash>(), Err(NotAHash));
    }
}
