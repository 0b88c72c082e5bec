//! Attacks on a served port, each from its own loopback address, with an honest caller beside them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod attacks;
mod departures;
mod http2;
mod overload;
mod refusals;
mod support;
