//! A compiled scan. The threads that run its tasks share it.

use super::{Goal, Grouping, Plan, Scan, leaf::Leaf, projection::Projection};
use crate::{
    Field, Mapping,
    event::Event,
    index::row_group::{Kind, RowGroup},
    language::{Expr, Predicate, Test},
};
use cretoai_intake::profile::Profile;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

/// A compiled [`Scan`], for one page.
pub struct Scanner<'a> {
    pub(super) scan: &'a Scan,
    pub(super) expr: Expr<Leaf>,
    pub(super) projection: Projection,
    pub(super) has_needles: bool,
    /// Whether a test or a count needs the digests of events, which a packed payload lacks.
    pub(super) reads_digests: bool,
    /// Whether a needle may lie in the envelope around an event.
    pub(super) reads_head: bool,
    /// For [`Goal::Fields`], a test of each field's existence.
    probes: Vec<Leaf>,
    /// By topic, the numbers of the probes that an entry has passed.
    seen: Mutex<BTreeMap<String, BTreeSet<usize>>>,
    /// The number and the weight of the page's entries so far. A task lists only what can follow.
    pub(super) listed: [AtomicUsize; 2],
    /// Whether a task may return one tally for several records.
    pub(super) may_merge: AtomicBool,
}

impl<'a> Scanner<'a> {
    /// Compiles a scan.
    #[must_use]
    pub fn new(scan: &'a Scan) -> Self {
        let (search, event) = (&scan.search, &scan.search.event);
        let mut leaves = 0;
        let mut projection = Projection::new(scan);
        let mut compile = |test| {
            let mut leaf = Leaf::new(test, leaves);
            if let Test::Field(field, _) | Test::Nested(field, _) = &leaf.test {
                leaf.slot = projection.add(field, &event.rules);
            }
            leaves += 1;
            leaf
        };
        let expr = search.expr().map(&mut |test| Expr::Leaf(compile(test)));
        let fields = if scan.goal == Goal::Fields { search.filtered_fields() } else { Vec::new() };
        let probes = fields.into_iter().map(|field| compile(Test::Field(field, Predicate::Exists)));
        let probes: Vec<Leaf> = probes.collect();
        let tests_digest = |leaf: &&Leaf| matches!(leaf.test, Test::Field(Field::Sha256, _));
        let is_digest = |field: &Field| *field == Field::Sha256;
        let reads_digests = expr.leaves().iter().any(tests_digest)
            || matches!(&scan.goal, Goal::Counts(grouping) if grouping.fields().any(is_digest));
        Self {
            scan,
            reads_digests,
            reads_head: expr.leaves().into_iter().chain(&probes).any(Leaf::reads_head),
            has_needles: expr.leaves().into_iter().chain(&probes).any(|leaf| leaf.needle.is_some()),
            expr,
            probes,
            projection,
            may_merge: AtomicBool::new(true),
            seen: Mutex::default(),
            listed: Default::default(),
        }
    }

    pub(super) fn note_listed(&self, entries: usize, bytes: usize) {
        if self.scan.goal == Goal::Entries {
            self.listed[0].store(entries, Relaxed);
            self.listed[1].store(bytes, Relaxed);
        }
    }

    pub(super) fn stop_merging(&self) {
        self.may_merge.store(false, Relaxed);
    }

