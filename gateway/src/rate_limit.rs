//! The rate limit. Its unit is the event: a batch counts as its events or payloads, and any other
//! request as one.
//!
//! Each caller has a token bucket. A request passes while the bucket has one event left, and a
//! batch leaves a debt. Most requests are refused as soon as their headers have arrived. An intake
//! request instead waits in the relay's admission queue, which asks its [`IntakeAccount`].
//!
//! A fleet that drains a backlog keeps its bucket in debt all the time. Small requests therefore
//! have reserves, from which they pass during a debt. Their events are charged to the bucket as
//! well, so they take their share from the large requests, and the total stays within the limit.

use axum::http::StatusCode;
use cretoai_http_api::ApiError;
use cretoai_serve::Caller;
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

/// The number of size classes that have a reserve. Reads use that of the smallest requests.
pub(crate) const RESERVES: usize = 2;
/// The part of a caller's rate that each reserve has. The large requests keep at least half.
const RESERVE_SHARE: f64 = 0.25;
/// Callers that are remembered. One that made no request for a second is forgotten first.
const CALLERS: usize = 10_000;
/// How long a further address has to wait while that many are remembered.
const FULL_TABLE_WAIT: Duration = Duration::from_secs(1);

/// The caller whose requests are counted together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RateKey {
    /// The holder of a token, wherever the token is used.
    Holder(Arc<str>),
    /// Everybody at an address.
    Address(Caller),
}

/// The events that a caller has left, and the time of that count. A negative number is a debt.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Balance {
    events: f64,
    reserves: [f64; RESERVES],
    /// The intake requests that may still end without reaching the queue, such as invalid ones.
    /// Nothing else would limit those.
    unqueued: f64,
    at: Instant,
}

impl Balance {
    const fn full(per_second: f64, at: Instant) -> Self {
        let reserves = [per_second * RESERVE_SHARE; RESERVES];
        Self { events: per_second, reserves, unqueued: per_second, at }
    }

    fn refilled(self, per_second: f64, now: Instant) -> Self {
        let seconds = now.saturating_duration_since(self.at).as_secs_f64();
        let refill = |left: f64, rate: f64| (left + seconds * rate).min(rate);
        Self {
            events: refill(self.events, per_second),
            reserves: self.reserves.map(|left| refill(left, per_second * RESERVE_SHARE)),
            unqueued: refill(self.unqueued, per_second),
            at: now.max(self.at),
        }
    }

    fn has_reserve(&self, class: Option<usize>) -> bool {
        class.is_some_and(|class| self.reserves[class] >= 1.0)
    }

    /// A small request uses up its reserve even without a debt. Otherwise a burst of them would get
    /// the reserve on top of a second's worth.
    fn spend(&mut self, events: usize, class: Option<usize>) {
        if let Some(class) = class.filter(|_| self.has_reserve(class)) {
            self.reserves[class] -= events as f64;
        }
        self.events -= events as f64;
    }
}

/// A bound on each caller's events per second. A second's worth may come at once.
#[derive(Debug)]
pub(crate) struct Rates {
    per_second: f64,
    callers: Mutex<HashMap<RateKey, Balance>>,
}

impl Rates {
    pub(crate) fn new(per_second: u32) -> Self {
        Self { per_second: f64::from(per_second.max(1)), callers: Mutex::default() }
    }

    /// The response to a caller that has exceeded the limit.
    pub(crate) fn exceeded(&self, retry_after: Duration) -> ApiError {
        let detail = format!(
            "this caller has exceeded its rate limit of {} events per second; any other request \
             counts as one event",
            self.per_second
        );
        ApiError::new(StatusCode::TOO_MANY_REQUESTS, "rate_limited", detail)
            .fix("send the request again after Retry-After, or ask for a higher limit")
            .retry_after_ms(u64::try_from(retry_after.as_millis()).unwrap_or(u64::MAX))
    }

    /// Applies `change` to a caller's present balance. Returns `None` if there is no room for it.
    fn update<T>(
        &self,
        who: &RateKey,
        now: Instant,
        change: impl FnOnce(&mut Balance) -> T,
    ) -> Option<T> {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        let full = Balance::full(self.per_second, now);
        if callers.len() >= CALLERS && !callers.contains_key(who) {
            callers.retain(|_, balance| balance.refilled(self.per_second, now) != full);
            // Unauthenticated clients may have any number of addresses, but tokens are few.
            if callers.len() >= CALLERS && matches!(who, RateKey::Address(_)) {
                return None;
            }
        }
        let balance = callers.entry(who.clone()).or_insert(full);
        *balance = balance.refilled(self.per_second, now);
        Some(change(balance))
    }

    /// The time in which a balance of `left` grows to one event.
    fn wait_from(&self, left: f64) -> Duration {
        Duration::from_secs_f64((1.0 - left).max(0.0) / self.per_second)
    }

    /// Counts a request that does not go to the intake. A read may use a reserve, because its
    /// caller's waiting intake requests take every event as soon as the bucket has it.
    ///
    /// # Errors
    /// The request is one too many. The next one is allowed after this time.
    pub(crate) fn take(&self, who: &RateKey, is_read: bool, now: Instant) -> Result<(), Duration> {
        let class = is_read.then_some(0);
        let take = |balance: &mut Balance| {
            if balance.events < 1.0 && !balance.has_reserve(class) {
                return Err(self.wait_from(balance.events));
            }
            balance.spend(1, class);
            Ok(())
        };
        self.update(who, now, take).unwrap_or(Err(FULL_TABLE_WAIT))
    }

    /// Changes what a caller has left, which may become negative.
    fn adjust(&self, who: &RateKey, events: f64) {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(balance) = callers.get_mut(who) {
            balance.events += events;
        }
    }
}

