//! Authentication, authorization and rate limits of the client port.

pub(crate) mod certificates;
pub(crate) mod middleware;
pub(crate) mod oidc;
pub(crate) mod principal;
pub(crate) mod rate_limit;
pub(crate) mod tokens;
