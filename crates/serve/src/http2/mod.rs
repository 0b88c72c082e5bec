//! HTTP/2 connections, under the limits of HTTP/1.1.
//!
//! Each stream counts as one more connection of its client, from its headers until the last byte
//! of its response is written. What closes an HTTP/1.1 connection resets the stream, and what
//! would send `Connection: close` sends GOAWAY.

mod stream;

use crate::{
    body::Arriving,
    common::{PeerCertificate, Watch, closed, is_event_stream, report},
    exchange::Exchange,
    guarded::Guarded,
    limits::Limits,
    places::{Caller, Places, Seat, Taken},
    refusal,
    shedding::Quota,
    socket::Socket,
};
use bytes::Bytes;
use http_body::Body;
use hyper::{
    Method, Request, Response, Uri,
    body::Incoming,
    header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderValue},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use std::{
    error::Error,
    io,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use stream::{Content, Outgoing, STREAM, Stream};
use tokio::{
    net::TcpStream,
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until},
};

/// The protocol's name in ALPN.
pub(crate) const ALPN: &[u8] = b"h2";
/// The start of the client preface. No HTTP/1.1 method has this name.
const PREFACE: &[u8; 4] = b"PRI ";
/// Flow-control windows: the request bytes that may be buffered before the service reads them.
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 512 << 10;
/// A connection may use [`Limits::reserve`] for this many concurrent streams.
const FEW_STREAMS: u64 = 16;
/// HTTP/2 adds 32 bytes to the size of each header field.
const HEADER_OVERHEAD: usize = 4 << 10;

/// Whether a plain connection starts with the client preface. One that arrives in pieces has about
/// a second.
pub(crate) async fn has_preface(socket: &TcpStream) -> bool {
    let mut start = [0; PREFACE.len()];
    for attempt in 0..10 {
        let Ok(length @ 1..) = socket.peek(&mut start).await else { break };
        let is_prefix = start.get(..length) == PREFACE.get(..length);
        if !is_prefix || length == PREFACE.len() {
            return is_prefix;
        }
        // `peek` cannot wait for more bytes than are there.
        sleep(Duration::from_millis(1 << attempt)).await;
    }
    false
}

/// The state that a connection shares with its streams.
pub(crate) struct Session {
    limits: Limits,
    caller: Caller,
    quota: Arc<Quota>,
    peer: Option<PeerCertificate>,
    places: Arc<Places>,
    /// The connection's own: it has a request at work while any stream is open.
    exchange: Arc<Exchange>,
    watch: Arc<dyn Watch>,
    last_stream_ended: Mutex<Instant>,
    go_away: Notify,
    /// Closes the connection, if a stream's buffers cannot be freed otherwise.
    abort: Notify,
}

impl Session {
    pub(crate) fn new(
        limits: Limits,
        seat: &Seat,
        peer: Option<PeerCertificate>,
        watch: Arc<dyn Watch>,
    ) -> Arc<Self> {
        Arc::new(Self {
            limits,
            caller: seat.caller,
            quota: Arc::clone(&seat.quota),
            peer,
            places: Arc::clone(&seat.places),
            exchange: Arc::clone(&seat.exchange),
            watch,
            last_stream_ended: Mutex::new(Instant::now()),
            go_away: Notify::new(),
            abort: Notify::new(),
        })
    }

    fn last_stream_ended(&self) -> MutexGuard<'_, Instant> {
        self.last_stream_ended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A slot and a permit for a new stream. The connection has a slot that cannot be evicted
    /// meanwhile, so it needs a permit too.
    fn admit_stream(&self) -> Taken {
        // A quota that is used up evicts slow requests below, so that case is not refused here.
        let is_reserved = (1..=self.limits.reserve).contains(&self.quota.available());
        if is_reserved && self.exchange.in_flight() > FEW_STREAMS {
            return Taken::Share;
        }
        let (exchange, places) = (Arc::new(self.exchange.new_stream()), &self.places);
        let admit = |exchange: &Exchange| places.admit(self.caller, &self.quota, exchange);
        // The permits come first, because taking a slot may evict a connection.
        if !admit(&self.exchange) || !admit(&exchange) {
            return Taken::Share;
        }
        places.take_for(self.caller, exchange)
    }

    /// Resolves once no stream has been open for `limit`, counted from now at the earliest.
    async fn idle_for(&self, limit: Duration) {
        let mut deadline = Instant::now() + limit;
        loop {
            sleep_until(deadline).await;
            let (now, is_idle) = (Instant::now(), self.exchange.between());
            deadline = (if is_idle { *self.last_stream_ended() } else { now }) + limit;
            if deadline <= now {
                return;
            }
        }
    }

