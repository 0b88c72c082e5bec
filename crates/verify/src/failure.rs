//! What a failed check means to the person who ran it.
//!
//! The Python and JavaScript verifiers print the same sentences, which `clients/vectors` records.

use crate::{Error, FileError};
use cretoai_types::ReceiptError;
use std::path::Path;

/// The cause of a failed check. Each one has another remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The file that was handed over is damaged or forged.
    Altered,
    /// It is of another ledger than the genesis.
    OtherLedger,
    /// It is of another topic or period than the agreed one.
    OtherScope,
    /// It contradicts an anchor or an earlier file.
    Conflict,
    /// A file that the reader checks it against is damaged.
    OwnFile,
    /// The check needs a further input, or another one.
    Input,
}

impl Fault {
    /// The first line of the failure. The error follows on the next one.
    #[must_use]
    pub const fn headline(self) -> &'static str {
        match self {
            Self::Altered => {
                "Do not rely on this file: it is damaged or was altered, so keep it, and ask the \
                 owner for a new one."
            }
            Self::OtherLedger => {
                "This file is from another ledger than your genesis: check that you have chosen \
                 the right genesis, and if so, ask the owner why."
            }
            Self::OtherScope => {
                "This file is not for the agreed topic and period: ask the owner for one that is."
            }
            Self::Conflict => {
                "Do not rely on this file: it contradicts what was seen earlier, so keep all \
                 files, and ask the owner to explain."
            }
            Self::OwnFile => {
                "Nothing was checked, because a file on your side is damaged or of the wrong \
                 kind: replace the one that is named below with a good copy."
            }
            Self::Input => {
                "Nothing was checked, because something is missing: do what the next line says, \
                 and check again."
            }
        }
    }
}

impl FileError {
    /// Returns the cause, if this error has ended the check of the file `subject`.
    #[must_use]
    pub fn fault(&self, subject: &Path) -> Option<Fault> {
        let Self::Invalid { path, error } = self else { return None };
        Some(match error {
            Error::Conflict(_) => Fault::Conflict,
            Error::OtherScope(_) => Fault::OtherScope,
            Error::NeedsGenesis { .. }
            | Error::NeedsPin(_)
            | Error::UnknownEpoch(_)
            | Error::BeforePin(_)
            | Error::NoProof => Fault::Input,
            _ if path != subject => Fault::OwnFile,
            Error::Receipt(ReceiptError::OtherChain { .. }) => Fault::OtherLedger,
            _ => Fault::Altered,
        })
    }
}
