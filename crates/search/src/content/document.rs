//! The named values in an event.

use crate::{
    budget::Budget,
    content::{
        generic_names::is_generic_name,
        repeats::{
            MAX_MEMBERS, Member, USUAL_MEMBERS, distinct_members, keep_last, may_be_repeated,
            take_distinct,
        },
    },
};
use cretoai_entry::{Tokens, json};
use cretoai_intake::{
    decoded, hec_event,
    otlp::{Encoded, PROTOBUF},
    profile::{NameFilter, fold_name},
};
use either::Either;
use std::borrow::Cow;

/// An event as text. Bytes that are not valid in its charset are read as Latin-1.
#[must_use]
pub fn readable(content_type: &str, event: &[u8]) -> String {
    let mut text = String::with_capacity(event.len());
    for chunk in decoded(content_type, event).utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

/// The text without ANSI colour codes, or `None` if it has no control sequence. `grep --color`
/// follows each code with "erase in line", so that is removed too.
pub(crate) fn strip_colours(text: &str) -> Option<String> {
    const CSI: &str = "\x1b[";
    let (start, rest) = text.split_once(CSI)?;
    let mut plain = start.to_owned();
    for piece in rest.split(CSI) {
        let command = piece.trim_start_matches(|it| matches!(it, '0'..='9' | ':' | ';'));
        plain.extend(command.strip_prefix(['m', 'K']).map_or([CSI, piece], |text| ["", text]));
    }
    Some(plain)
}

/// The members of a JSON event or the attributes of an OTLP record. Of a repeated name, it has the
/// last value.
#[derive(Default)]
pub(crate) struct Document<'a> {
    members: Vec<Member<'a>>,
    pub(crate) parser: Parser<'a>,
    /// The first steps of the paths that may have a value.
    pub(crate) names: NameFilter,
    /// Nested keys are joined by dots.
    attributes: Cow<'a, [(String, String)]>,
    /// The text of an OTLP body or of a HEC event, which may be JSON itself.
    pub(crate) body: Option<String>,
    /// Whether a bound has left out members or attributes.
    pub(crate) is_cut: bool,
    /// Whether the members and the attributes are in the order of their names.
    is_sorted: bool,
    /// The bytes of the keys that have been joined.
    key_bytes: usize,
}

/// Lists the items of objects and arrays: from the tokens of their event, or else by a scan.
#[derive(Clone, Copy, Default)]
pub(crate) struct Parser<'a>(pub(crate) Option<Tokens<'a>>);

impl<'a> Parser<'a> {
    fn tokenized_members(
        self,
        object: &[u8],
    ) -> Option<impl Iterator<Item = Member<'a>> + use<'a>> {
        let members =
            self.0.filter(|_| object.trim_ascii_start().starts_with(b"{"))?.items(object)?;
        Some(members.map(|(name, value)| (name.into(), value)))
    }

    /// As [`distinct_members`].
    pub(crate) fn members(self, object: &'a [u8]) -> impl Iterator<Item = Member<'a>> {
        match self.tokenized_members(object) {
            Some(members) => Either::Left(members),
            None => Either::Right(distinct_members(object)),
        }
    }

    /// Returns the elements of an array.
    pub(crate) fn elements(self, array: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        match self.0.and_then(|tokens| tokens.items(array)) {
            Some(elements) => Either::Left(elements.map(|(_, element)| element)),
            None => Either::Right(json::elements(array)),
        }
    }
}

/// Bounds the recursion into values. The layers of a deeper event note that as an omission.
pub(crate) const MAX_DEPTH: usize = json::MAX_DEPTH;
/// Each key of an OTLP record repeats those around it, so their sum can exceed the event's size.
const MAX_KEY_BYTES: usize = 32 << 20;
/// A walk passes on only so many bytes from each end of a path, which bounds the cost of a value.
const PATH_END_BYTES: usize = 512;
/// The names of a wider event are sorted, because the profiles ask it for hundreds of paths.
const MAX_UNSORTED_WIDTH: usize = 4_096;
/// The digits of the largest index of an element.
const MAX_INDEX_BYTES: usize = 20;
/// The steps of comparing a name, or of passing on a value.
pub(crate) const ITEM_STEPS: usize = 8;

/// A value in an event.
#[derive(Clone, Copy)]
pub(crate) enum Leaf<'a> {
    Json(&'a [u8]),
    Text(&'a str),
}

impl<'a> Leaf<'a> {
    /// The text of a string, a number or a boolean.
    pub(crate) fn text(self) -> Option<Cow<'a, str>> {
        match self {
            Self::Text(text) => Some(text.into()),
            Self::Json(value @ [b't' | b'f', ..]) => Some(String::from_utf8_lossy(value)),
            Self::Json(value) => json::scalar(value),
        }
    }

    /// The value as it is spelt.
    pub(crate) const fn bytes(self) -> &'a [u8] {
        match self {
            Self::Json(bytes) => bytes,
            Self::Text(text) => text.as_bytes(),
        }
    }

