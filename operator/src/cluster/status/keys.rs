//! Derives the condition KeysValid: whether the keys in the cluster are those that the chain names.
//!
//! The genesis, the signed file that starts the chain, names the first validators' keys and the
//! admin key, which authorizes changes of the validators. Later epochs (periods with one set of
//! keys) can replace either.
//!
//! Validators, also called members, are the nodes that vote on the chain's records. The
//! `Assessment` has what the plan of this reconcile has found, and its `identity` says how the
//! admin key that the operator has relates to the chain's.

use super::reason::{Finding, Reason, condition};
use crate::{
    chain_identity::TerminalReason,
    cluster::{
        apply::StepError,
        members::MemberState,
        plan::{Assessment, Stage},
    },
    spec::Cluster,
};
use std::sync::Arc;

/// Returns the condition KeysValid. A proven mismatch (False) takes precedence over an open
/// question (Unknown). `errors` are those of the steps of this reconcile.
pub(super) fn keys(
    cluster: &Cluster,
    assessment: &Assessment,
    errors: &[Arc<StepError>],
) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::KEYS, status, reason, message };

    // Keys are compared only on a running chain. Otherwise the operator refuses to act after an
    // error that no retry fixes, waits for a deletion, or has yet to create the genesis. For that,
    // each node is attested: it proves which key it holds.
    match &assessment.stage {
        Stage::Refused(error) if error.reason.concerns_keys() => {
            return finding("False", Reason::Refused(error.reason), error.message.clone());
        }
        Stage::Refused(error) => {
            return finding("Unknown", Reason::Refused(error.reason), error.message.clone());
        }
        Stage::Terminating(message) => {
            return finding("Unknown", Reason::WaitingForDeletion, message.clone());
        }
        Stage::Bootstrapping(waiting_for) => {
            return finding(
                "Unknown",
                Reason::NotBorn,
                format!("keys are being generated and attested: {waiting_for}"),
            );
        }
        Stage::Bootstrapped => {}
    }

    // The chain runs without the admin key, but its validators cannot be changed.
    if let Some(lost) =
        assessment.identity.as_ref().and_then(|identity| identity.admin_key_lost.as_ref())
    {
        return finding("False", Reason::Refused(lost.reason), lost.message.clone());
    }

    // A new admin key counts only once the key that it replaces has signed the exchange. This error
    // says that the former key could not sign.
    let is_former_admin_error =
        |error: &&Arc<StepError>| matches!(***error, StepError::FormerAdmin { .. });
    if let Some(error) = errors.iter().find(is_former_admin_error) {
        let reason = Reason::Refused(TerminalReason::AdminKeyWrong);
        return finding("False", reason, error.to_string());
    }

    if let Some((reason, message)) = validator_mismatch(cluster, assessment) {
        return finding("False", reason, message);
    }

    if assessment.identity.as_ref().is_some_and(|identity| identity.admins_unproven) {
        let message = "whether the admin key is the chain's is known once a node responds that has \
            reached the chain's newest epoch";
        return finding("Unknown", Reason::NodesUnreachable, message.to_string());
    }
    if let Some(next) = assessment.identity.as_ref().and_then(|identity| identity.next_admin) {
        let message = format!(
            "admin key {next} is to replace the chain's present one, which stays valid until the \
            chain has decided the change"
        );
        return finding("Unknown", Reason::AdminKeyChanging, message);
    }

    finding(
        "True",
        Reason::Valid,
        "the admin key is the chain's, and every node that responds proved the key that the chain \
        names"
            .to_string(),
    )
}

/// Returns the reason and message if the chain has a validator that the spec does not explain, or a
/// pod is foreign: it has another key or chain than the validator whose name it bears.
fn validator_mismatch(cluster: &Cluster, assessment: &Assessment) -> Option<(Reason, String)> {
    // Unless several organizations (owners) share the chain, every validator is one of the
    // cluster's pods or listed in the spec.
    let is_listed = |name: &str| cluster.external.iter().any(|external| external.name == name);
    let unknown_members = assessment
        .participation
        .members
        .iter()
        .filter(|member| !member.is_ours() && !is_listed(&member.name));
    let unknown_members: Vec<&str> = unknown_members.map(|member| member.name.as_str()).collect();
    if cluster.spec.owners().is_none() && !unknown_members.is_empty() {
        let message = format!(
            "{} is a validator, and neither a pod of this CretoCluster nor in \
            spec.members.external; the operator removes it. Unless you have just removed it there, \
            somebody else signs with the admin key: replace the key (spec.keys.admin.replaces)",
            unknown_members.join(", ")
        );
        return Some((Reason::MemberUnknown, message));
    }

    let foreign: Vec<String> = assessment
        .participation
        .members
        .iter()
        .filter(|member| member.state == MemberState::Foreign)
        .map(|member| {
            format!("{} ({})", member.name, member.message.as_deref().unwrap_or_default())
        })
        .collect();
    if !foreign.is_empty() {
        let message = format!(
            "not the validators that the genesis names: {}; if a volume was lost or exchanged, \
            restore the original",
            foreign.join(", ")
        );
        return Some((Reason::MemberForeign, message));
    }
    None
}
