//! The query language of `docs/reference/queries.md`. Two grammars build the same kind of tree.

mod analyzer;
mod clock;
mod date_math;
mod ecs;
mod kql;
mod limits;
mod number;
mod outline;
mod parse;
mod substrings;
mod term;
mod token;
mod value;

use crate::Notice;
pub(crate) use analyzer::{is_word, lowercase, tokens};
pub use clock::QueryClock;
use cretoai_entry::Cursor;
pub(crate) use ecs::selects_text;
use kql::Reading;
pub(crate) use number::Number;
pub use outline::WantedTopic;
use std::{
    fmt,
    ops::{Bound, Range, RangeInclusive},
    str::FromStr,
    sync::OnceLock,
};
pub(crate) use term::equals;
use token::Literal;
pub use token::SyntaxError;
pub(crate) use value::{Wildcard, address, is_network};

/// In KQL, the names of our own fields start with this, as in `creto.actor`.
const PREFIX: &str = "creto.";

/// The end of the advice for a query that KQL reads differently.
pub(crate) const CHOOSE_SYNTAX: &str =
    "set the syntax to kql for Kibana's meaning, or to lucene to keep this one";

/// The grammar in which a query is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syntax {
    /// A subset of Lucene's, with our fields before the event's members.
    #[default]
    Lucene,
    /// Kibana's query language.
    Kql,
}

impl Syntax {
    /// Its name in requests and files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lucene => "lucene",
            Self::Kql => "kql",
        }
    }
}

impl FromStr for Syntax {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Lucene, Self::Kql].into_iter();
        all.find(|syntax| syntax.name() == text).ok_or("use kql or lucene")
    }
}

/// What the spelling of a query tells beside its meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Notes {
    advice: Vec<Notice>,
    terms: usize,
    /// The terms without a field that could be the name of a member.
    words: Vec<String>,
}

impl Notes {
    fn add_word(&mut self, literal: &Literal) {
        let text = &literal.text;
        let is_name = text.starts_with(|first: char| first.is_alphabetic() || "_@".contains(first))
            && text.chars().all(|next| next.is_alphanumeric() || "_@.-".contains(next));
        if is_name && !literal.has_star() && !self.words.contains(text) {
            self.words.push(text.clone());
        }
    }
}

/// A parsed query. Its text, its syntax and its clock reproduce it on another server.
#[derive(Clone, Debug)]
pub struct Query {
    pub(crate) text: String,
    /// `None` unless its author chose one.
    syntax: Option<Syntax>,
    clock: QueryClock,
    pub(crate) expr: Expr<Test>,
    notes: Notes,
    /// It takes a second parse, which a node needs only for a gateway's probe.
    comparison: OnceLock<Comparison>,
}

/// The result of reading a query in the default syntax as KQL too.
#[derive(Clone, Debug)]
struct Comparison {
    /// That of the query's own parser, and that on the differences.
    advice: Vec<Notice>,
    differences: Option<Expr<Test>>,
}

impl PartialEq for Query {
    fn eq(&self, other: &Self) -> bool {
        (&self.text, self.syntax, self.clock.now_ms, &self.expr)
            == (&other.text, other.syntax, other.clock.now_ms, &other.expr)
    }
}

impl Eq for Query {}

impl Query {
    /// Parses a query in the default syntax. `parse_time` reads a time, which may be relative to
    /// its second argument.
    ///
    /// # Errors
    /// The text is not in the language, or exceeds one of its limits.
    pub fn parse(
        text: &str,
        now_ms: u64,
        parse_time: fn(&str, u64) -> Result<u64, String>,
    ) -> Result<Self, SyntaxError> {
        Self::parse_as(text, None, now_ms, parse_time)
    }

