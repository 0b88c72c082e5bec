//! The "Next" section of `kubectl creto status`: the commands to type, the most urgent first.
//!
//! Causes come before their symptoms, and a symptom whose cause has a step gets none. A member is a
//! validator (a node that votes on the chain), or a pod that is to become one. A `Wait` is an
//! unhealthy condition of the CretoCluster. A "Node" is a host of Kubernetes, and a "node" is the
//! Creto process in a member's pod. A rejection is a request of the operator that the API server
//! turns down, and that no retry will get through.
//!
//! `steps` collects the advice in this order, and `shortlist` then cuts it:
//!
//! 1. An inactive operator.
//! 2. Root causes: lost Nodes, a rejection, and failed members.
//! 3. The conditions that those causes do not explain, the most severe first.
//! 4. Waiting and maintenance, only if nothing above needs a person.
//! 5. As the last resort, replacing a chain (the replicated log) that has too few validators left.

use super::{Freshness, Member, PodFailure, StatusReport, Wait, condition, member::stuck};
use crate::{
    snapshot::{OPERATOR, Snapshot, disputes_cutoff},
    survivors::has_quorum_of_keys,
};
use cretoai_crds::{
    LostVolume,
    conditions::{
        Rejection, RejectionReason, Severity, kind, lost_nodes, out_of_service_command, rule,
    },
    ownership::is_restorer,
    replacement::Replacement,
};
use cretoai_types::owner_of;
use kube::ResourceExt;
use serde::Serialize;
use std::collections::BTreeMap;

/// The most steps that are shown. A longer list does not help during an incident.
const MAX_STEPS: usize = 4;

/// Reasons that need no step of their own if there is one for a Node or a member.
const SYMPTOMS: [&str; 6] =
    ["HostLost", "Unconfirmed", "QuorumLost", "NotConnected", "MembersAbsent", "MemberSuspected"];

/// Reasons that need no step of their own if there is one for a rejected request.
const EFFECTS_OF_A_REJECTION: [&str; 2] = ["ReconcileFailed", "PodsRefused"];

/// With fewer days until a volume is full, the next step is to enlarge it.
const FULL_SOON_DAYS: i64 = 14;

/// One thing to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The command, if the step is one.
    pub command: Option<String>,
    /// What the step achieves, or why it is needed.
    pub why: String,
}

impl Step {
    fn new(command: String, reason: impl Into<String>) -> Self {
        Self { command: Some(command), why: reason.into() }
    }

    pub(super) fn nothing() -> Self {
        Self { command: None, why: "nothing to do".into() }
    }
}

/// The advice to replace a chain that has lost its quorum, the validators that a decision needs.
///
/// `restore --lost-quorum` first fences the old chain (cuts it off from its clients). It then
/// deletes the volumes, and restores the ledger from the bucket into a new chain.
struct ReplacementAdvice {
    step: Step,
    /// Whether that command has begun, and the old chain is still the cluster's chain.
    is_removing_old_chain: bool,
}

/// The kinds of causes that have a step already, so that their symptoms need none.
#[derive(Clone, Copy)]
struct KnownCauses {
    /// Whether there is a step for a lost Node, a rejection or a member.
    has_any: bool,
    /// Whether there is a step for a rejection.
    has_rejection: bool,
}

impl KnownCauses {
    /// Returns true if `wait` is one of the [`SYMPTOMS`], and a cause has a step.
    fn is_symptom(self, wait: &Wait) -> bool {
        self.has_any && SYMPTOMS.contains(&&*wait.reason)
    }

    /// Returns true if `wait` only repeats the rejection, or reports an effect of it.
    fn is_due_to_rejection(self, wait: &Wait) -> bool {
        let is_effect = EFFECTS_OF_A_REJECTION.contains(&&*wait.reason);
        self.has_rejection && (is_effect || wait.condition == kind::ADMITTED)
    }
}

