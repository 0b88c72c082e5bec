//! The one owner of all member addresses that the configuration does not name.
//!
//! An address is a hint from any source. The handshake proves the identity of the node behind it.
//! While members are missing, these are tried: the last working address of a missing member, the
//! addresses that the member signed itself ([`SignedAddressRecord`]), what mDNS, the DHT or this
//! node's own file answers, and the member's relay once its own addresses were tried in vain. Those
//! are tried on while the member is reached only over the relay. A wrong hint costs a few unanswered
//! handshakes and is then forgotten. There are never more than [`MAX_FOUND`] hints from one source.
//!
//! The four kinds take turns in coming first, and so do the members. So neither a flood of hints nor
//! a member that signs new addresses all the time keeps the addresses of another member from being
//! tried.

use crate::{metrics::Metrics, transport::lock};
use cretoai_control::keys::SecretKey;
use cretoai_http_api::unix_ms;
use cretoai_types::{
    ADDRESS_RECORD_MS, AddressRecord, Hash, PublicKey, SignedAddressRecord, Verifier,
    can_be_dialled, canonical_address,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, OnceLock},
    time::{Duration, Instant},
};
use tokio::sync::{Notify, watch};

/// The most addresses of one source without a proven key.
const MAX_FOUND: usize = 32;
/// The number of failed tries after which an address is forgotten, unless a record names it.
const MAX_FAILURES: u32 = 2;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// The pause before the next try of an address that leads to this node itself, or to a connected
/// member.
const SUPERFLUOUS_PAUSE: Duration = Duration::from_secs(30);

/// The number of kinds of addresses that take turns.
const KINDS: usize = 4;

/// How long a record of this node counts. A member whose clock is behind sees it count for longer,
/// and takes no record that counts for more than [`ADDRESS_RECORD_MS`].
const OWN_RECORD_MS: u64 = ADDRESS_RECORD_MS * 2 / 3;

/// The source of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::transport) enum Source {
    Mdns,
    Dht,
    /// The file of this node.
    Memory,
    /// Records that members signed and passed on. Only those are counted that no honest member
    /// passes on while all clocks are right.
    Member,
}

impl Source {
    const fn label(self) -> &'static str {
        match self {
            Self::Mdns => "mdns",
            Self::Dht => "dht",
            Self::Memory => "memory",
            Self::Member => "member",
        }
    }
}

/// The result of a try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum Tried {
    /// No node answered, or none that could prove a member's key.
    InVain,
    /// The address leads to this node itself, or to a member that is connected already.
    Superfluous,
    /// A member was there, and is gone now.
    Served,
}

/// A record that no honest member passes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) struct Forged;

struct Pause {
    failures: u32,
    until: Instant,
    busy: bool,
}

#[derive(Default)]
struct Pages {
    /// The records by the fingerprint of the member's key, this node's own record among them.
    records: BTreeMap<Hash, Arc<SignedAddressRecord>>,
    /// The fingerprint of this node's key, once it has announced addresses.
    own: Option<Hash>,
    /// The last working address of each member.
    reached: BTreeMap<Hash, SocketAddr>,
    found: Vec<(Source, SocketAddr)>,
    pauses: BTreeMap<SocketAddr, Pause>,
    /// The number of addresses that were given out to be tried.
    turns: usize,
}

impl Pages {
    /// Whether there is a record of the same member that is as new as this one.
    fn have(&self, record: &AddressRecord) -> bool {
        let known = self.records.get(&record.member);
        known.is_some_and(|known| known.record.number >= record.number)
    }
}

/// The book of addresses.
pub(in crate::transport) struct AddressBook {
    pages: Mutex<Pages>,
    /// Empty as long as this node neither looks for members nor announces addresses.
    chain_id: OnceLock<Hash>,
    changed: watch::Sender<()>,
    /// Notified when this node has to sign its addresses again.
    pub(in crate::transport) outdated: Notify,
    metrics: Arc<Metrics>,
}

