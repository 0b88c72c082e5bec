//! Peer discovery: address sources (mDNS, DHT, gossip), the address book, and the dialer.

pub(super) mod address_book;
mod cache;
mod dialer;
pub(super) mod gossip;
pub(super) mod sources;
