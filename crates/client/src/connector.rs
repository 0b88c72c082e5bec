//! Opens connections for hyper's client: TCP, then a proxy if one applies, then TLS.

use crate::proxy::{Proxies, port};
use futures::{TryFutureExt, future::BoxFuture};
use hyper::{
    Uri,
    rt::{Read, ReadBufCursor, Write},
};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::{
        legacy::connect::{
            Connected, Connection, HttpConnector,
            dns::Name,
            proxy::{SocksV5, Tunnel},
        },
        proxy::matcher::Intercept,
    },
    rt::TokioIo,
};
use rustls::ClientConfig;
use std::{
    future::ready,
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::net::{TcpStream, lookup_host};
use tower::{BoxError, Service, ServiceExt, service_fn};

/// A connector for `hyper_util`'s client, for `http` and `https` URLs.
///
/// Plain HTTP is forwarded by a proxy and not tunnelled, so such a request needs the header that
/// [`Proxies::authorization`] returns.
#[derive(Clone, Debug)]
pub struct Connector {
    tls: Arc<ClientConfig>,
    proxies: Proxies,
    tcp: Tcp,
}

impl Connector {
    /// `connect_timeout` applies to each IP address of a host.
    #[must_use]
    pub fn new(tls: ClientConfig, proxies: Proxies, connect_timeout: Duration) -> Self {
        Self { tls: Arc::new(tls), proxies, tcp: Tcp { connect_timeout, user_timeout: None } }
    }

    /// Closes a connection whose sent bytes stay unacknowledged for this long.
    #[must_use]
    pub const fn with_user_timeout(mut self, timeout: Duration) -> Self {
        self.tcp.user_timeout = Some(timeout);
        self
    }

    /// A connection that carries the bytes for the destination.
    async fn route(self, destination: Uri) -> Result<Transport, BoxError> {
        let Some(proxy) = self.proxies.intercept(&destination) else {
            let stream = MaybeHttpsStream::Http(self.tcp.oneshot(destination).await?);
            return Ok(Transport { stream, forwarding: false });
        };
        let failed = |source| ProxyError { proxy: proxy.uri().clone(), source }.into();
        self.through(proxy.clone(), destination).await.map_err(failed)
    }

    async fn through(self, proxy: Intercept, destination: Uri) -> Result<Transport, BoxError> {
        let uri = proxy.uri().clone();
        let to_proxy = HttpsConnector::from((self.tcp, self.tls));
        let (stream, forwarding) = match uri.scheme_str() {
            Some(scheme @ ("socks5" | "socks5h")) => {
                let mut socks = SocksV5::new(uri.clone(), self.tcp).local_dns(scheme == "socks5");
                if let Some((user, password)) = proxy.raw_auth() {
                    socks = socks.with_auth(user.to_owned(), password.to_owned());
                }
                let host = destination.host().unwrap_or_default();
                let target: Uri = format!("{host}:{}", port(&destination)).parse()?;
                (MaybeHttpsStream::Http(socks.call(target).await?), false)
            }
            _ if destination.scheme_str() == Some("http") => (to_proxy.oneshot(uri).await?, true),
            _ => {
                let mut tunnel = Tunnel::new(uri, to_proxy);
                if let Some(credentials) = proxy.basic_auth() {
                    tunnel = tunnel.with_auth(credentials.clone());
                }
                (tunnel.call(destination).await?, false)
            }
        };
        Ok(Transport { stream, forwarding })
    }
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<Transport>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        let route = service_fn(|destination| self.clone().route(destination));
        HttpsConnector::from((route, Arc::clone(&self.tls))).call(destination)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("through the proxy {proxy}")]
struct ProxyError {
    /// Without credentials.
    proxy: Uri,
    source: BoxError,
}

#[derive(Clone, Copy, Debug)]
struct Tcp {
    connect_timeout: Duration,
    user_timeout: Option<Duration>,
}

impl Service<Uri> for Tcp {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let this = *self;
        Box::pin(async move {
            let (host, port) = (uri.host().unwrap_or_default(), port(&uri));
            let addresses: Vec<SocketAddr> =
                lookup_host((host.trim_matches(['[', ']']), port)).await?.collect();
            // hyper divides its timeout among a host's addresses, so it gets a share for each.
            let shares = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
            let timeout = this.connect_timeout.saturating_mul(shares);
            let resolved = move |_: Name| ready(Ok::<_, io::Error>(addresses.clone().into_iter()));
            let mut tcp = HttpConnector::new_with_resolver(service_fn(resolved));
            tcp.set_nodelay(true);
            tcp.set_connect_timeout(Some(timeout));
            #[cfg(target_os = "linux")]
            tcp.set_tcp_user_timeout(this.user_timeout);
            let target: Uri = format!("http://{host}:{port}").parse()?;
            let connecting: Self::Future = Box::pin(tcp.call(target).err_into());
            connecting.await
        })
    }
}

/// A connection to a server or to its proxy, below the server's TLS.
#[derive(Debug)]
pub struct Transport {
    stream: MaybeHttpsStream<TokioIo<TcpStream>>,
    /// Whether requests need absolute URLs, because a proxy forwards them.
    forwarding: bool,
}

impl Connection for Transport {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(self.forwarding)
    }
}

impl Read for Transport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl Write for Transport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