    /// As [`Self::parse`], in a given syntax. Without one the text is read as Lucene's, and gets
    /// advice where KQL would read it differently.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_as(
        text: &str,
        syntax: Option<Syntax>,
        now_ms: u64,
        parse_time: fn(&str, u64) -> Result<u64, String>,
    ) -> Result<Self, SyntaxError> {
        let clock = QueryClock::new(now_ms, move |time, now_ms, _| parse_time(time, now_ms));
        Self::parse_with_clock(text, syntax, clock)
    }

    /// As [`Self::parse_as`], with a clock that may be in another zone than UTC.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_with_clock(
        text: &str,
        syntax: Option<Syntax>,
        clock: QueryClock,
    ) -> Result<Self, SyntaxError> {
        let is_kql = syntax == Some(Syntax::Kql);
        let parsed = if is_kql { kql::query(text, &clock) } else { parse::query(text, &clock) };
        let (expr, notes) = parsed.map_err(|error| {
            let mut error = SyntaxError::new(text, error);
            if syntax.is_none() && kql::query(text, &clock).is_ok() {
                error.message += "; if this is KQL, set the syntax to kql";
            }
            error
        })?;
        let (text, comparison) = (text.into(), OnceLock::new());
        Ok(Self { text, syntax, clock, expr, notes, comparison })
    }

    fn comparison(&self) -> &Comparison {
        self.comparison.get_or_init(|| {
            let (mut advice, mut differences) = (self.notes.advice.clone(), None);
            let is_lucene = self.syntax() == Syntax::Lucene;
            match is_lucene.then(|| kql::compare(&self.text, &self.expr, &self.clock)) {
                Some(Reading::SameTree(found)) => differences = found,
                Some(Reading::OtherTree(source)) if self.syntax.is_none() => {
                    advice.push(other_tree_advice(source, &self.clock));
                }
                Some(Reading::Refused) if self.syntax.is_none() => {
                    advice.extend(escape_advice(&self.text));
                }
                _ => {}
            }
            Comparison { advice, differences }
        })
    }

    /// The syntax in which it was read.
    #[must_use]
    pub fn syntax(&self) -> Syntax {
        self.syntax.unwrap_or_default()
    }

    /// The advice that follows from its text alone.
    #[must_use]
    pub fn advice(&self) -> &[Notice] {
        &self.comparison().advice
    }

    /// Whether its author chose no syntax, and a scan for [`crate::Selection::KqlDifferences`] can
    /// find any.
    #[must_use]
    pub fn may_differ_in_kql(&self) -> bool {
        self.syntax.is_none() && self.kql_differences().is_some()
    }

    /// Matches the entries that KQL judges otherwise, although it builds the same tree.
    pub(crate) fn kql_differences(&self) -> Option<&Expr<Test>> {
        self.comparison().differences.as_ref()
    }

    /// The factor by which it may cost more for each entry than the budgets of scans assume.
    #[must_use]
    pub fn cost(&self) -> u64 {
        self.notes.terms.div_ceil(limits::BASE_TERMS).max(1) as u64
    }

    /// Its terms without a field that could be the names of members. If it `has_matches`, those
    /// that every match has as a word are left out.
    pub fn possible_names(&self, has_matches: bool) -> impl Iterator<Item = &str> {
        let found = if has_matches { self.expr.required() } else { Vec::new() };
        let is_found = move |word: &str| found.contains(&&Test::Phrase(Phrase::new(word, false)));
        self.notes.words.iter().map(String::as_str).filter(move |word| !is_found(word))
    }

    /// Whether it tests the subject.
    #[must_use]
    pub fn names_subject(&self) -> bool {
        self.expr.leaves().iter().any(|test| matches!(test, Test::Field(Field::Subject, _)))
    }

    /// The clock against which its times were resolved, if it compares any.
    #[must_use]
    pub fn clock_ms(&self) -> Option<u64> {
        self.expr.leaves().into_iter().any(Test::compares_time).then_some(self.clock.now_ms)
    }

    /// The zone in which its dates were read, if it compares any and that zone is not UTC.
    pub(crate) fn zone_name(&self) -> Option<String> {
        self.clock_ms().and(self.clock.zone_name.clone())
    }
}

