//! The forms in which a gateway may ask for the page of a scan.
//!
//! It names one in `Accept`. A node that does not know that form responds with JSON.

use axum::http::{HeaderMap, header::ACCEPT};
use cretoai_search::Listing;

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
    pub fn media_type(self, listing: Listing) -> String {
        let suffix = if self == Self::Hash { "-hash" } else { "" };
        let listing = match listing {
            Listing::Plain => "plain",
            Listing::Long => "long",
            Listing::Brief => "brief",
        };
        format!("application/vnd.creto.scan{suffix};listing={listing}")
    }

    pub(crate) fn requested(headers: &HeaderMap) -> Option<(Self, Listing)> {
        let accepted = headers.get(ACCEPT)?;
        [Listing::Plain, Listing::Long, Listing::Brief]
            .into_iter()
            .flat_map(|listing| [(Self::Binary, listing), (Self::Hash, listing)])
            .find(|(form, listing)| *accepted == form.media_type(*listing))
    }
}
