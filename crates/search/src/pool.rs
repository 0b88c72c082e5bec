//! The memory of fields that have been indexed or counted, for the thread's next event.

use cretoai_entry::MAX_SUBJECT_BYTES;
use std::{
    borrow::Cow,
    cell::{Cell, RefCell},
};

const MAX_STRINGS: usize = 16;

thread_local! {
    static STRINGS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static EMPTY_LIST: Cell<Vec<String>> = const { Cell::new(Vec::new()) };
}

/// As [`Cow::into_owned`].
pub(crate) fn owned(text: Cow<'_, str>) -> String {
    let Cow::Borrowed(text) = text else { return text.into_owned() };
    let mut copy = STRINGS.with_borrow_mut(Vec::pop).unwrap_or_default();
    text.clone_into(&mut copy);
    copy
}

pub(crate) fn empty_list() -> Vec<String> {
    EMPTY_LIST.take()
}

pub(crate) fn release(mut list: Vec<String>, strings: impl Iterator<Item = String>) {
    let small = list.drain(..).chain(strings).filter(|text| text.capacity() <= MAX_SUBJECT_BYTES);
    STRINGS.with_borrow_mut(|pool| pool.extend(small.take(MAX_STRINGS - pool.len())));
    EMPTY_LIST.set(list);
}