/// The rate limit of one intake request's caller.
#[derive(Debug)]
pub(crate) struct IntakeAccount {
    pub(crate) rates: Arc<Rates>,
    pub(crate) who: RateKey,
    /// Whether the caller was in debt when the request arrived.
    pub(crate) is_in_debt: bool,
    has_queued: AtomicBool,
}

impl IntakeAccount {
    /// Opens the account of a request whose headers have arrived. It charges nothing.
    ///
    /// # Errors
    /// Too many of the caller's requests have ended before the queue. The next one is allowed after
    /// this time.
    pub(crate) fn open(rates: Arc<Rates>, who: RateKey, now: Instant) -> Result<Self, Duration> {
        let balance = rates.update(&who, now, |balance| *balance).ok_or(FULL_TABLE_WAIT)?;
        if balance.unqueued < 1.0 {
            return Err(rates.wait_from(balance.unqueued));
        }
        Ok(Self { rates, who, is_in_debt: balance.events < 1.0, has_queued: false.into() })
    }

    /// Notes that the request has reached the admission queue, which limits it from now on.
    pub(crate) fn enter_queue(&self) {
        self.has_queued.store(true, Ordering::Relaxed);
    }

    /// Whether the limit lets the request pass now. One that is not next among its caller's
    /// requests passes only from the reserve of its size class.
    pub(crate) fn allows(&self, now: Instant, class: Option<usize>, is_next: bool) -> bool {
        let allows =
            |left: &mut Balance| (is_next && left.events >= 1.0) || left.has_reserve(class);
        self.rates.update(&self.who, now, allows) == Some(true)
    }

    /// Charges the events of the request, which has been admitted.
    pub(crate) fn charge(&self, now: Instant, events: usize, class: Option<usize>) {
        self.rates.update(&self.who, now, |balance| balance.spend(events, class));
    }

    /// The time until the caller has paid its debt, and for so many further events.
    pub(crate) fn time_for(&self, now: Instant, events: usize) -> Duration {
        let left = self.rates.update(&self.who, now, |balance| balance.events - events as f64);
        left.map_or(FULL_TABLE_WAIT, |left| self.rates.wait_from(left))
    }

    /// Ends the request. One that failed after its admission gets no refund: its events may be
    /// stored all the same, and its retry pays only for those that are missing.
    pub(crate) fn close(&self, now: Instant) {
        if !self.has_queued.load(Ordering::Relaxed) {
            self.rates.update(&self.who, now, |balance| {
                balance.spend(1, None);
                balance.unqueued -= 1.0;
            });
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
            |who: &RateKey, now| (0..20).filter(|_| rates.take(who, false, now).is_ok()).count();
        let holder = RateKey::Holder("a".into());
        assert_eq!((taken(&address(1), now), taken(&address(1), now)), (10, 0));
        assert_eq!((taken(&address(2), now), taken(&holder, now)), (10, 10));
        assert_eq!(taken(&address(1), now + Duration::from_millis(500)), 5);
        let wait = rates.take(&address(1), false, now + Duration::from_millis(500)).unwrap_err();
        assert!(wait <= Duration::from_millis(101), "{wait:?}");
        assert_eq!(taken(&address(1), now + Duration::from_secs(60)), 10);
    }

    #[test]
    fn only_so_many_callers_are_remembered() {
        let (rates, now) = (Rates::new(1), Instant::now());
        for number in 0..CALLERS as u32 {
            rates.take(&address(number), false, now).unwrap();
        }
        assert!(rates.take(&address(u32::MAX), false, now).is_err());
        assert!(rates.take(&address(u32::MAX), false, now + Duration::from_secs(2)).is_ok());
        assert_eq!(rates.callers.lock().unwrap().len(), 1);
    }

    #[test]
    fn strangers_of_many_addresses_keep_no_holder_of_a_token_out() {
        let (rates, now) = (Rates::new(1), Instant::now());
        for number in 0..CALLERS as u32 {
            rates.take(&address(number), false, now).unwrap();
        }
        let holder = RateKey::Holder("a".into());
        rates.take(&holder, false, now).unwrap();
        assert!(rates.take(&holder, false, now).is_err(), "it has its rate all the same");
    }

    #[test]
    fn reads_pass_during_a_debt_and_add_nothing_to_a_burst() {
        let (rates, now) = (Arc::new(Rates::new(100)), Instant::now());
        let taken = |who, is_read| {
            (0..200).filter(|_| rates.take(&address(who), is_read, now).is_ok()).count()
        };
        assert_eq!(taken(1, true), 100);
        IntakeAccount::open(Arc::clone(&rates), address(2), now).unwrap().charge(now, 500, None);
        assert_eq!((taken(2, false), taken(2, true)), (0, 25));
    }

    #[test]
    fn only_intake_requests_that_miss_the_queue_are_refused_at_their_headers() {
        let (rates, now) = (Arc::new(Rates::new(10)), Instant::now());
        let opened = |is_queued: bool| {
            let open = |_| IntakeAccount::open(Arc::clone(&rates), address(1), now).ok();
            let end = |account: &IntakeAccount| {
                if is_queued {
                    account.enter_queue();
                    account.charge(now, 1_000, None);
                }
                account.close(now);
            };
            (0..50).filter_map(open).inspect(end).count()
        };
        assert_eq!((opened(true), opened(false)), (50, 10));
    }

    #[test]
    fn admitted_intake_request_stays_charged_however_it_ends() {
        let (rates, now) = (Arc::new(Rates::new(10)), Instant::now());
        let account = IntakeAccount::open(rates, address(1), now).unwrap();
        account.enter_queue();
        account.charge(now, 1_000, None);
        account.close(now);
        assert!(!account.allows(now, None, true));
    }
}
