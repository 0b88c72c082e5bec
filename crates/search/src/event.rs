//! The values of an entry's fields. Each form of the event is computed when it is first needed.

use crate::{
    Field, Fields, Mapping, Pager, Search,
    budget::{Budget, Cancellation},
    document::{ATTRIBUTES, Document, Leaf, readable},
    language::{Expr, Number, Predicate, Test, Wildcard, address, lowercase, selects_text, tokens},
    time::{rfc3339, utc_ms},
    words,
};
use cretoai_entry::EntryView;
use cretoai_intake::decoded;
use std::{cell::OnceCell, ops::RangeBounds};

pub(crate) struct Event<'a> {
    pub(crate) entry: &'a EntryView,
    /// The event, unless it is withheld or one of its parts is pruned.
    pub(crate) bytes: Option<&'a [u8]>,
    /// The same in UTF-8, or else empty.
    text: &'a [u8],
    mapping: Mapping<'a>,
    cancellation: &'a Cancellation,
    document: OnceCell<Document<'a>>,
    pub(crate) fields: OnceCell<Fields>,
    /// Without the names of members, and with them.
    phrase_text: [OnceCell<String>; 2],
}

impl Predicate {
    pub(crate) fn fits(&self, value: &str) -> bool {
        match self {
            Self::Exists | Self::Scalar => true,
            Self::Equals(wanted) => value == wanted,
            Self::Prefix(start) => value.starts_with(start),
            Self::Phrase(phrase) => phrase.is_in(&words::plain(value)),
            Self::Wildcard(pattern) => pattern.matches(value),
            Self::WordWildcard(pattern) => pattern.matches_word(&words::plain(value)),
            Self::Addresses(network) => address(value).is_some_and(|own| network.contains(&own)),
            Self::Number(_) => false,
            Self::Numbers(low, high) => Number::parse(value)
                .is_some_and(|number| (low.as_ref(), high.as_ref()).contains(&number)),
            Self::Times(_) => self.fits_time(utc_ms(value)),
            Self::Texts(low, high) => {
                let [low, high] = [low, high].map(|bound| bound.as_ref().map(String::as_str));
                RangeBounds::<str>::contains(&(low, high), value)
            }
            Self::Tokens(wanted) => {
                let text = words::plain(value);
                let own: Vec<&str> = tokens(&text).collect();
                own.windows(wanted.len().max(1)).any(|window| window == wanted.as_slice())
            }
            Self::TokenWildcard(pattern) => {
                tokens(&words::plain(value)).any(|token| pattern.matches(token))
            }
            Self::Lowercase(inner) => inner.fits(&lowercase(value)),
        }
    }

    fn fits_leaf(&self, value: Leaf<'_>) -> bool {
        if let (Self::Number(wanted), Leaf::Json(json)) = (self, value) {
            return Number::from_json(json).as_ref() == Some(wanted);
        }
        match value.text() {
            Some(text) => self.fits(&text),
            None => *self == Self::Exists && value.object().is_some(),
        }
    }

    pub(crate) fn fits_time(&self, time_ms: Option<u64>) -> bool {
        match self {
            Self::Times(period) => time_ms.is_some_and(|time_ms| period.contains(&time_ms)),
            _ => time_ms.is_some(),
        }
    }
}

