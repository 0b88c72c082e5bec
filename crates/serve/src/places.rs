//! The table of places: which connections have one, and which one gives way when the port is full.

use crate::{exchange::Exchange, limits::Limits, shedding::Quota};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::sync::{Notify, Semaphore};

/// How long a reader may make no progress, and a TLS handshake may take, before its place or memory
/// may go to another caller.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);

/// The shortest pause before a caller asks again for its turn to make a handshake.
const TURN: Duration = Duration::from_millis(5);
/// The pause between two such questions of any callers. Thousands may wait, and would take a whole
/// processor if each asked every few milliseconds.
const BETWEEN: Duration = Duration::from_micros(80);

/// The address that a connection is counted under: an IPv4 address or an IPv6 network. A request
/// carries its caller in its extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Caller(IpAddr);

impl Caller {
    /// The caller at exactly this address, for one that a gateway has masked already.
    #[must_use]
    pub fn exact(address: IpAddr) -> Self {
        Self(address.to_canonical())
    }

    fn with_prefix(address: IpAddr, ipv6_prefix: u8) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(v6) => {
                let host_bits = u128::MAX.checked_shr(ipv6_prefix.into()).unwrap_or(0);
                IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & !host_bits))
            }
            v4 => v4,
        })
    }
}

impl From<IpAddr> for Caller {
    fn from(address: IpAddr) -> Self {
        Self::with_prefix(address, Limits::IPV6_PREFIX)
    }
}

impl From<Caller> for IpAddr {
    fn from(caller: Caller) -> Self {
        caller.0
    }
}

#[derive(Debug)]
pub(crate) struct Places {
    limits: Limits,
    table: Mutex<Table>,
    pub(crate) freed: Notify,
    /// Bounds the HTTP/2 streams that have no slot and are being refused.
    pub(crate) refusals: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Table {
    next: u64,
    /// The number of all connections.
    open: usize,
    by_caller: HashMap<Caller, Own>,
    quotas: HashMap<Caller, Arc<Quota>>,
    /// The callers by rank. The last one loses a connection first.
    ranks: BTreeMap<Rank, Caller>,
    /// The callers of the connections that make a TLS handshake, and when each began.
    handshakes: HashMap<u64, (Caller, Instant)>,
    /// The time at which the last of the callers that wait for their turn asks again.
    last_question: Option<Instant>,
}

/// The connections of one caller, in the order in which they were opened.
type Own = BTreeMap<u64, Arc<Exchange>>;

/// The number of a caller's connections. Of callers with equally many, the one with the oldest of
/// all their connections comes last.
type Rank = (usize, Reverse<u64>);

fn rank(own: &Own) -> Option<Rank> {
    own.first_key_value().map(|(oldest, _)| (own.len(), Reverse(*oldest)))
}

/// The result of asking for a place.
#[derive(Debug)]
pub(crate) enum Taken {
    Seat(Seat),
    /// Its address is at its limit: of requests, or of connections on a full port.
    Share,
    /// All places are at work.
    Full,
}

/// The place of one connection; given back when dropped.
#[derive(Debug)]
pub(crate) struct Seat {
    number: u64,
    pub(crate) caller: Caller,
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) places: Arc<Places>,
    pub(crate) quota: Arc<Quota>,
}

/// A TLS handshake in progress.
#[derive(Debug)]
pub(crate) struct Handshake {
    number: u64,
    places: Arc<Places>,
}

impl Table {
    /// Changes the connections of a caller, and with them its rank.
    fn change<T>(&mut self, caller: Caller, change: impl FnOnce(&mut Own) -> T) -> T {
        let own = self.by_caller.entry(caller).or_default();
        let before = rank(own);
        let changed = change(own);
        let after = rank(own);
        if let Some(before) = before {
            self.ranks.remove(&before);
        }
        if let Some(after) = after {
            self.ranks.insert(after, caller);
        } else {
            self.by_caller.remove(&caller);
            self.quotas.remove(&caller);
        }
        changed
    }

