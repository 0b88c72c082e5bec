//! The grammar. `NOT` binds tighter than `AND`, and `AND` tighter than `OR`.
//!
//! Invariant: syntax that Lucene or Kibana would read differently is an error, never a word.

use super::{Expr, Field, Number, Phrase, Predicate, Test};
use cretoai_entry::clip_subject;
use nom::{
    Err, IResult, Parser,
    branch::alt,
    bytes::complete::{tag, take_while},
    character::complete::{anychar, char, none_of, one_of, satisfy},
    combinator::{cut, eof, not, opt, peek, recognize},
    error::{ErrorKind, ParseError},
    multi::{many0, many0_count, many1_count, separated_list1},
    sequence::{delimited, preceded, terminated},
};
use std::{cell::Cell, fmt, ops::Bound};

const MAX_BYTES: usize = 2_048;
const MAX_DEPTH: usize = 16;
/// Each may be evaluated for every entry of a scan.
const MAX_TERMS: usize = 64;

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

struct Mistake {
    /// The number of bytes from the mistake to the end.
    remaining: usize,
    message: String,
}

impl ParseError<&str> for Mistake {
    fn from_error_kind(input: &str, _: ErrorKind) -> Self {
        Self { remaining: input.len(), message: String::new() }
    }

    fn append(_: &str, _: ErrorKind, other: Self) -> Self {
        other
    }
}

type Parsed<'a, T> = IResult<&'a str, T, Mistake>;
type ParseTime<'c> = &'c dyn Fn(&str) -> Result<u64, String>;

fn mistake(at: &str, message: impl Into<String>) -> Err<Mistake> {
    Err::Failure(Mistake { remaining: at.len(), message: message.into() })
}

pub(super) fn query(text: &str, parse_time: ParseTime<'_>) -> Result<Expr<Test>, SyntaxError> {
    let position = |bytes: usize| text[..text.floor_char_boundary(bytes)].chars().count();
    if text.len() > MAX_BYTES {
        let message = format!("a query has at most {MAX_BYTES} bytes");
        return Err(SyntaxError { position: position(MAX_BYTES), message });
    }
    let grammar = Grammar { depth: 0, field: None, terms: &Cell::new(0), parse_time };
    let parsed = grammar.any(text).and_then(|(rest, expr)| match rest.trim_start() {
        "" => Ok(expr),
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

fn space(input: &str) -> Parsed<'_, &str> {
    take_while(char::is_whitespace)(input)
}

fn keyword<'a>(word: &'static str) -> impl Parser<&'a str, Output = &'a str, Error = Mistake> {
    let boundary = satisfy(|next| next.is_whitespace() || "()\"".contains(next));
    preceded(space, terminated(tag(word), peek(alt((eof, recognize(boundary))))))
}

fn operator<'a>(
    word: &'static str,
    symbol: &'static str,
) -> impl Parser<&'a str, Output = &'a str, Error = Mistake> {
    alt((keyword(word), preceded(space, tag(symbol))))
}

/// Unquoted text up to a space, a bracket or one of `ends`, with its escapes.
fn unquoted<'a>(ends: &'static str) -> impl Parser<&'a str, Output = &'a str, Error = Mistake> {
    let is_plain = move |next: char| {
        !next.is_whitespace() && !"()[]{}\"\\".contains(next) && !ends.contains(next)
    };
    recognize(many1_count(alt((preceded(char('\\'), anychar), satisfy(is_plain)))))
}

const NESTED_FIELD: &str =
    "a value is expected, not a field; put one with a colon in double quotes";

/// The rest after a name and its colon, and the name.
fn field_name(input: &str) -> Option<(&str, &str)> {
    terminated(unquoted(":"), char(':'))
        .parse(input)
        .ok()
        .filter(|_| !input.starts_with(['<', '>']))
}

/// A word, a value or a quoted text, without its escapes.
struct Literal {
    text: String,
    is_prefix: bool,
}

impl Literal {
    const fn is_wildcard(&self) -> bool {
        self.is_prefix && self.text.is_empty()
    }
}

