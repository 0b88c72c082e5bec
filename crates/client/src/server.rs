//! Requests to one server: a node, a gateway, or a Service before several of them.

use crate::{
    CLIENT_ADDRESS, Connector, Events, FORM, LARGEST_ANSWER, OCTETS, Options, Proxies,
    address::{Address, redacted},
    api::{OutcomeWord, Place, Problem},
    options::{CONNECT, TokenSource, bearer},
    proxy::is_loopback,
    tls::{tls_config, trusting_nothing},
};
use bytes::Bytes;
use cretoai_control::{
    keys::SecretKey,
    tls::{Expect, client_config},
};
use cretoai_entry::Counts;
use cretoai_types::Sequence;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    HeaderMap, Method, Request, StatusCode, Uri,
    body::Incoming,
    header::{
        ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, PROXY_AUTHORIZATION,
        USER_AGENT,
    },
};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use serde::de::DeserializeOwned;
use std::{borrow::Cow, error::Error as StdError, io, net::IpAddr, sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long sent bytes may stay unconfirmed by the other side.
const UNCONFIRMED: Duration = Duration::from_secs(5);
/// How long a connection without a request is kept.
const IDLE: Duration = Duration::from_secs(15);

/// The client's credentials, and the certificates that it believes.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The bearer token.
    pub token: Option<String>,
    /// PEM certificates of the authorities that it believes. The default are the system's.
    pub authorities: Option<Vec<u8>>,
}

impl std::fmt::Debug for Credentials {
    /// Leaves out the token, which is a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// The reason why there is no useful answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// Text that names no server.
    #[error("{0:?} is not the address of a server; use a URL such as http://prod-api:8080")]
    Address(String),
    /// No server is named.
    #[error("no server is set; give a URL such as http://prod-api:8080")]
    NoServer,
    /// Certificates that cannot be read.
    #[error("the CA certificates cannot be used: {0}")]
    Authorities(String),
    /// A key, and an address without TLS.
    #[error("{0:?} has no TLS, which a client key needs; the URL must begin with https://")]
    Plain(String),
    /// A token or a password, and the address of another host without TLS.
    #[error("{0} has no TLS, so the network could read the token or password; use https://")]
    Cleartext(String),
    /// A key that cannot be used for TLS.
    #[error("the key cannot be used: {0}")]
    Key(String),
    /// A token with characters that no header has.
    #[error("a header cannot carry this token; a token is one line of ASCII")]
    Token,
    /// A path, query or header that no request has.
    #[error("cannot build the request: {0}")]
    Request(String),
    /// The connection did not open, or broke.
    #[error("{server}: {reason}")]
    Broken {
        /// The server's address.
        server: String,
        /// The reason.
        reason: String,
        /// Whether the server may have got the request.
        begun: bool,
    },
    /// The server did not prove who it is.
    #[error("the certificate of {server} is not trusted: {reason}")]
    Untrusted {
        /// The server's address.
        server: String,
        /// The reason.
        reason: String,
    },
    /// There was no answer in time.
    #[error("{server} did not respond within {:.1} s", .limit.as_secs_f64())]
    Silent {
        /// The server's address.
        server: String,
        /// The time that it had.
        limit: Duration,
    },
    /// The server said no.
    #[error("{sentence}")]
    Refused {
        /// The status of the response.
        status: StatusCode,
        /// The word for programs; empty if the answer was no problem document.
        code: String,
        /// The server's sentence, which says what is wrong and what to do.
        sentence: String,
    },
    /// The server lacks history that a quorum signed.
    #[error(
        "{server} rolled back: {reason}; use another server, and report this to the chain's \
         operators"
    )]
    RolledBack {
        /// The server's address.
        server: String,
        /// The history that it lacks.
        reason: String,
    },
    /// A search or a count has left out events that may match.
    #[error("the result is incomplete: {reason}")]
    Incomplete {
        /// The causes, such as `pruned`, `damaged_records`, `unevaluated` or `too_many_groups`.
        codes: Vec<String>,
        /// What is missing, and what to do.
        reason: String,
        /// What a count has counted. Its numbers are lower bounds.
        counts: Option<Box<Counts>>,
    },
    /// The answer has another form than the API's.
    #[error("{server} sent an unexpected response: {reason}")]
    Form {
        /// The server's address.
        server: String,
        /// The fault in the answer.
        reason: String,
    },
}

