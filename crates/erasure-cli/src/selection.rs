//! Turns a search into the positions that a plan hides.

use crate::{
    related::{Matches, Related},
    source::{Filter, Ledger},
};
use anyhow::Result;
use cretoai_erasure::{PROTECTED_TOPICS, Position, Positions, Span, Target};
use cretoai_types::quoted;
use std::collections::{BTreeMap, BTreeSet};

/// Which payloads a plan takes besides the matches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Additions {
    /// Whether the search is for whole topics. It then needs one span each, and adds no copies.
    pub(crate) is_whole: bool,
    pub(crate) equal_bodies: bool,
    pub(crate) whole_requests: bool,
}

/// What a plan has found in one topic. The sets are disjoint.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) matches: BTreeSet<Position>,
    /// Equal events with the sender, subject and attributes of a match.
    pub(crate) copies: BTreeSet<Position>,
    /// Equal events with another sender, subject or attribute.
    pub(crate) equal_bodies: BTreeSet<Position>,
    pub(crate) parts: BTreeSet<Position>,
    pub(crate) files: BTreeSet<Position>,
    /// Other payloads that share a key with a selected one, which may be of another topic.
    pub(crate) neighbours: BTreeSet<Position>,
    /// The parts of events that are not selected.
    foreign_parts: BTreeSet<Position>,
}

/// What a plan has found.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    pub(crate) additions: Additions,
    pub(crate) topics: BTreeMap<String, Found>,
    /// The topics that were recorded near the matches, and that the client may not read.
    pub(crate) forbidden: BTreeSet<String>,
    /// The records near the matches that have a payload without a topic.
    pub(crate) without_topic: BTreeSet<u64>,
    pub(crate) warnings: BTreeSet<String>,
}

impl Found {
    fn positions(&self, topic: &str, additions: Additions) -> Positions {
        let optional = [
            (additions.equal_bodies, &self.equal_bodies),
            (additions.whole_requests, &self.neighbours),
        ];
        let optional = optional.into_iter().filter_map(|(is_added, set)| is_added.then_some(set));
        let sets = [&self.matches, &self.copies, &self.parts, &self.files].into_iter();
        let target = |set: &BTreeSet<Position>| Target::new(topic, set.iter().copied());
        let listed = Positions::of(&sets.chain(optional).map(target).collect::<Vec<_>>());
        let ends = self.matches.first().zip(self.matches.last()).filter(|_| additions.is_whole);
        let spans = Vec::from_iter(ends.map(|(&first, &last)| Span { first, last }));
        let whole = Positions::of([&Target { topic: topic.to_owned(), spans }]);
        // A large event that was recorded after the period can have its first parts within it.
        let whole = whole.without(&Positions::of([&target(&self.foreign_parts)]));
        Positions::union([&listed, &whole])
    }
}

impl Selection {
    pub(crate) async fn find(
        ledger: &impl Ledger,
        filter: &Filter,
        additions: Additions,
    ) -> Result<Self> {
        let mut topics = BTreeMap::<String, Matches>::new();
        let search = ledger.search_all(filter, |entry| {
            topics.entry(entry.topic.clone()).or_default().add(entry);
        });
        search.await?;
        let mut selection = Self { additions, ..Self::default() };
        for (topic, matches) in topics {
            if PROTECTED_TOPICS.contains(&topic.as_str()) {
                let name = quoted(&topic);
                let warning = format!("topic {name} cannot be hidden, so its matches are left out");
                selection.warnings.insert(warning);
            } else {
                selection.add_topic(ledger, topic, matches).await?;
            }
        }
        // A payload may be the neighbour of one topic's match, and be selected in its own topic.
        for found in selection.topics.values_mut() {
            let selected = [&found.matches, &found.copies, &found.parts, &found.files];
            found.neighbours.retain(|at| !selected.iter().any(|set| set.contains(at)));
            if additions.equal_bodies {
                found.neighbours.retain(|at| !found.equal_bodies.contains(at));
            } else if additions.whole_requests {
                found.equal_bodies.retain(|at| !found.neighbours.contains(at));
            }
        }
        Ok(selection)
    }

    async fn add_topic(
        &mut self,
        ledger: &impl Ledger,
        topic: String,
        mut matches: Matches,
    ) -> Result<()> {
        let found = self.topics.entry(topic.clone()).or_default();
        found.matches = matches.entries.keys().copied().collect();
        // The originals of a repeated import lie outside the period, and must stay.
        if !self.additions.is_whole {
            (found.copies, found.equal_bodies) =
                matches.add_copies(ledger, &topic, self.additions.equal_bodies).await?;
            found.files = matches.file_entries(ledger, &topic).await?.into_iter().collect();
        }
        let Related { parts, foreign_parts, neighbours, forbidden, without_topic } =
            matches.related(ledger, &topic).await?;
        (found.parts, found.foreign_parts) = (parts, foreign_parts);
        for (topic, at) in neighbours {
            self.topics.entry(topic).or_default().neighbours.insert(at);
        }
        self.forbidden.extend(forbidden);
        self.without_topic.extend(without_topic);
        Ok(())
    }

    /// Returns the positions that the plan hides.
    pub(crate) fn positions(&self) -> Positions {
        let each = self.topics.iter().map(|(topic, found)| found.positions(topic, self.additions));
        Positions::union(&each.collect::<Vec<_>>())
    }
}
