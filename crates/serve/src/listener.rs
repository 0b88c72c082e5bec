//! The accept loop of one port, and the life of one connection.

use crate::{
    body::{Arriving, Leaving},
    common::{PeerCertificate, Watch, closed, is_event_stream, report},
    deadline::ConnectionTimer,
    exchange::{Exchange, SERVED},
    guarded::Guarded,
    http2::{self, Session},
    limits::Limits,
    places::{Handshake, Places, Seat, Taken},
    refusal,
    shedding::shed,
    socket::Socket,
};
use bytes::Bytes;
use http_body::Body;
use http_body_util::Either;
use hyper::{
    Request, Response,
    body::Incoming,
    header::{CONNECTION, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use std::{convert::Infallible, error::Error, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

/// The first byte of a TLS handshake. No request of HTTP begins with it.
const HANDSHAKE: u8 = 0x16;
/// The shortest accept queue.
const MIN_BACKLOG: usize = 128;
/// The pause in accepting connections after an error.
const REST: Duration = Duration::from_millis(20);

/// The reason why a port could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("TCP {address} cannot be bound: {source}; is another node running here, or {key} taken?")]
pub struct BindError {
    address: SocketAddr,
    key: &'static str,
    source: io::Error,
}

/// A bound port that is not served yet.
pub struct Listener {
    listener: TcpListener,
    limits: Limits,
    tls: Option<TlsAcceptor>,
    /// Whether a caller may do without TLS.
    plain: bool,
}

impl Listener {
    /// Binds `address`; `key` names the setting that chose it.
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn bind(
        address: SocketAddr,
        key: &'static str,
        limits: Limits,
    ) -> Result<Self, BindError> {
        let failed = |source| BindError { address, key, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        // A client that overflows the accept queue waits a second for its SYN to be retransmitted.
        // A full port can evict all its idle connections once per grace period, so a queue of the
        // same size does not let a flood delay others for longer than that.
        let backlog = i32::try_from(limits.places.max(MIN_BACKLOG)).unwrap_or(i32::MAX);
        SockRef::from(&listener).listen(backlog).map_err(failed)?;
        Ok(Self { listener, limits, tls: None, plain: true })
    }

    /// Demands TLS with this configuration.
    #[must_use]
    pub fn with_tls(mut self, config: rustls::ServerConfig) -> Self {
        self.plain = false;
        self.offer_tls(config)
    }

    /// Offers TLS with this configuration, beside plain HTTP.
    #[must_use]
    pub fn offer_tls(mut self, mut config: rustls::ServerConfig) -> Self {
        if self.limits.http2_streams > 0 {
            config.alpn_protocols = vec![http2::ALPN.to_vec(), b"http/1.1".to_vec()];
        }
        self.tls = Some(TlsAcceptor::from(Arc::new(config)));
        self
    }

    /// The address of the listener.
    ///
    /// # Errors
    /// When the socket is gone.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `closing` turns true, then gives requests at work some time to finish.
    pub async fn serve<F, R, B>(
        self,
        service: F,
        watch: Arc<dyn Watch>,
        mut closing: watch::Receiver<bool>,
    ) where
        F: Fn(Request<Arriving>) -> R + Clone + Send + Sync + 'static,
        R: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes> + Unpin + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let places = Places::new(self.limits);
        let mut open = JoinSet::new();
        let mut failing = false;
        loop {
            watch.open(open.len());
            let (stream, from) = tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        // File descriptors have run out, or the caller has already gone. Neither is
                        // a reason to stop. A series of such errors gets one line in the log.
                        if !std::mem::replace(&mut failing, true) {
                            tracing::warn!(%error, "no connection could be accepted");
                        }
                        sleep(REST).await;
                        continue;
                    }
                },
                Some(_) = open.join_next() => continue,
                () = closed(&mut closing) => break,
            };
            failing = false;
            let seat = loop {
                match places.take(from.ip()) {
                    Taken::Seat(seat) => break Some(seat),
                    Taken::Share => {
                        watch.refused("share");
                        if self.plain {
                            refuse(&stream);
                        }
                        break None;
                    }
                    Taken::Full => {}
                }
                // Every place is at work. This caller is the head of the queue, and the system's
                // backlog is the rest.
                tokio::select! {
                    () = places.freed.notified() => {}
                    () = sleep(REST) => {}
                    () = closed(&mut closing) => break None,
                }
            };
            let Some(seat) = seat else { continue };
            let mut connection = Connection {
                limits: self.limits,
                tls: self.tls.clone(),
                plain: self.plain,
                watch: Arc::clone(&watch),
                closing: closing.clone(),
            };
            let service = service.clone();
            open.spawn(async move {
                let exchange = Arc::clone(&seat.exchange);
                let watch = Arc::clone(&connection.watch);
                let served = connection.serve(stream, &seat, service);
                tokio::select! {
                    () = SERVED.scope(Arc::clone(&exchange), served) => {}
                    () = exchange.evicted.notified() => watch.refused("evicted"),
                }
                drop(seat);
            });
        }
        drop(self.listener);
        let drained =
            timeout(self.limits.drain, async { while open.join_next().await.is_some() {} });
        if drained.await.is_err() {
            tracing::warn!(
                "requests were still at work {} s after the port closed and are cut off",
                self.limits.drain.as_secs()
            );
        }
    }
}

