//! Extends S3 Object Lock on the objects that a new backup shares with older ones.
//!
//! A bucket's default retention counts from an object's creation, and backups reuse old segments.
//! Invariant: after a backup, no object of the inventory unlocks before its manifest does.

use super::{CONCURRENCY, S3Api};
use ::http::{Method, StatusCode};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use object_store::path::Path;

/// The retention of one object.
pub(crate) struct Retention {
    mode: &'static str,
    until: Timestamp,
}

impl S3Api {
    /// Locks `objects` for at least as long as `wanted`.
    pub(crate) async fn extend(
        &self,
        objects: Vec<Path>,
        wanted: &Retention,
    ) -> Result<(), String> {
        let requests = stream::iter(objects).map(|object| self.extend_one(object, wanted));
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
            // Expiry or packing has deleted it since it was listed.
            Err(why) if why.ends_with(StatusCode::NOT_FOUND.to_string().as_str()) => Ok(()),
            _ => Err(refusal),
        }
    }

    /// Returns the lock of an object, if it has one.
    pub(crate) async fn retention(&self, object: &Path) -> Result<Option<Retention>, String> {
        let head = self.send(Method::HEAD, object, "", String::new()).await?;
        let header = |name: &str| head.headers().get(name)?.to_str().ok();
        let mode = header("x-amz-object-lock-mode");
        let mode = ["GOVERNANCE", "COMPLIANCE"].into_iter().find(|known| mode == Some(*known));
        let until = header("x-amz-object-lock-retain-until-date").and_then(|it| it.parse().ok());
        Ok(mode.zip(until).map(|(mode, until)| Retention { mode, until }))
    }
}
