//! What the command lines of Creto's programs share, so that they read as one product.

pub mod bucket_url;
pub mod duration;
pub mod encoding;
mod help;
pub mod programs;
pub mod switch;
pub mod text;
pub mod zone;

pub use help::{IsIgnored, parse};