/// Returns the next steps, the most urgent first. The list is never empty.
pub(super) fn steps(
    snapshot: &Snapshot,
    report: &StatusReport,
    freshness: &Freshness,
) -> Vec<Step> {
    let mut steps = Vec::from_iter(about_operator(snapshot, freshness));
    let last_resort = match about_lost_quorum(snapshot) {
        // The other steps would repair what the replacement removes on purpose.
        Some(advice) if advice.is_removing_old_chain => {
            steps.push(advice.step);
            return steps;
        }
        advice => advice.map(|advice| advice.step),
    };

    let status = snapshot.cluster.status.as_ref();
    let conditions = status.map_or(&[][..], |status| &status.conditions);
    let rejection = Rejection::reported(conditions);
    let has_rejection = rejection.is_some();
    let cause_steps = about_causes(snapshot, report, rejection);
    let causes = KnownCauses { has_any: !cause_steps.is_empty(), has_rejection };
    steps.extend(cause_steps);

    // `Severity` sorts the most serious first, so these are outages, degradations and warnings.
    let is_serious = |severity: Severity| severity < Severity::Progress;
    steps.extend(about_waits(snapshot, report, causes, is_serious));
    steps.extend(blocked_backup(snapshot));

    // A problem that is expected to pass gets a step here only if its reason has one of its own.
    let transient = report.waits.iter().filter(|wait| wait.severity == Severity::Progress);
    let transient = transient.filter(|wait| !causes.is_symptom(wait));
    steps.extend(transient.filter_map(|wait| about_reason(snapshot, report, &wait.reason)));

    // Waiting and maintenance are advised only if nothing above needs a person.
    let needs_no_repair = steps.is_empty();
    if needs_no_repair {
        steps.extend(in_progress(snapshot, report));
    }
    steps.extend(about_waits(snapshot, report, causes, |severity| severity == Severity::Notice));
    if needs_no_repair {
        steps.extend(upkeep(snapshot, report));
    }

    shortlist(steps, last_resort)
}

/// Drops repeated steps, and cuts the list to [`MAX_STEPS`]. The `last_resort`, which replaces the
/// chain, always keeps a place at the end.
fn shortlist(steps: Vec<Step>, last_resort: Option<Step>) -> Vec<Step> {
    let mut unique: Vec<Step> = Vec::new();
    for step in steps {
        let has_same_command =
            |known: &Step| known.command.is_some() && known.command == step.command;
        if !unique.iter().any(|known| *known == step || has_same_command(known)) {
            unique.push(step);
        }
    }

    unique.truncate(MAX_STEPS - usize::from(last_resort.is_some()));
    unique.extend(last_resort);
    if unique.is_empty() {
        unique.push(Step::nothing());
    }
    unique
}

/// Returns the steps for the root causes: lost Nodes, then a rejection, and then each member whose
/// failure neither of those explains.
fn about_causes(
    snapshot: &Snapshot,
    report: &StatusReport,
    rejection: Option<Rejection>,
) -> Vec<Step> {
    let status = snapshot.cluster.status.as_ref();
    let has_rejection = rejection.is_some();
    let is_bootstrapped = status.is_some_and(|status| status.bootstrapped);

    // After an outage of the API server, a Node counts as lost until its kubelet reports. A member
    // that votes from that Node shows that it is alive.
    let mut lost_hosts = status.map(lost_nodes).unwrap_or_default();
    lost_hosts.retain(|node| {
        !report
            .members
            .iter()
            .any(|member| member.takes_part && member.host.as_deref() == Some(node))
    });

    let mut steps: Vec<Step> =
        lost_hosts.iter().map(|node| about_lost_node(snapshot, node)).collect();
    steps.extend(rejection.map(|rejection| about_rejection(snapshot, rejection)));

    // The pods of a hibernating cluster are absent on purpose.
    if snapshot.cluster.spec.hibernate {
        return steps;
    }

    for member in &report.members {
        let is_on_lost_host = member.host.as_deref().is_some_and(|host| lost_hosts.contains(&host));
        let is_due_to_rejection = match member.failure {
            Some(PodFailure::Absent) => has_rejection,
            // Before the chain exists, a rejection also explains why the operator has not attested
            // a running pod, that is, confirmed which key its node has.
            None => has_rejection && !is_bootstrapped,
            Some(_) => false,
        };
        if !is_on_lost_host && !is_due_to_rejection {
            steps.extend(about_member(snapshot, report, member));
        }
    }
    steps
}

