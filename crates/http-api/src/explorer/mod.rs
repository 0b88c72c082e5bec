//! The web page at `/`: its static files, and the providers at which its users sign in.

pub(crate) mod assets;
pub(crate) mod sign_in;
