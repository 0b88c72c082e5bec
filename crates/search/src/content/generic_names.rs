//! Finds the generic names in other spellings, such as `USER_NAME` or `Client IP`.

use crate::Field;
use cretoai_intake::profile::{Alternative, fold_name, respelled_profile};
use foldhash::fast::RandomState;
use std::{collections::HashMap, sync::LazyLock};

/// A set of the fields that a profile defines, with one bit for each in the order of [`definitions`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldSet(pub(crate) u8);

fn definitions() -> [&'static [Alternative]; 8] {
    let profile = respelled_profile();
    [
        &profile.actor,
        &profile.action,
        &profile.outcome,
        &profile.result,
        &profile.target,
        &profile.address,
        &profile.time,
        &profile.message,
    ]
}

/// For each folded name, the fields that a member of this name or one inside it may supply.
static NAMES: LazyLock<HashMap<String, FieldSet, RandomState>> = LazyLock::new(|| {
    let mut names = HashMap::<String, FieldSet, RandomState>::default();
    for (bit, alternatives) in definitions().into_iter().enumerate() {
        for path in alternatives.iter().flat_map(|alternative| &alternative.paths) {
            let mut folded = String::new();
            for step in path.name.split('.') {
                fold_name(step, &mut folded);
                names.entry(folded.clone()).or_default().0 |= 1 << bit;
            }
        }
    }
    names
});

/// Whether a member with this folded name, or one inside it, may supply a field.
pub(crate) fn is_generic_name(folded: &str) -> bool {
    NAMES.contains_key(folded)
}

impl FieldSet {
    const fn bit(field: &Field) -> u8 {
        match field {
            Field::Actor => 1,
            Field::Action => 1 << 1,
            Field::Outcome => 1 << 2,
            Field::Result => 1 << 3,
            Field::Target => 1 << 4,
            Field::Address => 1 << 5,
            Field::EventTime => 1 << 6,
            Field::Message => 1 << 7,
            _ => 0,
        }
    }

    pub(crate) const fn contains(self, field: &Field) -> bool {
        self.0 & Self::bit(field) != 0
    }

    pub(crate) const fn set(&mut self, field: &Field, is_member: bool) {
        self.0 = if is_member { self.0 | Self::bit(field) } else { self.0 & !Self::bit(field) };
    }

    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the fields that members of these names may supply.
    pub(crate) fn offered_by(names: impl Iterator<Item = impl AsRef<str>>) -> Self {
        let (mut folded, mut offered) = (String::new(), 0);
        for name in names {
            folded.clear();
            fold_name(name.as_ref(), &mut folded);
            offered |= NAMES.get(&folded).map_or(0, |fields| fields.0);
        }
        Self(offered)
    }
}
