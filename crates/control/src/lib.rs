//! The control interface of a CretoAI node, as both sides see it: ML-DSA-87 keys, TLS with raw
//! public keys, the JSON of port 9000, and a client for it. Also the form of validators' addresses,
//! which people write for the operator and for a node.
//!
//! The rule: an identity is a key and nothing else. No name, address, certificate authority or
//! password is believed. Each side proves possession of an ML-DSA-87 key in the TLS handshake, and
//! the other side decides by that key.

#![forbid(unsafe_code)]

pub mod account;
pub mod admin;
pub mod api;
pub mod archive;
pub mod archiver;
pub mod bootstrap;
pub mod client;
pub mod clock;
pub mod files;
pub mod forecast;
pub mod gateway;
pub mod keys;
pub mod peer_address;
pub mod report;
pub mod tls;
pub mod upgrade;