    /// Adds a connection, and returns its number.
    fn add(&mut self, caller: Caller, exchange: Arc<Exchange>) -> u64 {
        let number = self.next;
        self.next += 1;
        self.open += 1;
        self.change(caller, |own| own.insert(number, exchange));
        number
    }

    fn remove(&mut self, caller: Caller, number: u64) -> Option<Arc<Exchange>> {
        let removed = self.change(caller, |own| own.remove(&number));
        self.open -= usize::from(removed.is_some());
        removed.inspect(|exchange| *exchange.permit() = None)
    }

    /// The oldest connection for which `gives_way` holds: one of `only` this caller, or else of the
    /// caller with the most connections that has such a one. In a flood each newcomer asks for it,
    /// so the search ends with the first.
    fn victim(
        &self,
        only: Option<Caller>,
        gives_way: impl Fn(&Exchange) -> bool,
    ) -> Option<(Caller, u64)> {
        let oldest = |caller: Caller| {
            let mut own = self.by_caller.get(&caller)?.iter();
            own.find(|(_, exchange)| gives_way(exchange)).map(|(number, _)| (caller, *number))
        };
        match only {
            Some(caller) => oldest(caller),
            None => self.ranks.values().rev().find_map(|caller| oldest(*caller)),
        }
    }

    /// Closes that connection. Its place is free at once. Its socket closes when its task is
    /// polled.
    fn evict(&mut self, only: Option<Caller>, gives_way: impl Fn(&Exchange) -> bool) -> bool {
        let victim = self.victim(only, gives_way);
        let exchange = victim.and_then(|(caller, number)| self.remove(caller, number));
        if let Some(exchange) = &exchange {
            exchange.evicted.notify_one();
        }
        exchange.is_some()
    }

    /// Closes a connection without an admitted request, of a caller that has more than `share`.
    fn reclaim(&mut self, share: usize) -> bool {
        let largest = self.ranks.last_key_value().filter(|((held, _), _)| *held > share);
        let largest = largest.map(|(_, caller)| *caller);
        largest.is_some() && self.evict(largest, |exchange| exchange.permit().is_none())
    }

    /// The TLS handshakes that a caller makes now.
    fn handshakes_of(&self, caller: Caller) -> usize {
        self.handshakes.values().filter(|(of, _)| *of == caller).count()
    }

    /// Ends a slow handshake of the caller that makes most, if one that makes `own` then makes no
    /// more than it. On a busy machine all are slow, and callers that make one each would otherwise
    /// end each other's.
    fn end_handshake(&mut self, own: usize) -> bool {
        let slow = self.handshakes.iter().filter(|(_, (_, since))| since.elapsed() >= PATIENCE);
        let counted = slow.map(|(number, (caller, _))| (self.handshakes_of(*caller), *number));
        let Some((_, number)) = counted.max().filter(|(most, _)| *most > own + 1) else {
            return false;
        };
        if let Some((caller, _)) = self.handshakes.remove(&number)
            && let Some(exchange) = self.remove(caller, number)
        {
            exchange.evicted.notify_one();
        }
        true
    }

    /// The pause of a caller that asked at `now` and got no turn. The callers ask one after the
    /// other, so each of a few asks often, however long it has waited.
    fn pause(&mut self, now: Instant) -> Duration {
        let last = self.last_question.filter(|last| *last > now).unwrap_or(now);
        let next = last + BETWEEN;
        self.last_question = Some(next);
        TURN.max(next - now)
    }
}