    pub(super) fn mapping(&self) -> Mapping<'a> {
        let event = &self.scan.search.event;
        Mapping { rules: &event.rules, profiles: &event.profiles }
    }

    /// The traits that the search's profiles give the rows of a topic.
    fn own_traits(&self, topic: &str) -> u16 {
        let has = |has_it| u16::from(self.mapping().has_profile(topic, has_it));
        (has(Profile::adds_paths) * (Kind::LAYERED | Kind::OWN_PATHS))
            | (has(Profile::adds_text) * Kind::ENCODED)
    }

    /// Whether the rows of a kind have a derived field as this scan sees it, before any rule.
    pub(super) fn is_exact(&self, kind: &Kind<'_>, field: &Field) -> bool {
        kind.is_exact() && !self.mapping().changes(kind.topic, field, kind.has(Kind::WRAPPED))
    }

    /// Adds the traits that the index of a plan could not know to the kinds of a group.
    pub(super) fn add_traits(&self, plan: &Plan, group: &mut RowGroup<'_>) {
        let outdated =
            u16::from(plan.is_outdated) * (Kind::OUTDATED | Kind::LAYERED | Kind::ENCODED);
        group
            .kinds
            .iter_mut()
            .for_each(|kind| kind.traits |= outdated | self.own_traits(kind.topic));
    }

    /// Whether [`Self::judge`] and a count need an event, and not just its entry.
    pub(super) fn needs_event(&self, reads_content: bool) -> bool {
        let needs = |leaf: &&Leaf| match &leaf.test {
            Test::Field(field, _) if field.is_of_entry() => false,
            Test::Positions(_) => false,
            test => reads_content || !test.reads_content(),
        };
        let is_counted = |grouping: &Grouping| reads_content && grouping.reads_derived_fields();
        self.expr.leaves().iter().any(needs)
            || matches!(self.scan.goal, Goal::Keys(_))
            || matches!(&self.scan.goal, Goal::Counts(grouping) if is_counted(grouping))
    }

    /// Whether an event matches. Without `reads_content`, tests of its content are unknown. So are
    /// those of derived fields if a profile exceeds its budget.
    pub(super) fn judge(&self, event: &Event<'_, '_>, reads_content: bool) -> Option<bool> {
        let passes = |leaf: &Leaf| {
            (reads_content || !leaf.test.reads_content()).then(|| event.passes(&leaf.test))?
        };
        self.expr.eval(&passes)
    }

    fn seen(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<usize>>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tests the fields that a topic has not shown yet. Returns whether one of them is unknown.
    fn probe(&self, topic: &str, has_field: impl Fn(&Leaf) -> Option<bool>) -> bool {
        let mut seen = self.seen();
        if !seen.contains_key(topic) {
            seen.insert(topic.into(), BTreeSet::new());
        }
        let Some(seen) = seen.get_mut(topic) else { return true };
        let mut is_unknown = false;
        for probe in &self.probes {
            match if seen.contains(&probe.number) { Some(false) } else { has_field(probe) } {
                Some(true) => drop(seen.insert(probe.number)),
                Some(false) => {}
                None => is_unknown = true,
            }
        }
        is_unknown
    }

    /// Whether a topic has not shown all fields yet.
    pub(super) fn lacks_fields(&self, topic: &str) -> bool {
        self.probe(topic, |_| None)
    }

    /// Whether a topic has been sampled, and has shown all fields.
    pub(super) fn has_all_fields(&self, topic: &str) -> bool {
        self.seen().get(topic).is_some_and(|seen| seen.len() == self.probes.len())
    }

    /// Notes the fields of an event. An unevaluated one may have any derived field, and one that
    /// has lost a part may have any field at all.
    pub(super) fn probe_event(&self, event: &Event<'_, '_>) {
        let is_incomplete = event.entry.parts.is_some() && event.bytes.is_none();
        let may_have = |probe: &Leaf| is_incomplete || event.passes(&probe.test) != Some(false);
        self.probe(&event.entry.topic, |probe| Some(may_have(probe)));
    }

    /// Judges an entry by partial knowledge. `Some(false)` means that the scan needs no more of it.
    pub(super) fn screen(
        &self,
        topic: &str,
        judge: impl Fn(&Leaf) -> Option<bool>,
    ) -> Option<bool> {
        match self.scan.goal {
            Goal::Fields => (!self.probe(topic, judge)).then_some(false),
            _ => self.expr.eval(&judge),
        }
    }

    pub(super) fn fields_by_topic(&self) -> BTreeMap<String, BTreeSet<String>> {
        let names = |numbers: &BTreeSet<usize>| {
            let passed = self.probes.iter().filter(|probe| numbers.contains(&probe.number));
            let name = |probe: &Leaf| match &probe.test {
                Test::Field(field, _) => Some(field.to_string()),
                _ => None,
            };
            passed.filter_map(name).collect()
        };
        let is_searched = |topic: &str| {
            let judge = |leaf: &Leaf| match &leaf.test {
                Test::Field(Field::Topic, predicate) => Some(predicate.fits(topic)),
                _ => None,
            };
            self.expr.eval(&judge) != Some(false)
        };
        self.seen()
            .iter()
            .filter(|(topic, _)| is_searched(topic))
            .map(|(topic, numbers)| (topic.clone(), names(numbers)))
            .collect()
    }
}
