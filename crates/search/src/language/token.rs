//! The tokens of a query: operators, names, and quoted or unquoted text.

use super::{Wildcard, lowercase};
use nom::{
    Err, IResult, Parser,
    branch::alt,
    bytes::complete::{tag, tag_no_case, take_while},
    character::complete::{anychar, char, none_of, one_of, satisfy},
    combinator::{eof, opt, peek, recognize},
    error::{ErrorKind, ParseError},
    multi::{many0_count, many1_count},
    sequence::{delimited, preceded, terminated},
};
use std::fmt;

/// Why a text is no query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The number of characters before the mistake.
    pub position: usize,
    /// What is wrong, and what to write instead.
    pub message: String,
}

impl SyntaxError {
    pub(super) fn new(text: &str, error: Err<Mistake>) -> Self {
        let Mistake { remaining, message } = match error {
            Err::Error(mistake) | Err::Failure(mistake) => mistake,
            Err::Incomplete(_) => Mistake { remaining: 0, message: "the query ends early".into() },
        };
        let before = &text[..text.floor_char_boundary(text.len() - remaining)];
        Self { position: before.chars().count(), message }
    }
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at character {}: {}", self.position + 1, self.message)
    }
}

impl std::error::Error for SyntaxError {}

pub(super) struct Mistake {
    /// The number of bytes from the mistake to the end.
    pub(super) remaining: usize,
    pub(super) message: String,
}

impl ParseError<&str> for Mistake {
    fn from_error_kind(input: &str, _: ErrorKind) -> Self {
        Self { remaining: input.len(), message: String::new() }
    }

    fn append(_: &str, _: ErrorKind, other: Self) -> Self {
        other
    }
}

pub(super) type Parsed<'a, T> = IResult<&'a str, T, Mistake>;

pub(super) fn mistake(at: &str, message: impl Into<String>) -> Err<Mistake> {
    Err::Failure(Mistake { remaining: at.len(), message: message.into() })
}

pub(super) fn space(input: &str) -> Parsed<'_, &str> {
    take_while(char::is_whitespace)(input)
}

pub(super) fn keyword<'a>(
    word: &'static str,
) -> impl Parser<&'a str, Output = &'a str, Error = Mistake> {
    let boundary = satisfy(|next| next.is_whitespace() || "()\"".contains(next));
    preceded(space, terminated(tag_no_case(word), peek(alt((eof, recognize(boundary))))))
}

pub(super) fn operator<'a>(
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

pub(super) const NESTED_FIELD: &str =
    "a value is expected, not a field; put one with a colon in double quotes";

/// The rest after a colon that follows white space. Two colons start an IPv6 address.
fn after_detached_colon(input: &str) -> Option<&str> {
    input.trim_start().strip_prefix(':').filter(|rest| !rest.starts_with(':'))
}

/// The rest after a name and its colon, and the name.
pub(super) fn field_name(input: &str) -> Option<(&str, &str)> {
    let (rest, name) = unquoted(":<>").parse(input).ok()?;
    Some((rest.strip_prefix(':').or_else(|| after_detached_colon(rest))?, name))
}

/// The comparison after a name without a colon, as in `status >= 400`, and the name.
pub(super) fn compared_name(input: &str) -> Option<(&str, &str)> {
    terminated(unquoted(":<>"), (space, peek(one_of("<>")))).parse(input).ok()
}

/// A word, a value or a quoted text, without its escapes.
#[derive(Clone)]
pub(super) struct Literal {
    /// The texts before each star but a final one.
    pub(super) pieces: Vec<String>,
    pub(super) text: String,
    /// Whether it ends with a star.
    pub(super) is_prefix: bool,
}

impl Literal {
    pub(super) const fn plain(text: String) -> Self {
        Self { pieces: Vec::new(), text, is_prefix: false }
    }

    /// The literal with a star after each of `pieces`, and then `last`.
    pub(super) fn joined(mut pieces: Vec<String>, last: String) -> Self {
        match pieces.pop_if(|_| last.is_empty()) {
            Some(text) => Self { pieces, text, is_prefix: true },
            None => Self { pieces, text: last, is_prefix: false },
        }
    }

