//! The view of an event: the event as it is stored, and the [`Layers`] inside it. Paths, words,
//! counts and columns read an event only through its view.
//!
//! The outermost layer that has a member decides its value, so an event counts once. For example,
//! in `{"id":1,"detail":{"id":2,"eventName":"StopLogging"}}`, `id` is 1, `detail.id` is 2, and both
//! `eventName` and `detail.eventName` are `StopLogging`.
//!
//! The layers are opened only if the stored event does not answer a question.

use crate::{
    budget::{Budget, Cancellation},
    content::{
        decode::byte_arrays,
        document::{Document, Visit, VisitNamed},
        layers::{Content, Layers, Omissions, Precedence},
        words,
    },
    language::Phrase,
};
use std::{
    cell::{Cell, OnceCell},
    collections::BTreeSet,
};

pub(crate) struct View<'a> {
    content_type: &'a str,
    /// The stored event in UTF-8, unless it is protobuf.
    pub(crate) text: &'a [u8],
    cancellation: &'a Cancellation,
    open: &'a dyn Fn() -> Layers,
    layers: &'a OnceCell<Layers>,
    stored: OnceCell<Document<'a>>,
    has_byte_arrays: OnceCell<bool>,
    /// One for each recorded layer.
    inner: OnceCell<Vec<Document<'a>>>,
    /// The texts in which phrases are searched: without the names of members, and with them.
    stored_words: [OnceCell<String>; 2],
    inner_words: [OnceCell<Vec<String>>; 2],
    ignores_bounds: Cell<bool>,
}

