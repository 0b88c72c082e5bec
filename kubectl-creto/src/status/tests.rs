//! Tests of the status report. Each edits a healthy or captured snapshot, and checks the result.

#![allow(clippy::unwrap_used, clippy::panic)]

use super::*;
use crate::{
    commands::Cost,
    snapshot::{Operator, ReadResult},
};
use cretoai_crds::CretoCluster;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

/// The status of the node `ordinal` at `sequence`, which was decided at `decided`.
fn node_status(ordinal: usize, sequence: u64, decided: Timestamp) -> ReadResult<NodeStatus> {
    let status = json!({
        "name": format!("prod-{ordinal}"), "nodeId": ordinal, "keyFingerprint": format!("a{ordinal}"),
        "role": "Validator",
        "chainId": "5a3c000000000000000000000000000000000000000000000000000000000001",
        "epoch": 0, "view": 0, "active": true, "leader": "prod-0",
        "sequence": sequence, "chainHash": format!("h{sequence}"),
        "timeMs": decided.as_millisecond(), "peers": [],
        "recent": [{ "sequence": sequence, "chainHash": format!("h{sequence}") }],
        "finalityP99Ms": null, "version": "0.1.0", "ready": true, "waitingFor": "nothing",
        "quorum": null,
    });
    Ok(serde_json::from_value(status).unwrap())
}

fn pod(ordinal: usize) -> (String, Pod) {
    let name = format!("prod-{ordinal}");
    let pod = json!({
        "metadata": { "name": name },
        "spec": { "nodeName": format!("host-{ordinal}"), "containers": [] },
        "status": { "phase": "Running", "containerStatuses": [{
            "name": "node", "ready": true, "restartCount": 0, "image": "", "imageID": "",
            "state": { "running": {} },
        }] },
    });
    (name, serde_json::from_value(pod).unwrap())
}

/// Four validators, all of them well.
fn healthy() -> Snapshot {
    let cluster: CretoCluster = serde_json::from_str(include_str!("samples/whole.json")).unwrap();
    let now = at("2026-12-17T20:00:00Z");
    let decided = at("2026-12-17T19:59:57Z");
    Snapshot {
        now,
        flags: " -n team".into(),
        connection_flags: String::new(),
        cluster,
        operator: Ok(Operator {
            namespace: "creto-system".into(),
            watches: Vec::new(),
            holder: Some("creto-operator-1".into()),
            version: Some("0.1.0".into()),
            renewed: Some(at("2026-12-17T19:59:58Z")),
        }),
        pods: Ok((0..4).map(pod).collect()),
        other_pods: Vec::new(),
        claims: Ok(Vec::new()),
        backups: Ok(Vec::new()),
        node_statuses: (0..4)
            .map(|at| (format!("prod-{at}"), node_status(at, 1000, decided)))
            .collect(),
        used_bytes: Vec::new(),
    }
}

#[test]
fn storage_shows_the_used_space_of_the_fullest_volume() {
    let snapshot = Snapshot { used_bytes: vec![900 << 20, 3 << 30, 1 << 30], ..healthy() };
    let storage = super::facts::storage(&snapshot, None);
    assert!(storage.contains("3.0 GiB used"), "{storage}");
}

/// A cluster as the API server and the nodes told of it in a scenario.
fn captured(text: &str, now: &str) -> Snapshot {
    let parts: Value = serde_json::from_str(text).unwrap();
    let list = |name: &str| parts[name].as_array().unwrap().clone();
    let pods: Vec<Pod> =
        list("pods").into_iter().map(|pod| serde_json::from_value(pod).unwrap()).collect();
    let nodes: Vec<NodeStatus> =
        list("nodes").into_iter().map(|node| serde_json::from_value(node).unwrap()).collect();
    Snapshot {
        now: at(now),
        cluster: serde_json::from_value(parts["cluster"].clone()).unwrap(),
        operator: Ok(Operator {
            namespace: "team-system".into(),
            watches: vec!["team".into()],
            holder: Some("creto-operator-1".into()),
            version: Some("0.1.0".into()),
            renewed: Some(at(now)),
        }),
        pods: Ok(pods.into_iter().map(|pod| (pod.name_any(), pod)).collect()),
        node_statuses: nodes.into_iter().map(|node| (node.name.clone(), Ok(node))).collect(),
        ..healthy()
    }
}

