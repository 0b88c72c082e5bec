//! Recovers deleted objects in a versioned bucket. It removes delete markers, and never a version.
//!
//! The same request deletes a version for good, past both the trash and the versioning. So a marker
//! counts only if it has no size, and the listing shows no version with its ID.

use super::{CONCURRENCY, ESCAPED, S3Api};
use crate::format::Directory;
use ::http::Method;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use object_store::path::Path;
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;
use std::collections::BTreeSet;

/// A response to `ListObjectVersions`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    is_truncated: bool,
    next_key_marker: String,
    next_version_id_marker: String,
    delete_marker: Vec<Marker>,
    version: Vec<Version>,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "PascalCase")]
struct Version {
    key: String,
    version_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Marker {
    key: String,
    version_id: String,
    last_modified: Timestamp,
    #[serde(default)]
    size: u64,
}

/// The pages of a listing so far.
#[derive(Default)]
struct Listing {
    markers: Vec<Marker>,
    /// The versions of the keys that have a marker, or may have one on the next page.
    versions: BTreeSet<Version>,
    marked_keys: BTreeSet<String>,
}

impl Listing {
    fn add(&mut self, page: Page, since: Timestamp) {
        for marker in page.delete_marker.into_iter().filter(|it| it.last_modified >= since) {
            self.marked_keys.insert(marker.key.clone());
            self.markers.push(marker);
        }
        self.versions.extend(page.version.into_iter().filter(|version| {
            version.key == page.next_key_marker || self.marked_keys.contains(&version.key)
        }));
    }

    /// Returns the markers, unless one of them may be a version.
    fn checked(self) -> Result<Vec<Marker>, String> {
        for Marker { key, version_id, size, .. } in &self.markers {
            let version = Version { key: key.clone(), version_id: version_id.clone() };
            if *size > 0 || self.versions.contains(&version) {
                return Err(format!(
                    "the server lists {version_id} of {key} as a delete marker, but it may hold \
                     data; remove the markers with the server's own tools"
                ));
            }
        }
        Ok(self.markers)
    }
}

fn encoded(value: &str) -> String {
    utf8_percent_encode(value, ESCAPED).to_string()
}

impl S3Api {
    /// Removes the delete markers below `root` that were set at or after `since`, and counts them.
    pub(crate) async fn undelete(&self, root: &Path, since: Timestamp) -> Result<usize, String> {
        // Removing a marker during the listing could invalidate its cursor.
        let mut markers = self.markers(root, since).await?;
        markers.retain(|marker| marker.key.rsplit('/').nth(1) != Some(Directory::Probes.name()));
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
        let (mut listing, mut cursor) = (Listing::default(), String::new());
        loop {
            let query = format!("?versions&prefix={}/{cursor}", encoded(root.as_ref()));
            let response = self.send(Method::GET, &Path::default(), &query, String::new()).await?;
            let body = response.into_body().bytes().await.map_err(|error| error.to_string())?;
            let page: Page =
                quick_xml::de::from_reader(&*body).map_err(|error| error.to_string())?;
            let (key, version) =
                (encoded(&page.next_key_marker), encoded(&page.next_version_id_marker));
            let is_last = !page.is_truncated;
            listing.add(page, since);
            if is_last {
                return listing.checked();
            }
            let next = format!("&key-marker={key}&version-id-marker={version}");
            if next == cursor {
                return Err("the server repeats a page of versions".to_owned());
            }
            cursor = next;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn marker_with_a_size_or_the_id_of_a_version_is_refused_on_any_page() {
        let item = |tag: &str, id: &str, size: u64| {
            format!(
                "<{tag}><Key>a</Key><VersionId>{id}</VersionId><Size>{size}</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></{tag}>"
            )
        };
        let (marker, version) = (item("DeleteMarker", "2", 0), item("Version", "2", 9));
        for (pages, count) in [
            ([marker.clone() + &item("Version", "1", 9), String::new()], Some(1)),
            ([marker.clone() + &version, String::new()], None),
            ([marker.clone(), version.clone()], None),
            ([version + "<NextKeyMarker>a</NextKeyMarker>", marker], None),
            ([item("DeleteMarker", "2", 9), String::new()], None),
        ] {
            let mut listing = Listing::default();
            for page in &pages {
                let page = quick_xml::de::from_str(&format!("<Result>{page}</Result>")).unwrap();
                listing.add(page, Timestamp::MIN);
            }
            assert_eq!(listing.checked().ok().map(|markers| markers.len()), count, "{pages:?}");
        }
    }
}
