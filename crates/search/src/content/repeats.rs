//! Names that an object repeats. The last value counts, as it does in jq, Go and Python.
//!
//! Loggers such as zap and slog write a name twice when a call overrides a value of their context.

use cretoai_entry::json;
use foldhash::fast::RandomState;
use std::{borrow::Cow, collections::HashSet};

/// The most members of one object that are held in memory. Each takes 40 bytes.
pub(crate) const MAX_MEMBERS: usize = 1 << 20;
/// Up to so many names, a comparison is cheaper than a hash table.
const COMPARED_NAMES: usize = 128;
pub(crate) const USUAL_MEMBERS: usize = 24;

pub(crate) type Member<'a> = (Cow<'a, str>, &'a [u8]);

/// Whether two of a few items have the same name. Only names with an equal bit are compared.
fn has_repeat<T>(items: &[(impl AsRef<str>, T)]) -> bool {
    let mut seen = 0_u128;
    items.iter().enumerate().any(|(position, (name, _))| {
        let name = name.as_ref();
        let bit = json::name_bit(name.as_bytes());
        let may_repeat = seen & bit != 0;
        seen |= bit;
        may_repeat && items[..position].iter().any(|(earlier, _)| earlier.as_ref() == name)
    })
}

/// Removes each item whose name occurs again. The nameless items of malformed JSON all stay.
pub(crate) fn keep_last<T>(items: &mut Vec<(impl AsRef<str>, T)>) {
    if items.len() <= COMPARED_NAMES && !has_repeat(items) {
        return;
    }
    let mut later = HashSet::<&str, RandomState>::default();
    let names = items.iter().rev().map(|(name, _)| name.as_ref());
    let mut is_last: Vec<bool> = names.map(|name| name.is_empty() || later.insert(name)).collect();
    drop(later);
    items.retain(|_| is_last.pop() == Some(true));
}

/// Takes up to [`MAX_MEMBERS`] members, and returns the last of each name.
pub(crate) fn take_distinct<'a>(members: &mut impl Iterator<Item = Member<'a>>) -> Vec<Member<'a>> {
    let mut members = members.take(MAX_MEMBERS).peekable();
    let mut taken = Vec::with_capacity(members.peek().map_or(0, |_| USUAL_MEMBERS));
    taken.extend(members);
    keep_last(&mut taken);
    taken
}

/// The members of an object, with the last value of each name. Those beyond [`MAX_MEMBERS`] follow
/// as they are.
pub(crate) fn distinct_members(object: &[u8]) -> impl Iterator<Item = Member<'_>> {
    let mut members = json::members(object);
    take_distinct(&mut members).into_iter().chain(members)
}

/// Whether the name of a member, which is a part of `object`, may occur again after it.
pub(crate) fn may_be_repeated(object: &[u8], (name, value): &Member<'_>) -> bool {
    let end = value.as_ptr_range().end.addr() - object.as_ptr().addr();
    let rest = &object[end..];
    // Without an escape, a name is in the text as it is.
    memchr::memmem::find(rest, name.as_bytes()).or_else(|| memchr::memchr(b'\\', rest)).is_some()
}
