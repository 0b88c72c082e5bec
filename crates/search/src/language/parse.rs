//! The grammar. `NOT` binds tighter than `AND`, and `AND` tighter than `OR`.
//!
//! Invariant: syntax that Lucene or Kibana would read differently is an error or gets advice.

use super::{
    Expr, Field, Number, Phrase, Predicate, Test, Wildcard,
    token::{
        Literal, Mistake, NESTED_FIELD, Parsed, compared_name, field_name, keyword, kql_escape,
        literal, mistake, operator, space, unescape,
    },
    value::{network, period, precision_ms, typed},
};
use crate::{Notice, time::rfc3339};
use cretoai_entry::clip_subject;
use nom::{
    Err, Parser,
    branch::alt,
    bytes::complete::tag,
    character::complete::{char, one_of},
    combinator::{cut, eof, not, opt},
    multi::{many0, separated_list1},
    sequence::preceded,
};
use std::{
    cell::{Cell, RefCell},
    fmt,
    ops::Bound,
};

const MAX_BYTES: usize = 2_048;
const MAX_DEPTH: usize = 16;
/// Each may be evaluated for every entry of a scan.
const MAX_TERMS: usize = 64;
const MAX_ADVICE: usize = 4;

/// Why a text is no query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The number of characters before the mistake.
    pub position: usize,
    /// What is wrong, and what to write instead.
    pub message: String,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at character {}: {}", self.position + 1, self.message)
    }
}

impl std::error::Error for SyntaxError {}

type ParseTime<'c> = &'c dyn Fn(&str) -> Result<u64, String>;

/// What the spelling of a query tells beside its meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Notes {
    pub(super) advice: Vec<Notice>,
    pub(super) needs_revision: bool,
}

pub(super) fn query(
    text: &str,
    parse_time: ParseTime<'_>,
) -> Result<(Expr<Test>, Notes), SyntaxError> {
    let position = |bytes: usize| text[..text.floor_char_boundary(bytes)].chars().count();
    if text.len() > MAX_BYTES {
        let message = format!("a query has at most {MAX_BYTES} bytes");
        return Err(SyntaxError { position: position(MAX_BYTES), message });
    }
    let notes = &RefCell::default();
    let grammar = Grammar { depth: 0, field: None, terms: &Cell::new(0), notes, parse_time };
    if let Some(escape) = kql_escape(text) {
        grammar.advise("escape_not_decoded", format!(
            "{escape} is not decoded as in Kibana; write the character itself in double quotes, \
             or \\\\ for a backslash"
        ));
    }
    let parsed = grammar.any(text).and_then(|(rest, expr)| match rest.trim_start() {
        "" => Ok((expr, notes.take())),
        rest => Err(mistake(rest, "this parenthesis closes nothing")),
    });
    parsed.map_err(|error| match error {
        Err::Error(Mistake { remaining, message })
        | Err::Failure(Mistake { remaining, message }) => {
            SyntaxError { position: position(text.len() - remaining), message }
        }
        Err::Incomplete(_) => {
            SyntaxError { position: position(text.len()), message: "the query ends early".into() }
        }
    })
}

/// Whether a text is a number with a unit, such as `5s`, which would pass for an age.
fn is_quantity(text: &str) -> bool {
    let text = text.trim_start_matches(['-', '+']);
    let unit = text.trim_start_matches(|next: char| next.is_ascii_digit());
    unit.len() < text.len() && !unit.starts_with('-')
}

/// Whether a field's name suggests a date. That of a duration, such as `response_time`, does not.
fn is_timestamp(field: &Field) -> bool {
    let name = field.name().trim_start_matches('/').to_ascii_lowercase();
    name.ends_with("timestamp") || name == "time" || name == "date"
}

enum Limit {
    Number(Number),
    /// Unix milliseconds, and the length of the last unit that its text names.
    Time(u64, u64),
}

#[derive(Clone, Copy)]
struct Grammar<'c> {
    depth: usize,
    /// The name before the colon, inside its value.
    field: Option<&'c str>,
    terms: &'c Cell<usize>,
    notes: &'c RefCell<Notes>,
    parse_time: ParseTime<'c>,
}

fn combined(mut operands: Vec<Expr<Test>>, with: fn(Vec<Expr<Test>>) -> Expr<Test>) -> Expr<Test> {
    if operands.len() == 1 { operands.swap_remove(0) } else { with(operands) }
}

