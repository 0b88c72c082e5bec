//! Decides what a verification must read.
//!
//! It may skip the objects that it shares with an earlier verified backup, its base. That holds
//! only for an object that was last written before the base was published, because an object that
//! replaces a lost one has the same name.
//!
//! For example, Monday's backup is verified, and then its second object is lost. Tuesday's backup
//! uploads that object again, and the bucket stores it wrongly. Both manifests name the same
//! objects up to Monday's end, so only the time of the write makes the verification read this one.

/// Whether a verification must read an object that it shares with its base. Both times are
/// on the bucket's clock.
#[must_use]
pub fn is_rewritten<T: Ord>(written_at: &T, base_published_at: &T) -> bool {
    written_at > base_published_at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_object_that_is_newer_than_the_base_is_read_again() {
        assert_eq!([4, 5, 6].map(|written_at| is_rewritten(&written_at, &5)), [false, false, true]);
    }
}
