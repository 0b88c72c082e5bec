//! The routes that read the chain itself: records, payloads, vertices and epochs, and the receipts,
//! extracts and anchors that prove them.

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