/// Returns the steps for the unhealthy conditions whose severity `is_selected` accepts, except for
/// the conditions that `causes` explain.
fn about_waits(
    snapshot: &Snapshot,
    report: &StatusReport,
    causes: KnownCauses,
    is_selected: fn(Severity) -> bool,
) -> Vec<Step> {
    let waits = report.waits.iter().filter(|wait| is_selected(wait.severity));
    let unexplained =
        waits.filter(|wait| !causes.is_symptom(wait) && !causes.is_due_to_rejection(wait));
    unexplained.filter_map(|wait| about_wait(snapshot, report, wait)).collect()
}

/// Advises to finish a replacement of the chain that has begun, or to begin one if the quorum is
/// lost or may be.
fn about_lost_quorum(snapshot: &Snapshot) -> Option<ReplacementAdvice> {
    let cluster = &snapshot.cluster;
    let status = snapshot.cluster.status.as_ref()?;
    let command =
        format!("kubectl creto restore {} --lost-quorum{}", cluster.name_any(), snapshot.flags);

    // The command keeps its progress in an annotation, which names the old chain.
    if let Some(begun) = Replacement::of(cluster) {
        let is_old_chain = status.chain_id == Some(begun.chain_id);
        // The command sets `verified` once the bucket has the records, and then deletes volumes.
        let has_begun_deleting = begun.verified.is_some();
        if is_old_chain || has_begun_deleting {
            let explanation = if is_old_chain && has_quorum_of_keys(snapshot) {
                "a quorum of the validators responds: this lifts the fence and keeps the chain, \
                 unless a volume has been deleted"
            } else {
                "finishes the replacement of the chain, unless that command is still running"
            };
            let step = Step::new(command, explanation);
            return Some(ReplacementAdvice { step, is_removing_old_chain: is_old_chain });
        }
    }

    // The new chain is restored from a backup, and the command cannot fence validators that run
    // elsewhere.
    let has_backups = cluster.spec.backup.is_some();
    let runs_all_validators = cluster.spec.members.is_none();
    if !has_backups || !runs_all_validators {
        return None;
    }

    // The genesis (the chain's founding document) is missing if the annotation was removed while
    // the chain was being deleted.
    let reason = condition(status, kind::QUORUM)?.reason.as_str();
    let explanation = if ["QuorumLost", "GenesisMissing"].contains(&reason) {
        "continues the ledger in a new chain; run it only if the absent validators or their volumes \
         cannot be brought back"
    } else if reason == "NodesUnreachable" && reaches_only_a_stalled_minority(snapshot) {
        "continues the ledger in a new chain; run it only if the absent validators are powered off \
         and cannot be brought back, because they may still be a quorum"
    } else {
        return None;
    };
    Some(ReplacementAdvice { step: Step::new(command, explanation), is_removing_old_chain: false })
}

/// Returns true if some nodes respond, but they do not vote and are too few for a quorum.
///
/// One zone of three sees this whether the other two are lost, or only cut off from it.
fn reaches_only_a_stalled_minority(snapshot: &Snapshot) -> bool {
    let any_responds = snapshot.node_statuses.values().any(Result::is_ok);
    // A node that is low on storage is not ready, but still votes.
    let any_votes =
        snapshot.node_statuses.values().flatten().any(|node| node.ready || node.storage_low);
    any_responds && !any_votes && !has_quorum_of_keys(snapshot)
}

/// Returns the step for a request that the API server rejects.
fn about_rejection(snapshot: &Snapshot, Rejection { reason, message }: Rejection) -> Step {
    let name = snapshot.cluster.name_any();
    let flags = &snapshot.flags;
    let edit = format!("kubectl edit creto {name}{flags}");
    let (command, fix) = match reason {
        RejectionReason::QuotaExceeded => {
            (format!("kubectl describe resourcequota{flags}"), "raise the quota, or request less")
        }
        RejectionReason::Forbidden => (
            format!("kubectl get clusterroles,roles -A -l {OPERATOR}{}", snapshot.connection_flags),
            "give the operator the rights that its chart defines",
        ),
        RejectionReason::MetadataRejected => (edit, "check spec.inheritedMetadata and podTemplate"),
        RejectionReason::SpecRejected => (edit, "correct the spec"),
    };
    Step::new(command, format!("{fix}: {message}"))
}

