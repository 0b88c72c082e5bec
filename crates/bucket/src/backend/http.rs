//! The HTTP client behind `object_store`: HTTP/1.1 over rustls, with proxies and a custom CA.
//!
//! A response is read completely before it counts, so a connection that breaks within the body is
//! retried too. An object larger than its limit is not read. Every request may be repeated, because
//! an object's name determines its content.

use super::{azure_batch, environment::Environment, ignored_range};
use crate::BackupError;
use ::http::{
    HeaderValue, Method, Response, StatusCode, Uri,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION},
};
use async_trait::async_trait;
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use cretoai_client::{Proxies, tls_config};
use futures::TryFutureExt;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use md5::{Digest, Md5};
use object_store::{
    ClientOptions,
    aws::{AwsAuthorizer, AwsCredentialProvider},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
        HttpResponse, HttpResponseBody, HttpService,
    },
};
use std::{
    error::Error,
    io,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// How long a connection may take to open.
const CONNECT: Duration = Duration::from_secs(5);
/// The fewest bytes a second. A server that takes or gives fewer is asked again.
const SLOWEST: u64 = 128 << 10;
/// The kind of error after which the S3 client repeats any request, also a conditional one.
const REPEATED: HttpErrorKind = HttpErrorKind::Request;
/// The most bytes of an answer that is no object: a list of a thousand names, or an error.
const MAX_ANSWER: u64 = 16 << 20;

/// The most bytes that the object of a request has, as an extension of that request.
#[derive(Clone, Copy, Debug)]
pub struct Most(pub u64);

/// The body of a 403 to a listing or a batch. `object_store` has a type for that status only if the
/// request is for one object.
#[derive(Debug, thiserror::Error)]
#[error("the server responded with 403 Forbidden: {0}")]
pub(crate) struct AccessDenied(pub(crate) String);

/// An HTTP client.
pub type Https = Client<cretoai_client::Connector, HttpRequestBody>;

/// Sends the requests of one store, including those for its tokens.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    /// For the store itself.
    store: Https,
    /// For other hosts, such as a token service. The store's CA does not apply to them.
    public: Https,
    /// For the cloud's agents on this machine, which no proxy can reach.
    local: Https,
    proxies: Proxies,
    /// The host of the store's endpoint, if one is set.
    host: Option<String>,
    /// Whether the server has asked for a checksum.
    needs_md5: Arc<AtomicBool>,
    /// The credentials and region of an S3 store. AWS refuses a checksum that is not signed.
    signer: Arc<OnceLock<(AwsCredentialProvider, String)>>,
    /// The time that the server may take to respond, in addition to the transfer.
    patience: Duration,
}

/// A client that trusts only the certificates in `ca`, or the system's CAs without it.
pub fn client(ca: Option<&[u8]>, proxies: Proxies) -> Result<Https, BackupError> {
    let tls = tls_config(ca, None).map_err(|error| BackupError::Settings(error.to_string()))?;
    let connector = cretoai_client::Connector::new(tls, proxies, CONNECT);
    Ok(Client::builder(TokioExecutor::new()).build(connector))
}

/// The value of the `Content-MD5` header.
pub(crate) fn content_md5(body: &[u8]) -> String {
    BASE64_STANDARD.encode(Md5::digest(body))
}

/// Whether `host` is a metadata service or the EKS Pod Identity agent.
fn is_cloud_agent(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => address.is_link_local(),
        Ok(IpAddr::V6(address)) => matches!(address.segments(), [0xfd00, 0xec2, ..]),
        Err(_) => host == "metadata.google.internal",
    }
}

/// Retries everything except a rejected certificate, which stays rejected.
fn transport_error(error: hyper_util::client::legacy::Error) -> HttpError {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let is_final = causes.any(|cause| cause.to_string().contains("invalid peer certificate"));
    HttpError::new(if is_final { HttpErrorKind::Unknown } else { REPEATED }, error)
}

impl Connector {
    pub(crate) fn new(
        ca: Option<&[u8]>,
        endpoint: Option<&str>,
        patience: Duration,
        environment: &Environment,
    ) -> Result<Self, BackupError> {
        let proxies = Proxies::from_variables(|name| environment.get(name).map(str::to_owned));
        let store = client(ca, proxies.clone())?;
        let endpoint = endpoint.and_then(|endpoint| endpoint.parse::<Uri>().ok());
        Ok(Self {
            public: if ca.is_some() { client(None, proxies.clone())? } else { store.clone() },
            local: client(ca, Proxies::default())?,
            store,
            proxies,
            host: endpoint.and_then(|uri| uri.host().map(str::to_lowercase)),
            needs_md5: Arc::default(),
            signer: Arc::default(),
            patience,
        })
    }

    pub(crate) fn sign_with(&self, credentials: AwsCredentialProvider, region: &str) {
        self.signer.get_or_init(|| (credentials, region.to_owned()));
    }

