//! A loopback server with the subset of the S3 and Google Cloud Storage XML APIs that backups use,
//! and with the token endpoints of the three clouds. It rejects every other request.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Request, Response, request::Parts};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};

/// The token in a pod's projected volume.
pub const POD_TOKEN: &str = "projected-token";
/// The credential that the token endpoints issue.
pub const ISSUED: &str = "issued-credential";
/// Keys per page of a listing.
const PAGE: usize = 5;

#[derive(Default)]
pub struct State {
    /// What the `Authorization` header must contain.
    credential: &'static str,
    pub objects: BTreeMap<String, Bytes>,
    pub archived: BTreeSet<String>,
    pub requires_md5: bool,
    /// List the entries of the trash as a year older than all else.
    pub has_old_trash: bool,
    /// Respond to a read of a missing object with 403, as Ceph does.
    pub hides_missing: bool,
    /// The number of reads that find no object, as if it were written just after them.
    pub early_reads: usize,
    /// Report a lock on manifests, and refuse to set any.
    pub locks_manifests: bool,
    /// The status and code with which overwrites are refused.
    pub immutable: Option<(u16, &'static str)>,
    pub object_reads: usize,
    /// The key of each download.
    pub read_paths: Vec<String>,
    /// The sizes of all objects that were read, including manifests.
    pub read_bytes: usize,
    pub refuses_deletes: bool,
    pub is_read_only: bool,
    /// Refuse writes, as the destination of Azure's object replication does.
    pub is_replication_target: bool,
    /// Refuse the listings whose query contains this.
    pub unlistable: Option<String>,
    /// The number of requests for Object Lock that get SlowDown. If set, later ones succeed.
    pub slow_locks: Option<usize>,
    pub requests: usize,
    /// The number of those requests that were listings.
    pub listings: usize,
    pub latency: Duration,
    /// Use the page size of real servers.
    pub has_long_pages: bool,
    /// List ETags, as real servers do. They are constant, so the test must not change an object.
    pub lists_e_tags: bool,
    /// The number of writes and deletes after which every request is refused.
    pub writes_left: Option<usize>,
}

#[derive(Clone)]
pub struct Mock {
    pub url: String,
    state: Arc<Mutex<State>>,
}

impl Mock {
    /// Serves the bucket `chains` to requests whose `Authorization` contains `credential`.
    pub async fn start(credential: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mock = Self { url, state: Arc::new(State { credential, ..State::default() }.into()) };
        let server = mock.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).unwrap();
                tokio::spawn(server.clone().serve(stream));
            }
        });
        mock
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) -> hyper::Result<()> {
        let service = service_fn(|request: Request<Incoming>| {
            let mock = self.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await?.to_bytes();
                let latency = mock.state().latency;
                if !latency.is_zero() {
                    tokio::time::sleep(latency).await;
                }
                let response =
                    token(&head, &body).unwrap_or_else(|| mock.state().store(&head, body));
                Ok::<_, hyper::Error>(response.map(Full::new))
            }
        });
        http1::Builder::new().serve_connection(TokioIo::new(stream), service).await
    }
}

fn respond(status: u16, body: impl Into<Bytes>) -> Response<Bytes> {
    let body = body.into();
    let response = Response::builder()
        .status(status)
        .header("content-length", body.len())
        .header("etag", "\"1\"")
        .header("last-modified", "Wed, 01 Jan 2025 00:00:00 GMT");
    response.body(body).unwrap()
}

fn respond_with_range(head: &Parts, content: &Bytes) -> Response<Bytes> {
    let range =
        header(head, "range").strip_prefix("bytes=").and_then(|range| range.split_once('-'));
    let Some((first, last)) = range else { return respond(200, content.clone()) };
    let (first, last) = (first.parse::<usize>().unwrap(), last.parse::<usize>().unwrap());
    if first >= content.len() {
        return error(416, "InvalidRange");
    }
    let last = last.min(content.len() - 1);
    let mut response = respond(206, content.slice(first..=last));
    let range = format!("bytes {first}-{last}/{}", content.len());
    response.headers_mut().insert("content-range", range.parse().unwrap());
    response
}

