//! Tells a batch, such as a file of CloudTrail, from an event that has a list.

use crate::{
    Cancellation, Fields, Mapping,
    budget::Budget,
    fields::scope::{Layer, Scope},
};
use cretoai_entry::json;
use cretoai_intake::{
    KnownBatches,
    profile::{Profile, shipped_profiles},
};
use std::{collections::BTreeMap, sync::Arc};

impl Mapping<'_> {
    /// Whether the elements of a JSON array are events of one of these profiles. The import and the
    /// intake both cut a document by this rule.
    #[must_use]
    pub fn has_events_of(self, profiles: &[&Profile], topic: &str, array: &[u8]) -> bool {
        /// A stream may mix several kinds of events, not all of which have a profile.
        const EXAMINED_ELEMENTS: usize = 8;
        let cancellation = &Cancellation::default();
        json::elements(array).take(EXAMINED_ELEMENTS).any(|event| {
            let layer = Layer::new("", event, None);
            let is_wrapper = |profile: &&Profile| {
                let budget = Budget::for_event(event.len(), cancellation);
                Scope::recognize(profile, &layer, &budget, None).is_some()
            };
            if profiles.iter().any(is_wrapper) {
                return true;
            }

            // A profile may also describe what the wrapper of each event holds.
            let derived = Fields::of_event(topic, "", event, 0, self).profile;
            profiles.iter().any(|profile| derived.as_ref() == Some(&profile.name))
        })
    }

    /// Lends the batches that the profiles of a topic know to `split`. `attributes` are those that
    /// the request gives to each entry.
    pub fn with_known_batches<T>(
        self,
        topic: &str,
        attributes: &BTreeMap<String, String>,
        split: impl FnOnce(&KnownBatches<'_>) -> T,
    ) -> T {
        let own = self.profiles.iter().map(Arc::as_ref).filter(|own| own.applies_to(topic));
        let profiles = own.chain(shipped_profiles()).filter(|profile| !profile.events.is_empty());
        let has_events_of =
            &|profiles: &[&Profile], array: &[u8]| self.has_events_of(profiles, topic, array);
        split(&KnownBatches { profiles: profiles.collect(), has_events_of, attributes })
    }
}