fn edit(snapshot: &mut Snapshot, ordinal: usize, path: &str, value: Value) {
    let pod = snapshot.pods.as_mut().unwrap().get_mut(&format!("prod-{ordinal}")).unwrap();
    let mut edited = serde_json::to_value(&*pod).unwrap();
    *edited.pointer_mut(path).unwrap() = value;
    *pod = serde_json::from_value(edited).unwrap();
}

fn set_condition(snapshot: &mut Snapshot, kind: &str, status: &str, reason: &str, message: &str) {
    let conditions = &mut snapshot.cluster.status.as_mut().unwrap().conditions;
    let condition = conditions.iter_mut().find(|condition| condition.type_ == kind).unwrap();
    condition.status = status.into();
    condition.reason = reason.into();
    condition.message = message.into();
}

fn commands(status_report: &StatusReport) -> Vec<&str> {
    status_report.next.iter().filter_map(|step| step.command.as_deref()).collect()
}

#[test]
fn a_whole_cluster_is_one_screen_with_nothing_to_do() {
    let snapshot = healthy();
    let status_report = status_report(&snapshot);
    let page = page(&status_report, snapshot.now, false);
    let expected = "\
prod in namespace team is ready: 4 of 4 validators are participating, 3 are needed

Quorum    4 of 4 are participating, 3 are needed; 1 more may fail now
Chain     sequence 1000, decided 3s ago, epoch 0, view 0; id 5a3c000000000000000000000000000000000000000000000000000000000001
Backup    prod-backup-29700120 is 17h old and verified, up to sequence 900
Storage   no volumes
Keys      valid; the oldest is 9d old
Operator  creto-operator-1 in namespace creto-system is the leader

POD     HOST    STATE      LAG  VERSION  KEY  RESTARTS  NOTE
prod-0  host-0  Validator  0    0.1.0    9d   0         leads
prod-1  host-1  Validator  0    0.1.0    9d   0
prod-2  host-2  Validator  0    0.1.0    9d   0
prod-3  host-3  Validator  0    0.1.0    9d   0

Next:
  nothing to do
";
    assert_eq!(page, expected);
    assert!(page.lines().count() <= 24, "more than one screen");
    assert!(super::page(&status_report, snapshot.now, true).contains("\x1b["));
}

#[test]
fn a_real_cluster_is_told_as_far_as_two_nodes_say_the_same() {
    // 20 s after it had been deleted and applied again under load.
    let snapshot = captured(include_str!("samples/captured.json"), "2026-12-17T20:29:38Z");
    let status_report = status_report(&snapshot);
    assert_eq!((status_report.ready, status_report.quorum.may_fail), ("True", Some(1)));
    // The nodes were asked one after the other: the last one is ahead of all others.
    assert_eq!(status_report.chain.sequence, Some(3828));
    assert_eq!(status_report.chain.decided_at, Some(Time(at("2026-12-17T20:29:36.644Z"))));
    assert!(status_report.members.iter().all(|member| member.takes_part && member.lag < Some(20)));
    assert_eq!(status_report.members.iter().filter(|member| member.leads).count(), 1);
    let reasons: Vec<&str> = status_report.waits.iter().map(|wait| wait.reason.as_str()).collect();
    assert_eq!(reasons, ["RollingOut", "HostsShared"]);
    assert!(commands(&status_report)[0].contains("--for=condition=Reconciling=False"));
    assert_eq!(status_report.unknown, []);
}

