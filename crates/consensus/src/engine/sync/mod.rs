//! Bringing a node that lacks messages, records or state up to date.
//!
//! | module | responsibility |
//! |---|---|
//! | `repair` | heartbeats and retransmission |
//! | `heartbeat` | heartbeats and acknowledgements without unchanged tips |
//! | `catch_up` | fetching certified records, and their vertices by lane |
//! | `ranges` | verifying the records that arrive |
//! | `certified` | fetching their vertices in bulk and without signatures |
//! | `bulk_fetch` | the peer, size and timeout of such a fetch |
//! | `raise` | proving that a chain runs protocol 2, from an earlier epoch |
//! | `link_speed` | the timeout and size of a fetch |
//! | `snapshot` | joining from a snapshot instead of replaying records |

mod bulk_fetch;
pub(super) mod catch_up;
mod certified;
mod heartbeat;
pub(super) mod link_speed;
mod raise;
mod ranges;
mod repair;
pub(super) mod snapshot;
