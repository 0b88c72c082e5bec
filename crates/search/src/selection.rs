//! What a server adds to its caller's filters, to sort their matches or to warn about them.

use crate::Field;
use cretoai_entry::Cursor;
use std::{fmt, ops::Range, str::FromStr};

/// Changes which entries a scan matches. Its text is the parameter `select` of `GET /v1/scan`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// Instead of the matches, the entries that a looser reading of a term would judge otherwise.
    NearMisses,
    /// Instead of the matches, the entries that the query would judge otherwise as KQL.
    KqlDifferences,
    /// The matches with these event times, in Unix milliseconds.
    Period(Range<u64>),
    /// The matches without an event time.
    Untimed,
    /// The entries without an event time that match once the query's period is taken away.
    UntimedInAnyPeriod,
    /// The matches at these positions, in ascending order.
    Positions(Vec<Cursor>),
    /// Instead of the matches, the entries that lack a derived field which they should have,
    /// and that could match if they had it.
    Unrecognized {
        /// The field.
        field: Field,
        /// The senders that are left out of the topics of own profiles.
        busy_senders: Vec<String>,
    },
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NearMisses => f.write_str("near"),
            Self::KqlDifferences => f.write_str("kql"),
            Self::Period(Range { start, end }) => write!(f, "{start}..{end}"),
            Self::Untimed => f.write_str("untimed"),
            Self::UntimedInAnyPeriod => f.write_str("untimed-any-period"),
            Self::Positions(positions) => positions.iter().try_for_each(|at| write!(f, "{at}_")),
            Self::Unrecognized { field, busy_senders } => {
                write!(f, "unrecognized:{field}")?;
                busy_senders.iter().try_for_each(|sender| write!(f, "\n{sender}"))
            }
        }
    }
}

impl FromStr for Selection {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(rest) = text.strip_prefix("unrecognized:") {
            let mut lines = rest.split('\n');
            let field = lines.next().map(Field::named).filter(Field::needs_profile);
            let field = field.ok_or("names no derived field")?;
            return Ok(Self::Unrecognized { field, busy_senders: lines.map(Into::into).collect() });
        }
        let number = |text: &str| text.parse().map_err(|_| "is not a period");
        Ok(match (text, text.split_once("..")) {
            ("near", _) => Self::NearMisses,
            ("kql", _) => Self::KqlDifferences,
            ("untimed", _) => Self::Untimed,
            ("untimed-any-period", _) => Self::UntimedInAnyPeriod,
            (_, Some((start, end))) => Self::Period(number(start)?..number(end)?),
            (_, None) => {
                let positions = text.split_terminator('_').map(str::parse);
                let mut positions = positions.collect::<Result<Vec<Cursor>, _>>()?;
                positions.sort_unstable();
                positions.dedup();
                Self::Positions(positions)
            }
        })
    }
}
