//! The default grammar. `NOT` binds tighter than `AND`, and `AND` tighter than `OR`.
//!
//! Invariant: syntax that Lucene would read differently is an error or gets advice. The differences
//! from KQL are found by comparing the two trees.

use super::{
    Expr, Field, Notes, Number, Predicate, QueryClock, Test, date_math,
    limits::{Usage, check_value, descend},
    term::{FUNCTIONS, Limit, is_timestamp, range, term},
    token::{
        Literal, Mistake, NESTED_FIELD, Parsed, compared_name, field_name, keyword, literal,
        mistake, operator, space, unescape,
    },
    value::{network, period},
};
use crate::{Notice, time::rfc3339};
use nom::{
    Err, Parser,
    branch::alt,
    bytes::complete::tag,
    character::complete::{char, one_of},
    combinator::{cut, eof, not, opt},
    multi::{many0, separated_list1},
    sequence::preceded,
};
use std::{cell::RefCell, ops::Bound};

const MAX_ADVICE: usize = 4;

pub(super) fn query(text: &str, clock: &QueryClock) -> Result<(Expr<Test>, Notes), Err<Mistake>> {
    let (usage, notes) = (&Usage::of(text)?, &RefCell::<Notes>::default());
    let (rest, expr) = Grammar { depth: 0, field: None, usage, notes, clock }.any(text)?;
    if !rest.trim_start().is_empty() {
        return Err(mistake(rest.trim_start(), "this parenthesis closes nothing"));
    }
    let mut notes = notes.take();
    notes.terms = usage.terms();
    Ok((expr, notes))
}

/// Whether a text is a number with a unit, such as `5s`, which would pass for an age.
fn is_quantity(text: &str) -> bool {
    let text = text.trim_start_matches(['-', '+']);
    let unit = text.trim_start_matches(|next: char| next.is_ascii_digit());
    unit.len() < text.len() && !unit.starts_with('-')
}

#[derive(Clone, Copy)]
struct Grammar<'c> {
    depth: usize,
    /// The name before the colon, inside its value.
    field: Option<&'c str>,
    usage: &'c Usage,
    notes: &'c RefCell<Notes>,
    clock: &'c QueryClock,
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
        operands.map(Expr::any).parse(input)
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
        Ok((rest, Expr::all(operands)))
    }

    fn nested(self, at: &str) -> Result<Self, Err<Mistake>> {
        Ok(Self { depth: descend(at, self.depth)?, ..self })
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
                check_value(input, &input[raw.len()..])?;
                let name = unescape(input, raw)?;
                if name.has_star() && !(raw == "*" && rest.starts_with('*')) {
                    return Err(mistake(input, "the name of a field cannot have a wildcard"));
                }
                let field = (!name.is_prefix).then_some(name.text.as_str());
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
        self.usage.add_terms(input, 1)?;
        self.usage.add_name(input, self.field.unwrap_or_default())?;
        if input.starts_with(['<', '>', '[', '{']) {
            let name = self.field.filter(|name| !FUNCTIONS.contains(name));
            let problem = "a comparison needs a field, as in status:>=400; or use double quotes";
            let field = Field::named(name.ok_or_else(|| mistake(input, problem))?);
            let (rest, predicate) = self.comparison(&field, input)?;
            return Ok((rest, Expr::Leaf(Test::Field(field, predicate))));
        }
        let (rest, literal) = literal(input)?;
        check_value(input, rest)?;
        self.note(&literal);
        Ok((
            rest,
            term(self.field, literal, &self.clock.zone)
                .map_err(|problem| mistake(input, problem))?,
        ))
    }

    /// Notes what the spelling of a term without a field tells.
    fn note(self, literal: &Literal) {
        if self.field.is_some() {
            return;
        }

        if literal.pieces.is_empty() && network(&literal.text).is_some() {
            let message = format!("a network needs a field; write address:\"{}\"", literal.text);
            self.advise("network_without_field", message);
        } else {
            self.notes.borrow_mut().add_word(literal);
        }
    }

    /// Returns `None` for the open end of a range.
    fn limit<'a>(self, field: &Field, input: &'a str) -> Parsed<'a, Option<Limit>> {
        let input = input.trim_start();
        let (rest, literal) = literal(input)?;
        if literal.is_wildcard() {
            return Ok((rest, None));
        }
        let is_time = field.is_time();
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
                let time = self.clock.parse(months.as_deref().or(age).unwrap_or(&literal.text));
                let unit = period(&literal.text, &self.clock.zone);
                let length = unit.map_or(1, |unit| unit.end - unit.start);
                let limit = time.map(|ms| Limit::Time(ms, length));
                let limit = limit.or_else(|why| {
                    let period = date_math::period(&literal.text, self.clock);
                    period.unwrap_or(Err(why)).map(Limit::Period)
                });
                limit.map_err(|why| {
                    let kind = if is_time { "a time" } else { "a number or a time" };
                    mistake(input, format!("this is not {kind}: {why}"))
                })?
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
