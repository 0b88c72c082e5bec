//! The client of one TURN server (RFC 8656), without I/O: it knows which request is due when, and
//! wraps and unwraps the packets that the server passes on.
//!
//! The rule: the server is a stranger. What it passes on is a packet for QUIC, which believes only
//! members' keys. One request is under way at a time and every table has a fixed size, so nothing
//! that the server says makes this node keep or send more.
//!
//! A peer behind the relay has an address of 240.0.0.0/4 here, which no network carries. So QUIC
//! does not mix up a peer's packets from the relay and those that come straight from the peer.
//!
//! A server that is reached by IPv6 is asked for an IPv6 address, and only peers with IPv6 use it.
//! The same holds for IPv4.

#[cfg(all(test, feature = "external-tools"))]
mod coturn_tests;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
    time::{Duration, Instant},
};
use turn_types::{
    AddressFamily,
    attribute::{
        ChannelNumber, Data, Lifetime, RequestedAddressFamily, RequestedTransport, XorPeerAddress,
        XorRelayedAddress,
    },
    channel::ChannelData,
    message::{ALLOCATE, CHANNEL_BIND, CREATE_PERMISSION, DATA, REFRESH, SEND},
    stun::{
        attribute::{ErrorCode, Nonce, Realm, Username, XorMappedAddress},
        message::{
            IntegrityAlgorithm, IntegrityKey, LongTermCredentials, Message, MessageClass,
            MessageWriteVec, StunWriteError, TransactionId,
        },
        prelude::{MessageWrite, MessageWriteExt},
    },
};

/// The most addresses whose packets the server passes on. Members announce fewer.
const MAX_PEERS: usize = 256;
/// The most peers whose packets have a short header. Those of others have a long one.
const MAX_CHANNELS: usize = 64;
const FIRST_CHANNEL: u16 = 0x4000;
/// The largest message that is read. QUIC's packets are smaller.
const MAX_MESSAGE: usize = 8192;

/// The server is asked this often whether the allocation still stands. That also keeps a NAT open.
const REFRESH_AGAIN: Duration = Duration::from_secs(5);
/// The lifetime that this node asks for. An allocation that it lost counts against its quota for so
/// long.
const LIFETIME_SECONDS: u32 = 600;
/// The time that a server takes to end an allocation that was given back. coturn takes two seconds.
const GIVE_BACK: Duration = Duration::from_secs(3);
/// A permission lasts for five minutes, and a channel for ten.
const PERMIT_AGAIN: Duration = Duration::from_secs(240);
const BIND_AGAIN: Duration = Duration::from_secs(240);
const CHANNEL_LASTS: Duration = Duration::from_secs(600);
/// A channel that was silent for so long may be another peer's.
const CHANNEL_FREE: Duration = Duration::from_secs(25 * 60);
/// The pause after the server refused a permission or a channel.
const REFUSED_AGAIN: Duration = Duration::from_secs(60);

/// A request is sent so often, after 250 ms, 500 ms and then each second, before the server counts
/// as silent.
const TRIES: u32 = 9;
const FIRST_WAIT: Duration = Duration::from_millis(250);
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// How many times in a row the server may ask for another proof of the password.
const MAX_CHALLENGES: u32 = 3;

/// The reason why there is no relay.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::transport) enum Trouble {
    #[error("it does not answer")]
    Silent,
    #[error("it refuses the credentials (401); correct username, or the file's content")]
    Credentials,
    #[error(
        "another username holds this node's allocation (441), as after a change of username; the \
         allocation ends within ten minutes"
    )]
    OtherUser,
    #[error(
        "the allocation quota of this user is reached (486); raise the quota, or wait ten minutes \
         for older allocations to expire"
    )]
    Quota,
    #[error("it has insufficient capacity (508)")]
    Full,
    #[error(
        "it lost this node's allocation, as after a relay restart or a change of the NAT's address"
    )]
    Forgotten,
    #[error(
        "it does not relay the address family by which it is reached (440); put its address of \
         the other family into url"
    )]
    Family,
    #[error("it refuses to relay (code {0})")]
    Refused(u16),
    #[error("its response is malformed")]
    Nonsense,
    #[error("it promised to pass on what is sent to {0}, and does not")]
    Deaf(SocketAddr),
    #[error("{0}")]
    Setting(String),
}

