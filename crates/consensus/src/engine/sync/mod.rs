//! Bringing a node that lacks messages, records or state up to date.
//!
//! | module | responsibility |
//! |---|---|
//! | `repair` | heartbeats and retransmission |
//! | `catch_up` | fetching certified records and their vertices |
//! | `link_speed` | the timeout and size of a fetch |
//! | `snapshot` | joining from a snapshot instead of replaying records |

pub(super) mod catch_up;
pub(super) mod link_speed;
mod repair;
pub(super) mod snapshot;
