//! The names of columns, and the values that one event has in one column.

use crate::{
    Field,
    content::document::Leaf,
    encoding::{put_varint, take, varint},
};

/// The column whose cells name what was left out of the other columns of a row. The empty name
/// stands for the whole event.
pub(crate) const SKIPPED: &str = "skipped";
pub(super) const MAX_NAME_BYTES: usize = 256;

/// Returns the name of a field's column. That of a member has a dot before each step.
///
/// A column merges the elements of an array, and `{"a.b":1}` with `{"a":{"b":1}}`, as a dotted path
/// does. The paths `items.0` and `/a.b` tell these apart, and so have no column.
pub(crate) fn column_name(field: &Field) -> Option<String> {
    let is_plain = |step: &String| !step.contains('.') && step.parse::<usize>().is_err();
    match field {
        Field::Target | Field::Address => Some(field.name().into()),
        Field::Path(_, steps) if !steps.is_empty() && steps.iter().all(is_plain) => {
            Some(format!(".{}", steps.join("."))).filter(|name| name.len() <= MAX_NAME_BYTES)
        }
        _ => None,
    }
}

/// The values of one field in one event, in their order and as they are spelt. Nulls are left out,
/// and every object is `{}`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cell<'a>(pub(crate) &'a [u8]);

/// Appends what precedes each value in a cell.
fn put_head(length: usize, is_text: bool, cell: &mut Vec<u8>) {
    put_varint((length as u64) << 1 | u64::from(is_text), cell);
}

impl<'a> Cell<'a> {
    /// Appends a value to the bytes of a cell.
    pub(super) fn append(value: Leaf<'_>, cell: &mut Vec<u8>) {
        put_head(value.bytes().len(), matches!(value, Leaf::Text(_)), cell);
        cell.extend_from_slice(value.bytes());
    }

    /// Turns the bytes of one value into its cell.
    pub(super) fn prepend_head(is_text: bool, value: &mut Vec<u8>) {
        let length = value.len();
        put_head(length, is_text, value);
        value.rotate_left(length);
    }

    pub(crate) fn values(self) -> impl Iterator<Item = Leaf<'a>> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            rest.first()?;
            let head = varint(&mut rest).ok()?;
            let bytes = take(&mut rest, (head >> 1) as usize).ok()?;
            if head & 1 == 0 {
                return Some(Leaf::Json(bytes));
            }
            str::from_utf8(bytes).ok().map(Leaf::Text)
        })
    }

    /// Whether this cell of [`SKIPPED`] names a column or one of its parents.
    pub(crate) fn covers(self, name: &str) -> bool {
        self.values().map(Leaf::bytes).any(|skipped| {
            skipped.is_empty()
                || matches!(name.as_bytes().strip_prefix(skipped), Some([] | [b'.', ..]))
        })
    }
}
