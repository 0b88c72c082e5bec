//! The values of an entry as texts, for a client that shows them and has no parser of its own.

use crate::{
    Cancellation, Field, Mapping,
    content::document::{ATTRIBUTES, Leaf},
    event::Event,
};
use cretoai_entry::{EntryView, clip_subject};
use std::collections::BTreeMap;

/// The name that stands for all members of an event.
const ALL_MEMBERS: &str = "*";
/// In a query or in the columns of an export, these names do not mean a member either.
const RESERVED: [&str; 4] = ["contains", "id", "cursor", "event"];
const MAX_VALUES: usize = 32;
/// The list of all members may take this many bytes, and [`BYTES_PER_EVENT_BYTE`] for each byte of
/// the event, up to [`MAX_BYTES`]. Each path repeats the names of its parents.
const BASE_BYTES: usize = 2 << 10;
const BYTES_PER_EVENT_BYTE: usize = 6;
const MAX_BYTES: usize = 64 << 10;
/// The punctuation around a name and a value in JSON.
const ITEM_BYTES: usize = 8;

/// Adds a value. Returns whether the list is full.
fn push(values: &mut Vec<String>, value: Leaf<'_>) -> bool {
    let text = value.text().filter(|_| values.len() < MAX_VALUES);
    values.extend(text.map(|text| clip_subject(&text).to_owned()));
    values.len() == MAX_VALUES
}

fn all_members(event: &Event<'_, '_>) -> BTreeMap<String, Vec<String>> {
    let mut members = BTreeMap::<String, Vec<String>>::new();
    let size = event.bytes.map_or(0, <[u8]>::len);
    let mut bytes_left = MAX_BYTES.min(BASE_BYTES + BYTES_PER_EVENT_BYTE * size);
    let mut add = |path: &str, value: Leaf<'_>| {
        let Some(text) = value.text().filter(|_| !path.is_empty()) else { return false };
        let is_taken = RESERVED.contains(&path) || !matches!(Field::named(path), Field::Path(..));
        let values = members.entry(if is_taken { format!("/{path}") } else { path.into() });
        let values = values.or_default();
        if values.len() < MAX_VALUES {
            let bytes = path.len() + clip_subject(&text).len() + ITEM_BYTES;
            bytes_left = bytes_left.saturating_sub(bytes);
            push(values, Leaf::Text(&text));
        }
        bytes_left == 0
    };
    let mut attributes = event.entry.attributes.iter().flatten();
    if !attributes.any(|(name, value)| add(&format!("{ATTRIBUTES}{name}"), Leaf::Text(value))) {
        event.view.walk(&mut add);
    }
    members
}

/// Returns the first values of some fields of an entry, cut as a count cuts them. The name `*`
/// adds the first members of its event, under the names that they have in a query.
#[must_use]
pub fn column_values(
    entry: &EntryView,
    event: Option<&[u8]>,
    names: &[String],
    mapping: Mapping<'_>,
    cancellation: &Cancellation,
) -> BTreeMap<String, Vec<String>> {
    Event::with(entry, event, mapping, cancellation, |event| {
        let has_all = names.iter().any(|name| name == ALL_MEMBERS);
        let mut columns = if has_all { all_members(event) } else { BTreeMap::new() };
        for name in names.iter().filter(|name| *name != ALL_MEMBERS) {
            let mut values = Vec::new();
            event.any(&Field::named(name), &mut |value| push(&mut values, value));
            columns.insert(name.clone(), values);
        }
        columns
    })
}
