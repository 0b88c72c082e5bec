//! Names the files and the catalog rows of segments.

use cretoai_archive::SegmentInfo;
use cretoai_types::Sequence;

/// The first byte of the catalog's keys. They sort after all lanes, and are too short to be
/// mistaken for a slot.
pub(super) const CATALOG: u8 = 254;
pub(crate) const EXTENSION: &str = ".segment";
pub(crate) const TEMPORARY: &str = ".tmp";

/// The suffix of an orphan that is set aside, so that no new segment overwrites it.
pub(crate) const KEPT: &str = ".orphan";

pub(super) fn key(last: Sequence) -> Vec<u8> {
    [[CATALOG].as_slice(), &last.0.to_be_bytes()].concat()
}

pub(crate) fn name(info: &SegmentInfo) -> String {
    format!("{:012}-{:012}{EXTENSION}", info.first.0, info.last.0)
}

/// Parses the first and last record from the name of a segment file, which survives damage to the
/// trailer.
pub(crate) fn range_of(name: &str) -> Option<(Sequence, Sequence)> {
    let (first, last) = name.trim_end_matches(KEPT).strip_suffix(".segment")?.split_once('-')?;
    Some((Sequence(first.parse().ok()?), Sequence(last.parse().ok()?)))
}