/// Tells a caller without a place the reason. The caller may miss the answer, and then sees a
/// closed connection.
fn refuse(stream: &TcpStream) {
    if let Err(error) = stream.try_write(&refusal::of_share()) {
        tracing::trace!(%error, "a refused caller was gone already");
    }
}

struct Connection {
    limits: Limits,
    tls: Option<TlsAcceptor>,
    plain: bool,
    watch: Arc<dyn Watch>,
    closing: watch::Receiver<bool>,
}

impl Connection {
    /// Serves a caller once its first byte is there. The state of TLS and HTTP takes several KB. It
    /// lies in a box, so that a silent caller does without it.
    async fn serve<F, R, B>(&mut self, stream: TcpStream, seat: &Seat, service: F)
    where
        F: Fn(Request<Arriving>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes> + Unpin + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        if let Err(error) = prepare(&stream, &self.limits) {
            return tracing::debug!(%error, "a connection was gone before it was served");
        }
        let mut first = [0; 1];
        let limit = if self.plain { self.limits.head } else { self.limits.first_byte };
        let spoke = tokio::select! {
            spoke = timeout(limit, stream.peek(&mut first)) => spoke,
            () = closed(&mut self.closing) => return,
        };
        match spoke {
            Ok(Ok(1)) => {}
            // A caller that goes without a word.
            Ok(_) if self.plain => return,
            _ => return self.watch.refused("silent"),
        }
        Box::pin(self.speak(first, stream, seat, service)).await;
    }

    /// Speaks TLS or plain HTTP with a caller, as its first byte says.
    async fn speak<F, R, B>(&mut self, first: [u8; 1], stream: TcpStream, seat: &Seat, service: F)
    where
        F: Fn(Request<Arriving>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes> + Unpin + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let Some(tls) = self.tls.clone().filter(|_| first == [HANDSHAKE]) else {
            if self.plain {
                if self.limits.http2_streams > 0 && http2::has_preface(&stream).await {
                    let session = self.session(seat, None);
                    return Box::pin(session.serve(stream, service, &mut self.closing)).await;
                }
                return self.requests(stream, None, seat, service).await;
            }
            self.watch.refused("handshake");
            return self.demand_tls(first, stream, seat).await;
        };
        let Some(turn) = self.turn(seat).await else { return self.watch.refused("busy") };
        match timeout(self.limits.handshake, tls.accept(stream)).await {
            Ok(Ok(stream)) => {
                drop(turn);
                let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                let peer = shown.map(|shown| PeerCertificate(shown.clone().into_owned()));
                if stream.get_ref().1.alpn_protocol() == Some(http2::ALPN) {
                    let session = self.session(seat, peer);
                    return Box::pin(session.serve(stream, service, &mut self.closing)).await;
                }
                self.requests(stream, peer, seat, service).await;
            }
            Ok(Err(error)) => self.watch.refused(self.watch.why(&error)),
            Err(_) => self.watch.refused("timeout"),
        }
    }

    fn session(&self, seat: &Seat, peer: Option<PeerCertificate>) -> Arc<Session> {
        Session::new(self.limits, seat, peer, Arc::clone(&self.watch))
    }

    /// Answers a caller that does not speak TLS.
    async fn demand_tls(&self, [first]: [u8; 1], stream: TcpStream, seat: &Seat) {
        let mut stream = Guarded::new(stream, Arc::clone(&seat.exchange), self.limits);
        let answer = async {
            stream.write_all(&refusal::of_plain(first)).await?;
            stream.shutdown().await
        };
        if let Err(error) = answer.await {
            tracing::trace!(%error, "a caller without TLS was gone already");
        }
    }

    /// The turn of this caller to make a handshake. A caller waits for it: a gateway opens many
    /// connections at once, and so do many clients behind the address of one load balancer.
    async fn turn(&self, seat: &Seat) -> Option<Handshake> {
        let turn = async {
            loop {
                match seat.handshake() {
                    Ok(turn) => return turn,
                    Err(pause) => sleep(pause).await,
                }
            }
        };
        timeout(self.limits.handshake, turn).await.ok()
    }

