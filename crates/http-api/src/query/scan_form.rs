//! The forms in which a gateway may ask for the page of a scan.
//!
//! It names one in `Accept`. A node that does not know that form responds with JSON.

use axum::http::{HeaderMap, header::ACCEPT};
use cretoai_search::{Field, Listing, REVISION};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Precedes the names of the columns in a media type, and the text between them.
const COLUMNS: &str = ";columns=";
const SEPARATOR: &str = "+";

/// A form of a page other than JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanForm {
    /// A line with a [`crate::ScanPage`] without entries, and then the binary list of the entries.
    Binary,
    /// The BLAKE3 hash of that.
    Hash,
}

impl ScanForm {
    /// Its media type, in requests and responses.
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
    Listing::of_values(&names.split(SEPARATOR).map(decode).collect::<Option<Vec<_>>>()?)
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
