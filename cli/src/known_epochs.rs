//! The epochs that earlier runs verified: one file for each chain, in the CLI's directory.
//!
//! Every receipt is checked against them. Retired keys can forge epochs too, so the file keeps
//! epochs that a server or a pin confirmed apart from those that only a file showed. A conflict is
//! an error unless the new side has more authority: a pin outranks all, a server outranks files.

use crate::files;
use anyhow::{Result, anyhow};
use cretoai_types::{Epoch, EpochChain, EpochPin, Hash, decode, encode};
use cretoai_verify::{Error, Verified};
use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// Where a receipt came from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// From anybody.
    File,
    /// From a file that other evidence may yet refuse, so nothing is stored.
    UncheckedFile,
    /// From a server that the user configured.
    Server,
}

/// The confirmed epochs, and all known epochs, which extend them.
type Stored = (Option<EpochChain>, Option<EpochChain>);

fn path(home: &Path, chain_id: Hash) -> PathBuf {
    home.join("epochs").join(chain_id.to_string())
}

fn load(file: &Path) -> Stored {
    let stored = match fs::read(file) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Stored::default();
        }
        Err(error) => Err(error.to_string()),
        Ok(bytes) => decode(&bytes).map_err(|_| "the file is damaged".to_owned()),
    };
    stored.unwrap_or_else(|why| {
        eprintln!("cretoai: warning: ignoring the epochs in {}: {why}", file.display());
        Stored::default()
    })
}

/// All known epochs of a chain.
pub(crate) fn of_chain(home: &Path, chain_id: Hash) -> Option<EpochChain> {
    load(&path(home, chain_id)).1
}

/// Checks a receipt against the known epochs, and stores its own if it passes.
pub(crate) fn check(
    home: Option<&Path>,
    verified: Verified,
    pin: Option<EpochPin>,
    source: Source,
) -> Result<Verified> {
    let new = verified.epochs().clone();
    reconcile(home, &new, pin, source, verified, Verified::with_epochs)
}

/// Checks a server's epochs against the known ones, and stores them if they pass.
pub(crate) fn check_served(
    home: Option<&Path>,
    new: &EpochChain,
    pin: Option<EpochPin>,
) -> Result<()> {
    reconcile(home, new, pin, Source::Server, (), |(), _| Ok(()))
}

/// Compares `new` with each stored chain that it does not outrank, and passes `subject` through
/// `check` with each of them.
fn reconcile<T>(
    home: Option<&Path>,
    new: &EpochChain,
    pin: Option<EpochPin>,
    source: Source,
    subject: T,
    check: impl Fn(T, &EpochChain) -> Result<T, Error>,
) -> Result<T> {
    let Some(home) = home else { return Ok(subject) };
    let file = path(home, new.chain_id());
    let stored = load(&file);
    let satisfies_pin = |chain: &EpochChain| pin.is_some_and(|pin| chain.check_pin(pin).is_ok());
    let retain = |old: &Option<EpochChain>, is_outranked: bool| {
        old.clone().filter(|old| {
            // A pin does not bind the path to its validators, so a forged path can satisfy it too.
            let is_outranked = is_outranked
                || (satisfies_pin(new) && (source == Source::Server || !satisfies_pin(old)));
            !is_outranked || new.clone().merge(old).is_ok()
        })
    };
    let mut confirmed = retain(&stored.0, false);
    let known = retain(&stored.1, source == Source::Server);
    let mut merged = new.clone();
    let subject = confirmed.iter().chain(&known).try_fold(subject, |subject, old| {
        merged.merge(old)?;
        check(subject, old)
    });
    let subject = subject.map_err(|error| {
        anyhow!(
            "{error} (earlier runs stored epochs in {}; to replace forged ones, run `cretoai \
             receipt` with the --pin that the chain's operators publish, or remove that file)",
            file.display()
        )
    })?;
    // The file holds chains from the genesis only.
    if new.oldest() > Epoch(0) || source == Source::UncheckedFile {
        return Ok(subject);
    }
    if known != stored.1 {
        eprintln!("cretoai: warning: replaced conflicting epochs in {}", file.display());
    }
    // Epochs that stop short of the pin may be forged, and add nothing to it.
    if pin.is_some() && !satisfies_pin(new) {
        return Ok(subject);
    }
    if source == Source::Server || pin == Some(new.newest()) {
        confirmed.get_or_insert_with(|| new.clone()).merge(new)?;
    }
    let updated = (confirmed, Some(merged));
    if updated != stored
        && let Err(error) = files::write_state(&file, &encode(&updated))
    {
        eprintln!("cretoai: warning: cannot store the verified epochs: {error:#}");
    }
    Ok(subject)
}
