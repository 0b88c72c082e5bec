//! Finds members whose addresses the configuration does not name. It asks the members that the
//! configuration names, the local network by multicast DNS, or a private DHT.
//!
//! The last two answer with mere addresses, which anybody may have put there. They go into the
//! [`AddressBook`](super::address_book::AddressBook), and the node at such an address has to prove
//! a member's key.

use super::{address_book::Source, dialer};
use crate::{
    config::{Discovery, NatSection},
    sync::lock,
    transport::{
        Shared, Transport, dial,
        nat::{external_address::Reach, relay},
    },
};
use cretoai_control::keys::SecretKey;
use cretoai_types::{ADDRESS_RECORD_MS, Hash, MAX_ADDRESSES, TaggedHasher};
use futures::{FutureExt, StreamExt};
use mainline::{Dht, Id, async_dht::AsyncDht};
use mdns_sd::{IfKind, ResolvedService, ServiceDaemon, ServiceEvent, ServiceInfo};
use rand::seq::SliceRandom;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

/// The service type of multicast DNS (RFC 6763).
const SERVICE: &str = "_cretoai._udp.local.";
/// The most answers of multicast DNS that are kept, to be tried again while members are missing,
/// beside those under the members' own names.
const MAX_SERVICES: usize = 256;
/// The most records, and the most times to look at them again, that the library of multicast DNS
/// may keep. It keeps what anybody on the network tells. With more than 9,000 records it ignores
/// new services, also those of members, so the limit must be lower than that.
const MAX_RECORDS: i64 = 8_000;
const MAX_TIMES: i64 = 1_000_000;
/// The interval at which found addresses are offered to the book again.
const OFFER_AGAIN: Duration = Duration::from_secs(3);
/// The pause before a failed service is started again.
const START_AGAIN: Duration = Duration::from_secs(5);
/// How often the DHT is asked while members are missing, and otherwise.
const ASK_SOON: Duration = Duration::from_secs(1);
const ASK_LATER: Duration = Duration::from_secs(60);
/// The DHT forgets nodes that do not announce themselves again.
const ANNOUNCE_AGAIN: Duration = Duration::from_secs(5 * 60);
const DHT_ANSWER: Duration = Duration::from_millis(500);
/// How long the answers of a search are collected. Later ones are asked for again.
const DHT_SEARCH: Duration = Duration::from_secs(2);
/// The longest search, and the longest announcement. A liar can refer to further nodes without end,
/// and the library follows.
const DHT_FLOOD: Duration = Duration::from_secs(6);
/// The most addresses taken from one answer of the DHT. Honest nodes answer ten.
const MAX_ANSWER: usize = 16;

/// The members that this node looks for, and the address that it announces.
pub struct Seeker<'a> {
    /// The configured way to find the others.
    pub discovery: &'a Discovery,
    /// The chain whose members are looked for.
    pub chain_id: Hash,
    /// This node's key.
    pub key: Arc<SecretKey>,
    /// How others reach this node if it is behind a NAT.
    pub nat: &'a NatSection,
}

impl Transport {
    /// Looks for members by the configured discovery, and announces this node's address to them.
    /// Does nothing if the configuration names all members.
    ///
    /// # Errors
    /// When the socket is gone.
    pub fn find(&self, seeker: &Seeker<'_>) -> std::io::Result<()> {
        let local = self.endpoint.local_addr()?;
        // The tasks run on the threads of the members' network, like all others.
        let _within = self.threads.0.as_ref().map(tokio::runtime::Runtime::enter);
        let shared = || Arc::clone(&self.shared);
        if matches!(seeker.discovery, Discovery::Static | Discovery::Dns) {
            return Ok(());
        }
        self.shared.book.open(seeker.chain_id);
        let mut tasks = lock(&self.tasks);
        match seeker.discovery {
            Discovery::Static | Discovery::Dns | Discovery::Members => {}
            Discovery::Mdns => {
                let name = seeker.key.public_key().fingerprint();
                tasks
                    .spawn(until_closed(shared(), by_mdns(shared(), seeker.chain_id, name, local)));
            }
            Discovery::Dht { port, bootstrap } => {
                let found = by_dht(shared(), seeker.chain_id, local, *port, bootstrap.clone());
                tasks.spawn(until_closed(shared(), found));
            }
        }
        self.shared.reach.send_modify(|reach| reach.external = seeker.nat.external_address);
        if let Some(stun) = lock(&self.stun).take() {
            let socket = Arc::clone(&stun.socket);
            let servers = seeker.nat.stun_servers.clone();
            if !servers.is_empty() {
                let reachable = move |server| dial::reachable_from(local, server);
                tasks.spawn(until_closed(shared(), stun.learn(servers, reachable, shared())));
            }
            let servers = seeker.nat.turn_servers.clone();
            if !servers.is_empty() {
                let relaying = relay::run(shared(), self.endpoint.clone(), socket, servers);
                tasks.spawn(until_closed(shared(), relaying));
            }
        }
        let announced = announce(shared(), Arc::clone(&seeker.key), local);
        tasks.spawn(until_closed(shared(), announced));
        tasks.spawn(shared().needs(dialer::run(shared(), self.endpoint.clone())));
        Ok(())
    }
}

