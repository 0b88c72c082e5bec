//! The rate limit. Its unit is the event: a batch counts as its events or payloads, and any other
//! request as one.

use cretoai_serve::Caller;
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

/// Callers that are remembered. One that made no request for a second is forgotten first.
const CALLERS: usize = 10_000;

/// The caller whose requests are counted together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RateKey {
    /// The holder of a token, wherever the token is used.
    Holder(Arc<str>),
    /// Everybody at an address.
    Address(Caller),
}

/// The requests that a caller has left, and the time of that count.
#[derive(Debug)]
struct Left {
    requests: f64,
    at: Instant,
}

/// A bound on each caller's events per second. A second's worth may come at once.
#[derive(Debug)]
pub(crate) struct Rates {
    per_second: f64,
    callers: Mutex<HashMap<RateKey, Left>>,
}

impl Rates {
    pub(crate) fn new(per_second: u32) -> Self {
        Self { per_second: f64::from(per_second.max(1)), callers: Mutex::default() }
    }

    pub(crate) const fn per_second(&self) -> f64 {
        self.per_second
    }

    /// Counts a request.
    ///
    /// # Errors
    /// The request is one too many. The next one is allowed after this time.
    pub(crate) fn take(&self, who: RateKey, now: Instant) -> Result<(), Duration> {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        let full = |left: &Left| {
            let since = now.saturating_duration_since(left.at).as_secs_f64();
            (left.requests + since * self.per_second).min(self.per_second)
        };
        if callers.len() >= CALLERS && !callers.contains_key(&who) {
            callers.retain(|_, left| full(left) < self.per_second);
            // Strangers may have any number of addresses. Of holders there are few.
            if callers.len() >= CALLERS && matches!(who, RateKey::Address(_)) {
                return Err(Duration::from_secs(1));
            }
        }
        let left = callers.entry(who).or_insert(Left { requests: self.per_second, at: now });
        let requests = full(left);
        *left = Left { requests, at: now };
        if requests < 1.0 {
            return Err(Duration::from_secs_f64((1.0 - requests) / self.per_second));
        }
        left.requests = requests - 1.0;
        Ok(())
    }

    /// Changes what a caller has left, which may become negative.
    fn adjust(&self, who: &RateKey, events: f64) {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(left) = callers.get_mut(who) {
            left.requests += events;
        }
    }
}

/// The events of an admitted request beyond its first.
///
/// They are charged before they are stored, so that a caller who disconnects has paid for them.
#[derive(Debug)]
pub(crate) struct BatchCharge {
    rates: Arc<Rates>,
    who: RateKey,
    events: AtomicUsize,
}

impl BatchCharge {
    pub(crate) const fn new(rates: Arc<Rates>, who: RateKey) -> Self {
        Self { rates, who, events: AtomicUsize::new(0) }
    }

    /// Charges events. The caller has to wait until it would have been allowed all of them.
    pub(crate) fn add(&self, events: usize) {
        self.events.fetch_add(events, Ordering::Relaxed);
        self.rates.adjust(&self.who, -(events as f64));
    }

    /// Takes the charge back after a refusal, because the caller will send the events again.
    pub(crate) fn refund(&self) {
        self.rates.adjust(&self.who, self.events.swap(0, Ordering::Relaxed) as f64);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::net::{IpAddr, Ipv4Addr};

    fn address(number: u32) -> RateKey {
        RateKey::Address(Caller::from(IpAddr::V4(Ipv4Addr::from(number))))
    }

    #[test]
    fn a_caller_has_its_rate_and_costs_no_other_anything() {
        let (rates, now) = (Rates::new(10), Instant::now());
        let taken =
            |who: &RateKey, now| (0..20).filter(|_| rates.take(who.clone(), now).is_ok()).count();
        let holder = RateKey::Holder("a".into());
        assert_eq!((taken(&address(1), now), taken(&address(1), now)), (10, 0));
        assert_eq!((taken(&address(2), now), taken(&holder, now)), (10, 10));
        assert_eq!(taken(&address(1), now + Duration::from_millis(500)), 5);
        let wait = rates.take(address(1), now + Duration::from_millis(500)).unwrap_err();
        assert!(wait <= Duration::from_millis(101), "{wait:?}");
        assert_eq!(taken(&address(1), now + Duration::from_secs(60)), 10);
    }

    #[test]
    fn only_so_many_callers_are_remembered() {
        let (rates, now) = (Rates::new(1), Instant::now());
        for number in 0..CALLERS as u32 {
            rates.take(address(number), now).unwrap();
        }
        assert!(rates.take(address(u32::MAX), now).is_err());
        assert!(rates.take(address(u32::MAX), now + Duration::from_secs(2)).is_ok());
        assert_eq!(rates.callers.lock().unwrap().len(), 1);
    }

    #[test]
    fn strangers_of_many_addresses_keep_no_holder_of_a_token_out() {
        let (rates, now) = (Rates::new(1), Instant::now());
        for number in 0..CALLERS as u32 {
            rates.take(address(number), now).unwrap();
        }
        let holder = RateKey::Holder("a".into());
        rates.take(holder.clone(), now).unwrap();
        assert!(rates.take(holder, now).is_err(), "it has its rate all the same");
    }
}