    /// Serves the connection until it ends.
    pub(crate) async fn serve<F, R, B>(
        self: Arc<Self>,
        socket: impl Socket,
        service: F,
        closing: &mut watch::Receiver<bool>,
    ) where
        F: Fn(Request<Arriving>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes> + Unpin + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let limits = self.limits;
        let shared = Arc::new((Arc::clone(&self), service));
        let service = service_fn(move |request: Request<Incoming>| {
            let shared = Arc::clone(&shared);
            async move {
                let (session, service) = &*shared;
                let stream = STREAM.try_with(Arc::clone).map_err(io::Error::other)?;
                let is_head = request.method() == Method::HEAD;
                let request = session.incoming(request, &stream);
                let response = if stream.is_admitted {
                    service(request).await.map(Content::Service)
                } else {
                    drop(request);
                    refusal::of_request().map(|body| Content::Fixed(Some(body)))
                };
                Ok::<_, io::Error>(session.outgoing(response, is_head, stream))
            }
        });
        // Only a stream can have an incomplete request.
        self.exchange.arrived();
        let socket = Guarded::new(socket, Arc::clone(&self.exchange), limits).multiplexed();
        let header_bytes = u32::try_from(limits.buffer + HEADER_OVERHEAD).unwrap_or(u32::MAX);
        let connection = http2::Builder::new(Spawner(Arc::clone(&self)))
            .max_concurrent_streams(limits.http2_streams)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_send_buf_size(limits.send_buffer)
            .max_header_list_size(header_bytes)
            .serve_connection(TokioIo::new(socket), service);
        let mut connection = pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => return report(&*self.watch, ended),
            () = self.abort.notified() => return,
            () = self.go_away.notified() => {}
            () = closed(closing) => {}
            () = sleep(limits.age) => {}
            () = self.idle_for(limits.head) => self.watch.refused("silent"),
        }
        connection.as_mut().graceful_shutdown();
        let overtime = async {
            sleep(limits.overtime).await;
            if self.exchange.streams() {
                sleep(limits.stream_overtime).await;
            }
        };
        tokio::select! {
            ended = connection => report(&*self.watch, ended),
            () = self.abort.notified() => {}
            // A client that does not acknowledge GOAWAY would keep the connection open.
            () = self.idle_for(limits.linger) => {}
            () = overtime => self.watch.refused("timeout"),
        }
    }

    /// A request as the service would get it over HTTP/1.1.
    fn incoming(&self, request: Request<Incoming>, stream: &Stream) -> Request<Arriving> {
        let (mut head, body) = request.into_parts();
        let authority = head.uri.authority().map(|name| HeaderValue::from_str(name.as_str()));
        if let Some(Ok(authority)) = authority {
            head.headers.insert(HOST, authority);
        }
        if let Some(path) = head.uri.path_and_query() {
            head.uri = Uri::from(path.clone());
        }
        head.extensions.insert(self.caller);
        if let Some(peer) = &self.peer {
            head.extensions.insert(peer.clone());
        }
        let mut body = Arriving::new(body, head.version, Arc::clone(&stream.exchange));
        stream.set_unread(body.unread());
        Request::from_parts(head, body)
    }

    /// Does for a response what hyper does only for HTTP/1.1.
    fn outgoing<B: Body<Data = Bytes> + Unpin>(
        &self,
        response: Response<Content<B>>,
        is_head: bool,
        stream: Arc<Stream>,
    ) -> Response<Outgoing<B>> {
        let (mut head, mut content) = response.into_parts();
        if head.headers.remove(CONNECTION).is_some_and(|value| value == "close") {
            self.go_away.notify_one();
        }
        if is_event_stream(&head.headers) {
            stream.exchange.answer(true);
            self.exchange.answer(true);
        }
        if is_head {
            if let Some(length @ 1..) = content.size_hint().exact() {
                head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
            }
            content = Content::Fixed(None);
        }
        Response::from_parts(head, Outgoing { content, stream })
    }
}

/// Runs each stream as a task that holds a connection slot.
#[derive(Clone)]
struct Spawner(Arc<Session>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, future: F) {
        let session = Arc::clone(&self.0);
        // First, so that the stream does not evict its own connection as idle.
        session.exchange.begin_stream();
        let taken = session.admit_stream();
        if let Taken::Seat(seat) = taken {
            let stream = Stream::new(Arc::clone(&seat.exchange), true);
            tokio::spawn(async move {
                stream.run(future, &session).await;
                drop(seat);
                *session.last_stream_ended() = Instant::now();
                session.exchange.end();
            });
            return;
        }
        session.exchange.end();
        session.watch.refused(if matches!(taken, Taken::Share) { "share" } else { "busy" });
        // Refusals take memory too. Beyond their limit, dropping the future resets the stream.
        if let Ok(permit) = Arc::clone(&session.places.refusals).try_acquire_owned() {
            tokio::spawn(async move {
                Stream::new(Arc::new(Exchange::new()), false).run(future, &session).await;
                drop(permit);
            });
        }
    }
}
