//! Quorum reads of scans. One node sends a page of entries, and the others only its hash.
//!
//! Invariant: a page is accepted only if `w` nodes vouch for it. The gateway hashes each page that
//! it receives, so a page is a vote for its own hash.

use super::{backend::QuorumBackend, read::Timeouts, search::scan_path};
use axum::http::{Request, header::ACCEPT};
use bytes::Bytes;
use cretoai_client::{Answer, agree};
use cretoai_http_api::{ACCEPT_UNEVALUATED, ApiError, ScanForm, ScanPage};
use cretoai_search::{Goal, Listing, Scan, Scanned};
use cretoai_types::Hash;
use std::sync::OnceLock;

/// A page as JSON. Nodes of one release send equal bytes, which are parsed only once.
struct JsonPage(Bytes);

impl JsonPage {
    fn parse(&self) -> Option<ScanPage> {
        serde_json::from_str(str::from_utf8(&self.0).ok()?).ok()
    }

    fn decode(&self) -> Result<Scanned, &'static str> {
        self.parse().ok_or("the nodes sent no page of a scan")?.into_scanned()
    }
}

impl PartialEq for JsonPage {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.parse().is_some_and(|page| Some(page) == other.parse())
    }
}

#[derive(PartialEq)]
enum Vote {
    Hash(Hash),
    /// The response of a node that cannot list the values of columns as asked, because it has
    /// another revision or rules of its own.
    Json(JsonPage),
}

impl QuorumBackend {
    /// A node refuses a scan unless it covers the whole range.
    pub(super) async fn scan_page(&self, scan: Scan) -> Result<Scanned, ApiError> {
        self.ready()?;
        let path = scan_path(&scan);
        if scan.goal == Goal::Entries
            && let Some(page) = self.scan_by_hash(&path, &scan.search.listing).await
        {
            return page.map_err(ApiError::internal);
        }
        // Nodes of different releases agree only in JSON. This read also retries, and explains a
        // refusal.
        let body = |response: Answer| Some(JsonPage(response.success().ok()?.body));
        let agreed = self.read_if_supported(&path, Timeouts::SCAN, body, |body, _| Some(body));
        agreed.await?.decode().map_err(ApiError::internal)
    }

    /// Asks each node at most once. Only `w - 1` may send a hash, so every quorum has the page.
    async fn scan_by_hash(
        &self,
        path: &str,
        listing: &Listing,
    ) -> Option<Result<Scanned, &'static str>> {
        let (nodes, w) = (&self.nodes(), self.chain.members().w());
        let freshness = self.freshness();
        let pages = &vec![OnceLock::<(Hash, Bytes)>::new(); nodes.len()];
        let ask = |nth: usize| async move {
            let form = if (1..w).contains(&nth) { ScanForm::Hash } else { ScanForm::Binary };
            let media_type = form.media_type(listing);
            let request = Request::get(path).header(ACCEPT_UNEVALUATED, "true");
            let node = nodes.get(nth)?;
            let request =
                self.qualify(node, freshness, request.header(ACCEPT, &media_type)).await?;
            let request = request.body(Bytes::new()).ok()?;
            let response = node.server.call(request, Timeouts::SCAN.response).await;
            let response = response.and_then(Answer::success).ok()?;
            let is_as_asked = response.header("content-type") == Some(&media_type);
            let body = response.body;
            Some(match form {
                _ if !is_as_asked => Vote::Json(JsonPage(body)),
                ScanForm::Hash => Vote::Hash(Hash(body[..].try_into().ok()?)),
                ScanForm::Binary => {
                    Vote::Hash(pages.get(nth)?.get_or_init(|| (Hash::of_bytes(&body), body)).0)
                }
            })
        };
        match agree(w, nodes.len(), Timeouts::SCAN.hedge, ask).await.ok()? {
            Vote::Hash(agreed) => {
                let mut received = pages.iter().filter_map(OnceLock::get);
                received.find(|(hash, _)| *hash == agreed).map(|(_, body)| ScanPage::decode(body))
            }
            Vote::Json(page) => Some(page.decode()),
        }
    }
}
