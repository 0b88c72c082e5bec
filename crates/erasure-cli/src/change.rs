//! Works out which orders carry out a plan, given the orders that the chain has now.
//!
//! Every signer repeats this, so no signature rests on the state in which the plan was made.

use crate::plan_file::{PlanFile, RecordId};
use anyhow::{Result, bail, ensure};
use cretoai_erasure::{
    HideOrder, MAX_SPANS, Order, Positions, RecordedOrder, Standing, Target, Undo,
};

/// Tests reach plans of several orders with a few entries.
const SPANS_PER_ORDER: usize = if cfg!(test) { 4 } else { MAX_SPANS };

/// The orders that remain to be recorded for a plan.
#[derive(Debug, Default)]
pub(crate) struct Change {
    /// The targets of each order.
    pub(crate) orders: Vec<Vec<Target>>,
    /// For an undo, the standing orders that it reverses.
    pub(crate) reversed: Vec<RecordedOrder>,
    /// For an undo, the sentences that say what it reverses and what stays hidden.
    pub(crate) remarks: Vec<String>,
}

/// Targets that fit into one order stay as they are, so that every release signs the same bytes.
fn divide(targets: &[Target]) -> Vec<Vec<Target>> {
    let spans: usize = targets.iter().map(|target| target.spans.len()).sum();
    if spans <= SPANS_PER_ORDER && Order::check_targets(targets, u64::MAX).is_ok() {
        return vec![targets.to_vec()];
    }
    Positions::of(targets).split(SPANS_PER_ORDER)
}

/// Returns the targets of the orders that `hide` makes of a plan. The plan of an undo hides the
/// reversed orders' positions again.
pub(crate) fn hide_orders(plan: &PlanFile, standing: &Standing<'_>) -> Result<Vec<Vec<Target>>> {
    if plan.undoes.is_empty() {
        return Ok(divide(&plan.targets));
    }
    Ok(named(&plan.undoes, standing)?.iter().map(|it| it.recorded.order.targets.clone()).collect())
}

/// Returns the `hide` orders in some records, each of which must have one.
fn named<'s>(records: &[RecordId], standing: &'s Standing<'s>) -> Result<Vec<&'s HideOrder<'s>>> {
    let mut found = Vec::new();
    for record in records {
        let count = found.len();
        found.extend(standing.hides().iter().filter(|it| RecordId::of(it.recorded) == *record));
        ensure!(
            found.len() > count,
            "record {} has no hide order; `erase status` lists them",
            record.sequence
        );
    }
    Ok(found)
}

/// Plans the undo of the `hide` orders in some records.
pub(crate) fn undo_of<'s>(records: &[RecordId], standing: &'s Standing<'s>) -> Result<Undo<'s>> {
    named(records, standing)?;
    Ok(standing.undo(|hide| records.contains(&RecordId::of(hide.recorded))))
}

/// Plans the undo that `show` makes of a plan. The plan of a `hide` reverses the orders that were
/// made of it, or else the newest order that has all of its positions.
pub(crate) fn undo_of_plan<'s>(plan: &PlanFile, standing: &'s Standing<'s>) -> Result<Undo<'s>> {
    if !plan.undoes.is_empty() {
        return undo_of(&plan.undoes, standing);
    }
    let own: Vec<_> = divide(&plan.targets).iter().map(Positions::of).collect();
    let undo = standing
        .undo(|hide| own.contains(&hide.positions) && hide.recorded.order.reason == plan.reason);
    if !undo.reversed.is_empty() {
        return Ok(undo);
    }
    let all = Positions::of(&plan.targets);
    let Some(newest) = standing.hides().iter().rfind(|hide| all.is_subset(&hide.positions)) else {
        bail!(
            "no order has the positions of this plan; make one with `erase plan --order SEQUENCE`"
        );
    };
    Ok(standing.undo(|hide| hide.recorded == newest.recorded))
}

