//! The first line of a failed check, which says what the failure means and what to do.

use anyhow::Error;
use cretoai_verify::{Fault, FileError};
use std::{fmt, path::Path};

/// An error of a bundle as a whole, with its cause.
#[derive(Debug)]
pub(crate) struct Refusal(pub(crate) Fault, pub(crate) String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.1)
    }
}

/// The cause of an error that has ended the check of `subject`, if the error tells it.
pub(crate) fn fault_of(error: &Error, subject: &Path) -> Option<Fault> {
    if let Some(Refusal(fault, _)) = error.downcast_ref() {
        return Some(*fault);
    }
    error.downcast_ref::<FileError>()?.fault(subject)
}

/// Prints the line. The program then ends with the error itself.
pub(crate) fn announce(fault: Fault) {
    eprintln!("{}", fault.headline());
}