/// Returns the step that makes Kubernetes give up the pods of a Node that does not respond.
fn about_lost_node(snapshot: &Snapshot, node: &str) -> Step {
    Step::new(
        format!("{}{}", out_of_service_command(node), snapshot.connection_flags),
        format!(
            "releases the pods of Node {node}; run it only once that Node is surely powered off"
        ),
    )
}

/// Returns the step for a condition's reason, or else the general one for its type.
fn about_wait(snapshot: &Snapshot, report: &StatusReport, wait: &Wait) -> Option<Step> {
    about_reason(snapshot, report, &wait.reason).or_else(|| {
        let rule = rule(&wait.condition)?;
        let command = rule.command.map(|command| command.replace("NAME", &report.name));
        Some(Step {
            command: command.map(|command| command + &snapshot.flags),
            why: rule.advice.into(),
        })
    })
}

/// Returns the step for a blocked backup. BackupHealthy shows it only once a scheduled one is late.
fn blocked_backup(snapshot: &Snapshot) -> Option<Step> {
    snapshot.backups.iter().flatten().find_map(|backup| {
        let status = backup.status.as_ref().filter(|status| status.blocked_since.is_some())?;
        let name = backup.metadata.name.as_ref()?;
        let explanation = status.message.as_ref()?;
        let command = format!("kubectl describe cretobackup {name}{}", snapshot.flags);
        Some(Step::new(
            command,
            format!("the backup continues once this is corrected: {explanation}"),
        ))
    })
}

/// Returns the step for an inactive operator. It comes first, since nothing is repaired meanwhile.
fn about_operator(snapshot: &Snapshot, freshness: &Freshness) -> Option<Step> {
    let Freshness::Old { .. } = freshness else { return None };
    let pods = format!(
        "kubectl get pods -l app.kubernetes.io/name=creto-operator{}",
        snapshot.connection_flags
    );
    let explanation = "no operator is active: the chain keeps running without one, but nothing is repaired \
               meanwhile";
    Some(match &snapshot.operator {
        Ok(operator) => Step::new(format!("{pods} -n {}", operator.namespace), explanation),
        // The operator may be active in a namespace that this user may not read.
        Err(reason) => Step::new(
            format!("{pods} -A"),
            format!(
                "it is not known whether an operator is active ({reason}): without one the chain \
                 keeps running, but nothing is repaired"
            ),
        ),
    })
}

/// Returns the step for a member's failed pod, or else for its state on the chain.
fn about_member(snapshot: &Snapshot, report: &StatusReport, member: &Member) -> Option<Step> {
    match &member.failure {
        Some(failure) => about_failed_pod(snapshot, &report.name, &member.pod, failure),
        None => about_chain_state(snapshot, report, member),
    }
}

/// Returns the step for a pod of the cluster `name` that does not run. A pod that is only being
/// deleted or created needs none.
fn about_failed_pod(
    snapshot: &Snapshot,
    name: &str,
    pod: &str,
    failure: &PodFailure,
) -> Option<Step> {
    let flags = &snapshot.flags;
    let describe = || format!("kubectl describe pod {pod}{flags}");

    match failure {
        PodFailure::Absent => Some(Step::new(
            format!("kubectl describe statefulset {name}{flags}"),
            format!("its events say why {pod} is not created"),
        )),
        PodFailure::Leaving => None,
        // The scheduler has two wordings for a volume that is bound to an unavailable Node.
        PodFailure::Unscheduled(explanation)
            if explanation.contains("volume node affinity")
                || explanation.contains("Volume's node affinity") =>
        {
            Some(Step::new(
                format!("kubectl creto replace {pod}{flags}"),
                format!("discards the volume of {pod}; do that only if its Node is gone for good"),
            ))
        }
        PodFailure::Unscheduled(_) => {
            Some(Step::new(describe(), format!("{pod} cannot be scheduled: its events say why")))
        }
        PodFailure::Image(_) => Some(Step::new(
            format!("kubectl edit creto {name}{flags}"),
            format!(
                "the image of {pod} cannot be pulled: correct spec.image or \
                 spec.podTemplate.imagePullSecrets"
            ),
        )),
        PodFailure::Crashes(_) => Some(Step::new(
            format!("kubectl creto logs {name} {pod}{flags}"),
            format!("{pod} keeps exiting; the last lines of its log say why"),
        )),
        PodFailure::Waits(reason, _) if reason == "ContainerCreating" => None,
        PodFailure::Waits(reason, _) => {
            Some(Step::new(describe(), format!("{pod} does not start: {reason}")))
        }
    }
}

