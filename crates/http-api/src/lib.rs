//! Port 8080 for its servers: paths, checks of requests, refusals, streams and the OpenAPI
//! document. A node serves it from its own store, and a gateway from the equal answers of several
//! nodes. The two differ in their [`Backends`] alone.
//!
//! The rules: 200 means that a payload executed, 202 that it may still execute, 410 that it never
//! will. Only a sender that reads outcomes gets 202. Every other answer is a problem document. The
//! answer to an executed payload never changes.
//! Everything that a caller can make a server hold is bounded, by caller and in all.

mod absent;
mod advice;
mod anchor_log;
mod anchors;
mod batch;
mod binary_record;
mod caching;
mod calendar;
mod cancel;
mod capacity;
mod chains;
mod commit;
mod continuity;
mod count_loop;
mod counts;
mod dag;
mod direct;
mod entry_stream;
mod epochs;
mod erasures;
mod error;
mod event;
mod evidence;
mod export;
mod extracts;
mod filter;
mod freshness;
mod gather;
mod grant;
pub mod history;
mod hosts;
mod intake;
mod json;
mod large_line;
mod layer;
mod ledger;
mod linked_vertex;
mod lookup;
mod matches;
mod metrics;
mod named_queries;
mod naming;
mod notices;
mod openapi;
mod outcomes;
mod page;
mod page_budget;
mod parameters;
mod parts;
mod payloads;
mod permit;
mod posted_read;
mod probes;
mod proposals;
mod receipts;
mod records;
mod relay;
mod request;
mod retries;
mod router;
mod scan;
mod scan_form;
mod scan_loop;
mod search;
mod search_loop;
mod shipper;
mod sign_in;
mod sources;
mod spelling;
mod status;
mod streams;
mod submission;
mod submit;
mod timeline;
mod topic_path;
mod unrecognized;
mod write_state;
mod writer;
mod writing_clients;

pub use batch::PartlyAccepted;
pub use binary_record::{BinaryRecord, StreamForm};
pub use cancel::cancel_on_drop;
pub use cretoai_ledger::{PAGE_PAYLOADS, ordered_payload};
pub use cretoai_search::{Found, Search};
pub use error::ApiError;
pub use filter::ACCEPT_UNEVALUATED;
pub use freshness::{ACCEPT_BEHIND, StaleRead, needs_current_server};
pub use grant::{ResolvedTopic, TopicGrant};
pub use hosts::Hosts;
pub use layer::Layered;
pub use ledger::{
    Answer, Backends, EPOCHS_BYTES, Located, Lookup, Progress, ReadBackend, Rights, Submitted,
    Tally, WriteBackend, epoch_page, unknown_payload,
};
pub use linked_vertex::LinkedVertex;
pub use metrics::IntakeMetrics;
pub use named_queries::{Diagnosis, NamedQueries, NamedQueryAdvice, NamedQueryView, diagnose};
pub use openapi::Description;
pub use page_budget::next_budget;
pub use permit::{Demand, Permit, WINDOW_BYTES, WINDOW_PAYLOADS};
pub use posted_read::{PostedRead, is_posted_read, rewrite_posted_read};
pub use relay::{ACCEPT_POST, ACCEPTED, GATHER, PAYLOAD_LIST};
pub use request::unix_ms;
pub use router::{api_router, read_router};
pub use scan::ScanPage;
pub use scan_form::ScanForm;
pub use shipper::{Sender, is_hec_probe, is_intake_path};
pub use sign_in::{SignInProvider, SignInProviders};
pub use sources::sender_state;
pub use status::ServerStatus;
pub use submission::{Settlement, Submission, not_final};
pub use topic_path::restore_topic_path;
#[doc(hidden)]
pub use unrecognized::UNRECOGNIZED_ENTRIES;
pub use writer::{AuthenticatedGateway, RELAYED, RELAYED_FIELD, ReservedTopics};
pub use writing_clients::WritingClients;
