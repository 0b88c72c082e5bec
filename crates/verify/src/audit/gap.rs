//! Intervals of a period for which nobody vouches.

/// Why nobody vouches for an interval, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum GapKind {
    /// A restore discarded whatever was recorded then.
    Lost,
    /// Entries appeared long after their time, although the chain was observed.
    Late,
    /// The chain was not observed.
    Unwitnessed,
}

impl GapKind {
    /// The word in reports.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Late => "late",
            Self::Unwitnessed => "unwitnessed",
        }
    }
}

/// An interval for which nobody vouches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Gap {
    /// The reason.
    pub kind: GapKind,
    /// The start in Unix milliseconds, inclusive.
    pub from_ms: u64,
    /// The end, exclusive.
    pub to_ms: u64,
}

impl Gap {
    pub(super) const fn length_ms(&self) -> u64 {
        self.to_ms - self.from_ms
    }
}

pub(super) const fn gap(kind: GapKind, from_ms: u64, to_ms: u64) -> Gap {
    Gap { kind, from_ms, to_ms }
}

/// Sorts gaps, clips them to the period, and joins those of one kind that touch.
pub(super) fn normalize(mut gaps: Vec<Gap>, (start, end): (u64, u64)) -> Vec<Gap> {
    gaps.sort_unstable();
    let mut joined = Vec::<Gap>::new();
    let clip = |whole: &Gap| gap(whole.kind, whole.from_ms.max(start), whole.to_ms.min(end));
    for next in gaps.iter().map(clip) {
        match joined.last_mut() {
            _ if next.from_ms >= next.to_ms => {}
            Some(last) if last.kind == next.kind && next.from_ms <= last.to_ms => {
                last.to_ms = last.to_ms.max(next.to_ms);
            }
            _ => joined.push(next),
        }
    }
    joined
}
