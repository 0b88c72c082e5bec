//! Translates the terms of KQL to tests, as Kibana translates them to queries of Elasticsearch.
//!
//! The types of fields are those of [`ecs`]. Every keyword also has the multi-fields `.text`,
//! `.caseless` and `.keyword` for a term that names them. The spelling of a value decides whether
//! it is also a number, an address or a date.

use super::grammar::{Comparison, Condition, Term, Value};
use crate::{
    language::{
        Expr, Field, Number, PREFIX, Phrase, Predicate, QueryClock, Test, Wildcard,
        analyzer::{lowercase, tokens},
        date_math,
        ecs::{self, is_date},
        limits::Usage,
        term::{Limit, field_term, range, term},
        token::{Literal, Mistake, mistake},
        value::{address, period},
    },
    time::zoned_ms,
};
use jiff::tz::TimeZone;
use nom::Err;
use std::ops::{Bound, Range};

/// What the name of a term selects.
enum Target {
    /// The term has no name.
    Everything,
    /// The members whose dotted paths fit a pattern.
    Members(Wildcard),
    Keyword(Field),
    Text(Field),
    /// A keyword that is compared in lower case.
    Caseless(Field),
    /// One of our fields, which keeps the rules of the default syntax.
    BuiltIn(Field),
    Contains,
}

impl Target {
    fn of(name: Option<&Value>, is_nested: bool) -> Result<Self, &'static str> {
        let Some(Value { literal, is_quoted }) = name else {
            return if is_nested {
                Err("a value in braces needs a field")
            } else {
                Ok(Self::Everything)
            };
        };
        let name = literal.text.as_str();
        let built_in = Field::prefixed(name).filter(|_| !is_nested);
        let multi_field = || Field::MultiField(name.into(), Field::steps(name));
        Ok(match (name, built_in, name.rsplit_once('.').unzip().1) {
            _ if literal.has_star() => Self::Members(literal.pattern()),
            ("", ..) => return Err("the name of this field is empty"),
            _ if !is_quoted && (name == "null" || name.starts_with('/')) => {
                return Err("write a dotted path, and put an unusual name in double quotes");
            }
            _ if !is_nested && name.strip_prefix(PREFIX) == Some("contains") => Self::Contains,
            (_, Some(field), _) => Self::BuiltIn(field),
            ("message", ..) if !is_nested => Self::Text(Field::OwnMessage),
            _ if !is_nested && ecs::is_text(name) => Self::Text(Field::member(name)),
            (.., Some("text")) => Self::Text(multi_field()),
            (.., Some("caseless")) => Self::Caseless(multi_field()),
            (.., Some("keyword")) => Self::Keyword(multi_field()),
            _ => Self::Keyword(Field::member(name)),
        })
    }
}

/// Returns the predicates of a keyword for a value, each as the test that `test` makes of it.
fn keyword(literal: Literal, test: impl Fn(Predicate) -> Test) -> Result<Expr<Test>, &'static str> {
    Ok(field_term(Field::member(""), literal, &TimeZone::UTC)?.map(&mut |own| match own {
        Test::Field(_, Predicate::Exists) => Expr::Leaf(test(Predicate::Scalar)),
        Test::Field(_, predicate) => Expr::Leaf(test(predicate)),
        other => Expr::Leaf(other),
    }))
}

/// Returns the test of a text field. Without quotes, any one token of the value suffices.
fn text(value: &Value, test: impl Fn(Predicate) -> Test) -> Vec<Expr<Test>> {
    // An index can rule out the phrase, which every match has.
    let guarded = |phrase: &str, is_prefix: bool, predicate: Predicate| {
        let guard = (!phrase.is_empty()).then(|| Test::Phrase(Phrase::new(phrase, is_prefix)));
        Expr::all(guard.into_iter().chain([test(predicate)]).map(Expr::Leaf).collect())
    };
    let sequence = |all: Vec<&str>| {
        let longest = all.iter().max_by_key(|token| token.len())?;
        Some(guarded(longest, false, Predicate::Tokens(all.iter().map(|&it| it.into()).collect())))
    };
    if value.is_quoted {
        return Vec::from_iter(sequence(tokens(&lowercase(&value.literal.text)).collect()));
    }
    // Kibana passes a pattern on as a query string, in which white space separates alternatives.
    let alternative = |Wildcard(pieces): Wildcard| match &pieces[..] {
        [plain] => tokens(plain).filter_map(|token| sequence(vec![token])).collect(),
        _ if pieces.iter().all(String::is_empty) => vec![Expr::Leaf(test(Predicate::Scalar))],
        _ => vec![guarded(&pieces[0], true, Predicate::TokenWildcard(Wildcard(pieces.clone())))],
    };
    value
        .literal
        .pattern()
        .lowercase()
        .split_whitespace()
        .into_iter()
        .flat_map(alternative)
        .collect()
}

