//! Callbacks that a server's own middleware adds to the extensions of a request.
//!
//! A gateway (the proxy in front of the ledger's nodes) authenticates and rate-limits its callers
//! outside this crate, and handlers reach those checks through these callbacks.

use std::sync::Arc;

/// Returns whether the caller is still authorized as it was when its request was admitted. A stream
/// calls it for as long as it runs.
#[derive(Clone)]
pub struct AccessCheck(pub Arc<dyn Fn() -> bool + Send + Sync>);

/// Charges a number of further requests to the caller's rate limit, if there is one. A batch calls
/// it for its payloads, the separate submissions that it holds.
#[derive(Clone)]
pub struct RequestCounter(pub Arc<dyn Fn(usize) + Send + Sync>);
