//! Building blocks of HTTP that need no backend: problem documents, middleware, caching headers and
//! warnings.

pub(crate) mod caching;
pub(crate) mod cancel;
pub(crate) mod error;
pub mod history;
pub(crate) mod hosts;
pub(crate) mod json;
pub(crate) mod layer;
pub(crate) mod notices;
pub(crate) mod spelling;
pub(crate) mod topic_path;