    async fn requests<F, R, B>(
        &mut self,
        stream: impl Socket,
        peer: Option<PeerCertificate>,
        seat: &Seat,
        service: F,
    ) where
        F: Fn(Request<Arriving>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes> + Unpin + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let limits = self.limits;
        let caller = seat.caller;
        let (exchange, watch) = (&seat.exchange, &self.watch);
        let service = service_fn(|request: Request<Incoming>| {
            let exchange = Arc::clone(exchange);
            let version = request.version();
            let mut request =
                request.map(|body| Arriving::new(body, version, Arc::clone(&exchange)));
            request.extensions_mut().insert(caller);
            if let Some(peer) = &peer {
                request.extensions_mut().insert(peer.clone());
            }
            let admitted = if seat.admit() {
                Ok(service(request))
            } else {
                watch.refused("share");
                Err(Box::pin(shed(request, limits.linger)))
            };
            async move {
                let response = match admitted {
                    Ok(response) => response.await.map(Either::Left),
                    Err(refusal) => refusal.await.map(Either::Right),
                };
                Ok::<_, Infallible>(leave(response, exchange, limits.age))
            }
        });
        let connection = http1::Builder::new()
            .timer(ConnectionTimer)
            .keep_alive(limits.keep_alive)
            .header_read_timeout(limits.head)
            .max_buf_size(limits.buffer)
            .serve_connection(
                TokioIo::new(Guarded::new(stream, Arc::clone(exchange), limits)),
                service,
            );
        let mut connection = std::pin::pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = closed(&mut self.closing) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
            () = sleep(limits.age) => {
                let mut limit = limits.overtime;
                if exchange.is_idle() {
                    // The caller may be sending its next request just now. The answer to that one
                    // says that the connection ends.
                    limit += limits.head;
                } else {
                    connection.as_mut().graceful_shutdown();
                }
                let mut ended = tokio::select! {
                    ended = timeout(limit, connection.as_mut()) => ended,
                    () = closed(&mut self.closing) => {
                        connection.as_mut().graceful_shutdown();
                        timeout(limit, connection.as_mut()).await
                    }
                };
                if ended.is_err() && exchange.streams() {
                    ended = timeout(limits.stream_overtime, connection).await;
                }
                match ended {
                    Ok(ended) => ended,
                    Err(_) => return self.watch.refused("timeout"),
                }
            }
        };
        report(&*self.watch, ended);
    }
}

/// The answer to an incomplete request is the last one on its connection, and says so. So is the
/// next answer on a connection that has reached `age`.
fn leave<B>(
    mut answer: Response<B>,
    exchange: Arc<Exchange>,
    age: Duration,
) -> Response<Leaving<B>> {
    exchange.answer(is_event_stream(answer.headers()));
    if !exchange.is_whole() || exchange.age() >= age {
        answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    answer.map(|body| Leaving::new(body, exchange))
}

fn prepare(stream: &TcpStream, limits: &Limits) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_send_buffer_size(limits.send_buffer)?;
    // The limit also covers the bytes that the system holds after the connection is closed.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(limits.stall))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use super::*;
    use http_body_util::Full;

    struct Nobody;

    impl Watch for Nobody {
        fn refused(&self, _: &'static str) {}
    }

    /// Other systems limit the accept queue to 128 by default.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn accept_queue_holds_a_burst_up_to_the_connection_limit() {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(any, "--listen", Limits::new(300)).await.unwrap();
        let mut clients = Vec::new();
        while clients.len() < 300 {
            let connect = TcpStream::connect(listener.local_addr().unwrap());
            let connected = timeout(Duration::from_secs(10), connect).await;
            assert!(connected.is_ok(), "the queue is full after {} connections", clients.len());
            clients.push(connected.unwrap().unwrap());
        }
    }

    #[tokio::test]
    async fn a_silent_caller_has_no_room_for_tls_and_http() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let limits = Limits::new(1);
        let Taken::Seat(seat) = Places::new(limits).take([127, 0, 0, 1].into()) else { panic!() };
        let (_close, closing) = watch::channel(false);
        let mut connection =
            Connection { limits, tls: None, plain: true, watch: Arc::new(Nobody), closing };
        let service =
            |_: Request<Arriving>| std::future::ready(Response::new(Full::<Bytes>::default()));
        let served = connection.serve(stream, &seat, service);
        assert!(size_of_val(&served) < 1_536, "{} bytes", size_of_val(&served));
    }
}
