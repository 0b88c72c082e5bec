//! The bounds of one port.

use std::time::Duration;

/// The most that callers of one port may take.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Connections at a time, all addresses together.
    pub places: usize,
    /// Concurrent requests of one address (IPv6: of one network). It may have more connections than
    /// that while no other address needs their slots.
    pub share: usize,
    /// The part of [`Self::share`] that an HTTP/2 connection with many open streams cannot use.
    /// Its streams arrive in bursts, and would take the whole share before the service can refuse
    /// them. Other clients behind the same load balancer would then be refused too.
    pub reserve: usize,
    /// The prefix length of the IPv6 networks that count as one address.
    pub ipv6_prefix: u8,
    /// How long a new connection keeps its place without a request.
    pub grace: Duration,
    /// Whether a connection may carry more than one request.
    pub keep_alive: bool,
    /// Concurrent streams on one HTTP/2 connection; 0 turns HTTP/2 off. Each stream also counts as
    /// a connection.
    pub http2_streams: u32,
    /// How long the head of a request may take, and how long a connection may idle.
    pub head: Duration,
    /// How long a connection with TLS may send nothing at all.
    pub first_byte: Duration,
    /// How long a TLS handshake may take once its first byte is there.
    pub handshake: Duration,
    /// TLS handshakes at a time; an address has at most a quarter of them.
    pub handshakes: usize,
    /// A reader must take [`Self::least`] bytes, or all that is left, in each such span.
    pub stall: Duration,
    /// The same limit for a stream of events. A stream ends with an event of its own when its
    /// reader stalls. The connection stays open for longer than that, so that a reader that goes on
    /// in time still gets this last event.
    pub stream: Duration,
    /// See [`Self::stall`].
    pub least: usize,
    /// The age from which on the next answer on a connection is the last one. An idle connection
    /// stays open for [`Self::head`], because its caller may be sending a request already.
    pub age: Duration,
    /// How long the request of that answer may go on.
    pub overtime: Duration,
    /// How much longer it may go on if its answer is a stream of events. A client may open a stream
    /// on a connection that it has used for a while.
    pub stream_overtime: Duration,
    /// How long the rest of a refused request is read, so that its sender sees the answer.
    pub linger: Duration,
    /// The buffer of a connection for reading heads.
    pub buffer: usize,
    /// The system's send buffer of a connection.
    pub send_buffer: usize,
    /// How long requests at work may go on when the port closes.
    pub drain: Duration,
}

impl Limits {
    /// The default IPv6 prefix length: a host usually has a whole /64.
    pub const IPV6_PREFIX: u8 = 64;
    /// The value of [`Self::http2_streams`] for a port that serves clients.
    pub const HTTP2_STREAMS: u32 = 256;
    /// The value of [`Self::handshake`] for a port that serves clients, whose hosts may be busy.
    pub const CLIENT_HANDSHAKE: Duration = Duration::from_secs(10);

    /// Bounds for this many connections; one address may keep a quarter of them busy.
    #[must_use]
    pub const fn new(places: usize) -> Self {
        Self {
            places,
            share: if places < 4 { 1 } else { places / 4 },
            reserve: 0,
            ipv6_prefix: Self::IPV6_PREFIX,
            grace: Duration::from_millis(100),
            keep_alive: true,
            http2_streams: 0,
            // Load balancers use an idle connection again for up to a minute.
            head: Duration::from_secs(75),
            first_byte: Duration::from_secs(1),
            handshake: Duration::from_secs(3),
            handshakes: 32,
            stall: Duration::from_secs(10),
            stream: Duration::from_secs(60),
            least: 16 * 1024,
            age: Duration::from_secs(600),
            overtime: Duration::from_secs(90),
            stream_overtime: Duration::from_secs(600),
            linger: Duration::from_secs(1),
            buffer: 32 * 1024,
            send_buffer: 64 * 1024,
            drain: Duration::from_secs(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_balancer_gives_up_an_idle_connection_first() {
        assert!(Limits::new(1).head > Duration::from_secs(60));
    }
}
