//! Content negotiation for `GET /v1/scan`, by which a gateway reads stored events from its nodes.
//!
//! A *gateway* is the server in front of the ledger's nodes. It sends the same request to several
//! of them and compares their pages, so a hash of a page can stand in for the page. A *listing*
//! says how much of each *entry* (a stored event with its metadata) the page holds.
//!
//! The gateway names a form in `Accept`. A node that does not know that form responds with JSON.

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
                // A node of another revision would derive other values, so it must not match.
                format!("values;revision={REVISION}{COLUMNS}{names}")
            }
        };
        format!("application/vnd.creto.scan{suffix};listing={listing}")
    }

    /// Returns the form and listing whose media type equals the `Accept` header, if there are any.
    pub(crate) fn requested(headers: &HeaderMap) -> Option<(Self, Listing)> {
        let accepted = headers.get(ACCEPT)?;
        [Listing::Plain, Listing::Long, Listing::Brief]
            .into_iter()
            .chain(listing_of_values(accepted.to_str().ok()?))
            .flat_map(|listing| [(Self::Binary, listing.clone()), (Self::Hash, listing)])
            .find(|(form, listing)| *accepted == form.media_type(listing))
    }
}

/// Returns the listing for the columns that a media type names, if it names any.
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
