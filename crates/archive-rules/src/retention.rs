//! Decides which backups of one cluster are outdated.
//!
//! 1. Only verified backups count towards the number that is kept.
//! 2. The newest verified backup and all newer ones stay, whatever their age.
//! 3. The verified backup with the most records stays. A newer one may be of a lagging node.
//! 4. The backup that was verified just now stays. Its clock may have been behind.
//!
//! For example, with a count of 1, Monday's backup ends at record 90, Tuesday's at 200, and
//! Wednesday's at 150. Only Monday's is outdated. That does not remove it yet: the caller first
//! checks that a backup which stays has all its records.

use alloc::vec::Vec;

/// The facts of a backup that retention needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backup<'a> {
    /// Its ID.
    pub id: &'a str,
    /// Whether its last verification has succeeded.
    pub is_verified: bool,
    /// Its last sequence.
    pub sequence: u64,
    /// Whether it is older than the age up to which backups are kept.
    pub is_too_old: bool,
}

/// What retention decides for the backups of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan<'a> {
    /// The backup that was verified just now, or else the newest verified one.
    pub anchor: &'a str,
    /// The verified backup with the most records.
    pub longest: &'a str,
    /// The backups that retention does not keep, oldest first.
    pub outdated: Vec<&'a str>,
}

/// Applies the rules to `backups`, which are ordered oldest first. Without a `count`, any number is
/// kept. Returns `None` if no backup is verified.
#[must_use]
pub fn plan<'a>(
    backups: &[Backup<'a>],
    count: Option<usize>,
    just_verified: Option<&str>,
) -> Option<Plan<'a>> {
    let verified = || backups.iter().filter(|backup| backup.is_verified);
    let newest = verified().next_back()?.id;
    let longest = verified().max_by_key(|backup| backup.sequence)?.id;
    let anchor = verified().find(|backup| Some(backup.id) == just_verified);
    let anchor = anchor.map_or(newest, |backup| backup.id);
    let (mut counted, mut outdated) = (0, Vec::new());
    for backup in backups.iter().rev().skip_while(|backup| backup.id != newest) {
        counted += usize::from(backup.is_verified);
        let is_surplus = count.is_some_and(|count| counted > count);
        let stays = [newest, anchor, longest].contains(&backup.id);
        if !stays && (is_surplus || backup.is_too_old || !backup.is_verified) {
            outdated.push(backup.id);
        }
    }
    outdated.reverse();
    Some(Plan { anchor, longest, outdated })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The backups "a" to "f". "c" and "f" are not verified, and "d" is the longest.
    fn backups(too_old: usize) -> Vec<Backup<'static>> {
        let facts = [("a", 1), ("b", 2), ("c", 9), ("d", 5), ("e", 4), ("f", 9)];
        let backup = |(index, (id, sequence))| Backup {
            id,
            is_verified: sequence != 9,
            sequence,
            is_too_old: index < too_old,
        };
        facts.into_iter().enumerate().map(backup).collect()
    }

    #[test]
    fn newest_longest_and_just_verified_backups_outlast_count_and_age() {
        for (too_old, count, just_verified, anchor, outdated) in [
            (0, None, None, "e", &["c"][..]),
            (0, Some(4), None, "e", &["c"]),
            (0, Some(3), None, "e", &["a", "c"]),
            (0, Some(0), None, "e", &["a", "b", "c"]),
            (1, None, None, "e", &["a", "c"]),
            (6, None, Some("a"), "a", &["b", "c"]),
            (6, None, Some("c"), "e", &["a", "b", "c"]),
        ] {
            let expected = Plan { anchor, longest: "d", outdated: outdated.to_vec() };
            assert_eq!(plan(&backups(too_old), count, just_verified), Some(expected));
        }
        assert_eq!(plan(&backups(6)[2..3], Some(0), None), None);
    }
}
