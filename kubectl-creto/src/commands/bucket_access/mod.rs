//! How a command reaches a backup bucket: its location, its credentials, and helper pods.

pub(super) mod bucket;
pub(super) mod bucket_pod;
pub(super) mod destination;
pub(super) mod source;
pub(super) mod temporary_pod;
