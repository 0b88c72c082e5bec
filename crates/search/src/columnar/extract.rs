//! Takes the values for the columns out of the view of each event, within a budget for each event.

use super::cell::{Cell, MAX_NAME_BYTES, SKIPPED};
use crate::{
    Field, Fields,
    content::{
        document::{ATTRIBUTES, Leaf, MAX_DEPTH, Parser},
        view::View,
    },
};
use cretoai_entry::EntryView;
use std::ops::Range;

const MAX_VALUE_BYTES: usize = 512;
/// A larger object or array is skipped without being parsed.
const MAX_CONTAINER_BYTES: usize = 16 << 10;
/// A top-level member with more values is skipped. Thus the `responseObject` of a Kubernetes event
/// does not use up the budget of the members beside it.
const MAX_MEMBER_VALUES: usize = 192;
/// An event with more values is skipped as a whole. A count reads at most 1,000 values of a field
/// from one event, so a cell must have fewer.
const MAX_EVENT_VALUES: usize = 768;
/// The names and values of an event may take this many bytes, and a multiple of its size.
const BASE_BYTES: usize = 1 << 10;
const BYTES_PER_EVENT_BYTE: usize = 6;

/// The sizes of a column's name and of an encoded value, which follow each other in the text.
#[derive(Clone, Copy)]
struct Item {
    layer: u16,
    name_bytes: u16,
    value_bytes: u16,
}

pub(super) struct PendingRow {
    index: u32,
    topic: Range<usize>,
    items: Range<usize>,
    pub(super) event_bytes: usize,
}

/// The values of one record's events, until the builder has given them codes.
#[derive(Default)]
pub(crate) struct RecordCells {
    pub(super) rows: Vec<PendingRow>,
    items: Vec<Item>,
    text: Vec<u8>,
    /// The name of the column and the number of the layer that are being read.
    name: String,
    layer: u16,
}

/// The lengths of the items and of the text, as a point to return to or as a limit.
#[derive(Clone, Copy)]
struct Mark {
    items: usize,
    bytes: usize,
}

impl RecordCells {
    /// Adds the row of an entry. Unless `is_lasting`, its event may lose a part before it is read.
    pub(crate) fn add(
        &mut self,
        entry: &EntryView,
        fields: &Fields,
        view: &View<'_>,
        is_lasting: bool,
    ) {
        let topic = self.text.len()..self.text.len() + entry.topic.len();
        self.text.extend_from_slice(entry.topic.as_bytes());
        let (start, event_bytes) = (self.mark(), view.text.len());
        let limit = Mark {
            items: start.items + MAX_EVENT_VALUES,
            bytes: start.bytes + BASE_BYTES + BYTES_PER_EVENT_BYTE * event_bytes,
        };
        let is_known = is_lasting && !view.omissions().any();
        if !is_known || !self.add_event(entry, fields, view, limit) {
            self.truncate(start);
            self.name.clear();
            self.skip();
        }
        let items = start.items..self.items.len();
        self.rows.push(PendingRow { index: entry.index, topic, items, event_bytes });
    }

