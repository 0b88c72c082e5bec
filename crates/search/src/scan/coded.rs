//! One field of a group of rows: its distinct values, and a code for each row.

use crate::{
    Field,
    columnar::Cell,
    content::document::Leaf,
    fields::{result_of, rule_value},
    index::row_group::{Kind, RowGroup},
    language::Test,
};
use cretoai_entry::clip_subject;
use std::borrow::Cow;

/// What a row has in a field.
pub(super) enum Value<'a> {
    /// Only the event can tell.
    Unknown,
    Text(Option<Cow<'a, str>>),
    /// The action of an event that names further ones.
    FirstAction(Option<&'a str>),
    /// The identifiers of an actor, the most readable first.
    Identifiers(&'a [&'a str]),
    /// The bytes of a [`Cell`].
    Members(Cow<'a, [u8]>),
}

impl<'a> Value<'a> {
    pub(super) const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown)
    }

    /// Runs a test of its field, with the predicate that an event would get.
    pub(super) fn passes(&self, test: &Test) -> Option<bool> {
        match (self, test) {
            (Self::Text(text), Test::Field(_, predicate)) => {
                Some(text.as_ref().is_some_and(|text| predicate.fits(text)))
            }
            (Self::FirstAction(first), Test::Field(_, predicate)) => {
                first.is_some_and(|first| predicate.fits(first)).then_some(true)
            }
            (Self::Identifiers(all), Test::Field(_, predicate)) => {
                Some(all.iter().any(|identifier| predicate.fits(identifier)))
            }
            (Self::Members(cell), Test::Field(_, predicate)) => {
                Some(Cell(cell).values().any(|value| predicate.fits_leaf(value)))
            }
            (Self::Members(cell), Test::Nested(..)) => {
                Cell(cell).values().all(|value| value.object().is_none()).then_some(false)
            }
            _ => None,
        }
    }

    /// Returns the texts under which a count lists it.
    pub(super) fn counted_texts(&self) -> impl Iterator<Item = Cow<'_, str>> {
        let (single, cell) = match self {
            Self::Unknown => Default::default(),
            Self::Text(text) => (text.as_deref(), Cell::default()),
            Self::FirstAction(first) => (*first, Cell::default()),
            Self::Identifiers(all) => (all.first().copied(), Cell::default()),
            Self::Members(cell) => (None, Cell(cell)),
        };
        single.map(Cow::Borrowed).into_iter().chain(cell.values().filter_map(Leaf::text))
    }

    /// Returns what a rule makes of this member, or `None` if it leaves the derived field alone.
    pub(super) fn by_rule(&self, field: &Field) -> Option<Value<'a>> {
        let Self::Members(cell) = self else { return Some(Self::Unknown) };
        let text = match cell {
            Cow::Borrowed(cell) => Cell(cell).values().find_map(rule_value)?,
            Cow::Owned(cell) => Cell(cell).values().find_map(rule_value)?.into_owned().into(),
        };
        Some(Self::Text(match (field, text) {
            (Field::Result, text) => result_of(&text).map(Cow::Borrowed),
            (Field::EventTime, text) => Some(text),
            (_, Cow::Borrowed(text)) => Some(clip_subject(text).into()),
            (_, Cow::Owned(text)) => Some(clip_subject(&text).to_owned().into()),
        }))
    }
}

pub(super) struct Coded<'a> {
    pub(super) values: Vec<Value<'a>>,
    pub(super) codes: Cow<'a, [u32]>,
}

impl<'a> Coded<'a> {
    /// Returns a field as the rows have it, before any rule.
    pub(super) fn of_rows(group: &'a RowGroup<'a>, field: &Field) -> Self {
        if let (Field::Actor, Some(actors)) = (field, &group.actors) {
            let lists = actors.dictionary.iter().map(|range| &actors.identifiers[range.clone()]);
            let values = lists.map(Value::Identifiers).collect();
            return Self { values, codes: Cow::Borrowed(&actors.codes) };
        }
        let text = |text: Option<&'a str>| Value::Text(text.map(Cow::Borrowed));
        let value = |kind: &Kind<'a>| match field {
            Field::Topic => text(Some(kind.topic)),
            Field::Sender => text(kind.sender),
            Field::Action if kind.has(Kind::SEVERAL_ACTIONS) => Value::FirstAction(kind.action),
            Field::Action => text(kind.action),
            Field::Outcome => text(kind.outcome),
            Field::Result => text(kind.result),
            _ => Value::Unknown,
        };
        let values = group.kinds.iter().map(value).collect();
        Self { values, codes: Cow::Borrowed(&group.kind_codes) }
    }

    /// Makes the value unknown in the rows of each kind that is not exact.
    pub(super) fn forget_inexact(
        &mut self,
        group: &RowGroup<'_>,
        is_exact: impl Fn(&Kind<'_>) -> bool,
    ) {
        let by_kind: Vec<bool> = group.kinds.iter().map(is_exact).collect();
        if !by_kind.contains(&false) {
            return;
        }
        let unknown = self.add(Value::Unknown);
        for (code, kind) in self.codes.to_mut().iter_mut().zip(&group.kind_codes) {
            if !by_kind[*kind as usize] {
                *code = unknown;
            }
        }
    }

    /// Replaces the value of each row in which the member of a rule has one.
    pub(super) fn apply_rule(&mut self, field: &Field, member: &Self) {
        let ruled = member.values.iter().map(|value| Some(self.add(value.by_rule(field)?)));
        let ruled: Vec<Option<u32>> = ruled.collect();
        for (code, member) in self.codes.to_mut().iter_mut().zip(&*member.codes) {
            *code = ruled[*member as usize].unwrap_or(*code);
        }
    }

    /// Adds a value, and returns its code.
    pub(super) fn add(&mut self, value: Value<'a>) -> u32 {
        self.values.push(value);
        self.values.len() as u32 - 1
    }

    pub(super) fn value(&self, row: usize) -> &Value<'a> {
        &self.values[self.codes[row] as usize]
    }

    /// Calls `convert` once for each distinct value, and returns the result for each row.
    pub(super) fn map<T: Copy>(&self, convert: impl FnMut(&Value<'a>) -> T) -> Vec<T> {
        let by_code: Vec<T> = self.values.iter().map(convert).collect();
        self.codes.iter().map(|code| by_code[*code as usize]).collect()
    }
}