/// Whether a test is one of those that [`text`] makes for each token.
const fn is_token(test: &Test) -> bool {
    let Test::Field(_, predicate) = test else { return false };
    matches!(predicate, Predicate::Tokens(_) | Predicate::TokenWildcard(_) | Predicate::Scalar)
}

fn members(names: &Wildcard) -> Field {
    Field::Members(names.0.join("*"), names.0.clone())
}

/// Returns the test of a value without a field. Elasticsearch tries it on every field, so it
/// matches the tokens of a text or the whole of a keyword.
fn anywhere(value: &Value) -> Result<Expr<Test>, &'static str> {
    let mut alternatives = text(value, |own| Test::Field(Field::Texts(Wildcard::any().0), own));
    let mut literals = vec![value.literal.clone()];
    if value.literal.has_star() {
        // In a query string, each pattern stands alone, and the words between two stay together.
        let parts = value.literal.pattern().split_whitespace();
        let runs = parts.chunk_by(|one, next| one.0.len() == 1 && next.0.len() == 1);
        let literal = |run: &[Wildcard]| match run {
            [Wildcard(pieces)] if pieces.len() > 1 => {
                let (last, pieces) = pieces.split_last()?;
                Some(Literal::joined(pieces.to_vec(), last.clone()))
            }
            words => {
                let words: Vec<String> = words.iter().map(|word| word.0.concat()).collect();
                let text = words.join(" ").trim().to_owned();
                (!text.is_empty()).then(|| Literal::plain(text))
            }
        };
        literals = runs.filter_map(literal).collect();
    }
    for literal in literals {
        alternatives.push(keyword(literal, |own| Test::Field(Field::everywhere(), own))?);
    }
    Ok(Expr::any(alternatives))
}

/// Returns the span that a date names. Elasticsearch completes a month to its first day.
fn date(text: &str, zone: &TimeZone) -> Option<Range<u64>> {
    let text = if text.len() == "2026-03".len() { format!("{text}-01") } else { text.to_owned() };
    let start = zoned_ms(&text, zone).filter(|_| text.as_bytes().get(4) == Some(&b'-'))?;
    Some(period(&text, zone).unwrap_or(start..start + 1))
}

fn addresses(comparison: Comparison, limit: u128) -> Option<Predicate> {
    Some(Predicate::Addresses(match comparison.bounds(limit) {
        (Bound::Included(low), _) => low..=u128::MAX,
        (Bound::Excluded(low), _) => low.checked_add(1)?..=u128::MAX,
        (_, Bound::Excluded(high)) => 0..=high.checked_sub(1)?,
        _ => 0..=limit,
    }))
}

pub(super) struct Translator<'c> {
    pub(super) clock: &'c QueryClock,
    pub(super) usage: &'c Usage,
}

