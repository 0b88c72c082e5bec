//! Ports 8080 and 9090 of one certain node. A client that may use any node is
//! `cretoai_client::Client`.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use cretoai_client::{
    Credentials, Naming, Server, Submission,
    api::{NodeStatus, PayloadStatus},
};
use cretoai_control::{keys::SecretKey, tls::Expect};
use hyper::{
    Method, Request, StatusCode,
    header::{ACCEPT, CONTENT_TYPE, HeaderValue},
};
use std::{net::SocketAddr, time::Duration};

pub use cretoai_client::{API_PORT, Answer, OCTETS};

/// Port of metrics.
pub const METRICS_PORT: u16 = 9090;
/// How long after its submission a payload may still execute.
const VALID: Duration = Duration::from_secs(30);

/// The place of a payload on the chain, as one node reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The sequence of the decision that ordered the payload.
    pub sequence: u64,
    /// The payload's position in that decision.
    pub index: u32,
    /// The chain hash after that decision.
    pub chain_hash: String,
}

/// A payload as one node returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Its place, as the headers say.
    pub place: Place,
    /// The bytes.
    pub data: Bytes,
}

/// Submits a payload to any node that answers at `address`, by the rule of retrying that all
/// clients share. Each payload has its own connections, so that a Service spreads them.
///
/// # Errors
/// The payload is not final within `limit`.
pub async fn submit_to_any(
    address: SocketAddr,
    data: &Bytes,
    limit: Duration,
) -> Result<PayloadStatus> {
    let servers = [format!("http://{address}")];
    let client = cretoai_client::Client::new(&servers, &Credentials::default())?;
    let submission =
        Submission { data: data.clone(), topic: None, naming: Naming::valid_for(VALID) };
    let told = client.submit(&submission, true, limit).await?;
    if !told.is_final() {
        bail!("payload {} is not final within {} s", told.id, limit.as_secs());
    }
    Ok(told)
}

/// A client of one address. Requests one after the other share a connection.
pub struct Client {
    address: SocketAddr,
    server: Option<Server>,
    limit: Duration,
    /// The key that it shows, if it speaks TLS.
    key: Option<SecretKey>,
}

impl Client {
    /// A client of `address`; connects at the first call.
    pub const fn new(address: SocketAddr) -> Self {
        Self { address, server: None, limit: Duration::from_secs(65), key: None }
    }

    /// The same with another limit for a whole call.
    pub const fn with_limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// The same, which speaks TLS and shows this key, if there is one.
    pub fn with_key(self, key: Option<SecretKey>) -> Self {
        Self { key, ..self }
    }

    /// One request, whose URI is a path.
    ///
    /// # Errors
    /// No answer came, or not in time.
    pub async fn call(&mut self, request: Request<Bytes>) -> Result<Answer> {
        let server = match &self.server {
            Some(server) => server,
            None => {
                let address = self.address;
                let server = match &self.key {
                    Some(key) => Server::known(&format!("https://{address}"), key, Expect::Any)?,
                    None => Server::new(&format!("http://{address}"), &Credentials::default())?,
                };
                &*self.server.insert(server)
            }
        };
        Ok(server.call(request, self.limit).await?)
    }

    /// A request with a path and a body.
    pub fn request(
        &self,
        method: Method,
        path: &str,
        content_type: Option<&str>,
        body: Bytes,
    ) -> Result<Request<Bytes>> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(content_type) = content_type {
            request = request.header(CONTENT_TYPE, content_type);
        }
        Ok(request.body(body)?)
    }

    /// Asks for a path.
    ///
    /// # Errors
    /// No answer.
    pub async fn get(&mut self, path: &str) -> Result<Answer> {
        let request = self.request(Method::GET, path, None, Bytes::new())?;
        self.call(request).await
    }

    /// Submits a payload and waits for its outcome at most `wait`. The request has a key, so that a
    /// pending payload gets 202.
    ///
    /// # Errors
    /// No answer.
    pub async fn post(&mut self, data: Bytes, wait: Duration) -> Result<Answer> {
        let path = format!("/v1/payloads?wait={}", wait.as_millis());
        let mut request = self.request(Method::POST, &path, Some(OCTETS), data)?;
        let naming = cretoai_client::Naming::valid_for(Duration::from_secs(30));
        request.headers_mut().insert("idempotency-key", hex::encode(naming.key).parse()?);
        request.headers_mut().insert("valid-until", naming.valid_until_ms.into());
        self.call(request).await
    }

    /// Submits a payload and demands that it becomes final within `wait`.
    ///
    /// # Errors
    /// It was refused, or is not final in time.
    pub async fn submit(&mut self, data: Bytes, wait: Duration) -> Result<PayloadStatus> {
        let told: PayloadStatus = self.post(data, wait).await?.json()?;
        if !told.is_final() {
            bail!(
                "payload {} is not final after {} ms: outcome {:?}",
                told.id,
                wait.as_millis(),
                told.outcome
            );
        }
        Ok(told)
    }

    /// The node's copy of payload `id`, or nothing, if it is unknown or pending.
    ///
    /// # Errors
    /// No answer, or one without sense.
    pub async fn read(&mut self, id: &str) -> Result<Option<Stored>> {
        let mut request =
            self.request(Method::GET, &format!("/v1/payloads/{id}"), None, Bytes::new())?;
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static(OCTETS));
        let answer = self.call(request).await?;
        if answer.status == StatusCode::NOT_FOUND || answer.status == StatusCode::ACCEPTED {
            return Ok(None);
        }
        if answer.status != StatusCode::OK {
            bail!("reading {id} from {}: {} {}", self.address, answer.status, answer.message());
        }
        let place = || {
            Some(Place {
                sequence: answer.header("x-creto-sequence")?.parse().ok()?,
                index: answer.header("x-creto-index")?.parse().ok()?,
                chain_hash: answer.header("x-creto-chain-hash")?.to_owned(),
            })
        };
        Ok(place().map(|place| Stored { place, data: answer.body.clone() }))
    }

    /// The node's account of itself.
    ///
    /// # Errors
    /// No answer, or one without sense.
    pub async fn status(&mut self) -> Result<NodeStatus> {
        let answer = self.get("/v1/status").await?;
        answer.json().with_context(|| format!("the status of {}", self.address))
    }
}

/// All series of a metric: their labels, in braces, and their values.
pub fn series<'t>(text: &'t str, name: &'t str) -> impl Iterator<Item = (&'t str, f64)> {
    text.lines().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let ours = labels.is_empty() || labels.starts_with('{');
        ours.then(|| Some((labels, value.parse().ok()?)))?
    })
}

/// The sum of all series of a metric whose labels contain `label`.
pub fn metric(text: &str, name: &str, label: &str) -> f64 {
    series(text, name).filter(|(labels, _)| labels.contains(label)).map(|(_, value)| value).sum()
}