/// Says which orders an undo reverses, and which positions stay hidden.
pub(crate) fn remarks(undo: &Undo<'_>) -> Vec<String> {
    let name = |hide: &HideOrder<'_>| {
        format!("order {} ({})", hide.recorded.sequence, hide.recorded.order.reason)
    };
    let reversed = undo.reversed.iter().filter(|(hide, _)| hide.is_standing);
    let reversed = reversed.map(|(hide, shown)| {
        if shown.is_empty() {
            format!("{} keeps standing, because other orders hide all of it too", name(hide))
        } else {
            format!("this undoes {}", name(hide))
        }
    });
    let kept = undo.kept.iter().map(|(hide, kept)| format!("{} still hides {kept}", name(hide)));
    reversed.chain(kept).collect()
}

/// The error of an undo that has no position left.
pub(crate) fn nothing_to_show(undo: &Undo<'_>) -> anyhow::Error {
    let others = undo.kept.iter().map(|(hide, _)| format!(" --order {}", hide.recorded.sequence));
    anyhow::anyhow!(
        "nothing would be shown, because other orders hide the same entries; to undo those too, \
         plan with{} as well",
        others.collect::<String>()
    )
}

impl Change {
    /// `is_discarded` is whether a restore has removed an order's record. Readers still apply such
    /// an order, but no bundle can prove it, so it is signed again.
    pub(crate) fn hide(
        plan: &PlanFile,
        standing: &Standing<'_>,
        is_discarded: impl Fn(&RecordedOrder) -> bool,
    ) -> Result<Self> {
        let mut change = Self::default();
        for targets in hide_orders(plan, standing)? {
            let positions = Positions::of(&targets);
            let is_recorded = standing.hides().iter().any(|hide| {
                // An order with another reason may be undone, and must not take this one with it.
                let has_reason =
                    hide.recorded.order.reason == plan.reason || !plan.undoes.is_empty();
                let is_equal = hide.positions == positions && has_reason;
                hide.is_standing && is_equal && !is_discarded(hide.recorded)
            });
            if !is_recorded || !positions.is_subset(standing.hidden()) {
                change.add(targets);
            }
        }
        Ok(change)
    }

    /// Shows no position that the plan lacks, and none that another standing order has.
    pub(crate) fn show(plan: &PlanFile, standing: &Standing<'_>) -> Result<Self> {
        let (undo, planned) = (undo_of_plan(plan, standing)?, Positions::of(&plan.targets));
        let mut change = Self { remarks: remarks(&undo), ..Self::default() };
        let mut has_positions = false;
        for (hide, free) in undo.reversed.iter().filter(|(hide, _)| hide.is_standing) {
            ensure!(
                plan.undoes.is_empty() || free.is_subset(&planned),
                "the plan leaves out {} of order {}, which no other order hides now; plan again",
                free.without(&planned),
                hide.recorded.sequence
            );
            let shown = free.intersection(&planned);
            has_positions |= !shown.is_empty();
            change.reversed.push(hide.recorded.clone());
            let orders = if shown == hide.positions {
                vec![hide.recorded.order.targets.clone()]
            } else {
                shown.split(SPANS_PER_ORDER)
            };
            for targets in orders {
                let is_recorded = hide.undos.iter().any(|show| show.order.targets == targets);
                if !is_recorded
                    || !Positions::of(&targets).intersection(standing.hidden()).is_empty()
                {
                    change.add(targets);
                }
            }
        }
        if !has_positions && !change.reversed.is_empty() {
            return Err(nothing_to_show(&undo));
        }
        Ok(change)
    }

    fn add(&mut self, targets: Vec<Target>) {
        if !self.orders.contains(&targets) {
            self.orders.push(targets);
        }
    }

    /// Fails if a `show` order with these targets would expose a part of an order that this change
    /// does not reverse.
    pub(crate) fn check_show(&self, targets: &[Target], standing: &Standing<'_>) -> Result<()> {
        let shown = Positions::of(targets);
        let others = standing.hides().iter().filter(|it| !self.reversed.contains(it.recorded));
        for other in others.filter(|other| other.is_standing) {
            let exposed = other.positions.intersection(&shown);
            ensure!(
                exposed.is_empty(),
                "order {} now hides {exposed} too; run the command again, which leaves those out",
                other.recorded.sequence
            );
        }
        Ok(())
    }
}