impl AddressBook {
    pub(in crate::transport) fn new(metrics: Arc<Metrics>) -> Self {
        let (pages, chain_id) = (Mutex::default(), OnceLock::new());
        let (changed, outdated) = (watch::Sender::new(()), Notify::new());
        Self { pages, chain_id, changed, outdated, metrics }
    }

    /// Starts to use the book.
    pub(in crate::transport) fn open(&self, chain_id: Hash) {
        self.chain_id.get_or_init(|| chain_id);
    }

    pub(in crate::transport) fn is_open(&self) -> bool {
        self.chain_id.get().is_some()
    }

    /// A receiver of every change from now on.
    pub(in crate::transport) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Signs this node's addresses, for a limited time.
    pub(in crate::transport) fn announce(
        &self,
        key: &SecretKey,
        addresses: &[SocketAddr],
        relayed: &[SocketAddr],
    ) {
        let Some(chain_id) = self.chain_id.get() else { return };
        let (member, now_ms) = (key.public_key().fingerprint(), unix_ms());
        let before = lock(&self.pages).records.get(&member).map_or(0, |own| own.record.number);
        let record = AddressRecord {
            member,
            // The number is higher than that of an earlier process of this node, and than the last
            // one although the clock was set back.
            number: now_ms.max(before.saturating_add(1)),
            expires_ms: now_ms + OWN_RECORD_MS,
            addresses: AddressRecord::list(addresses, relayed),
        };
        if !record.can_be_dialled() {
            return tracing::warn!(
                addresses = ?record.addresses,
                "this node has no address to announce"
            );
        }
        let signature = key.sign(&record.signing_message(*chain_id));
        let signed = Arc::new(SignedAddressRecord { record, signature });
        let mut pages = lock(&self.pages);
        pages.own = Some(member);
        pages.records.insert(member, signed);
        drop(pages);
        self.changed.send_replace(());
    }

    /// Takes in a record that another member passed on, and returns whether it was new. `key` finds
    /// the key of another member by its fingerprint.
    pub(in crate::transport) fn hear(
        &self,
        signed: SignedAddressRecord,
        key: impl Fn(&Hash) -> Option<PublicKey>,
        verifier: &dyn Verifier,
    ) -> Result<bool, Forged> {
        let Some(chain_id) = self.chain_id.get() else { return Ok(false) };
        let record = &signed.record;
        if lock(&self.pages).have(record) {
            return Ok(false);
        }
        if !record.counts_at(unix_ms()) {
            self.count(Source::Member, "untimely");
            return Ok(false);
        }
        let Some(key) = key(&record.member) else { return Ok(false) };
        if !record.can_be_dialled() || !signed.is_signed(*chain_id, &key, verifier) {
            self.count(Source::Member, "forged");
            return Err(Forged);
        }
        let mut pages = lock(&self.pages);
        // Another member may have brought a newer one meanwhile.
        if pages.have(record) {
            return Ok(false);
        }
        pages.records.insert(record.member, Arc::new(signed));
        drop(pages);
        self.changed.send_replace(());
        Ok(true)
    }

    /// The valid records that are newer than those in `told`, which is brought up to date.
    pub(in crate::transport) fn news(
        &self,
        told: &mut BTreeMap<Hash, u64>,
    ) -> Vec<Arc<SignedAddressRecord>> {
        let now_ms = unix_ms();
        let mut pages = lock(&self.pages);
        pages.records.retain(|_, signed| signed.record.counts_at(now_ms));
        if pages.own.is_some_and(|own| !pages.records.contains_key(&own)) {
            // This machine slept, or its clock was set.
            self.outdated.notify_one();
        }
        let newer = |signed: &&Arc<SignedAddressRecord>| {
            let number = signed.record.number;
            told.insert(signed.record.member, number).is_none_or(|told| told < number)
        };
        pages.records.values().filter(newer).cloned().collect()
    }

