//! Plans the repair of an archive.
//!
//! 1. A step loses nothing, so it needs no confirmation. It only adds objects, or overwrites a bad
//!    copy with an intact one.
//! 2. A step is tried once, so that a repair ends even if the bucket refuses it.
//! 3. Whatever gives something up is a decision, which is left to a person.
//! 4. Decisions are named only once no step is left, because a step may make them needless.
//! 5. Records that only lack their key or their manifest are not offered as a loss.
//! 6. Objects return from the trash before any other step is planned.
//!
//! For example, a manifest has lost both its copies, so records 1 to 90 show as a hole. The plan is
//! to rebuild a manifest from their objects. The next plan finds no hole, and leaves one decision:
//! to delete the backup that cannot be read.

use crate::ranges::{Records, overlap};
use alloc::{string::String, vec::Vec};

/// A range of records that the bucket cannot supply, and whose loss nobody has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenHole {
    /// Its records.
    pub records: Records,
    /// The ID of the key that they need, if the key ring lacks it.
    pub missing_key: Option<String>,
}

/// What a check has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The number of objects in the trash that the archive needs.
    pub needed_in_trash: usize,
    /// The paths of the bad copies whose other copy is intact.
    pub bad_copies: Vec<String>,
    /// Missing records that are in objects which no verified backup names.
    pub rebuildable: Option<Records>,
    /// The newest backup, if it was found damaged and all its objects have returned.
    pub recovered_backup: Option<String>,
    /// The holes.
    pub holes: Vec<OpenHole>,
    /// The sequences of the erasure orders that can be neither read nor derived again.
    pub lost_orders: Vec<u64>,
    /// The backups whose manifests cannot be read, and the later ones that lack their certificates.
    pub unreadable_backups: Vec<String>,
}

/// Something that a repair does by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Take this many objects back from the trash.
    TakeBack(usize),
    /// Rewrite each of these copies from its other copy.
    RewriteCopies(Vec<String>),
    /// Write a manifest for the objects with these records, and verify it.
    Rebuild(Records),
    /// Verify this backup again.
    Verify(String),
}

/// Something that only a person can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Add the key with this ID to the key ring.
    AddKey(String),
    /// Recover these records from elsewhere, or accept their loss.
    AcceptLoss(Records),
    /// Issue the erasure order of this record again, and give the lost one up.
    ForgetOrder(u64),
    /// Recover the manifest or the certificates of this backup, or delete the backup.
    DeleteBackup(String),
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Take these steps, and then check again.
    Steps(Vec<Step>),
    /// Nothing is left but these decisions.
    Decisions(Vec<Decision>),
}

/// Applies the rules, given the steps that were `tried` already.
#[must_use]
pub fn plan(findings: &Findings, tried: &[Step]) -> Plan {
    let take_back = Step::TakeBack(findings.needed_in_trash);
    if findings.needed_in_trash > 0 && !tried.contains(&take_back) {
        return Plan::Steps(alloc::vec![take_back]);
    }
    let copies = Some(findings.bad_copies.clone()).filter(|paths| !paths.is_empty());
    let steps = [
        copies.map(Step::RewriteCopies),
        findings.rebuildable.clone().map(Step::Rebuild),
        findings.recovered_backup.clone().map(Step::Verify),
    ];
    let steps: Vec<_> = steps.into_iter().flatten().filter(|step| !tried.contains(step)).collect();
    if !steps.is_empty() {
        return Plan::Steps(steps);
    }
    let is_lost = |hole: &&OpenHole| {
        !findings.rebuildable.iter().any(|records| overlap(records, &hole.records))
    };
    let holes = findings.holes.iter().filter(is_lost).map(|hole| match &hole.missing_key {
        Some(key) => Decision::AddKey(key.clone()),
        None => Decision::AcceptLoss(hole.records.clone()),
    });
    let orders = findings.lost_orders.iter().copied().map(Decision::ForgetOrder);
    let backups = findings.unreadable_backups.iter().cloned().map(Decision::DeleteBackup);
    let mut decisions = Vec::new();
    for decision in holes.chain(orders).chain(backups) {
        if !decisions.contains(&decision) {
            decisions.push(decision);
        }
    }
    Plan::Decisions(decisions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn intact_archive_needs_nothing() {
        assert_eq!(plan(&Findings::default(), &[]), Plan::Decisions(vec![]));
    }

    #[test]
    fn decisions_wait_until_each_step_was_tried_once() {
        let hole =
            |records, key: Option<&str>| OpenHole { records, missing_key: key.map(Into::into) };
        let findings = Findings {
            needed_in_trash: 0,
            bad_copies: vec!["pages/a".into()],
            rebuildable: Some(1..=9),
            recovered_backup: Some("new".into()),
            holes: vec![
                hole(1..=9, None),
                hole(30..=39, None),
                hole(10..=12, Some("k")),
                hole(20..=22, Some("k")),
            ],
            lost_orders: vec![7],
            unreadable_backups: vec!["old".into()],
        };
        let steps = [
            Step::RewriteCopies(vec!["pages/a".into()]),
            Step::Rebuild(1..=9),
            Step::Verify("new".into()),
        ];
        for tried in 0..steps.len() {
            assert_eq!(plan(&findings, &steps[..tried]), Plan::Steps(steps[tried..].to_vec()));
        }
        let decisions = vec![
            Decision::AcceptLoss(30..=39),
            Decision::AddKey("k".into()),
            Decision::ForgetOrder(7),
            Decision::DeleteBackup("old".into()),
        ];
        assert_eq!(plan(&findings, &steps), Plan::Decisions(decisions));
        let findings = Findings { needed_in_trash: 2, ..findings };
        assert_eq!(plan(&findings, &[]), Plan::Steps(vec![Step::TakeBack(2)]));
        assert_eq!(plan(&findings, &[Step::TakeBack(2)]), Plan::Steps(steps.to_vec()));
    }
}