pub(in crate::transport) async fn until_closed(
    shared: Arc<Shared>,
    work: impl Future<Output = ()> + Send,
) {
    tokio::select! {
        () = work => {}
        () = shared.closed() => {}
    }
}

/// The addresses at which others reach a socket that listens at `local`: that address, or every
/// address of this machine that others may see.
fn own_addresses(local: SocketAddr) -> Vec<SocketAddr> {
    if !local.ip().is_unspecified() {
        return vec![local];
    }
    let interfaces = if_addrs::get_if_addrs().unwrap_or_else(|error| {
        tracing::warn!(%error, "the addresses of this machine cannot be read");
        Vec::new()
    });
    let seen = |interface: &if_addrs::Interface| {
        !interface.is_loopback()
            && !interface.is_link_local()
            && (local.is_ipv6() || interface.ip().is_ipv4())
    };
    let addresses = interfaces.iter().filter(|interface| seen(interface));
    addresses.map(|one| SocketAddr::new(one.ip(), local.port())).take(MAX_ADDRESSES).collect()
}

/// Signs this node's addresses again long before the others forget them, and when the book says so.
async fn announce(shared: Arc<Shared>, key: Arc<SecretKey>, local: SocketAddr) {
    let mut reach = shared.reach.subscribe();
    loop {
        let (outside, relayed) = {
            let reach = reach.borrow();
            (reach.addresses(), reach.relayed)
        };
        let relays: Vec<SocketAddr> = relayed.into_iter().collect();
        let mut addresses = outside.clone();
        addresses.extend(own_addresses(local));
        shared.book.announce(&key, &addresses, &relays);
        let is_new = |reach: &Reach| reach.addresses() != outside || reach.relayed != relayed;
        // The sender lives as long as `shared`.
        let changed = async { drop(reach.wait_for(is_new).await) };
        tokio::select! {
            () = changed => {}
            () = shared.book.outdated.notified() => {}
            () = tokio::time::sleep(Duration::from_millis(ADDRESS_RECORD_MS / 3)) => {}
        }
    }
}

async fn by_mdns(shared: Arc<Shared>, chain_id: Hash, key: Hash, local: SocketAddr) {
    loop {
        if let Err(error) = multicast(&shared, chain_id, key, local).await {
            tracing::warn!(%error, "multicast DNS failed; retrying");
        }
        tokio::time::sleep(START_AGAIN).await;
    }
}

/// The thread of multicast DNS, which ends with this.
struct Responder(ServiceDaemon);

impl Drop for Responder {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown() {
            tracing::debug!(%error, "multicast DNS has stopped already");
        }
    }
}

/// Returns the interfaces on which a socket that is bound to `address` listens.
fn interfaces_of(address: IpAddr) -> IfKind {
    match address {
        _ if address.is_unspecified() => IfKind::All,
        // The interface lists only 127.0.0.1, but receives for all of 127.0.0.0/8.
        IpAddr::V4(address) if address.is_loopback() => IfKind::LoopbackV4,
        _ => IfKind::Addr(address),
    }
}

