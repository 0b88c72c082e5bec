//! Records and epoch times that earlier runs verified, in the CLI's directory.

use crate::{
    files,
    known_epochs::{self, Source},
    signed_points,
    verify::failure::Refusal,
};
use anyhow::{Error, Result};
use cretoai_control::clock::unix_ms;
use cretoai_types::{EpochPin, Hash, Receipt, Sequence, decode, encode};
use cretoai_verify::{
    Fault, FileError, Verified,
    anchor::RecordHeader,
    audit::{Evidence, Point},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

const FILE: &str = "verified.jsonl";
/// Beyond this, the oldest lines are dropped.
const MAX_LINES: usize = 10_000;
/// How long after `cretoai epochs` the newest epoch is taken to be still open.
const TIMES_VALIDITY_MS: u64 = 15 * 60 * 1000;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    file: String,
    chain_id: String,
    sequence: u64,
    chain_hash: String,
    time_ms: Option<u64>,
    /// The epoch that signed the file. It is of a later chain if the file spans a restore.
    pin: String,
}

/// Finds the chain whose validators signed each file, by path and pin. Sequences continue across
/// restores, so that is the chain of the file's last record.
fn signing_chains(text: &str) -> BTreeMap<(String, String), String> {
    let mut lines: Vec<Line> = text.lines().flat_map(serde_json::from_str).collect();
    lines.sort_by_key(|line| line.sequence);
    lines.into_iter().map(|line| ((line.file, line.pin), line.chain_id)).collect()
}

/// Adds the remembered records to `evidence`.
///
/// A record past the end of its epoch still counts, or the owner could hide a rollback by rotating
/// a key. One whose validators a pin or a server has replaced only causes a warning.
pub(crate) fn load(home: &Path, evidence: &mut Evidence) {
    let Evidence { remembered: points, disputed, spans, .. } = evidence;
    let (path, mut chains) = (home.join(FILE), BTreeMap::new());
    let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
    let signers = signing_chains(&text);
    let mut parse = |text: &str| {
        let line: Line = serde_json::from_str(text).ok()?;
        let (chain_id, pin): (Hash, EpochPin) =
            (line.chain_id.parse().ok()?, line.pin.parse().ok()?);
        let (sequence, chain_hash) = (Sequence(line.sequence), line.chain_hash.parse().ok()?);
        let signer: Hash = signers.get(&(line.file.clone(), line.pin))?.parse().ok()?;
        let (known, times) = chains.entry(signer).or_insert_with(|| {
            (known_epochs::of_chain(home, signer), epoch_times(Some(home), signer))
        });
        let mut ends = times.iter().flatten().filter(|end| end.epoch == pin.epoch);
        let is_after_epoch = ends.any(|end| line.time_ms > Some(end.proposal.time_ms));
        let end = known.as_ref().and_then(|known| known.end(pin.epoch));
        let is_replaced = known.as_ref().is_some_and(|known| {
            pin.epoch <= known.newest().epoch && known.check_pin(pin).is_err()
        });
        let name = format!("{} (remembered in {})", line.file, path.display());
        let point = Point::new(chain_id, sequence, chain_hash, line.time_ms);
        if is_replaced || is_after_epoch || end.is_some_and(|end| end.sequence < sequence) {
            disputed.push((name.clone(), point));
        }
        if !is_replaced {
            let span = spans.entry((chain_id, line.file.into())).or_insert(sequence..sequence);
            *span = span.start.min(sequence)..span.end.max(sequence);
        }
        Some((!is_replaced).then_some((name, point)))
    };
    for line in text.lines() {
        match parse(line) {
            Some(point) => points.extend(point),
            None => eprintln!("cretoai: warning: ignoring a damaged line of {}", path.display()),
        }
    }
    for it in signed_points::of_home(Some(home)).unwrap_or_default() {
        let (chain_id, sequence, chain_hash) = (it.chain_id, it.sequence, it.chain_hash);
        if points.iter().all(|(_, known)| known.chain_hash != chain_hash) {
            let name = home.join(signed_points::FILE).display().to_string();
            points.push((name, Point::new(chain_id, sequence, chain_hash, None)));
        }
    }
}