impl From<StunWriteError> for Trouble {
    fn from(error: StunWriteError) -> Self {
        Self::Setting(error.to_string())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ask {
    Allocate,
    /// Gives back the allocation that an earlier process of this node had.
    Release,
    Refresh,
    Permit(IpAddr),
    Bind(SocketAddr),
}

/// The request under way.
struct Request {
    ask: Ask,
    id: TransactionId,
    message: Vec<u8>,
    sent: u32,
    again: Instant,
}

/// The proof that the server asked for.
struct Challenge {
    realm: Realm,
    nonce: Nonce,
    key: IntegrityKey,
}

/// The allocation of an earlier process of this node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Earlier {
    Unknown,
    Held,
    /// It ends by this time.
    GivenBack(Instant),
}

/// The place that the server granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) struct Allocation {
    /// Where it takes packets for this node.
    pub(in crate::transport) relayed: SocketAddr,
    /// Where it sees this node.
    pub(in crate::transport) outside: SocketAddr,
}

#[derive(Clone, Copy)]
struct Peer {
    ip: IpAddr,
    due: Instant,
}

struct Channel {
    peer: SocketAddr,
    due: Instant,
    bound: Option<Instant>,
    used: Instant,
}

/// The next step of the client.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::transport) enum Next {
    /// This has to go to the server.
    Send(Vec<u8>),
    /// Nothing is due before this time.
    Wait(Instant),
}

/// The kind of a packet from the server.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::transport) enum Received<'a> {
    /// A peer's packet, and the peer's address here.
    Packet(SocketAddrV4, &'a [u8]),
    /// An answer, or nothing of use.
    Taken,
    /// Not meant for this client.
    Other,
}

/// The client.
pub(in crate::transport) struct Client {
    credentials: LongTermCredentials,
    /// Tells the peers' addresses here from those of earlier clients.
    number: u8,
    /// Whether the server is reached by IPv6.
    ipv6: bool,
    challenge: Option<Challenge>,
    challenges: u32,
    request: Option<Request>,
    trouble: Option<Trouble>,
    earlier: Earlier,
    allocation: Option<(Allocation, Instant)>,
    peers: Vec<Option<Peer>>,
    channels: Vec<Channel>,
}

/// Whether a packet that [`Client::wrap`] returned has a short header.
pub(in crate::transport) fn is_in_channel(packet: &[u8]) -> bool {
    packet.first().is_some_and(|first| first >> 6 == 1)
}

/// Whether this is the address of a peer behind the relay.
pub(in crate::transport) fn is_behind_relay(address: IpAddr) -> bool {
    matches!(address.to_canonical(), IpAddr::V4(address) if address.octets()[0] == 240)
}

impl Client {
    pub(in crate::transport) fn new(
        username: String,
        password: String,
        number: u8,
        ipv6: bool,
    ) -> Self {
        Self {
            credentials: LongTermCredentials::new(username, password),
            number,
            ipv6,
            challenge: None,
            challenges: 0,
            request: None,
            trouble: None,
            earlier: Earlier::Unknown,
            allocation: None,
            peers: Vec::new(),
            channels: Vec::new(),
        }
    }

    pub(in crate::transport) fn allocation(&self) -> Option<Allocation> {
        self.allocation.map(|(allocation, _)| allocation)
    }

    /// Sets the addresses whose packets the server is to pass on. Those of the other family do not
    /// count.
    pub(in crate::transport) fn admit(&mut self, wanted: &BTreeSet<IpAddr>, now: Instant) {
        for place in &mut self.peers {
            place.take_if(|peer| !wanted.contains(&peer.ip));
        }
        for ip in wanted {
            let is_known = self.peers.iter().flatten().any(|peer| peer.ip == *ip);
            if is_known || ip.is_ipv6() != self.ipv6 {
                continue;
            }
            let peer = Some(Peer { ip: *ip, due: now });
            if let Some(place) = self.peers.iter_mut().find(|place| place.is_none()) {
                *place = peer;
            } else if self.peers.len() < MAX_PEERS {
                self.peers.push(peer);
            } else {
                return;
            }
        }
    }

