//! Plays people's events, retries, parts, imports, overlapping orders, undos and restores, and
//! compares the masks with a model of who may see what.
//!
//! The model knows whose event each payload is, and which payloads each order was meant for. It
//! shares no rule with the planner.

#![allow(clippy::unwrap_used)]

use crate::{
    change::Change,
    plan::reverse,
    plan_file::PlanFile,
    selection::{Additions, Selection},
    source::{Filter, Ledger, Row, Surroundings},
};
use anyhow::Result;
use cretoai_entry::EntryView;
use cretoai_erasure::{Masks, Order, Position, Positions, Reason, RecordedOrder, Standing, Verb};
use cretoai_types::Hash;
use futures::FutureExt;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{ControlFlow, Range},
};

const TOPICS: [&str; 2] = ["audit", "web"];
const PEOPLE: [&str; 3] = ["ada", "bob", "eve"];
/// A whole history lies within one retry window.
const RECORD_MS: u64 = 100;

#[derive(Clone)]
struct Payload {
    topic: &'static str,
    /// The event that this payload holds, or is a part or a retry of.
    event: usize,
    row: Row,
    /// A part has no entry.
    entry: Option<EntryView>,
}

#[derive(Clone)]
struct Event {
    topic: &'static str,
    sender: &'static str,
    person: &'static str,
    body: u8,
}

#[derive(Clone, Default)]
struct World {
    sequence: u64,
    events: Vec<Event>,
    payloads: Vec<Payload>,
    orders: Vec<RecordedOrder>,
    masks: Masks,
    /// For each order that nobody has undone, the payloads that it was meant to hide.
    meant: BTreeMap<u64, BTreeSet<Position>>,
}

impl Ledger for World {
    async fn search(
        &self,
        filter: &Filter,
        mut each: impl FnMut(EntryView) -> ControlFlow<()>,
    ) -> Result<()> {
        let period = filter.since_ms.unwrap_or(0)..filter.until_ms.unwrap_or(u64::MAX);
        let entries = self.visible().filter_map(|payload| payload.entry.clone());
        let mut matches = entries.filter(|entry| {
            (filter.topics.is_empty() || filter.topics.contains(&entry.topic))
                && (filter.query.is_none() || filter.query == entry.subject)
                && (filter.sha256.is_none() || filter.sha256 == entry.sha256)
                && (filter.action.is_none() || filter.action == entry.action.as_deref())
                && filter.from.is_none_or(|from| from <= entry.sequence)
                && period.contains(&entry.time_ms)
        });
        matches.any(|entry| each(entry).is_break());
        Ok(())
    }

    async fn payloads(
        &self,
        topic: &str,
        period: &Range<u64>,
        mut each: impl FnMut(Row),
    ) -> Result<Surroundings> {
        let mut around = Surroundings::default();
        for payload in self.visible().filter(|it| period.contains(&(it.row.at.0 * RECORD_MS))) {
            if payload.topic == topic {
                each(payload.row.clone());
            } else {
                around.topics.insert(payload.topic.into());
            }
        }
        Ok(around)
    }
}

impl World {
    fn visible(&self) -> impl Iterator<Item = &Payload> {
        self.payloads.iter().filter(|it| self.masks.get(it.topic, it.row.at).is_none())
    }

    fn add_payload(
        &mut self,
        event: usize,
        key: u64,
        part: Option<Hash>,
        parts: Vec<Hash>,
    ) -> Hash {
        let Event { topic, sender, person, body } = self.events[event];
        let index = self.payloads.iter().filter(|it| it.row.at.0 == self.sequence).count() as u32;
        let id = Hash::of_bytes(&self.payloads.len().to_le_bytes());
        let entry = part.is_none().then(|| EntryView {
            sequence: self.sequence,
            index,
            time_ms: self.sequence * RECORD_MS,
            topic: topic.into(),
            sender: Some(sender.into()),
            subject: Some(person.into()),
            action: (person == "file").then(|| "creto.import".into()),
            sha256: Some(body.to_string()),
            parts: (!parts.is_empty()).then_some(parts.len() as u64),
            ..EntryView::default()
        });
        let row = Row { at: (self.sequence, index), id, key: ([0; 16], key), part, parts };
        self.payloads.push(Payload { topic, event, row, entry });
        id
    }

