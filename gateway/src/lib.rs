//! `cretoai-api`, the gateway: the same API as a node's port 8080, without trust in any single
//! node.
//!
//! `quorum` follows the records of all validators at once, submits payloads, and reports a result
//! once `w` nodes agree on it. `auth`, `rate_limit` and `tls` protect the client port. Their files
//! are reloaded when they change (`kept`).

mod auth;
mod clear_text;
mod fence;
mod history;
mod kept;
mod metrics;
mod named_queries;
mod probes;
mod quorum;
mod rate_limit;
mod run;
mod senders;
mod tls;
mod upstream_runtime;

pub use auth::access_record::AccessRecordMode;
pub use metrics::Metrics;
pub use quorum::members::{MembersError, NamedAddress};
pub use run::{Arguments, Listening, run_until};
