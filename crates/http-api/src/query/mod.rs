//! The routes that search, count, export and stream entries.
//!
//! An *entry* is an event, such as an audit log line, stored with its sender under a *topic* (a
//! label). The ledger keeps entries in *records*, the numbered batches that its nodes agreed on.
//! The *backend* of a route is a node's own store or, in a gateway, the nodes behind it.
//!
//! `filter` parses the query of a request. A backend returns one bounded page at a time, and the
//! `*_loop` modules combine such pages into a response.

mod advice;
mod calendar;
mod count_loop;
pub(crate) mod counts;
pub(crate) mod entry_stream;
pub(crate) mod export;
pub(crate) mod filter;
mod large_line;
mod matches;
pub(crate) mod named_queries;
pub(crate) mod page_budget;
mod probes;
pub(crate) mod scan;
pub(crate) mod scan_form;
mod scan_loop;
pub(crate) mod search;
mod search_loop;
pub(crate) mod sources;
mod timeline;
pub(crate) mod unrecognized;
pub(crate) mod writing_clients;
