//! Recovers deleted objects in a versioned bucket. It removes delete markers, and never a version.

use super::{CONCURRENCY, ESCAPED, S3Api};
use ::http::Method;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use object_store::path::Path;
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;

/// A response to `ListObjectVersions`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    is_truncated: bool,
    next_key_marker: String,
    next_version_id_marker: String,
    delete_marker: Vec<Marker>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Marker {
    key: String,
    version_id: String,
    last_modified: Timestamp,
}

fn encoded(value: &str) -> String {
    utf8_percent_encode(value, ESCAPED).to_string()
}

impl S3Api {
    /// Removes the delete markers below `root` that were set at or after `since`, and counts them.
    pub(crate) async fn undelete(&self, root: &Path, since: Timestamp) -> Result<usize, String> {
        // Removing a marker during the listing could invalidate its cursor.
        let mut markers = self.markers(root, since).await?;
        markers.retain(|marker| marker.key.rsplit('/').nth(1) != Some("probes"));
        let count = markers.len();
        let requests = stream::iter(markers).map(|marker| async move {
            let object = Path::parse(&marker.key).map_err(|error| error.to_string())?;
            let query = format!("?versionId={}", encoded(&marker.version_id));
            self.send(Method::DELETE, &object, &query, String::new()).await.map(drop)
        });
        requests.buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        Ok(count)
    }

    /// Whether the current version of an object is a delete marker. This needs no permission to
    /// list versions.
    pub(crate) async fn has_delete_marker(&self, object: &Path) -> Result<bool, String> {
        let response = self.exchange(Method::HEAD, object, "", String::new()).await?;
        Ok(response.headers().get("x-amz-delete-marker").is_some_and(|value| value == "true"))
    }

    async fn markers(&self, root: &Path, since: Timestamp) -> Result<Vec<Marker>, String> {
        let (mut markers, mut cursor) = (Vec::new(), String::new());
        loop {
            let query = format!("?versions&prefix={}/{cursor}", encoded(root.as_ref()));
            let response = self.send(Method::GET, &Path::default(), &query, String::new()).await?;
            let body = response.into_body().bytes().await.map_err(|error| error.to_string())?;
            let page: Page =
                quick_xml::de::from_reader(&*body).map_err(|error| error.to_string())?;
            markers.extend(page.delete_marker.into_iter().filter(|it| it.last_modified >= since));
            if !page.is_truncated {
                return Ok(markers);
            }
            let (key, version) =
                (encoded(&page.next_key_marker), encoded(&page.next_version_id_marker));
            let next = format!("&key-marker={key}&version-id-marker={version}");
            if next == cursor {
                return Err("the server repeats a page of versions".to_owned());
            }
            cursor = next;
        }
    }
}
