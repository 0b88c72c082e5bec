//! The grammar of KQL. It accepts the same texts as Kibana's parser, and builds the same tree.
//!
//! An unquoted value runs up to a special character or to `and` or `or` between spaces. So
//! `app: Azure Portal` has one value, `-c` is text, and `a:1 b:2` is an error.

use crate::language::{
    Expr,
    limits::{Usage, check_value, descend},
    token::{Literal, Mistake, Parsed, mistake},
};
use nom::Err;
use std::ops::Bound;

/// Outside quotes, these characters need a backslash.
const SPECIAL: &str = "\\():<>\"*{}";

/// A name or a value.
#[derive(Clone)]
pub(super) struct Value {
    pub(super) literal: Literal,
    pub(super) is_quoted: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Comparison {
    is_lower_limit: bool,
    is_inclusive: bool,
}

impl Comparison {
    /// Returns the lower and the upper bound.
    pub(super) fn bounds<T>(self, limit: T) -> (Bound<T>, Bound<T>) {
        let bound = if self.is_inclusive { Bound::Included(limit) } else { Bound::Excluded(limit) };
        if self.is_lower_limit { (bound, Bound::Unbounded) } else { (Bound::Unbounded, bound) }
    }
}

pub(super) enum Condition<'a> {
    Is(Value),
    Compares(Comparison, Value),
    /// One object at the field satisfies a whole query.
    Nested(Box<Expr<Term<'a>>>),
}

pub(super) struct Term<'a> {
    pub(super) name: Option<Value>,
    pub(super) condition: Condition<'a>,
    /// The query from the term's value to the end.
    pub(super) at: &'a str,
    /// The term as it is written, or only its value if that is in a list.
    pub(super) source: &'a str,
}

const fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\n' | '\u{a0}')
}

fn skip_spaces(input: &str) -> &str {
    input.trim_start_matches(is_space)
}

/// Returns the rest after a keyword in any case and the spaces that must follow it.
fn after_keyword<'a>(input: &'a str, keyword: &str) -> Option<&'a str> {
    let (word, rest) = input.split_at_checked(keyword.len())?;
    (word.eq_ignore_ascii_case(keyword) && rest.starts_with(is_space)).then(|| skip_spaces(rest))
}

/// As [`after_keyword`], for `and` and `or`, which also need a space before them.
fn after_operator<'a>(input: &'a str, operator: &str) -> Option<&'a str> {
    after_keyword(skip_spaces(input.strip_prefix(is_space)?), operator)
}

/// Decodes `\uXXXX` to a UTF-16 code unit.
fn code_unit(input: &str) -> Option<(&str, u16)> {
    let (digits, rest) = input.strip_prefix("\\u")?.split_at_checked(4)?;
    let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    Some((rest, u16::from_str_radix(digits, 16).ok().filter(|_| is_hex)?))
}

/// Decodes `\t`, `\r`, `\n` or `\uXXXX`, which mean the same inside and outside quotes.
fn escape(input: &str) -> Result<Option<(&str, char)>, Err<Mistake>> {
    for (spelling, character) in [("\\t", '\t'), ("\\r", '\r'), ("\\n", '\n')] {
        if let Some(rest) = input.strip_prefix(spelling) {
            return Ok(Some((rest, character)));
        }
    }
    let Some((rest, first)) = code_unit(input) else { return Ok(None) };
    let pair = || {
        let (rest, second) = code_unit(rest)?;
        Some((rest, char::decode_utf16([first, second]).next()?.ok()?))
    };
    let decoded = char::from_u32(first.into()).map(|character| (rest, character)).or_else(pair);
    decoded.map(Some).ok_or_else(|| mistake(input, "this escape is half of a surrogate pair"))
}

fn quoted(input: &str) -> Parsed<'_, Literal> {
    let (mut rest, mut text) = (&input[1..], String::new());
    loop {
        if let Some((after, character)) = escape(rest)? {
            text.push(character);
            rest = after;
            continue;
        }
        // Any other backslash stays.
        let is_escaped = rest.starts_with("\\\\") || rest.starts_with("\\\"");
        let mut characters = rest[usize::from(is_escaped)..].chars();
        match characters.next() {
            None => return Err(mistake(input, "this quote is not closed")),
            Some('"') if !is_escaped => return Ok((characters.as_str(), Literal::plain(text))),
            Some(character) => text.push(character),
        }
        rest = characters.as_str();
    }
}

/// Returns the length of the special character or the keyword that a backslash escapes.
fn escaped_length(rest: &str) -> Option<usize> {
    let starts =
        |word: &&str| rest.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word));
    let keyword = ["or", "and", "not"].into_iter().find(starts).map(str::len);
    rest.starts_with(|next| SPECIAL.contains(next)).then_some(1).or(keyword)
}

