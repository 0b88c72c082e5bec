//! Authentication and authorization of the client port.

mod access_log;
pub(crate) mod access_record;
pub(crate) mod certificates;
mod claims;
pub(crate) mod cors;
mod credential;
mod decision;
pub(crate) mod entry_queue;
mod grants;
mod jwt;
pub(crate) mod middleware;
pub(crate) mod oidc;
pub(crate) mod principal;
pub(crate) mod redaction;
pub(crate) mod refused_writes;
pub(crate) mod rejection;
mod retiring;
mod selection;
mod sign_in;
pub(crate) mod tokens;
mod topics;
