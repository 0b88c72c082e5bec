//! The lowest layer of the crate: building blocks of HTTP that need no access to the ledger, such
//! as problem documents, middleware, caching headers and the warnings of a search.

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