fn error(status: u16, code: &str) -> Response<Bytes> {
    respond(status, format!("<Error><Code>{code}</Code></Error>"))
}

fn header<'a>(head: &'a Parts, name: &str) -> &'a str {
    head.headers.get(name).map_or("", |value| value.to_str().unwrap())
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8().unwrap().into_owned()
}

fn parameters(form: &str) -> BTreeMap<&str, String> {
    let pairs = form.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (name, decoded(&value.replace('+', " ")))).collect()
}

/// Responds to a request for credentials, if it is one.
fn token(head: &Parts, body: &[u8]) -> Option<Response<Bytes>> {
    let expiry = "2100-01-01T00:00:00Z";
    let aws = serde_json::json!({
        "AccessKeyId": ISSUED, "SecretAccessKey": "s", "Token": "t", "Expiration": expiry,
    });
    let oauth = serde_json::json!({
        "access_token": ISSUED, "expires_in": 3600, "expires_on": "4102444800",
    });
    let has = |form: &str, name: &str, value: &str| {
        parameters(form).get(name).is_some_and(|found| found == value)
    };
    let (query, form) = (head.uri.query().unwrap_or_default(), String::from_utf8_lossy(body));
    let has_session = header(head, "x-aws-ec2-metadata-token") == "session";
    let (is_valid, body) = match head.uri.path() {
        "/sts" => (
            has(query, "WebIdentityToken", POD_TOKEN) && has(query, "RoleArn", "arn:role"),
            format!(
                "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
                 <AccessKeyId>{ISSUED}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                 <SessionToken>t</SessionToken><Expiration>{expiry}</Expiration></Credentials>\
                 </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
            ),
        ),
        "/pod-identity" => (header(head, "authorization") == POD_TOKEN, aws.to_string()),
        "/latest/api/token" => (head.method == "PUT", "session".to_owned()),
        "/latest/meta-data/iam/security-credentials/" => (has_session, "role".to_owned()),
        "/latest/meta-data/iam/security-credentials/role" => (has_session, aws.to_string()),
        "/tenant/oauth2/v2.0/token" => (
            has(&form, "client_assertion", POD_TOKEN) || has(&form, "client_secret", "secret"),
            oauth.to_string(),
        ),
        "/managed-identity" => (header(head, "metadata") == "true", oauth.to_string()),
        "/computeMetadata/v1/instance/service-accounts/default/token" => {
            (header(head, "metadata-flavor") == "Google", oauth.to_string())
        }
        _ => return None,
    };
    Some(if is_valid { respond(200, body) } else { error(400, "InvalidIdentityToken") })
}

