//! Data that is compared with a payload: as the payload's bytes, or by its digest.

use aws_lc_rs::digest::{Context, SHA256};
use cretoai_types::MAX_PAYLOAD_DATA;
use std::io::{self, ErrorKind, Read};

/// A file of any size, reduced to what a payload can hold of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The bytes, if they fit a payload.
    bytes: Option<Vec<u8>>,
    digest: String,
}

/// How a payload holds a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Match {
    /// The payload is the document's bytes.
    Bytes,
    /// The payload is [`Document::digest`].
    Digest,
}

impl Document {
    /// Reads to the end, in constant memory.
    ///
    /// # Errors
    /// The reader's.
    pub fn read(mut reader: impl Read) -> io::Result<Self> {
        let (mut sha256, mut bytes) = (Context::new(&SHA256), Vec::new());
        reader.by_ref().take(MAX_PAYLOAD_DATA as u64 + 1).read_to_end(&mut bytes)?;
        sha256.update(&bytes);
        let fits = bytes.len() <= MAX_PAYLOAD_DATA;
        if !fits {
            loop {
                match reader.read(&mut bytes) {
                    Ok(0) => break,
                    Ok(count) => sha256.update(&bytes[..count]),
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let digest = format!("sha256:{}", hex::encode(sha256.finish()));
        Ok(Self { bytes: fits.then_some(bytes), digest })
    }

    /// `sha256:` and 64 lowercase hexadecimal digits. This text is the payload that notarizes the
    /// document.
    #[must_use]
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// The payload data that would hold this document.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = (Match, &[u8])> {
        let whole = self.bytes.as_deref().map(|bytes| (Match::Bytes, bytes));
        whole.into_iter().chain([(Match::Digest, self.digest.as_bytes())])
    }
}
