//! A file with the newest signed point of each chain, as verified receipts proved it. Each line has
//! a chain id, a sequence, a chain hash and, since 0.2.0, the pin of the epoch that signed.

use crate::{files, known_epochs};
use anyhow::{Context, Result};
use cretoai_client::SignedPoint;
use cretoai_types::{EpochPin, Sequence};
use cretoai_verify::Verified;
use std::{fs, io::ErrorKind, path::Path};

/// The name of the file in the CLI's directory.
pub(crate) const FILE: &str = "checkpoints";

type Line = (SignedPoint, Option<EpochPin>);

/// The signed points that servers must have.
pub(crate) fn of_home(home: Option<&Path>) -> Result<Vec<SignedPoint>> {
    let lines = home.map_or(Ok(Vec::new()), read)?;
    Ok(lines.into_iter().map(|(point, _)| point).collect())
}

/// Stores the signed point of a receipt, unless only retired keys vouch for it. A failure only
/// causes a warning, because the receipt itself is valid.
pub(crate) fn note(home: Option<&Path>, verified: &Verified) {
    let Some(home) = home.filter(|_| !verified.is_epoch_closed()) else { return };
    let receipt = verified.receipt();
    if let Err(error) = keep(home, SignedPoint::of(receipt), verified.pin()) {
        eprintln!("cretoai: warning: cannot store the receipt's checkpoint: {error:#}");
    }
}

fn parse(line: &str) -> Option<Line> {
    let mut words = line.split(' ');
    let point = SignedPoint {
        chain_id: words.next()?.parse().ok()?,
        sequence: Sequence(words.next()?.parse().ok()?),
        chain_hash: words.next()?.parse().ok()?,
    };
    Some((point, words.next().and_then(|pin| pin.parse().ok())))
}

/// Reads the file, without the points that epochs verified since have shown to be forged. A file
/// that does not exist counts as empty.
fn read(home: &Path) -> Result<Vec<Line>> {
    let file = home.join(FILE);
    let text = match fs::read_to_string(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        text => text.with_context(|| format!("reading {}", file.display()))?,
    };
    let damaged = |line| format!("{} is damaged at {line:?}; remove the file", file.display());
    let lines = text.lines().map(|line| parse(line).with_context(|| damaged(line)));
    let mut lines = lines.collect::<Result<Vec<Line>>>()?;
    lines.retain(|(point, pin)| {
        let known = pin.zip(known_epochs::of_chain(home, point.chain_id));
        known.is_none_or(|(pin, known)| {
            known.check_pin(pin).is_ok()
                && known.check_record(pin.epoch, point.sequence, point.chain_hash).is_ok()
        })
    });
    Ok(lines)
}

/// Writes a point into the file, unless the file has a newer one of the same chain.
fn keep(home: &Path, new: SignedPoint, pin: EpochPin) -> Result<()> {
    let mut all = read(home)?;
    if all.iter().any(|(old, _)| old.chain_id == new.chain_id && old.sequence >= new.sequence) {
        return Ok(());
    }
    all.retain(|(old, _)| old.chain_id != new.chain_id);
    all.push((new, Some(pin)));
    let mut text = String::new();
    for (SignedPoint { chain_id, sequence, chain_hash }, pin) in &all {
        let pin = pin.map_or_else(String::new, |pin| format!(" {pin}"));
        text += &format!("{chain_id} {sequence} {chain_hash}{pin}\n");
    }
    files::write_state(&home.join(FILE), text.as_bytes())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::{Epoch, Hash};

    #[test]
    fn the_newest_place_of_each_chain_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path().join("new");
        let place = |chain: u8, sequence: u64| SignedPoint {
            chain_id: Hash([chain; 32]),
            sequence: Sequence(sequence),
            chain_hash: Hash([sequence as u8; 32]),
        };
        assert_eq!(of_home(Some(&home)).unwrap(), []);
        for new in [place(1, 5), place(2, 3), place(1, 4), place(2, 9)] {
            keep(&home, new, EpochPin { epoch: Epoch(0), validators: Hash::ZERO }).unwrap();
        }
        assert_eq!(of_home(Some(&home)).unwrap(), [place(1, 5), place(2, 9)]);
        let without_epoch = format!("{} 5 {}\n", Hash([1; 32]), Hash([5; 32]));
        fs::write(home.join(FILE), without_epoch).unwrap();
        assert_eq!(of_home(Some(&home)).unwrap(), [place(1, 5)]);
        fs::write(home.join(FILE), "half a li").unwrap();
        assert!(read(&home).unwrap_err().to_string().contains("half a li"));
    }
}