/// Returns the step for a member without a failed pod, if its state on the chain needs a person.
fn about_chain_state(snapshot: &Snapshot, report: &StatusReport, member: &Member) -> Option<Step> {
    let pod = &member.pod;
    let name = &report.name;
    let flags = &snapshot.flags;

    // `spec.members` adds validators that this CretoCluster does not run, so kubectl cannot repair
    // them. `owner_of` takes the name of the CretoCluster from that of a member.
    let runs_elsewhere = snapshot.cluster.spec.members.is_some() && owner_of(pod) != name;
    if runs_elsewhere && !member.suspected {
        if member.takes_part {
            return None;
        }
        let location = match snapshot.cluster.spec.owners() {
            Some(_) => "is run by another owner",
            None => "runs outside of Kubernetes",
        };
        let explanation =
            format!("{pod} {location}, and no local node is connected to it: check it there");
        return Some(Step { command: None, why: explanation });
    }

    // The chain holds proof that a suspected member broke the protocol. A dissenting member
    // contradicts the other nodes.
    if member.suspected || member.state == "Dissenting" {
        return Some(Step::new(
            format!("kubectl creto report {name}{flags}"),
            format!(
                "saves the logs before anything is changed; then see \"Byzantine validator\" \
                 in docs/how-to/troubleshooting.md for {pod}"
            ),
        ));
    }

    let only_alerts = snapshot.cluster.spec.remediation.lost_volume == LostVolume::Alert;
    // `state` is the role that the operator reports. An `Isolated` node responds, but lacks peers.
    // A `Down` one does not run. A `Silent` one runs unready and an `Unreachable` one ready, and
    // neither responds to the operator.
    Some(match &*member.state {
        "Isolated" => Step::new(
            format!("kubectl get networkpolicies{flags}"),
            "nodes run, but too few peers are connected to them: see what blocks UDP port 9001",
        ),
        "Silent" | "Unreachable" | "Down" => Step::new(
            format!("kubectl creto logs {name} {pod}{flags} --since 15m"),
            format!(
                "{pod} does not respond to the operator; the last lines of its log may say why"
            ),
        ),
        // The volume is an older copy, or has another key or chain. Unless
        // `spec.remediation.lostVolume` is `Alert`, the operator replaces such a validator by
        // itself.
        "Stale" | "Foreign" if only_alerts => Step::new(
            format!(
                "kubectl patch creto {name}{flags} --type merge -p \
                 '{{\"spec\":{{\"remediation\":{{\"lostVolume\":\"Replace\"}}}}}}'"
            ),
            format!("gives {pod} a new key, if its original volume cannot be restored"),
        ),
        _ => return None,
    })
}