    pub(crate) const fn is_null(self) -> bool {
        matches!(self, Self::Json([b'n', b'u', b'l', b'l']))
    }

    pub(crate) const fn object(self) -> Option<&'a [u8]> {
        match self {
            Self::Json(value @ [b'{', ..]) => Some(value),
            _ => None,
        }
    }
}

/// The start of a path that names an attribute of the entry, as well as a member of its event.
pub(crate) const ATTRIBUTES: &str = "attributes.";

/// Takes a value, and returns whether that ends the search.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(Leaf<'_>) -> bool;

/// Visits the values at a path. An array stands for each of its elements, unless the path has an
/// index. The search also ends with the budget.
fn descend<'a>(
    (parser, value): (Parser<'a>, &'a [u8]),
    path: &[String],
    depth: usize,
    budget: &Budget<'_>,
    visit: Visit<'_>,
) -> bool {
    let index = |step: &String| (step.len() <= MAX_INDEX_BYTES).then(|| step.parse().ok())?;
    match (value.first(), path.first()) {
        _ if depth > MAX_DEPTH => false,
        _ if !budget.spend(ITEM_STEPS + value.len()) => true,
        (Some(b'['), step) => match step.and_then(index) {
            Some(index) => parser.elements(value).nth(index).is_some_and(|element| {
                descend((parser, element), &path[1..], depth + 1, budget, visit)
            }),
            None => parser
                .elements(value)
                .any(|element| descend((parser, element), path, depth + 1, budget, visit)),
        },
        (_, Some(_)) => {
            let mut enter = |(name, inner): Member<'a>| {
                after(path, &name)
                    .is_some_and(|rest| descend((parser, inner), rest, depth + 1, budget, visit))
            };
            if let Some(mut members) = parser.tokenized_members(value) {
                return members.any(enter);
            }

            let mut fitting = json::members(value).filter(|(name, _)| after(path, name).is_some());
            while let Some(member) = fitting.next() {
                if may_be_repeated(value, &member) {
                    let mut rest = std::iter::once(member).chain(fitting);
                    return take_distinct(&mut rest).into_iter().chain(rest).any(enter);
                }
                if enter(member) {
                    return true;
                }
            }
            false
        }
        (_, None) => visit(Leaf::Json(value)),
    }
}

/// Takes the dotted path of a value and the value, and returns whether that ends the walk.
pub(crate) type VisitNamed<'v> = &'v mut dyn FnMut(&str, Leaf<'_>) -> bool;

/// Visits the strings, numbers, booleans and nulls in a value whose dotted path is `path`.
fn walk(value: &[u8], path: &mut String, depth: usize, visit: VisitNamed<'_>) -> bool {
    match value.first() {
        _ if depth > MAX_DEPTH => false,
        Some(b'[') => json::elements(value).any(|element| walk(element, path, depth + 1, visit)),
        Some(b'{') => distinct_members(value).any(|(name, value)| {
            let length = path.len();
            path.extend([if length == 0 { "" } else { "." }, &name]);
            let is_over = walk(value, path, depth + 1, visit);
            path.truncate(length);
            is_over
        }),
        _ => visit(&abridged(path), Leaf::Json(value)),
    }
}

/// A very long path without its middle.
fn abridged(path: &str) -> Cow<'_, str> {
    if path.len() <= 2 * PATH_END_BYTES {
        return path.into();
    }
    let head = &path[..path.ceil_char_boundary(PATH_END_BYTES)];
    let tail = &path[path.floor_char_boundary(path.len() - PATH_END_BYTES)..];
    format!("{head}…{tail}").into()
}