/// Removes the escapes of the unquoted text `raw`, with which `input` starts.
fn unescape(input: &str, raw: &str) -> Result<Literal, Err<Mistake>> {
    let (mut text, mut characters) = (String::new(), raw.char_indices());
    while let Some((offset, character)) = characters.next() {
        let problem = match character {
            '\\' => {
                text.extend(characters.next().map(|(_, escaped)| escaped));
                continue;
            }
            '*' if offset + 1 == raw.len() => return Ok(Literal { text, is_prefix: true }),
            '*' => "* is allowed only at the end; use contains:\"text\" for a part of a word",
            '?' | '~' | '^' => "?, ~ and ^ are not supported; put the text in double quotes",
            '=' | '!' | '<' | '>' => {
                "write field:value, NOT field:value or field:>=5, or put the text in double quotes"
            }
            '&' | '|' => "write AND or OR between spaces, or put the text in double quotes",
            '\'' | '‘' | '“' | '”' | '„' | '«' if offset == 0 => {
                "use straight double quotes"
            }
            _ => {
                text.push(character);
                continue;
            }
        };
        return Err(mistake(&input[offset..], problem));
    }
    Ok(Literal { text, is_prefix: false })
}

fn quoted(input: &str) -> Parsed<'_, Literal> {
    let content = many0_count(alt((preceded(char('\\'), anychar), none_of("\"\\"))));
    let (rest, (raw, star)): (_, (&str, _)) =
        (delimited(char('"'), recognize(content), char('"')), opt(char('*')))
            .parse(input)
            .map_err(|_: Err<Mistake>| mistake(input, "this quote is not closed"))?;
    // Other backslashes stay, as in a Windows path.
    let pieces: Vec<String> = raw.split("\\\\").map(|piece| piece.replace("\\\"", "\"")).collect();
    Ok((rest, Literal { text: pieces.join("\\"), is_prefix: star.is_some() }))
}

fn literal(input: &str) -> Parsed<'_, Literal> {
    let (rest, literal) = if input.starts_with('"') {
        quoted(input)?
    } else {
        let (rest, raw) = unquoted("").parse(input).map_err(|_| match input.chars().next() {
            None => mistake(input, "the query ends where a term is expected"),
            Some(other) => mistake(input, format!("a term is expected, not {other}")),
        })?;
        if ["AND", "OR", "NOT", "TO"].contains(&&*raw.to_ascii_uppercase()) {
            let problem =
                if raw.starts_with(char::is_lowercase) || raw.ends_with(char::is_lowercase) {
                    format!("write the operator in capitals, or \"{raw}\" for the word")
                } else {
                    format!("a term is expected, not {raw}")
                };
            // "to" is no operator outside a range.
            if !raw.eq_ignore_ascii_case("to") || raw == "TO" {
                return Err(mistake(input, problem));
            }
        }
        if raw.len() > 2 && raw.starts_with('/') && raw.ends_with('/') {
            let problem = "regular expressions are not supported; put a path in double quotes";
            return Err(mistake(input, problem));
        }
        (rest, unescape(input, raw)?)
    };
    match rest.chars().next().filter(|next| !next.is_whitespace() && !")]}".contains(*next)) {
        Some(next) => Err(mistake(rest, format!("put a space or a backslash before {next}"))),
        None => Ok((rest, literal)),
    }
}

/// Whether a text is a number with a unit, such as `5s`, which would pass for an age.
fn is_quantity(text: &str) -> bool {
    let text = text.trim_start_matches(['-', '+']);
    let unit = text.trim_start_matches(|next: char| next.is_ascii_digit());
    unit.len() < text.len() && !unit.starts_with('-')
}

#[derive(Clone, Copy)]
enum Limit {
    Number(Number),
    Time(u64),
}

#[derive(Clone, Copy)]
struct Grammar<'c> {
    depth: usize,
    /// The name before the colon, inside its value.
    field: Option<&'c str>,
    terms: &'c Cell<usize>,
    parse_time: ParseTime<'c>,
}

fn combined(mut operands: Vec<Expr<Test>>, with: fn(Vec<Expr<Test>>) -> Expr<Test>) -> Expr<Test> {
    if operands.len() == 1 { operands.swap_remove(0) } else { with(operands) }
}