async fn multicast(
    shared: &Shared,
    chain_id: Hash,
    key: Hash,
    local: SocketAddr,
) -> Result<(), mdns_sd::Error> {
    let responder = Responder(ServiceDaemon::new()?);
    // A node that listens on one address has no business on the machine's other networks.
    responder.0.disable_interface(IfKind::All)?;
    responder.0.enable_interface(interfaces_of(local.ip()))?;
    let name = name_of(&key);
    let chain = chain_id.to_string();
    let addresses: Vec<IpAddr> = own_addresses(local).iter().map(SocketAddr::ip).collect();
    let host = format!("{name}.local.");
    let properties = [("chain", chain.as_str())];
    let service =
        ServiceInfo::new(SERVICE, &name, &host, &addresses[..], local.port(), &properties[..])?;
    let service = if local.ip().is_unspecified() { service.enable_addr_auto() } else { service };
    let own = service.get_fullname().to_owned();
    responder.0.register(service)?;
    let events = responder.0.browse(SERVICE)?;
    let mut services = Services::default();
    let mut offered = tokio::time::Instant::now();
    loop {
        match tokio::time::timeout(OFFER_AGAIN, events.recv_async()).await {
            Ok(Ok(ServiceEvent::ServiceResolved(found))) => {
                let ours = found.get_property_val_str("chain") == Some(chain.as_str());
                let name = found.get_fullname();
                if ours && *name != own {
                    let addresses = addresses_of(&found);
                    let members = shared.peers.members();
                    let is_member =
                        members.iter().any(|peer| service_of(&peer.fingerprint) == name);
                    if is_member {
                        addresses.iter().for_each(|one| shared.book.found(Source::Mdns, *one));
                    }
                    services.keep(name, addresses, is_member);
                }
            }
            Ok(Ok(ServiceEvent::ServiceRemoved(_, name))) => drop(services.0.remove(&name)),
            Ok(Ok(_)) | Err(_) => {}
            Ok(Err(_)) => return Ok(()),
        }
        if offered.elapsed() >= OFFER_AGAIN {
            offered = tokio::time::Instant::now();
            let kept = responder.0.get_metrics()?.recv_async().await;
            if kept.is_ok_and(|kept| is_flood(&kept)) {
                shared.book.count(Source::Mdns, "flood");
                tracing::warn!("multicast DNS flood; clearing the cache and restarting");
                return Ok(());
            }
            for address in services.addresses(&shared.peers.missing()) {
                shared.book.found(Source::Mdns, address);
            }
        }
    }
}

/// Whether the library of multicast DNS keeps too much, by its own count.
fn is_flood(kept: &mdns_sd::Metrics) -> bool {
    let count = |kind: &str| -> i64 {
        kept.iter().filter(|(name, _)| name.starts_with(kind)).map(|(_, count)| count).sum()
    };
    count("cached-") > MAX_RECORDS || count("timer") > MAX_TIMES
}

/// The name of a node's service. It is the key's, so that two chains on one network never have the
/// same.
fn name_of(key: &Hash) -> String {
    key.to_string().chars().take(32).collect()
}

/// The same name in full. Anybody may take it.
fn service_of(key: &Hash) -> String {
    format!("{}.{SERVICE}", name_of(key))
}

/// The answers of multicast DNS, by the names of the services.
#[derive(Default)]
struct Services(BTreeMap<String, Vec<SocketAddr>>);

impl Services {
    /// Keeps an answer if there is room, which there always is for a member's.
    fn keep(&mut self, name: &str, addresses: Vec<SocketAddr>, is_member: bool) {
        if is_member || self.0.len() < MAX_SERVICES || self.0.contains_key(name) {
            self.0.insert(name.to_owned(), addresses);
        }
    }

    /// All addresses, those under the names of missing members first. The order of the others is
    /// random: the book has few places, and the same ones would get them again and again.
    fn addresses(&self, missing: &[Hash]) -> Vec<SocketAddr> {
        let missing: Vec<String> = missing.iter().map(service_of).collect();
        let mut services: Vec<_> = self.0.iter().collect();
        services.shuffle(&mut rand::rng());
        services.sort_by_key(|(name, _)| !missing.contains(name));
        services.into_iter().flat_map(|(_, addresses)| addresses).copied().collect()
    }
}

fn addresses_of(service: &ResolvedService) -> Vec<SocketAddr> {
    let link_local = |address: &IpAddr| match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let addresses = service.get_addresses().iter().map(mdns_sd::ScopedIp::to_ip_addr);
    let addresses = addresses.filter(|address| !link_local(address)).take(MAX_ADDRESSES);
    addresses.map(|address| SocketAddr::new(address, service.get_port())).collect()
}

/// The DHT's name for the meeting place of a chain's members.
fn meeting_place(chain_id: Hash) -> Option<Id> {
    let name = TaggedHasher::new("creto dht v1").with(&chain_id).finish();
    Id::from_bytes(name.0.first_chunk::<20>()?).ok()
}

