//! The values of an entry's fields. Each form of the event is computed when it is first needed.

use crate::{
    Field, Fields, Mapping,
    budget::{Budget, Cancellation},
    content::{
        document::{ATTRIBUTES, Leaf, readable},
        view::View,
        words,
    },
    fields::Input,
    index::terms::{has_subject_prefix, is_related},
    language::{Expr, Number, Predicate, Test, Wildcard, address, lowercase, selects_text, tokens},
    time::{rfc3339, utc_ms},
};
use cretoai_entry::EntryView;
use cretoai_intake::decoded;
use std::{cell::OnceCell, ops::RangeBounds};

pub(crate) struct Event<'a, 'v> {
    pub(crate) entry: &'a EntryView,
    /// The event, unless it is withheld or one of its parts is pruned.
    pub(crate) bytes: Option<&'a [u8]>,
    /// Its view, which is empty without `bytes`.
    pub(crate) view: &'a View<'v>,
    mapping: Mapping<'a>,
    cancellation: &'a Cancellation,
    pub(crate) fields: OnceCell<Fields>,
    /// The fields without the own profiles, if those have exceeded their budget.
    shipped_fields: OnceCell<Box<Fields>>,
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

    pub(crate) fn fits_leaf(&self, value: Leaf<'_>) -> bool {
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

impl Event<'_, '_> {
    /// Lends the event of an entry to `inspect`.
    pub(crate) fn with<T>(
        entry: &EntryView,
        bytes: Option<&[u8]>,
        mapping: Mapping<'_>,
        cancellation: &Cancellation,
        inspect: impl FnOnce(&Event<'_, '_>) -> T,
    ) -> T {
        let content_type = entry.content_type.as_deref().unwrap_or_default();
        let text = &decoded(content_type, bytes.unwrap_or_default());
        let (topic, recorded_ms) = (entry.topic.as_str(), entry.time_ms);
        let input = Input { topic, content_type, text, recorded_ms, is_for_index: false };
        let open = || input.layers(mapping, cancellation);
        View::with(content_type, text, cancellation, &open, |view| {
            let (fields, shipped_fields) = Default::default();
            inspect(&Event { entry, bytes, view, mapping, cancellation, fields, shipped_fields })
        })
    }

    /// Passes the values of the text fields whose names fit a pattern to `visit`.
    fn any_text(&self, names: &[String], visit: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        let (has_message, is_line) =
            (Wildcard::fits(names, "message"), self.view.stored().is_empty());
        let mut decoded = std::iter::once_with(|| &self.view.layers().decoded).flatten();
        (has_message && is_line && visit(Leaf::Text(&readable("", self.view.text))))
            || self.view.walk(&mut |path, value| selects_text(names, path) && visit(value))
            || (has_message && !is_line && self.any(&Field::OwnMessage, visit))
            || (has_message && decoded.any(|text| visit(Leaf::Text(text))))
    }

    /// Whether an object inside the event passes an expression.
    fn object_passes(&self, object: &[u8], expr: &Expr<Test>) -> bool {
        let Self { entry, mapping, cancellation, .. } = *self;
        self.view.with_object(object, |view| {
            let (bytes, (fields, shipped_fields)) = (Some(object), Default::default());
            let inner = Event { entry, bytes, view, mapping, cancellation, fields, shipped_fields };
            expr.eval(&|test| inner.passes(test)) == Some(true)
        })
    }

    /// Whether a member passes a test in its stored form, although the view has decoded it. Thus
    /// `MESSAGE:104` also matches the array of bytes that the view reads as `hi`.
    fn passes_as_stored(&self, field: &Field, predicate: &Predicate) -> bool {
        if !field.reads_members() || self.view.decoding_layers() == 0 {
            return false;
        }
        let Self { entry, bytes, mapping, cancellation, .. } = *self;
        !field.is_derived()
            && Event::with(entry, bytes, mapping, cancellation, |stored| {
                stored.view.assume_flat();
                stored.any(field, &mut |value| predicate.fits_leaf(value))
            })
    }

    /// Whether it is an event of a Kubernetes object. An index knows the objects by the shipped
    /// profiles, so the server's own do not apply.
    fn is_about(&self, subject: &str, is_prefix: bool, related: bool) -> bool {
        let Self { entry, bytes, mapping, cancellation, .. } = *self;
        let shipped = (!mapping.rules.is_empty() || !mapping.profiles.is_empty())
            .then(|| Fields::of_entry_until(entry, bytes, Mapping::default(), cancellation));
        let fields = shipped.as_ref().unwrap_or_else(|| self.fields());
        if is_prefix {
            has_subject_prefix(entry, fields, subject, related)
        } else {
            is_related(entry, fields, subject)
        }
    }

    /// Returns the fields in which `field` has its value. If an own profile has exceeded its budget,
    /// a field that it cannot change is still known, as it is to an index.
    pub(crate) fn fields_for(&self, field: &Field) -> &Fields {
        let fields = self.fields();
        if !fields.is_unevaluated {
            return fields;
        }
        let shipped = self.shipped_fields.get_or_init(|| {
            let mapping = Mapping { profiles: &[], ..self.mapping };
            Fields::of_entry_until(self.entry, self.bytes, mapping, self.cancellation).into()
        });
        let is_changed = self.mapping.changes(&self.entry.topic, field, shipped.is_wrapped);
        if is_changed { fields } else { shipped }
    }

    /// Returns the event's own time.
    pub(crate) fn time_ms(&self) -> Option<u64> {
        self.fields_for(&Field::EventTime).time_ms
    }

    fn fields(&self) -> &Fields {
        self.fields.get_or_init(|| {
            Fields::of_entry_until(self.entry, self.bytes, self.mapping, self.cancellation)
        })
    }

    /// Answers a question that returns `None` if it depends on an unread part of the event. Also
    /// returns whether the event counts as unevaluated.
    ///
    /// Any sender can exceed a bound of decoding, and must not thereby escape a query such as
    /// `NOT word`. So the question is then asked again, of the layers that were read. Only the
    /// budget of an own profile leaves it without an answer.
    pub(crate) fn decide<T>(
        &self,
        ignores_bounds: bool,
        mut question: impl FnMut() -> Option<T>,
    ) -> (Option<T>, bool) {
        if !ignores_bounds && let Some(answer) = question() {
            return (Some(answer), false);
        }
        self.view.ignore_bounds();
        let answer = question();
        let is_unevaluated = !ignores_bounds || answer.is_none();
        (answer, is_unevaluated)
    }

    /// Whether the field may have values that a budget or a bound has left out.
    pub(crate) fn is_unknown(&self, field: &Field) -> bool {
        (field.is_derived() && self.fields_for(field).is_unevaluated) || self.may_lack(field)
    }

    /// Whether the field may have values in a layer that the view lacks.
    fn may_lack(&self, field: &Field) -> bool {
        // `eventTime` is not among these. An export may sort by it without ignoring the bounds, and
        // a count already reports the events that lack it.
        if matches!(field, Field::Actor | Field::Action | Field::Outcome | Field::Result) {
            return self.fields_for(field).is_too_deep
                && !self.any(field, &mut |_| true)
                && self.view.omissions().members;
        }
        if !field.reads_members() || self.view.is_flat() {
            return false;
        }
        let name = match field {
            Field::Members(..) => return self.view.may_omit(""),
            // A line is text as a whole, with all its pairs.
            Field::Texts(_) => return self.view.omissions().members,
            Field::MultiField(_, steps) => steps.first().map_or("", String::as_str),
            Field::Path(_, steps) => steps.last().map_or("", String::as_str),
            _ => field.name(),
        };
        // The layers that are left out are the innermost, and decide no member that another has.
        !self.any(field, &mut |value| !value.is_null()) && self.view.may_omit(name)
    }

    /// Returns `None` if the result is unknown. It never is for a test that an index can decide.
    pub(crate) fn passes(&self, test: &Test) -> Option<bool> {
        let is_match = match test {
            _ if self.cancellation.is_set() => return None,
            Test::Field(field, _)
                if field.is_derived() && self.fields_for(field).is_unevaluated =>
            {
                return None;
            }
            Test::Unrecognized => self.fields().is_unrecognized,
            Test::Expected { field, .. } => self.fields().expects(field),
            Test::InEnvelope(wanted) => {
                let EntryView { subject, content_type, attributes, .. } = self.entry;
                let pairs = attributes.iter().flatten().flat_map(|(name, value)| [name, value]);
                let mut texts = subject.iter().chain(content_type).chain(pairs);
                texts.any(|text| lowercase(text).contains(wanted.as_str()))
            }
            Test::Phrase(phrase) => self.view.has_phrase(phrase)?,
            Test::Positions(positions) => positions.binary_search(&self.entry.cursor()).is_ok(),
            Test::Nested(field, inner) => self.any(field, &mut |value| {
                value.object().is_some_and(|object| self.object_passes(object, inner))
            }),
            Test::Contains(wanted) => self.bytes.is_some() && self.view.contains(wanted)?,
            Test::Object { subject, is_prefix, related } => {
                self.is_about(subject, *is_prefix, *related)
            }
            Test::Field(Field::RecordTime, predicate) => {
                predicate.fits_time(Some(self.entry.time_ms))
            }
            Test::Field(Field::EventTime, predicate) => predicate.fits_time(self.time_ms()),
            Test::Field(field @ Field::Actor, predicate) => {
                self.fields_for(field).actor_ids.iter().any(|id| predicate.fits(id))
            }
            Test::Field(field @ Field::Action, predicate) => {
                self.fields_for(field).actions().any(|action| predicate.fits(action))
            }
            Test::Field(field, predicate) => {
                self.any(field, &mut |value| predicate.fits_leaf(value))
                    || self.passes_as_stored(field, predicate)
            }
        };
        let is_unknown = !is_match
            && match test {
                Test::Field(field, Predicate::Equals(value)) => {
                    self.may_lack(field) && self.view.may_omit(value)
                }
                Test::Field(field, _) | Test::Nested(field, _) => self.may_lack(field),
                _ => false,
            };
        (!is_unknown).then_some(is_match)
    }

    /// Passes the values of a field to `visit`, until that returns true. An actor has one value, the
    /// most readable identifier, and an action only the first.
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
                formatted = time(if is_own { self.time_ms() } else { Some(entry.time_ms) });
                formatted.as_deref()
            }
            Field::Actor => self.fields_for(field).actor_ids.first().map(String::as_str),
            Field::Action => self.fields_for(field).action.as_deref(),
            Field::Outcome => self.fields_for(field).outcome.as_deref(),
            Field::Result => self.fields_for(field).result,
            Field::Target => self.fields_for(field).target.as_deref(),
            Field::Address => self.fields_for(field).address.as_deref(),
            Field::Message => self.fields_for(field).message.as_deref(),
            Field::OwnMessage => {
                let (steps, budget) = (["message".into()], Budget::unlimited(self.cancellation));
                let has_member =
                    self.view.stored().search(&steps, &budget, &mut |own| own.text().is_some());
                if has_member { None } else { self.fields_for(field).message.as_deref() }
            }
            Field::MultiField(_, steps) => {
                let parent = &steps[..steps.len().saturating_sub(1)];
                return self.view.search(steps, visit) || self.view.search(parent, visit);
            }
            Field::Members(_, names) => {
                let mut visit =
                    |path: &str, own: Leaf<'_>| Wildcard::fits(names, path) && visit(own);
                return self.view.walk(&mut visit);
            }
            Field::Texts(names) => return self.any_text(names, visit),
            Field::Profile => self.fields_for(field).profile.as_deref(),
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
                Field::Path(_, steps) => self.view.search(steps, visit),
                _ => self.view.search(&[field.name().into()], visit),
            },
            None => false,
        }
    }
}