/// Remembers records of a verified file. A failure only causes a warning.
pub(crate) fn note(home: Option<&Path>, file: &Path, pin: EpochPin, points: &[Point]) {
    let Some(home) = home else { return };
    let append = || {
        fs::create_dir_all(home)?;
        let lock = fs::File::create(home.join("verified.lock"))?;
        lock.lock()?;
        let old = fs::read(home.join(FILE)).unwrap_or_default();
        let mut lines: Vec<_> = String::from_utf8_lossy(&old).lines().map(str::to_owned).collect();
        for point in points {
            let line = serde_json::to_string(&Line {
                file: std::path::absolute(file)?.display().to_string(),
                chain_id: point.chain_id.to_string(),
                sequence: point.sequence.0,
                chain_hash: point.chain_hash.to_string(),
                time_ms: point.time_ms,
                pin: pin.to_string(),
            })?;
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
        let text = lines[lines.len().saturating_sub(MAX_LINES)..].join("\n") + "\n";
        files::write(&home.join(FILE), text.as_bytes())
    };
    if let Err(error) = append() {
        eprintln!("cretoai: warning: cannot remember {}: {error:#}", file.display());
    }
}

/// Remembers a verified receipt, with the time of its record if that is known.
pub(crate) fn note_receipt(
    home: Option<&Path>,
    file: &Path,
    verified: &Verified,
    time_ms: Option<u64>,
) {
    let Receipt { chain_id, sequence, previous, ref record, .. } = *verified.receipt();
    let chain_hash = record.chain_hash(previous, sequence);
    note(home, file, verified.pin(), &[Point::new(chain_id, sequence, chain_hash, time_ms)]);
}

fn times_path(home: &Path, chain_id: Hash) -> PathBuf {
    home.join("times").join(chain_id.to_string())
}

/// The last records of a chain's epochs, unverified.
pub(crate) fn epoch_times(home: Option<&Path>, chain_id: Hash) -> Option<Vec<RecordHeader>> {
    load_times(home, chain_id).map(|(times, _)| times)
}

/// The epochs' last records, and when they were fetched. A file without that time is stale.
fn load_times(home: Option<&Path>, chain_id: Hash) -> Option<(Vec<RecordHeader>, u64)> {
    let bytes = fs::read(times_path(home?, chain_id)).ok()?;
    decode(&bytes).ok().or_else(|| Some((decode(&bytes).ok()?, 0)))
}

/// Stores the times that a server has just sent. If a restore has ended the chain at `ended_ms`,
/// they vouch for no later date.
pub(crate) fn note_epoch_times(
    home: &Path,
    chain_id: Hash,
    times: &[RecordHeader],
    ended_ms: Option<u64>,
) {
    let path = times_path(home, chain_id);
    let fetched_ms = ended_ms.map_or_else(unix_ms, |ms| ms.saturating_sub(TIMES_VALIDITY_MS));
    if let Err(error) = files::write_state(&path, &encode(&(times, fetched_ms))) {
        eprintln!("cretoai: warning: cannot store the epochs' times: {error:#}");
    }
}

/// Checks a file that reaches `time_ms` against the stored times of epochs.
///
/// An epoch that was open when they were fetched may have ended since, so they leave its later
/// dates unchecked.
pub(crate) fn check_dates(
    home: Option<&Path>,
    verified: Verified,
    time_ms: Option<u64>,
) -> Result<Verified> {
    let chain_id = verified.receipt().chain_id;
    let Some((times, fetched_ms)) = load_times(home, chain_id) else { return Ok(verified) };
    let checked = verified.clone().with_epoch_times(&times)?;
    let is_stale = time_ms > Some(fetched_ms.saturating_add(TIMES_VALIDITY_MS));
    Ok(if is_stale && !verified.is_epoch_closed() { verified } else { checked })
}

/// Checks a file against the epochs and their times that earlier runs stored. Only a pin stores
/// its own epochs at once; otherwise [`note_epochs`] does, after all other checks.
pub(crate) fn check_epochs(
    home: Option<&Path>,
    verified: &Verified,
    pin: Option<EpochPin>,
    time_ms: Option<u64>,
) -> Result<Verified> {
    let source = if pin.is_some() { Source::File } else { Source::UncheckedFile };
    check_dates(home, known_epochs::check(home, verified.clone(), pin, source)?, time_ms)
}

pub(crate) fn note_epochs(
    home: Option<&Path>,
    verified: Verified,
    pin: Option<EpochPin>,
) -> Result<()> {
    known_epochs::check(home, verified, pin, Source::File).map(drop)
}

/// Combines the error of [`check_epochs`] with that of a comparison, which names the other file.
pub(crate) fn refusal(file: &Path, error: Error, comparison: Option<FileError>) -> Error {
    match comparison {
        Some(conflict) => Error::from(conflict).context(error),
        None => {
            error.context(Refusal(Fault::Conflict, format!("{} proves nothing", file.display())))
        }
    }
}
