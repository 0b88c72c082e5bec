//! The query language: the subset of Lucene and KQL that `docs/reference/queries.md` describes.

mod number;
mod outline;
mod parse;
mod substrings;
mod token;
mod value;

use crate::Notice;
use cretoai_entry::Cursor;
pub(crate) use number::Number;
pub use parse::SyntaxError;
use std::{
    fmt,
    ops::{Bound, Range, RangeInclusive},
};
pub(crate) use value::{Wildcard, address};

/// A parsed query. Its text and its clock reproduce it on another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    pub(crate) text: String,
    pub(crate) now_ms: u64,
    pub(crate) expr: Expr<Test>,
    notes: parse::Notes,
}

impl Query {
    /// Parses a query. `parse_time` reads a time, which may be relative to its second argument.
    ///
    /// # Errors
    /// The text is not in the language, or exceeds one of its limits.
    pub fn parse(
        text: &str,
        now_ms: u64,
        parse_time: fn(&str, u64) -> Result<u64, String>,
    ) -> Result<Self, SyntaxError> {
        let (expr, notes) = parse::query(text, &|time| parse_time(time, now_ms))?;
        Ok(Self { text: text.into(), now_ms, expr, notes })
    }

    /// The forms that Kibana reads differently, each with the one that was probably meant.
    #[must_use]
    pub fn advice(&self) -> &[Notice] {
        &self.notes.advice
    }

    /// Whether it has a form that 0.4 accepts with an unrelated meaning, such as a CIDR.
    #[must_use]
    pub const fn needs_revision(&self) -> bool {
        self.notes.needs_revision
    }

    /// Whether it tests the subject.
    #[must_use]
    pub fn names_subject(&self) -> bool {
        self.expr.leaves().iter().any(|test| matches!(test, Test::Field(Field::Subject, _)))
    }

    /// The clock against which its times were resolved, if it compares any.
    #[must_use]
    pub fn clock_ms(&self) -> Option<u64> {
        let is_time = |test: &&Test| matches!(test, Test::Field(_, Predicate::Times(_)));
        self.expr.leaves().iter().any(is_time).then_some(self.now_ms)
    }
}

/// A Boolean combination of tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Expr<L> {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Leaf(L),
}

impl<L> Expr<L> {
    /// Evaluates in three-valued logic, where `None` is unknown. An index or the bytes of a payload
    /// decide only some tests, and a known result holds whatever the others turn out to be.
    pub(crate) fn eval(&self, test: &impl Fn(&L) -> Option<bool>) -> Option<bool> {
        let (operands, decisive) = match self {
            Self::Leaf(leaf) => return test(leaf),
            Self::Not(operand) => return operand.eval(test).map(|holds| !holds),
            Self::All(operands) => (operands, false),
            Self::Any(operands) => (operands, true),
        };
        let mut result = Some(!decisive);
        for operand in operands {
            match operand.eval(test) {
                Some(holds) if holds == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    }

    /// Replaces each test with an expression.
    pub(crate) fn map<M>(self, convert: &mut impl FnMut(L) -> Expr<M>) -> Expr<M> {
        let mut each = |all: Vec<Self>| all.into_iter().map(|one| one.map(convert)).collect();
        match self {
            Self::All(operands) => Expr::All(each(operands)),
            Self::Any(operands) => Expr::Any(each(operands)),
            Self::Not(operand) => Expr::Not(Box::new(operand.map(convert))),
            Self::Leaf(leaf) => convert(leaf),
        }
    }

    /// The tests, from left to right.
    pub(crate) fn leaves(&self) -> Vec<&L> {
        match self {
            Self::All(all) | Self::Any(all) => all.iter().flat_map(Self::leaves).collect(),
            Self::Not(operand) => operand.leaves(),
            Self::Leaf(leaf) => vec![leaf],
        }
    }

    /// The tests that every match passes.
    pub(crate) fn required(&self) -> Vec<&L> {
        match self {
            Self::All(operands) => operands.iter().flat_map(Self::required).collect(),
            Self::Leaf(leaf) => vec![leaf],
            Self::Any(_) | Self::Not(_) => Vec::new(),
        }
    }
}

/// A test of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Test {
    Phrase(Phrase),
    /// A substring, in lower case.
    Contains(String),
    /// The filter `subject` or `subjectPrefix`, which also knows the objects of Kubernetes.
    Object {
        subject: String,
        is_prefix: bool,
        related: bool,
    },
    /// Holds if any value of the field fits.
    Field(Field, Predicate),
    /// Holds at these positions, which are sorted.
    Positions(Vec<Cursor>),
}

/// Text that starts and ends at word boundaries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Phrase {
    /// In lower case.
    pub(crate) text: String,
    /// Whether the last word may go on.
    pub(crate) is_prefix: bool,
    /// The least distance between two occurrences, in bytes.
    pub(crate) period: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Predicate {
    Exists,
    Equals(String),
    Prefix(String),
    Phrase(Phrase),
    Wildcard(Wildcard),
    /// A pattern in lower case, for one word. With other characters, it is for the whole value.
    WordWildcard(Wildcard),
    Addresses(RangeInclusive<u128>),
    /// A JSON number in any spelling, but no string.
    Number(Number),
    Numbers(Bound<Number>, Bound<Number>),
    /// Unix milliseconds.
    Times(Range<u64>),
}

/// What a query, a count or an export can name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Field {
    Topic,
    Sender,
    Subject,
    Sha256,
    RecordTime,
    Actor,
    Action,
    Outcome,
    Result,
    EventTime,
    Target,
    Address,
    Message,
    Profile,
    /// A dotted path or a JSON Pointer in the event, and its steps.
    Path(String, Vec<String>),
}

static BUILT_IN: [(&str, Field); 14] = [
    ("topic", Field::Topic),
    ("sender", Field::Sender),
    ("subject", Field::Subject),
    ("sha256", Field::Sha256),
    ("recordTime", Field::RecordTime),
    ("actor", Field::Actor),
    ("action", Field::Action),
    ("outcome", Field::Outcome),
    ("result", Field::Result),
    ("eventTime", Field::EventTime),
    ("target", Field::Target),
    ("address", Field::Address),
    ("message", Field::Message),
    ("profile", Field::Profile),
];

impl Field {
    /// The built-in field of this name, or else the path.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let built_in = BUILT_IN.iter().find(|(own, _)| *own == name);
        built_in.map_or_else(|| Self::path(name), |(_, field)| field.clone())
    }

    pub(crate) fn path(text: &str) -> Self {
        Self::Path(text.into(), cretoai_entry::json::steps(text))
    }

    /// Its name, or its path.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Path(path, _) => path,
            _ => BUILT_IN.iter().find(|(_, own)| own == self).map_or("", |(name, _)| name),
        }
    }

    /// Whether the entry has its value without the event.
    pub(crate) const fn is_of_entry(&self) -> bool {
        matches!(self, Self::Topic | Self::Sender | Self::Subject | Self::Sha256 | Self::RecordTime)
    }

    /// Whether profiles decide its value.
    pub(crate) const fn is_derived(&self) -> bool {
        !self.is_of_entry() && !matches!(self, Self::Path(..))
    }

    /// Whether its value may come from a member that no profile knows.
    pub(crate) const fn reads_members(&self) -> bool {
        matches!(
            self,
            Self::Target | Self::Address | Self::Message | Self::Profile | Self::Path(..)
        )
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
