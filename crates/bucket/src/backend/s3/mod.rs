//! Signed requests for the parts of the S3 API that `object_store` does not cover.

mod lock;
mod undelete;

use super::http::Connector;
use ::http::{Method, Request, StatusCode};
use object_store::{
    aws::{AwsAuthorizer, AwsCredentialProvider},
    client::{HttpRequestBody, HttpResponse, HttpService},
    path::Path,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;
use tokio::time::Instant;

/// Concurrent requests.
const CONCURRENCY: usize = 16;
/// The backoff after the first failure. It doubles up to the maximum.
const BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// The characters that Signature Version 4 escapes in a path.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// One bucket.
pub(crate) struct S3Api {
    /// The bucket's URL, without a trailing slash.
    pub(crate) url: String,
    pub(crate) region: String,
    pub(crate) credentials: AwsCredentialProvider,
    pub(crate) connector: Connector,
    /// How long a failed request is repeated.
    pub(crate) retry: Duration,
}

impl std::fmt::Debug for S3Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Api").field("url", &self.url).finish_non_exhaustive()
    }
}

impl S3Api {
    async fn send(
        &self,
        method: Method,
        object: &Path,
        query: &str,
        body: String,
    ) -> Result<HttpResponse, String> {
        let response = self.exchange(method.clone(), object, query, body).await?;
        if response.status().is_client_error() {
            return Err(format!("{method} {object}{query}: {}", response.status()));
        }
        Ok(response)
    }

    /// As [`Self::send`], and also returns a response with a status of 4xx.
    async fn exchange(
        &self,
        method: Method,
        object: &Path,
        query: &str,
        body: String,
    ) -> Result<HttpResponse, String> {
        let failed = |why: &dyn std::fmt::Display| format!("{method} {object}{query}: {why}");
        let url = format!("{}/{}{query}", self.url, utf8_percent_encode(object.as_ref(), ESCAPED));
        let (started, mut backoff) = (Instant::now(), BACKOFF);
        loop {
            let mut request = Request::builder().method(&method).uri(&url);
            if !body.is_empty() {
                request = request
                    .header("content-md5", crate::backend::http::content_md5(body.as_bytes()));
            }
            let request = request.body(HttpRequestBody::from(body.clone()));
            let mut request = request.map_err(|error| failed(&error))?;
            let credential = self.credentials.get_credential().await;
            let credential = credential.map_err(|error| failed(&error))?;
            let signed = AwsAuthorizer::new(&credential, "s3", &self.region)
                .try_authorize(&mut request, None);
            signed.map_err(|error| failed(&error))?;
            let why = match self.connector.call(request).await {
                Ok(response) if response.status().is_success() => return Ok(response),
                Ok(response) if is_transient(response.status()) => failed(&response.status()),
                Ok(response) if response.status().is_client_error() => return Ok(response),
                Ok(response) => return Err(failed(&response.status())),
                Err(error) => failed(&error),
            };
            if started.elapsed() >= self.retry {
                return Err(why);
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}

fn is_transient(status: StatusCode) -> bool {
    matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
        || (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED)
}