/// Returns the step for a condition's reason, if that reason has one of its own.
///
/// This is a lookup table: each arm stands alone, and its text says what the command achieves.
fn about_reason(snapshot: &Snapshot, report: &StatusReport, reason: &str) -> Option<Step> {
    let name = &report.name;
    let flags = &snapshot.flags;
    let generation = snapshot.cluster.metadata.generation.unwrap_or_default();
    let has_several_owners = snapshot.cluster.spec.owners().is_some();
    let superseded =
        snapshot.cluster.status.as_ref().and_then(|status| condition(status, kind::SUPERSEDED));
    // A chain is superseded once a restore elsewhere has started a chain that continues it.
    let is_superseded = superseded.is_some_and(|condition| condition.status == "True");
    Some(match reason {
        "PausedBySpec" => Step::new(
            format!(
                "kubectl patch creto {name}{flags} --type merge -p '{{\"spec\":{{\"paused\":false}}}}'"
            ),
            "resumes reconciliation",
        ),
        "Hibernated" if is_superseded => Step {
            command: None,
            why: "keep it hibernated: a restored chain continues this one, so resuming it would \
                  fork the ledger"
                .into(),
        },
        "Hibernated" => Step::new(
            format!(
                "kubectl patch creto {name}{flags} --type merge -p \
                 '{{\"spec\":{{\"hibernate\":false}}}}'"
            ),
            "starts the pods and resumes the chain",
        ),
        "RestoreFailed" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "correct spec.bootstrap.recovery as the message above says; the restore is retried",
        ),
        "TailPending" => Step::new(
            format!("kubectl creto resubmit {name}{flags}"),
            "writes the last events of the old chain into the restored ledger",
        ),
        "BootstrapLeft" | "ShortRestore" => Step::new(
            format!(
                "kubectl patch creto {name}{flags} --type merge -p \
                 '{{\"spec\":{{\"bootstrap\":null}}}}'"
            ),
            "the restore is complete; remove spec.bootstrap from your manifest, too",
        ),
        "WaitingForRestore" => Step::new(
            format!("kubectl creto restore --recovery-file {name}.recovery.age{flags}"),
            "continues the earlier ledger",
        ),
        "CheckFailed" => Step::new(
            format!("kubectl describe job {name}-ledgers{flags}"),
            "correct spec.backup.destination or its credentials; the search is retried",
        ),
        "ReplicaEmpty" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "set spec.backup.destination to the replica, and check the bucket's replication",
        ),
        "HostLost" => Step::new(
            format!("kubectl get nodes{}", snapshot.connection_flags),
            "a Node does not report, but its validators participate: check its kubelet",
        ),
        "OperatorConflict" => Step::new(
            format!("kubectl get pods -A -l {OPERATOR}{}", snapshot.connection_flags),
            "two operators manage this cluster: uninstall one, or separate their watchNamespaces",
        ),
        "InvalidSpec" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "correct the field that the message names",
        ),
        "Undecided" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "state each setting that the message names, in your manifest too",
        ),
        "NoBackups" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "set spec.backup, or spec.storage.records.requireArchived to false",
        ),
        "OlderLedger" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "if the other chains are obsolete, list them in spec.backup.abandonedChains",
        ),
        // `release-fields` helps only if the field manager of a restore still owns the spec.
        "SpecNotOwned" if snapshot.cluster.managed_fields().iter().any(is_restorer) => Step::new(
            format!("kubectl creto release-fields {name}{flags}"),
            "gives the spec back to the manifest; then apply that",
        ),
        "KeyNotSaved" | "NotSaved" => Step::new(
            format!("kubectl creto recovery-file {name}{flags}"),
            "saves the keys; if that file exists, it may be the only key to an earlier ledger",
        ),
        // The condition disappears instead of becoming True, so `kubectl wait` would never return.
        "RetiringTokenInUse" => Step { command: None, why: rule(kind::TOKENS)?.advice.into() },
        "RolloutBlocked" => Step::new(
            format!(
                "kubectl annotate creto {name}{flags} --overwrite cretoai.io/accept-disruption={generation}"
            ),
            "proceeds even if the chain pauses meanwhile; it is better to bring back the pods \
             named above",
        ),
        "RolloutStalled" => Step::new(
            format!("kubectl creto logs {name}{flags} --since 15m"),
            "the newest template seems to be at fault: correct the spec, or set it back",
        ),
        "ImageTooOld" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "set the image that the message asks for",
        ),
        "PodsRefused" => Step::new(
            format!("kubectl describe statefulset {name}{flags}"),
            "its Events say why pods are not created",
        ),
        "GatewayNotReady" => Step::new(
            format!(
                "kubectl describe pods -l \
                 app.kubernetes.io/name=cretoai-api,cretoai.io/cluster={name}{flags}"
            ),
            "clients reach the chain by the gateway: its pods say why they are not ready",
        ),
        "StorageLow" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "raise spec.storage.size, or make a backup and then limit spec.storage.records, before \
             the disks are full",
        ),
        // Several owners have to sign a change of the validators, and `ceremony` carries the files.
        "ValidatorsBlocked" | "SignatureAsked" if has_several_owners => Step::new(
            format!("kubectl creto ceremony {name} DIRECTORY{flags}"),
            "exchanges reconfigurations and signatures with the other owners; --sign ID signs what \
             another one asks for, and --admit KEY proposes a new owner",
        ),
        "ConsensusStalled" => Step::new(
            format!("kubectl creto report {name}{flags}"),
            "saves the logs; then restart one pod after the other, and wait each time until it is \
             ready",
        ),
        "ChainTimeAhead" => Step::new(
            format!("kubectl creto report {name}{flags}"),
            "saves the logs; then check the clocks, and follow docs/runbooks/ChainTimeAhead.md",
        ),
        "ChainDivided" => Step::new(
            format!("kubectl creto report {name}{flags}"),
            "stop the clients first: validators report conflicting chain hashes",
        ),
        "BackupLate" | "DestinationChanged" => Step::new(
            format!("kubectl creto backup {name}{flags} --wait"),
            "correct any cause named above, then make a backup now",
        ),
        "RereadOverdue" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "raise spec.backup.rereadLimitMb or rereadWithinDays",
        ),
        // The cutoff is the point before which the archived records have expired.
        "ArchivingFailed" if disputes_cutoff(&snapshot.cluster) => Step::new(
            format!("kubectl creto repair {name}{flags} --withdraw-cutoff"),
            "brings back the expired records that the present settings would keep",
        ),
        "ArchivingFailed" | "ArchiverUnavailable" | "ArchiveLagging" => Step::new(
            format!("kubectl logs deployment/{name}-archiver{flags}"),
            "the archiver catches up once the cause is corrected",
        ),
        "WaitingForRule" => Step::new(
            format!("kubectl rollout status deployment/{name}-api{flags}"),
            "the clients get their new access once all gateways have the rule; if a new pod does \
             not start, check its log and the Secret of the salt",
        ),
        "FailoverAtRisk" => Step::new(
            format!("kubectl creto check {name}{flags} --quick"),
            "reads the replica again; first correct what the message names, such as objects that \
             are older than the replication rule",
        ),
        "OriginUnusable" => Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "correct spec.backup.continuous.anchoring.origin, or create the Secret with its key",
        ),
        "DestinationUnwritable" => Step::new(
            format!("kubectl creto backup {name}{flags} --wait"),
            "correct the cause named above, make a backup, and then remove spec.bootstrap",
        ),
        "DestinationUntested" => Step::new(
            format!("kubectl creto backup {name}{flags} --wait"),
            "test the destination with a backup",
        ),
        "ReceivingHistory" => Step::new(
            format!("kubectl logs deployment/{name}-archiver{flags}"),
            "keep the earlier destination until the archiver has copied its history",
        ),
        "BackupFailed" => Step::new(
            format!("kubectl get cretobackup{flags} -o wide"),
            "MESSAGE says why no backup was made",
        ),
        "NodesUnreachable" => Step::new(
            format!("kubectl creto logs {name}{flags} --since 5m"),
            "the containers run, but the operator cannot reach them: check the network and its \
             policies",
        ),
        _ => return None,
    })
}

