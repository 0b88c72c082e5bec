//! Decoding of the binary files that people save, with errors that say what a wrong file is: an
//! error response, a text encoding, a damaged copy, or another of these files.
//!
//! The verifiers in other languages follow the same steps; `clients/vectors` holds the cases.

use crate::{
    genesis::SignedGenesis,
    receipt::Receipt,
    receipt_error::ReceiptError,
    topic::quoted,
    version::{Version, is_version},
    wire::{DecodeError, decode, decode_first},
};
use borsh::BorshDeserialize;

/// The bytes before the version in a proof file.
pub const PROOF_MAGIC: &[u8] = b"creto proof";

/// The version of all three formats.
const VERSION: u8 = 1;

const SAVE_BYTES: &str = "save the bytes unchanged, for example with `curl -o FILE`";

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
    /// [`DecodeError::reason`] says what the file is instead.
    pub fn decode<T: BorshDeserialize>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        let magic = if self == Self::Proof { PROOF_MAGIC } else { &[] };
        let mut rest = bytes.strip_prefix(magic).unwrap_or_default();
        let is_current = self == Self::Epochs || rest.first() == Some(&VERSION);
        let damage = match decode_first(&mut rest) {
            Ok(value) if rest.is_empty() => return Ok(value),
            Ok(_) if rest.iter().all(|byte| b"\r\n".contains(byte)) => {
                format!("a line break follows its end; {SAVE_BYTES}")
            }
            Ok(_) => format!("{} extra bytes follow its end", rest.len()),
            Err(_) if rest.is_empty() => "it is cut short; copy or download it again".to_owned(),
            Err(error) if is_current => format!("it is damaged: {}", error.reason),
            Err(error) => error.reason,
        };
        let reason = self.identify(bytes).unwrap_or(damage);
        Err(DecodeError { what: std::any::type_name::<T>(), reason })
    }

    /// What the bytes are, if they are recognisably something else than this kind.
    fn identify(self, bytes: &[u8]) -> Option<String> {
        let head = bytes.get(..512).unwrap_or(bytes);
        let is_utf16 = bytes.len() >= 16 && head.iter().skip(1).step_by(2).all(|byte| *byte == 0);
        Some(match bytes {
            [] => "it is empty".to_owned(),
            _ if head.iter().all(|byte| *byte == 0) => "it holds only zero bytes".to_owned(),
            _ if is_utf16 || matches!(bytes, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]) => {
                format!("it is UTF-16 text, as PowerShell's `>` writes it; {SAVE_BYTES}")
            }
            [0xEF, 0xBB, 0xBF, rest @ ..] => text(rest).unwrap_or_else(|| {
                format!("it starts with a byte order mark, so it was saved as text; {SAVE_BYTES}")
            }),
            [0x1F, 0x8B, ..] | [0x28, 0xB5, 0x2F, 0xFD, ..] | [b'P', b'K', 3, 4, ..] => {
                "it is a compressed file or an archive; unpack it first".to_owned()
            }
            [b'%', b'P', b'D', b'F', ..] => "it is a PDF document".to_owned(),
            _ if has_only_crlf(bytes) && text(bytes).is_none() => {
                format!("its line endings were converted to CRLF, as if it were text; {SAVE_BYTES}")
            }
            _ if bytes.windows(3).filter(|three| *three == b"\xEF\xBF\xBD").count() > 8 => {
                format!("it was decoded as UTF-8 text, which replaced some bytes; {SAVE_BYTES}")
            }
            _ if bytes.starts_with(PROOF_MAGIC) => {
                return (self != Self::Proof).then(|| "it is a proof file".to_owned());
            }
            [VERSION, rest @ ..] if decode::<Receipt>(rest).is_ok() => "it is a receipt".to_owned(),
            _ if decode::<SignedGenesis>(bytes).is_ok() => "it is a genesis".to_owned(),
            // A number of steps and an epoch, both below 2^24.
            [_, _, _, 0, _, _, _, 0, 0, 0, 0, 0, ..] => {
                return (self != Self::Epochs).then(|| "it is a trust file".to_owned());
            }
            [first, ..] => match text(bytes) {
                None if self != Self::Proof && is_version(*first) => return None,
                text => text.unwrap_or_else(|| "it is binary data of another format".to_owned()),
            },
        })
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

/// Whether a CR precedes every LF. Keys and signatures have an LF in every 256 bytes on average.
fn has_only_crlf(bytes: &[u8]) -> bool {
    let feeds = bytes.iter().filter(|byte| **byte == b'\n').count();
    feeds > 2 && bytes.windows(2).filter(|two| *two == b"\r\n").count() == feeds
}

/// The kind of text, if the bytes start as text.
fn text(bytes: &[u8]) -> Option<String> {
    let head = bytes.get(..512).unwrap_or(bytes);
    if head.iter().any(|byte| *byte < b' ' && !b"\t\r\n".contains(byte)) {
        return None;
    }
    let text = String::from_utf8_lossy(bytes.get(..4096).unwrap_or(bytes));
    let text = text.trim_matches([' ', '\t', '\r', '\n']);
    let consists_of = |allowed: fn(char) -> bool| {
        text.len() >= 16 && text.chars().all(|c| allowed(c) || c == '\r' || c == '\n')
    };
    Some(if text.is_empty() {
        "it is empty".to_owned()
    } else if text.starts_with(['{', '[']) {
        match problem_detail(text) {
            Some(detail) => format!("it is a server's error response: {}", quoted(&detail)),
            None => "it is JSON".to_owned(),
        }
    } else if text.starts_with('<') {
        "it is HTML or XML, such as a proxy's sign-in or error page".to_owned()
    } else if text.starts_with("HTTP/") {
        "it is an HTTP response with its headers; save only the body".to_owned()
    } else if text.starts_with("---") || text.contains("apiVersion:") {
        "it is YAML".to_owned()
    } else if consists_of(|c| c.is_ascii_hexdigit() || c == ' ') {
        "it is hexadecimal text; decode it with `xxd -r -p`".to_owned()
    } else if consists_of(|c| c.is_ascii_alphanumeric() || "+/-_=".contains(c)) {
        "it is Base64 text; decode it with `base64 -d`".to_owned()
    } else {
        "it is text".to_owned()
    })
}

/// The first 300 characters of the `detail` of an RFC 9457 problem document. An escape sequence
/// loses its backslash, which is right for the quotes and slashes that servers escape.
fn problem_detail(json: &str) -> Option<String> {
    let (_, rest) = json.split_once("\"detail\"")?;
    let rest = rest.trim_ascii_start().strip_prefix(':')?.trim_ascii_start().strip_prefix('"')?;
    let mut chars = rest.chars();
    let detail = std::iter::from_fn(|| match chars.next()? {
        '"' => None,
        '\\' => chars.next(),
        other => Some(other),
    });
    Some(detail.take(300).collect())
}
