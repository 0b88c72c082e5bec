//! The time for which an entry stays in the trash, and the only way to skip it.
//!
//! A caller chooses its delay, and may compute it wrongly. So no delay counts for less than
//! [`MIN_DELAY`], and no number, such as zero, stands for a person's order.

use std::time::Duration;

/// The least time for which an entry stays, whatever its name and the program say.
pub const MIN_DELAY: Duration = Duration::from_hours(24);

/// A person's order to empty the trash now. It skips every delay, and gives up no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmptyNow(());

impl EmptyNow {
    /// Creates the order. `scripts/check/stages` lets only the flag `--empty-trash` call this,
    /// because the order is safe only while no other program writes to the bucket.
    #[must_use]
    pub const fn from_command_line() -> Self {
        Self(())
    }
}

/// Returns the time for which an entry stays: the longest of the delay in its name, the program's
/// `own` and [`MIN_DELAY`]. An older name may state none.
#[must_use]
pub fn delay_of(entry: &str, own: Duration) -> Duration {
    let stated = entry.rsplit_once('.').and_then(|(_, suffix)| {
        suffix.split_once('-')?.1.strip_suffix('s')?.parse().ok().map(Duration::from_secs)
    });
    stated.into_iter().fold(own.max(MIN_DELAY), Duration::max)
}
