//! Plays people's events, retries, parts, imports, overlapping orders, undos and restores, and
//! compares the masks with a model of who may see what.
//!
//! The model knows whose event each payload is, and which payloads each order was meant for. It
//! shares no rule with the planner. An import here only adds events and the digests of files. The
//! guard of `cretoai import` has its own histories, in `cli/tests/it/import/hiding.rs`.

#![allow(clippy::unwrap_used)]

use crate::{
    change::{Change, undo_of_plan},
    plan::reverse,
    plan_file::{PlanFile, RecordId},
    selection::{Additions, Selection},
    source::{Filter, Key, Leaf, Ledger, Row, Surroundings},
};
use anyhow::Result;
use cretoai_entry::EntryView;
use cretoai_erasure::{
    Masks, Order, Position, Positions, Reason, RecordedOrder, Span, Standing, Target, Verb,
};
use cretoai_types::Hash;
use futures::FutureExt;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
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
    /// The time of the newest order, which also names it. A restore does not turn it back.
    clock: u64,
    events: Vec<Event>,
    payloads: Vec<Payload>,
    orders: Vec<RecordedOrder>,
    masks: Masks,
    /// The orders whose records a restore has left out.
    discarded: BTreeSet<u64>,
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
                let Row { at, id, .. } = payload.row;
                let leaf = Leaf { at, id, time_ms: at.0 * RECORD_MS };
                around.topics.entry(payload.topic.into()).or_default().add(leaf);
            }
        }
        Ok(around)
    }

    async fn key_of(&self, id: Hash) -> Result<Option<Key>> {
        Ok(self.visible().find(|payload| payload.row.id == id).map(|payload| payload.row.key))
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
        let reason = *[Reason::Legal, Reason::Secret].choose(rng).unwrap();
        (!positions.is_empty()).then(|| PlanFile::new(String::new(), reason, positions.targets()))
    }

    fn add_order(&mut self, recorded: RecordedOrder) {
        if recorded.order.verb == Verb::Hide {
            let positions = Positions::of(&recorded.order.targets);
            let meant = self.payloads.iter().filter(|it| positions.contains(it.topic, it.row.at));
            self.meant.insert(recorded.recorded_ms, meant.map(|it| it.row.at).collect());
        }
        self.masks = self.masks.with(vec![recorded.clone()]);
        self.orders.push(recorded);
    }

    fn record(&mut self, verb: Verb, plan: &PlanFile, change: &Change) {
        for targets in change.orders.iter().cloned() {
            // Every other order waits for the sequence of a discarded one.
            let taken = self.orders.iter().map(|it| it.sequence).filter(|it| *it > self.sequence);
            let taken = taken.min().filter(|_| self.clock.is_multiple_of(2));
            (self.sequence, self.clock) = (taken.unwrap_or(self.sequence + 1), self.clock + 1);
            Order::check_targets(&targets, self.sequence).unwrap();
            if verb == Verb::Show {
                change.check_show(&targets, &Standing::new(&self.masks_for(plan))).unwrap();
            }
            let order = Order { time_ms: self.clock, verb, reason: plan.reason, targets };
            self.add_order(RecordedOrder {
                sequence: self.sequence,
                recorded_ms: self.clock,
                order,
            });
        }
    }

    /// The masks that a command with this plan works with.
    fn masks_for(&self, plan: &PlanFile) -> Masks {
        plan.related(&self.orders).into_iter().cloned().collect()
    }

    fn order(&self, time_ms: u64) -> &RecordedOrder {
        self.orders.iter().find(|it| it.recorded_ms == time_ms).unwrap()
    }

    fn positions_of(&self, orders: impl IntoIterator<Item = u64>) -> Positions {
        Positions::of(orders.into_iter().flat_map(|it| &self.order(it).order.targets))
    }

    fn standing(&self, is_wanted: impl Fn(u64) -> bool) -> Positions {
        self.positions_of(self.meant.keys().copied().filter(|it| is_wanted(*it)))
    }

    /// Hides the positions of a plan, or those of the orders that it names.
    fn hide(&mut self, plan: &PlanFile) {
        let change = |world: &Self| {
            let is_discarded = |it: &RecordedOrder| world.discarded.contains(&it.recorded_ms);
            Change::hide(plan, &Standing::new(&world.masks_for(plan)), is_discarded).unwrap()
        };
        self.record(Verb::Hide, plan, &change(self));
        assert!(change(self).orders.is_empty(), "a repeated command records nothing");
        // A bundle can prove only an order whose record the chain has.
        let provable = self.standing(|it| {
            let has_reason = self.order(it).order.reason == plan.reason || !plan.undoes.is_empty();
            has_reason && !self.discarded.contains(&it)
        });
        assert!(Positions::of(&plan.targets).is_subset(&provable));
    }

    /// Whether an order is one of `named`, or says the same as one of them.
    fn is_among(&self, order: u64, named: &[u64]) -> bool {
        let content = |it: u64| (self.positions_of([it]), self.order(it).order.reason);
        named.iter().any(|it| content(*it) == content(order))
    }

    fn plan_undo(&self, rng: &mut StdRng) -> Option<PlanFile> {
        let (standing, count) = (Vec::from_iter(self.meant.keys()), rng.random_range(1..3));
        let chosen = standing.sample(rng, count).map(|it| self.order(**it).sequence);
        let sequences: Vec<u64> = chosen.collect();
        // A sequence names the newest standing order that has it and is not named yet.
        let mut named = Vec::new();
        for sequence in &sequences {
            let is_free = |it: &u64| self.order(*it).sequence == *sequence && !named.contains(it);
            named.extend(self.meant.keys().copied().rfind(is_free));
        }
        let free = self.positions_of(named.clone());
        let free = free.without(&self.standing(|it| !self.is_among(it, &named)));
        let plan = reverse(&sequences, &self.masks, String::new()).ok().map(|(plan, _)| plan);
        assert_eq!(plan.as_ref().map(|it| Positions::of(&it.targets)).unwrap_or_default(), free);
        let plan = plan?;
        let ids = BTreeSet::from_iter(plan.undoes.iter().map(|it| it.recorded_ms));
        assert_eq!(ids, BTreeSet::from_iter(named));
        assert!(Change::show(&plan, &Standing::new(&self.masks_for(&plan))).is_ok());
        Some(plan)
    }

    /// The reverse of an undo hides its positions. Together with a `hide` order, it has no meaning.
    fn check_reverse_of_undo(&self, rng: &mut StdRng) {
        let is_unique = |own: &&RecordedOrder| {
            self.orders.iter().filter(|it| it.sequence == own.sequence).count() == 1
        };
        let orders = self.orders.iter().filter(is_unique);
        let (shows, hides): (Vec<_>, Vec<_>) = orders.partition(|it| it.order.verb == Verb::Show);
        let Some((show, hide)) = shows.choose(rng).zip(hides.choose(rng)) else { return };
        let (plan, _) = reverse(&[show.sequence], &self.masks, String::new()).unwrap();
        assert!(plan.undoes.is_empty());
        assert_eq!(Positions::of(&plan.targets), self.positions_of([show.recorded_ms]));
        assert!(reverse(&[show.sequence, hide.sequence], &self.masks, String::new()).is_err());
    }

    /// A plan that nobody has signed can stand only for orders that it lies in, or is made of.
    fn check_undo_of_unsigned(&self, plan: &PlanFile) {
        let (masks, planned) = (self.masks_for(plan), Positions::of(&plan.targets));
        let standing = Standing::new(&masks);
        let Ok(undo) = undo_of_plan(plan, &standing) else { return };
        let fits = |own: &Positions| own.is_subset(&planned) || planned.is_subset(own);
        assert!(!undo.reversed.is_empty() && undo.reversed.iter().all(|it| fits(&it.0.positions)));
    }

    /// Returns whether the undo has shown anything.
    fn show(&mut self, plan: &PlanFile) -> bool {
        let change = |world: &Self| Change::show(plan, &Standing::new(&world.masks_for(plan)));
        let Ok(first) = change(self) else { return false };
        let reversed: Vec<u64> = first.reversed.iter().map(|it| it.recorded_ms).collect();
        let named: Vec<u64> = plan.undoes.iter().map(|it| it.recorded_ms).collect();
        let planned = Positions::of(&plan.targets);
        for &order in self.meant.keys() {
            if !named.is_empty() {
                assert_eq!(reversed.contains(&order), self.is_among(order, &named));
            } else if reversed.contains(&order) {
                assert!(self.positions_of([order]).is_subset(&planned));
            }
        }
        // An order that lies within others stands until those are undone, as the command says.
        let others = self.standing(|it| !reversed.contains(&it));
        for order in reversed {
            if !self.positions_of([order]).is_subset(&others) {
                self.meant.remove(&order);
            }
        }
        self.record(Verb::Show, plan, &first);
        let again = change(self).map(|again| again.orders).unwrap_or_default();
        assert!(again.is_empty(), "a repeated command records nothing");
        !first.orders.is_empty()
    }

    /// Returns the chain that continues a backup. Its readers still apply the later `hide` orders
    /// to the restored records, except where a later `show` has reversed them.
    fn restored(&self, backup: &Self) -> Self {
        let mut world = Self { clock: self.clock, ..backup.clone() };
        let spans = vec![Span { first: (0, 0), last: (backup.sequence, u32::MAX) }];
        let kept =
            Positions::of(&TOPICS.map(|it| Target { topic: it.into(), spans: spans.clone() }));
        let later = self.orders.iter().filter(|it| it.recorded_ms > backup.clock);
        let (hides, shows): (Vec<_>, Vec<_>) = later.partition(|it| it.order.verb == Verb::Hide);
        for mut hide in hides.into_iter().cloned() {
            let shows = shows.iter().filter(|show| show.recorded_ms > hide.recorded_ms);
            let shown = self.positions_of(shows.map(|show| show.recorded_ms));
            let positions = Positions::of(&hide.order.targets).intersection(&kept).without(&shown);
            if !positions.is_empty() {
                hide.order.targets = positions.targets();
                world.discarded.insert(hide.recorded_ms);
                world.add_order(hide);
            }
        }
        world
    }

    fn check(&self) {
        for Payload { topic, row, .. } in &self.payloads {
            let is_meant = self.meant.values().any(|meant| meant.contains(&row.at));
            assert_eq!(self.masks.get(topic, row.at).is_some(), is_meant, "at {:?}", row.at);
        }
        let standing = Standing::new(&self.masks);
        for hide in standing.hides() {
            assert_eq!(hide.is_standing, self.meant.contains_key(&hide.recorded.recorded_ms));
            assert!(standing.exposed(hide).is_empty());
        }
        for Payload { topic, row, .. } in &self.payloads {
            let Some(mask) = self.masks.get(topic, row.at) else { continue };
            let mut cited =
                standing.hides().iter().filter(|hide| hide.recorded.sequence == mask.sequence);
            assert!(cited.any(|hide| hide.is_standing && hide.positions.contains(topic, row.at)));
        }
    }
}