impl View<'_> {
    /// Lends the view of an event to `inspect`. `open` is called at most once.
    pub(crate) fn with<T>(
        content_type: &str,
        text: &[u8],
        cancellation: &Cancellation,
        open: &dyn Fn() -> Layers,
        inspect: impl FnOnce(&View<'_>) -> T,
    ) -> T {
        let layers = &OnceCell::new();
        let (stored, has_byte_arrays, inner, stored_words, inner_words) = Default::default();
        inspect(&View {
            content_type,
            text,
            cancellation,
            open,
            layers,
            stored,
            has_byte_arrays,
            inner,
            stored_words,
            inner_words,
            ignores_bounds: Cell::new(false),
        })
    }

    /// Lends the view of an object inside this event. Unlike an event, it is never a wrapper.
    pub(crate) fn with_object<T>(&self, object: &[u8], inspect: impl FnOnce(&View<'_>) -> T) -> T {
        let parsed = (Document::of_object(object), Layers::default());
        View::with_parsed(self.content_type, object, self.cancellation, parsed, inspect)
    }

    /// As [`Self::with`], for a caller that has parsed the event and opened its layers.
    pub(crate) fn with_parsed<T>(
        content_type: &str,
        text: &[u8],
        cancellation: &Cancellation,
        (stored, layers): (Document<'_>, Layers),
        inspect: impl FnOnce(&View<'_>) -> T,
    ) -> T {
        let layers = &OnceCell::from(layers);
        let (has_byte_arrays, inner, stored_words, inner_words) = Default::default();
        inspect(&View {
            content_type,
            text,
            cancellation,
            open: &Layers::default,
            layers,
            stored: stored.into(),
            has_byte_arrays,
            inner,
            stored_words,
            inner_words,
            ignores_bounds: Cell::new(false),
        })
    }

    /// Skips the search for layers, because an index knows that the event has none.
    pub(crate) fn assume_flat(&self) {
        self.layers.get_or_init(Layers::default);
    }

    /// From now on, the layers that were read count as the whole event.
    pub(crate) fn ignore_bounds(&self) {
        self.ignores_bounds.set(true);
    }

    /// What a bound has left out, unless bounds are ignored.
    pub(crate) fn omissions(&self) -> Omissions {
        if self.ignores_bounds.get() { Omissions::default() } else { self.layers().omissions }
    }

    /// Whether the event is known to have no layers.
    pub(crate) fn is_flat(&self) -> bool {
        self.layers.get().is_some_and(Layers::is_empty)
    }

    pub(crate) fn layers(&self) -> &Layers {
        self.layers.get_or_init(self.open)
    }

    pub(crate) fn stored(&self) -> &Document<'_> {
        self.stored.get_or_init(|| Document::parse(self.content_type, self.text))
    }

    fn inner(&self) -> &[Document<'_>] {
        self.inner.get_or_init(|| {
            let recorded = self.layers.get_or_init(self.open).recorded.iter();
            let documents = recorded.map(|layer| match &layer.content {
                Content::Json { object, .. } => Document::parse("", object),
                Content::Pairs(pairs) => Document::of_pairs(pairs),
            });
            documents.collect()
        })
    }

    /// The number of layers that precede the stored event, because they decode its members.
    pub(crate) fn decoding_layers(&self) -> usize {
        let has_byte_arrays = || self.stored().entries().any(|(_, own)| byte_arrays(own).is_some());
        if self.is_flat() || !self.has_byte_arrays.get_or_init(has_byte_arrays) {
            return 0;
        }
        self.layers().recorded.partition_point(|layer| layer.rank < (0, Precedence::Members))
    }

    /// Passes the layers to `visit` in the order of their precedence, until that returns true.
    pub(crate) fn any_layer(&self, visit: &mut dyn FnMut(&Document<'_>) -> bool) -> bool {
        let leading = self.decoding_layers();
        (leading > 0 && self.inner()[..leading].iter().any(&mut *visit))
            || visit(self.stored())
            || self.inner()[leading..].iter().any(visit)
    }

    /// Passes the values at a path to `visit`, until that returns true.
    pub(crate) fn search(&self, steps: &[String], visit: Visit<'_>) -> bool {
        let budget = &Budget::unlimited(self.cancellation);
        if self.is_flat() {
            return self.stored().search(steps, budget, visit);
        }
        let mut is_ended = false;
        self.any_layer(&mut |layer| {
            let mut has_member = false;
            is_ended = layer.search(steps, budget, &mut |value| {
                has_member |= !value.is_null();
                visit(value)
            });
            is_ended || has_member
        });
        is_ended
    }

    /// Passes every value to `visit` with its path, until that returns true.
    pub(crate) fn walk(&self, visit: VisitNamed<'_>) -> bool {
        // Most events have no layers, and need no list of their paths.
        if self.layers().recorded.is_empty() {
            return self.stored().walk(visit);
        }
        let mut decided = BTreeSet::<String>::new();
        self.any_layer(&mut |layer| {
            let mut own = BTreeSet::<String>::new();
            let is_ended = layer.walk(&mut |path, value| {
                if !value.is_null() && !own.contains(path) {
                    own.insert(path.into());
                }
                // An outer layer also decides a path at which it has an object.
                let below = format!("{path}.");
                let is_decided = decided.contains(path)
                    || decided.range(below.clone()..).next().is_some_and(|p| p.starts_with(&below));
                !is_decided && visit(path, value)
            });
            decided.append(&mut own);
            is_ended
        })
    }

    /// Whether a layer has a phrase. The result is unknown if encoded text was left out.
    pub(crate) fn has_phrase(&self, phrase: &Phrase) -> Option<bool> {
        let has_names = phrase.has_member_name();
        let stored = || words::phrase_text(self.content_type, self.text, has_names);
        let inner = || {
            let texts = self.layers().texts();
            texts.map(|text| words::phrase_text("", text, has_names)).collect()
        };
        let form = usize::from(has_names);
        self.unless_omitted(
            phrase.is_in(self.stored_words[form].get_or_init(stored))
                || self.inner_words[form].get_or_init(inner).iter().any(|text| phrase.is_in(text)),
        )
    }

    /// As [`Self::has_phrase`], for a substring in lower case.
    pub(crate) fn contains(&self, wanted: &str) -> Option<bool> {
        self.unless_omitted(
            words::contains(self.text, wanted)
                || self.layers().texts().any(|text| words::contains(text, wanted)),
        )
    }

    fn unless_omitted(&self, is_found: bool) -> Option<bool> {
        (is_found || !self.omissions().text).then_some(is_found)
    }

    /// Whether a bound may have left out a member that has this text in its name or its value.
    pub(crate) fn may_omit(&self, text: &str) -> bool {
        let omissions = self.omissions();
        omissions.members || (omissions.pairs && self.contains(&text.to_lowercase()) != Some(false))
    }
}
