//! A file with the newest signed point of each chain, as verified receipts proved it. Each line has
//! a chain id, a sequence and a chain hash.

use anyhow::{Context, Result};
use cretoai_client::SignedPoint;
use cretoai_types::{Receipt, Sequence};
use std::{fs, io::ErrorKind, path::Path};

/// The name of the file in the CLI's directory.
const FILE: &str = "checkpoints";

/// The signed points that servers must have.
pub(crate) fn of_home(home: Option<&Path>) -> Result<Vec<SignedPoint>> {
    home.map_or(Ok(Vec::new()), |home| read(&home.join(FILE)))
}

/// Stores the signed point that a verified receipt proves. A failure only causes a warning,
/// because the receipt itself is valid.
pub(crate) fn note(home: Option<&Path>, verified: &Receipt) {
    let Some(home) = home else { return };
    if let Err(error) = keep(&home.join(FILE), SignedPoint::of(verified)) {
        not_kept(&error);
    }
}

/// Warns that later runs will not check servers against this receipt.
pub(crate) fn not_kept(error: &anyhow::Error) {
    eprintln!("cretoai: cannot note how far this receipt proves the chain: {error:#}");
}

fn parse(line: &str) -> Option<SignedPoint> {
    let mut words = line.split(' ');
    Some(SignedPoint {
        chain_id: words.next()?.parse().ok()?,
        sequence: Sequence(words.next()?.parse().ok()?),
        chain_hash: words.next()?.parse().ok()?,
    })
}

/// Reads the file. A file that does not exist counts as empty.
pub(crate) fn read(file: &Path) -> Result<Vec<SignedPoint>> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        text => text.with_context(|| format!("reading {}", file.display()))?,
    };
    text.lines()
        .map(|line| {
            parse(line).with_context(|| {
                format!("{} is damaged at {line:?}; remove the file", file.display())
            })
        })
        .collect()
}

/// Writes a point into the file, unless the file has a newer one of the same chain.
pub(crate) fn keep(file: &Path, new: SignedPoint) -> Result<()> {
    let mut all = read(file)?;
    let is_known = |old: &SignedPoint| old.chain_id == new.chain_id && old.sequence >= new.sequence;
    if all.iter().any(is_known) {
        return Ok(());
    }
    all.retain(|old| old.chain_id != new.chain_id);
    all.push(new);
    let mut text = String::new();
    for SignedPoint { chain_id, sequence, chain_hash } in &all {
        text += &format!("{chain_id} {sequence} {chain_hash}\n");
    }
    let writing = || format!("writing {}", file.display());
    if let Some(folder) = file.parent() {
        fs::create_dir_all(folder).with_context(writing)?;
    }
    // Each process writes a file of its own and then renames it. So no reader sees half a file.
    let whole = file.with_extension(std::process::id().to_string());
    fs::write(&whole, text).with_context(writing)?;
    fs::rename(&whole, file).with_context(writing)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::Hash;

    #[test]
    fn the_newest_place_of_each_chain_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("new").join("checkpoints");
        let place = |chain: u8, sequence: u64| SignedPoint {
            chain_id: Hash([chain; 32]),
            sequence: Sequence(sequence),
            chain_hash: Hash([sequence as u8; 32]),
        };
        assert_eq!(read(&file).unwrap(), []);
        for new in [place(1, 5), place(2, 3), place(1, 4), place(2, 9)] {
            keep(&file, new).unwrap();
        }
        assert_eq!(read(&file).unwrap(), [place(1, 5), place(2, 9)]);
        fs::write(&file, "half a li").unwrap();
        assert!(read(&file).unwrap_err().to_string().contains("half a li"));
    }
}