impl Error {
    /// Whether another server, or the same one later, may answer otherwise.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        match self {
            // A server that is only a little behind will soon have the signed point.
            Self::Broken { .. }
            | Self::Untrusted { .. }
            | Self::Silent { .. }
            | Self::RolledBack { .. }
            | Self::Form { .. } => true,
            Self::Refused { status, .. } => is_passing(*status),
            _ => false,
        }
    }

    /// Whether the server may have got the request, although it gave no useful answer.
    #[must_use]
    pub const fn may_have_arrived(&self) -> bool {
        matches!(self, Self::Broken { begun: true, .. } | Self::Silent { .. } | Self::Form { .. })
    }
}

pub(crate) fn is_passing(status: StatusCode) -> bool {
    status == StatusCode::REQUEST_TIMEOUT
        || status == StatusCode::TOO_MANY_REQUESTS
        || status.is_server_error()
}

/// An answer, whole.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The address of the server that gave it.
    pub server: Arc<str>,
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
}

impl Answer {
    /// Whether another server, or the same one later, may answer otherwise.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        is_passing(self.status)
    }

    /// The problem document, if it is one.
    #[must_use]
    pub fn problem(&self) -> Option<Problem> {
        if self.status.is_success() { None } else { serde_json::from_slice(&self.body).ok() }
    }

    /// The sentence of a problem, or the beginning of the body.
    #[must_use]
    pub fn message(&self) -> String {
        self.problem().map_or_else(
            || String::from_utf8_lossy(&self.body).chars().take(200).collect(),
            |problem| problem.sentence(),
        )
    }

    /// A header, as text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Where a decision put the payload that the answer is about, as its headers say.
    #[must_use]
    pub fn place(&self) -> Option<Place> {
        let outcome: OutcomeWord =
            serde_json::from_value(self.header("x-creto-outcome")?.into()).ok()?;
        Some(Place {
            sequence: Sequence(self.header("x-creto-sequence")?.parse().ok()?),
            index: self.header("x-creto-index")?.parse().ok()?,
            chain_hash: self.header("x-creto-chain-hash")?.parse().ok()?,
            time_ms: self.header("x-creto-time-ms")?.parse().ok()?,
            outcome: outcome.outcome(None)?,
        })
    }

    /// The answer, if it is a success.
    ///
    /// # Errors
    /// [`Error::Refused`].
    pub fn success(self) -> Result<Self, Error> {
        if self.status.is_success() {
            return Ok(self);
        }
        Err(self.refusal())
    }

    /// Returns the error that a response other than a success reports.
    pub(crate) fn refusal(&self) -> Error {
        let (code, sentence) = match self.problem() {
            Some(problem) => (problem.code.clone(), problem.sentence()),
            None => (String::new(), format!("{} {}: {}", self.server, self.status, self.cause())),
        };
        Error::Refused { status: self.status, code, sentence }
    }

    /// Describes an error response that is no problem document, and so is not the API's own.
    fn cause(&self) -> String {
        match self.header("location").filter(|_| self.status.is_redirection()) {
            Some(target) => {
                // The query of a sign-in page is long, and may hold a secret.
                let target = redacted(target.split(['?', '#']).next().unwrap_or_default());
                format!(
                    "redirected to {target:.200}; redirects are not followed, so if the ledger \
                     has moved there, use that address"
                )
            }
            None if media_type(&self.headers).as_deref() == Some("text/html") => {
                "an HTML page from a proxy or another service, not from the ledger".to_owned()
            }
            None => self.message().replace(char::is_control, " "),
        }
    }

    /// The body of a successful binary response: a payload, a receipt or a genesis.
    ///
    /// # Errors
    /// [`Error::Refused`], or [`Error::Form`] for another content type.
    pub fn octets(self) -> Result<Bytes, Error> {
        let answer = self.success()?;
        if media_type(&answer.headers).as_deref() == Some(OCTETS) {
            return Ok(answer.body);
        }
        Err(foreign(&answer.server, &answer.headers))
    }

    /// The JSON in the body.
    ///
    /// # Errors
    /// [`Error::Refused`], or [`Error::Form`].
    pub fn json<T: DeserializeOwned>(self) -> Result<T, Error> {
        let answer = self.success()?;
        serde_json::from_slice(&answer.body).map_err(|error| Error::Form {
            server: answer.server.to_string(),
            reason: error.to_string(),
        })
    }
}

