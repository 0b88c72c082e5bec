//! How a client connects and authenticates.

use crate::{Credentials, Error, Identity, Proxies};
use futures::future::BoxFuture;
use hyper::header::HeaderValue;
use std::{io, sync::Arc, time::Duration};

/// How long each address of a host may take to accept a connection. A pod that vanished sends no
/// reset, so its address would otherwise block a client for minutes.
pub(crate) const CONNECT: Duration = Duration::from_secs(1);

pub(crate) type TokenSource = Arc<dyn Fn() -> BoxFuture<'static, io::Result<String>> + Send + Sync>;

/// Settings for [`Server::with_options`](crate::Server::with_options) and
/// [`Client::with_options`](crate::Client::with_options).
#[derive(Clone)]
pub struct Options {
    pub(crate) credentials: Credentials,
    pub(crate) proxies: Option<Proxies>,
    pub(crate) identity: Option<Identity>,
    pub(crate) token_source: Option<TokenSource>,
    pub(crate) connect_timeout: Duration,
    pub(crate) coalescing: bool,
    pub(crate) stale: bool,
    pub(crate) allow_http: bool,
}

impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options").field("proxies", &self.proxies).finish_non_exhaustive()
    }
}

impl Options {
    /// Direct connections with these credentials.
    #[must_use]
    pub const fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            proxies: None,
            identity: None,
            token_source: None,
            connect_timeout: CONNECT,
            coalescing: true,
            stale: false,
            allow_http: false,
        }
    }

    /// Connects through these proxies, usually [`Proxies::from_env`].
    #[must_use]
    pub fn proxies(self, proxies: Proxies) -> Self {
        Self { proxies: Some(proxies), ..self }
    }

    /// Presents this client certificate.
    #[must_use]
    pub fn identity(self, identity: Identity) -> Self {
        Self { identity: Some(identity), ..self }
    }

    /// Calls `source` for the bearer token of every request, in place of a fixed token.
    #[must_use]
    pub fn token_source<F>(self, source: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<String>> + Send + 'static,
    {
        let source: TokenSource = Arc::new(move || Box::pin(source()));
        Self { token_source: Some(source), ..self }
    }

    /// How long each IP address of a host may take to accept a connection. The default is 1 s.
    #[must_use]
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Whether concurrent calls of [`Client::submit`](crate::Client::submit) share batch requests.
    /// The default is true.
    #[must_use]
    pub fn coalescing(self, coalescing: bool) -> Self {
        Self { coalescing, ..self }
    }

    /// Whether a server that cannot prove that it is current may respond to reads all the same.
    /// [`Client::stale_since`](crate::Client::stale_since) then says how old they are. The default
    /// is false.
    #[must_use]
    pub fn stale(self, stale: bool) -> Self {
        Self { stale, ..self }
    }

    /// Whether a token or a password may go to another host without TLS, as within a service mesh
    /// that encrypts by itself. The default is false.
    #[must_use]
    pub fn allow_http(self, allow_http: bool) -> Self {
        Self { allow_http, ..self }
    }
}

/// The `Authorization` header for a token.
pub(crate) fn bearer(token: &str) -> Result<HeaderValue, Error> {
    let value = HeaderValue::try_from(format!("Bearer {}", token.trim()).into_bytes());
    let mut value = value.map_err(|_| Error::Token)?;
    value.set_sensitive(true);
    Ok(value)
}