    /// Stores a new event or a retry. A few bodies are common to all people, and one is large.
    fn write(&mut self, rng: &mut StdRng) {
        self.sequence += 1;
        let batch_key = rng.random_bool(0.2).then(|| rng.random());
        for _ in 0..rng.random_range(1..4) {
            let retried = (0..self.events.len()).collect::<Vec<_>>().choose(rng).copied();
            let event = retried.filter(|_| rng.random_bool(0.2)).unwrap_or_else(|| {
                let is_file = rng.random_bool(0.1);
                self.events.push(Event {
                    topic: TOPICS.choose(rng).unwrap(),
                    sender: if is_file {
                        "importer"
                    } else {
                        ["app", "importer"].choose(rng).unwrap()
                    },
                    person: if is_file { "file" } else { PEOPLE.choose(rng).unwrap() },
                    body: if is_file { 9 } else { rng.random_range(0..4) },
                });
                self.events.len() - 1
            });
            let key = batch_key.unwrap_or_else(|| rng.random());
            let mut parts = Vec::new();
            if self.events[event].body == 0 {
                parts.push(self.add_payload(event, key, Some(Hash::ZERO), Vec::new()));
                self.sequence += u64::from(rng.random_bool(0.5));
            }
            self.add_payload(event, key, None, parts);
        }
    }

    /// Returns the payloads that a plan has to select, and those that it may select.
    fn expected(&self, filter: &Filter, additions: Additions) -> [BTreeSet<Position>; 2] {
        let period = filter.since_ms.unwrap_or(0)..filter.until_ms.unwrap_or(u64::MAX);
        let entries = || self.visible().filter_map(|it| Some((it, it.entry.as_ref()?)));
        let matches = entries().filter(|(payload, entry)| {
            period.contains(&entry.time_ms)
                && (filter.topics.is_empty() || filter.topics[0] == payload.topic)
                && (additions.is_whole || filter.query == entry.subject)
        });
        let matches: Vec<&Payload> = matches.map(|(payload, _)| payload).collect();
        let selected = entries().map(|(payload, _)| payload).filter(|payload| {
            matches.iter().any(|matched| {
                let (own, other) = (&self.events[matched.event], &self.events[payload.event]);
                let is_same = (own.sender, own.person) == (other.sender, other.person);
                let is_equal = (own.topic, own.body) == (other.topic, other.body);
                matched.row.at == payload.row.at
                    || (!additions.is_whole && is_equal && (is_same || additions.equal_bodies))
            })
        });
        let selected: Vec<&Payload> = selected.collect();
        let is_required = |payload: &&Payload| {
            selected.iter().any(|own| {
                own.row.at == payload.row.at
                    || own.row.parts.contains(&payload.row.id)
                    || (additions.whole_requests && own.row.key == payload.row.key)
            })
        };
        // No event names its file, and a part without a visible entry belongs to nobody.
        let is_allowed = |payload: &&Payload| {
            let event = &self.events[payload.event];
            let is_own = |own: &&Payload| {
                own.topic == payload.topic && self.events[own.event].sender == event.sender
            };
            let is_stray = payload.entry.is_none()
                && self.visible().all(|other| !other.row.parts.contains(&payload.row.id));
            is_required(payload)
                || is_stray
                || (event.person == "file" && selected.iter().any(is_own))
        };
        [
            self.visible().filter(is_required).map(|it| it.row.at).collect(),
            self.visible().filter(is_allowed).map(|it| it.row.at).collect(),
        ]
    }

    fn plan(&self, rng: &mut StdRng) -> Option<PlanFile> {
        let additions = Additions {
            is_whole: rng.random_bool(0.4),
            equal_bodies: rng.random_bool(0.2),
            whole_requests: rng.random_bool(0.3),
        };
        let since_ms = rng.random_range(0..=self.sequence) * RECORD_MS;
        let period = since_ms..since_ms + rng.random_range(1..20) * RECORD_MS;
        let mut filter = Filter::within(TOPICS.choose(rng).unwrap(), &period);
        if !additions.is_whole {
            filter.query = PEOPLE.choose(rng).map(|person| (*person).into());
            filter.topics.truncate(rng.random_range(0..2));
        }
        let selection = Selection::find(self, &filter, additions).now_or_never().unwrap().unwrap();
        let positions = selection.positions();
        let [required, allowed] = self.expected(&filter, additions);
        let selected = self.visible().filter(|it| positions.contains(it.topic, it.row.at));
        let selected: BTreeSet<_> = selected.map(|payload| payload.row.at).collect();
        assert!(required.is_subset(&selected), "missed: {:?}", &required - &selected);
        assert!(selected.is_subset(&allowed), "other people's: {:?}", &selected - &allowed);
        (!positions.is_empty())
            .then(|| PlanFile::new(String::new(), Reason::Legal, positions.targets()))
    }

    fn record(&mut self, verb: Verb, change: &Change) {
        for targets in change.orders.iter().cloned() {
            self.sequence += 1;
            Order::check_targets(&targets, self.sequence).unwrap();
            let (sequence, positions) = (self.sequence, Positions::of(&targets));
            if verb == Verb::Hide {
                let meant =
                    self.payloads.iter().filter(|it| positions.contains(it.topic, it.row.at));
                self.meant.insert(sequence, meant.map(|payload| payload.row.at).collect());
            } else {
                change.check_show(&targets, &Standing::new(&self.masks)).unwrap();
            }
            let order = Order { time_ms: sequence, verb, reason: Reason::Legal, targets };
            self.orders.push(RecordedOrder { sequence, recorded_ms: sequence, order });
            self.masks = self.orders.iter().cloned().collect();
        }
    }