#[test]
fn nodes_that_run_and_do_not_hear_each_other_point_to_the_network() {
    let snapshot = captured(include_str!("samples/isolated.json"), "2026-12-17T20:30:21Z");
    let status_report = status_report(&snapshot);
    assert_eq!((status_report.ready, status_report.quorum.participating), ("False", Some(0)));
    assert_eq!(commands(&status_report), ["kubectl get networkpolicies -n team"]);
    let page = page(&status_report, snapshot.now, false);
    assert!(
        page.contains("0 of 4 are participating, 3 are needed: nothing is finalized"),
        "{page}"
    );
}

#[test]
fn an_operator_that_stopped_makes_its_word_old_and_the_nodes_count() {
    let mut snapshot = healthy();
    snapshot.operator.as_mut().unwrap().renewed = Some(at("2026-12-17T19:50:00Z"));
    snapshot.connection_flags = " --context far".into();
    // The operator still claims that all is well; since then two nodes fell silent.
    for pod in ["prod-2", "prod-3"] {
        snapshot
            .node_statuses
            .insert(pod.into(), Err("port 8080 did not respond within 3 s".into()));
    }
    let status_report = status_report(&snapshot);
    assert_eq!((status_report.ready, status_report.quorum.participating), ("Unknown", Some(2)));
    assert!(status_report.summary.contains("10m old"), "{}", status_report.summary);
    let what: Vec<&str> =
        status_report.unknown.iter().map(|unknown| unknown.what.as_str()).collect();
    let expected = [
        "what the operator would report now",
        "the status that prod-2 reports",
        "the status that prod-3 reports",
    ];
    assert_eq!(what, expected);
    assert!(status_report.unknown.iter().all(|unknown| unknown.since.is_some()));
    let first = commands(&status_report)[0];
    assert!(first.contains("--context far -n creto-system"), "{first}");

    // Three that answer are a quorum, whatever the operator does.
    snapshot.node_statuses.insert("prod-2".into(), node_status(2, 1000, snapshot.now));
    let status_report = super::status_report(&snapshot);
    assert_eq!((status_report.ready, status_report.quorum.may_fail), ("True", Some(0)));
}

#[test]
fn pods_that_do_not_run_are_a_fact_without_an_operator() {
    let mut snapshot = healthy();
    snapshot.operator = Err("no pod of an operator exists".into());
    snapshot.node_statuses.clear();
    for pod in ["prod-0", "prod-1"] {
        snapshot.pods.as_mut().unwrap().remove(pod);
    }
    let status_report = status_report(&snapshot);
    assert_eq!((status_report.ready, status_report.quorum.participating), ("False", None));
    assert!(
        status_report.summary.contains("2 of 4 validators do not run"),
        "{}",
        status_report.summary
    );
    let first = &status_report.next[0].why;
    assert!(first.contains("not known") && first.contains("no pod of an operator"), "{first}");
    assert_eq!(status_report.members[0].state, "NoPod");
    assert_eq!(status_report.members[2].state, "Unknown", "nobody knows what it does");
    assert_eq!(status_report.chain.decided_at, None);
}

#[test]
fn a_single_node_cannot_move_the_chain() {
    let mut snapshot = healthy();
    snapshot
        .node_statuses
        .insert("prod-3".into(), node_status(3, 9_000, at("2026-12-17T20:00:00Z")));
    let status_report = status_report(&snapshot);
    assert_eq!(status_report.chain.sequence, Some(1000));
    assert_eq!(status_report.chain.decided_at, Some(Time(at("2026-12-17T19:59:57Z"))));
}

