//! Tests of the planner against a `World`, an in-memory model of Kubernetes and the nodes.
//!
//! `World::plan` plans one reconcile, `take` applies a step, `tick` advances time, `remember`
//! writes the status, and `settle` runs several reconciles. `World::alive(n)` has a running chain
//! of `n` validators, the nodes that vote.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bootstrap;
mod crashes;
mod external;
mod histories;
mod keys;
mod membership;
mod objects;
mod replacement;
mod rollout;
mod volumes;

use super::*;
use crate::testing::{World, settings};
use serde_json::json;

/// Returns the ordinals of the pods that `plan` replaces.
fn replaced(plan: &Plan) -> Vec<usize> {
    plan.steps
        .iter()
        .filter_map(
            |step| if let Step::ReplacePod { ordinal, .. } = step { Some(*ordinal) } else { None },
        )
        .collect()
}

fn change_template(world: &mut World, label: &str) {
    world.resource.spec.pod_template.labels.insert("change".into(), label.into());
    *world.resource.metadata.generation.as_mut().unwrap() += 1;
}

fn scale(world: &mut World, replicas: i32) {
    world.resource.spec.replicas = replicas;
    *world.resource.metadata.generation.as_mut().unwrap() += 1;
}

/// Returns the sorted names of the validators.
fn members(world: &World) -> Vec<String> {
    let members = world.epoch().unwrap().validators.members.iter();
    let mut names: Vec<String> = members.map(|member| member.name.clone()).collect();
    names.sort();
    names
}
