//! The HTTP API on port 8080: its routes, its errors, its streams and its OpenAPI document.
//!
//! Creto is a replicated, append-only ledger. A client submits a *payload* (bytes with an expiry
//! time and an optional label, its *topic*), and the nodes agree on the order of payloads. Each
//! such decision is stored as a numbered *record*. A payload has *executed* once a record has added
//! it to the ledger for good. An *entry* is a payload that holds one log event, and an *epoch* is a
//! period with a fixed set of voting nodes.
//!
//! A node serves the API from its own store, and a gateway (the proxy in front of the nodes) from
//! the matching responses of several nodes. The two differ only in the [`Backends`] that they pass
//! to [`api_router`].
//!
//! # Layers
//!
//! Each module uses only those in lower rows, so no read handler depends on a write handler.
//!
//! ```text
//! router                               joins the routes and the middleware
//! write    query    chain    explorer  the handlers
//! backend                              the backend traits, and the context of a request
//! http                                 errors, middleware and headers that need no backend
//! ```
//!
//! | Module | Routes |
//! |---|---|
//! | `write` | submit payloads, and take in the events of log shippers |
//! | `query` | search, count, export and stream entries |
//! | `chain` | read records, payloads and epochs, and their proofs |
//! | `explorer` | the web page at `/`, which needs no backend |
//!
//! # Guarantees
//!
//! - 200 means that a payload has executed, 202 that it may still execute, and 410 that it never
//!   will. Only a sender that is known to handle a 202 gets one: it has sent an idempotency key,
//!   has asked not to wait, or is a gateway. Every other response is a problem document (RFC 9457).
//! - The response for an executed payload never changes.
//! - Everything that a caller can make a server hold is bounded, for each caller and in total.

mod backend;
mod chain;
mod explorer;
mod http;
mod query;
mod router;
mod write;

pub use backend::{
    binary_record::{BinaryRecord, StreamForm},
    body::PAYLOAD_LIST,
    context::unix_ms,
    extensions::{AccessCheck, RequestCounter},
    freshness::{ACCEPT_BEHIND, needs_current_server},
    grant::{ResolvedTopic, TopicGrant},
    openapi::Description,
    permit::{Demand, Permit, WINDOW_BYTES, WINDOW_PAYLOADS},
    posted_read::{PostedRead, is_posted_read, rewrite_posted_read},
    stale_read::StaleRead,
    submission::{Settlement, Submission, not_final},
    traits::{
        BackendFuture, Backends, EPOCHS_BYTES, Located, Lookup, Progress, ReadBackend, Submitted,
        WriteBackend, epoch_page, unknown_payload,
    },
};
pub use cretoai_ledger::{PAGE_PAYLOADS, ordered_payload};
pub use cretoai_search::{Found, Search};
pub use explorer::sign_in::{SignInProvider, SignInProviders};
pub use http::{
    cancel::cancel_on_drop, error::ApiError, history, hosts::Hosts, layer::Layered,
    topic_path::restore_topic_path,
};
pub use query::{
    filter::ACCEPT_UNEVALUATED,
    named_queries::{Diagnosis, NamedQueries, NamedQueryAdvice, NamedQueryView, diagnose},
    page_budget::next_budget,
    scan::ScanPage,
    scan_form::ScanForm,
    sources::sender_state,
    unrecognized::UNRECOGNIZED_ENTRIES,
    writing_clients::WritingClients,
};
pub use router::{api_router, read_router};
pub use write::{
    authorization::{AuthenticatedGateway, RELAYED, RELAYED_FIELD, ReservedTopics},
    batch::PartlyAccepted,
    metrics::IntakeMetrics,
    relay::{ACCEPT_POST, ACCEPTED, GATHER},
    shipper::{Sender, is_hec_probe, is_intake_path},
};
