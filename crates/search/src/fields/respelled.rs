//! Completes the fields of an event from generic names in other spellings, such as `USER_NAME`.
//!
//! Invariant: these names only supply fields that stay empty otherwise. They take no part in the
//! choice between a wrapper and its content, so they never change a value. For example, the actor of
//! `{"UserId":"shipper","log":"user=ada action=pay"}` is Ada.

use crate::{Fields, content::generic_names::FieldSet};
use cretoai_intake::profile::Profile;

impl FieldSet {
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
