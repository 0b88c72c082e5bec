//! The routes that search, count, export and stream entries.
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
