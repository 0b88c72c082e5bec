//! The routes that read the chain itself, and the proofs of its content.
//!
//! Clients submit *payloads* (byte strings). Each *validator* (voting node) packs them into blocks
//! called *vertices*. The validators agree on an order of those, and each decision is a numbered
//! *record*; the *chain* is the sequence of records. An *epoch* is a period with fixed validators.
//!
//! A *receipt* proves one payload's outcome offline, an *extract* proves all payloads of a topic (a
//! label) in a period, and an *anchor* fixes a record's hash and time for an outside observer.

pub(crate) mod anchor_log;
pub(crate) mod anchors;
pub(crate) mod chains;
pub(crate) mod dag;
pub(crate) mod epochs;
pub(crate) mod erasures;
pub(crate) mod event;
pub(crate) mod evidence;
pub(crate) mod extracts;
pub(crate) mod lookup;
pub(crate) mod proposals;
pub(crate) mod receipts;
pub(crate) mod records;
pub(crate) mod status;