fn unquoted(input: &str) -> Parsed<'_, Literal> {
    if after_keyword(input, "not").is_some() {
        return Err(mistake(
            input,
            "a term is expected; write not (not a), or \"not\" for the word",
        ));
    }
    let is_operator = |rest: &str| {
        let word = rest.strip_prefix(is_space).unwrap_or_default();
        after_keyword(word, "or").or_else(|| after_keyword(word, "and")).is_some()
    };
    let (mut rest, mut pieces, mut text) = (input, Vec::new(), String::new());
    while let Some(next) = rest.chars().next().filter(|_| !is_operator(rest)) {
        let after = &rest[next.len_utf8()..];
        rest = match (next, escape(rest)?) {
            (_, Some((after, character))) => {
                text.push(character);
                after
            }
            ('\\', None) => {
                let problem = "write \\\\ for a backslash, or put the text in double quotes";
                let length = escaped_length(after).ok_or_else(|| mistake(rest, problem))?;
                text.push_str(&after[..length]);
                &after[length..]
            }
            ('*', None) => {
                pieces.push(std::mem::take(&mut text));
                after.trim_start_matches('*')
            }
            _ if SPECIAL.contains(next) => break,
            _ => {
                text.push(next);
                after
            }
        };
    }
    if rest.len() == input.len() {
        return Err(match rest.chars().next() {
            None => mistake(rest, "the query ends where a term is expected"),
            Some(other) => mistake(rest, format!("a term is expected, not {other}")),
        });
    }
    text.truncate(text.trim_end().len());
    let first = pieces.first_mut().unwrap_or(&mut text);
    *first = first.trim_start().to_owned();
    Ok((rest, Literal::joined(pieces, text)))
}

fn value(input: &str) -> Parsed<'_, Value> {
    let is_quoted = input.starts_with('"');
    let (rest, literal) = if is_quoted { quoted(input) } else { unquoted(input) }?;
    check_value(input, rest)?;
    Ok((rest, Value { literal, is_quoted }))
}

/// Explains why a query cannot go on as it does.
fn unexpected(rest: &str) -> Err<Mistake> {
    let problem = match rest.chars().next() {
        Some(')') => "this parenthesis closes nothing",
        Some('(') => "put and, or or not and a space before this, or the text in double quotes",
        Some(':' | '<' | '>') => "write and or or between terms, or put the value in double quotes",
        _ => "write and or or between terms, or put the whole text in double quotes",
    };
    mistake(rest, problem)
}

#[derive(Clone, Copy)]
struct Grammar<'c> {
    depth: usize,
    /// The field whose list of values is being read.
    field: Option<&'c Value>,
    usage: &'c Usage,
}

type ParsedTerms<'a> = Parsed<'a, Expr<Term<'a>>>;

impl Grammar<'_> {
    fn nested(self, at: &str) -> Result<Self, Err<Mistake>> {
        Ok(Self { depth: descend(at, self.depth)?, ..self })
    }

    fn separated<'a>(
        mut input: &'a str,
        operator: &str,
        operand: impl Fn(&'a str) -> ParsedTerms<'a>,
    ) -> Parsed<'a, Vec<Expr<Term<'a>>>> {
        let mut operands = Vec::new();
        loop {
            let (rest, next) = operand(input)?;
            operands.push(next);
            match after_operator(rest, operator) {
                Some(rest) => input = rest,
                None => return Ok((rest, operands)),
            }
        }
    }

    fn any(self, input: &str) -> ParsedTerms<'_> {
        let (rest, operands) = Self::separated(input, "or", |input| self.all(input))?;
        Ok((rest, Expr::any(operands)))
    }

    fn all(self, input: &str) -> ParsedTerms<'_> {
        let (rest, operands) = Self::separated(input, "and", |input| self.negation(input))?;
        Ok((rest, Expr::all(operands)))
    }

    fn negation(self, input: &str) -> ParsedTerms<'_> {
        let Some(rest) = after_keyword(input, "not") else { return self.operand(input) };
        let (rest, operand) = self.nested(input)?.operand(rest)?;
        Ok((rest, Expr::Not(Box::new(operand))))
    }

    /// Reads from an opening bracket to its `closing` one.
    fn group(self, input: &str, closing: char) -> ParsedTerms<'_> {
        let (rest, inner) = self.nested(input)?.any(skip_spaces(&input[1..]))?;
        match skip_spaces(rest) {
            "" => Err(mistake(input, "this bracket is not closed")),
            rest => Ok((rest.strip_prefix(closing).ok_or_else(|| unexpected(rest))?, inner)),
        }
    }

    fn operand(self, input: &str) -> ParsedTerms<'_> {
        if input.starts_with('(') {
            return self.group(input, ')');
        }
        let (rest, first) = value(input)?;
        let operator = if self.field.is_some() { "" } else { skip_spaces(rest) };
        let (rest, name, condition, at) = if let Some(at) = operator.strip_prefix(':') {
            let at = skip_spaces(at);
            if !at.starts_with('{') {
                return Grammar { field: Some(&first), ..self }.negation(at);
            }
            let (rest, inner) = self.group(at, '}')?;
            (rest, Some(first), Condition::Nested(Box::new(inner)), at)
        } else if let Some(sign) = operator.strip_prefix(['<', '>']) {
            let at = skip_spaces(sign.strip_prefix('=').unwrap_or(sign));
            let (is_lower_limit, is_inclusive) = (operator.starts_with('>'), sign.starts_with('='));
            let (rest, limit) = value(at)?;
            let comparison = Comparison { is_lower_limit, is_inclusive };
            (rest, Some(first), Condition::Compares(comparison, limit), at)
        } else {
            (rest, self.field.cloned(), Condition::Is(first), input)
        };
        self.usage.add_terms(at, 1)?;
        let source = input[..input.len() - rest.len()].trim_end();
        Ok((rest, Expr::Leaf(Term { name, condition, at, source })))
    }
}

pub(super) fn parse<'a>(text: &'a str, usage: &Usage) -> Result<Expr<Term<'a>>, Err<Mistake>> {
    let (rest, terms) = Grammar { depth: 0, field: None, usage }.any(skip_spaces(text))?;
    match skip_spaces(rest) {
        "" => Ok(terms),
        rest => Err(unexpected(rest)),
    }
}