/// The field of which an expression demands a value.
fn valued_field(expr: &Expr<Test>) -> Option<&Field> {
    use Predicate::{Equals, Prefix, Wildcard};
    match expr {
        Expr::Leaf(Test::Field(field, Equals(_) | Prefix(_) | Wildcard(_))) => Some(field),
        Expr::Any(operands) => valued_field(operands.first()?),
        _ => None,
    }
}

/// Where no operator precedes it, `not` before a word is as likely text, as in `file not found`.
fn refuse_ambiguous_not(input: &str) -> Parsed<'_, ()> {
    let is_word = |text: &str| {
        !text.starts_with('"')
            && field_name(text).or_else(|| compared_name(text)).is_none()
            && literal(text).is_ok()
    };
    match keyword("NOT").parse(input) {
        Ok((rest, spelling)) if spelling != "NOT" && is_word(rest.trim_start()) => {
            Err(mistake(input.trim_start(), "write NOT, or put the text in double quotes"))
        }
        _ => Ok((input, ())),
    }
}

impl Grammar<'_> {
    fn advise(self, code: &'static str, message: String) {
        let (advice, notice) = (&mut self.notes.borrow_mut().advice, Notice::new(code, message));
        if advice.len() < MAX_ADVICE && !advice.contains(&notice) {
            advice.push(notice);
        }
    }

    fn any(self, input: &str) -> Parsed<'_, Expr<Test>> {
        refuse_ambiguous_not(input)?;
        let operands = separated_list1(operator("OR", "||"), cut(|input| self.all(input)));
        operands.map(|operands| combined(operands, Expr::Any)).parse(input)
    }

    fn all(self, input: &str) -> Parsed<'_, Expr<Test>> {
        let end = alt((operator("OR", "||"), preceded(space, alt((eof, tag(")"))))));
        let and = alt((operator("AND", "&&").map(Some), refuse_ambiguous_not.map(|()| None)));
        let further = (preceded(not(end), and), |input| self.unary(input));
        let (rest, (first, others)) = (|input| self.unary(input), many0(further)).parse(input)?;
        let mut operands = vec![first];
        for (operator, operand) in others {
            if let Some(field) = valued_field(&operand).filter(|_| operator.is_none())
                && operands.iter().any(|earlier| valued_field(earlier) == Some(field))
            {
                self.advise(
                    "values_must_all_match",
                    format!(
                        "two values of {field} must both match; write {field}:(a OR b) for either"
                    ),
                );
            }
            operands.push(operand);
        }
        Ok((rest, combined(operands, Expr::All)))
    }

    fn nested(self, at: &str) -> Result<Self, Err<Mistake>> {
        if self.depth == MAX_DEPTH {
            return Err(mistake(at, format!("a query is nested at most {MAX_DEPTH} deep")));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }

    fn unary(self, input: &str) -> Parsed<'_, Expr<Test>> {
        let input = input.trim_start();
        let is_sign = |next: char| {
            next == '-' || next == ' ' || (self.field.is_some() && next.is_ascii_digit())
        };
        if input.strip_prefix('-').is_some_and(|rest| rest.starts_with(is_sign)) {
            return Err(mistake(input, "write NOT, or put the text in double quotes"));
        }
        if input.starts_with('+') {
            return Err(mistake(input, "write AND, or put the text in double quotes"));
        }
        if let Ok((rest, _)) = alt((keyword("NOT"), tag("-"), tag("!"))).parse(input) {
            let (rest, operand) = self.nested(input)?.unary(rest)?;
            return Ok((rest, Expr::Not(Box::new(operand))));
        }
        match field_name(input).or_else(|| compared_name(input).filter(|_| self.field.is_none())) {
            Some(_) if self.field.is_some() => Err(mistake(input, NESTED_FIELD)),
            Some((rest, _)) if rest.starts_with(' ') && field_name(rest.trim_start()).is_some() => {
                Err(mistake(rest.trim_start(), NESTED_FIELD))
            }
            Some((rest, raw)) => {
                self.notes.borrow_mut().needs_revision |= !input[raw.len()..].starts_with(':');
                let name = unescape(input, raw)?;
                if name.has_star() && !(raw == "*" && rest.starts_with('*')) {
                    return Err(mistake(input, "the name of a field cannot have a wildcard"));
                }
                let field = Some(name.text.as_str()).filter(|_| !name.is_prefix);
                Grammar { field, ..self }.value(rest.trim_start())
            }
            None => self.value(input),
        }
    }

    fn value(self, input: &str) -> Parsed<'_, Expr<Test>> {
        if let Some(rest) = input.strip_prefix('(') {
            let (rest, group) = self.nested(input)?.any(rest)?;
            let rest = rest.trim_start().strip_prefix(')');
            return Ok((
                rest.ok_or_else(|| mistake(input, "this parenthesis is not closed"))?,
                group,
            ));
        }
        self.terms.update(|terms| terms + 1);
        if self.terms.get() > MAX_TERMS {
            return Err(mistake(input, format!("a query has at most {MAX_TERMS} terms")));
        }
        if input.starts_with(['<', '>', '[', '{']) {
            let name = self.field.filter(|name| !["contains", "_exists_"].contains(name));
            let problem = "a comparison needs a field, as in status:>=400; or use double quotes";
            let field = Field::named(name.ok_or_else(|| mistake(input, problem))?);
            let (rest, predicate) = self.comparison(&field, input)?;
            return Ok((rest, Expr::Leaf(Test::Field(field, predicate))));
        }
        let (rest, literal) = literal(input)?;
        Ok((rest, self.term(literal).map_err(|problem| mistake(input, problem))?))
    }

    fn wildcard(self, literal: Literal) -> Result<Test, &'static str> {
        let Literal { mut pieces, text, is_prefix } = literal;
        pieces.push(text);
        pieces.extend(is_prefix.then(String::new));
        let name = self.field.filter(|name| !["contains", "_exists_"].contains(name));
        let name =
            name.ok_or("this * needs a field; use contains:\"text\" for a part of a word")?;
        let (field, pattern) = (Field::named(name), Wildcard(pieces));
        let predicate = match field {
            Field::RecordTime | Field::EventTime => return Err("a time cannot have a wildcard"),
            Field::Message | Field::Sha256 => Predicate::WordWildcard(pattern.lowercase()),
            _ => Predicate::Wildcard(pattern),
        };
        Ok(Test::Field(field, predicate))
    }

    fn term(self, literal: Literal) -> Result<Expr<Test>, &'static str> {
        if !literal.pieces.is_empty() {
            return self.wildcard(literal).map(Expr::Leaf);
        }
        let (is_wildcard, Literal { text, is_prefix, .. }) = (literal.is_wildcard(), literal);
        let phrase = Phrase::new(&text, is_prefix);
        let field = match self.field {
            None if is_wildcard => return Ok(Expr::All(Vec::new())),
            None | Some("contains" | "_exists_") if text.is_empty() => {
                return Err("this term is empty");
            }
            None => {
                if network(&text).is_some() {
                    let message = format!("a network needs a field; write address:\"{text}\"");
                    self.advise("network_without_field", message);
                }
                return Ok(Expr::Leaf(Test::Phrase(phrase)));
            }
            Some("contains") => return Ok(Expr::Leaf(Test::Contains(text.to_lowercase()))),
            Some("_exists_") if is_prefix => return Err("a field's name cannot have a wildcard"),
            Some("_exists_") => {
                return Ok(Expr::Leaf(Test::Field(Field::named(&text), Predicate::Exists)));
            }
            Some("since" | "until") => {
                return Err("write recordTime:>=now-1h for a period, or /since for a member");
            }
            Some(name) => Field::named(name),
        };
        let text = match field {
            _ if is_wildcard => return Ok(Expr::Leaf(Test::Field(field, Predicate::Exists))),
            Field::RecordTime | Field::EventTime => {
                let period = period(&text).filter(|_| !is_prefix);
                let period =
                    period.ok_or("name a day, as in 2026-03-01, or compare, as in >now-1h")?;
                return Ok(Expr::Leaf(Test::Field(field, Predicate::Times(period))));
            }
            Field::Result if !is_prefix && !["success", "failure", "denied"].contains(&&*text) => {
                return Err(
                    "result is success, failure or denied; /result is the event's own member",
                );
            }
            Field::Message if !text.is_empty() => {
                // The first test is the one that an index can rule out.
                let tests =
                    [Test::Phrase(phrase.clone()), Test::Field(field, Predicate::Phrase(phrase))];
                return Ok(Expr::All(tests.map(Expr::Leaf).into()));
            }
            Field::Sha256 => text.to_ascii_lowercase(),
            Field::Path(..) => text,
            _ => clip_subject(&text).to_owned(),
        };
        self.notes.borrow_mut().needs_revision |= network(&text).is_some();
        let typed = typed(&field, &text).filter(|_| !is_prefix);
        let predicate = if is_prefix { Predicate::Prefix(text) } else { Predicate::Equals(text) };
        let test = |predicate| Expr::Leaf(Test::Field(field.clone(), predicate));
        Ok(combined([predicate].into_iter().chain(typed).map(test).collect(), Expr::Any))
    }

    /// Returns `None` for the open end of a range.
    fn limit<'a>(self, field: &Field, input: &'a str) -> Parsed<'a, Option<Limit>> {
        let input = input.trim_start();
        let (rest, literal) = literal(input)?;
        if literal.is_wildcard() {
            return Ok((rest, None));
        }
        let is_time = matches!(field, Field::RecordTime | Field::EventTime);
        let limit = match Number::parse(&literal.text).filter(|_| !is_time) {
            _ if literal.has_star() => {
                return Err(mistake(input, "a limit cannot have a wildcard"));
            }
            Some(number) => Limit::Number(number),
            None if !is_time && is_quantity(&literal.text) => {
                return Err(mistake(
                    input,
                    "write a number without a unit, a date, or an age as now-15m",
                ));
            }
            None => {
                // Kibana writes an age as now-15m, and one in months as now-1M.
                let age = literal.text.strip_prefix("now-");
                let months = age.and_then(|age| Some(format!("{}mo", age.strip_suffix('M')?)));
                let time = (self.parse_time)(months.as_deref().or(age).unwrap_or(&literal.text));
                let time = time.map_err(|why| {
                    let kind = if is_time { "a time" } else { "a number or a time" };
                    mistake(input, format!("this is not {kind}: {why}"))
                })?;
                Limit::Time(time, precision_ms(&literal.text).unwrap_or(1))
            }
        };
        Ok((rest, Some(limit)))
    }

    fn comparison<'a>(self, field: &Field, input: &'a str) -> Parsed<'a, Predicate> {
        let bound = |limit: Option<Limit>, is_inclusive| match limit {
            Some(limit) if is_inclusive => Bound::Included(limit),
            Some(limit) => Bound::Excluded(limit),
            None => Bound::Unbounded,
        };
        let (rest, (sign, equals)) = (one_of("<>[{"), opt(char('='))).parse(input)?;
        let (rest, first) = self.limit(field, rest)?;
        let (rest, low, high) = match sign {
            '<' => (rest, Bound::Unbounded, bound(first, equals.is_some())),
            '>' => (rest, bound(first, equals.is_some()), Bound::Unbounded),
            _ => {
                let expected = |at: &str| mistake(at.trim_start(), "write a range as [1 TO 5]");
                let (rest, _) = keyword("TO").parse(rest).map_err(|_| expected(rest))?;
                let (rest, second) = self.limit(field, rest)?;
                let closing = preceded(space, one_of("]}")).parse(rest).ok();
                let (rest, closing) =
                    closing.filter(|_| equals.is_none()).ok_or_else(|| expected(rest))?;
                (rest, bound(first, sign == '['), bound(second, closing == ']'))
            }
        };
        if let Bound::Excluded(Limit::Time(start, length @ 2..)) = low {
            self.advise("limit_not_rounded", rounding_advice(field, ">=", start, length));
        }
        if let Bound::Included(Limit::Time(start, length @ 2..)) = high {
            self.advise("limit_not_rounded", rounding_advice(field, "<", start, length));
        }
        let predicate =
            range(low.as_ref(), high.as_ref()).map_err(|problem| mistake(input, problem))?;
        if matches!(predicate, Predicate::Numbers(..)) && is_timestamp(field) {
            self.advise("numeric_time_limit", format!(
                "a number is compared only with numbers; if {field} holds dates, write the limit \
                 as one, such as 2026-03-01"
            ));
        }
        Ok((rest, predicate))
    }
}

/// After `>` and `<=`, Kibana takes the end of the day, minute or second that a limit names.
fn rounding_advice(field: &Field, operator: &str, start_ms: u64, length_ms: u64) -> String {
    let (start, end) = (rfc3339(start_ms), rfc3339(start_ms.saturating_add(length_ms)));
    let end = end.trim_end_matches("T00:00:00.000Z");
    format!(
        "a limit is the instant {start}, which Kibana rounds up; for that, write \
         {field}:{operator}{end}"
    )
}

fn range(low: Bound<&Limit>, high: Bound<&Limit>) -> Result<Predicate, &'static str> {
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
        Included(Limit::Time(ms, _)) => Some(ms.saturating_add(is_end.into())),
        Excluded(Limit::Time(ms, _)) => Some(ms.saturating_add((!is_end).into())),
        Unbounded => Some(if is_end { u64::MAX } else { 0 }),
        _ => None,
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
