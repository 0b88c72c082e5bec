//! Submits the payloads of one chain to another, once and in order.
//!
//! | module | what it does |
//! |---|---|
//! | [`journal`] | lets an import be killed and repeated, and maps old IDs to new ones |
//! | [`plan`] | decides which payloads of a tail are resubmitted; nodes compute it |
//! | [`claim`] | admits one run of a resubmission at a time |
//! | [`api`] | the requests of a resubmission at a node's control port |
//! | [`command`] | `resubmit`, for `cretoai-node` and `kubectl creto` |

pub mod api;
pub mod claim;
pub mod command;
pub mod journal;
mod ownership;
pub mod plan;
mod signing;