#[test]
fn a_node_that_crashes_is_named_with_its_end_and_its_log() {
    let mut snapshot = healthy();
    let container = json!({
        "name": "node", "ready": false, "restartCount": 5, "image": "", "imageID": "",
        "state": { "waiting": { "reason": "CrashLoopBackOff", "message": "back-off" } },
        "lastState": { "terminated": {
            "exitCode": 1, "reason": "Error", "message": "the store is damaged",
        } },
    });
    edit(&mut snapshot, 2, "/status/containerStatuses/0", container);
    let status = snapshot.cluster.status.as_mut().unwrap();
    status.quorum.as_mut().unwrap().participating = 3;
    status.members[2].role = "Down".into();
    let status_report = status_report(&snapshot);
    let member = &status_report.members[2];
    assert_eq!((member.state.as_str(), member.takes_part), ("Crashes", false));
    assert!(member.note.contains("1 (Error): the store is damaged"), "{}", member.note);
    assert_eq!(commands(&status_report), ["kubectl creto logs prod prod-2 -n team"]);
    assert!(page(&status_report, snapshot.now, false).contains("NO MORE may fail now"));
}

#[test]
fn every_reason_to_wait_has_a_next_step() {
    for (kind, status, reason, command) in [
        ("Stalled", "True", "RolloutStalled", "kubectl creto logs prod"),
        ("Stalled", "True", "RolloutBlocked", "cretoai.io/accept-disruption=3"),
        ("Degraded", "True", "PodsRefused", "kubectl describe statefulset prod"),
        ("Degraded", "True", "StorageLow", "kubectl edit creto prod"),
        ("Degraded", "True", "GatewayNotReady", "cretoai-api,cretoai.io/cluster=prod -n team"),
        ("Degraded", "True", "ConsensusStalled", "kubectl creto report prod"),
        ("Degraded", "True", "ChainDivided", "kubectl creto report prod"),
        ("KeysValid", "False", "AdminKeyMissing", "kubectl describe creto prod"),
        ("Paused", "True", "PausedBySpec", "\"paused\":false"),
        ("Routed", "False", "RouteUnavailable", "kubectl describe creto prod"),
        ("BackupHealthy", "False", "BackupFailed", "kubectl get cretobackup"),
        ("Monitored", "False", "MonitoringUnavailable", "kubectl describe creto prod"),
        ("Progressing", "True", "RollingOut", "kubectl wait creto/prod"),
    ] {
        let mut snapshot = healthy();
        set_condition(&mut snapshot, kind, status, reason, "the operator's sentence");
        let status_report = status_report(&snapshot);
        assert!(
            commands(&status_report)[0].contains(command),
            "{reason}: {:?}",
            status_report.next
        );
        assert!(
            page(&status_report, snapshot.now, false).contains("the operator's sentence"),
            "{reason}"
        );
    }
}

#[test]
fn blocked_backup_is_a_next_step_with_its_cause() {
    let status = json!({ "message": "no such Secret", "blockedSince": "2026-12-17T19:00:00Z" });
    let spec = json!({ "cluster": "prod" });
    let backup = json!({ "metadata": { "name": "now" }, "spec": spec, "status": status });
    let snapshot =
        Snapshot { backups: Ok(vec![serde_json::from_value(backup).unwrap()]), ..healthy() };
    let status_report = status_report(&snapshot);
    assert_eq!(commands(&status_report), ["kubectl describe cretobackup now -n team"]);
    assert!(status_report.next[0].why.contains("no such Secret"));
}

#[test]
fn a_higher_protocol_version_is_offered_while_nothing_else_is_to_do() {
    let mut snapshot = healthy();
    snapshot.node_statuses.values_mut().flatten().for_each(|node| node.protocol = Some(2));
    set_condition(&mut snapshot, "Progressing", "False", "ProtocolPending", "all speak version 2");
    assert_eq!(commands(&status_report(&snapshot)), ["kubectl creto protocol prod 2 -n team"]);
    snapshot.node_statuses.values_mut().flatten().for_each(|node| node.protocol = Some(4));
    assert_eq!(commands(&status_report(&snapshot)), ["kubectl creto protocol prod 3 -n team"]);
}