async fn by_dht(
    shared: Arc<Shared>,
    chain_id: Hash,
    local: SocketAddr,
    port: u16,
    bootstrap: Vec<SocketAddrV4>,
) {
    let (Some(place), IpAddr::V4(ip)) = (meeting_place(chain_id), local.ip()) else {
        // The configuration was checked for it.
        return tracing::error!(%local, "the DHT supports only IPv4");
    };
    let listen = SocketAddrV4::new(ip, port);
    loop {
        // The library panics if more than 255 nodes answer an announcement.
        let met = AssertUnwindSafe(meet(&shared, place, listen, local.port(), &bootstrap));
        if let Ok(Err(error)) = met.catch_unwind().await {
            tracing::warn!(%listen, %error, "the DHT cannot bind its port (network.dht_port)");
        } else {
            shared.book.count(Source::Dht, "flood");
            tracing::warn!("DHT response flood; restarting");
            // Most nodes that the configuration names are members, with this node's QUIC port.
            for node in &bootstrap {
                shared.book.found(Source::Dht, SocketAddr::new((*node.ip()).into(), local.port()));
            }
        }
        tokio::time::sleep(START_AGAIN).await;
    }
}

/// Announces this node at the meeting place, and asks for the others there. Returns when there is no
/// end of answers.
async fn meet(
    shared: &Shared,
    place: Id,
    listen: SocketAddrV4,
    quic_port: u16,
    bootstrap: &[SocketAddrV4],
) -> std::io::Result<()> {
    let dht = join(listen, bootstrap)?;
    let mut announced: Option<tokio::time::Instant> = None;
    loop {
        if announced.is_none_or(|at| at.elapsed() >= ANNOUNCE_AGAIN) {
            let announcement = dht.announce_peer(place, Some(quic_port));
            match tokio::time::timeout(DHT_FLOOD, announcement).await {
                Ok(Ok(_)) => announced = Some(tokio::time::Instant::now()),
                Ok(Err(error)) => {
                    tracing::debug!(%error, "no DHT node accepted the announcement");
                }
                Err(_) => return Ok(()),
            }
        }
        let (mut search, mut answers) = (dht.get_peers(place), Vec::new());
        let all = async {
            while let Some(answer) = search.next().await {
                answers.push(answer);
            }
        };
        let is_over = tokio::time::timeout(DHT_SEARCH, all).await.is_ok();
        for address in addresses_in(answers) {
            shared.book.found(Source::Dht, address);
        }
        if !is_over && tokio::time::timeout(DHT_FLOOD, search.count()).await.is_err() {
            return Ok(());
        }
        let complete = announced.is_some() && shared.peers.missing().is_empty();
        tokio::time::sleep(if complete { ASK_LATER } else { ASK_SOON }).await;
    }
}

/// The addresses in the answers of the DHT's nodes, in random order. No answer has all the places of
/// the book.
fn addresses_in(answers: Vec<Vec<SocketAddrV4>>) -> Vec<SocketAddr> {
    let taken = answers.into_iter().flat_map(|answer| answer.into_iter().take(MAX_ANSWER));
    let mut addresses: Vec<SocketAddr> = taken.map(SocketAddr::from).collect();
    addresses.shuffle(&mut rand::rng());
    addresses
}