/// The advice for a part of a query that KQL splits differently.
fn other_tree_advice(source: &str, clock: &QueryClock) -> Notice {
    let is_word = |operand: &Expr<Test>| matches!(operand, Expr::Leaf(Test::Phrase(_)));
    let source = source.trim();
    let message = match parse::query(source, clock) {
        Ok((Expr::All(operands), _)) if operands.len() > 1 && operands.iter().all(is_word) => {
            let words = if operands.len() == 2 { "both words" } else { "all these words" };
            format!(
                "`{source:.80}` finds entries with {words}; put it in double quotes for the phrase"
            )
        }
        _ => format!("KQL reads `{source:.80}` differently; {CHOOSE_SYNTAX}"),
    };
    Notice::new("kql_differs", message)
}

/// Lucene decodes some escapes too, so they get advice also in a text that is no KQL.
fn escape_advice(text: &str) -> Option<Notice> {
    let message = format!(
        "{} is not decoded as in Kibana; write the character itself in double quotes, or \\\\ for \
         a backslash",
        token::kql_escape(text)?
    );
    Some(Notice::new("escape_not_decoded", message))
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
    /// The conjunction of some operands, or the only one.
    pub(crate) fn all(mut operands: Vec<Self>) -> Self {
        if operands.len() == 1 { operands.swap_remove(0) } else { Self::All(operands) }
    }

    /// The disjunction of some operands, or the only one.
    pub(crate) fn any(mut operands: Vec<Self>) -> Self {
        if operands.len() == 1 { operands.swap_remove(0) } else { Self::Any(operands) }
    }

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

    /// As [`Self::map`], up to the first failure.
    fn try_map<M, E>(
        &self,
        convert: &mut dyn FnMut(&L) -> Result<Expr<M>, E>,
    ) -> Result<Expr<M>, E> {
        let mut each = |all: &[Self]| -> Result<Vec<_>, E> {
            all.iter().map(|operand| operand.try_map(convert)).collect()
        };
        match self {
            Self::All(operands) => each(operands).map(Expr::All),
            Self::Any(operands) => each(operands).map(Expr::Any),
            Self::Not(operand) => Ok(Expr::Not(Box::new(operand.try_map(convert)?))),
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
    /// Holds if one object at the field passes the expression, whose paths start at that object.
    Nested(Field, Box<Expr<Test>>),
    /// Holds if no profile knows the source of the event.
    Unrecognized,
    /// Holds unless the profile of the event has left a field empty on purpose. Every match of the
    /// whole expression has `word` in the index.
    Expected {
        field: Field,
        word: Option<u64>,
    },
    /// A substring of the subject, the content type or an attribute, in lower case.
    InEnvelope(String),
}

impl Test {
    /// The fields that it names, also those inside braces.
    pub(crate) fn named_fields(&self) -> Vec<Field> {
        match self {
            Self::Field(field, _) if !field.name().is_empty() => vec![field.clone()],
            Self::Nested(outer, inner) => {
                let inner = inner.leaves().into_iter().flat_map(Self::named_fields);
                [outer.clone()].into_iter().chain(inner.filter_map(|it| it.below(outer))).collect()
            }
            _ => Vec::new(),
        }
    }

    fn compares_time(&self) -> bool {
        match self {
            Self::Field(_, Predicate::Times(_)) => true,
            Self::Nested(_, inner) => inner.leaves().into_iter().any(Self::compares_time),
            _ => false,
        }
    }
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
    /// Any string, number or boolean. Unlike `Exists`, it does not hold for an object.
    Scalar,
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
    /// Texts in the order of their bytes.
    Texts(Bound<String>, Bound<String>),
    /// These tokens in a row, in lower case. There is at least one.
    Tokens(Vec<String>),
    /// A pattern in lower case, for one token.
    TokenWildcard(Wildcard),
    /// Holds if the value in lower case fits.
    Lowercase(Box<Predicate>),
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
    /// In KQL, a path such as `user.name.text`. It also has the values of `user.name`.
    MultiField(String, Vec<String>),
    /// In KQL, the event's member `message`, or else the derived one.
    OwnMessage,
    /// In KQL, the members whose dotted paths fit a pattern: its text, and the pieces between its
    /// stars. The text is empty if the query only implies the pattern.
    Members(String, Vec<String>),
    /// In KQL, the text fields whose names fit a pattern with these pieces. An event that has no
    /// members counts as its own `message`.
    Texts(Vec<String>),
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

    /// The member at a dotted path. If one of our fields has that name, it is named as a JSON
    /// Pointer, so that a name always means one field.
    fn member(path: &str) -> Self {
        let is_taken = BUILT_IN.iter().any(|(own, _)| *own == path);
        Self::Path(if is_taken { format!("/{path}") } else { path.into() }, Self::steps(path))
    }

    /// All members of an event.
    pub(crate) fn everywhere() -> Self {
        Self::Members(String::new(), Wildcard::any().0)
    }

    /// The same field, given that its path starts at the objects of `outer`.
    fn below(&self, outer: &Self) -> Option<Self> {
        let (Self::Path(_, start) | Self::MultiField(_, start)) = outer else { return None };
        let prefix = start.join(".") + ".";
        let joined = |steps: &[String]| [&start[..], steps].concat();
        Some(match self {
            Self::Path(_, steps) => Self::Path(prefix + &steps.join("."), joined(steps)),
            Self::MultiField(name, steps) => Self::MultiField(prefix + name, joined(steps)),
            Self::Members(name, pieces) if !name.is_empty() => {
                let mut pieces = pieces.clone();
                pieces.first_mut()?.insert_str(0, &prefix);
                Self::Members(prefix + name, pieces)
            }
            _ => return None,
        })
    }

    fn steps(dotted_path: &str) -> Vec<String> {
        dotted_path.split('.').map(String::from).collect()
    }

    /// The built-in field that KQL calls `creto.NAME`, if the text is such a name.
    #[must_use]
    pub fn prefixed(text: &str) -> Option<Self> {
        Some(Self::named(text.strip_prefix(PREFIX)?)).filter(|it| !matches!(it, Self::Path(..)))
    }

    const fn is_time(&self) -> bool {
        matches!(self, Self::RecordTime | Self::EventTime)
    }

    /// Its name, or its path. It is empty for a field that a query only implies.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Path(path, _) | Self::MultiField(path, _) | Self::Members(path, _) => path,
            Self::OwnMessage => "message",
            // The index asks for each event. No built-in field has data, so its variant suffices.
            _ => {
                let is_own = |field| std::mem::discriminant(field) == std::mem::discriminant(self);
                BUILT_IN.iter().find(|(_, field)| is_own(field)).map_or("", |(name, _)| name)
            }
        }
    }

    /// Whether the entry has its value without the event.
    pub(crate) const fn is_of_entry(&self) -> bool {
        matches!(self, Self::Topic | Self::Sender | Self::Subject | Self::Sha256 | Self::RecordTime)
    }

    /// Whether profiles decide its value.
    pub(crate) const fn is_derived(&self) -> bool {
        !self.is_of_entry()
            && !matches!(self, Self::Path(..) | Self::MultiField(..) | Self::Members(..))
    }

    /// Whether its value may come from a member that no profile knows.
    pub(crate) const fn reads_members(&self) -> bool {
        matches!(
            self,
            Self::Target
                | Self::Address
                | Self::Message
                | Self::Profile
                | Self::Path(..)
                | Self::MultiField(..)
                | Self::OwnMessage
                | Self::Members(..)
                | Self::Texts(_)
        )
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
