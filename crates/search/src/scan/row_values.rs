//! Takes the values of an export's columns from the rows of a group, so that no event is read.

use super::{
    coded::Value,
    group_values::{EventTime, GroupValues},
};
use crate::{
    Field,
    columnar::Cell,
    content::document::Leaf,
    index::row_group::RecordHead,
    time::rfc3339,
    values::{self, CURSOR, MAX_ENCODED_BYTES},
};
use std::cell::OnceCell;

/// The encoding of one distinct value once a row has needed it, or `None` if only events can tell.
type Encoding = OnceCell<Option<Vec<u8>>>;
/// The encodings of a column's values by code, once a row has needed one.
type Encodings = OnceCell<Vec<Encoding>>;

pub(super) struct RowValues<'v, 'a> {
    group: &'v GroupValues<'a>,
    /// Each column, its slot in the scan's projection, and the encodings of its values by code.
    columns: Vec<(&'v Field, Option<usize>, Encodings)>,
}

fn encode(value: &Value<'_>) -> Option<Vec<u8>> {
    let combined = match value {
        Value::Unknown => return None,
        // A cell has `{}` in place of each object.
        Value::Members(cell) if Cell(cell).values().any(|leaf| leaf.object().is_some()) => {
            return None;
        }
        Value::Members(cell) => values::combine(|visit| Cell(cell).values().any(visit)),
        _ => values::combine(|visit| value.counted_texts().any(|text| visit(Leaf::Text(&text)))),
    };
    let mut encoded = Vec::new();
    values::encode(combined, &mut encoded);
    Some(encoded)
}

impl<'v, 'a> RowValues<'v, 'a> {
    pub(super) fn new(
        group: &'v GroupValues<'a>,
        columns: &'v [Field],
        slots: &[Option<usize>],
    ) -> Self {
        let columns = columns.iter().zip(slots);
        Self {
            group,
            columns: columns.map(|(field, slot)| (field, *slot, OnceCell::new())).collect(),
        }
    }

    /// Overwrites `output` with the encoded values of a row. Returns `None` if it needs its event.
    pub(super) fn encode(
        &self,
        record: &RecordHead,
        row: usize,
        output: &mut Vec<u8>,
    ) -> Option<()> {
        if self.group.group.kind(row).is_in_parts {
            return None;
        }

        output.clear();
        for (field, slot, encodings) in &self.columns {
            let text = match field {
                Field::RecordTime => Some(rfc3339(record.time_ms)),
                Field::EventTime => match self.group.event_times()[row] {
                    EventTime::Known(time_ms) => time_ms.map(rfc3339),
                    EventTime::Unknown => return None,
                },
                _ if field.name() == CURSOR => {
                    Some(self.group.group.cursor(record, row).to_string())
                }
                _ => {
                    let coded = self.group.field((*slot)?);
                    let encodings =
                        encodings.get_or_init(|| vec![Encoding::new(); coded.values.len()]);
                    let encoding = encodings[coded.codes[row] as usize]
                        .get_or_init(|| encode(coded.value(row)));
                    output.extend_from_slice(encoding.as_ref()?);
                    continue;
                }
            };
            values::encode(text.map(|text| (text.into(), false)), output);
        }
        (output.len() <= MAX_ENCODED_BYTES).then_some(())
    }
}
