//! Near misses: entries that a search judges otherwise than its author probably expects.
//!
//! A term matches the whole value of its field. Kibana also matches the words of a text field, and
//! a profile may not know where an event names its actor, target or address.

use crate::{
    Field, Mapping, Notice, Search, Syntax,
    event::Event,
    language::{CHOOSE_SYNTAX, Expr, Phrase, Predicate, Test, lowercase, tokens},
};
use cretoai_entry::EntryView;
use std::cmp::Reverse;

/// The most tokens of a value that an index is asked for.
const INDEXED_TOKENS: usize = 3;

/// The looser reading of a test.
struct Loose {
    /// That the text is anywhere in the event. An index can rule this out.
    anywhere: Expr<Test>,
    /// That it is among the words of a member, and then among its tokens. It may be empty.
    inside: Vec<Test>,
}

impl Loose {
    /// The reading of a member's whole value as text. `Access-Denied` then has `access denied`.
    fn with_tokens(mut self, field: &Field, text: &str) -> Self {
        let mut all: Vec<String> = tokens(&lowercase(text)).map(String::from).collect();
        // One token says too little: `-c` would nearly match every path on drive C.
        if all.len() > 1 {
            self.inside.push(Test::Field(field.clone(), Predicate::Tokens(all.clone())));
            all.sort_by_key(|token| Reverse(token.len()));
            let longest = all.iter().take(INDEXED_TOKENS);
            let phrases = longest.map(|token| Expr::Leaf(Test::Phrase(Phrase::new(token, false))));
            self.anywhere = Expr::All(phrases.collect());
        }
        self
    }

    fn test(self) -> Expr<Test> {
        if self.inside.is_empty() {
            return self.anywhere;
        }
        Expr::any(self.inside.into_iter().map(Expr::Leaf).collect())
    }
}

/// The text of a predicate, or its longest piece.
fn text_of(predicate: &Predicate) -> Option<&str> {
    match predicate {
        Predicate::Equals(text) | Predicate::Prefix(text) => Some(text),
        Predicate::Wildcard(pattern) | Predicate::TokenWildcard(pattern) => {
            Some(pattern.longest_piece())
        }
        Predicate::Tokens(all) => all.iter().map(String::as_str).max_by_key(|token| token.len()),
        _ => None,
    }
}

fn loosen(test: &Test) -> Option<Loose> {
    let Test::Field(field, predicate) = test else { return None };
    let text = text_of(predicate).filter(|text| !text.is_empty())?;
    let (anywhere, inside) = match predicate {
        Predicate::Wildcard(pattern) => {
            (Test::Contains(text.to_lowercase()), Predicate::WordWildcard(pattern.lowercase()))
        }
        Predicate::TokenWildcard(_) => (Test::Contains(text.to_lowercase()), predicate.clone()),
        Predicate::Tokens(_) => (Test::Phrase(Phrase::new(text, false)), predicate.clone()),
        _ => {
            let phrase = Phrase::new(text, matches!(predicate, Predicate::Prefix(_)));
            (Test::Phrase(phrase.clone()), Predicate::Phrase(phrase))
        }
    };
    let anywhere = Expr::Leaf(anywhere);
    match (field, predicate) {
        // A term without a field, or with a pattern of fields, has a test of text fields.
        (Field::Texts(names), _) => {
            let members = Field::Members(String::new(), names.clone());
            Some(Loose { anywhere, inside: vec![Test::Field(members, inside)] })
        }
        (_, Predicate::Tokens(_) | Predicate::TokenWildcard(_)) => None,
        (Field::Path(..), _) => {
            let loose = Loose { anywhere, inside: vec![Test::Field(field.clone(), inside)] };
            let is_whole = matches!(predicate, Predicate::Equals(_));
            Some(if is_whole { loose.with_tokens(field, text) } else { loose })
        }
        (Field::Actor | Field::Target | Field::Address, Predicate::Equals(_)) => {
            Some(Loose { anywhere, inside: Vec::new() })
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
                Some(loose) if !loose.inside.is_empty() || !is_negated => {
                    texts.push(loose.anywhere.clone());
                    Self::Any(vec![self.clone(), loose.test()])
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
    /// Whether a scan for [`crate::Selection::NearMisses`] can find any.
    #[must_use]
    pub fn may_have_near_misses(&self) -> bool {
        self.expr().near_misses().is_some()
    }

    /// Whether KQL judges an entry otherwise, given one that passes the search's other filters.
    #[must_use]
    pub fn differs_in_kql(&self, entry: &EntryView, bytes: Option<&[u8]>) -> bool {
        let mapping = Mapping { rules: &self.event.rules, profiles: &self.event.profiles };
        self.event.query.as_ref().and_then(|query| query.kql_differences()).is_some_and(|expr| {
            Event::with(entry, bytes, mapping, &self.cancellation, |event| {
                expr.eval(&|test| event.passes(test)) == Some(true)
            })
        })
    }

    /// Says why KQL judges an entry otherwise, given one of [`crate::Selection::KqlDifferences`].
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
            None => format!(
                "Kibana would give another result for entry {at}, because it reads a.b as one \
                 word, a-b as two, and an empty object as no value"
            ),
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
            event.view.walk(&mut |path, _| {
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
        let explain = |event: &Event<'_, '_>, test: &Test| {
            let (Loose { anywhere, inside }, at) = (loosen(test)?, entry.cursor());
            let Test::Field(field, predicate) = test else { return None };
            let text = text_of(predicate)?;
            if event.passes(test)? || !anywhere.eval(&|test| event.passes(test))? {
                return None;
            }
            if inside.is_empty() {
                let message = format!(
                    "entry {at} has {text:?}, but not as its {field}; search for {text:?} without \
                     a field to find all such events"
                );
                return Some(Notice::new("value_outside_field", message));
            }
            let passed = inside.iter().position(|test| event.passes(test) == Some(true))?;
            let path = field.name().trim_start_matches('/');
            let (name, fix) = match field {
                Field::Texts(_) => {
                    ("a keyword", format!("creto.contains:{text:?}, or NAME.text:{text:?}"))
                }
                _ if is_kql || passed > 0 => {
                    (field.name(), format!("{path}.text:{text:?} in KQL for its words in any case"))
                }
                _ => {
                    let escaped = escaped(text);
                    (
                        field.name(),
                        format!("{field}:*{escaped}*, or contains:{text:?} for any case"),
                    )
                }
            };
            let message = format!(
                "{name} is compared as a whole, but entry {at} has {text:?} inside it or in \
                 another case; write {fix}"
            );
            Some(Notice::new("value_inside_field", message))
        };
        Event::with(entry, bytes, mapping, &self.cancellation, |event| {
            self.expr().leaves().into_iter().find_map(|test| explain(event, test))
        })
    }
}
