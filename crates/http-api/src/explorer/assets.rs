//! Serves the static files of the *explorer*: the web page at `/` that browses, searches and
//! follows the ledger. They are compiled into the binary.
//!
//! Invariant: the page loads no code from another host, and the browser itself verifies *receipts*,
//! the signed proofs that data is in the ledger.
//!
//! For that, the page runs the source files of the client library in `clients/typescript`, which
//! are served unchanged. `page/noble.js` bundles the cryptographic libraries that they import, and
//! `page/oauth.js` the library for signing in. The command `scripts/check/clients types` generates
//! both files.

use crate::{
    explorer::sign_in::{PROVIDERS_PATH, SignInProviders},
    http::caching::etag_headers,
};
use aws_lc_rs::digest::{SHA256, digest};
use axum::{Extension, Json, Router, http::header, response::IntoResponse, routing::get};
use cretoai_control::api::encode_base64;

const INDEX: &str = include_str!("../../page/index.html");
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The files that the page loads: path, content type and content.
const FILES: &[(&str, &str, &str)] = &[
    ("/page/style.css", "text/css; charset=utf-8", include_str!("../../page/style.css")),
    ("/page/icon.svg", "image/svg+xml", include_str!("../../page/icon.svg")),
    ("/page/page.js", SCRIPT, include_str!("../../page/page.js")),
    ("/page/payload.js", SCRIPT, include_str!("../../page/payload.js")),
    ("/page/offline.js", SCRIPT, include_str!("../../page/offline.js")),
    ("/page/notarize.js", SCRIPT, include_str!("../../page/notarize.js")),
    ("/page/score.js", SCRIPT, include_str!("../../page/score.js")),
    ("/page/entries.js", SCRIPT, include_str!("../../page/entries.js")),
    ("/page/content.js", SCRIPT, include_str!("../../page/content.js")),
    ("/page/totals.js", SCRIPT, include_str!("../../page/totals.js")),
    ("/page/downloads.js", SCRIPT, include_str!("../../page/downloads.js")),
    ("/page/fields.js", SCRIPT, include_str!("../../page/fields.js")),
    ("/page/details.js", SCRIPT, include_str!("../../page/details.js")),
    ("/page/highlight.js", SCRIPT, include_str!("../../page/highlight.js")),
    ("/page/form.js", SCRIPT, include_str!("../../page/form.js")),
    ("/page/sidebar.js", SCRIPT, include_str!("../../page/sidebar.js")),
    ("/page/table.js", SCRIPT, include_str!("../../page/table.js")),
    ("/page/histogram.js", SCRIPT, include_str!("../../page/histogram.js")),
    ("/page/otlp.js", SCRIPT, include_str!("../../page/otlp.js")),
    ("/page/query.js", SCRIPT, include_str!("../../page/query.js")),
    ("/page/session.js", SCRIPT, include_str!("../../page/session.js")),
    ("/page/oauth.js", SCRIPT, include_str!("../../page/oauth.js")),
    ("/page/sources.js", SCRIPT, include_str!("../../page/sources.js")),
    ("/page/events.js", SCRIPT, include_str!("../../../../clients/typescript/src/events.js")),
    ("/page/envelope.js", SCRIPT, include_str!("../../../../clients/typescript/src/envelope.js")),
    ("/page/trust.js", SCRIPT, include_str!("../../../../clients/typescript/src/trust.js")),
    ("/page/notes.js", SCRIPT, include_str!("../../page/notes.js")),
    ("/page/stale.js", SCRIPT, include_str!("../../page/stale.js")),
    ("/page/omissions.js", SCRIPT, include_str!("../../../../clients/typescript/src/omissions.js")),
    ("/page/review.js", SCRIPT, include_str!("../../page/review.js")),
    ("/page/ledger.js", SCRIPT, include_str!("../../page/ledger.js")),
    ("/page/records.js", SCRIPT, include_str!("../../page/records.js")),
    ("/page/text.js", SCRIPT, include_str!("../../page/text.js")),
    ("/page/noble.js", SCRIPT, include_str!("../../page/noble.js")),
    ("/page/arguments.js", SCRIPT, include_str!("../../../../clients/typescript/src/arguments.js")),
    ("/page/bodies.js", SCRIPT, include_str!("../../../../clients/typescript/src/bodies.js")),
    ("/page/servers.js", SCRIPT, include_str!("../../../../clients/typescript/src/servers.js")),
    ("/page/transport.js", SCRIPT, include_str!("../../../../clients/typescript/src/transport.js")),
    (
        "/page/coalescing.js",
        SCRIPT,
        include_str!("../../../../clients/typescript/src/coalescing.js"),
    ),
    ("/page/client.js", SCRIPT, include_str!("../../../../clients/typescript/src/client.js")),
    ("/page/receipt.js", SCRIPT, include_str!("../../../../clients/typescript/src/receipt.js")),
    (
        "/page/certificates.js",
        SCRIPT,
        include_str!("../../../../clients/typescript/src/certificates.js"),
    ),
    ("/page/encoding.js", SCRIPT, include_str!("../../../../clients/typescript/src/encoding.js")),
    ("/page/epochs.js", SCRIPT, include_str!("../../../../clients/typescript/src/epochs.js")),
    ("/page/erased.js", SCRIPT, include_str!("../../../../clients/typescript/src/erased.js")),
    ("/page/extract.js", SCRIPT, include_str!("../../../../clients/typescript/src/extract.js")),
    ("/page/anchors.js", SCRIPT, include_str!("../../../../clients/typescript/src/anchors.js")),
    ("/page/audit.js", SCRIPT, include_str!("../../../../clients/typescript/src/audit.js")),
    ("/page/agreed.js", SCRIPT, include_str!("../../../../clients/typescript/src/agreed.js")),
    ("/page/bundle.js", SCRIPT, include_str!("../../../../clients/typescript/src/bundle.js")),
    ("/page/failures.js", SCRIPT, include_str!("../../../../clients/typescript/src/failures.js")),
    (
        "/page/observation.js",
        SCRIPT,
        include_str!("../../../../clients/typescript/src/observation.js"),
    ),
    ("/page/zip.js", SCRIPT, include_str!("../../../../clients/typescript/src/zip.js")),
    ("/page/counts.js", SCRIPT, include_str!("../../../../clients/typescript/src/counts.js")),
    ("/page/coverage.js", SCRIPT, include_str!("../../../../clients/typescript/src/coverage.js")),
    ("/page/evidence.js", SCRIPT, include_str!("../../../../clients/typescript/src/evidence.js")),
    ("/page/history.js", SCRIPT, include_str!("../../../../clients/typescript/src/history.js")),
    ("/page/policy.js", SCRIPT, include_str!("../../../../clients/typescript/src/policy.js")),
    ("/page/record.js", SCRIPT, include_str!("../../../../clients/typescript/src/record.js")),
    ("/page/report.js", SCRIPT, include_str!("../../../../clients/typescript/src/report.js")),
    ("/page/scan.js", SCRIPT, include_str!("../../../../clients/typescript/src/scan.js")),
    (
        "/page/test-events.js",
        SCRIPT,
        include_str!("../../../../clients/typescript/src/test-events.js"),
    ),
    ("/page/sightings.js", SCRIPT, include_str!("../../../../clients/typescript/src/sightings.js")),
    (
        "/page/bundle-writer.js",
        SCRIPT,
        include_str!("../../../../clients/typescript/src/bundle-writer.js"),
    ),
    ("/page/order.js", SCRIPT, include_str!("../../../../clients/typescript/src/order.js")),
    (
        "/page/order-proofs.js",
        SCRIPT,
        include_str!("../../../../clients/typescript/src/order-proofs.js"),
    ),
    ("/page/proof.js", SCRIPT, include_str!("../../../../clients/typescript/src/proof.js")),
    ("/page/files.js", SCRIPT, include_str!("../../../../clients/typescript/src/files.js")),
    ("/page/formats.js", SCRIPT, include_str!("../../../../clients/typescript/src/formats.js")),
    ("/page/genesis.js", SCRIPT, include_str!("../../../../clients/typescript/src/genesis.js")),
];