#[test]
fn storage_shows_the_forecast_and_a_volume_that_is_full_soon_is_the_next_step() {
    let with = |storage: Value| {
        let mut snapshot = healthy();
        snapshot.cluster.status.as_mut().unwrap().storage =
            serde_json::from_value(storage).unwrap();
        status_report(&snapshot)
    };
    let volumes = with(Value::Null).storage;
    let slow = with(json!({ "growthBytesPerDay": 412 << 20, "daysUntilFull": 21 }));
    assert_eq!(slow.storage, format!("{volumes}; each grows by 412 MiB a day; full in 21 days"));
    let fast = with(json!({ "growthBytesPerDay": 5_i64 << 30, "daysUntilFull": 0 }));
    assert!(fast.storage.ends_with("5.0 GiB a day; full within a day"), "{}", fast.storage);
    assert_eq!(commands(&fast), ["kubectl edit creto prod -n team"]);
    assert_ne!(commands(&slow), commands(&fast));
    let converting = with(json!({ "conversionPercent": 40 }));
    assert_eq!(converting.storage, format!("{volumes}; 40% converted to segments"));
}

#[test]
fn a_rotation_names_whose_turn_has_yet_to_come() {
    let mut snapshot = healthy();
    let rotation = &mut snapshot.cluster.spec.keys.rotation;
    rotation.requested_at = Some(Time(at("2026-12-17T19:59:00Z")));
    let members = &mut snapshot.cluster.status.as_mut().unwrap().members;
    members[3].key_since = Some(Time(at("2026-12-17T19:59:30Z")));
    assert_eq!(keys_to_rotate(&snapshot.cluster, snapshot.now), ["prod-0", "prod-1", "prod-2"]);
    assert!(status_report(&snapshot).keys.contains("still to be rotated: prod-0, prod-1, prod-2"));
    snapshot.cluster.spec.keys.rotation.pods = vec!["prod-3".into()];
    assert!(keys_to_rotate(&snapshot.cluster, snapshot.now).is_empty());
}

#[test]
fn taking_a_validator_away_costs_what_the_others_leave() {
    let mut snapshot = healthy();
    let cost = |snapshot: &Snapshot, pod: &str| Cost::of(&status_report(snapshot), pod);
    let one = cost(&snapshot, "prod-1");
    assert!(one.quorum_stays() && !one.pauses());

    // One is away: no other may go, but that one may be restarted and replaced.
    snapshot.pods.as_mut().unwrap().remove("prod-3");
    let second = cost(&snapshot, "prod-1");
    assert!(!second.quorum_stays() && second.pauses());
    assert!(second.sentence().contains("bring back prod-3"), "{}", second.sentence());
    let same = cost(&snapshot, "prod-3");
    assert!(same.quorum_stays() && !same.pauses());

    // A suspected one votes and may stop at any moment.
    let mut snapshot = healthy();
    snapshot.cluster.status.as_mut().unwrap().suspected = vec!["prod-0".into()];
    assert!(cost(&snapshot, "prod-1").pauses() && !cost(&snapshot, "prod-0").pauses());
    assert_eq!(status_report(&snapshot).quorum.may_fail, Some(0));
}

#[test]
fn whoever_runs_the_validator_of_another_owner_is_asked_about_it() {
    let mut snapshot = healthy();
    snapshot.cluster.spec.members = serde_json::from_value(json!({ "chain": "trade" })).unwrap();
    let members = &mut snapshot.cluster.status.as_mut().unwrap().members;
    let mut foreign = members[3].clone();
    foreign.name = "bob-0".into();
    foreign.role = "Unreachable".into();
    members.push(foreign);
    let steps = status_report(&snapshot).next;
    assert!(steps.iter().any(|step| step.why.contains("bob-0 is run by another owner")));
    let commands = || steps.iter().filter_map(|step| step.command.as_ref());
    assert!(commands().all(|command| !command.contains("bob-0")), "its log is not here");
}

