//! Which derived fields a server's own profiles can change.
//!
//! An index has the fields by the shipped profiles. It stays valid for every field that this module
//! clears, so a profile that only sets `zone` does not slow down a count by actor.
//!
//! | The profile has | It can change | In a wrapped event also |
//! |---|---|---|
//! | a field | that field; `outcome` and `result` go together | every field |
//! | `zone`, `year` or `timeFormat` | the time | `outcome`, `result`, `target`, `address` |
//! | `patterns` or `pairs` | `target`, `address`, and each field with a rule | |
//! | `unwrap` or `decode` | every field | |
//!
//! The last column follows from the derivation: a profile that recognizes the content of a wrapper
//! decides whether that content or the wrapper is the event. For example, content without an actor
//! supplies its outcome only if its time can be read.

use crate::{Field, Mapping, scan::rules_of};
use cretoai_intake::profile::{Clock, Profile};

impl Mapping<'_> {
    /// Whether one of its profiles can change a derived field of an event.
    pub(crate) fn changes(self, topic: &str, field: &Field, is_wrapped: bool) -> bool {
        let mut own = self.profiles.iter().filter(|profile| profile.applies_to(topic));
        own.any(|profile| self.is_changed_by(profile, field, is_wrapped))
    }

    /// As [`Self::changes`], for one profile in its topics.
    pub(crate) fn is_changed_by(self, profile: &Profile, field: &Field, is_wrapped: bool) -> bool {
        let Profile { actor, action, outcome, result, target, address, time, message, .. } =
            profile;
        let Clock { zone, year, formats } = &profile.clock;
        let has_clock = zone.is_some() || year.is_some() || !formats.is_empty();
        let all = [actor, action, outcome, result, target, address, time, message];
        let has_rule =
            rules_of(self.rules, field).any(|rule| profile.applies_to(rule.topic.as_str()));
        if profile.adds_text()
            || (profile.adds_paths() && (has_rule || field.reads_members()))
            || (is_wrapped && all.iter().any(|definition| !definition.is_empty()))
        {
            return true;
        }
        let follows_time = is_wrapped && has_clock;
        match field {
            Field::Actor => !actor.is_empty(),
            Field::Action => !action.is_empty(),
            Field::Outcome | Field::Result => {
                !outcome.is_empty() || !result.is_empty() || follows_time
            }
            Field::Target => !target.is_empty() || follows_time,
            Field::Address => !address.is_empty() || follows_time,
            Field::EventTime => !time.is_empty() || has_clock,
            // No index has the others.
            _ => true,
        }
    }
}
