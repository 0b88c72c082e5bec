//! The tests that a value or a range stands for. Both grammars use them.

use super::{
    Expr, Field, Number, Phrase, Predicate, Test,
    token::Literal,
    value::{period, typed},
};
use cretoai_entry::clip_subject;
use jiff::tz::TimeZone;
use std::ops::{Bound, Range};

/// These names stand before a colon like those of fields, but select another kind of test.
pub(super) const FUNCTIONS: [&str; 2] = ["contains", "_exists_"];

/// Returns the test of a term in the default syntax. `name` is the text before its colon.
pub(super) fn term(
    name: Option<&str>,
    literal: Literal,
    zone: &TimeZone,
) -> Result<Expr<Test>, &'static str> {
    let Literal { pieces, text, is_prefix } = &literal;
    let test = match name {
        Some("since" | "until") if pieces.is_empty() => {
            return Err("write recordTime:>=now-1h for a period, or /since for a member");
        }
        Some(name) if !FUNCTIONS.contains(&name) => {
            return field_term(Field::named(name), literal, zone);
        }
        _ if !pieces.is_empty() => {
            return Err("this * needs a field; use contains:\"text\" for a part of a word");
        }
        None if literal.is_wildcard() => return Ok(Expr::All(Vec::new())),
        _ if text.is_empty() => return Err("this term is empty"),
        None => Test::Phrase(Phrase::new(text, *is_prefix)),
        Some("contains") => Test::Contains(text.to_lowercase()),
        Some(_) if *is_prefix => return Err("a field's name cannot have a wildcard"),
        Some(_) => Test::Field(Field::named(text), Predicate::Exists),
    };
    Ok(Expr::Leaf(test))
}

/// Returns the test of a field for a value, which may have wildcards.
pub(super) fn field_term(
    field: Field,
    literal: Literal,
    zone: &TimeZone,
) -> Result<Expr<Test>, &'static str> {
    if !literal.pieces.is_empty() {
        let predicate = match field {
            Field::RecordTime | Field::EventTime => return Err("a time cannot have a wildcard"),
            Field::Message | Field::Sha256 => {
                Predicate::WordWildcard(literal.pattern().lowercase())
            }
            _ => Predicate::Wildcard(literal.pattern()),
        };
        return Ok(Expr::Leaf(Test::Field(field, predicate)));
    }
    let (is_wildcard, Literal { text, is_prefix, .. }) = (literal.is_wildcard(), literal);
    let text = match field {
        _ if is_wildcard => return Ok(Expr::Leaf(Test::Field(field, Predicate::Exists))),
        Field::RecordTime | Field::EventTime => {
            let period = period(&text, zone).filter(|_| !is_prefix);
            let period = period.ok_or("name a day, as in 2026-03-01, or compare, as in >now-1h")?;
            return Ok(Expr::Leaf(Test::Field(field, Predicate::Times(period))));
        }
        Field::Result if !is_prefix && !["success", "failure", "denied"].contains(&&*text) => {
            return Err("result is success, failure or denied; /result is the event's own member");
        }
        Field::Message if !text.is_empty() => {
            let phrase = Phrase::new(&text, is_prefix);
            // The first test is the one that an index can rule out.
            let tests =
                [Test::Phrase(phrase.clone()), Test::Field(field, Predicate::Phrase(phrase))];
            return Ok(Expr::All(tests.map(Expr::Leaf).into()));
        }
        Field::Sha256 => text.to_ascii_lowercase(),
        Field::Path(..) => text,
        _ => clip_subject(&text).to_owned(),
    };
    Ok(if is_prefix {
        Expr::Leaf(Test::Field(field, Predicate::Prefix(text)))
    } else {
        equals(field, text)
    })
}

/// Returns the test of a field for a whole value, or for the number, network or period it spells.
pub(crate) fn equals(field: Field, text: String) -> Expr<Test> {
    let typed = typed(&field, &text);
    let test = |predicate| Expr::Leaf(Test::Field(field.clone(), predicate));
    Expr::any([Predicate::Equals(text)].into_iter().chain(typed).map(test).collect())
}

/// Whether a field's name suggests a date. That of a duration, such as `response_time`, does not.
pub(super) fn is_timestamp(field: &Field) -> bool {
    let name = field.name().trim_start_matches('/').to_ascii_lowercase();
    name.ends_with("timestamp") || name == "time" || name == "date"
}

/// One end of a range.
pub(super) enum Limit {
    Number(Number),
    /// An instant in Unix milliseconds, and the length of the last unit that its text names.
    Time(u64, u64),
    /// A span of Unix milliseconds that the range includes or excludes as a whole.
    Period(Range<u64>),
}

impl Limit {
    fn period(&self) -> Option<Range<u64>> {
        match self {
            Self::Number(_) => None,
            Self::Time(ms, _) => Some(*ms..ms.saturating_add(1)),
            Self::Period(period) => Some(period.clone()),
        }
    }
}

pub(super) fn range(low: Bound<&Limit>, high: Bound<&Limit>) -> Result<Predicate, &'static str> {
    use Bound::{Excluded, Included, Unbounded};
    const EMPTY: &str = "this range is empty; write the lower limit first";
    let number = |bound: Bound<&Limit>| match bound {
        Included(Limit::Number(number)) => Some(Included(number.clone())),
        Excluded(Limit::Number(number)) => Some(Excluded(number.clone())),
        Unbounded => Some(Unbounded),
        _ => None,
    };
    // A range of times includes its start, and excludes its end.
    let time = |bound: Bound<&Limit>, is_end: bool| match bound {
        Included(limit) => limit.period().map(|own| if is_end { own.end } else { own.start }),
        Excluded(limit) => limit.period().map(|own| if is_end { own.start } else { own.end }),
        Unbounded => Some(if is_end { u64::MAX } else { 0 }),
    };
    match (number(low).zip(number(high)), time(low, false).zip(time(high, true))) {
        (Some((Unbounded, Unbounded)), _) => Ok(Predicate::Exists),
        (Some((Included(low) | Excluded(low), Included(high) | Excluded(high))), _)
            if low > high =>
        {
            Err(EMPTY)
        }
        (Some((low, high)), _) => Ok(Predicate::Numbers(low, high)),
        (_, Some((start, end))) if end <= start => Err(EMPTY),
        (_, Some((start, end))) => Ok(Predicate::Times(start..end)),
        _ => Err("both limits must be numbers, or both times"),
    }
}
