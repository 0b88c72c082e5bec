//! An event as one profile sees it: its values, and those that the profile's patterns capture.

mod decoding;

use crate::{
    budget::{Budget, MAX_TEXT_BYTES},
    content::{
        decode::without_lone_surrogates,
        document::{Document, ITEM_STEPS, Leaf, Parser, strip_colours},
        layers::Omissions,
        repeats::keep_last,
    },
    fields::shape::Shape,
    pool,
};
use cretoai_entry::json;
use cretoai_intake::otlp::PROTOBUF;
use cretoai_intake::profile::{Alternative, Compiled, Condition, Path, Pattern, Profile, Test};
use std::{borrow::Cow, cell::Cell, ops::Range, rc::Rc};

/// The most pairs that a server's own profile reads. The shipped ones read all of a text's start.
const MAX_PAIRS: usize = 256;
/// The most values that the alternatives with `also` add to an action.
const MAX_ADDED_VALUES: usize = 256;
/// The group in which `pairs` are searched.
const REST: &str = "rest";
/// The search for a further pair may read all remaining text, but seldom does. It is charged this
/// fraction.
const PAIR_DISCOUNT: usize = 8;

/// In these formats, a later pair of the same name is a detail that may come from a client: inside
/// auditd's `msg='…'`, in a nested element, or among Keycloak's details. It repeats nothing.
const NESTED_PAIRS: [&str; 3] = ["auditd", "windows", "keycloak"];

/// An event, or what a wrapper holds.
pub(crate) struct Layer<'a> {
    /// Its bytes, unless they are protobuf.
    source: Option<&'a [u8]>,
    document: Document<'a>,
    /// The start of the event, if it is text and not JSON.
    text: Option<Cow<'a, str>>,
    /// The remainder of that text, which patterns do not see.
    tail: &'a [u8],
    /// The program that logged it, according to its wrapper.
    program: Option<&'a str>,
}

impl<'a> Layer<'a> {
    /// `event` is in UTF-8, unless it is protobuf.
    pub(crate) fn new(content_type: &str, event: &'a [u8], program: Option<&'a str>) -> Self {
        Self::parse_with(Parser::default(), content_type, event, program)
    }

    /// As [`Self::new`], with a parser that may have the tokens of the event.
    pub(crate) fn parse_with(
        parser: Parser<'a>,
        content_type: &str,
        event: &'a [u8],
        program: Option<&'a str>,
    ) -> Self {
        let document = Document::parse_with(parser, content_type, event);
        let is_boundary = |at: &usize| event.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        let end = (MAX_TEXT_BYTES - 3..=MAX_TEXT_BYTES).rfind(is_boundary);
        let start = &event[..event.len().min(end.unwrap_or(MAX_TEXT_BYTES))];
        let is_text = document.is_empty() && !start.contains(&0);
        let start = start.trim_ascii_end();
        let text = is_text.then(|| String::from_utf8_lossy(start));
        let text = text.map(|text| strip_colours(&text).map_or(text, Cow::Owned));
        let tail = if is_text { event[start.len()..].trim_ascii_end() } else { &[] };
        let source = (content_type != PROTOBUF).then_some(event);
        Self { source, document, text, tail, program }
    }

    pub(crate) fn into_document(self) -> Document<'a> {
        self.document
    }

    /// Whether it has more values than its document holds.
    pub(crate) const fn is_cut(&self) -> bool {
        self.document.is_cut
    }

    /// Notes what no path reaches, because the layer is too wide or too deep.
    pub(crate) fn note_bounds(&self, omissions: &mut Omissions) {
        // A text with tokens is not too deep.
        let may_be_deep = !self.document.is_empty() && self.document.parser.0.is_none();
        let object = self.source.filter(|_| may_be_deep);
        omissions.members |= self.is_cut() || object.is_some_and(json::is_too_deep);
        // The words of protobuf are those of its document.
        omissions.text |= self.is_cut() && self.source.is_none();
    }

    pub(crate) fn shape(&self) -> Option<Rc<Shape>> {
        Shape::of(&self.document)
    }

    /// A part of its text, with the tail if the part reaches the end of what patterns see.
    fn completed<'t>(&self, part: &'t str) -> Cow<'t, [u8]> {
        if !self.tail.is_empty() && self.text.as_ref().is_some_and(|text| text.ends_with(part)) {
            [part.as_bytes(), self.tail].concat().into()
        } else {
            part.as_bytes().into()
        }
    }
}

