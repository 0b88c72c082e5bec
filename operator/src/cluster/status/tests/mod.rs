//! What the status says of worlds in memory.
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

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_100_000 + seconds).unwrap()
}

fn status_of(view: &ClusterView, errors: &[Arc<StepError>], now: Timestamp) -> CretoClusterStatus {
    let now_ms = u64::try_from(now.as_millisecond()).unwrap();
    let applied = ApplyResult { errors: errors.to_vec(), ..ApplyResult::default() };
    derive(
        &view.cluster,
        &crate::cluster::plan::plan(view, &settings(), now_ms).assessment,
        &applied,
        now,
    )
}

fn status(world: &World) -> CretoClusterStatus {
    status_of(&world.view(), &[], at(0))
}

fn status_now(world: &World) -> CretoClusterStatus {
    status_of(&world.view(), &[], world.now())
}

fn is<'a>(status: &'a CretoClusterStatus, kind: &str) -> (&'a str, &'a str, &'a str) {
    let condition = find(&status.conditions, kind).unwrap();
    (&condition.status, &condition.reason, &condition.message)
}
