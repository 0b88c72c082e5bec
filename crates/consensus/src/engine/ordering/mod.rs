//! Agreement on one cut at a time, and its execution.
//!
//! | module | responsibility |
//! |---|---|
//! | `normal` | PRE-PREPARE, PREPARE, COMMIT |
//! | `round` | the votes of one sequence in one view |
//! | `execute` | payload outcomes and system items |
//! | `dedup` | ids of executed payloads that are still valid |
//! | `checkpoints` | signing and collecting checkpoints |

pub(super) mod checkpoints;
pub(super) mod dedup;
mod execute;
mod normal;
pub(super) mod round;
