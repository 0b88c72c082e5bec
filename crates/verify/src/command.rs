//! The flags and the steps of `cretoai verify`.

use crate::{
    Document, Error, FileError, MAX_TRUST_FILE, Proof, Restored, TrustFile, Verified,
    extract::EXTRACT_MAGIC, follow_restores, verify_genesis,
};
use cretoai_types::{EpochPin, Genesis, MAX_RECEIPT, PROOF_MAGIC, Receipt};
use std::{
    fmt,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

/// The size limit of a file: that of a receipt, and room for the rest of a proof file.
const LARGEST: u64 = MAX_RECEIPT as u64 + 4096;

/// What to check a receipt or proof file against, besides the genesis.
#[derive(clap::Args, Clone, Debug, Default)]
#[group(id = "receipt-checks")]
#[non_exhaustive]
pub struct Options {
    /// The file that was submitted or notarized; - is standard input. Needs a proof file. For
    /// an event, its .envelope file must be beside the proof.
    #[arg(long, visible_alias = "payload", value_name = "FILE")]
    pub data: Option<PathBuf>,
    /// A trusted epoch and the hash of its validators. Any history with other validators in that
    /// epoch is refused.
    #[arg(long, value_name = "EPOCH:HASH")]
    pub pin: Option<EpochPin>,
    /// A trust file from `cretoai epochs`, or a newer long receipt. A short receipt needs it. A
    /// record past the end of its epoch is refused. Without anchors, the default is EXTRACT.timed.
    #[arg(long, value_name = "FILE")]
    pub epochs: Option<PathBuf>,
    /// A trust file that is already verified. It replaces `epochs`.
    #[arg(skip)]
    pub trust: Option<Arc<TrustFile>>,
    /// The genesis of a chain that was restored from this one; fails unless the payload is part of
    /// that chain. Repeat it for each restore. An extract may be signed by that chain, whose genesis
    /// is also taken from EXTRACT.genesis.
    #[arg(long, value_name = "FILE")]
    pub restored: Vec<PathBuf>,
    /// The genesis that came with an extract. It counts only if its chain signed the extract, and
    /// continues the trusted one.
    #[arg(skip)]
    pub successor: Option<Genesis>,
    /// Accepts an extract with erased rows. The caller must then check its summary for them.
    #[arg(skip)]
    pub allow_erased: bool,
}

/// The result of a `verify` command. It displays as the command's output.
#[derive(Clone, Debug)]
pub struct Report {
    /// What the file proves.
    pub verified: Verified,
    /// The restored chain that keeps the record, if one was named.
    pub restored: Option<Restored>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.verified)?;
        self.restored.iter().try_for_each(|restored| writeln!(f, "{restored}"))
    }
}

impl Options {
    /// Sets [`Self::allow_erased`].
    #[must_use]
    pub fn allowing_erased(self) -> Self {
        Self { allow_erased: true, ..self }
    }

    /// Verifies a receipt or proof file.
    ///
    /// # Errors
    /// The first file that is unreadable or wrong.
    pub fn verify(&self, file: &Path, genesis: &Genesis) -> Result<Report, FileError> {
        let mut bytes = read_file(file)?;
        if bytes.starts_with(EXTRACT_MAGIC) {
            let why = "it is an extract; give it to `cretoai verify` as a regular file, or as -";
            return Err(Error::Extract(why.to_owned()).of(file));
        }
        if self.data.is_some() {
            bytes = proof_beside(file, &bytes).unwrap_or(bytes);
        }
        self.verify_bytes(file, &bytes, genesis)
    }

    /// The geneses of the restored chains that the caller has named or received.
    pub(crate) fn later_geneses(&self) -> Result<Vec<Genesis>, FileError> {
        let named = self.restored.iter().map(|path| read_genesis(path));
        named.chain(self.successor.clone().map(Ok)).collect()
    }

    /// Returns the genesis to verify an extract's receipt against, and the checks for that chain.
    /// The caller must check that it is or continues the `trusted` one.
    pub(crate) fn for_signer(
        &self,
        receipt: &[u8],
        trusted: &Genesis,
    ) -> Result<(Genesis, Self), FileError> {
        let later = self.later_geneses()?;
        let claimed = Receipt::decode(receipt).ok().map(|receipt| receipt.chain_id);
        let Some(signer) = later.iter().find(|genesis| Some(genesis.chain_id()) == claimed) else {
            return Ok((trusted.clone(), self.clone()));
        };

        // Only a chain after the signer can have discarded the extract's records.
        let mut origins = later.iter().filter_map(|genesis| genesis.origin.as_ref());
        let is_continued = origins.any(|origin| Some(origin.chain_id) == claimed);
        let restored = if is_continued { self.restored.clone() } else { Vec::new() };
        Ok((signer.clone(), Self { restored, ..self.clone() }))
    }

