//! How a command reaches a backup bucket.
//!
//! [`destination`] parses the flags that name it, [`source`] chooses it and collects its
//! credentials, and [`bucket`] reads it. If this machine cannot, [`bucket_pod`] describes a proxy
//! in the cluster, which [`temporary_pod`] starts and deletes.

pub(super) mod bucket;
pub(super) mod bucket_pod;
pub(super) mod destination;
pub(super) mod source;
pub(super) mod temporary_pod;