    /// Returns whether the event has stayed within the limit.
    fn add_event(
        &mut self,
        entry: &EntryView,
        fields: &Fields,
        view: &View<'_>,
        limit: Mark,
    ) -> bool {
        self.layer = 0;
        for (field, value) in [(Field::Target, &fields.target), (Field::Address, &fields.address)] {
            self.set_name(&[field.name()]);
            let mut add = |value: Leaf<'_>| {
                self.add_value(value);
                !self.is_within(limit)
            };
            match value {
                Some(value) => add(Leaf::Text(value)),
                None => view.search(&[field.name().into()], &mut add),
            };
        }
        // A query reads such a path from the entry as well, but a topic's rule does not.
        for (name, _) in entry.attributes.iter().flatten() {
            self.set_name(&[".", ATTRIBUTES, name]);
            self.skip();
        }
        let decoding_layers = view.decoding_layers();
        view.any_layer(&mut |layer| {
            // A decoded member also matches in its stored form, which a cell cannot express.
            let is_decoded = usize::from(self.layer) < decoding_layers;
            self.layer = self.layer.saturating_add(1);
            layer.roots().any(|(name, value, depth)| {
                self.set_name(&[".", &name]);
                let start = self.mark();
                let member_limit = Mark { items: start.items + MAX_MEMBER_VALUES, ..limit };
                if is_decoded || !self.add_tree(layer.parser, value, depth, member_limit) {
                    self.truncate(start);
                    self.skip();
                }
                !self.is_within(limit)
            })
        });
        self.is_within(limit) && self.layer < u16::MAX
    }

    /// Adds all values that a path can reach inside one. Returns whether they are within the limit.
    fn add_tree<'a>(
        &mut self,
        parser: Parser<'a>,
        value: Leaf<'a>,
        depth: usize,
        limit: Mark,
    ) -> bool {
        match value {
            _ if depth > MAX_DEPTH || self.name.len() > MAX_NAME_BYTES => {}
            _ if value.bytes().len() > MAX_CONTAINER_BYTES => self.skip(),
            Leaf::Json(array @ [b'[', ..]) => {
                return parser
                    .elements(array)
                    .all(|element| self.add_tree(parser, Leaf::Json(element), depth + 1, limit));
            }
            Leaf::Json(object @ [b'{', ..]) => {
                self.add_value(value);
                let parent = self.name.len();
                for (name, member) in parser.members(object) {
                    self.name.extend([".", &name]);
                    let fits = self.add_tree(parser, Leaf::Json(member), depth + 1, limit);
                    self.name.truncate(parent);
                    if !fits {
                        return false;
                    }
                }
            }
            _ => self.add_value(value),
        }
        self.is_within(limit)
    }

    fn add_value(&mut self, value: Leaf<'_>) {
        let value = if value.object().is_some() { Leaf::Json(b"{}") } else { value };
        if value.bytes().len() > MAX_VALUE_BYTES {
            self.skip();
        } else if !value.is_null() {
            self.items.push(append(&mut self.text, self.layer, &self.name, value));
        }
    }

    /// Notes that the row lacks the current column and all below it.
    fn skip(&mut self) {
        if self.name.len() <= MAX_NAME_BYTES {
            self.items.push(append(&mut self.text, 0, SKIPPED, Leaf::Text(&self.name)));
        }
    }

    fn set_name(&mut self, pieces: &[&str]) {
        self.name.clear();
        self.name.extend(pieces.iter().copied());
    }

    const fn mark(&self) -> Mark {
        Mark { items: self.items.len(), bytes: self.text.len() }
    }

    const fn is_within(&self, limit: Mark) -> bool {
        self.items.len() <= limit.items && self.text.len() <= limit.bytes
    }

    fn truncate(&mut self, mark: Mark) {
        self.items.truncate(mark.items);
        self.text.truncate(mark.bytes);
    }

    /// Puts the rows into the order that they have in their group.
    pub(super) fn sort(&mut self) {
        self.rows.sort_by_key(|row| row.index);
    }

    pub(super) fn topic(&self, row: &PendingRow) -> &[u8] {
        &self.text[row.topic.clone()]
    }

    /// Returns the layer, the column's name and the encoding of each value of a row.
    pub(super) fn values(&self, row: &PendingRow) -> impl Iterator<Item = (u16, &[u8], &[u8])> {
        let mut rest = &self.text[row.topic.end..];
        self.items[row.items.clone()].iter().map(move |item| {
            let (name, value);
            (name, rest) = rest.split_at(item.name_bytes.into());
            (value, rest) = rest.split_at(item.value_bytes.into());
            (item.layer, name, value)
        })
    }
}

fn append(text: &mut Vec<u8>, layer: u16, name: &str, value: Leaf<'_>) -> Item {
    text.extend_from_slice(name.as_bytes());
    let start = text.len();
    Cell::append(value, text);
    Item { layer, name_bytes: name.len() as u16, value_bytes: (text.len() - start) as u16 }
}
