//! Decides whether a new backup reads back the objects that it takes over from earlier ones.
//!
//! A backup shares most of its objects with the one before. If that one has never passed its
//! verification, it may have failed on an object that the new backup would share too.
//!
//! 1. The objects are in doubt if the newest backup of the writer's own kind is not verified.
//! 2. Scheduled backups and the archiver run concurrently. The newest backup of the other kind
//!    therefore gets [`VERIFICATION_MS`] for its verification.
//! 3. Its doubt ends once the writer has made and verified a backup after that wait, because that
//!    one has read the objects back.
//!
//! For example, a scheduled backup of 02:00 is never verified. The archiver's merge at 02:30 trusts
//! the objects, the one at 03:10 reads them back, and the one at 03:40 trusts them again.

/// The time for which another writer's backup may be waiting for its verification.
pub const VERIFICATION_MS: i64 = 3_600_000;

/// A backup that has the writer's key, or whose manifest cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backup {
    /// Whether its manifest says that an archiver wrote it.
    pub is_merged: bool,
    /// Whether its last verification has succeeded.
    pub is_verified: bool,
    /// Its time in Unix milliseconds, unless its manifest cannot be read.
    pub made_ms: Option<i64>,
}

/// Applies the rules to `backups`, which are ordered oldest first.
#[must_use]
pub fn is_in_doubt(backups: &[Backup], is_archiver: bool, now_ms: i64) -> bool {
    let own = || backups.iter().filter(|backup| backup.is_merged == is_archiver);
    let read_back_ms = own().filter(|own| own.is_verified).filter_map(|own| own.made_ms).max();
    let is_overdue = |made_ms: i64| {
        let has_waited = |until_ms: i64| until_ms.saturating_sub(made_ms) > VERIFICATION_MS;
        has_waited(now_ms) && !read_back_ms.is_some_and(has_waited)
    };
    let other = backups.iter().rfind(|backup| backup.is_merged != is_archiver);
    own().next_back().is_some_and(|own| !own.is_verified)
        || other.is_some_and(|other| !other.is_verified && other.made_ms.is_none_or(is_overdue))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unverified_backup_casts_doubt_at_once_on_its_own_kind_and_later_on_the_other() {
        const HOUR: i64 = VERIFICATION_MS;
        let merge = |is_verified, ms| Backup { is_merged: true, is_verified, made_ms: Some(ms) };
        let scheduled = |is_verified, ms| Backup { is_merged: false, ..merge(is_verified, ms) };
        let unreadable = Backup { made_ms: None, ..scheduled(false, 0) };
        for (backups, now_ms, expected) in [
            (&[][..], 0, false),
            (&[merge(true, 0), merge(false, 1)], 1, true),
            (&[merge(false, 0), merge(true, 1)], 2 * HOUR, false),
            (&[scheduled(false, 0)], HOUR, false),
            (&[scheduled(false, 0)], HOUR + 1, true),
            (&[scheduled(false, 0), scheduled(true, 1)], 2 * HOUR, false),
            (&[scheduled(false, 0), merge(true, HOUR)], 2 * HOUR, true),
            (&[scheduled(false, 0), merge(true, HOUR + 1)], 2 * HOUR, false),
            (&[unreadable], 0, true),
        ] {
            assert_eq!(is_in_doubt(backups, true, now_ms), expected, "{backups:?} at {now_ms}");
        }
        assert!(is_in_doubt(&[scheduled(false, 0)], false, 0));
    }
}
