//! Where an extract starts and ends, for a server that seeks and for a writer that streams.
//!
//! An extract runs from the last [`Position::Start`] to the last [`Position::End`] before the first
//! [`Position::Past`]. Both ends executed a payload, because observers anchor only such records.

/// How far a correct chain's time can be ahead of the local clock.
const CLOCK_SKEW_MS: u64 = 1_000;

/// What a record can be in an extract.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Position {
    /// It precedes the period, and can be the first record.
    Start,
    /// It precedes the period.
    Before,
    /// It can be the last record.
    End,
    /// It is included if a later record is.
    Between,
    /// Neither it nor a later record is included.
    Past,
}

/// The period of an extract, and the margin by which its records reach past it.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    since_ms: u64,
    until_ms: Option<u64>,
    margin_ms: u64,
}

impl Bounds {
    /// The most records that are searched for either end.
    pub const MAX_SEARCHED: usize = 4_096;

    /// All values are milliseconds.
    #[must_use]
    pub const fn new(since_ms: u64, until_ms: Option<u64>, margin_ms: u64) -> Self {
        Self { since_ms, until_ms, margin_ms }
    }

    /// An end in the future closes nothing: if chain time is ahead, its entries are yet to come.
    #[must_use]
    pub fn passed(until_ms: Option<u64>, now_ms: u64) -> Option<u64> {
        until_ms.filter(|until_ms| *until_ms <= now_ms.saturating_add(CLOCK_SKEW_MS))
    }

    /// The period's end, if a last record of this time proves it.
    #[must_use]
    pub fn closed_by(&self, end_ms: u64) -> Option<u64> {
        self.until_ms.filter(|until_ms| *until_ms <= end_ms)
    }

    /// The end of the margin, exclusive.
    #[must_use]
    pub fn limit_ms(&self) -> u64 {
        self.until_ms.map_or(u64::MAX, |until_ms| until_ms.saturating_add(self.margin_ms))
    }

    /// The position of a record. `end_ms` is the time of the last [`Position::End`] before it.
    #[must_use]
    pub fn position(
        &self,
        time_ms: u64,
        has_executed: bool,
        opens_chain: bool,
        end_ms: Option<u64>,
    ) -> Position {
        let is_closed = end_ms.and_then(|end_ms| self.closed_by(end_ms)).is_some();
        if time_ms < self.since_ms {
            if has_executed || opens_chain { Position::Start } else { Position::Before }
        } else if is_closed && (opens_chain || time_ms >= self.limit_ms()) {
            Position::Past
        } else if has_executed {
            Position::End
        } else {
            Position::Between
        }
    }
}
