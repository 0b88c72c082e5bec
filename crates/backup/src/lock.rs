//! Extends S3 Object Lock on the objects that a new backup shares with older ones.
//!
//! A bucket's default retention counts from an object's creation, and backups reuse old segments.
//! Invariant: after [`Locks::extend`], no object of a backup unlocks before its manifest does.

use crate::http::Connector;
use ::http::{Method, Request, response::Parts};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use object_store::{
    aws::{AwsAuthorizer, AwsCredentialProvider},
    client::{HttpRequestBody, HttpService},
    path::Path,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;

/// Concurrent requests.
const CONCURRENCY: usize = 16;
/// Attempts for each request, and the backoff after the first.
const ATTEMPTS: u32 = 4;
const BACKOFF: Duration = Duration::from_millis(500);
/// The characters that Signature Version 4 escapes in a path.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// The Object Lock API of one bucket, which `object_store` does not cover.
pub(crate) struct Locks {
    /// The bucket's URL, without a trailing slash.
    pub(crate) url: String,
    pub(crate) region: String,
    pub(crate) credentials: AwsCredentialProvider,
    pub(crate) connector: Connector,
}

impl std::fmt::Debug for Locks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Locks").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The retention of one object.
struct Retention {
    mode: &'static str,
    until: Timestamp,
}

impl Locks {
    /// Locks `objects` for as long as `manifest` is locked. Does nothing if it is not.
    pub(crate) async fn extend(&self, manifest: &Path, objects: Vec<Path>) -> Result<(), String> {
        let Some(wanted) = self.retention(manifest).await? else { return Ok(()) };
        let requests = stream::iter(objects).map(|object| self.extend_one(object, &wanted));
        requests.buffer_unordered(CONCURRENCY).try_collect().await
    }

    async fn extend_one(&self, object: Path, wanted: &Retention) -> Result<(), String> {
        let Retention { mode, until } = wanted;
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{mode}</Mode>\
             <RetainUntilDate>{until}</RetainUntilDate></Retention>"
        );
        let Err(refusal) = self.send(Method::PUT, &object, "?retention", body).await else {
            return Ok(());
        };
        // Servers refuse to shorten a lock.
        match self.retention(&object).await {
            Ok(Some(found)) if found.until >= *until => Ok(()),
            _ => Err(refusal),
        }
    }

    async fn retention(&self, object: &Path) -> Result<Option<Retention>, String> {
        let head = self.send(Method::HEAD, object, "", String::new()).await?;
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let mode = header("x-amz-object-lock-mode");
        let mode = ["GOVERNANCE", "COMPLIANCE"].into_iter().find(|known| mode == Some(*known));
        let until = header("x-amz-object-lock-retain-until-date").and_then(|it| it.parse().ok());
        Ok(mode.zip(until).map(|(mode, until)| Retention { mode, until }))
    }

    async fn send(
        &self,
        method: Method,
        object: &Path,
        query: &str,
        body: String,
    ) -> Result<Parts, String> {
        let failed = |why: &dyn std::fmt::Display| format!("{method} {object}{query}: {why}");
        let url = format!("{}/{}{query}", self.url, utf8_percent_encode(object.as_ref(), ESCAPED));
        let mut attempt = 1;
        loop {
            let mut request = Request::builder().method(&method).uri(&url);
            if !body.is_empty() {
                request = request.header("content-md5", crate::http::content_md5(body.as_bytes()));
            }
            let request = request.body(HttpRequestBody::from(body.clone()));
            let mut request = request.map_err(|error| failed(&error))?;
            let credential = self.credentials.get_credential().await;
            let credential = credential.map_err(|error| failed(&error))?;
            let signed = AwsAuthorizer::new(&credential, "s3", &self.region)
                .try_authorize(&mut request, None);
            signed.map_err(|error| failed(&error))?;
            let why = match self.connector.call(request).await.map(|it| it.into_parts().0) {
                Ok(head) if head.status.is_success() => return Ok(head),
                Ok(head) if head.status.is_client_error() => return Err(failed(&head.status)),
                Ok(head) => failed(&head.status),
                Err(error) => failed(&error),
            };
            if attempt == ATTEMPTS {
                return Err(why);
            }
            tokio::time::sleep(BACKOFF * attempt).await;
            attempt += 1;
        }
    }
}