    /// The next step. An error ends the client.
    pub(in crate::transport) fn poll(&mut self, now: Instant) -> Result<Next, Trouble> {
        if let Some(trouble) = self.trouble.take() {
            return Err(trouble);
        }
        let mut request = match self.request.take() {
            Some(request) => request,
            None => match self.due(now) {
                (due, _) if due > now => return Ok(Next::Wait(due)),
                (_, ask) => self.request(ask, now)?,
            },
        };
        let next = if request.again > now {
            Next::Wait(request.again)
        } else if request.sent == TRIES {
            return Err(Trouble::Silent);
        } else {
            let wait = FIRST_WAIT.saturating_mul(1 << request.sent).min(LONGEST_WAIT);
            (request.sent, request.again) = (request.sent + 1, now + wait);
            Next::Send(request.message.clone())
        };
        self.request = Some(request);
        Ok(next)
    }

    /// The request that is due first.
    fn due(&self, now: Instant) -> (Instant, Ask) {
        let Some((_, refresh)) = self.allocation else {
            return match self.earlier {
                Earlier::Unknown => (now, Ask::Allocate),
                Earlier::Held => (now, Ask::Release),
                Earlier::GivenBack(ends) => (ends, Ask::Allocate),
            };
        };
        let peers = self.peers.iter().flatten().map(|peer| (peer.due, Ask::Permit(peer.ip)));
        // A channel that was silent since it was bound is let go.
        let used = |channel: &&Channel| channel.bound.is_none_or(|bound| channel.used > bound);
        let channels = self.channels.iter().filter(used);
        let channels = channels.map(|channel| (channel.due, Ask::Bind(channel.peer)));
        let refresh = (refresh, Ask::Refresh);
        peers.chain(channels).chain([refresh]).min_by_key(|(due, _)| *due).unwrap_or(refresh)
    }

    fn request(&self, ask: Ask, now: Instant) -> Result<Request, StunWriteError> {
        let method = match ask {
            Ask::Allocate => ALLOCATE,
            Ask::Release | Ask::Refresh => REFRESH,
            Ask::Permit(_) => CREATE_PERMISSION,
            Ask::Bind(_) => CHANNEL_BIND,
        };
        let mut message = Message::builder_request(method, MessageWriteVec::new());
        let id = message.transaction_id();
        match ask {
            Ask::Allocate => {
                message.add_attribute(&RequestedTransport::new(RequestedTransport::UDP))?;
                message.add_attribute(&Lifetime::new(LIFETIME_SECONDS))?;
                // A server of RFC 5766 knows only IPv4, and refuses a request that names a family.
                if self.ipv6 {
                    message.add_attribute(&RequestedAddressFamily::new(AddressFamily::IPV6))?;
                }
            }
            Ask::Release => message.add_attribute(&Lifetime::new(0))?,
            Ask::Refresh => message.add_attribute(&Lifetime::new(LIFETIME_SECONDS))?,
            Ask::Permit(ip) => {
                message.add_attribute(&XorPeerAddress::new((ip, 0).into(), id))?;
            }
            Ask::Bind(peer) => {
                let at = self.channels.iter().position(|channel| channel.peer == peer);
                let number = channel_number(at.unwrap_or_default());
                message.add_attribute(&ChannelNumber::new(number))?;
                message.add_attribute(&XorPeerAddress::new(peer, id))?;
            }
        }
        if let Some(challenge) = &self.challenge {
            message.add_attribute(&Username::new(self.credentials.username())?)?;
            message.add_attribute(&challenge.realm)?;
            message.add_attribute(&challenge.nonce)?;
            // At the level of traces the library logs the key, which is as good as the password.
            tracing::dispatcher::with_default(&tracing::Dispatch::none(), || {
                message.add_message_integrity_with_key(&challenge.key, IntegrityAlgorithm::Sha1)
            })?;
        }
        Ok(Request { ask, id, message: message.finish(), sent: 0, again: now })
    }