#[test]
fn an_owner_who_is_asked_to_sign_is_told_how_files_are_exchanged() {
    let mut snapshot = healthy();
    snapshot.cluster.spec.members = serde_json::from_value(json!({ "chain": "trade" })).unwrap();
    let conditions = &mut snapshot.cluster.status.as_mut().unwrap().conditions;
    let progressing = conditions.iter_mut().find(|found| found.type_ == "Progressing").unwrap();
    progressing.status = "True".into();
    progressing.reason = "SignatureAsked".into();
    progressing.message = "bob.order asks for the signature of this owner".into();
    let steps = status_report(&snapshot).next;
    let mut commands = steps.iter().filter_map(|step| step.command.as_ref());
    assert!(commands.any(|command| command.contains("creto ceremony prod")));
}

fn add_condition(snapshot: &mut Snapshot, kind: &str, status: &str, reason: &str, message: &str) {
    let conditions = &mut snapshot.cluster.status.as_mut().unwrap().conditions;
    let template = Condition { type_: kind.into(), ..conditions[0].clone() };
    conditions.retain(|condition| condition.type_ != kind);
    conditions.push(template);
    set_condition(snapshot, kind, status, reason, message);
}

#[test]
fn no_unhealthy_condition_is_left_out_or_leaves_nothing_to_do() {
    assert!(status_report(&healthy()).has_nothing_to_do());
    for rule in cretoai_crds::conditions::RULES {
        for status in ["True", "False", "Unknown"].into_iter().filter(|one| *one != rule.healthy) {
            let mut snapshot = healthy();
            add_condition(
                &mut snapshot,
                rule.kind,
                status,
                "Unforeseen",
                "the operator's sentence",
            );
            let status_report = status_report(&snapshot);
            assert!(
                page(&status_report, snapshot.now, false).contains("Unforeseen for"),
                "{}",
                rule.kind
            );
            let needs_no_action = rule.severity == Severity::Info;
            assert_eq!(
                status_report.has_nothing_to_do(),
                needs_no_action,
                "{} {status}",
                rule.kind
            );
        }
    }
}

#[test]
fn client_with_a_retiring_token_is_to_be_restarted_before_the_deadline() {
    let mut snapshot = healthy();
    add_condition(&mut snapshot, "TokensCurrent", "False", "RetiringTokenInUse", "shipper");
    let conditions = &mut snapshot.cluster.status.as_mut().unwrap().conditions;
    conditions.last_mut().unwrap().last_transition_time = Time(snapshot.now);
    let status_report = status_report(&snapshot);
    assert!(commands(&status_report).is_empty(), "{:?}", status_report.next);
    assert!(status_report.next[0].why.starts_with("restart"), "{:?}", status_report.next);
}

#[test]
fn records_in_the_trash_have_a_number_and_a_date_and_a_disputed_cutoff_has_its_command() {
    let mut snapshot = healthy();
    let date = "2027-01-08T00:00:00Z";
    let trash = json!({ "records": 274, "since": "2027-01-01T00:00:00Z", "until": date });
    let archive = json!({ "place": "s3://a", "trash": trash, "problems": ["cutoff_disputed"] });
    snapshot.cluster.status.as_mut().unwrap().archive = serde_json::from_value(archive).unwrap();
    add_condition(&mut snapshot, "ContinuousArchiving", "False", "ArchivingFailed", "any wording");
    let status_report = status_report(&snapshot);
    let page = page(&status_report, snapshot.now, false);
    assert!(page.contains("274") && page.contains(date), "{page}");
    assert_eq!(commands(&status_report), ["kubectl creto repair prod -n team --withdraw-cutoff"]);
}