impl Translator<'_> {
    pub(super) fn term(
        &self,
        term: &Term<'_>,
        is_nested: bool,
    ) -> Result<Expr<Test>, Err<Mistake>> {
        let refuse = |problem: String| mistake(term.at, problem);
        self.usage.add_name(term.at, term.name.as_ref().map_or("", |name| &name.literal.text))?;
        let target = Target::of(term.name.as_ref(), is_nested).map_err(|it| refuse(it.into()))?;
        match (&term.condition, target) {
            (Condition::Is(value) | Condition::Compares(_, value), _) if value.is_null() => Err(
                refuse("write not field:* for a missing value, or \"null\" for the text".into()),
            ),
            (Condition::Is(value), target) => {
                let expr = self.equality(target, value).map_err(refuse)?;
                // Each further token of a text costs as much as a term.
                let tokens = expr.leaves().into_iter().filter(|test| is_token(test)).count();
                self.usage.add_terms(term.at, tokens.saturating_sub(1))?;
                Ok(expr)
            }
            (Condition::Compares(how, limit), Target::Keyword(field) | Target::BuiltIn(field)) => {
                self.comparison(&field, *how, limit).map_err(refuse)
            }
            (Condition::Compares(how, limit), Target::Members(names)) => {
                let expr = self.comparison(&Field::member(""), *how, limit).map_err(refuse)?;
                Ok(expr.map(&mut |test| match test {
                    Test::Field(_, own) => Expr::Leaf(Test::Field(members(&names), own)),
                    other => Expr::Leaf(other),
                }))
            }
            (Condition::Compares(..), _) => Err(refuse("a text field has no order".into())),
            (Condition::Nested(inner), Target::Keyword(field)) => {
                let inner = inner.try_map(&mut |term| self.term(term, true))?;
                Ok(Expr::Leaf(Test::Nested(field, Box::new(inner))))
            }
            (Condition::Nested(_), _) => Err(refuse("braces need the path of an object".into())),
        }
    }

    fn equality(&self, target: Target, value: &Value) -> Result<Expr<Test>, String> {
        let (literal, is_any) = (value.literal.clone(), value.literal.is_wildcard());
        if let Target::Keyword(field) | Target::BuiltIn(field) = &target
            && (field.is_time() || is_date(field))
            && !literal.has_star()
            && let Some(period) = date_math::period(&literal.text, self.clock)
        {
            return Ok(Expr::Leaf(Test::Field(field.clone(), Predicate::Times(period?))));
        }
        Ok(match target {
            Target::Everything if is_any => Expr::All(Vec::new()),
            Target::Members(names) if is_any && names.0.concat().is_empty() => {
                Expr::All(Vec::new())
            }
            Target::Everything => anywhere(value)?,
            Target::Members(names) => {
                let whole = keyword(literal, |own| Test::Field(members(&names), own))?;
                let tokens = text(value, |own| Test::Field(Field::Texts(names.0.clone()), own));
                Expr::any(
                    [whole].into_iter().chain(tokens.into_iter().filter(|_| !is_any)).collect(),
                )
            }
            Target::Text(field) => Expr::any(text(value, |own| Test::Field(field.clone(), own))),
            Target::Caseless(field) => keyword(literal.lowercase(), |predicate| {
                Test::Field(field.clone(), Predicate::Lowercase(Box::new(predicate)))
            })?,
            // An object exists if it has a value somewhere inside.
            Target::Keyword(Field::Path(name, steps)) if is_any => {
                let inside = vec![steps.join(".") + ".", String::new()];
                let fields = [Field::Path(name, steps), Field::Members(String::new(), inside)];
                Expr::Any(fields.map(|it| Expr::Leaf(Test::Field(it, Predicate::Scalar))).into())
            }
            Target::Keyword(field) => keyword(literal, |own| Test::Field(field.clone(), own))?,
            Target::BuiltIn(field) => field_term(field, literal, &self.clock.zone)?,
            Target::Contains => term(Some("contains"), literal, &self.clock.zone)?,
        })
    }

    /// After `>` and `<=`, a date means the end of the day, minute or second that it names.
    pub(super) fn comparison(
        &self,
        field: &Field,
        comparison: Comparison,
        Value { literal, .. }: &Value,
    ) -> Result<Expr<Test>, String> {
        let text = literal.text.as_str();
        let leaf = |predicate| Expr::Leaf(Test::Field(field.clone(), predicate));
        let within = |limit: Limit| {
            let (low, high) = comparison.bounds(&limit);
            range(low, high).map(leaf)
        };
        if literal.has_star() {
            return Err("a limit cannot have a wildcard".into());
        }
        if let Some(period) =
            date_math::period(text, self.clock).or(date(text, &self.clock.zone).map(Ok))
        {
            return Ok(within(Limit::Period(period?))?);
        }
        if field.is_time() {
            return Ok(within(Limit::Time(self.clock.parse(text)?, 1))?);
        }
        if let Some(number) = Number::parse(text) {
            // For a date, four digits are a year, and any other number is Unix milliseconds.
            let instant = || text.parse().ok().map(|ms: u64| ms..ms.saturating_add(1));
            let period = date(&format!("{text}-01"), &self.clock.zone)
                .or_else(instant)
                .filter(|_| is_date(field));
            let times = period.and_then(|period| within(Limit::Period(period)).ok());
            return Ok(Expr::any(
                [within(Limit::Number(number))?].into_iter().chain(times).collect(),
            ));
        }
        if let Some(limit) = address(text) {
            return Ok(Expr::any(Vec::from_iter(addresses(comparison, limit).map(leaf))));
        }
        let unit = text.trim_start_matches(|digit: char| digit.is_ascii_digit());
        if is_date(field) || (unit.len() < text.len() && unit.chars().all(char::is_alphabetic)) {
            return Err("write a number without a unit, a date, or an age as now-15m".into());
        }
        let (low, high) = comparison.bounds(text.to_owned());
        Ok(leaf(Predicate::Texts(low, high)))
    }
}

impl Value {
    /// Kibana sends `null` as no value at all, and Elasticsearch refuses the query.
    fn is_null(&self) -> bool {
        !self.is_quoted && !self.literal.has_star() && self.literal.text == "null"
    }
}
