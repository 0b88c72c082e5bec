//! The traits behind the routes, and what several groups of routes share.
//!
//! A server implements [`traits::ReadBackend`] and [`traits::WriteBackend`], and a handler reaches
//! them through [`context::Api`]. Two middlewares check every read before its handler runs:
//! `freshness` that the server is not behind, and `continuity` that the reader's position has
//! survived any restore from a backup.
//!
//! A *backend* is what holds the ledger's data for the routes: a node's own store, or the nodes
//! behind a gateway, the proxy in front of them. A reader's *position* is the point in the ledger
//! from which it continues to read.

pub(crate) mod binary_record;
pub(crate) mod body;
pub(crate) mod context;
pub(crate) mod continuity;
pub(crate) mod extensions;
pub(crate) mod freshness;
pub(crate) mod grant;
mod hidden;
pub(crate) mod openapi;
pub(crate) mod outcomes;
pub(crate) mod parameters;
pub(crate) mod parts;
pub(crate) mod permit;
pub(crate) mod posted_read;
pub(crate) mod stale_read;
pub(crate) mod streams;
pub(crate) mod submission;
pub(crate) mod traits;
pub(crate) mod validity;
