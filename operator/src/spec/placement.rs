//! Validates the affinities in `spec.placement`, for which the CRD has no schema.
//!
//! A typo there passes the API server, and must not stop revocations, backups or repairs. So the
//! status records the last valid affinity of each component, and a component whose affinity is
//! invalid keeps that one. Its pods thus never run where no valid spec has allowed them.
//!
//! The components are the workloads other than the nodes: `archiver`, `gateway`, `history` and
//! `jobs`. An affinity is *accepted* once it has passed this validation.

use crate::drift;
use cretoai_crds::{CretoClusterSpec, CretoClusterStatus, conditions::kind::READY};
use k8s_openapi::api::core::v1::Affinity;
use serde_json::{Map, Value, json};

/// The name of a component whose affinity is invalid, and the error message.
pub(crate) type Fault = (&'static str, String);

/// Returns an error message if `given` does not parse as an `Affinity`, or has an unknown field.
fn fault(given: &Value) -> Option<String> {
    match serde_path_to_error::deserialize::<_, Affinity>(given) {
        // Parsing drops unknown fields silently. They show as missing when the result is serialized
        // again and compared with the input.
        Ok(parsed) => drift::difference(given, &json!(parsed))
            .map(|lost| lost.replace("is missing", "is unknown")),
        Err(error) => Some(error.to_string()),
    }
}

/// Replaces each invalid affinity with the one in `accepted`, the value of
/// `status.acceptedAffinities`, or removes it if there is none. Returns the first fault.
pub(crate) fn keep_accepted(
    spec: &mut CretoClusterSpec,
    accepted: Option<&Value>,
) -> Option<Fault> {
    let placements = spec.placement.as_mut()?;
    let mut first = None;
    for (component, placement) in [
        ("archiver", &mut placements.archiver),
        ("gateway", &mut placements.gateway),
        ("history", &mut placements.history),
        ("jobs", &mut placements.jobs),
    ] {
        let Some(placement) = placement else { continue };
        if let Some(message) = placement.affinity.as_ref().and_then(fault) {
            placement.affinity = accepted.and_then(|all| all.get(component)).cloned();
            first.get_or_insert((component, message));
        }
    }
    first
}

/// Returns true if the status shows which affinities are in use.
///
/// Before the bootstrap, which creates the ledger, none are in use. After it, an absent
/// `acceptedAffinities` normally means that the spec has none. But release 0.5 of the operator
/// records none, so if it has rejected the spec as invalid, the affinities of the last valid spec
/// are unknown.
pub(crate) fn is_recorded(status: &CretoClusterStatus) -> bool {
    let mut ready = status.conditions.iter().filter(|condition| condition.type_ == READY);
    let is_rejected = ready.any(|ready| ready.reason == "InvalidSpec");
    status.bootstrapped && (status.accepted_affinities.is_some() || !is_rejected)
}

/// Returns the value of `status.acceptedAffinities` for a validated spec.
pub(crate) fn accepted(spec: &CretoClusterSpec) -> Option<Value> {
    let placements = json!(spec.placement);
    let components = placements.as_object().into_iter().flatten();
    let affinities: Map<_, _> = components
        .filter_map(|(name, placement)| Some((name.clone(), placement.get("affinity")?.clone())))
        .collect();
    (!affinities.is_empty()).then(|| affinities.into())
}