    pub(crate) fn verify_bytes(
        &self,
        file: &Path,
        bytes: &[u8],
        genesis: &Genesis,
    ) -> Result<Report, FileError> {
        let invalid = |error: Error| error.of(file);
        let trust = match (&self.trust, &self.epochs) {
            (Some(trust), _) => Arc::clone(trust),
            (None, Some(path)) => {
                let mut trust = read_trust_file(path, genesis, self.pin)?;
                let timed = TrustFile::timed_path(path);
                if timed.is_file() {
                    let timed = read_trust_file(&timed, genesis, self.pin)?;
                    trust.add_times(timed.times().unwrap_or_default().to_vec());
                }
                Arc::new(trust)
            }
            (None, None) => Arc::new(TrustFile::new(genesis)),
        };
        let verified = Verified::with_trust(bytes, genesis, &trust);
        let mut verified = verified.and_then(|it| it.with_pin(self.pin)).map_err(invalid)?;
        if let Some(path) = &self.data {
            let document = open(path).and_then(Document::read).map_err(unreadable(path))?;
            let envelope = file.with_extension("envelope");
            verified = match verified.clone().with_data(&document) {
                Err(Error::OtherData(_)) if envelope.is_file() => {
                    verified.with_event(&read_file(&envelope)?, &document)
                }
                result => result,
            }
            .map_err(invalid)?;
        }
        let restored: Result<Vec<_>, _> = self.restored.iter().map(|p| read_genesis(p)).collect();
        match follow_restores(verified.receipt(), &restored?) {
            restored @ (None | Some(Restored::Kept { .. })) => Ok(Report { verified, restored }),
            Some(restored) => Err(FileError::NotKept { report: format!("{verified}\n"), restored }),
        }
    }
}

impl Proof {
    /// The name of the proof file beside a receipt: `.proof` replaces `.receipt`, or is appended.
    #[must_use]
    pub fn path_beside(receipt: &Path) -> PathBuf {
        if receipt.extension().is_some_and(|extension| extension == "receipt") {
            receipt.with_extension("proof")
        } else {
            receipt.with_added_extension("proof")
        }
    }
}

/// The proof file beside a plain receipt, if it wraps exactly that receipt.
pub(crate) fn proof_beside(path: &Path, receipt: &[u8]) -> Option<Vec<u8>> {
    if receipt.starts_with(PROOF_MAGIC) {
        return None;
    }
    let bytes = read_file(&Proof::path_beside(path)).ok()?;
    (Proof::decode(&bytes).ok()?.receipt.encode() == receipt).then_some(bytes)
}

/// Reads and verifies a genesis file, or the YAML or JSON of its ConfigMap.
///
/// # Errors
/// When the file is unreadable, is something else, or does not verify.
pub fn read_genesis(path: &Path) -> Result<Genesis, FileError> {
    Ok(verify_genesis(&read_file(path)?).map_err(|error| error.of(path))?.genesis)
}

/// Reads and verifies a trust file, as [`TrustFile::decode`] does. `-` is standard input.
///
/// # Errors
/// When the file is unreadable, is something else, or does not verify.
pub fn read_trust_file(
    path: &Path,
    genesis: &Genesis,
    pin: Option<EpochPin>,
) -> Result<TrustFile, FileError> {
    let mut bytes = Vec::new();
    let read = open(path).and_then(|it| it.take(MAX_TRUST_FILE as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(unreadable(path))? > MAX_TRUST_FILE {
        let why = format!("it has more than {MAX_TRUST_FILE} bytes; start a new one at a pin");
        return Err(unreadable(path)(io::Error::new(io::ErrorKind::FileTooLarge, why)));
    }
    TrustFile::decode(&bytes, genesis, pin).map_err(|error| error.of(path))
}

/// Reads a receipt, a proof file or a genesis. `-` is standard input.
///
/// # Errors
/// When the file is unreadable or larger than any of these.
pub fn read_file(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    let read = open(path).and_then(|file| file.take(LARGEST + 1).read_to_end(&mut bytes));
    let size = read.map_err(unreadable(path))? as u64;
    let limit = if bytes.starts_with(PROOF_MAGIC) { LARGEST } else { MAX_RECEIPT as u64 };
    if size > limit {
        let why = format!("it has more than {limit} bytes; no receipt or genesis is that large");
        return Err(unreadable(path)(io::Error::new(io::ErrorKind::FileTooLarge, why)));
    }
    Ok(bytes)
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    Ok(if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) })
}

pub(crate) fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |error| FileError::Read { path: path.to_owned(), error }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn file_is_read_up_to_the_size_of_the_largest_receipt() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read_back = |bytes: u64| {
            file.as_file().set_len(bytes).unwrap();
            read_file(file.path()).map(|read| read.len() as u64).ok()
        };
        assert_eq!(read_back(64 << 20), Some(64 << 20));
        assert_eq!(read_back((64 << 20) + 1), None);
    }
}
