//! The commands to type next, the most urgent first.

use super::{Account, Member, Trouble, Word, condition};
use crate::seen::Seen;
use cretoai_crds::LostVolume;
use cretoai_types::owner_of;
use serde::Serialize;

/// More steps than this help nobody at three in the morning.
const MOST: usize = 4;

/// One thing to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The command, if the step is one.
    pub command: Option<String>,
    /// Why.
    pub why: String,
}

impl Step {
    fn new(command: String, why: impl Into<String>) -> Self {
        Self { command: Some(command), why: why.into() }
    }
}

pub(super) fn steps(seen: &Seen, account: &Account, word: &Word) -> Vec<Step> {
    let mut steps = Vec::new();
    steps.extend(operator(seen, word));
    // The pods of a hibernating cluster are absent on purpose.
    let members = account.members.iter().filter(|_| !seen.cluster.spec.hibernate);
    steps.extend(members.filter_map(|member| about_member(seen, account, member)));
    let waits = account.waits.iter();
    steps.extend(waits.filter_map(|wait| about_reason(seen, account, &wait.reason)));
    steps.extend(blocked_backup(seen));
    let mut unique: Vec<Step> = Vec::new();
    for step in steps {
        if unique.iter().all(|known| known.command != step.command) {
            unique.push(step);
        }
    }
    unique.truncate(MOST);
    if unique.is_empty() {
        unique.push(rest(seen, account));
    }
    unique
}

/// A backup that cannot proceed, which BackupHealthy reports only once a scheduled one is late.
fn blocked_backup(seen: &Seen) -> Option<Step> {
    seen.backups.iter().flatten().find_map(|backup| {
        let status = backup.status.as_ref().filter(|status| status.blocked_since.is_some())?;
        let (name, why) = (backup.metadata.name.as_ref()?, status.message.as_ref()?);
        let command = format!("kubectl describe cretobackup {name}{}", seen.flags);
        Some(Step::new(command, format!("the backup continues once this is corrected: {why}")))
    })
}

/// Without an operator nothing is repaired, so it comes first.
fn operator(seen: &Seen, word: &Word) -> Option<Step> {
    let Word::Old { .. } = word else { return None };
    let pods = format!("kubectl get pods -l app.kubernetes.io/name=creto-operator{}", seen.way);
    let why = "no operator is active: the chain keeps running without one, but nothing is repaired \
               meanwhile";
    Some(match &seen.operator {
        Ok(operator) => Step::new(format!("{pods} -n {}", operator.namespace), why),
        // Perhaps this user may not see it.
        Err(unseen) => Step::new(
            format!("{pods} -A"),
            format!(
                "it is not known whether an operator is active ({unseen}): without one the chain \
                 keeps running, but nothing is repaired"
            ),
        ),
    })
}