/// Returns the number of undos that had to leave another order's positions hidden, and of those
/// whose sequence a discarded order shares with another.
fn play(seed: u64) -> [usize; 2] {
    let rng = &mut StdRng::seed_from_u64(seed);
    let (mut world, mut backup) = (World::default(), World::default());
    // Plans wait for their signatures while other things happen.
    let (mut hides, mut undos) = (Vec::<PlanFile>::new(), Vec::<PlanFile>::new());
    let (mut applied, mut overlapping, mut ambiguous) = (Vec::<PlanFile>::new(), 0, 0);
    for _ in 0..120 {
        match rng.random_range(0..43) {
            0..12 => world.write(rng),
            12..20 => hides.extend(world.plan(rng)),
            20..26 if !hides.is_empty() => {
                let plan = hides.swap_remove(rng.random_range(0..hides.len()));
                world.hide(&plan);
                applied.push(plan);
            }
            26..31 if !world.meant.is_empty() => undos.extend(world.plan_undo(rng)),
            31..36 if !undos.is_empty() => {
                let plan = undos.swap_remove(rng.random_range(0..undos.len()));
                let all = world.positions_of(plan.undoes.iter().map(|it| it.recorded_ms));
                let is_shared = |named: &RecordId| {
                    world.orders.iter().filter(|it| it.sequence == named.sequence).count() > 1
                };
                ambiguous += usize::from(plan.undoes.iter().any(is_shared));
                let has_shown = world.show(&plan);
                overlapping +=
                    usize::from(has_shown && all.overlaps(&world.masks.hidden().targets()));
            }
            36 | 37 if !applied.is_empty() => {
                world.show(applied.choose(rng).unwrap());
            }
            38 if !undos.is_empty() => world.hide(undos.choose(rng).unwrap()),
            39..42 => backup = world.clone(),
            // A restored chain has another id, so earlier plans are refused.
            42 => {
                world = world.restored(&backup);
                (hides, undos, applied) = Default::default();
            }
            _ => {}
        }
        world.check();
        world.check_reverse_of_undo(rng);
        hides.iter().for_each(|plan| world.check_undo_of_unsigned(plan));
    }
    [overlapping, ambiguous]
}

#[test]
fn orders_hide_what_was_meant_and_undos_show_no_more_explored() {
    // These seeds keep the test from passing without either case.
    let counts: Vec<_> = (0..20).map(play).collect();
    assert!([0, 1].iter().all(|&case| counts.iter().any(|it| it[case] > 0)), "{counts:?}");
    for seed in cretoai_test_support::seeds(20, 100) {
        play(seed);
    }
}