impl State {
    fn store(&mut self, head: &Parts, body: Bytes) -> Response<Bytes> {
        self.requests += 1;
        self.listings += usize::from(head.uri.query().is_some_and(|it| it.contains("list-type")));
        match &mut self.writes_left {
            Some(0) => return error(403, "AccessDenied"),
            Some(left) if ["PUT", "DELETE"].contains(&head.method.as_str()) => *left -= 1,
            _ => {}
        }
        let query = head.uri.query().unwrap_or_default();
        if !header(head, "authorization").contains(self.credential)
            && !query.contains(self.credential)
        {
            return error(403, "AccessDenied");
        }
        let path = decoded(head.uri.path());
        let Some(key) = path.strip_prefix("/chains") else { return error(404, "NoSuchBucket") };
        let (key, parameters) = (key.trim_start_matches('/'), parameters(query));
        let exclusive = header(head, "if-none-match") == "*"
            || header(head, "x-goog-if-generation-match") == "0";
        let md5 = BASE64_STANDARD.encode(Md5::digest(&body));
        match (head.method.as_str(), self.objects.get(key).cloned()) {
            ("GET", _) if self.unlistable.as_deref().is_some_and(|text| query.contains(text)) => {
                error(403, "AccessDenied")
            }
            ("GET", _) if parameters.contains_key("list-type") => self.list(&parameters),
            ("GET", _) if parameters.contains_key("restype") => {
                respond(200, "<EnumerationResults><Blobs/></EnumerationResults>")
            }
            ("PUT", _) if self.is_replication_target => error(409, "BlobOperationNotSupported"),
            ("PUT" | "DELETE", _) if self.is_read_only => error(403, "AccessDenied"),
            ("PUT", _) if query == "retention" && self.slow_locks == Some(0) => respond(200, ""),
            ("PUT", _) if query == "retention" && self.slow_locks.is_some() => {
                self.slow_locks = self.slow_locks.map(|left| left - 1);
                error(503, "SlowDown")
            }
            _ if !query.is_empty() || key.is_empty() => error(403, "AccessDenied"),
            ("PUT", _) if self.requires_md5 && header(head, "content-md5") != md5 => {
                error(400, "MissingContentMD5")
            }
            ("PUT", _)
                if self.requires_md5 && !header(head, "authorization").contains("content-md5") =>
            {
                error(403, "AccessDenied")
            }
            ("DELETE", Some(_)) if self.refuses_deletes => error(403, "RetentionPolicyNotMet"),
            ("PUT", Some(_)) if exclusive => error(412, "PreconditionFailed"),
            ("PUT", _) => {
                if let Some((status, code)) =
                    self.immutable.filter(|_| self.objects.contains_key(key))
                {
                    return error(status, code);
                }
                self.archived.remove(key);
                self.objects.insert(key.to_owned(), body);
                respond(200, "")
            }
            ("GET", Some(_)) if self.early_reads > 0 => {
                self.early_reads -= 1;
                error(403, "AccessDenied")
            }
            ("GET" | "HEAD", None) if self.hides_missing => error(403, "AccessDenied"),
            ("GET" | "HEAD" | "DELETE", None) => error(404, "NoSuchKey"),
            ("GET", _) if self.archived.contains(key) => error(403, "InvalidObjectState"),
            ("GET" | "HEAD", Some(content)) => {
                self.read_paths.extend((head.method == "GET").then(|| key.to_string()));
                self.object_reads += usize::from(head.method == "GET" && key.contains("/objects/"));
                self.read_bytes += if head.method == "GET" { content.len() } else { 0 };
                let mut response = respond_with_range(head, &content);
                if self.locks_manifests && key.contains("/backups/") {
                    let (headers, until) = (response.headers_mut(), "2100-01-01T00:00:00Z");
                    headers.insert("x-amz-object-lock-mode", "COMPLIANCE".parse().unwrap());
                    headers.insert("x-amz-object-lock-retain-until-date", until.parse().unwrap());
                }
                response
            }
            ("DELETE", _) => {
                self.objects.remove(key);
                respond(204, "")
            }
            _ => error(405, "MethodNotAllowed"),
        }
    }

    fn list(&self, parameters: &BTreeMap<&str, String>) -> Response<Bytes> {
        let parameter = |name| parameters.get(name).map_or("", String::as_str);
        let (prefix, after) =
            (parameter("prefix"), parameter("continuation-token").max(parameter("start-after")));
        if parameter("delimiter") == "/" {
            let below = self.objects.keys().filter_map(|key| key.strip_prefix(prefix));
            let names: BTreeSet<_> = below.filter_map(|key| Some(key.split_once('/')?.0)).collect();
            let entry =
                |name| format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>");
            let entries: String = names.into_iter().map(entry).collect();
            return respond(200, format!("<ListBucketResult>{entries}</ListBucketResult>"));
        }
        let matches =
            |(key, _): &(&String, &Bytes)| key.starts_with(prefix) && key.as_str() > after;
        let size = if self.has_long_pages { 1000 } else { PAGE };
        let page: Vec<_> = self.objects.iter().filter(matches).take(size).collect();
        let mut xml = String::from("<ListBucketResult>");
        let e_tag = if self.lists_e_tags { "<ETag>\"1\"</ETag>" } else { "" };
        for (key, content) in &page {
            let year = if self.has_old_trash && key.contains("/trash/") { 2024 } else { 2025 };
            xml += &format!(
                "<Contents><Key>{key}</Key><Size>{}</Size>{e_tag}\
                 <LastModified>{year}-01-01T00:00:00Z</LastModified></Contents>",
                content.len()
            );
        }
        if let Some((last, _)) = page.get(size - 1) {
            xml += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        respond(200, xml + "</ListBucketResult>")
    }
}