/// Whether a text may be JSON, or a line with pairs.
pub(crate) fn is_structured(text: &[u8]) -> bool {
    text.trim_ascii_start().starts_with(b"{") || text.contains(&b'=')
}

/// Takes the content of a wrapper and whether that is text, and returns whether the search ends.
type VisitContent<'v> = &'v mut dyn FnMut(&[u8], bool) -> bool;

/// The values that a profile has found beside the members of an event.
#[derive(Default)]
struct Captured {
    /// The constants of its pattern, the groups, the pairs, and then the decoded members. The first
    /// of a name counts.
    values: Vec<(String, String)>,
    constants: usize,
    decoded_members: usize,
    /// The positions of the values that were decoded.
    decoded: Vec<usize>,
    /// Whether the text may have further pairs.
    lacks_pairs: bool,
}

pub(crate) struct Scope<'a> {
    pub(crate) profile: &'a Profile,
    layer: &'a Layer<'a>,
    budget: &'a Budget<'a>,
    /// The layer's shape, unless the budget is limited or a value has been captured.
    shape: Option<&'a Shape>,
    captured: Captured,
    /// Whether the last search for a field has ended at an empty value.
    is_blank: Cell<bool>,
}

fn mapped<'m>(map: &'m [(String, String)], value: &str) -> Option<&'m str> {
    let fits = |key: &str| match key.strip_suffix('*') {
        Some(prefix) => {
            value.get(..prefix.len()).is_some_and(|own| own.eq_ignore_ascii_case(prefix))
        }
        None => key.eq_ignore_ascii_case(value),
    };
    map.iter().find(|(key, _)| fits(key)).map(|(_, replacement)| replacement.as_str())
}

impl<'a> Scope<'a> {
    /// The event without a test of whether the profile fits it.
    pub(crate) fn assume(
        profile: &'a Profile,
        layer: &'a Layer<'a>,
        budget: &'a Budget<'a>,
        shape: Option<&'a Shape>,
    ) -> Self {
        Self {
            profile,
            layer,
            budget,
            shape,
            captured: Captured::default(),
            is_blank: Cell::new(false),
        }
    }

    /// The event, if the profile recognizes it.
    pub(crate) fn recognize(
        profile: &'a Profile,
        layer: &'a Layer<'a>,
        budget: &'a Budget<'a>,
        shape: Option<&'a Shape>,
    ) -> Option<Self> {
        let reads_text = !profile.patterns.is_empty() || profile.pairs.is_some();
        if reads_text && profile.from.is_empty() && layer.text.is_none() {
            return None;
        }
        let mut scope = Self::assume(profile, layer, budget, shape);
        if !scope.holds(&profile.when) {
            return None;
        }
        if reads_text {
            scope.captured = scope.capture()?;
        }
        scope.shape.take_if(|_| !scope.captured.values.is_empty());
        scope.decode_values();
        scope.shape.take_if(|_| !scope.captured.values.is_empty());
        Some(scope)
    }

