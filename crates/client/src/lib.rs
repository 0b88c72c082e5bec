//! A client for the HTTP API of a Creto ledger, at a gateway or at a node.
//!
//! This program submits a payload, and verifies its receipt:
//!
//! ```no_run
#![doc = include_str!("../examples/receipt.rs")]
//! ```
//!
//! The rule of retrying, which every client of the project shares: a server that opens no
//! connection within a second gives way to the next one, and so does a server that says that it
//! cannot now. A request without an answer goes to the next server as well, after a short stated
//! time and what a slow link takes to send it. An answer that has begun may take as long as it goes
//! on. Every try of a submission has the same bytes, the same `Idempotency-Key` and the same
//! `Valid-Until`, so the payload executes at most once.
//!
//! | module | what |
//! |---|---|
//! | `api` | the JSON, declared once for those who write it and those who read it |
//! | `server` | requests to one server |
//! | `address`, `options` | base URLs, and the settings of a client |
//! | `connector`, `proxy`, `tls` | connections: proxies, CAs and client certificates |
//! | `backoff` | `Retry-After` |
//! | `race` | hedged requests |
//! | `submission` | a payload with its key and validity |
//! | `query` | the filters of a search |
//! | `resume` | where a reader goes on after a restore |
//! | `coalesce` | concurrent submissions in batch requests |
//! | `client` | several servers, and the rule of retrying |
//! | `signed_point` | points in the history of chains that a quorum signed, and the servers that lack them |
//! | `events` | a stream of records |
//! | `agree` | answers that are believed because `w` nodes give them |

mod address;
mod agree;
pub mod api;
mod backoff;
mod client;
mod coalesce;
mod connector;
mod events;
mod key;
mod options;
mod proxy;
mod query;
mod race;
mod resume;
mod server;
mod signed_point;
mod submission;
mod tls;

pub use address::redacted;
pub use agree::agree;
pub use client::{
    Client, entries::Entries, export::Export, extract::ExtractDownload, log::LogEvent,
};
pub use connector::{Connector, Transport};
pub use cretoai_entry::{
    Counts, EntryDetails, EntryPage, EntryView, ExportFrame, FieldCounts, Group, Groups, Interval,
    Lacking, SourceList, ValueCount,
};
pub use events::{Event, Events};
pub use key::idempotency_key;
pub use options::Options;
pub use proxy::Proxies;
pub use query::Query;
pub use race::{Rule, race};
pub use resume::{CHAIN_HEADER, ResumePoint};
pub use server::{Answer, Credentials, Error, Server};
pub use signed_point::SignedPoint;
pub use submission::{Naming, Submission, encoded, with_topic_parameter};
pub use tls::{CaVerifier, Identity, tls_config};

use hyper::header::HeaderName;

/// The port of the API for clients.
pub const API_PORT: u16 = 8080;
/// The largest answer or event that a client reads, in bytes: a receipt. No server holds a larger
/// one. The record of a decision of 31 validators has up to 35 MiB.
pub const LARGEST_ANSWER: usize = cretoai_types::MAX_RECEIPT;
/// The header in which a gateway tells a node the address of the client for which it asks.
pub const CLIENT_ADDRESS: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The header of a stale read: the time after which events may be missing, in RFC 3339.
pub const STALE_SINCE: HeaderName = HeaderName::from_static("x-creto-stale-since");
/// The only content type that a payload has.
pub const OCTETS: &str = "application/octet-stream";
/// The content type of the parameters of a search, count or export that is sent as a POST.
pub const FORM: &str = "application/x-www-form-urlencoded";
