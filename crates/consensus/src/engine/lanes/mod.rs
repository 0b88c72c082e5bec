//! Data dissemination: each validator broadcasts its own chain of vertices.
//!
//! | module | responsibility |
//! |---|---|
//! | `data` | sealing, receiving, acknowledging and fetching vertices |
//! | `lane` | one author's undecided vertices and forks |
//! | `gap` | fetching dropped vertices from their author |
//! | `relay` | fetching from the leader a lane whose author reaches no one else |
//! | `rate_limit` | how fast other lanes may grow on this node |
//! | `pacing` | when to seal so that the next proposal names the vertex |

mod data;
pub(super) mod gap;
pub(super) mod lane;
pub(super) mod pacing;
pub(super) mod rate_limit;
pub(super) mod relay;