    /// The names of the event's members, and of the pairs that the profile has found.
    pub(crate) fn names(&self) -> impl Iterator<Item = Cow<'_, str>> {
        let captured = self.captured.values.iter().map(|(name, _)| name.into());
        self.layer.document.all_names().chain(captured)
    }

    /// The same members and pairs under their folded names.
    pub(crate) fn respelled(&self) -> Layer<'_> {
        let document = self.layer.document.respelled(&self.captured.values);
        Layer { source: None, document, text: None, tail: &[], program: None }
    }

    /// A pattern, if the budget allows a search of the text with it.
    fn afford<'p>(&self, pattern: &'p Pattern, text: &str) -> Option<&'p Compiled> {
        let steps = |own: &Compiled| own.steps_per_byte.saturating_mul(text.len() + 1);
        pattern.compiled().ok().filter(|own| self.budget.search(steps(own)))
    }

    fn is_match(&self, pattern: &Pattern, text: &str) -> bool {
        self.afford(pattern, text).is_some_and(|own| own.regex.is_match(text))
    }

    /// A part of a text. A match may begin and end inside a character.
    fn copy(&self, text: &str, range: Range<usize>) -> Option<String> {
        let part = String::from_utf8_lossy(&text.as_bytes()[range]);
        self.budget.allocate(part.len()).then(|| part.into_owned())
    }

    /// The first group that takes part in a match, or else all of the match.
    fn extract(&self, pattern: &Pattern, text: &str) -> Option<String> {
        let regex = &self.afford(pattern, text)?.regex;
        let mut groups = regex.create_captures();
        regex.captures(text, &mut groups);
        let found = groups.iter().skip(1).flatten().next().or_else(|| groups.get_group(0))?;
        self.copy(text, found.range())
    }

    /// Returns the pairs of a text, and whether it has too many.
    fn pairs(&self, pattern: &Pattern, text: &str) -> Option<(Vec<(String, String)>, bool)> {
        let Compiled { regex, steps_per_byte, .. } = self.afford(pattern, text)?;
        let mut pairs = Vec::new();
        for (number, groups) in regex.captures_iter(text).enumerate() {
            if number == MAX_PAIRS && !pattern.is_shipped() {
                return Some((pairs, true));
            }
            let (whole, mut parts) = (groups.get_group(0)?, groups.iter().skip(1).flatten());
            if let Some((name, value)) = parts.next().zip(parts.next()) {
                let mut value = self.copy(text, value.range())?;
                if value.contains('\\') && text.as_bytes()[whole.range()].ends_with(b"\"") {
                    value = value.replace("\\\"", "\"").replace("\\\\", "\\");
                }
                pairs.push((self.copy(text, name.range())?, value));
            }
            if !self.budget.spend(steps_per_byte * (text.len() - whole.end) / PAIR_DISCOUNT) {
                return None;
            }
        }
        Some((pairs, false))
    }

    fn capture(&self) -> Option<Captured> {
        let Profile { from, patterns, .. } = self.profile;
        let member = from.iter().find_map(|path| self.first(path));
        let text = if from.is_empty() { self.layer.text.as_deref() } else { member.as_deref() }?;
        let is_cut = text.len() > MAX_TEXT_BYTES || !self.layer.tail.is_empty();
        let text = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
        let mut captured = Captured::default();
        if !patterns.is_empty() {
            let (pattern, constants) = patterns.iter().find(|(own, _)| self.is_match(own, text))?;
            captured.values.clone_from(constants);
            captured.constants = constants.len();
            let regex = &pattern.compiled().ok()?.regex;
            // The search is charged already, but its caller may have left.
            if regex.captures_len() > 1 && self.budget.spend(0) {
                let mut groups = regex.create_captures();
                regex.captures(text, &mut groups);
                let names = regex.group_info().all_names().map(|(.., name)| name);
                let named = names.zip(groups.iter()).filter_map(|(name, group)| {
                    Some((name?.to_owned(), self.copy(text, group?.range())?))
                });
                captured.values.extend(named);
            }
        }
        if let Some(pattern) = &self.profile.pairs {
            let rest = captured.values.iter().find(|(name, _)| name == REST);
            let (mut found, has_more) = self.pairs(pattern, rest.map_or(text, |(_, rest)| rest))?;
            if !NESTED_PAIRS.contains(&self.profile.name.as_str()) {
                keep_last(&mut found);
            }
            captured.values.extend(found);
            captured.lacks_pairs = is_cut || has_more;
        }
        Some(captured)
    }

    /// Whether a path may have a value. This quick test rules out most paths.
    #[inline]
    fn may_have(&self, path: &Path) -> bool {
        (self.layer.document.names.intersects(&path.starts) || !self.captured.values.is_empty())
            && self.shape.is_none_or(|shape| shape.may_have(path))
    }

    /// Passes the values at a path to `visit`, until that returns true.
    fn any(&self, path: &Path, visit: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool {
        let Layer { document, text, program, .. } = self.layer;
        if !self.budget.spend(ITEM_STEPS * (path.steps.len() + self.captured.values.len())) {
            return true;
        }
        if path.name.starts_with('$') {
            let special = match path.name.as_str() {
                "$names" => {
                    let steps = ITEM_STEPS * document.width()
                        + document.body.as_ref().map_or(0, String::len);
                    let captured = self.captured.values.iter().map(|(name, _)| name.into());
                    let mut names = document.valued_names().chain(captured);
                    return !self.budget.spend(steps) || names.any(|name| visit(Leaf::Text(&name)));
                }
                "$text" => Some(text.as_deref()),
                "$program" => Some(*program),
                "$body" => Some(document.body.as_deref()),
                _ => None,
            };
            if let Some(value) = special {
                return value.is_some_and(|value| visit(Leaf::Text(value)));
            }
        }
        match self.captured.values.iter().find(|(name, _)| *name == path.name) {
            Some((_, value)) => visit(Leaf::Text(value)),
            None => path.steps.iter().any(|steps| document.any(steps, self.budget, visit)),
        }
    }

    /// The text of a value, unless it is empty, a placeholder or an object.
    fn text<'l>(&self, leaf: Leaf<'l>) -> Option<Cow<'l, str>> {
        let is_placeholder = |text: &str| self.profile.empty.iter().any(|empty| empty == text);
        let steps = |text: &str| text.len() + ITEM_STEPS * self.profile.empty.len();
        let text = leaf.text().filter(|text| self.budget.spend(steps(text)));
        text.filter(|text| !text.is_empty() && !is_placeholder(text))
    }

    fn first(&self, path: &Path) -> Option<String> {
        self.with_first(path, |text| text.into_owned())
    }

    /// Lends the first value at a path to `read`. It is charged as a copy.
    fn with_first<T>(&self, path: &Path, mut read: impl FnMut(Cow<'_, str>) -> T) -> Option<T> {
        let mut found = None;
        self.any(path, &mut |leaf| {
            let text = self.text(leaf).filter(|text| self.budget.allocate(text.len()));
            found = text.map(&mut read);
            found.is_some()
        });
        found
    }

    fn passes(&self, path: &Path, test: &Test) -> bool {
        if let (Some(shape), Test::Matches(pattern), "$names") = (self.shape, test, &*path.name)
            && !shape.may_match(path, pattern)
        {
            return false;
        }
        let fits = |leaf: Leaf<'_>| match test {
            Test::Exists(_) => leaf.object().is_some() || self.text(leaf).is_some(),
            Test::OneOf(values) => self.text(leaf).is_some_and(|text| {
                self.budget.spend(ITEM_STEPS * values.len())
                    && values.iter().any(|value| *value == text)
            }),
            Test::Matches(pattern) => {
                self.text(leaf).is_some_and(|text| self.is_match(pattern, &text))
            }
        };
        (self.may_have(path) && self.any(path, &mut { fits }))
            != matches!(test, Test::Exists(false))
    }

    fn holds(&self, condition: &Condition) -> bool {
        let passes_all =
            |tests: &Vec<(Path, Test)>| tests.iter().all(|(path, test)| self.passes(path, test));
        condition.is_empty() || condition.iter().any(passes_all)
    }

    fn convert<'v>(
        &self,
        alternative: &'v Alternative,
        mut value: Cow<'v, str>,
    ) -> Option<Cow<'v, str>> {
        let Alternative { pattern, map, value: constant, .. } = alternative;
        if let Some(pattern) = pattern {
            value = self.extract(pattern, &value).filter(|value| !value.is_empty())?.into();
        }
        if !map.is_empty() {
            self.budget.spend(ITEM_STEPS * map.len()).then_some(())?;
            value = mapped(map, &value).filter(|text| self.budget.allocate(text.len()))?.into();
        }
        let Some(text) = constant else { return Some(value) };
        let bytes = text.len() + text.matches("{}").count() * value.len();
        self.budget.allocate(bytes).then(|| text.replace("{}", &value).into())
    }

    /// Passes the values of an alternative to `visit`, until that returns true.
    fn values(
        &self,
        alternative: &Alternative,
        visit: &mut dyn FnMut(Cow<'_, str>) -> bool,
    ) -> bool {
        let Alternative { when, paths, join, value: constant, .. } = alternative;
        let mut present = paths.iter().filter(|path| self.may_have(path)).peekable();
        if (!paths.is_empty() && present.peek().is_none()) || !self.holds(when) {
            return false;
        }
        if paths.is_empty() {
            return constant.as_deref().is_some_and(|text| visit(text.into()));
        }
        let mut ends =
            |value: Cow<'_, str>| self.convert(alternative, value).is_some_and(&mut *visit);
        match join {
            Some(separator) => {
                let parts: Vec<String> = present.filter_map(|path| self.first(path)).collect();
                let bytes = parts.iter().map(|part| part.len() + separator.len()).sum();
                !parts.is_empty()
                    && self.budget.allocate(bytes)
                    && ends(parts.join(separator).into())
            }
            None => present.any(|path| self.with_first(path, &mut ends) == Some(true)),
        }
    }

    /// The first value of a field that `read` accepts. An empty value ends the search.
    pub(crate) fn find<T>(
        &self,
        field: &[Alternative],
        mut read: impl FnMut(&Alternative, Cow<'_, str>) -> Option<T>,
    ) -> Option<T> {
        let mut found = None;
        for alternative in field {
            let mut ends = |value: Cow<'_, str>| {
                self.is_blank.set(value.is_empty());
                value.is_empty() || {
                    found = read(alternative, value);
                    found.is_some()
                }
            };
            if self.values(alternative, &mut ends) {
                break;
            }
        }
        found
    }

    /// Whether the profile has left the field that was read last empty on purpose, with `''`.
    pub(crate) fn take_blank(&self) -> bool {
        self.is_blank.take()
    }

    pub(crate) fn value(&self, field: &[Alternative]) -> Option<String> {
        self.find(field, |_, value| Some(pool::owned(value)))
    }

    /// The distinct values of the first alternative that has any, and of later ones that add to it.
    pub(crate) fn identifiers(&self, field: &[Alternative]) -> Vec<String> {
        let mut all = pool::empty_list();
        for alternative in field {
            if alternative.also == all.is_empty() {
                continue;
            }
            let ends = self.values(alternative, &mut |value| {
                self.is_blank.set(value.is_empty());
                let ends =
                    value.is_empty() || !self.budget.spend(all.len() * (ITEM_STEPS + value.len()));
                if !ends && all.iter().all(|known| *known != value) {
                    all.push(pool::owned(value));
                }
                ends
            });
            if ends {
                break;
            }
        }
        all
    }

    /// All values of the alternatives with `also`.
    pub(crate) fn added_values(&self, field: &[Alternative]) -> Vec<String> {
        let mut all = Vec::<String>::new();
        for alternative in field.iter().filter(|one| one.also && self.holds(&one.when)) {
            for path in &alternative.paths {
                self.any(path, &mut |leaf| {
                    let value = self.text(leaf).and_then(|text| self.convert(alternative, text));
                    let is_new = |value: &Cow<'_, str>| all.iter().all(|known| known != value);
                    let value = value.filter(is_new).filter(|own| self.budget.allocate(own.len()));
                    all.extend(value.map(Cow::into_owned));
                    all.len() >= MAX_ADDED_VALUES
                });
            }
        }
        all
    }

    /// Passes the content at a path to `visit`. Of an array, only the first element is tried.
    fn open(&self, path: &Path, visit: VisitContent<'_>) -> bool {
        let mut is_done = false;
        self.any(path, &mut |leaf| {
            let is_string = matches!(leaf, Leaf::Json([b'"', ..]));
            let repaired = is_string.then(|| without_lone_surrogates(leaf.bytes())).flatten();
            let leaf = repaired.as_deref().map_or(leaf, Leaf::Json);
            is_done = match leaf.object() {
                Some(object) => visit(object, false),
                None => self.text(leaf).is_some_and(|text| {
                    if is_structured(text.as_bytes()) {
                        visit(&self.layer.completed(&text), true)
                    } else {
                        visit(text.as_bytes(), true)
                    }
                }),
            };
            true
        });
        is_done
    }

    /// Passes each text or object that the profile unwraps to `visit`, until that returns true.
    pub(crate) fn unwrap(&self, visit: VisitContent<'_>) {
        let applying = self.profile.unwrap.iter().filter(|one| self.holds(&one.when));
        for path in applying.flat_map(|alternative| &alternative.paths) {
            if self.open(path, visit) {
                return;
            }
        }
    }

    /// As [`Self::unwrap`], but regardless of the conditions. It passes only texts that may be JSON
    /// or have pairs, and objects that are among `roots`.
    pub(crate) fn unwrap_all(&self, roots: &[Vec<String>], visit: VisitContent<'_>) {
        let paths = self.profile.unwrap.iter().flat_map(|alternative| &alternative.paths);
        for path in paths.filter(|path| self.may_have(path)) {
            self.open(path, &mut |content, is_text| {
                let is_root = || path.steps.iter().any(|steps| roots.contains(steps));
                let is_wanted = if is_text { is_structured(content) } else { is_root() };
                is_wanted && visit(content, is_text)
            });
        }
    }
}
