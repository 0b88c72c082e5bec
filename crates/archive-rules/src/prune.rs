//! Plans what pruning removes: outdated backups, merged increments, and then unused objects.
//!
//! A plan only names candidates. The trash makes its own check before anything is deleted.
//!
//! 1. Each cluster has its own [retention], in which held backups take no part.
//! 2. An outdated backup goes only if one that stays contains its records. Without the key, a later
//!    verified backup that spans them will do, because its verification has compared the two.
//! 3. A conflict between two backups fails the run, unless evidence from outside the bucket says
//!    which one is real.
//! 4. An increment is compared with the newest verified backup that stays and spans it. That must
//!    have the current key, so that no record comes to depend on an old one.
//! 5. Unused objects are collected only if every manifest can be read. Any object may belong to one
//!    that cannot.
//!
//! For example, with a count of 1, Monday's backup has records 1 to 90, and Tuesday's has 1 to 200.
//! Monday's goes, and so does the increment with 91 to 95. The one with 199 to 204 stays.

use crate::{ranges::Records, retention};
use alloc::{collections::BTreeSet, vec::Vec};

/// What the manifest of a backup says. `K` identifies a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary<'a, K> {
    /// The name under which retention counts it.
    pub cluster: &'a str,
    /// Its records.
    pub records: Records,
    /// The key that encrypts it.
    pub key: K,
    /// Whether it is older than the age up to which backups are kept.
    pub is_too_old: bool,
    /// Whether an archiver has written it.
    pub is_merged: bool,
    /// Whether its date is in the future.
    pub is_postdated: bool,
}

/// A backup in the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup<'a, K> {
    /// Its ID, which starts with its time.
    pub id: &'a str,
    /// Whether its last verification has succeeded.
    pub is_verified: bool,
    /// Whether it is exempt from retention.
    pub is_held: bool,
    /// `None` if its manifest cannot be read.
    pub summary: Option<Summary<'a, K>>,
}

/// The result of comparing the chain hashes of an outdated backup with one that stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The one that stays has all its records that have not expired.
    Contained,
    /// It lacks some of them.
    NotContained,
    /// A key is missing.
    NeedsKey,
    /// A quorum has signed each of two different histories.
    Conflict,
}

/// What happens to an outdated backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is removed.
    Remove,
    /// It stays, with a warning.
    Keep,
    /// It stays, and so do the other backups of its cluster and all increments.
    Fail,
}

/// The plan of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan<'a, K> {
    /// What retention decides for each cluster.
    pub clusters: Vec<retention::Plan<'a>>,
    /// The backups that the run has not removed, oldest first.
    backups: Vec<Backup<'a, K>>,
}

impl<'a, K: Eq> Plan<'a, K> {
    /// Applies rule 1 to `backups`, which are ordered oldest first. If one was `just_verified`,
    /// only its cluster is pruned.
    #[must_use]
    pub fn new(
        backups: Vec<Backup<'a, K>>,
        count: Option<usize>,
        just_verified: Option<&str>,
    ) -> Self {
        let facts = backups.iter().filter_map(|backup| {
            let &Backup { id, is_verified, is_held, ref summary } = backup;
            let summary = summary.as_ref().filter(|_| !is_held || Some(id) == just_verified)?;
            let (sequence, is_too_old) = (*summary.records.end(), summary.is_too_old);
            Some((summary.cluster, retention::Backup { id, is_verified, sequence, is_too_old }))
        });
        let facts = Vec::from_iter(facts);
        let selected = facts.iter().filter(|(_, it)| just_verified.is_none_or(|id| it.id == id));
        let names = BTreeSet::from_iter(selected.map(|(cluster, _)| *cluster));
        let clusters = names.into_iter().filter_map(|name| {
            let own = facts.iter().filter(|(cluster, _)| *cluster == name).map(|(_, it)| *it);
            retention::plan(&Vec::from_iter(own), count, just_verified)
        });
        Self { clusters: clusters.collect(), backups }
    }

    fn verified(&self) -> impl DoubleEndedIterator<Item = (&'a str, &Summary<'a, K>)> {
        let verified = self.backups.iter().filter(|backup| backup.is_verified);
        verified.filter_map(|backup| Some((backup.id, backup.summary.as_ref()?)))
    }

    /// Applies rules 2 and 3 to the outdated backup `old`, which was compared with `new`.
    #[must_use]
    pub fn judge(&self, (old, new): (&str, &str), found: Comparison, is_trusted: bool) -> Verdict {
        let summary = |id| self.verified().find(|(own, _)| *own == id).map(|(_, summary)| summary);
        let was_compared = old < new
            && summary(old)
                .zip(summary(new))
                .is_some_and(|(old, new)| old.key == new.key && spans(&new.records, &old.records));
        match found {
            Comparison::Contained => Verdict::Remove,
            Comparison::NeedsKey if was_compared => Verdict::Remove,
            Comparison::Conflict if !is_trusted => Verdict::Fail,
            _ => Verdict::Keep,
        }
    }