/// Returns the step for when nothing is broken, but not everything is finished.
fn in_progress(snapshot: &Snapshot, report: &StatusReport) -> Option<Step> {
    let name = &report.name;
    let flags = &snapshot.flags;
    let wait = |target: String| {
        let command = format!("kubectl wait creto/{name}{flags} --for={target} --timeout=10m");
        Some(Step::new(command, "this is expected to pass without help"))
    };

    // The conditions describe an older spec until the operator has processed the newest one.
    let status = snapshot.cluster.status.as_ref();
    let generation = snapshot.cluster.metadata.generation;
    if status.and_then(|status| status.observed_generation) < generation {
        return wait(format!("jsonpath='{{.status.observedGeneration}}'={}", generation?));
    }

    // Waiting does not help while the reconcile fails, or while a pod cannot start.
    let transient = || report.waits.iter().filter(|wait| wait.severity == Severity::Progress);
    if let Some(failed) = transient().find(|wait| wait.reason == "ReconcileFailed") {
        let command = format!("kubectl describe creto {name}{flags}");
        return Some(Step::new(command, format!("nothing progresses: {}", failed.message)));
    }

    let mut pods = snapshot.pods.iter().flat_map(BTreeMap::values).chain(&snapshot.other_pods);
    if transient().next().is_some()
        && let Some((pod, explanation)) =
            pods.find_map(|pod| Some((pod.name_any(), stuck(pod, snapshot.now)?)))
    {
        let command = format!("kubectl describe pod {pod}{flags}");
        return Some(Step::new(
            command,
            format!("nothing progresses until {pod} starts: {explanation}"),
        ));
    }

    // Otherwise advise to wait: for the end of a change, or else for the first passing problem.
    if transient().any(|wait| wait.condition == kind::PROGRESSING) {
        return wait(format!("condition={}=False", kind::RECONCILING));
    }
    if let Some(rule) = transient().find_map(|wait| rule(&wait.condition)) {
        return wait(format!("condition={}={}", rule.kind, rule.healthy));
    }

    // No condition explains the state. A standby waits for a failover, and has no chain until then.
    let is_standby = status.is_some_and(|status| status.standby.is_some());
    let is_unready_on_purpose = snapshot.cluster.spec.hibernate || is_standby;
    if report.ready == "True" || is_unready_on_purpose {
        return None;
    }
    let command = format!("kubectl describe creto {name}{flags}");
    Some(Step::new(command, "its Events say what happened last"))
}

