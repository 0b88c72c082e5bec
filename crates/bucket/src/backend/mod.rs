//! Connects to S3, Azure Blob Storage, Google Cloud Storage or a local directory.
//!
//! [`bucket::Bucket`] has the address and the credentials, and opens an `object_store` client. This
//! layer knows nothing of backups.

pub(crate) mod advice;
mod azure_batch;
pub mod bucket;
pub mod environment;
pub mod http;
mod ignored_range;
pub(crate) mod local;
pub(crate) mod s3;