#[test]
fn unsaved_key_is_no_reason_to_withdraw_the_cutoff() {
    let mut snapshot = healthy();
    let archive = json!({ "place": "s3://a", "problems": ["cutoff_disputed"] });
    snapshot.cluster.status.as_mut().unwrap().archive = serde_json::from_value(archive).unwrap();
    add_condition(&mut snapshot, "ContinuousArchiving", "False", "ArchivingFailed", "any wording");
    for (reason, is_advised) in [("NotSaved", true), ("KeyNotSaved", false)] {
        add_condition(&mut snapshot, "RecoveryFileCurrent", "False", reason, "any wording");
        let advised = commands(&status_report(&snapshot)).join("; ");
        assert_eq!(advised.contains("--withdraw-cutoff"), is_advised, "{advised}");
    }
}

#[test]
fn unprocessed_spec_is_something_to_wait_for() {
    let mut snapshot = healthy();
    snapshot.cluster.metadata.generation = Some(4);
    assert!(commands(&status_report(&snapshot))[0].contains("observedGeneration}'=4"));
}

#[test]
fn lost_node_has_one_fix_and_then_its_local_volume_has_one() {
    let mut snapshot = healthy();
    let taint = cretoai_crds::conditions::out_of_service_command("host-2");
    snapshot.cluster.status.as_mut().unwrap().members[2].role = "Silent".into();
    add_condition(&mut snapshot, "HostsAvailable", "False", "HostLost", "any wording");
    snapshot.cluster.status.as_mut().unwrap().lost_nodes = vec!["host-2".into()];
    add_condition(
        &mut snapshot,
        "CredentialsApplied",
        "Unknown",
        "Unconfirmed",
        "a gateway is silent",
    );
    set_condition(&mut snapshot, "Degraded", "True", "MembersAbsent", "prod-2 is absent");
    assert_eq!(commands(&status_report(&snapshot)), [taint]);

    let mut snapshot = healthy();
    let message =
        "0/4 nodes are available: 3 node(s) didn't match PersistentVolume's node affinity";
    let unscheduled = json!({ "type": "PodScheduled", "status": "False", "message": message });
    edit(&mut snapshot, 2, "/status", json!({ "phase": "Pending", "conditions": [unscheduled] }));
    assert_eq!(commands(&status_report(&snapshot)), ["kubectl creto replace prod-2 -n team"]);
}

#[test]
fn advice_for_a_rejection_follows_its_reason_and_not_its_wording() {
    for (reason, command) in [
        ("QuotaExceeded", "kubectl describe resourcequota"),
        ("Forbidden", "kubectl get clusterroles"),
        ("MetadataRejected", "kubectl edit creto"),
        ("OfALaterOperator", "kubectl edit creto"),
    ] {
        let mut snapshot = healthy();
        snapshot.pods.as_mut().unwrap().remove("prod-3");
        set_condition(&mut snapshot, "Stalled", "True", "PodsRefused", "any wording");
        add_condition(&mut snapshot, "Admitted", "False", reason, "another wording");
        let status_report = status_report(&snapshot);
        assert_eq!(status_report.next.len(), 1, "{:?}", status_report.next);
        assert!(
            commands(&status_report)[0].starts_with(command),
            "{reason}: {:?}",
            status_report.next
        );
    }
}

#[test]
fn change_is_not_expected_to_pass_while_a_pod_does_not_start() {
    for (reason, created, command) in [
        ("ImagePullBackOff", "2026-12-17T19:59:50Z", "kubectl describe pod prod-restore"),
        ("ContainerCreating", "2026-12-17T19:59:50Z", "kubectl wait"),
        ("ContainerCreating", "2026-12-17T19:50:00Z", "kubectl describe pod prod-restore"),
    ] {
        let container = json!({ "name": "backup", "state": { "waiting": { "reason": reason } } });
        let pod = json!({
            "metadata": { "name": "prod-restore", "creationTimestamp": created },
            "status": { "phase": "Pending", "containerStatuses": [container] },
        });
        let mut snapshot =
            Snapshot { other_pods: vec![serde_json::from_value(pod).unwrap()], ..healthy() };
        set_condition(&mut snapshot, "Progressing", "True", "Attesting", "any wording");
        assert!(
            commands(&status_report(&snapshot))[0].starts_with(command),
            "{reason} since {created}"
        );
    }
}

