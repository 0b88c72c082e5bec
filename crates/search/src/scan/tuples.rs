//! The groups of a count: their keys, and what is added up for each.
//!
//! A key has one character for each field, which tells the length of its value or that it has none,
//! and then that value. A tally thus treats a group like the value of one further field.

use cretoai_entry::{Group, clip_subject};
use std::borrow::Cow;

/// The number of some matches, and the earliest and the latest of their times.
#[derive(Clone, Copy)]
pub(super) struct Sum {
    pub(super) count: u64,
    first_ms: u64,
    last_ms: u64,
}

impl Default for Sum {
    fn default() -> Self {
        Self::untimed(0)
    }
}

impl Sum {
    pub(super) const fn untimed(count: u64) -> Self {
        Self { count, first_ms: u64::MAX, last_ms: 0 }
    }

    /// Returns the sum of one match.
    pub(super) fn of(time_ms: Option<u64>) -> Self {
        Self { count: 1, first_ms: time_ms.unwrap_or(u64::MAX), last_ms: time_ms.unwrap_or(0) }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.first_ms = self.first_ms.min(other.first_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
    }

    pub(super) fn into_group(self, mut key: &str) -> Group {
        let (mut group, is_timed) = (Group::default(), self.first_ms <= self.last_ms);
        while let Some(mark) = key.chars().next() {
            let (length, value) = ((mark as usize).checked_sub(1), &key[mark.len_utf8()..]);
            group.values.push(length.map(|length| value[..length].into()));
            key = &value[length.unwrap_or(0)..];
        }
        group.count = self.count;
        (group.first_ms, group.last_ms) = is_timed.then_some((self.first_ms, self.last_ms)).unzip();
        group
    }
}

/// Passes up to `limit` keys of an entry to `visit`, and returns whether it has more. `texts` has
/// its values in each field. An entry with arrays is in a group for each combination of elements.
pub(super) fn each_key(
    texts: &mut [Vec<Cow<'_, str>>],
    limit: usize,
    key: &mut String,
    mut visit: impl FnMut(&str),
) -> bool {
    let mut combinations = 1_usize;
    for values in texts.iter_mut().filter(|values| values.len() > 1) {
        values.sort_unstable_by(|one, other| clip_subject(one).cmp(clip_subject(other)));
        values.dedup_by(|one, other| clip_subject(one) == clip_subject(other));
        combinations = combinations.saturating_mul(values.len());
    }
    for mut number in 0..combinations.min(limit) {
        key.clear();
        for values in &*texts {
            let choices = values.len().max(1);
            let value = values.get(number % choices).map(|value| clip_subject(value));
            // A value has at most 512 bytes, so every such number is a character.
            key.extend(char::from_u32(value.map_or(0, |value| value.len() as u32 + 1)));
            key.push_str(value.unwrap_or_default());
            number /= choices;
        }
        visit(key);
    }
    combinations > limit
}
