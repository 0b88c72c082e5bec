//! Finds the generic names in other spellings, such as `USER_NAME` or `Client IP`.
//!
//! Invariant: these names only supply fields that stay empty otherwise. They take no part in the
//! choice between a wrapper and its content, so they never change a value. For example, the actor of
//! `{"UserId":"shipper","log":"user=ada action=pay"}` is Ada.

use crate::{Field, Fields};
use cretoai_intake::profile::{Alternative, Profile, fold_name, respelled_profile};
use foldhash::fast::RandomState;
use std::{collections::HashMap, sync::LazyLock};

/// A set of the fields that a profile defines, with one bit for each in the order of [`definitions`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldSet(u8);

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

    /// Whether one of these fields is empty. An index needs no message.
    pub(crate) fn may_complete(self, fields: &Fields, is_for_index: bool) -> bool {
        let is_empty = [
            fields.actor.is_none(),
            fields.action.is_none(),
            fields.outcome.is_none(),
            fields.result.is_none(),
            fields.target.is_none(),
            fields.address.is_none(),
            fields.time_ms.is_none(),
            fields.message.is_none() && !is_for_index,
        ];
        is_empty.into_iter().enumerate().any(|(bit, is_empty)| is_empty && self.0 >> bit & 1 == 1)
    }
}

impl Fields {
    /// Empties the fields that an own profile decides, even where it finds no value.
    pub(crate) fn clear_defined_by(&mut self, profile: &Profile) {
        if !profile.actor.is_empty() {
            (self.actor, self.actor_ids) = (None, Vec::new());
        }
        if !profile.outcome.is_empty() || !profile.result.is_empty() {
            (self.outcome, self.result) = (None, None);
        }
        self.time_ms.take_if(|_| !profile.time.is_empty());
        self.assumed_time_ms.take_if(|_| !profile.time.is_empty());
        for (definition, field) in [
            (&profile.action, &mut self.action),
            (&profile.target, &mut self.target),
            (&profile.address, &mut self.address),
            (&profile.message, &mut self.message),
        ] {
            field.take_if(|_| !definition.is_empty());
        }
    }

    /// Fills its empty fields from those that respelled names have supplied.
    pub(crate) fn complete_with(&mut self, respelled: Self) {
        if self.actor.is_none() {
            (self.actor, self.actor_ids) = (respelled.actor, respelled.actor_ids);
        }
        if self.action.is_none() {
            (self.action, self.has_respelled_action) = (respelled.action, true);
        }
        if self.time_ms.is_none() {
            (self.time_ms, self.has_respelled_time) = (respelled.time_ms, true);
        }
        self.assumed_time_ms = self.assumed_time_ms.or(respelled.assumed_time_ms);
        self.result = self.result.or(respelled.result);
        for (field, value) in [
            (&mut self.outcome, respelled.outcome),
            (&mut self.target, respelled.target),
            (&mut self.address, respelled.address),
            (&mut self.message, respelled.message),
        ] {
            *field = field.take().or(value);
        }
    }
}