    /// The texts before, between and after its stars.
    pub(super) fn pattern(&self) -> Wildcard {
        let pieces = self.pieces.iter().chain([&self.text]).cloned();
        Wildcard(pieces.chain(self.is_prefix.then(String::new)).collect())
    }

    pub(super) fn lowercase(&self) -> Self {
        let pieces = self.pieces.iter().map(|piece| lowercase(piece)).collect();
        Self { pieces, text: lowercase(&self.text), is_prefix: self.is_prefix }
    }

    pub(super) const fn is_wildcard(&self) -> bool {
        self.is_prefix && self.text.is_empty()
    }

    pub(super) const fn has_star(&self) -> bool {
        self.is_prefix || !self.pieces.is_empty()
    }
}

/// Removes the escapes of the unquoted text `raw`, with which `input` starts.
pub(super) fn unescape(input: &str, raw: &str) -> Result<Literal, Err<Mistake>> {
    let (mut pieces, mut text, mut characters) = (Vec::new(), String::new(), raw.char_indices());
    while let Some((offset, character)) = characters.next() {
        let problem = match character {
            '\\' => {
                text.extend(characters.next().map(|(_, escaped)| escaped));
                continue;
            }
            '*' if offset + 1 == raw.len() => return Ok(Literal { pieces, text, is_prefix: true }),
            '*' => {
                if !raw[offset + 1..].starts_with('*') {
                    pieces.push(std::mem::take(&mut text));
                }
                continue;
            }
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
    Ok(Literal { pieces, text, is_prefix: false })
}

/// The first escape in `raw` that KQL decodes to another character, and this language does not.
pub(super) fn kql_escape(mut raw: &str) -> Option<&str> {
    loop {
        raw = &raw[raw.find('\\')?..];
        match raw.as_bytes().get(1)? {
            b't' | b'r' | b'n' => return raw.get(..2),
            b'u' if raw
                .get(2..6)
                .is_some_and(|code| code.bytes().all(|b| b.is_ascii_hexdigit())) =>
            {
                return raw.get(..6);
            }
            b'\\' => raw = &raw[2..],
            _ => raw = &raw[1..],
        }
    }
}

fn quoted(input: &str) -> Parsed<'_, Literal> {
    let content = many0_count(alt((preceded(char('\\'), anychar), none_of("\"\\"))));
    let (rest, (raw, star)): (_, (&str, _)) =
        (delimited(char('"'), recognize(content), char('"')), opt(char('*')))
            .parse(input)
            .map_err(|_: Err<Mistake>| mistake(input, "this quote is not closed"))?;
    // Other backslashes stay, as in a Windows path.
    let pieces: Vec<String> = raw.split("\\\\").map(|piece| piece.replace("\\\"", "\"")).collect();
    Ok((rest, Literal { pieces: Vec::new(), text: pieces.join("\\"), is_prefix: star.is_some() }))
}

pub(super) fn literal(input: &str) -> Parsed<'_, Literal> {
    let (rest, literal) = if input.starts_with('"') {
        quoted(input)?
    } else {
        let (rest, raw) = unquoted("").parse(input).map_err(|_| match input.chars().next() {
            None => mistake(input, "the query ends where a term is expected"),
            Some(other) => mistake(input, format!("a term is expected, not {other}")),
        })?;
        // "to" is no operator outside a range.
        if ["AND", "OR", "NOT"].contains(&&*raw.to_ascii_uppercase()) || raw == "TO" {
            return Err(mistake(
                input,
                format!("a term is expected; write \"{raw}\" for the word"),
            ));
        }
        if raw.len() > 2 && raw.starts_with('/') && raw.ends_with('/') {
            let problem = "regular expressions are not supported; put a path in double quotes";
            return Err(mistake(input, problem));
        }
        (rest, unescape(input, raw)?)
    };
    if after_detached_colon(rest).is_some() {
        let problem = "a colon follows the name of a field, which has backslashes, not quotes";
        return Err(mistake(rest.trim_start(), problem));
    }
    match rest.chars().next().filter(|next| !next.is_whitespace() && !")]}".contains(*next)) {
        Some(next) => Err(mistake(rest, format!("put a space or a backslash before {next}"))),
        None => Ok((rest, literal)),
    }
}
