//! Keys and signatures of C2SP `signed-note`, `tlog-checkpoint` and `tlog-cosignature`.

use crate::record::sha256;
use aws_lc_rs::signature::{ED25519, ML_DSA_44, UnparsedPublicKey};
use cretoai_control::api::{decode_base64, encode_base64};
use cretoai_types::Hash;
use std::{fmt, str::FromStr};

/// A tree head. It displays as the text of its note.
#[derive(Clone, Copy, Debug)]
pub struct Checkpoint<'a> {
    /// The log's name.
    pub origin: &'a str,
    /// The number of leaves.
    pub size: u64,
    /// The root hash.
    pub root: Hash,
}

impl fmt::Display for Checkpoint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n{}\n{}", self.origin, self.size, encode_base64(&self.root.0))
    }
}

/// A public key with its name. As text: `NAME+ID+BASE64`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifierKey {
    name: String,
    id: [u8; 4],
    pub(super) kind: u8,
    pub(super) public: Vec<u8>,
}

impl VerifierKey {
    /// The type of a log's Ed25519 signatures.
    pub const LOG: u8 = 1;
    /// The type of Ed25519 cosignatures.
    pub const ED25519: u8 = 4;
    /// The type of ML-DSA-44 cosignatures.
    pub const ML_DSA_44: u8 = 6;

    /// Returns nothing for an invalid name, an unknown type, or a key of another length.
    #[must_use]
    pub fn new(name: &str, kind: u8, public: &[u8]) -> Option<Self> {
        let is_valid = (1..=255).contains(&name.len())
            && name.bytes().all(|byte| byte > b' ' && byte != b'+')
            && matches!(
                (kind, public.len()),
                (Self::LOG | Self::ED25519, 32) | (Self::ML_DSA_44, 1312)
            );
        let Hash([a, b, c, d, ..]) = sha256(&[name.as_bytes(), &[b'\n', kind], public]);
        is_valid.then(|| Self { name: name.into(), id: [a, b, c, d], kind, public: public.into() })
    }

    /// The key's name. That of a log is its origin.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The name and the id, which tell two keys of one witness apart.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{}+{}", self.name, hex::encode(self.id))
    }

    /// Whether the key resists a quantum computer.
    #[must_use]
    pub const fn is_post_quantum(&self) -> bool {
        self.kind == Self::ML_DSA_44
    }

    /// The line of a note that holds this key's signature, without a line break.
    #[must_use]
    pub fn line(&self, signature: &[u8]) -> String {
        format!("— {} {}", self.name, encode_base64(&[&self.id, signature].concat()))
    }

    /// The signature in a line of a note, if the line names this key.
    #[must_use]
    pub fn signature(&self, line: &str) -> Option<Vec<u8>> {
        let encoded = line.strip_prefix("— ")?.strip_prefix(&self.name)?.strip_prefix(' ')?;
        Some(decode_base64(encoded)?.strip_prefix(&self.id)?.to_vec())
    }

    /// The time of a valid cosignature in Unix milliseconds, or 0 for a log's valid signature.
    #[must_use]
    pub fn verify(&self, checkpoint: &Checkpoint<'_>, signature: &[u8]) -> Option<u64> {
        let ed25519 = UnparsedPublicKey::new(&ED25519, &self.public);
        if self.kind == Self::LOG {
            return ed25519.verify(checkpoint.to_string().as_bytes(), signature).ok().map(|()| 0);
        }
        let (time, signature) = signature.split_first_chunk::<8>()?;
        let seconds = u64::from_be_bytes(*time);
        if self.is_post_quantum() {
            let Checkpoint { origin, size, root } = checkpoint;
            let message: [&[u8]; 9] = [
                b"subtree/v1\n\0",
                &[self.name.len() as u8],
                self.name.as_bytes(),
                time,
                &[u8::try_from(origin.len()).ok()?],
                origin.as_bytes(),
                &[0; 8],
                &size.to_be_bytes(),
                &root.0,
            ];
            let key = UnparsedPublicKey::new(&ML_DSA_44, &self.public);
            key.verify(&message.concat(), signature).ok()?;
        } else {
            let message = format!("cosignature/v1\ntime {seconds}\n{checkpoint}");
            ed25519.verify(message.as_bytes(), signature).ok()?;
        }
        // Time 0 makes no claim about when the tree was the newest.
        (1..1 << 40).contains(&seconds).then(|| seconds * 1000)
    }
}

impl fmt::Display for VerifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = encode_base64(&[&[self.kind], self.public.as_slice()].concat());
        write!(f, "{}+{key}", self.label())
    }
}

impl FromStr for VerifierKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (name, rest) = text.split_once('+')?;
            let (id, key) = rest.split_once('+')?;
            let bytes = decode_base64(key)?;
            let (kind, public) = bytes.split_first()?;
            Self::new(name, *kind, public).filter(|key| hex::encode(key.id) == id)
        };
        parse().ok_or("a key is NAME+ID+BASE64, for Ed25519 or ML-DSA-44")
    }
}
