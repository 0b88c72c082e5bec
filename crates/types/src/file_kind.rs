//! Decoding of the binary files that people save. An error tells a damaged copy from another of
//! these files and from a foreign format, and names the likely causes.
//!
//! The verifiers in other languages follow the same steps; `clients/vectors` holds the cases.

use crate::{
    genesis::SignedGenesis,
    receipt::Receipt,
    receipt_error::ReceiptError,
    version::{Version, is_version},
    wire::{DecodeError, decode, decode_first},
};
use borsh::BorshDeserialize;

/// The bytes before the version in a proof file.
pub const PROOF_MAGIC: &[u8] = b"creto proof";

/// The version of all three formats.
const VERSION: u8 = 1;

/// A higher first byte is not reported as a version, because text can start with a tab, which is 9.
const MAX_VERSION: u8 = 8;

const BLANK: &str = "it is empty, or holds only zero bytes; copy or download it again";

const OTHER_FORMAT: &str = "it has another format; it may be a server's error or sign-in page, or \
    was compressed, encoded or saved as text; unpack or decode it, or download it unchanged, for \
    example with `curl -o FILE`";

/// What follows the description of any damage.
const DAMAGE_ADVICE: &str = "it may have been changed in transfer, or saved as text; copy or \
    download it again unchanged, for example with `curl -o FILE`";

/// A kind of binary file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileKind {
    /// A [`Receipt`].
    Receipt,
    /// A [`SignedGenesis`].
    Genesis,
    /// A proof file, which wraps a receipt.
    Proof,
    /// A trust file: a list of [`EpochStep`](crate::EpochStep), which has no version byte.
    Epochs,
}

impl FileKind {
    /// Decodes a file of this kind. `T` is read from the version byte on.
    ///
    /// # Errors
    /// [`DecodeError::reason`] says what is wrong with the file.
    pub fn decode<T: BorshDeserialize>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        let magic = if self == Self::Proof { PROOF_MAGIC } else { &[] };
        let mut rest = bytes.strip_prefix(magic).unwrap_or_default();
        let is_current = self == Self::Epochs || rest.first() == Some(&VERSION);
        let damage = match decode_first(&mut rest) {
            Ok(value) if rest.is_empty() => return Ok(value),
            Ok(_) if rest.iter().all(|byte| b"\r\n".contains(byte)) => {
                format!("a line break follows its end; {DAMAGE_ADVICE}")
            }
            Ok(_) => format!("{} extra bytes follow its end; {DAMAGE_ADVICE}", rest.len()),
            Err(_) if rest.is_empty() => format!("it is cut short; {DAMAGE_ADVICE}"),
            Err(error) if is_current => format!("it is damaged: {}; {DAMAGE_ADVICE}", error.reason),
            Err(error) => error.reason,
        };
        let reason = self.identify(bytes).map_or(damage, str::to_owned);
        Err(DecodeError { what: std::any::type_name::<T>(), reason })
    }

    /// Returns what the bytes are, unless they start like a file of this kind.
    fn identify(self, bytes: &[u8]) -> Option<&'static str> {
        match bytes {
            _ if bytes.iter().take(512).all(|byte| *byte == 0) => Some(BLANK),
            _ if bytes.starts_with(PROOF_MAGIC) => {
                (self != Self::Proof).then_some("it is a proof file")
            }
            [VERSION, rest @ ..] if decode::<Receipt>(rest).is_ok() => Some("it is a receipt"),
            _ if decode::<SignedGenesis>(bytes).is_ok() => Some("it is a genesis"),
            // A number of steps and an epoch, both below 2^24.
            [_, _, _, 0, _, _, _, 0, 0, 0, 0, 0, ..] => {
                (self != Self::Epochs).then_some("it is a trust file")
            }
            [1..=MAX_VERSION, ..] if self != Self::Proof => None,
            _ => Some(OTHER_FORMAT),
        }
    }
}

impl SignedGenesis {
    /// Reads canonical bytes; nothing is verified yet.
    ///
    /// # Errors
    /// When the bytes are not exactly one signed genesis.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        FileKind::Genesis.decode(bytes)
    }
}

impl Receipt {
    /// Reads a receipt without verifying it.
    ///
    /// # Errors
    /// [`ReceiptError::Version`] or [`ReceiptError::Encoding`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ReceiptError> {
        match (FileKind::Receipt.decode::<(Version<VERSION>, Self)>(bytes), bytes.first()) {
            (Ok((_, receipt)), _) => Ok(receipt),
            (Err(error), Some(&found)) if is_other_version(found, &error) => {
                Err(ReceiptError::Version(found))
            }
            (Err(error), _) => Err(error.into()),
        }
    }
}

/// Whether decoding failed at a first byte that is another version, and not that of another format.
fn is_other_version(first: u8, error: &DecodeError) -> bool {
    is_version(first) && error.reason.starts_with("it is of version")
}