fn about_member(seen: &Seen, account: &Account, member: &Member) -> Option<Step> {
    let (pod, name, flags) = (&member.pod, &account.name, &seen.flags);
    let describe = || format!("kubectl describe pod {pod}{flags}");
    if let Some(trouble) = &member.trouble {
        return match trouble {
            Trouble::Absent => Some(Step::new(
                format!("kubectl describe statefulset {name}{flags}"),
                format!("its events say why {pod} is not created"),
            )),
            Trouble::Leaving => None,
            Trouble::Unscheduled(_) => Some(Step::new(
                describe(),
                format!("{pod} cannot be scheduled: its events say why"),
            )),
            Trouble::Image(_) => Some(Step::new(
                format!("kubectl edit creto {name}{flags}"),
                format!(
                    "the image of {pod} cannot be pulled: correct spec.image or \
                     spec.podTemplate.imagePullSecrets"
                ),
            )),
            Trouble::Crashes(_) => Some(Step::new(
                format!("kubectl creto logs {name} {pod}{flags}"),
                format!("{pod} keeps exiting; the last lines of its log say why"),
            )),
            Trouble::Waits(reason, _) if reason == "ContainerCreating" => None,
            Trouble::Waits(reason, _) => {
                Some(Step::new(describe(), format!("{pod} does not start: {reason}")))
            }
        };
    }
    let evidence = || format!("kubectl creto report {name}{flags}");
    let is_foreign = seen.cluster.spec.members.is_some() && owner_of(pod) != name;
    if is_foreign && !member.suspected {
        let whose = match seen.cluster.spec.owners() {
            Some(_) => "is run by another owner",
            None => "runs outside of Kubernetes",
        };
        let why = || format!("{pod} {whose}, and no local node is connected to it: check it there");
        return (!member.takes_part).then(|| Step { command: None, why: why() });
    }
    if member.suspected || member.state == "Dissenting" {
        return Some(Step::new(
            evidence(),
            format!(
                "saves the evidence before anything is changed; then see \"A node is suspected\" \
                 in docs/operations.md for {pod}"
            ),
        ));
    }
    let alerts = seen.cluster.spec.remediation.lost_volume == LostVolume::Alert;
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

fn about_reason(seen: &Seen, account: &Account, reason: &str) -> Option<Step> {
    let (name, flags) = (&account.name, &seen.flags);
    let generation = seen.cluster.metadata.generation.unwrap_or_default();
    let is_shared = seen.cluster.spec.owners().is_some();
    Some(match reason {
        "PausedBySpec" => Step::new(
            format!(
                "kubectl patch creto {name}{flags} --type merge -p '{{\"spec\":{{\"paused\":false}}}}'"
            ),
            "resumes reconciliation",
        ),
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
        "BootstrapLeft" => Step::new(
            format!(
                "kubectl patch creto {name}{flags} --type merge -p \
                 '{{\"spec\":{{\"bootstrap\":null}}}}'"
            ),
            "the restore is complete; remove spec.bootstrap from your manifest, too",
        ),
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
            "set spec.image to an image that supports the chain's protocol version",
        ),
        "PodsRefused" => Step::new(
            format!("kubectl describe statefulset {name}{flags}"),
            "the API server rejects pods because of a quota or a policy",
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
        "ArchivingFailed" | "ArchiverUnavailable" | "ArchiveLagging" => Step::new(
            format!("kubectl logs deployment/{name}-archiver{flags}"),
            "the archiver catches up once the cause is corrected",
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
        "QuorumLost" | "NotConnected" | "MembersAbsent" | "MemberSuspected" | "HostsShared"
        | "ZonesShared" => {
            return None;
        }
        "AdminKeyChanging" | "Attesting" | "NotBorn" | "RollingOut" | "ValidatorsChanging"
        | "WaitingForDeletion" | "Hibernating" => {
            return None;
        }
        // Its message says what a person has to decide.
        _ => Step::new(
            format!("kubectl describe creto {name}{flags}"),
            format!("{reason}: the sentence above says what to do"),
        ),
    })
}

/// With fewer days until a volume is full, the next step is to enlarge it.
const FULL_SOON_DAYS: i64 = 14;

/// When nothing is broken.
fn rest(seen: &Seen, account: &Account) -> Step {
    let (name, flags) = (&account.name, &seen.flags);
    if account.waits.iter().any(|wait| wait.condition == "Progressing") {
        return Step::new(
            format!(
                "kubectl wait creto/{name}{flags} --for=condition=Reconciling=False --timeout=10m"
            ),
            "nothing to do but wait",
        );
    }
    if account.ready != "True" {
        return Step::new(
            format!("kubectl describe creto {name}{flags}"),
            "its Events say what happened last",
        );
    }
    let status = seen.cluster.status.as_ref();
    let progressing = status.and_then(|status| condition(status, "Progressing"));
    let spoken = seen.answers.values().flatten().filter_map(|node| node.protocol).min();
    let days = status.and_then(|status| status.storage.as_ref()?.days_until_full);
    let offered = progressing.is_some_and(|found| found.reason == "ProtocolPending");
    if days.is_some_and(|days| days < FULL_SOON_DAYS) && !offered {
        return Step::new(
            format!("kubectl edit creto {name}{flags}"),
            "a volume is full soon: raise spec.storage.size, or limit spec.storage.records",
        );
    }
    if let Some(protocol) = spoken
        && offered
    {
        return Step::new(
            format!("kubectl creto protocol {name} {protocol}{flags}"),
            "raises the protocol version permanently; do it once you are sure that you need no \
             older release again",
        );
    }
    if seen.cluster.spec.backup.is_none() {
        return Step::new(
            format!("kubectl explain creto.spec.backup{}", seen.way),
            "nothing is wrong, but there are no backups",
        );
    }
    Step { command: None, why: "nothing to do".into() }
}