impl Places {
    pub(crate) fn new(limits: Limits) -> Arc<Self> {
        let refusals = Arc::new(Semaphore::new(limits.places.min(Semaphore::MAX_PERMITS)));
        Arc::new(Self { limits, table: Mutex::default(), freed: Notify::new(), refusals })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn take(self: &Arc<Self>, address: IpAddr) -> Taken {
        let caller = Caller::with_prefix(address, self.limits.ipv6_prefix);
        self.take_for(caller, Arc::new(Exchange::new()))
    }

    pub(crate) fn take_for(self: &Arc<Self>, caller: Caller, exchange: Arc<Exchange>) -> Taken {
        let mut table = self.table();
        let held = table.by_caller.get(&caller).map_or(0, BTreeMap::len);
        let Limits { places, share, grace, .. } = self.limits;
        let gives_way = |exchange: &Exchange| exchange.gives_way(grace, PATIENCE);
        if table.open >= places {
            if held >= share && !table.evict(Some(caller), gives_way) {
                return if share < places { Taken::Share } else { Taken::Full };
            }
            if held < share && !table.reclaim(share) && !table.evict(None, gives_way) {
                return Taken::Full;
            }
        }
        let number = table.add(caller, Arc::clone(&exchange));
        let quota = Arc::clone(table.quotas.entry(caller).or_insert_with(|| Quota::new(share)));
        Taken::Seat(Seat { number, caller, exchange, places: Arc::clone(self), quota })
    }

    /// Gives a connection a permit for its request, unless the caller's quota is used up. A slow or
    /// abandoned request of that caller is evicted for it.
    pub(crate) fn admit(&self, caller: Caller, quota: &Quota, exchange: &Exchange) -> bool {
        if exchange.permit().is_some() {
            return true;
        }
        let grace = self.limits.grace;
        let is_stale = |other: &Exchange| {
            other.gives_way(grace, PATIENCE)
                && other.admitted_for().is_some_and(|it| it >= PATIENCE)
        };
        let permit = quota.acquire(grace, || self.table().evict(Some(caller), is_stale));
        let Some(permit) = permit else { return false };
        *exchange.permit() = Some((permit, Instant::now()));
        true
    }

    #[cfg(test)]
    fn open(&self) -> usize {
        self.table().open
    }
}

impl Seat {
    /// See [`Places::admit`].
    pub(crate) fn admit(&self) -> bool {
        self.places.admit(self.caller, &self.quota, &self.exchange)
    }

    /// Begins a TLS handshake, if the limits of all handshakes and of this caller's share allow it.
    /// A slow one of another caller gives way. Otherwise returns the pause before the next try.
    pub(crate) fn handshake(&self) -> Result<Handshake, Duration> {
        let limits = self.places.limits;
        let mut table = self.places.table();
        let own = table.handshakes_of(self.caller);
        let share_is_used = own >= limits.handshakes.div_ceil(4);
        if share_is_used
            || (table.handshakes.len() >= limits.handshakes && !table.end_handshake(own))
        {
            return Err(table.pause(Instant::now()));
        }
        table.handshakes.insert(self.number, (self.caller, Instant::now()));
        Ok(Handshake { number: self.number, places: Arc::clone(&self.places) })
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.places.table().handshakes.remove(&self.number);
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        // An evicted connection is not in the table any more.
        let left = self.places.table().remove(self.caller, self.number).is_some();
        tracing::trace!(left, "a connection ended");
        self.places.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic)]
    use super::*;
    use std::{cell::Cell, task::Waker};

    /// No time of grace.
    fn limits(places: usize) -> Limits {
        Limits { grace: Duration::ZERO, ..Limits::new(places) }
    }

    fn address(last: u8) -> IpAddr {
        IpAddr::from([127, 0, 0, last])
    }

    fn seat(places: &Arc<Places>, last: u8) -> Seat {
        match places.take(address(last)) {
            Taken::Seat(seat) => seat,
            refused => panic!("{refused:?}"),
        }
    }

    fn at_work(seat: &Seat) {
        seat.exchange.begin();
        seat.exchange.arrived();
    }

    async fn evicted(seat: &Seat) -> bool {
        tokio::time::timeout(Duration::from_millis(1), seat.exchange.evicted.notified())
            .await
            .is_ok()
    }

