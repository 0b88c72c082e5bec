//! Content negotiation for `GET /v1/scan`, by which a gateway reads stored events from its nodes.
//!
//! A *gateway* is the server in front of the ledger's nodes. It sends the same request to several
//! of them and compares their pages, so a hash of a page can stand in for the page. A *listing*
//! says how much of each *entry* (a stored event with its metadata) the page holds.
//!
//! The gateway names a form in `Accept`. A node that does not know that form responds with JSON.
//!
//! The media type combines the form and the listing, for example:
//!
//! ```text
//! application/vnd.creto.scan;listing=plain
//! application/vnd.creto.scan-hash;listing=brief
//! ```
//!
//! The listings are, from the largest entries to the smallest:
//!
//! - `Plain`: whole entries, up to the search's limit.
//! - `Long`: whole entries, also beyond that limit.
//! - `Brief`: as `Long`, but an entry that has its event may lack its id, digest and subject.
//! - `Values`: as `Brief`, but an entry may have only the values of the named columns.

use axum::http::{HeaderMap, header::ACCEPT};
use cretoai_search::{Field, Listing, REVISION};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Precedes the column names in a media type.
const COLUMNS: &str = ";columns=";
/// Separates the column names.
const SEPARATOR: &str = "+";

/// A form of a page other than JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanForm {
    /// A line with a [`crate::ScanPage`] without entries, and then the binary list of the entries.
    Binary,
    /// The BLAKE3 hash of the binary form.
    Hash,
}

impl ScanForm {
    /// Returns the media type of this form with `listing`, for `Accept` and `Content-Type`.
    #[must_use]
    pub fn media_type(self, listing: &Listing) -> String {
        let suffix = if self == Self::Hash { "-hash" } else { "" };
        let listing = match listing {
            Listing::Plain => "plain".into(),
            Listing::Long => "long".into(),
            Listing::Brief => "brief".into(),
            Listing::Values(columns) => {
                let encode = |column: &Field| {
                    utf8_percent_encode(column.name(), NON_ALPHANUMERIC).to_string()
                };
                let names = Vec::from_iter(columns.iter().map(encode)).join(SEPARATOR);
                // `REVISION` counts the corrections to how values are derived from events. A node
                // of another revision would derive other values, so it must not recognize this
                // media type, and responds with JSON.
                format!("values;revision={REVISION}{COLUMNS}{names}")
            }
        };
        format!("application/vnd.creto.scan{suffix};listing={listing}")
    }

    /// Returns the form and listing whose media type equals the `Accept` header, if there are any.
    pub(crate) fn requested(headers: &HeaderMap) -> Option<(Self, Listing)> {
        // The header is compared with the text of every candidate instead of being parsed, so any
        // difference, such as another revision, means that the form is unknown.
        let accepted = headers.get(ACCEPT)?;
        [Listing::Plain, Listing::Long, Listing::Brief]
            .into_iter()
            .chain(listing_of_values(accepted.to_str().ok()?))
            .flat_map(|listing| [(Self::Binary, listing.clone()), (Self::Hash, listing)])
            .find(|(form, listing)| *accepted == form.media_type(listing))
    }
}

/// Returns the listing for the columns that a media type names, if it names any. It is also `None`
/// if one of them, such as `sha256`, cannot be listed as a value.
fn listing_of_values(media_type: &str) -> Option<Listing> {
    let (_, names) = media_type.split_once(COLUMNS)?;
    let decode = |name| Some(Field::named(&percent_decode_str(name).decode_utf8().ok()?));
    let columns = names.split(SEPARATOR).map(decode).collect::<Option<Vec<_>>>()?;
    Listing::of_values(&columns)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn columns_of_a_listing_are_read_back_from_its_media_type() {
        let requested = |listing: &Listing| {
            let accept = ScanForm::Hash.media_type(listing).parse().unwrap();
            ScanForm::requested(&HeaderMap::from_iter([(ACCEPT, accept)]))
        };
        let listing = |names: [&str; 2]| Listing::Values(names.map(Field::named).into());

        let indexed = listing(["actor", "größe+1;a, b"]);
        assert_eq!(requested(&indexed), Some((ScanForm::Hash, indexed)));
        assert_eq!(requested(&listing(["actor", "sha256"])), None);
    }
}