    /// Renews the signature of an S3 request after its headers have changed.
    async fn sign_again(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        // Requests for the credentials themselves are not signed.
        if let Some((credentials, region)) = self.signer.get()
            && request.headers_mut().remove(AUTHORIZATION).is_some()
        {
            let credential = credentials.get_credential().await?;
            AwsAuthorizer::new(&credential, "s3", region).try_authorize(request, None)?;
        }
        Ok(())
    }

    /// Selects the client for a request, and adds the proxy's credentials if it needs them.
    fn route(&self, request: &mut HttpRequest) -> &Https {
        let host = request.uri().host().unwrap_or_default().to_lowercase();
        if is_cloud_agent(&host) {
            return &self.local;
        }
        if let Some(credentials) = self.proxies.authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials);
        }
        let is_store = |own: &String| host == *own || host.ends_with(&format!(".{own}"));
        if self.host.as_ref().is_none_or(is_store) { &self.store } else { &self.public }
    }

    /// Waits no longer than it takes to send or receive so many bytes.
    async fn in_time<T>(
        &self,
        bytes: u64,
        exchange: impl Future<Output = Result<T, HttpError>>,
    ) -> Result<T, HttpError> {
        let limit = self.patience + Duration::from_secs(bytes / SLOWEST);
        tokio::time::timeout(limit, exchange).await.unwrap_or_else(|_| {
            let why = format!("the server took longer than {limit:?}");
            Err(HttpError::new(REPEATED, io::Error::new(io::ErrorKind::TimedOut, why)))
        })
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<Response<Bytes>, HttpError> {
        let sent = request.body().content_length() as u64;
        let most = request.extensions().get::<Most>().copied();
        let range = ignored_range::requested(request.headers());
        let response = self.route(&mut request).request(request).map_err(transport_error);
        let (mut head, body) = self.in_time(sent, response).await?.into_parts();
        // The S3 client repeats a request after any status from 500 on, and a server that lacks a
        // function lacks it the next time, too.
        if head.status == StatusCode::NOT_IMPLEMENTED {
            head.status = StatusCode::BAD_REQUEST;
        }
        // An answer without a length is short: a list, or an error.
        let length = body.size_hint().exact().unwrap_or_default();
        if let Some(range) = range.filter(|_| head.status == StatusCode::OK) {
            let passed = length.max(range.end);
            let cut = ignored_range::cut(head, body, range);
            return self
                .in_time(passed, cut.map_err(|error| HttpError::new(REPEATED, error)))
                .await;
        }
        let most = most.filter(|_| head.status.is_success());
        if most.is_some_and(|Most(most)| length > most) {
            // The caller sees the length in the head, and refuses the object.
            return Ok(Response::from_parts(head, Bytes::new()));
        }
        let most = most.map_or(MAX_ANSWER, |Most(most)| most);
        let body = Limited::new(body, usize::try_from(most).unwrap_or(usize::MAX)).collect();
        let body = body.map_err(|error| HttpError::new_boxed(REPEATED, error));
        let body = self.in_time(length, body).await?.to_bytes();
        Ok(Response::from_parts(head, body))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connector {
    /// Buckets with Object Lock reject an upload without a checksum. Such an upload is repeated
    /// with `Content-MD5`, which later uploads then carry from the start.
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_upload = request.method() == Method::PUT;
        if !is_upload || !self.needs_md5.load(Ordering::Relaxed) {
            let mut response = self.exchange(request.clone()).await?;
            let is_batch = azure_batch::is_batch(request.uri());
            if is_batch {
                response = azure_batch::classify(response);
            }
            if response.status() == StatusCode::FORBIDDEN && (is_batch || is_listing(request.uri()))
            {
                let body = String::from_utf8_lossy(response.body()).into_owned();
                return Err(HttpError::new(HttpErrorKind::Unknown, AccessDenied(body)));
            }
            if !is_upload || !asks_for_checksum(&response) {
                return Ok(response.map(HttpResponseBody::from));
            }
            self.needs_md5.store(true, Ordering::Relaxed);
        }
        let body = request.body().clone().collect().await?.to_bytes();
        let checksum = HeaderValue::from_str(&content_md5(&body));
        let checksum = checksum.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        request.headers_mut().insert("content-md5", checksum);
        self.sign_again(&mut request).await.map_err(|error| HttpError::new(REPEATED, error))?;
        Ok(self.exchange(request).await?.map(HttpResponseBody::from))
    }
}

/// Whether this is a listing of S3 or Google, or of Azure.
fn is_listing(uri: &Uri) -> bool {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    parameters.any(|parameter| ["list-type=2", "comp=list"].contains(&parameter))
}

fn asks_for_checksum(response: &Response<Bytes>) -> bool {
    let text = String::from_utf8_lossy(response.body()).to_lowercase();
    response.status() == StatusCode::BAD_REQUEST
        && ["md5", "checksum"].iter().any(|word| text.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_link_local_cloud_agents_bypass_the_proxy() {
        for host in ["169.254.170.23", "[fd00:ec2::23]", "metadata.google.internal"] {
            assert!(is_cloud_agent(host), "{host}");
        }
        for host in ["10.0.0.1", "[fd00::1]", "sts.eu-west-1.amazonaws.com"] {
            assert!(!is_cloud_agent(host), "{host}");
        }
    }
}
