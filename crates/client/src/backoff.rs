//! `Retry-After`: a server that sent it gets no retry of that request before the time is over.

use hyper::{HeaderMap, header::RETRY_AFTER};
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};
use tokio::time::Instant;

/// The longest delay that a server can ask for.
const LONGEST: Duration = Duration::from_secs(3_600);

/// The delay in a `Retry-After` header, given in seconds or as an HTTP date.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok()?,
    };
    Some(delay.min(LONGEST))
}

/// For each server, the earliest time of the next attempt.
pub(crate) struct Backoff(Mutex<Vec<Instant>>);

impl Backoff {
    pub(crate) fn new(servers: usize) -> Self {
        Self(Mutex::new(vec![Instant::now(); servers]))
    }

    fn times(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the delay that a server's response asks for, if any.
    pub(crate) fn note(&self, server: usize, headers: &HeaderMap) {
        if let (Some(delay), Some(time)) = (retry_after(headers), self.times().get_mut(server)) {
            *time = Instant::now() + delay;
        }
    }

    pub(crate) fn is_waiting(&self, server: usize) -> bool {
        !self.remaining(server).is_zero()
    }

    /// The time until a server accepts another attempt.
    pub(crate) fn remaining(&self, server: usize) -> Duration {
        self.times().get(server).map_or(Duration::ZERO, |time| *time - Instant::now())
    }

    /// Whether no server accepts another attempt before the deadline.
    pub(crate) fn outlasts(&self, deadline: Instant) -> bool {
        self.times().iter().all(|time| *time > deadline)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn retry_after_takes_seconds_or_a_date_and_is_capped() {
        let parsed =
            |text: &str| retry_after(&HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]));
        assert_eq!(parsed("50"), Some(Duration::from_secs(50)));
        assert_eq!(parsed("18446744073709551615"), Some(LONGEST));
        assert_eq!(parsed("Fri, 31 Dec 9999 23:59:59 GMT"), Some(LONGEST));
        assert_eq!(parsed("Thu, 01 Jan 1970 00:00:00 GMT"), None);
        assert_eq!(parsed("soon"), None);
    }
}
