//! The explorer, a web page at `/` for browsing the ledger: its static files, and the OpenID
//! providers at which its users sign in.

pub(crate) mod assets;
pub(crate) mod sign_in;