#[test]
fn hibernated_chain_is_not_resumed_once_it_has_a_successor() {
    let mut snapshot = healthy();
    snapshot.cluster.spec.hibernate = true;
    add_condition(&mut snapshot, "Hibernated", "True", "Hibernated", "any wording");
    let resumes = |snapshot: &Snapshot| {
        commands(&status_report(snapshot)).iter().any(|command| command.contains("hibernate"))
    };
    assert!(resumes(&snapshot));
    add_condition(&mut snapshot, "Superseded", "True", "Hibernated", "any wording");
    assert!(!resumes(&snapshot));
}

#[test]
fn validators_that_are_older_than_the_operator_are_shown_and_fail_no_check() {
    for (nodes, is_older) in [("0.9.3", true), ("0.10.0, 0.9.3", true), ("0.10.0", false)] {
        let mut snapshot = healthy();
        snapshot.operator.as_mut().unwrap().version = Some("0.10.0".into());
        snapshot.cluster.status.as_mut().unwrap().version = Some(nodes.into());
        let shown = status_report(&snapshot);
        assert_eq!(page(&shown, snapshot.now, false).contains("operator is 0.10.0"), is_older);
        assert_eq!(shown.next, status_report(&healthy()).next);
    }
}

#[test]
fn zone_that_reaches_no_other_gets_the_restore_as_its_last_resort() {
    let mut snapshot = healthy();
    let restore = "kubectl creto restore prod --lost-quorum -n team";
    let backup = json!({ "destination": { "s3": { "bucket": "chains" } } });
    snapshot.cluster.spec.backup = serde_json::from_value(backup).unwrap();
    set_condition(&mut snapshot, "QuorumAvailable", "Unknown", "NodesUnreachable", "2 of 4");
    snapshot.node_statuses.retain(|pod, _| pod.as_str() < "prod-2");
    assert!(!commands(&status_report(&snapshot)).contains(&restore), "ready nodes hear a quorum");
    snapshot.node_statuses.values_mut().flatten().for_each(|node| node.ready = false);
    let step = status_report(&snapshot).next.pop().unwrap();
    assert!(step.command.as_deref() == Some(restore) && step.why.contains("powered off"));
}

#[test]
fn lost_quorum_ends_with_the_restore_and_a_begun_one_has_no_other_step() {
    let mut snapshot = healthy();
    let restore = "kubectl creto restore prod --lost-quorum -n team";
    let backup = json!({ "destination": { "s3": { "bucket": "chains" } } });
    snapshot.cluster.spec.backup = serde_json::from_value(backup).unwrap();
    assert!(!commands(&status_report(&snapshot)).contains(&restore));
    set_condition(&mut snapshot, "QuorumAvailable", "False", "QuorumLost", "2 of 4");
    let lost = status_report(&snapshot);
    assert!(commands(&lost).len() > 1 && commands(&lost).ends_with(&[restore]), "{lost:?}");
    let chain = snapshot.cluster.status.as_ref().unwrap().chain_id.clone().unwrap();
    snapshot.cluster.annotations_mut().insert(cretoai_crds::replacement::ANNOTATION.into(), chain);
    assert_eq!(commands(&status_report(&snapshot)), [restore]);
    let mut without_two = snapshot.clone();
    without_two.node_statuses.retain(|pod, _| pod.as_str() < "prod-2");
    let keeps =
        |snapshot: &Snapshot| status_report(snapshot).next[0].why.contains("keeps the chain");
    assert!(keeps(&snapshot) && !keeps(&without_two));
    // The troubles of the new chain are shown again.
    snapshot
        .cluster
        .annotations_mut()
        .insert(cretoai_crds::replacement::ANNOTATION.into(), "a:9".into());
    assert_eq!(commands(&status_report(&snapshot)), commands(&lost));
}