/// Returns the page's Content Security Policy.
///
/// The page may load its own files, and call its own server and the token endpoints of the OpenID
/// providers. The only inline script is the import map, which the policy names by hash. The map
/// points the client's imports of libraries to the bundled file.
fn policy(providers: &SignInProviders) -> String {
    let import_map = INDEX
        .split_once("<script type=\"importmap\">")
        .and_then(|(_, rest)| rest.split_once("</script>"))
        .map_or("", |(map, _)| map);
    let hash = encode_base64(digest(&SHA256, import_map.as_bytes()).as_ref());

    let origins = providers.origins();
    format!(
        "default-src 'none'; script-src 'self' 'sha256-{hash}'; style-src 'self'; img-src 'self'; \
         connect-src 'self'{origins}; base-uri 'none'; form-action 'none'; \
         require-trusted-types-for 'script'"
    )
}

/// Serves the page itself.
async fn index(providers: Option<Extension<SignInProviders>>) -> impl IntoResponse {
    let policy = policy(&providers.unwrap_or_default());
    // A browser keeps the policy with its cached page, and the policy depends on the providers. So
    // the `ETag` covers both, and a change of providers invalidates the cache.
    let etag = etag_headers(format!("{policy}{INDEX}").as_bytes());
    let content_type = "text/html; charset=utf-8".to_owned();
    ([(header::CONTENT_TYPE, content_type), (header::CONTENT_SECURITY_POLICY, policy)], etag, INDEX)
}

/// Serves the OpenID providers at which users can sign in. A gateway (the proxy that authenticates
/// clients) adds them to the request. On any other server the list is empty.
async fn providers(providers: Option<Extension<SignInProviders>>) -> Json<SignInProviders> {
    Json(providers.unwrap_or_default().0)
}

/// Returns the routes of the page and its files.
pub(crate) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.iter().copied().fold(
        Router::new().route("/", get(index)).route(PROVIDERS_PATH, get(providers)),
        |router, (path, content_type, content)| {
            let etag = etag_headers(content.as_bytes());
            router.route(
                path,
                get(async move || ([(header::CONTENT_TYPE, content_type)], etag, content)),
            )
        },
    )
}