impl Event<'_> {
    /// Lends the event of an entry to `inspect`.
    pub(crate) fn with<T>(
        entry: &EntryView,
        bytes: Option<&[u8]>,
        mapping: Mapping<'_>,
        cancellation: &Cancellation,
        inspect: impl FnOnce(&Event<'_>) -> T,
    ) -> T {
        let content_type = entry.content_type.as_deref().unwrap_or_default();
        let text = &decoded(content_type, bytes.unwrap_or_default());
        let (document, fields, phrase_text) = Default::default();
        inspect(&Event { entry, bytes, text, mapping, cancellation, document, fields, phrase_text })
    }

    fn content_type(&self) -> &str {
        self.entry.content_type.as_deref().unwrap_or_default()
    }

    pub(crate) fn document(&self) -> &Document<'_> {
        self.document.get_or_init(|| Document::parse(self.content_type(), self.text))
    }

    /// Passes the values of the text fields whose names fit a pattern to `visit`.
    fn any_text(&self, names: &[String], visit: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        let has_message = Wildcard::fits(names, "message");
        if self.document().is_empty() {
            return has_message && visit(Leaf::Text(&readable("", self.text)));
        }
        self.document().walk(&mut |path, value| selects_text(names, path) && visit(value))
            || (has_message && self.any(&Field::OwnMessage, visit))
    }

    /// Whether an object inside the event passes an expression.
    fn object_passes(&self, object: &[u8], expr: &Expr<Test>) -> bool {
        let (document, (fields, phrase_text)) =
            (Document::of_object(object).into(), Default::default());
        let Self { entry, mapping, cancellation, .. } = *self;
        let (bytes, text) = (Some(object), object);
        let inner =
            Event { entry, bytes, text, mapping, cancellation, document, fields, phrase_text };
        expr.eval(&|test| inner.passes(test)) == Some(true)
    }

    pub(crate) fn fields(&self) -> &Fields {
        self.fields.get_or_init(|| {
            Fields::of_entry_until(self.entry, self.bytes, self.mapping, self.cancellation)
        })
    }

    /// Whether the field is a derived one, and a profile has exceeded its budget.
    pub(crate) fn is_unknown(&self, field: &Field) -> bool {
        field.is_derived() && self.fields().is_unevaluated
    }

    /// Returns `None` if the result is unknown. It never is for a test that an index can decide.
    pub(crate) fn passes(&self, test: &Test) -> Option<bool> {
        Some(match test {
            _ if self.cancellation.is_set() => return None,
            Test::Field(field, _) if self.is_unknown(field) => return None,
            Test::Phrase(phrase) => {
                let has_names = phrase.has_member_name();
                let text = || words::phrase_text(self.content_type(), self.text, has_names);
                phrase.is_in(self.phrase_text[usize::from(has_names)].get_or_init(text))
            }
            Test::Positions(positions) => positions.binary_search(&self.entry.cursor()).is_ok(),
            Test::Nested(field, inner) => self.any(field, &mut |value| {
                value.object().is_some_and(|object| self.object_passes(object, inner))
            }),
            Test::Contains(wanted) => self.bytes.is_some() && words::contains(self.text, wanted),
            Test::Object { subject, is_prefix, related } => {
                let mut search = Search::default();
                search.event.related = *related;
                let slot =
                    if *is_prefix { &mut search.event.subject_prefix } else { &mut search.subject };
                *slot = Some(subject.clone());
                search.cancellation = self.cancellation.clone();
                Pager::new(&search).accepts(self.entry, self.bytes)
            }
            Test::Field(Field::RecordTime, predicate) => {
                predicate.fits_time(Some(self.entry.time_ms))
            }
            Test::Field(Field::EventTime, predicate) => predicate.fits_time(self.fields().time_ms),
            Test::Field(Field::Actor, predicate) => {
                self.fields().actor_ids.iter().any(|id| predicate.fits(id))
            }
            Test::Field(field, predicate) => {
                self.any(field, &mut |value| predicate.fits_leaf(value))
            }
        })
    }

    /// Passes the values of a field to `visit`, until that returns true. An actor has one value, the
    /// most readable identifier.
    pub(crate) fn any(&self, field: &Field, visit: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        let entry = self.entry;
        let time = |time_ms: Option<u64>| time_ms.map(rfc3339);
        let formatted;
        let value = match field {
            Field::Topic => Some(entry.topic.as_str()),
            Field::Sender => entry.sender.as_deref(),
            Field::Subject => entry.subject.as_deref(),
            Field::Sha256 => {
                let own = entry.sha256.as_deref().or(entry.hmac_sha256.as_deref());
                let notarized = self.bytes.and_then(|bytes| entry.notarized_in(bytes));
                return own.into_iter().chain(notarized).any(|digest| visit(Leaf::Text(digest)));
            }
            Field::RecordTime | Field::EventTime => {
                let is_own = *field == Field::EventTime;
                formatted = time(if is_own { self.fields().time_ms } else { Some(entry.time_ms) });
                formatted.as_deref()
            }
            Field::Actor => self.fields().actor_ids.first().map(String::as_str),
            Field::Action => self.fields().action.as_deref(),
            Field::Outcome => self.fields().outcome.as_deref(),
            Field::Result => self.fields().result,
            Field::Target => self.fields().target.as_deref(),
            Field::Address => self.fields().address.as_deref(),
            Field::Message => self.fields().message.as_deref(),
            Field::OwnMessage => {
                let has_member = self.search(&["message".into()], &mut |own| own.text().is_some());
                if has_member { None } else { self.fields().message.as_deref() }
            }
            Field::MultiField(_, steps) => {
                let parent = &steps[..steps.len().saturating_sub(1)];
                return self.search(steps, visit) || self.search(parent, visit);
            }
            Field::Members(_, names) => {
                let mut visit =
                    |path: &str, own: Leaf<'_>| Wildcard::fits(names, path) && visit(own);
                return self.document().walk(&mut visit);
            }
            Field::Texts(names) => return self.any_text(names, visit),
            Field::Profile => self.fields().profile.as_deref(),
            Field::Path(path, _) => {
                let attribute = || entry.attributes.as_ref()?.get(path.strip_prefix(ATTRIBUTES)?);
                if self.bytes.and(attribute()).is_some_and(|value| visit(Leaf::Text(value))) {
                    return true;
                }
                None
            }
        };
        match value {
            Some(value) => visit(Leaf::Text(value)),
            None if field.reads_members() => match field {
                Field::Path(_, steps) => self.search(steps, visit),
                _ => self.search(&[field.name().into()], visit),
            },
            None => false,
        }
    }

    fn search(&self, steps: &[String], visit: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        self.document().search(steps, &Budget::unlimited(self.cancellation), visit)
    }
}