/// The sorted items whose name may be a step, or that step and further ones.
fn starting_with<'s, K: AsRef<str>, T>(sorted: &'s [(K, T)], step: &str) -> &'s [(K, T)] {
    let rest = &sorted[sorted.partition_point(|(name, _)| name.as_ref() < step)..];
    let may_fit = |(name, _): &(K, T)| {
        let suffix = name.as_ref().strip_prefix(step);
        suffix.is_some_and(|suffix| suffix.bytes().next().is_none_or(|byte| byte <= b'.'))
    };
    &rest[..rest.partition_point(may_fit)]
}

/// The rest of a path after a name, which spans several steps if it contains dots.
pub(crate) fn after<'p>(mut path: &'p [String], mut name: &str) -> Option<&'p [String]> {
    loop {
        let (step, rest) = path.split_first()?;
        match name.strip_prefix(step.as_str())? {
            "" => return Some(rest),
            more => (path, name) = (rest, more.strip_prefix('.')?),
        }
    }
}

/// Adds a member under its folded name. If that begins a generic name, the members inside follow.
fn add_respelled<'a>(
    members: &mut Vec<Member<'a>>,
    (parent, depth): (&str, usize),
    (name, value): (Cow<'_, str>, &'a [u8]),
) {
    /// The most objects around a generic name, as in `actor.user.name`.
    const MAX_PARENTS: usize = 2;
    let mut folded = parent.to_owned();
    fold_name(&name, &mut folded);
    let is_generic = is_generic_name(&folded);
    if is_generic && depth < MAX_PARENTS {
        distinct_members(value)
            .for_each(|inner| add_respelled(members, (&folded, depth + 1), inner));
    }
    if (is_generic || depth == 0) && members.len() < 2 * MAX_MEMBERS {
        members.push((folded.into(), value));
    }
}

impl<'a> Document<'a> {
    /// `event` is in UTF-8, unless it is protobuf.
    pub(crate) fn parse(content_type: &str, event: &'a [u8]) -> Self {
        Self::parse_with(Parser::default(), content_type, event)
    }

    /// As [`Self::parse`], with a parser that may have the tokens of the event.
    pub(crate) fn parse_with(parser: Parser<'a>, content_type: &str, event: &'a [u8]) -> Self {
        let mut document = Self { parser, ..Self::default() };
        if content_type == PROTOBUF {
            document.add_record(Encoded::Protobuf(event));
            return document.with_names();
        }
        if !event.trim_ascii_start().starts_with(b"{") {
            return document;
        }
        document.members = document.list_members(event);
        let mut inner = [None; 2];
        if document.member("resourceLogs").is_some() {
            document.add_record(Encoded::Json(event));
        } else if document.member("specversion").is_some() {
            inner[0] = document.member("data");
        } else if document.member("event").is_some()
            && let Some(event) = hec_event(event)
        {
            // Docker's log driver puts the text in `line`.
            document.body =
                json::scalar(json::member(event, "line").unwrap_or(event)).map(Into::into);
            inner = [Some(event), document.member("fields")];
        }
        for object in inner.into_iter().flatten().rev() {
            let members = document.list_members(object);
            document.members.splice(..0, members);
        }
        document.with_names()
    }

    fn list_members(&mut self, object: &'a [u8]) -> Vec<Member<'a>> {
        if let Some(members) = self.parser.tokenized_members(object) {
            let mut listed = Vec::with_capacity(USUAL_MEMBERS);
            listed.extend(members);
            return listed;
        }

        let mut members = json::members(object);
        let listed = take_distinct(&mut members);
        self.is_cut |= members.next().is_some();
        listed
    }

    /// An object inside an event. Unlike an event, it is never a wrapper.
    pub(crate) fn of_object(object: &'a [u8]) -> Self {
        let members = distinct_members(object).filter(|(name, _)| !name.is_empty()).collect();
        Self { members, ..Self::default() }.with_names()
    }

    /// The groups and pairs of a line.
    pub(crate) fn of_pairs(pairs: &'a [(String, String)]) -> Self {
        Self { attributes: pairs.into(), ..Self::default() }.with_names()
    }

    /// Its values and some further pairs, each under its name without case and separators.
    pub(crate) fn respelled(&self, pairs: &[(String, String)]) -> Document<'_> {
        let mut members = Vec::with_capacity(self.members.len());
        self.entries().for_each(|member| add_respelled(&mut members, ("", 0), member));
        let fold = |(name, value): &(String, String)| {
            let mut folded = String::new();
            fold_name(name, &mut folded);
            (folded, value.clone())
        };
        let attributes = self.attributes.iter().chain(pairs).map(fold).collect();
        Document { members, attributes, parser: self.parser, ..Document::default() }.with_names()
    }

