//! The "Next" section of `kubectl creto status`: the commands to type, the most urgent first.
//!
//! Causes come before their symptoms, and a symptom whose cause has a step gets none. A member is a
//! validator (a node that votes on the chain), or a pod that is to become one. A `Wait` is an
//! unhealthy condition of the CretoCluster.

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

/// Returns the next steps, the most urgent first. The list is never empty.
pub(super) fn steps(
    snapshot: &Snapshot,
    report: &StatusReport,
    freshness: &Freshness,
) -> Vec<Step> {
    let status = snapshot.cluster.status.as_ref();
    let conditions = status.map_or(&[][..], |status| &status.conditions);
    let mut lost_hosts = status.map(lost_nodes).unwrap_or_default();
    // After an outage of the API server, a Node counts as lost until its kubelet reports.
    lost_hosts.retain(|node| {
        !report
            .members
            .iter()
            .any(|member| member.takes_part && member.host.as_deref() == Some(node))
    });

    let rejection = Rejection::reported(conditions);
    let is_rejected = rejection.is_some();

    // The pods of a hibernating cluster are absent on purpose, and those of a lost Node are silent.
    let members = report.members.iter().filter(|member| {
        !snapshot.cluster.spec.hibernate
            && member.host.as_deref().is_none_or(|host| !lost_hosts.contains(&host))
    });
    // A rejection explains why a pod is missing, or why one that runs is not attested.
    let members = members.filter(|member| match member.failure {
        Some(PodFailure::Absent) => !is_rejected,
        None => !is_rejected || status.is_some_and(|status| status.bootstrapped),
        Some(_) => true,
    });

    let mut causes: Vec<Step> =
        lost_hosts.iter().map(|node| about_lost_node(snapshot, node)).collect();
    causes.extend(members.filter_map(|member| about_member(snapshot, report, member)));
    causes.splice(
        lost_hosts.len()..lost_hosts.len(),
        rejection.map(|rejection| about_rejection(snapshot, rejection)),
    );
    let has_cause = !causes.is_empty();

    let steps_for_severity = |is_relevant: fn(Severity) -> bool| {
        let waits = report.waits.iter().filter(move |wait| is_relevant(wait.severity));
        let waits = waits.filter(move |wait| !(has_cause && SYMPTOMS.contains(&&*wait.reason)));
        let waits = waits.filter(move |wait| {
            let is_effect = EFFECTS_OF_A_REJECTION.contains(&&*wait.reason);
            !(is_rejected && (is_effect || wait.condition == kind::ADMITTED))
        });
        waits.filter_map(move |wait| about_wait(snapshot, report, wait))
    };

    let mut steps = Vec::from_iter(about_operator(snapshot, freshness));
    let lost_quorum = about_lost_quorum(snapshot);
    if let Some((step, true)) = lost_quorum {
        // The other steps would repair what the replacement removes on purpose.
        steps.push(step);
        return steps;
    }

    steps.extend(causes);
    steps.extend(steps_for_severity(|severity| severity < Severity::Progress));
    steps.extend(blocked_backup(snapshot));
    let transient = report.waits.iter().filter(|wait| wait.severity == Severity::Progress);
    let transient = transient.filter(|wait| !(has_cause && SYMPTOMS.contains(&&*wait.reason)));
    steps.extend(transient.filter_map(|wait| about_reason(snapshot, report, &wait.reason)));

    let is_idle = steps.is_empty();
    steps.extend(in_progress(snapshot, report).filter(|_| is_idle));
    steps.extend(steps_for_severity(|severity| severity == Severity::Notice));
    steps.extend(upkeep(snapshot, report).filter(|_| is_idle));

    // Drop repeated steps. The replacement of the chain is the last resort, so it ends the list.
    let mut unique: Vec<Step> = Vec::new();
    for step in steps {
        let repeats = |known: &Step| known.command.is_some() && known.command == step.command;
        if !unique.iter().any(|known| *known == step || repeats(known)) {
            unique.push(step);
        }
    }
    unique.truncate(MAX_STEPS - usize::from(lost_quorum.is_some()));
    unique.extend(lost_quorum.map(|(step, _)| step));
    if unique.is_empty() {
        unique.push(Step::nothing());
    }
    unique
}