/// The content type in lower case, without parameters.
pub(crate) fn media_type(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    Some(value.split(';').next()?.trim().to_ascii_lowercase())
}

/// The error for a successful response whose content type the API does not send there.
pub(crate) fn foreign(server: &str, headers: &HeaderMap) -> Error {
    let found = media_type(headers).unwrap_or_else(|| "missing".to_owned());
    let reason = format!(
        "its content type is {found:.80}, so it is not from the ledger; check the URL, and whether \
         a proxy asks you to sign in"
    );
    Error::Form { server: server.to_owned(), reason }
}

/// One server. Clones share its connections.
#[derive(Clone)]
pub struct Server {
    base: Arc<str>,
    http: Client<Connector, Full<Bytes>>,
    authorization: Option<HeaderValue>,
    /// Takes precedence over `authorization`.
    token_source: Option<TokenSource>,
    proxy_authorization: Option<HeaderValue>,
    /// The address of the client for which a gateway asks.
    client: Option<HeaderValue>,
    /// Whether reads accept a server that is not current.
    stale: bool,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Server").field(&self.base).finish()
    }
}

impl Server {
    /// The server at a base URL, such as `http://prod-api:8080` or `https://example.com/ledger`.
    /// Connections are direct, whatever proxy the environment names.
    ///
    /// # Errors
    /// The URL, the token or the certificates are malformed.
    pub fn new(address: &str, credentials: &Credentials) -> Result<Self, Error> {
        Self::with_options(address, &Options::new(credentials.clone()))
    }

    /// As [`Self::new`], with proxies, a client certificate or a renewable token. A user and a
    /// password in the URL are sent as basic authentication.
    ///
    /// # Errors
    /// As [`Self::new`]. Also, a client certificate needs TLS, and a password excludes a token.
    /// Without [`Options::allow_http`], a token or a password for another host needs TLS too.
    pub fn with_options(address: &str, options: &Options) -> Result<Self, Error> {
        let address = Address::parse(address)?;
        let token = options.credentials.token.as_deref().map(bearer).transpose()?;
        let has_token = token.is_some() || options.token_source.is_some();
        if address.basic.is_some() && has_token {
            return Err(Error::Request(format!(
                "the URL of {} has a password and a token is set; both need the Authorization \
                 header, so remove one",
                address.base
            )));
        }
        if options.identity.is_some() && !address.is_https() {
            return Err(Error::Plain(address.base.to_string()));
        }
        let proxies = options.proxies.clone().unwrap_or_default();
        let uri: Uri =
            address.base.parse().map_err(|_| Error::Address(address.base.to_string()))?;
        let is_local = uri.host().is_some_and(|host| is_loopback(&host.to_lowercase()));
        let is_exposed = !address.is_https() && !is_local;
        if (has_token || address.basic.is_some()) && is_exposed && !options.allow_http {
            return Err(Error::Cleartext(address.base.to_string()));
        }
        let ca = options.credentials.authorities.as_deref();
        let tls = if ca.is_some() || address.is_https() || proxies.intercept(&uri).is_some() {
            tls_config(ca, options.identity.as_ref())?
        } else {
            trusting_nothing()?
        };
        Ok(Self {
            authorization: token.or(address.basic),
            token_source: options.token_source.clone(),
            proxy_authorization: proxies.authorization(&uri),
            stale: options.stale,
            ..Self::over(address.base, Connector::new(tls, proxies, options.connect_timeout))
        })
    }

    /// The server at a base address that begins with https. It has to prove an expected key, and
    /// the client shows its own.
    ///
    /// # Errors
    /// The address has no meaning or no TLS, or the key cannot be used.
    pub fn known(address: &str, own: &SecretKey, expect: Expect) -> Result<Self, Error> {
        let address = Address::parse(address)?;
        if !address.is_https() {
            return Err(Error::Plain(address.base.to_string()));
        }
        let tls = client_config(own, expect, b"http/1.1");
        let mut tls = tls.map_err(|error| Error::Key(error.to_string()))?;
        tls.alpn_protocols.clear();
        Ok(Self::over(address.base, Connector::new(tls, Proxies::default(), CONNECT)))
    }

