//! `cretoai-backup proxy`: lends a pod's access to its bucket to `kubectl creto restore`.
//!
//! It serves S3's GetObject, HeadObject and ListObjectsV2 for one prefix, whichever store has it.
//! It listens on loopback, so only a port-forward reaches it. Objects pass as they are stored, so
//! the backup key stays with the client.

use anyhow::Result;
use axum::{
    Router,
    body::Body,
    extract::{self, Query, Request, State},
    http::{HeaderMap, Method, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use clap::Args;
use cretoai_bucket::{
    backend::{bucket::Bucket, environment::Environment, http::Most},
    dir::listing_error,
};
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt};
use object_store::{Error, GetOptions, ObjectMeta, ObjectStore, path::Path};
use serde_json::Value;
use std::{collections::HashMap, net::Ipv4Addr, sync::Arc, time::Duration};
use tokio::net::TcpListener;

/// The objects in one page of a listing.
const PAGE_OBJECTS: usize = 1000;
/// The client waits for 30 s, and should get the store's error instead of a timeout.
const RETRY: Duration = Duration::from_secs(10);
/// No object of an archive is larger.
const MAX_OBJECT_BYTES: u64 = 2 << 30;

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    bucket: Bucket,
    /// The port on loopback.
    #[arg(long)]
    port: u16,
    /// The hash of the access key ID that requests must have. Other users of the client's machine
    /// can reach its port-forward too.
    #[arg(long, value_name = "HASH")]
    token_hash: Hash,
}

struct Proxy {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    token_hash: Hash,
}

type Failure = (StatusCode, String);

pub async fn run(Arguments { bucket, port, token_hash }: Arguments) -> Result<Value> {
    let bucket = Bucket { retry: RETRY, ..bucket };
    let store = bucket.open_with(&Environment::of_process())?;
    let proxy = Arc::new(Proxy { store, prefix: bucket.location()?.1.into(), token_hash });
    let router = Router::new()
        .route("/{bucket}", get(list))
        .route("/{bucket}/{*key}", get(read))
        .layer(middleware::from_fn_with_state(Arc::clone(&proxy), authorize))
        .with_state(proxy);
    axum::serve(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?, router).await?;
    Ok(Value::Null)
}

fn denied(why: &str) -> Failure {
    (StatusCode::FORBIDDEN, format!("AccessDenied: {why}"))
}

/// Passes the store's own message on, because it has the code that tells the cause.
fn failed(error: Error) -> Failure {
    let status = match error {
        Error::NotFound { .. } => StatusCode::NOT_FOUND,
        Error::NotModified { .. } => StatusCode::NOT_MODIFIED,
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => StatusCode::FORBIDDEN,
        // The request was retried here already, and the client would retry a 5xx.
        _ => StatusCode::FAILED_DEPENDENCY,
    };
    (status, error.to_string())
}

async fn authorize(State(proxy): State<Arc<Proxy>>, request: Request, next: Next) -> Response {
    let signature = request.headers().get(header::AUTHORIZATION).and_then(|it| it.to_str().ok());
    let token = signature.and_then(|text| text.split_once("Credential=")?.1.split('/').next());
    if token.is_none_or(|token| Hash::of_bytes(token.as_bytes()) != proxy.token_hash) {
        return denied("the token is wrong").into_response();
    }
    if !request.method().is_safe() {
        return denied("this proxy only reads").into_response();
    }
    next.run(request).await
}

impl Proxy {
    fn path(&self, key: &str) -> Result<Path, Failure> {
        let path = Path::parse(key).ok().filter(|path| path.prefix_matches(&self.prefix));
        path.ok_or_else(|| denied("the key is outside the destination's prefix"))
    }
}

async fn read(
    State(proxy): State<Arc<Proxy>>,
    extract::Path((_, key)): extract::Path<(String, String)>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let range = text(header::RANGE).and_then(|range| {
        let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
        Some(first.parse::<u64>().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
    });
    let mut options = GetOptions::new()
        .with_head(method == Method::HEAD)
        .with_range(range.clone())
        .with_if_none_match(text(header::IF_NONE_MATCH));
    options.extensions.insert(Most(MAX_OBJECT_BYTES));
    let found = proxy.store.get_opts(&proxy.path(&key)?, options).await.map_err(failed)?;
    let (start, end) = (found.range.start, found.range.end);
    let mut response = Response::builder()
        .header(header::CONTENT_LENGTH, end - start)
        .header(header::LAST_MODIFIED, found.meta.last_modified.to_rfc2822());
    if let Some(e_tag) = &found.meta.e_tag {
        response = response.header(header::ETAG, e_tag);
    }
    if range.is_some() {
        let range = format!("bytes {start}-{}/{}", end.saturating_sub(1), found.meta.size);
        response =
            response.status(StatusCode::PARTIAL_CONTENT).header(header::CONTENT_RANGE, range);
    }
    let response = response.body(Body::from_stream(found.into_stream()));
    response.map_err(|error| (StatusCode::FAILED_DEPENDENCY, error.to_string()))
}

fn element(name: &str, text: impl ToString) -> String {
    format!("<{name}>{}</{name}>", text.to_string().replace('&', "&amp;").replace('<', "&lt;"))
}

async fn list(
    State(proxy): State<Arc<Proxy>>,
    Query(query): Query<HashMap<String, String>>,
) -> Result<String, Failure> {
    let (prefix, mut xml) =
        (proxy.path(query.get("prefix").map_or("", String::as_str))?, String::new());
    let failed = |error| failed(listing_error(error));
    let objects = if query.contains_key("delimiter") {
        let listed = proxy.store.list_with_delimiter(Some(&prefix)).await.map_err(failed)?;
        for directory in listed.common_prefixes {
            let prefix = element("Prefix", format_args!("{directory}/"));
            xml += &format!("<CommonPrefixes>{prefix}</CommonPrefixes>");
        }
        listed.objects
    } else {
        // All three clouds list in the order of the keys, so a page's last key is its token.
        let listed = match query.get("continuation-token").or(query.get("start-after")) {
            Some(after) => proxy.store.list_with_offset(Some(&prefix), &proxy.path(after)?),
            None => proxy.store.list(Some(&prefix)),
        };
        let page: Vec<_> = listed.take(PAGE_OBJECTS).try_collect().await.map_err(failed)?;
        let last = page.get(PAGE_OBJECTS - 1);
        xml.extend(last.map(|last| element("NextContinuationToken", &last.location)));
        page
    };
    for ObjectMeta { location, last_modified, size, e_tag, .. } in objects {
        xml += "<Contents>";
        xml.extend([element("Key", location), element("Size", size)]);
        xml += &element("LastModified", last_modified.to_rfc3339());
        xml.extend(e_tag.map(|e_tag| element("ETag", e_tag)));
        xml += "</Contents>";
    }
    Ok(format!("<ListBucketResult>{xml}</ListBucketResult>"))
}