    fn hide(&mut self, plan: &PlanFile) {
        let change = Change::hide(plan, &Standing::new(&self.masks), |_| false).unwrap();
        self.record(Verb::Hide, &change);
        let again = Change::hide(plan, &Standing::new(&self.masks), |_| false).unwrap();
        assert!(again.orders.is_empty(), "a repeated command records nothing");
        assert!(Positions::of(&plan.targets).is_subset(&self.masks.hidden()));
    }

    fn positions_of(&self, sequence: u64) -> Positions {
        Positions::of(&self.orders.iter().find(|it| it.sequence == sequence).unwrap().order.targets)
    }

    /// Returns whether the undo has shown anything.
    fn show(&mut self, plan: &PlanFile) -> bool {
        let Ok(change) = Change::show(plan, &Standing::new(&self.masks)) else { return false };
        let reversed: Vec<u64> = change.reversed.iter().map(|it| it.sequence).collect();
        let planned = Positions::of(&plan.targets);
        for sequence in &reversed {
            let positions = self.positions_of(*sequence);
            let is_named = plan.undoes.iter().any(|named| self.positions_of(*named) == positions);
            assert!(is_named || (plan.undoes.is_empty() && positions.is_subset(&planned)));
        }
        // An order that lies within others stands until those are undone, as the command says.
        let others = self.meant.keys().filter(|sequence| !reversed.contains(sequence));
        let others = Positions::union(&others.map(|it| self.positions_of(*it)).collect::<Vec<_>>());
        for sequence in reversed {
            if !self.positions_of(sequence).is_subset(&others) {
                self.meant.remove(&sequence);
            }
        }
        self.record(Verb::Show, &change);
        !change.orders.is_empty()
    }

    fn check(&self) {
        for Payload { topic, row, .. } in &self.payloads {
            let is_meant = self.meant.values().any(|meant| meant.contains(&row.at));
            assert_eq!(self.masks.get(topic, row.at).is_some(), is_meant, "at {:?}", row.at);
        }
        let standing = Standing::new(&self.masks);
        for hide in standing.hides() {
            assert_eq!(hide.is_standing, self.meant.contains_key(&hide.recorded.sequence));
            assert!(standing.exposed(hide).is_empty());
        }
    }
}

/// Returns the number of undos that had to leave another order's positions hidden.
fn play(seed: u64) -> usize {
    let rng = &mut StdRng::seed_from_u64(seed);
    let (mut world, mut backup) = (World::default(), World::default());
    // Plans wait for their signatures while other things happen.
    let (mut hides, mut undos) = (Vec::<PlanFile>::new(), Vec::<PlanFile>::new());
    let (mut applied, mut overlapping) = (Vec::<PlanFile>::new(), 0);
    for _ in 0..120 {
        match rng.random_range(0..40) {
            0..12 => world.write(rng),
            12..20 => hides.extend(world.plan(rng)),
            20..26 if !hides.is_empty() => {
                let plan = hides.swap_remove(rng.random_range(0..hides.len()));
                world.hide(&plan);
                applied.push(plan);
            }
            26..31 if !world.meant.is_empty() => {
                let standing: Vec<u64> = world.meant.keys().copied().collect();
                let count = rng.random_range(1..3);
                let named: Vec<u64> = standing.choose_multiple(rng, count).copied().collect();
                let plan = reverse(&named, &world.masks, String::new());
                undos.extend(plan.ok().map(|(plan, _)| plan));
            }
            31..36 if !undos.is_empty() => {
                let plan = undos.swap_remove(rng.random_range(0..undos.len()));
                let all: Vec<_> = plan.undoes.iter().map(|it| world.positions_of(*it)).collect();
                let has_shown = world.show(&plan);
                let kept = Positions::union(&all).intersection(&world.masks.hidden());
                overlapping += usize::from(has_shown && !kept.is_empty());
            }
            36 | 37 if !applied.is_empty() => {
                world.show(applied.choose(rng).unwrap());
            }
            38 => backup = world.clone(),
            // A restored chain has another id, so earlier plans are refused.
            39 if rng.random() => {
                world = backup.clone();
                (hides, undos, applied) = Default::default();
            }
            _ => {}
        }
        world.check();
    }
    overlapping
}

#[test]
fn orders_hide_what_was_meant_and_undos_show_no_more_explored() {
    // These seeds keep the test from passing without any overlap.
    assert!((0..10).map(play).sum::<usize>() > 0);
    for seed in cretoai_test_support::seeds(20, 100) {
        play(seed);
    }
}