    /// Notes an address at which a member of this chain is said to be.
    pub(in crate::transport) fn found(&self, source: Source, address: SocketAddr) {
        let mut pages = lock(&self.pages);
        let known = pages.found.iter().any(|(_, found)| *found == address)
            || pages.reached.values().any(|reached| *reached == address)
            || pages.pauses.get(&address).is_some_and(|pause| pause.until > Instant::now());
        if known || !can_be_dialled(&address) {
            return;
        }
        let room = pages.found.iter().filter(|(from, _)| *from == source).count() < MAX_FOUND;
        if room {
            pages.found.push((source, address));
        }
        drop(pages);
        self.count(source, if room { "taken" } else { "no_room" });
        self.changed.send_replace(());
    }

    /// A member is connected here.
    pub(in crate::transport) fn reached(&self, member: Hash, address: SocketAddr) {
        if self.is_open() {
            lock(&self.pages).reached.insert(member, canonical_address(&address));
        }
    }

    /// Brings the addresses up to date at which members were reached. One that its member signed
    /// stays in spite of another one, which only a NAT may have for the member, and for a while.
    pub(in crate::transport) fn recall(&self, known: &mut BTreeMap<Hash, SocketAddr>) {
        let pages = lock(&self.pages);
        for (member, address) in &pages.reached {
            let kept = known.entry(*member).or_insert(*address);
            let Some(signed) = pages.records.get(member) else { continue };
            let is_signed = |one: &SocketAddr| signed.record.own().any(|own| own == *one);
            if is_signed(address) || !is_signed(kept) {
                *kept = *address;
            }
        }
    }

    /// Whether a member says that a relay passes on what is sent to this address of its.
    pub(in crate::transport) fn is_relayed(&self, member: &Hash, address: SocketAddr) -> bool {
        let address = canonical_address(&address);
        let pages = lock(&self.pages);
        let signed = pages.records.get(member);
        signed.is_some_and(|signed| signed.record.relayed().any(|relayed| relayed == address))
    }

    /// The addresses from which members may send.
    pub(in crate::transport) fn hosts(&self) -> BTreeSet<IpAddr> {
        let pages = lock(&self.pages);
        let addresses = pages.records.values().flat_map(|signed| signed.record.own());
        addresses.map(|address| address.ip()).collect()
    }

    /// Forgets former members. This node's own record stays: it may become a member soon, and the
    /// others need its addresses then. It has to be signed again, because whoever hears a new one
    /// tells this node all others again. This node took none of members that it did not know.
    pub(in crate::transport) fn keep(&self, members: BTreeSet<Hash>) {
        let mut pages = lock(&self.pages);
        let own = pages.own;
        pages.records.retain(|member, _| members.contains(member) || own == Some(*member));
        pages.reached.retain(|member, _| members.contains(member));
        self.outdated.notify_one();
    }

