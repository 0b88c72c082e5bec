//! Agreement on one cut at a time, and its execution.
//!
//! | module | responsibility |
//! |---|---|
//! | `normal` | PRE-PREPARE, PREPARE, COMMIT |
//! | `fast_path` | when COMMIT waits for a decision by all PREPAREs |
//! | `time` | the times that a node proposes and votes for |
//! | `round` | the votes of one sequence in one view |
//! | `budget` | the limit on decisions per second |
//! | `execute` | payload outcomes and system items |
//! | `dedup` | ids of executed payloads that are still valid |
//! | `checkpoints` | signing and collecting checkpoints |

pub(super) mod budget;
pub(super) mod checkpoints;
pub(super) mod dedup;
mod execute;
pub(super) mod fast_path;
mod normal;
pub(super) mod round;
mod time;