    #[tokio::test]
    async fn the_oldest_without_a_request_gives_way_and_none_at_work_does() {
        let places = Places::new(Limits { share: 4, ..limits(4) });
        let seats: Vec<Seat> = (0..4).map(|_| seat(&places, 1)).collect();
        at_work(&seats[0]);
        let newcomer = seat(&places, 2);
        assert!(evicted(&seats[1]).await && !evicted(&seats[2]).await);
        assert_eq!(places.open(), 4);
        for seat in seats[2..].iter().chain([&newcomer]) {
            at_work(seat);
        }
        assert!(matches!(places.take(address(3)), Taken::Full));
        // This caller may have gone.
        assert!(seats[3].exchange.half_close(Waker::noop()));
        drop(seat(&places, 3));
        assert!(evicted(&seats[3]).await);
        drop(seats);
        assert_eq!(places.open(), 1);
        drop(newcomer);
        let table = places.table();
        assert_eq!((table.open, table.by_caller.len(), table.ranks.len()), (0, 0, 0));
    }

    #[tokio::test]
    async fn a_new_connection_has_a_moment_to_send_its_request() {
        let hour = Duration::from_secs(3_600);
        let places = Places::new(Limits { share: 1, grace: hour, ..limits(1) });
        let new = seat(&places, 1);
        assert!(matches!(places.take(address(2)), Taken::Full));
        assert!(!evicted(&new).await);
    }

    #[tokio::test]
    async fn an_address_over_its_share_loses_its_own_places_only() {
        let places = Places::new(Limits { share: 2, ..limits(3) });
        let honest = seat(&places, 1);
        let flood: Vec<Seat> = (0..2).map(|_| seat(&places, 2)).collect();
        let third = seat(&places, 2);
        assert!(evicted(&flood[0]).await && !evicted(&honest).await);
        at_work(&third);
        at_work(&flood[1]);
        assert!(matches!(places.take(address(2)), Taken::Share));
        drop(seat(&places, 3));
    }

    #[tokio::test]
    async fn connections_beyond_the_share_are_reclaimed_without_grace() {
        let places = Places::new(Limits { grace: Duration::from_secs(3_600), ..limits(4) });
        let flood: Vec<Seat> = (0..4).map(|_| seat(&places, 1)).collect();
        flood.iter().for_each(at_work);
        assert_eq!(flood.iter().map(Seat::admit).collect::<Vec<_>>(), [true, false, false, false]);
        let others = [2, 3, 4].map(|last| seat(&places, last));
        assert!(others.iter().all(Seat::admit) && !evicted(&flood[0]).await);
        assert!(matches!(places.take(address(5)), Taken::Full));
        drop((flood, others));
        assert!(places.table().quotas.is_empty());
    }

    #[tokio::test]
    async fn permit_is_freed_by_the_response_or_by_evicting_a_stale_request() {
        let places = Places::new(limits(4));
        let [idle, slow, second, third] = [1; 4].map(|last| seat(&places, last));
        slow.exchange.begin();
        at_work(&second);
        at_work(&third);
        let set_admitted = |at: Instant| slow.exchange.permit().iter_mut().for_each(|it| it.1 = at);
        assert!(slow.admit());
        set_admitted(Instant::now() + 60 * PATIENCE);
        assert!(!second.admit(), "a new upload was evicted");
        set_admitted(Instant::now() - PATIENCE);
        assert!(second.admit() && !third.admit());
        assert!(evicted(&slow).await && !evicted(&idle).await);
        second.exchange.end();
        assert!(third.admit() && !evicted(&second).await);
    }

    #[tokio::test]
    async fn a_full_port_takes_from_the_address_that_has_most() {
        let places = Places::new(Limits { share: 3, ..limits(4) });
        let honest = seat(&places, 1);
        let flood: Vec<Seat> = (0..3).map(|_| seat(&places, 2)).collect();
        drop(seat(&places, 3));
        assert!(evicted(&flood[0]).await && !evicted(&honest).await);
    }