    fn over(base: Arc<str>, connector: Connector) -> Self {
        let http = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE)
            .pool_timer(TokioTimer::new())
            .build(connector.with_user_timeout(UNCONFIRMED));
        Self {
            base,
            http,
            authorization: None,
            token_source: None,
            proxy_authorization: None,
            client: None,
            stale: false,
        }
    }

    /// The same server, asked for a client at this address. Only a node that knows the caller as
    /// its gateway believes the address.
    #[must_use]
    pub fn on_behalf_of(self, client: IpAddr) -> Self {
        Self { client: HeaderValue::from_str(&client.to_string()).ok(), ..self }
    }

    /// The server's base address.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.base
    }

    /// The address as a shared text.
    pub(crate) fn shared_address(&self) -> Arc<str> {
        Arc::clone(&self.base)
    }

    /// The `Authorization` header of the next request.
    async fn authorization(&self, limit: Duration) -> Result<Option<HeaderValue>, Error> {
        let Some(source) = &self.token_source else { return Ok(self.authorization.clone()) };
        let token = timeout(limit, source()).await.unwrap_or_else(|late| Err(late.into()));
        bearer(&token.map_err(|error| Error::Request(format!("no token: {error}")))?).map(Some)
    }

    /// If there is a token source: its current token, and this server with that token fixed.
    pub(crate) async fn with_current_token(
        &self,
        limit: Duration,
    ) -> Result<(Cow<'_, Self>, Option<HeaderValue>), Error> {
        if self.token_source.is_none() {
            return Ok((Cow::Borrowed(self), None));
        }
        let token = self.authorization(limit).await?;
        let fixed = Self { authorization: token.clone(), token_source: None, ..self.clone() };
        Ok((Cow::Owned(fixed), token))
    }

    /// Sends a request whose URI is a path, and gives the answer as soon as its head is there.
    pub(crate) async fn begin(
        &self,
        request: Request<Bytes>,
        limit: Duration,
    ) -> Result<hyper::Response<Incoming>, Error> {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let is_read = head.method == Method::GET
            || head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind == FORM);
        let stale = match head.uri.query() {
            _ if !(self.stale && is_read && path.starts_with("/v1/")) => "",
            Some("") => "stale=true",
            Some(_) => "&stale=true",
            None => "?stale=true",
        };
        head.uri = format!("{}{path}{stale}", self.base)
            .parse()
            .map_err(|error: hyper::http::uri::InvalidUri| Error::Request(error.to_string()))?;
        let agent = concat!("cretoai/", env!("CARGO_PKG_VERSION"));
        head.headers.insert(USER_AGENT, HeaderValue::from_static(agent));
        if let Some(value) = self.authorization(limit).await? {
            head.headers.insert(AUTHORIZATION, value);
        }
        if let Some(value) = &self.proxy_authorization {
            head.headers.insert(PROXY_AUTHORIZATION, value.clone());
        }
        if let Some(client) = &self.client {
            head.headers.insert(CLIENT_ADDRESS, client.clone());
        }
        let request = Request::from_parts(head, Full::new(body));
        match timeout(limit, self.http.request(request)).await {
            Ok(answer) => answer.map_err(|error| self.broken(&error, !error.is_connect())),
            Err(_) => Err(Error::Silent { server: self.base.to_string(), limit }),
        }
    }

    /// The whole answer that has begun. Each part of it has to come within `limit`.
    ///
    /// # Errors
    /// The rest of the answer does not come.
    pub async fn finish(
        &self,
        answer: hyper::Response<Incoming>,
        limit: Duration,
    ) -> Result<Answer, Error> {
        let (head, body) = answer.into_parts();
        let mut body = Limited::new(body, LARGEST_ANSWER);
        let mut bytes: Vec<u8> = Vec::new();
        loop {
            match timeout(limit, body.frame()).await {
                Ok(None) => break,
                Ok(Some(Ok(frame))) => {
                    if let Some(part) = frame.data_ref() {
                        bytes.extend_from_slice(part);
                    }
                }
                Ok(Some(Err(error))) => return Err(self.broken(&*error, true)),
                Err(_) => return Err(Error::Silent { server: self.base.to_string(), limit }),
            }
        }
        let server = self.shared_address();
        Ok(Answer { server, status: head.status, headers: head.headers, body: bytes.into() })
    }

    /// Sends a request whose URI is a path; the whole answer has to be there within `limit`.
    ///
    /// # Errors
    /// There is no answer. Every status is an answer.
    pub async fn call(&self, request: Request<Bytes>, limit: Duration) -> Result<Answer, Error> {
        self.exchange(request, LARGEST_ANSWER, limit).await
    }

    /// As [`Self::call`]. An answer whose body has more than `largest` bytes is an error.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn exchange(
        &self,
        request: Request<Bytes>,
        largest: usize,
        limit: Duration,
    ) -> Result<Answer, Error> {
        let exchange = async {
            let (head, body) = self.begin(request, limit).await?.into_parts();
            let body = Limited::new(body, largest).collect().await;
            let body = body.map_err(|error| self.broken(&*error, true))?.to_bytes();
            let server = self.shared_address();
            Ok::<_, Error>(Answer { server, status: head.status, headers: head.headers, body })
        };
        let silent = || Err(Error::Silent { server: self.base.to_string(), limit });
        timeout(limit, exchange).await.unwrap_or_else(|_| silent())
    }

    /// Asks for a path.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn get(&self, path: &str, limit: Duration) -> Result<Answer, Error> {
        self.call(request(Method::GET, path, &[], Bytes::new())?, limit).await
    }

    /// Sends bytes to a path. An answer whose body has more than `largest` bytes is an error.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn post(
        &self,
        path: &str,
        body: Vec<u8>,
        largest: usize,
        limit: Duration,
    ) -> Result<Answer, Error> {
        let request = request(Method::POST, path, &[(CONTENT_TYPE, OCTETS)], body.into())?;
        self.exchange(request, largest, limit).await
    }

    /// Asks for a path, as JSON.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn get_json(&self, path: &str, limit: Duration) -> Result<Answer, Error> {
        self.call(request(Method::GET, path, &JSON, Bytes::new())?, limit).await
    }

    /// As [`Self::get_json`], but sends the percent-encoded `parameters` in the body of a POST, so
    /// that they appear in no URL. Searches, counts and exports accept that.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn post_form(
        &self,
        path: &str,
        parameters: &str,
        limit: Duration,
    ) -> Result<Answer, Error> {
        self.call(form_request(path, parameters.to_owned(), "application/json")?, limit).await
    }

    /// Asks for a path, and gives the answer as soon as its head is there.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn open(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<hyper::Response<Incoming>, Error> {
        self.begin(request(Method::GET, path, &[], Bytes::new())?, limit).await
    }

    /// Opens a stream of events.
    ///
    /// # Errors
    /// The server does not answer within `limit`, or refuses.
    pub async fn events(&self, path: &str, limit: Duration) -> Result<Events, Error> {
        self.stream_of(self.open(path, limit).await?, limit).await
    }

    /// As [`Self::events`], and asks for a media type.
    ///
    /// # Errors
    /// As there.
    pub async fn events_as(
        &self,
        path: &str,
        accept: &str,
        limit: Duration,
    ) -> Result<Events, Error> {
        let request = request(Method::GET, path, &[(hyper::header::ACCEPT, accept)], Bytes::new())?;
        self.stream_of(self.begin(request, limit).await?, limit).await
    }

    /// The events in a response, or the error that it reports.
    pub(crate) async fn stream_of(
        &self,
        answer: hyper::Response<Incoming>,
        limit: Duration,
    ) -> Result<Events, Error> {
        if answer.status() == StatusCode::OK {
            if media_type(answer.headers()).as_deref() != Some("text/event-stream") {
                return Err(foreign(&self.base, answer.headers()));
            }
            return Ok(Events::new(self.shared_address(), answer.into_body()));
        }
        let (head, body) = answer.into_parts();
        let body = timeout(limit, Limited::new(body, LARGEST_ANSWER).collect()).await;
        let body = body.ok().and_then(Result::ok).map(http_body_util::Collected::to_bytes);
        let (server, body) = (self.shared_address(), body.unwrap_or_default());
        let answer = Answer { server, status: head.status, headers: head.headers, body };
        let reason = answer.status.to_string();
        // No success but 200 begins a stream.
        answer.success()?;
        Err(Error::Form { server: self.base.to_string(), reason })
    }

    fn broken(&self, error: &(dyn StdError + 'static), begun: bool) -> Error {
        let (server, reason) = (self.base.to_string(), causes(error));
        if is_untrusted(error) {
            return Error::Untrusted { server, reason };
        }
        Error::Broken { server, reason, begun }
    }
}

