//! Wall clocks that a test sets.

use cretoai_bucket::{clock::Clock, repository::Repository};
use jiff::Timestamp;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

#[derive(Debug)]
struct Jump {
    at: Instant,
    before: Timestamp,
    after: Timestamp,
}

impl Clock for Jump {
    fn now(&self) -> Timestamp {
        if Instant::now() < self.at { self.before } else { self.after }
    }
}

/// Returns the repository with a clock that shows `before` for an hour, and then `after`.
pub fn with_jump(repository: &Repository, before: Timestamp, after: Timestamp) -> Repository {
    let at = Instant::now() + Duration::from_hours(1);
    repository.clone().with_clock(Arc::new(Jump { at, before, after }))
}
