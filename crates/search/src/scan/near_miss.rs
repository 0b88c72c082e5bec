//! Near misses: entries that a search judges otherwise than its author probably expects.
//!
//! A term matches the whole value of its field. Kibana also matches the words of a text field, and
//! a profile may not know where an event names its actor, target or address.

use crate::{
    Field, Mapping, Notice, Search, Syntax,
    event::Event,
    language::{CHOOSE_SYNTAX, Expr, Phrase, Predicate, Test},
};
use cretoai_entry::EntryView;

/// The looser reading of a test.
struct Loose {
    /// That the text is anywhere in the event. An index can rule this out.
    anywhere: Test,
    /// That it is among the words of the member.
    inside: Option<Test>,
}

fn loosen(test: &Test) -> Option<Loose> {
    let Test::Field(field, predicate) = test else { return None };
    let (anywhere, inside) = match predicate {
        Predicate::Equals(text) | Predicate::Prefix(text) if !text.is_empty() => {
            let phrase = Phrase::new(text, matches!(predicate, Predicate::Prefix(_)));
            (Test::Phrase(phrase.clone()), Predicate::Phrase(phrase))
        }
        Predicate::Wildcard(pattern) => (
            Test::Contains(pattern.longest_piece().to_lowercase()),
            Predicate::WordWildcard(pattern.lowercase()),
        ),
        _ => return None,
    };
    match (field, predicate) {
        (Field::Path(..), _) => {
            Some(Loose { anywhere, inside: Some(Test::Field(field.clone(), inside)) })
        }
        (Field::Actor | Field::Target | Field::Address, Predicate::Equals(_)) => {
            Some(Loose { anywhere, inside: None })
        }
        _ => None,
    }
}

impl Expr<Test> {
    /// The reading with the most matches, or with the fewest. It collects what it loosens.
    fn reading(&self, is_widest: bool, is_negated: bool, texts: &mut Vec<Self>) -> Self {
        let mut each = |all: &[Self]| {
            all.iter().map(|operand| operand.reading(is_widest, is_negated, texts)).collect()
        };
        match self {
            Self::All(operands) => Self::All(each(operands)),
            Self::Any(operands) => Self::Any(each(operands)),
            Self::Not(operand) => Self::Not(operand.reading(is_widest, !is_negated, texts).into()),
            Self::Leaf(test) => match loosen(test).filter(|_| is_widest != is_negated) {
                // Excluding an actor is not meant to exclude each mention of the name.
                Some(Loose { anywhere, inside }) if inside.is_some() || !is_negated => {
                    texts.push(Self::Leaf(anywhere.clone()));
                    Self::Any(vec![self.clone(), Self::Leaf(inside.unwrap_or(anywhere))])
                }
                _ => self.clone(),
            },
        }
    }

    /// Matches the entries on which its readings differ, if it has several.
    pub(super) fn near_misses(&self) -> Option<Self> {
        let mut texts = Vec::new();
        let [widest, narrowest] = [true, false].map(|wide| self.reading(wide, false, &mut texts));
        (!texts.is_empty())
            .then(|| Self::All(vec![Self::Not(narrowest.into()), widest, Self::Any(texts)]))
    }
}

/// A text as an unquoted value.
fn escaped(text: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "_.@-/".contains(character);
    text.chars().flat_map(|own| (!is_plain(own)).then_some('\\').into_iter().chain([own])).collect()
}

impl Search {
    /// Whether a scan for [`super::Selection::NearMisses`] can find any.
    #[must_use]
    pub fn may_have_near_misses(&self) -> bool {
        self.expr().near_misses().is_some()
    }

    /// Says why KQL judges an entry otherwise, given one of [`super::Selection::KqlDifferences`].
    #[must_use]
    pub fn explain_kql_difference(&self, entry: &EntryView, bytes: Option<&[u8]>) -> Notice {
        let (at, expr) = (entry.cursor(), self.expr());
        let shadowed = Event::with(entry, bytes, Mapping::default(), &self.cancellation, |event| {
            expr.leaves().into_iter().find_map(|test| match test {
                Test::Field(Field::Path(..) | Field::Message, _) => None,
                Test::Field(field, _) => {
                    let has_member = Test::Field(Field::path(field.name()), Predicate::Scalar);
                    event.passes(&has_member)?.then_some(field)
                }
                _ => None,
            })
        });
        let reason = match shadowed {
            Some(name) => {
                format!("entry {at} has its own member {name}, here /{name}, which KQL means")
            }
            None => format!("KQL judges entry {at} otherwise, by its rules for words and objects"),
        };
        Notice::new("kql_differs", format!("{reason}; {CHOOSE_SYNTAX}"))
    }

    /// Says how to find the member of an entry whose name is a word of the query.
    #[must_use]
    pub fn explain_member_name(
        &self,
        word: &str,
        entry: &EntryView,
        bytes: Option<&[u8]>,
    ) -> Notice {
        let mut found = None;
        Event::with(entry, bytes, Mapping::default(), &self.cancellation, |event| {
            event.document().walk(&mut |path, _| {
                let steps: Vec<&str> = path.split('.').collect();
                let last = steps.iter().position(|step| step.eq_ignore_ascii_case(word));
                found = last.map(|last| steps[..=last].join("."));
                found.is_some()
            })
        });
        let (at, path) = (entry.cursor(), found.as_deref().unwrap_or(word));
        let message = format!(
            "a word matches only values, and {word:?} is the name of a member in entry {at}; write \
             {path}:* for the events that have it"
        );
        Notice::new("word_is_member_name", message)
    }

    /// Says which term has nearly matched an entry, and what would match it.
    #[must_use]
    pub fn explain_near_miss(&self, entry: &EntryView, bytes: Option<&[u8]>) -> Option<Notice> {
        let mapping = Mapping { rules: &self.event.rules, profiles: &self.event.profiles };
        let is_kql = self.event.query.as_ref().is_some_and(|query| query.syntax() == Syntax::Kql);
        let explain = |event: &Event<'_>, test: &Test| {
            let (Loose { anywhere, inside }, at) = (loosen(test)?, entry.cursor());
            let Test::Field(field, predicate) = test else { return None };
            if event.passes(test)? || !event.passes(inside.as_ref().unwrap_or(&anywhere))? {
                return None;
            }
            let text = match predicate {
                Predicate::Equals(text) | Predicate::Prefix(text) => text,
                Predicate::Wildcard(pattern) => pattern.longest_piece(),
                _ => return None,
            };
            Some(match inside {
                Some(_) => {
                    let fix = if is_kql {
                        let path = field.name().trim_start_matches('/');
                        format!("{path}.text:{text:?} for its words in any case")
                    } else {
                        format!("{field}:*{}*, or contains:{text:?} for any case", escaped(text))
                    };
                    let message = format!(
                        "{field} is compared as a whole, but entry {at} has {text:?} inside it or \
                         in another case; write {fix}"
                    );
                    Notice::new("value_inside_field", message)
                }
                None => Notice::new(
                    "value_outside_field",
                    format!(
                        "entry {at} has {text:?}, but not as its {field}; search for {text:?} without \
                     a field to find all such events"
                    ),
                ),
            })
        };
        Event::with(entry, bytes, mapping, &self.cancellation, |event| {
            self.expr().leaves().into_iter().find_map(|test| explain(event, test))
        })
    }
}