    /// Takes in a packet of the server.
    pub(in crate::transport) fn receive<'a>(
        &mut self,
        packet: &'a [u8],
        now: Instant,
    ) -> Received<'a> {
        if let Ok(passed_on) = ChannelData::parse(packet) {
            let at = passed_on.id().checked_sub(FIRST_CHANNEL).map(usize::from);
            let channel = at.and_then(|at| self.channels.get(at));
            let peer = channel.and_then(|channel| self.address_of(channel.peer));
            let data = packet.get(4..4 + passed_on.data().len()).unwrap_or_default();
            return peer.map_or(Received::Taken, |peer| Received::Packet(peer, data));
        }
        let small = Some(packet).filter(|packet| packet.len() <= MAX_MESSAGE);
        let Some(message) = small.and_then(|packet| Message::from_bytes(packet).ok()) else {
            return Received::Taken;
        };
        if message.has_class(MessageClass::Indication) {
            return self.passed_on(packet, &message).unwrap_or(Received::Taken);
        }
        let id = message.transaction_id();
        let Some(request) = self.request.take_if(|request| request.id == id) else {
            return Received::Other;
        };
        let ask = request.ask;
        if message.has_class(MessageClass::Error) {
            self.refused(ask, &message, now);
        } else if self.is_forged(&message) {
            // The true answer may still come.
            self.request = Some(request);
        } else {
            self.challenges = 0;
            self.granted(ask, &message, now);
        }
        Received::Taken
    }

    fn is_forged(&self, message: &Message<'_>) -> bool {
        let key = self.challenge.as_ref().map(|challenge| &challenge.key);
        key.is_some_and(|key| message.validate_integrity_with_key(key).is_err())
    }

    /// A peer's packet in the long form.
    fn passed_on<'a>(&self, packet: &'a [u8], message: &Message<'_>) -> Option<Received<'a>> {
        if !message.has_method(DATA) {
            return None;
        }
        let peer: XorPeerAddress = message.attribute().ok()?;
        let peer = peer.addr(message.transaction_id());
        let (at, data) = message.attribute_and_offset::<Data<'_>>().ok()?;
        // An attribute has a header of four bytes.
        let data = packet.get(at + 4..at + 4 + data.data().len())?;
        Some(Received::Packet(self.address_of(peer)?, data))
    }

    fn granted(&mut self, ask: Ask, message: &Message<'_>, now: Instant) {
        match ask {
            Ask::Allocate => {
                let id = message.transaction_id();
                let relayed = message.attribute().map(|one: XorRelayedAddress| one.addr(id));
                let outside = message.attribute().map(|one: XorMappedAddress| one.addr(id));
                match (relayed, outside) {
                    (Ok(relayed), Ok(outside))
                        if relayed.is_ipv6() == self.ipv6 && relayed.port() != 0 =>
                    {
                        let allocation = Allocation { relayed, outside };
                        self.allocation = Some((allocation, now + REFRESH_AGAIN));
                    }
                    _ => self.trouble = Some(Trouble::Nonsense),
                }
            }
            Ask::Release => self.earlier = Earlier::GivenBack(now + GIVE_BACK),
            Ask::Refresh => {
                if let Some((_, due)) = &mut self.allocation {
                    *due = now + REFRESH_AGAIN;
                }
            }
            Ask::Permit(_) | Ask::Bind(_) => self.ask_again(ask, now, true),
        }
    }

    fn ask_again(&mut self, ask: Ask, now: Instant, granted: bool) {
        match ask {
            Ask::Permit(ip) => {
                if let Some(peer) = self.peers.iter_mut().flatten().find(|peer| peer.ip == ip) {
                    peer.due = now + if granted { PERMIT_AGAIN } else { REFUSED_AGAIN };
                }
            }
            Ask::Bind(peer) => {
                let mut channels = self.channels.iter_mut();
                if let Some(channel) = channels.find(|channel| channel.peer == peer) {
                    channel.due = now + if granted { BIND_AGAIN } else { REFUSED_AGAIN };
                    channel.bound = granted.then_some(now);
                }
            }
            Ask::Allocate | Ask::Release | Ask::Refresh => {}
        }
    }

    fn refused(&mut self, ask: Ask, message: &Message<'_>, now: Instant) {
        let code = message.attribute().map_or(0, |error: ErrorCode| error.code());
        match (code, ask) {
            (ErrorCode::UNAUTHORIZED | ErrorCode::STALE_NONCE, _)
                if self.challenges < MAX_CHALLENGES =>
            {
                self.challenges += 1;
                match (message.attribute::<Realm>(), message.attribute::<Nonce>()) {
                    (Ok(realm), Ok(nonce)) => {
                        let key = self.credentials.to_key(realm.realm().to_owned());
                        let key = key.make_key(IntegrityAlgorithm::Sha1);
                        self.challenge = Some(Challenge { realm, nonce, key });
                    }
                    _ => self.trouble = Some(Trouble::Nonsense),
                }
            }
            (ErrorCode::UNAUTHORIZED, _) => self.trouble = Some(Trouble::Credentials),
            // RFC 8656, 5: these credentials are not those of the allocation.
            (ErrorCode::WRONG_CREDENTIALS, _) => self.trouble = Some(Trouble::OtherUser),
            (ErrorCode::ALLOCATION_MISMATCH, Ask::Allocate) if self.earlier == Earlier::Unknown => {
                self.earlier = Earlier::Held;
            }
            (_, Ask::Release) => self.earlier = Earlier::GivenBack(now),
            (ErrorCode::ALLOCATION_MISMATCH, Ask::Refresh | Ask::Permit(_) | Ask::Bind(_)) => {
                self.trouble = Some(Trouble::Forgotten);
            }
            (_, Ask::Permit(_) | Ask::Bind(_)) => self.ask_again(ask, now, false),
            (ErrorCode::ALLOCATION_QUOTA_REACHED, _) => self.trouble = Some(Trouble::Quota),
            (ErrorCode::INSUFFICIENT_CAPACITY, _) => self.trouble = Some(Trouble::Full),
            (ErrorCode::ADDRESS_FAMILY_NOT_SUPPORTED, _) => self.trouble = Some(Trouble::Family),
            (code, _) => self.trouble = Some(Trouble::Refused(code)),
        }
    }

    /// The address of a peer here.
    fn address_of(&self, peer: SocketAddr) -> Option<SocketAddrV4> {
        let known = |place: &Option<Peer>| place.is_some_and(|known| known.ip == peer.ip());
        let at = u8::try_from(self.peers.iter().position(known)?).ok()?;
        Some(SocketAddrV4::new(Ipv4Addr::new(240, 0, self.number, at), peer.port()))
    }

    /// The address of a peer at the server.
    fn peer_at(&self, address: SocketAddrV4) -> Option<SocketAddr> {
        let [_, _, number, at] = address.ip().octets();
        let peer = self.peers.get(usize::from(at)).copied().flatten();
        let peer = peer.filter(|_| number == self.number)?;
        Some(SocketAddr::new(peer.ip, address.port()))
    }

    /// Wraps packets of `size` bytes, of which the last may be shorter, for a peer. Returns the
    /// wrapped packets and their size, or nothing if the address is no peer's. Packets with a long
    /// header are a reason to [`poll`](Self::poll): the peer may need a channel.
    pub(in crate::transport) fn wrap(
        &mut self,
        to: SocketAddrV4,
        packets: &[u8],
        size: usize,
        now: Instant,
    ) -> Option<(Vec<u8>, usize)> {
        let peer = self.peer_at(to)?;
        let channel = self.channel_to(peer, now);
        let mut wrapped = Vec::with_capacity(packets.len() + packets.len() / 8 + 64);
        let mut first = None;
        for packet in packets.chunks(size.max(1)) {
            match channel {
                Some(number) => {
                    wrapped.extend(number.to_be_bytes());
                    wrapped.extend(u16::try_from(packet.len()).ok()?.to_be_bytes());
                    wrapped.extend(packet);
                }
                None => {
                    let mut message = Message::builder_indication(SEND, MessageWriteVec::new());
                    let id = message.transaction_id();
                    message.add_attribute(&XorPeerAddress::new(peer, id)).ok()?;
                    message.add_attribute(&Data::new(packet)).ok()?;
                    wrapped.extend(message.finish());
                }
            }
            first.get_or_insert(wrapped.len());
        }
        Some((wrapped, first?))
    }

    /// The number of a peer's channel. A peer that has none gets one soon, if there is room.
    fn channel_to(&mut self, peer: SocketAddr, now: Instant) -> Option<u16> {
        if let Some(at) = self.channels.iter().position(|channel| channel.peer == peer) {
            let channel = self.channels.get_mut(at)?;
            channel.used = now;
            let lasts = |bound: Instant| now < bound + CHANNEL_LASTS;
            return channel.bound.is_some_and(lasts).then(|| channel_number(at));
        }
        let channel = Channel { peer, due: now, bound: None, used: now };
        let free = |channel: &&mut Channel| now > channel.used + CHANNEL_FREE;
        if let Some(silent) = self.channels.iter_mut().find(free) {
            *silent = channel;
        } else if self.channels.len() < MAX_CHANNELS {
            self.channels.push(channel);
        }
        None
    }
}

/// The number of a channel by its place in the table, which is short.
fn channel_number(at: usize) -> u16 {
    FIRST_CHANNEL + u16::try_from(at).unwrap_or(0)
}