/// Whether the cause is a certificate that does not verify. An error of I/O has another one within,
/// and does not name it as its source.
fn is_untrusted(error: &(dyn StdError + 'static)) -> bool {
    let is_certificate =
        |error: &rustls::Error| matches!(error, rustls::Error::InvalidCertificate(_));
    let within: Option<&(dyn StdError + 'static)> =
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(within) => Some(within),
            None => error.source(),
        };
    error.downcast_ref().is_some_and(is_certificate) || within.is_some_and(is_untrusted)
}

/// An error and its causes: hyper's own sentence names none.
pub(crate) fn causes(error: &(dyn StdError + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

/// The header of a client that prefers JSON to bytes.
pub(crate) const JSON: [(HeaderName, &str); 1] = [(ACCEPT, "application/json")];

/// A search, count or export with its parameters in the body, where no proxy logs them.
pub(crate) fn form_request(
    path: &str,
    parameters: String,
    accept: &str,
) -> Result<Request<Bytes>, Error> {
    request(Method::POST, path, &[(CONTENT_TYPE, FORM), (ACCEPT, accept)], parameters.into())
}

/// A request for a path.
pub(crate) fn request(
    method: Method,
    path: &str,
    headers: &[(HeaderName, &str)],
    body: Bytes,
) -> Result<Request<Bytes>, Error> {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        // As a string, a value would have to be ASCII.
        request = request.header(name, value.as_bytes());
    }
    request.body(body).map_err(|error| Error::Request(error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn only_a_certificate_that_does_not_verify_is_untrusted() {
        let refused = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        let words = refused.to_string();
        // The connector wraps the error of its connection once more.
        let wrapped = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, refused));
        assert!(is_untrusted(&wrapped) && causes(&wrapped).contains(&words));
        assert!(!is_untrusted(&io::Error::other(io::Error::other(words))));
        assert!(!is_untrusted(&io::Error::other(rustls::Error::DecryptError)));
    }

    #[test]
    fn secret_goes_to_another_host_only_over_tls_unless_http_is_allowed() {
        let token = Options::new(Credentials { token: Some("t".into()), authorities: None });
        let anonymous = Options::new(Credentials::default());
        let renewed = anonymous.clone().token_source(|| async { Ok("t".to_owned()) });
        let exposed = [
            ("http://ledger.example", &token),
            ("HTTP://localhost.example:8080", &renewed),
            ("http://user:password@ledger.example", &anonymous),
        ];
        for (url, options) in exposed {
            assert!(
                matches!(Server::with_options(url, options), Err(Error::Cleartext(_))),
                "{url}"
            );
            assert!(Server::with_options(url, &options.clone().allow_http(true)).is_ok(), "{url}");
        }
        for url in ["http://LocalHost:1", "http://127.0.0.2", "http://[::1]:1"] {
            assert!(Server::with_options(url, &token).is_ok(), "{url}");
        }
        assert!(Server::with_options("http://ledger.example", &anonymous).is_ok());
    }

    #[test]
    fn credentials_without_meaning_are_refused_and_never_printed() {
        let with = |token: Option<&str>, authorities: Option<&[u8]>| Credentials {
            token: token.map(Into::into),
            authorities: authorities.map(Into::into),
        };
        let server = |credentials| Server::new("https://a", &credentials).map(drop).unwrap_err();
        assert!(matches!(server(with(Some("a\nb"), None)), Error::Token));
        assert!(matches!(server(with(None, Some(b"no certificate"))), Error::Authorities(_)));
        assert!(!format!("{:?}", with(Some("secret"), None)).contains("secret"));
    }
}