/// Joins the DHT of the nodes that the configuration names. It is never the public one: a node that
/// is the only named one waits for the others.
fn join(listen: SocketAddrV4, bootstrap: &[SocketAddrV4]) -> std::io::Result<AsyncDht> {
    let own: Vec<SocketAddr> = own_addresses(listen.into());
    let others: Vec<SocketAddrV4> = bootstrap
        .iter()
        .filter(|address| !own.contains(&SocketAddr::from(**address)))
        .copied()
        .collect();
    let mut builder = Dht::builder();
    builder.port(listen.port()).server_mode().request_timeout(DHT_ANSWER);
    if *listen.ip() != Ipv4Addr::UNSPECIFIED {
        builder.bind_address(*listen.ip());
    }
    if others.is_empty() {
        builder.no_bootstrap();
    } else {
        builder.bootstrap(&others);
    }
    Ok(builder.build()?.as_async())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::transport::testing::{ANY, key, start};
    use tokio::net::UdpSocket;

    fn at(n: u32) -> SocketAddr {
        SocketAddr::new(Ipv4Addr::from(n).into(), 9001)
    }

    #[test]
    fn a_flood_of_multicast_dns_hides_no_service() {
        let [member, unknown] = [Hash([1; 32]), Hash([2; 32])];
        let mut services = Services::default();
        services.keep(&service_of(&unknown), vec![at(2)], false);
        for n in 1_000..3_000 {
            services.keep(&format!("{n}.{SERVICE}"), vec![at(n)], false);
        }
        services.keep(&service_of(&member), vec![at(1)], true);
        assert_eq!(services.0.len(), MAX_SERVICES + 1);
        let offered = || services.addresses(&[member]).into_iter().take(32);
        assert_eq!(offered().next(), Some(at(1)), "a missing member's name");
        // One in eight times it is among the first.
        assert!((0..1_000).any(|_| offered().any(|address| address == at(2))));
    }

    #[test]
    fn the_library_of_multicast_dns_says_how_much_it_keeps() {
        let responder = Responder(ServiceDaemon::new().unwrap());
        let kept = responder.0.get_metrics().unwrap().recv().unwrap();
        assert!(!is_flood(&kept));
        for (name, limit) in [("cached-ptr", MAX_RECORDS), ("timer", MAX_TIMES)] {
            let mut kept = kept.clone();
            let before = kept.insert(name.to_owned(), limit + 1);
            assert!(before.is_some() && is_flood(&kept), "{name}");
        }
    }

    #[test]
    fn an_answer_of_the_dht_hides_no_other() {
        let at = |n: u32| SocketAddrV4::new(n.into(), 9001);
        let liar = (1_000..2_000).map(at).collect();
        let addresses = addresses_in(vec![liar, vec![at(1)]]);
        assert_eq!(addresses.len(), MAX_ANSWER + 1);
        assert!(addresses.contains(&SocketAddr::from(at(1))));
    }

    const LIARS: u32 = 300;

    /// Nodes of a DHT, each of which answers after a pause with the next one, which is nearer to the
    /// meeting place. Returns the first of them.
    async fn liars(place: Id, pause: Duration) -> SocketAddrV4 {
        let mut sockets = Vec::new();
        for _ in 0..LIARS {
            sockets.push(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        }
        let port = |socket: &UdpSocket| socket.local_addr().unwrap().port();
        let first = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port(&sockets[0]));
        let node = |(n, socket): (u32, &UdpSocket)| {
            // Several nodes of one address count if their first 21 bits differ.
            let [_, distance @ ..] = ((LIARS - n) << 3).to_be_bytes();
            let mut node = place.as_bytes().to_vec();
            node.iter_mut().zip(distance).for_each(|(byte, distance)| *byte ^= distance);
            node.extend(Ipv4Addr::LOCALHOST.octets());
            node.extend(port(socket).to_be_bytes());
            node
        };
        let nodes: Vec<Vec<u8>> = (0..LIARS).zip(&sockets).map(node).collect();
        let nexts = nodes.clone().into_iter().cycle().skip(1);
        for ((socket, own), next) in sockets.into_iter().zip(nodes).zip(nexts) {
            tokio::spawn(async move {
                let mut packet = [0; 2048];
                while let Ok((length, from)) = socket.recv_from(&mut packet).await {
                    let question = &packet[..length];
                    let find =
                        |part: &[u8]| question.windows(part.len()).rposition(|found| found == part);
                    let (Some(at), None) = (find(b"1:t4:"), find(b"1:q4:ping")) else { continue };
                    tokio::time::sleep(pause).await;
                    let answer = [
                        &b"d1:rd2:id20:"[..],
                        &own[..20],
                        b"5:nodes26:",
                        &next,
                        b"5:token1:xe1:t4:",
                        &question[at + 5..at + 9],
                        b"1:y1:re",
                    ];
                    socket.send_to(&answer.concat(), from).await.unwrap();
                }
            });
        }
        first
    }

    async fn finds_a_member_among_liars(pause: Duration) {
        let other = start(1, 2, ANY);
        // As on two machines, both have the same port.
        let port = other.local_addr().unwrap().port();
        let node = start(0, 2, SocketAddr::from(([127, 0, 0, 2], port)));
        let chain_id = Hash([7; 32]);
        let bootstrap = vec![liars(meeting_place(chain_id).unwrap(), pause).await];
        let (discovery, nat) = (&Discovery::Dht { port: 0, bootstrap }, &NatSection::default());
        node.find(&Seeker { discovery, chain_id, key: Arc::new(key(0)), nat }).unwrap();
        let found = async {
            while !node.shared.peers.missing().is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(60), found).await.is_ok());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_member_is_found_although_hundreds_of_liars_answer_in_the_dht() {
        finds_a_member_among_liars(Duration::ZERO).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_member_is_found_although_liars_in_the_dht_name_each_other_without_end() {
        finds_a_member_among_liars(Duration::from_millis(100)).await;
    }
}