/// Returns the step that replaces a chain without a quorum, and whether its removal has begun.
fn about_lost_quorum(snapshot: &Snapshot) -> Option<(Step, bool)> {
    let cluster = &snapshot.cluster;
    let status = snapshot.cluster.status.as_ref()?;
    let command =
        format!("kubectl creto restore {} --lost-quorum{}", cluster.name_any(), snapshot.flags);
    if let Some(begun) = Replacement::of(cluster) {
        let is_old_chain = status.chain_id == Some(begun.chain_id);
        if is_old_chain || begun.verified.is_some() {
            let explanation = if is_old_chain && has_quorum_of_keys(snapshot) {
                "a quorum of the validators responds: this lifts the fence and keeps the chain, \
                 unless a volume has been deleted"
            } else {
                "finishes the replacement of the chain, unless that command is still running"
            };
            return Some((Step::new(command, explanation), is_old_chain));
        }
    }

    // The genesis is missing if the annotation was removed while the chain was being deleted.
    let reason = condition(status, kind::QUORUM)?.reason.as_str();
    let is_lost = ["QuorumLost", "GenesisMissing"].contains(&reason);
    // One zone of three cannot tell whether the other two are lost, or only cut off from it.
    let may_be_lost = reason == "NodesUnreachable"
        && snapshot.node_statuses.values().any(Result::is_ok)
        && !snapshot.node_statuses.values().flatten().any(|node| node.ready || node.storage_low)
        && !has_quorum_of_keys(snapshot);

    cluster.spec.backup.as_ref().filter(|_| cluster.spec.members.is_none())?;
    let explanation = if is_lost {
        "continues the ledger in a new chain; run it only if the absent validators or their volumes \
         cannot be brought back"
    } else if may_be_lost {
        "continues the ledger in a new chain; run it only if the absent validators are powered off \
         and cannot be brought back, because they may still be a quorum"
    } else {
        return None;
    };
    Some((Step::new(command, explanation), false))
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
        // Perhaps this user may not see it.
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
    let pod = &member.pod;
    let name = &report.name;
    let flags = &snapshot.flags;
    let describe = || format!("kubectl describe pod {pod}{flags}");
    if let Some(failure) = &member.failure {
        return match failure {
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
                    format!(
                        "discards the volume of {pod}; do that only if its Node is gone for good"
                    ),
                ))
            }
            PodFailure::Unscheduled(_) => Some(Step::new(
                describe(),
                format!("{pod} cannot be scheduled: its events say why"),
            )),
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
        };
    }

    let evidence = || format!("kubectl creto report {name}{flags}");
    let is_foreign = snapshot.cluster.spec.members.is_some() && owner_of(pod) != name;
    if is_foreign && !member.suspected {
        let whose = match snapshot.cluster.spec.owners() {
            Some(_) => "is run by another owner",
            None => "runs outside of Kubernetes",
        };
        let explanation =
            || format!("{pod} {whose}, and no local node is connected to it: check it there");
        return (!member.takes_part).then(|| Step { command: None, why: explanation() });
    }
    if member.suspected || member.state == "Dissenting" {
        return Some(Step::new(
            evidence(),
            format!(
                "saves the evidence before anything is changed; then see \"Byzantine validator\" \
                 in docs/how-to/troubleshooting.md for {pod}"
            ),
        ));
    }

    let alerts = snapshot.cluster.spec.remediation.lost_volume == LostVolume::Alert;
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
        "Stale" | "Foreign" if alerts => Step::new(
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
fn about_reason(snapshot: &Snapshot, report: &StatusReport, reason: &str) -> Option<Step> {
    let name = &report.name;
    let flags = &snapshot.flags;
    let generation = snapshot.cluster.metadata.generation.unwrap_or_default();
    let is_shared = snapshot.cluster.spec.owners().is_some();
    let superseded =
        snapshot.cluster.status.as_ref().and_then(|status| condition(status, kind::SUPERSEDED));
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
        "ValidatorsBlocked" | "SignatureAsked" if is_shared => Step::new(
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

/// With fewer days until a volume is full, the next step is to enlarge it.
const FULL_SOON_DAYS: i64 = 14;

/// Returns the step for when nothing is broken, but not everything is finished.
fn in_progress(snapshot: &Snapshot, report: &StatusReport) -> Option<Step> {
    let name = &report.name;
    let flags = &snapshot.flags;
    let wait = |target: String| {
        let command = format!("kubectl wait creto/{name}{flags} --for={target} --timeout=10m");
        Some(Step::new(command, "this is expected to pass without help"))
    };
    let status = snapshot.cluster.status.as_ref();
    let generation = snapshot.cluster.metadata.generation;
    if status.and_then(|status| status.observed_generation) < generation {
        return wait(format!("jsonpath='{{.status.observedGeneration}}'={}", generation?));
    }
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

    if transient().any(|wait| wait.condition == kind::PROGRESSING) {
        return wait(format!("condition={}=False", kind::RECONCILING));
    }
    if let Some(rule) = transient().find_map(|wait| rule(&wait.condition)) {
        return wait(format!("condition={}={}", rule.kind, rule.healthy));
    }
    let command = format!("kubectl describe creto {name}{flags}");
    let is_standby = status.is_some_and(|status| status.standby.is_some());
    (report.ready != "True" && !snapshot.cluster.spec.hibernate && !is_standby)
        .then(|| Step::new(command, "its Events say what happened last"))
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

    let progressing = status.and_then(|status| condition(status, "Progressing"));
    let supported =
        snapshot.node_statuses.values().flatten().filter_map(|node| node.protocol).min();
    // A later version changes the quorum, so only the owner asks for it.
    let supported = supported.map(|newest| newest.min(cretoai_types::DEFAULT_PROTOCOL));
    let days = status.and_then(|status| status.storage.as_ref()?.days_until_full);
    let offered = progressing.is_some_and(|found| found.reason == "ProtocolPending");
    if days.is_some_and(|days| days < FULL_SOON_DAYS) && !offered {
        return Some(Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "a volume is full soon: raise spec.storage.size, or limit spec.storage.records",
        ));
    }
    if let Some(protocol) = supported
        && offered
    {
        return Some(Step::new(
            format!("kubectl creto protocol {name} {protocol}{flags}"),
            "raises the protocol version permanently; do it once you are sure that you need no \
             older release again",
        ));
    }

    let command = format!("kubectl explain creto.spec.backup{}", snapshot.connection_flags);
    let explanation = "nothing is wrong, but there are no backups";
    snapshot.cluster.spec.backup.is_none().then(|| Step::new(command, explanation))
}
