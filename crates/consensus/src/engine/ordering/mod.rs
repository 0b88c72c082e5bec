//! Agreement on one cut at a time, and its execution.
//!
//! | module | responsibility |
//! |---|---|
//! | `normal` | PRE-PREPARE, PREPARE, COMMIT |
//! | `round` | the votes of one sequence in one view |
//! | `budget` | the limit on decisions per second |
//! | `deferred_votes` | fewer copies of each vote while that limit binds |
//! | `execute` | payload outcomes and system items |
//! | `dedup` | ids of executed payloads that are still valid |
//! | `checkpoints` | signing and collecting checkpoints |

pub(super) mod budget;
pub(super) mod checkpoints;
pub(super) mod dedup;
pub(super) mod deferred_votes;
mod execute;
mod normal;
pub(super) mod round;