    /// Passes every value to `visit`, until that returns true.
    pub(crate) fn walk(&self, visit: VisitNamed<'_>) -> bool {
        self.attributes.iter().any(|(key, value)| visit(&abridged(key), Leaf::Text(value)))
            || self.json_body().is_some_and(|it| walk(it.as_bytes(), &mut String::new(), 0, visit))
            || self.members.iter().any(|(name, value)| walk(value, &mut name.to_string(), 0, visit))
    }

    fn with_names(mut self) -> Self {
        let mut names = NameFilter::NO_MEMBERS;
        self.all_names().for_each(|name| names.insert(&name));
        self.names = names;

        // The sort is stable, so the values of one name keep their precedence.
        self.is_sorted = self.width() > MAX_UNSORTED_WIDTH;
        if self.is_sorted {
            self.members.sort_by(|(one, _), (other, _)| one.cmp(other));
            self.attributes.to_mut().sort_by(|(one, _), (other, _)| one.cmp(other));
        }
        self
    }

    /// The names with which a path can begin.
    pub(crate) fn all_names(&self) -> impl Iterator<Item = Cow<'_, str>> {
        let body = self.json_body().into_iter().flat_map(|body| json::members(body.as_bytes()));
        let members = self.members.iter().map(|(name, _)| &**name);
        let own = members.chain(self.attributes.iter().map(|(key, _)| key.as_str()));
        own.map(Cow::Borrowed).chain(body.map(|(name, _)| name))
    }

    /// Whether the event is neither a JSON object nor an OTLP record.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.attributes.is_empty()
    }

    /// The number of its members and attributes.
    pub(crate) fn width(&self) -> usize {
        self.members.len() + self.attributes.len()
    }

    pub(crate) fn member(&self, name: &str) -> Option<&'a [u8]> {
        self.members.iter().find(|(own, _)| own == name).map(|(_, value)| *value)
    }

    /// The names and the JSON values at the top of the event.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Cow<'_, str>, &[u8])> {
        let own = self.members.iter().map(|(name, value)| (Cow::Borrowed(&**name), *value));
        own.chain(self.body_members())
    }

    fn body_members(&self) -> impl Iterator<Item = Member<'_>> {
        self.json_body().into_iter().flat_map(|body| distinct_members(body.as_bytes()))
    }

    /// The names of the values at the top of the event, except for nulls, booleans and empty texts.
    pub(crate) fn valued_names(&self) -> impl Iterator<Item = Cow<'_, str>> {
        self.entries()
            .filter(|(_, value)| !matches!(value, [b'n' | b't' | b'f', ..] | [b'"', b'"']))
            .map(|(name, _)| name)
            .chain(self.attributes.iter().map(|(key, _)| key.into()))
    }

    fn add_record(&mut self, request: Encoded<'_>) -> Option<()> {
        let resource = request.repeated(1, "resourceLogs").next()?;
        let record = resource.repeated(2, "scopeLogs").next()?.repeated(2, "logRecords").next()?;
        self.add_pairs("", record.repeated(6, "attributes"), 0);
        for (number, name) in [
            (1, "timeUnixNano"),
            (11, "observedTimeUnixNano"),
            (3, "severityText"),
            (12, "eventName"),
        ] {
            self.attributes
                .to_mut()
                .extend(record.text(number, name).map(|text| (name.into(), text)));
        }
        if let Some(body) = record.child(5, "body") {
            self.body = body.text(1, "stringValue");
            self.add_value(if self.body.is_some() { "body" } else { "" }, body, 0);
        }
        self.add_pairs("", resource.child(1, "resource")?.repeated(1, "attributes"), 0);
        Some(())
    }

    fn add_pairs<'e>(
        &mut self,
        parent: &str,
        pairs: impl Iterator<Item = Encoded<'e>>,
        depth: usize,
    ) {
        let mut pairs = pairs.filter_map(|pair| pair.text(1, "key").zip(pair.child(2, "value")));
        let mut listed: Vec<_> = pairs.by_ref().take(MAX_MEMBERS).collect();
        self.is_cut |= pairs.next().is_some();
        keep_last(&mut listed);

        for (key, value) in listed {
            if self.key_bytes > MAX_KEY_BYTES {
                self.is_cut = true;
                return;
            }
            let key = if parent.is_empty() { key } else { format!("{parent}.{key}") };
            self.add_value(&key, value, depth + 1);
        }
    }

    fn add_value(&mut self, key: &str, value: Encoded<'_>, depth: usize) {
        self.key_bytes = self.key_bytes.saturating_add(key.len());
        if depth > MAX_DEPTH
            || self.key_bytes > MAX_KEY_BYTES
            || self.attributes.len() >= MAX_MEMBERS
        {
            self.is_cut = true;
            return;
        }
        if let Some(text) = value.scalar() {
            self.attributes.to_mut().push((key.into(), text));
        } else if let Some(array) = value.child(5, "arrayValue") {
            array.repeated(1, "values").for_each(|value| self.add_value(key, value, depth + 1));
        } else if let Some(map) = value.child(6, "kvlistValue") {
            self.add_pairs(key, map.repeated(1, "values"), depth);
        }
    }

    /// Passes the values at a path to `visit`, until that returns true.
    #[inline]
    pub(crate) fn any(&self, steps: &[String], budget: &Budget<'_>, visit: Visit<'_>) -> bool {
        steps.first().is_some_and(|step| self.names.may_contain(step))
            && self.search(steps, budget, visit)
    }

    /// The keys and values of an OTLP record.
    pub(crate) fn attribute_texts(&self) -> impl Iterator<Item = &str> {
        self.attributes.iter().flat_map(|(key, value)| [key.as_str(), value])
    }

    /// As [`Self::any`], without its shortcut for absent paths.
    pub(crate) fn search(&self, steps: &[String], budget: &Budget<'_>, visit: Visit<'_>) -> bool {
        let (attributes, members) = match steps.first().filter(|_| self.is_sorted) {
            Some(step) => {
                (starting_with(&self.attributes, step), starting_with(&self.members, step))
            }
            None => (&self.attributes[..], &self.members[..]),
        };
        if !budget.spend(ITEM_STEPS * (attributes.len() + members.len())) {
            return true;
        }
        let initial = steps.first().and_then(|step| step.bytes().next());
        let mut own = attributes.iter().filter(|(key, _)| after(steps, key) == Some(&[]));
        own.any(|(_, value)| visit(Leaf::Text(value)))
            || self.json_body().is_some_and(|body| {
                descend((self.parser, body.as_bytes()), steps, 0, budget, visit)
            })
            || members.iter().any(|(name, value)| {
                (initial.is_none() || name.bytes().next() == initial)
                    && after(steps, name)
                        .is_some_and(|rest| descend((self.parser, value), rest, 0, budget, visit))
            })
    }

    /// The name, the value and the depth of everything at which [`Self::search`] starts, in its
    /// order.
    pub(crate) fn roots(&self) -> impl Iterator<Item = (Cow<'_, str>, Leaf<'_>, usize)> {
        let members = self.members.iter();
        self.attributes
            .iter()
            .map(|(key, value)| (key.into(), Leaf::Text(value), 0))
            .chain(self.body_members().map(|(name, value)| (name, Leaf::Json(value), 1)))
            .chain(members.map(|(name, value)| (Cow::Borrowed(&**name), Leaf::Json(value), 0)))
    }

    fn json_body(&self) -> Option<&str> {
        self.body.as_deref().filter(|body| body.starts_with('{'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_with_more_members_than_are_held_says_so() {
        let event = format!("{{{}\"b\":1}}", "\"a\":0,".repeat(MAX_MEMBERS));
        assert!(Document::parse("", event.as_bytes()).is_cut);
    }
}
