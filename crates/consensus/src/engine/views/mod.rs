//! Failure detection and leader replacement.
//!
//! | module | responsibility |
//! |---|---|
//! | `election` | `want`, timeouts and terms |
//! | `view_change` | VIEW-CHANGE and NEW-VIEW |
//! | `slow_leader` | detecting a leader that is slower than its predecessors |
//! | `idle` | whether there is work, and from when silence counts |
//! | `rtt` | scaling timeouts by the round-trip time |

pub(super) mod election;
mod idle;
pub(super) mod rtt;
pub(super) mod slow_leader;
mod view_change;