    /// The next address to try for one of the missing members, or for one that is reached only over
    /// a relay. The caller reports the result to [`ended`](Self::ended).
    pub(in crate::transport) fn next(
        &self,
        missing: &[Hash],
        behind_relay: &[Hash],
        now: Instant,
    ) -> Option<SocketAddr> {
        if missing.is_empty() && behind_relay.is_empty() {
            return None;
        }
        let mut pages = lock(&self.pages);
        let Pages { records, reached, found, pauses, turns, .. } = &mut *pages;
        let record = |member: &&Hash| records.get(*member).map(|signed| &signed.record);
        let mut wanted: Vec<&Hash> = missing.iter().chain(behind_relay).collect();
        // The other members are connected. What leads to them leads to no missing one, whatever its
        // record says.
        let others = reached.iter().filter(|(member, _)| !wanted.contains(member));
        let taken: BTreeSet<SocketAddr> = others.map(|(_, address)| *address).collect();
        let untaken = |address: &SocketAddr| !taken.contains(address);
        let was_tried = |address: SocketAddr| {
            let pause = pauses.get(&address);
            !untaken(&address) || pause.is_some_and(|pause| !pause.busy || pause.failures > 0)
        };
        // A member stays first until each kind of addresses was first.
        let first = *turns / KINDS % wanted.len();
        wanted.rotate_left(first);
        let last = wanted.iter().filter_map(|member| reached.get(*member).copied()).filter(untaken);
        let signed = wanted.iter().filter_map(record).flat_map(AddressRecord::own).filter(untaken);
        let relays = wanted
            .iter()
            .filter(|member| missing.contains(member))
            .filter_map(record)
            .filter(|record| record.own().all(was_tried))
            .flat_map(AddressRecord::relayed);
        let found = found.iter().map(|(_, address)| *address);
        let mut kinds: [Vec<SocketAddr>; KINDS] =
            [last.collect(), signed.collect(), found.collect(), relays.collect()];
        kinds.rotate_left(*turns % KINDS);
        let addresses = kinds.concat();
        // Pauses of addresses that are no longer tried are forgotten, so that their number stays
        // bounded.
        pauses.retain(|address, pause| {
            pause.busy || pause.until > now || addresses.contains(address)
        });
        let free = |address: &SocketAddr| {
            pauses.get(address).is_none_or(|pause| !pause.busy && pause.until <= now)
        };
        let next = addresses.into_iter().find(free)?;
        let pause = pauses.entry(next).or_insert(Pause { failures: 0, until: now, busy: true });
        pause.busy = true;
        *turns += 1;
        Some(next)
    }

    /// Notes the result of a try of an address from [`next`](Self::next).
    pub(in crate::transport) fn ended(&self, address: SocketAddr, how: Tried, now: Instant) {
        let mut pages = lock(&self.pages);
        let Pages { reached, found, pauses, .. } = &mut *pages;
        let before = pauses.get(&address).map_or(0, |pause| pause.failures);
        let failures = if how == Tried::InVain { before + 1 } else { 0 };
        let is_done = how != Tried::InVain || failures >= MAX_FAILURES;
        let at = found.iter().position(|(_, found)| *found == address).filter(|_| is_done);
        let source = at.map(|at| found.swap_remove(at).0);
        let length = match how {
            Tried::InVain => FIRST_PAUSE.saturating_mul(1 << failures.min(8)).min(LONGEST_PAUSE),
            // The address is needed as soon as that member is gone.
            Tried::Superfluous if reached.values().any(|reached| *reached == address) => {
                FIRST_PAUSE
            }
            Tried::Superfluous => SUPERFLUOUS_PAUSE,
            // A peer that accepts and closes again and again does not keep this node busy.
            Tried::Served => FIRST_PAUSE,
        };
        if failures >= MAX_FAILURES {
            reached.retain(|_, reached| *reached != address);
        }
        pauses.insert(address, Pause { failures, until: now + length, busy: false });
        drop(pages);
        if let Some(source) = source {
            self.count(source, if how == Tried::InVain { "in_vain" } else { "member" });
        }
        self.changed.send_replace(());
    }

