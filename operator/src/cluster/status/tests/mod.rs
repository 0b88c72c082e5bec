//! Tests of the status, and the helpers that they share.
//!
//! A test changes a `World`, an in-memory model of a cluster and its nodes. It then plans a
//! reconcile for that world, and checks the status that is derived from the plan.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod absences;
mod argo_cd;
mod chain;
mod gateway;
mod keys;
mod maintenance;
mod members;
mod mistakes;
mod quorum;
mod rollout;
mod zones;

use super::*;
use crate::{
    cluster::{
        apply::StepError,
        view::{ClusterView, Report},
    },
    testing::{World, settings},
};
use serde_json::json;
use std::sync::Arc;

/// Returns the time `seconds` after a fixed instant.
fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_100_000 + seconds).unwrap()
}

/// Returns the status after a reconcile of `view` whose steps failed with `errors`.
fn status_of(view: &ClusterView, errors: &[Arc<StepError>], now: Timestamp) -> CretoClusterStatus {
    let now_ms = u64::try_from(now.as_millisecond()).unwrap();
    let applied = ApplyResult { errors: errors.to_vec(), ..ApplyResult::default() };
    let plan = crate::cluster::plan::plan(view, &settings(), now_ms);
    derive(&view.cluster, &plan.assessment, &applied, now)
}

/// Returns the status of `world` at the time `at(0)`.
fn status(world: &World) -> CretoClusterStatus {
    status_of(&world.view(), &[], at(0))
}

/// Returns the status of `world` at the world's own time.
fn status_now(world: &World) -> CretoClusterStatus {
    status_of(&world.view(), &[], world.now())
}

/// Returns the status, reason and message of the condition `kind`, which must be present.
fn is<'a>(status: &'a CretoClusterStatus, kind: &str) -> (&'a str, &'a str, &'a str) {
    let condition = find(&status.conditions, kind).unwrap();
    (&condition.status, &condition.reason, &condition.message)
}
