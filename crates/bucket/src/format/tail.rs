//! The name of a stored tail, and its announcement in a manifest.
//!
//! A replica may get a backup before its tail, so the manifest announces where the tail ends. A
//! manifest's format has no field for that, so the announcement is a suffix of the free text in
//! `node`, as in `prod-2 (tail up to 95)`.

use super::{manifest::Object, view::ManifestView};
use cretoai_control::archive::MAX_TAIL;
use serde::Serialize;

const ANNOUNCEMENT: &str = " (tail up to ";

/// The final records after a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TailRecords {
    /// The sequence after the checkpoint.
    pub first: u64,
    /// The last record that verifies. It is before `first` if none does.
    pub last: u64,
    /// The last record that a node says it has executed.
    pub executed: u64,
}

impl TailRecords {
    /// Returns a warning that names the records which no certificate proves, if there are any.
    #[must_use]
    pub fn unproved_warning(self) -> Option<String> {
        (self.executed > self.last).then(|| {
            format!(
                "a node has reported the final records {} to {}, but the bucket has no readable \
                 proof of them, so their events are left out; keep that node's volume, and back up \
                 each surviving node",
                self.last + 1,
                self.executed
            )
        })
    }
}

/// The parsed name of a stored tail: `FIRST-LAST-EXECUTED-TIME-BYTES-HASH[.KEY]`.
pub(crate) struct TailName {
    pub(crate) records: TailRecords,
    pub(crate) time_ms: u64,
    pub(crate) object: Object,
}

impl TailName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (numbers, object) = name.rsplit_once('-')?;
        let numbers: Vec<u64> =
            numbers.split('-').map(str::parse).collect::<Result<_, _>>().ok()?;
        let [first, last, executed, time_ms, bytes] = numbers.try_into().ok()?;

        let object = Object { bytes, ..Object::parse_name(object)? };
        let records = TailRecords { first, last, executed };
        (bytes <= MAX_TAIL as u64).then_some(Self { records, time_ms, object })
    }
}

impl ManifestView {
    /// Notes that `tail` was stored with this backup, if it proves any record.
    pub(crate) fn announce_tail(&mut self, tail: TailRecords) {
        if tail.first <= tail.last {
            self.node = format!("{}{ANNOUNCEMENT}{})", self.node, tail.last);
        }
    }

    /// Returns the last record of the tail that was stored with this backup. Nothing proves that
    /// number, so it may only cause a warning, or make a restore wait.
    pub(crate) fn announced_tail(&self) -> Option<u64> {
        self.node.rsplit_once(ANNOUNCEMENT)?.1.strip_suffix(')')?.parse().ok()
    }
}