impl Grammar<'_> {
    fn any(self, input: &str) -> Parsed<'_, Expr<Test>> {
        let operands = separated_list1(operator("OR", "||"), cut(|input| self.all(input)));
        operands.map(|operands| combined(operands, Expr::Any)).parse(input)
    }

    fn all(self, input: &str) -> Parsed<'_, Expr<Test>> {
        let end = alt((operator("OR", "||"), preceded(space, alt((eof, tag(")"))))));
        let further = preceded((not(end), opt(operator("AND", "&&"))), |input| self.unary(input));
        let (rest, (first, mut others)) =
            (|input| self.unary(input), many0(further)).parse(input)?;
        others.insert(0, first);
        Ok((rest, combined(others, Expr::All)))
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
        match field_name(input) {
            Some(_) if self.field.is_some() => Err(mistake(input, NESTED_FIELD)),
            Some((rest, _)) if rest.starts_with(' ') && field_name(rest.trim_start()).is_some() => {
                Err(mistake(rest.trim_start(), NESTED_FIELD))
            }
            Some((rest, raw)) => {
                let name = unescape(input, raw)?;
                if name.is_prefix && !(raw == "*" && rest.starts_with('*')) {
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

    fn term(self, literal: Literal) -> Result<Expr<Test>, &'static str> {
        let (is_wildcard, Literal { text, is_prefix }) = (literal.is_wildcard(), literal);
        let phrase = Phrase::new(&text, is_prefix);
        let field = match self.field {
            None if is_wildcard => return Ok(Expr::All(Vec::new())),
            None | Some("contains" | "_exists_") if text.is_empty() => {
                return Err("this term is empty");
            }
            None => return Ok(Expr::Leaf(Test::Phrase(phrase))),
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
                return Err("compare a time, as in >=2026-03-01 or [2026-03-01 TO 2026-03-02}");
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
        let predicate = if is_prefix { Predicate::Prefix(text) } else { Predicate::Equals(text) };
        Ok(Expr::Leaf(Test::Field(field, predicate)))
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
            _ if literal.is_prefix => return Err(mistake(input, "a limit cannot have a wildcard")),
            Some(number) => Limit::Number(number),
            None if !is_time && is_quantity(&literal.text) => {
                return Err(mistake(
                    input,
                    "write a number without a unit, a date, or an age as now-15m",
                ));
            }
            // Kibana writes an age as now-15m.
            None => Limit::Time(
                (self.parse_time)(literal.text.strip_prefix("now-").unwrap_or(&literal.text))
                    .map_err(|why| {
                        let kind = if is_time { "a time" } else { "a number or a time" };
                        mistake(input, format!("this is not {kind}: {why}"))
                    })?,
            ),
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
        let predicate = range(low, high).map_err(|problem| mistake(input, problem))?;
        Ok((rest, predicate))
    }
}

fn range(low: Bound<Limit>, high: Bound<Limit>) -> Result<Predicate, &'static str> {
    use Bound::{Excluded, Included, Unbounded};
    const EMPTY: &str = "this range is empty; write the lower limit first";
    let number = |bound| match bound {
        Included(Limit::Number(number)) => Some(Included(number)),
        Excluded(Limit::Number(number)) => Some(Excluded(number)),
        Unbounded => Some(Unbounded),
        _ => None,
    };
    // A range of times includes its start, and excludes its end.
    let time = |bound, is_end: bool| match bound {
        Included(Limit::Time(ms)) => Some(ms.saturating_add(is_end.into())),
        Excluded(Limit::Time(ms)) => Some(ms.saturating_add((!is_end).into())),
        Unbounded => Some(if is_end { u64::MAX } else { 0 }),
        _ => None,
    };
    match (number(low).zip(number(high)), time(low, false).zip(time(high, true))) {
        (Some((Unbounded, Unbounded)), _) => Ok(Predicate::Exists),
        (Some((Included(low) | Excluded(low), Included(high) | Excluded(high))), _)
            if low.compare(high).is_gt() =>
        {
            Err(EMPTY)
        }
        (Some((low, high)), _) => Ok(Predicate::Numbers(low, high)),
        (_, Some((start, end))) if end <= start => Err(EMPTY),
        (_, Some((start, end))) => Ok(Predicate::Times(start..end)),
        _ => Err("both limits must be numbers, or both times"),
    }
}
