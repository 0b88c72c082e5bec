//! The condition KeysValid: whether the genesis, the admin key and the nodes' keys match.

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

pub(super) fn keys(
    cluster: &Cluster,
    assessment: &Assessment,
    errors: &[Arc<StepError>],
) -> Finding {
    let finding =
        |status, reason, message| Finding { kind: condition::KEYS, status, reason, message };
    match &assessment.stage {
        Stage::Refused(refusal) if refusal.reason.concerns_keys() => {
            return finding("False", Reason::Refused(refusal.reason), refusal.message.clone());
        }
        Stage::Refused(refusal) => {
            return finding("Unknown", Reason::Refused(refusal.reason), refusal.message.clone());
        }
        Stage::Terminating(what) => {
            return finding("Unknown", Reason::WaitingForDeletion, what.clone());
        }
        Stage::Bootstrapping(waits) => {
            return finding(
                "Unknown",
                Reason::NotBorn,
                format!("keys are being generated and attested: {waits}"),
            );
        }
        Stage::Bootstrapped => {}
    }
    if let Some(lost) =
        assessment.identity.as_ref().and_then(|identity| identity.admin_key_lost.as_ref())
    {
        return finding("False", Reason::Refused(lost.reason), lost.message.clone());
    }
    // The chain only knows the new admin key once the present one has signed the exchange.
    let unreplaced = |error: &&Arc<StepError>| matches!(***error, StepError::FormerAdmin { .. });
    if let Some(error) = errors.iter().find(unreplaced) {
        let reason = Reason::Refused(TerminalReason::AdminKeyWrong);
        return finding("False", reason, error.to_string());
    }
    let is_listed = |name: &str| cluster.external.iter().any(|one| one.name == name);
    let strangers = assessment
        .participation
        .members
        .iter()
        .filter(|one| !one.is_ours() && !is_listed(&one.name));
    let strangers: Vec<&str> = strangers.map(|member| member.name.as_str()).collect();
    if cluster.spec.owners().is_none() && !strangers.is_empty() {
        let message = format!(
            "{} is a validator, and neither a pod of this CretoCluster nor in \
            spec.members.external; the operator removes it. Unless you have just removed it there, \
            somebody else signs with the admin key: replace the key (spec.keys.admin.replaces)",
            strangers.join(", ")
        );
        return finding("False", Reason::MemberUnknown, message);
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
        return finding("False", Reason::MemberForeign, message);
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