    /// Notes that a backup was removed, so that nothing rests on it any more.
    pub fn note_removed(&mut self, id: &str) {
        self.backups.retain(|backup| backup.id != id);
    }

    /// Applies rule 4. Returns the IDs of backups, newest first, each with its increments.
    pub fn merged<T>(&self, mut increments: Vec<(T, Records)>, key: &K) -> Vec<(&'a str, Vec<T>)> {
        let current = self.verified().rev().filter(|(_, summary)| summary.key == *key);
        let merged = current.map(|(id, summary)| {
            let within = increments.extract_if(.., |(_, own)| spans(&summary.records, own));
            (id, Vec::from_iter(within.map(|(increment, _)| increment)))
        });
        merged.filter(|(_, within)| !within.is_empty()).collect()
    }

    /// Applies rule 5. Returns the verified backups that stay, whose objects may replace orphans.
    ///
    /// # Errors
    /// The ID of a backup whose manifest cannot be read.
    pub fn witnesses(&self) -> Result<Vec<&'a str>, &'a str> {
        match self.backups.iter().find(|backup| backup.summary.is_none()) {
            Some(unreadable) => Err(unreadable.id),
            None => Ok(self.verified().map(|(id, _)| id).collect()),
        }
    }
}

fn spans(outer: &Records, inner: &Records) -> bool {
    outer.start() <= inner.start() && inner.end() <= outer.end()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn backup(id: &'static str, cluster: &'static str, records: Records) -> Backup<'static, u8> {
        let summary = Some(Summary {
            cluster,
            records,
            key: 0,
            is_too_old: false,
            is_merged: false,
            is_postdated: false,
        });
        Backup { id, is_verified: true, is_held: false, summary }
    }

    fn with_key(mut backup: Backup<'static, u8>, key: u8) -> Backup<'static, u8> {
        backup.summary.iter_mut().for_each(|summary| summary.key = key);
        backup
    }

    #[test]
    fn each_cluster_counts_its_own_backups_that_are_not_held() {
        let held = |id, end| Backup { is_held: true, ..backup(id, "x", 1..=end) };
        let backups = vec![
            held("a", 1),
            backup("b", "x", 1..=2),
            backup("c", "y", 1..=3),
            backup("d", "x", 1..=4),
            backup("e", "y", 1..=5),
            held("f", 6),
        ];
        let outdated = |verified| {
            let clusters = Plan::new(backups.clone(), Some(1), verified).clusters;
            Vec::from_iter(clusters.into_iter().flat_map(|cluster| cluster.outdated))
        };
        assert_eq!(outdated(None), ["b", "c"]);
        assert_eq!(outdated(Some("e")), ["c"]);
        assert_eq!(outdated(Some("f")), ["b", "d"]);
    }

    #[test]
    fn only_a_comparison_now_or_by_a_later_verification_removes_a_backup() {
        let backups = vec![
            backup("a", "x", 2..=5),
            backup("b", "x", 2..=5),
            backup("c", "x", 3..=9),
            backup("d", "x", 1..=4),
            with_key(backup("e", "x", 1..=9), 1),
            Backup { is_verified: false, ..backup("f", "x", 1..=9) },
        ];
        let plan = Plan::new(backups, None, None);
        let keyless = |old, new| plan.judge((old, new), Comparison::NeedsKey, false);
        assert_eq!(keyless("a", "b"), Verdict::Remove);
        assert_eq!(["a", "c", "d", "e", "f"].map(|new| keyless("a", new)), [Verdict::Keep; 5]);
        assert_eq!(keyless("b", "a"), Verdict::Keep);
        let judge = |found, is_trusted| plan.judge(("a", "b"), found, is_trusted);
        assert_eq!(judge(Comparison::Contained, false), Verdict::Remove);
        assert_eq!(judge(Comparison::NotContained, false), Verdict::Keep);
        assert_eq!(judge(Comparison::Conflict, true), Verdict::Keep);
        assert_eq!(judge(Comparison::Conflict, false), Verdict::Fail);
    }

    #[test]
    fn increments_and_orphans_rest_only_on_verified_backups_that_stay() {
        let mut backups = vec![
            backup("a", "x", 1..=4),
            backup("b", "x", 3..=6),
            backup("c", "x", 1..=8),
            with_key(backup("d", "x", 1..=9), 1),
            Backup { is_verified: false, ..backup("e", "x", 1..=9) },
        ];
        let mut plan = Plan::new(backups.clone(), None, None);
        let increments = || vec![('p', 2..=3), ('q', 3..=4), ('r', 6..=7)];
        assert_eq!(plan.merged(increments(), &0), [("c", vec!['p', 'q', 'r'])]);
        plan.note_removed("c");
        assert_eq!(plan.merged(increments(), &0), [("b", vec!['q']), ("a", vec!['p'])]);
        assert_eq!(plan.witnesses(), Ok(vec!["a", "b", "d"]));
        backups[4].summary = None;
        assert_eq!(Plan::new(backups, None, None).witnesses(), Err("e"));
    }
}