    /// Counts what became of an address, or of a whole search.
    pub(in crate::transport) fn count(&self, source: Source, result: &'static str) {
        self.metrics.found_addresses.with_label_values(&[source.label(), result]).inc();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_control::keys::MlDsa87;
    use futures::FutureExt;

    const CHAIN: Hash = Hash([7; 32]);

    fn key(n: u8) -> SecretKey {
        SecretKey::from_seed(&[n; 32]).unwrap()
    }

    fn fingerprint(n: u8) -> Hash {
        key(n).public_key().fingerprint()
    }

    fn at(n: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, n], 9001))
    }

    fn book() -> AddressBook {
        let book = AddressBook::new(Arc::new(Metrics::new().unwrap()));
        book.open(CHAIN);
        book
    }

    fn record(n: u8, number: u64, addresses: &[SocketAddr]) -> SignedAddressRecord {
        let record = AddressRecord {
            member: fingerprint(n),
            number,
            expires_ms: unix_ms() + 60_000,
            addresses: addresses.to_vec(),
        };
        SignedAddressRecord { signature: key(n).sign(&record.signing_message(CHAIN)), record }
    }

    /// Members 1 and 2 are known.
    fn hear(book: &AddressBook, signed: SignedAddressRecord) -> Result<bool, Forged> {
        let known = |member: &Hash| {
            [1, 2]
                .map(key)
                .iter()
                .map(SecretKey::public_key)
                .find_map(|key| (key.fingerprint() == *member).then(|| key.clone()))
        };
        book.hear(signed, known, &MlDsa87)
    }

    #[test]
    fn addresses_are_tried_in_the_order_of_what_is_known_of_them() {
        let (book, now) = (book(), Instant::now());
        let missing = [fingerprint(1)];
        book.found(Source::Mdns, at(3));
        assert_eq!(hear(&book, record(1, 1, &[at(2)])), Ok(true));
        book.reached(fingerprint(1), at(1));
        assert_eq!(book.next(&[], &[], now), None, "nobody is missing");
        let order: Vec<_> = std::iter::from_fn(|| book.next(&missing, &[], now)).collect();
        assert_eq!(order, [at(1), at(2), at(3)], "each once, as long as the try lasts");
        // The member is no longer at its last address, so the other addresses come first now.
        for _ in 0..MAX_FAILURES {
            book.ended(at(1), Tried::InVain, now);
        }
        book.ended(at(2), Tried::Served, now);
        assert_eq!(book.next(&missing, &[], now), None, "after a moment");
        assert_eq!(book.next(&missing, &[], now + FIRST_PAUSE), Some(at(2)));
        assert_eq!(book.next(&missing, &[], now + LONGEST_PAUSE), None);
    }

    #[test]
    fn an_ipv4_address_is_one_address_although_an_ipv6_socket_shows_it_in_another_form() {
        let (book, now) = (book(), Instant::now());
        let SocketAddr::V4(signed) = at(1) else { panic!("not IPv4") };
        let shown = SocketAddr::new(signed.ip().to_ipv6_mapped().into(), signed.port());
        assert_eq!(hear(&book, record(1, 1, &[at(1)])), Ok(true));
        book.reached(fingerprint(1), shown);
        assert_eq!(book.next(&[fingerprint(1)], &[], now), Some(at(1)));
        assert_eq!(book.next(&[fingerprint(1)], &[], now), None, "it is being tried");
    }

    #[test]
    fn neither_a_member_that_moves_all_the_time_nor_a_flood_keeps_others_waiting() {
        let (book, now) = (book(), Instant::now());
        assert_eq!(hear(&book, record(2, 1, &[at(2)])), Ok(true));
        (10..40).for_each(|n| book.found(Source::Mdns, at(n)));
        let mut tried = BTreeSet::new();
        for n in 1..=10 {
            // No node is at any of these addresses.
            let moved = SocketAddr::from(([10, 1, 0, n], 9001));
            assert_eq!(hear(&book, record(1, n.into(), &[moved])), Ok(true));
            tried.extend(book.next(&[fingerprint(1), fingerprint(2)], &[], now));
        }
        assert!(tried.contains(&at(2)) && tried.contains(&at(10)), "{tried:?}");
    }

    #[test]
    fn a_relay_comes_after_a_members_own_addresses_and_these_are_tried_on() {
        let (book, now) = (book(), Instant::now());
        let member = [fingerprint(1)];
        let mut signed = record(1, 1, &[at(1), at(2)]);
        signed.record.addresses = AddressRecord::list(&[at(1), at(2)], &[at(9)]);
        signed.signature = key(1).sign(&signed.record.signing_message(CHAIN));
        assert_eq!(hear(&book, signed), Ok(true));
        let tries = |missing: &[Hash], relayed: &[Hash], now| {
            std::iter::from_fn(|| book.next(missing, relayed, now)).collect::<Vec<_>>()
        };
        assert_eq!(tries(&member, &[], now), [at(1), at(2)]);
        book.ended(at(1), Tried::InVain, now);
        assert_eq!(tries(&member, &[], now), [], "the other one may still answer");
        book.ended(at(2), Tried::InVain, now);
        assert_eq!(tries(&member, &[], now), [at(9)]);
        assert!(book.is_relayed(&member[0], at(9)) && !book.is_relayed(&member[0], at(1)));
        // The member is connected over its relay.
        assert_eq!(tries(&[], &member, now + LONGEST_PAUSE), [at(1), at(2)]);
        // The relay is lost. It is needed at once when it is back.
        book.ended(at(9), Tried::Served, now);
        assert_eq!(tries(&member, &[], now + LONGEST_PAUSE), [at(9)]);
        assert_eq!(book.hosts().len(), 2, "those that may send to this node's own relay");
    }

    #[test]
    fn the_address_of_a_connected_member_is_dialled_for_no_other_one() {
        let (book, now) = (book(), Instant::now());
        let [missing, connected] = [1, 2].map(fingerprint);
        let mut signed = record(1, 1, &[]);
        signed.record.addresses = AddressRecord::list(&[at(2)], &[at(9)]);
        signed.signature = key(1).sign(&signed.record.signing_message(CHAIN));
        assert_eq!(hear(&book, signed), Ok(true));
        // The missing member was there, too, before the other one got its address.
        book.reached(missing, at(2));
        book.reached(connected, at(2));
        assert_eq!(book.next(&[missing], &[], now), Some(at(9)), "its relay");
        assert_eq!(book.next(&[missing], &[], now), None);
        assert_eq!(book.next(&[missing, connected], &[], now), Some(at(2)), "both are gone");
    }

    #[test]
    fn the_address_that_a_member_signed_is_remembered_and_not_that_of_its_nat() {
        let (book, member, mut known) = (book(), fingerprint(1), BTreeMap::new());
        assert_eq!(hear(&book, record(1, 1, &[at(1)])), Ok(true));
        for (reached, remembered) in [(9, 9), (8, 8), (1, 1), (7, 1)] {
            book.reached(member, at(reached));
            book.recall(&mut known);
            assert_eq!(known, BTreeMap::from([(member, at(remembered))]));
        }
    }

    #[test]
    fn a_flood_of_wrong_addresses_is_bounded_and_forgotten() {
        let (book, now) = (book(), Instant::now());
        for n in 0..10_000_u32 {
            let liar = SocketAddr::from((n.to_be_bytes(), 9001));
            book.found(Source::Mdns, liar);
        }
        book.found(Source::Dht, at(1));
        book.found(Source::Dht, SocketAddr::from(([224, 0, 0, 251], 5353)));
        assert_eq!(lock(&book.pages).found.len(), MAX_FOUND + 1, "each source has its own places");
        let missing = [fingerprint(1)];
        let mut later = now;
        let mut tries = 0;
        while !lock(&book.pages).found.is_empty() {
            while let Some(address) = book.next(&missing, &[], later) {
                tries += 1;
                book.ended(address, Tried::InVain, later);
            }
            later += Duration::from_secs(1);
        }
        assert_eq!(tries, (MAX_FOUND + 1) * MAX_FAILURES as usize);
        assert_eq!(book.next(&missing, &[], later + LONGEST_PAUSE), None);
        assert!(lock(&book.pages).pauses.is_empty());
    }

    #[test]
    fn members_take_a_fresh_record_although_their_clocks_differ() {
        let book = book();
        book.announce(&key(1), &[at(1)], &[]);
        let news = book.news(&mut BTreeMap::new());
        let record = &news.first().unwrap().record;
        let minutes = |n: u64| n * 60 * 1000;
        // The next record comes after five minutes, and the last one counts until then.
        assert!(record.counts_at(unix_ms() - minutes(4)));
        assert!(record.counts_at(unix_ms() + minutes(5 + 4)));
    }

    #[test]
    fn a_node_whose_record_expired_while_its_machine_slept_signs_another_one() {
        let book = book();
        book.announce(&key(1), &[at(1)], &[]);
        assert_eq!(book.news(&mut BTreeMap::new()).len(), 1);
        assert!(book.outdated.notified().now_or_never().is_none());
        for own in lock(&book.pages).records.values_mut() {
            Arc::make_mut(own).record.expires_ms = unix_ms();
        }
        assert!(book.news(&mut BTreeMap::new()).is_empty());
        assert!(book.outdated.notified().now_or_never().is_some());
    }

    #[test]
    fn others_take_the_newest_record_although_the_clock_of_its_member_was_set_back() {
        let book = book();
        let before = unix_ms() + 200_000;
        assert_eq!(hear(&book, record(1, before, &[at(1)])), Ok(true));
        let mut told = BTreeMap::new();
        assert_eq!(book.news(&mut told).len(), 1);
        book.announce(&key(1), &[at(2)], &[]);
        let news = book.news(&mut told);
        assert_eq!(news.first().unwrap().record.addresses, [at(2)]);
        assert!(news.first().unwrap().record.number > before);
    }

    #[test]
    fn no_record_takes_the_place_of_a_newer_one_that_came_while_it_was_verified() {
        let book = book();
        let overtaken = |_: &Hash| {
            assert_eq!(hear(&book, record(1, 6, &[at(6)])), Ok(true));
            Some(key(1).public_key().clone())
        };
        assert_eq!(book.hear(record(1, 5, &[at(5)]), overtaken, &MlDsa87), Ok(false));
        let news = book.news(&mut BTreeMap::new());
        assert_eq!(news.first().unwrap().record.addresses, [at(6)]);
    }

    #[test]
    fn a_record_counts_only_if_its_member_signed_it_lately() {
        let book = book();
        assert_eq!(hear(&book, record(1, 5, &[at(1)])), Ok(true));
        assert_eq!(hear(&book, record(1, 5, &[at(2)])), Ok(false), "known");
        assert_eq!(hear(&book, record(1, 4, &[at(2)])), Ok(false), "an older one");
        assert_eq!(hear(&book, record(3, 1, &[at(2)])), Ok(false), "no member");
        for expires_ms in [unix_ms(), u64::MAX] {
            let mut untimely = record(2, 1, &[at(2)]);
            untimely.record.expires_ms = expires_ms;
            assert_eq!(hear(&book, untimely), Ok(false));
        }
        let mut forged = record(2, 1, &[at(2)]);
        forged.record.addresses = vec![at(9)];
        assert_eq!(hear(&book, forged), Err(Forged));
        let mut stolen = record(2, 1, &[at(2)]);
        stolen.record.member = fingerprint(1);
        stolen.record.number = 6;
        assert_eq!(hear(&book, stolen), Err(Forged));
        assert_eq!(hear(&book, record(2, 1, &[])), Err(Forged), "no honest member signs that");
        let counted =
            |result| book.metrics.found_addresses.with_label_values(&["member", result]).get();
        assert_eq!((counted("untimely"), counted("forged")), (2, 3));

        let mut told = BTreeMap::new();
        assert_eq!(book.news(&mut told).len(), 1);
        assert!(book.news(&mut told).is_empty(), "told");
        assert_eq!(hear(&book, record(1, 6, &[at(2)])), Ok(true));
        assert_eq!(book.news(&mut told).first().unwrap().record.addresses, [at(2)]);
        book.keep(BTreeSet::new());
        assert!(book.news(&mut BTreeMap::new()).is_empty(), "who left is forgotten");
        book.announce(&key(3), &[at(3)], &[]);
        book.keep(BTreeSet::new());
        assert_eq!(book.news(&mut BTreeMap::new()).len(), 1, "this node may join");
    }
}