/// Returns a maintenance step for a cluster that works.
fn upkeep(snapshot: &Snapshot, report: &StatusReport) -> Option<Step> {
    let name = &report.name;
    let flags = &snapshot.flags;
    if report.ready != "True" || in_progress(snapshot, report).is_some() {
        return None;
    }

    let status = snapshot.cluster.status.as_ref();
    if let Some(status) = status.filter(|status| !status.outdated_claims.is_empty()) {
        let explanation =
            format!("moves {} to the new storage class", status.outdated_claims.join(", "));
        return Some(Step::new(
            format!("kubectl creto migrate-storage {name}{flags}"),
            explanation,
        ));
    }

    // The protocol version fixes the chain's rules and formats. The operator reports
    // `ProtocolPending` if the validators support a higher one than the chain runs.
    let progressing = status.and_then(|status| condition(status, "Progressing"));
    let can_raise_protocol = progressing.is_some_and(|found| found.reason == "ProtocolPending");
    let days_until_full = status.and_then(|status| status.storage.as_ref()?.days_until_full);
    let is_full_soon = days_until_full.is_some_and(|days| days < FULL_SOON_DAYS);
    // There is only one maintenance step, and the operator's offer of a protocol version wins.
    if is_full_soon && !can_raise_protocol {
        return Some(Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "a volume is full soon: raise spec.storage.size, or limit spec.storage.records",
        ));
    }

    let supported =
        snapshot.node_statuses.values().flatten().filter_map(|node| node.protocol).min();
    // `supported` is the highest version that all responding nodes speak. A version above the
    // default changes the size of the quorum, so it is never suggested.
    let supported = supported.map(|newest| newest.min(cretoai_types::DEFAULT_PROTOCOL));
    if let Some(protocol) = supported
        && can_raise_protocol
    {
        return Some(Step::new(
            format!("kubectl creto protocol {name} {protocol}{flags}"),
            "raises the protocol version permanently",
        ));
    }

    let command = format!("kubectl explain creto.spec.backup{}", snapshot.connection_flags);
    let explanation = "nothing is wrong, but there are no backups";
    snapshot.cluster.spec.backup.is_none().then(|| Step::new(command, explanation))
}