    #[tokio::test]
    async fn among_addresses_with_equally_many_the_oldest_connection_gives_way() {
        let places = Places::new(limits(3));
        let seats = [2, 3, 1].map(|last| seat(&places, last));
        let mut newcomers = Vec::new();
        for (oldest, last) in seats.iter().zip(4..) {
            newcomers.push(seat(&places, last));
            assert!(evicted(oldest).await);
        }
    }

    #[test]
    fn a_newcomer_finds_its_place_in_a_flood_at_the_first_look() {
        let places = Places::new(limits(4_096));
        let flood: Vec<Seat> = (0..4_096).map(|nth| seat(&places, (nth % 8) as u8)).collect();
        let looks = Cell::new(0);
        let victim = places.table().victim(None, |exchange| {
            looks.set(looks.get() + 1);
            exchange.gives_way(Duration::ZERO, PATIENCE)
        });
        assert_eq!(victim, Some((flood[0].caller, flood[0].number)));
        assert_eq!(looks.get(), 1);
    }

    #[test]
    fn an_address_has_a_quarter_of_the_handshakes() {
        let places = Places::new(Limits { handshakes: 8, ..limits(64) });
        let flood: Vec<Seat> = (0..3).map(|_| seat(&places, 2)).collect();
        let held: Vec<_> = flood.iter().map(Seat::handshake).collect();
        assert_eq!(held.iter().filter(|held| held.is_ok()).count(), 2);
        assert!(seat(&places, 1).handshake().is_ok());
        drop(held);
        assert!(flood[2].handshake().is_ok());
    }

    #[test]
    fn slow_handshakes_of_four_addresses_leave_one_for_another() {
        let places = Places::new(Limits { handshakes: 8, ..limits(64) });
        let flood: Vec<Seat> = (0..8).map(|nth| seat(&places, 2 + nth / 2)).collect();
        let held: Vec<_> = flood.iter().filter_map(|seat| seat.handshake().ok()).collect();
        let honest = seat(&places, 1);
        assert!(held.len() == 8 && honest.handshake().is_err(), "they may still end in time");
        std::thread::sleep(PATIENCE);
        let turn = honest.handshake();
        assert!(turn.is_ok());
        assert_eq!(places.open(), 8, "one of the others lost its connection");
        assert!(seat(&places, 1).handshake().is_err(), "no other address makes two more");
        drop(held);
        assert_eq!(places.table().handshakes.len(), 1);
    }

    #[test]
    fn callers_that_wait_for_a_handshake_ask_more_rarely_only_if_they_are_many() {
        let (mut table, began) = (Table::default(), Instant::now());
        let longest = (0..4_000).map(|_| table.pause(began)).max();
        assert_eq!(longest, Some(BETWEEN * 4_000), "no two ask at the same time");
        // All others have got their turn or gone, and this one has waited for long.
        assert_eq!(table.pause(began + PATIENCE), TURN);
    }

    #[test]
    fn longer_ipv6_prefix_gives_hosts_their_own_share() {
        for (ipv6_prefix, seats) in [(64, 1), (80, 2), (128, 3)] {
            let grace = Duration::from_secs(3_600);
            let places = Places::new(Limits { share: 1, ipv6_prefix, grace, ..Limits::new(8) });
            let taken = [[0, 1], [0, 2], [1, 1]].map(|[host, pod]| {
                places.take(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, host, 0, 0, pod).into())
            });
            let admitted = taken.iter().filter(|one| matches!(one, Taken::Seat(it) if it.admit()));
            assert_eq!(admitted.count(), seats);
        }
    }

    #[test]
    fn one_ipv6_network_is_one_caller() {
        let of = |text: &str| Caller::from(text.parse::<IpAddr>().unwrap_or(address(1)));
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
    }
}
