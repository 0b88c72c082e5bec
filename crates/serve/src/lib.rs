//! HTTP/1.1 and HTTP/2 for untrusted clients, with or without TLS, and what their servers need of
//! the system: a log, threads and open files.
//!
//! The rule: no caller can keep what others need. The number of connections is bounded, and an
//! address has requests in flight on at most its share of them. A full port closes the oldest
//! connection without a request at work. Heads, handshakes, writes and whole connections have time
//! limits. An answer gives its buffers back when its reader does not read. A refusal is an HTTP
//! answer that its sender can read.

mod body;
mod budget;
mod cancel;
mod common;
mod deadline;
mod departure;
mod exchange;
mod files;
mod guarded;
mod http2;
mod limits;
mod listener;
pub mod logging;
mod places;
mod refusal;
mod shedding;
mod socket;
pub mod threads;

pub use body::{Arriving, Leaving};
pub use budget::{Budget, Charge};
pub use cancel::{CancelOnDrop, drop_after_half_close};
pub use common::{PeerCertificate, Watch};
pub use deadline::timeout_at;
pub use departure::Departure;
pub use exchange::with_connection_state;
pub use files::{FilesError, raise_file_limit};
pub use limits::Limits;
pub use listener::{BindError, Listener};
pub use places::Caller;
