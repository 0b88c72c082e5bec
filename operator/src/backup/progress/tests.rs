//! Tests the state machine of a backup's attempts, and the choice of the node to read from.

#![allow(clippy::unwrap_used, clippy::panic)]

use super::*;
use crate::text::span;

fn upload(node: &str, run: Run) -> Upload {
    Upload { node: node.into(), run, check: None, is_lost: false }
}

fn created() -> (CreateOutput, String) {
    let text = r#"{"id":"a-1","sequence":9,"chainHash":"ff","payloads":3,"size":10,"newData":4}"#;
    (serde_json::from_str(text).unwrap(), text.into())
}

#[test]
fn a_failed_node_means_another_node_and_not_a_failed_night() {
    let failed = |node: &str| upload(node, Run::Failed("the connection was cut".into()));

    assert_eq!(next(&[]), Next::Upload { number: 0 });
    assert_eq!(next(&[failed("a")]), Next::Upload { number: 1 });
    assert_eq!(next(&[failed("a"), failed("b")]), Next::Upload { number: 2 });
    let Next::Fail(message) = next(&[failed("a"), failed("b"), failed("c")]) else {
        panic!("three nodes are enough")
    };
    assert!(message.contains('c') && message.contains("cut"), "{message}");
    assert_eq!(failures(&[failed("a")]).first().unwrap().node, "a");

    // A rollout takes away one node after the other.
    let lost = |node: &str| Upload { is_lost: true, ..failed(node) };
    let mut tried = vec![lost("a"), lost("b"), lost("c"), failed("d")];
    assert_eq!(next(&tried), Next::Upload { number: 4 });
    tried.extend(["a", "b", "c", "d"].map(lost));
    assert!(matches!(next(&tried), Next::Fail(_)), "not for ever");
}

#[test]
fn completed_means_verified() {
    let (created, text) = created();
    let first = upload("a", Run::Failed("x".into()));
    let second = |check| Upload { check, ..upload("b", Run::Succeeded(text.clone())) };
    let node = "b".to_owned();
    let number = 1;
    let next = |check: Option<Run>| next(&[first.clone(), second(check)]);

    assert_eq!(next(None), Next::Verify { number, node: node.clone(), created: created.clone() });
    assert_eq!(
        next(Some(Run::Active)),
        Next::Verifies { node: node.clone(), created: created.clone() }
    );

    let pruned = r#"{"id":"a-1","pruned":{"backups":["old"],"objects":2}}"#;
    let Next::Complete { checked, .. } = next(Some(Run::Succeeded(pruned.into()))) else {
        panic!("it is verified")
    };
    assert_eq!((checked.pruned.failure(), checked.pruned.backups), (None, vec!["old".to_owned()]));
}

#[test]
fn a_bucket_that_lets_nobody_remove_backups_has_verified_ones() {
    let (_, text) = created();
    let refused = r#"{"id":"a-1","pruned":{"backups":[],"objects":0,"failure":"403 Forbidden"}}"#;
    let check = Some(Run::Succeeded(refused.into()));
    let Next::Complete { checked, .. } =
        next(&[Upload { check, ..upload("a", Run::Succeeded(text)) }])
    else {
        panic!("it is verified")
    };

    let message = checked.pruned.failure().unwrap();
    assert!(message.contains("verified") && message.contains("403"), "{message}");
}

#[test]
fn a_backup_that_does_not_hold_is_made_again_and_never_called_good() {
    let (_, text) = created();
    let damaged = Some(Run::Failed("object 12 is damaged".into()));
    let damaged = Upload { check: damaged, ..upload("a", Run::Succeeded(text)) };
    let mut uploads = vec![damaged.clone()];
    assert_eq!(next(&uploads), Next::Upload { number: 1 });
    let [failure] = failures(&uploads).try_into().unwrap();
    assert!(failure.message.contains("a-1") && failure.message.contains("object 12"));

    uploads.extend([damaged.clone(), damaged]);
    let Next::Fail(message) = next(&uploads) else { panic!("three tries are enough") };
    assert!(message.contains("a-1") && message.contains("object 12"), "{message}");
}

#[test]
fn a_result_that_was_lost_is_made_again() {
    let lost = upload("a", Run::Succeeded(String::new()));
    assert_eq!(next(&[lost]), Next::Upload { number: 1 });
}

fn node(name: &str, leader: &str, stable: u64, ready: bool) -> (SocketAddr, NodeStatus) {
    let status = serde_json::json!({
        "name": name, "nodeId": 0, "keyFingerprint": name, "role": "Validator", "chainId": null,
        "epoch": 0, "view": 0, "leader": leader, "sequence": stable, "chainHash": "", "timeMs": 0,
        "stable": stable, "quorum": null, "peers": [], "recent": [], "finalityP99Ms": null,
        "version": "", "ready": ready, "waitingFor": "",
    });
    ("10.0.0.1:9000".parse().unwrap(), serde_json::from_value(status).unwrap())
}

#[test]
fn the_healthiest_follower_is_read() {
    let nodes = [
        node("a", "a", 90, true),
        node("b", "a", 60, true),
        node("c", "a", 70, true),
        node("d", "a", 99, false),
    ];
    let chosen = |tried: &[Upload]| choose(&nodes, tried, true).map(|source| source.pod);

    assert_eq!(chosen(&[]).as_deref(), Some("c"), "not the leader, not one that is not ready");
    let tried = [upload("c", Run::Failed(String::new()))];
    assert_eq!(chosen(&tried).as_deref(), Some("b"));
    assert_eq!(choose(&nodes[3..], &[], true), None);
}

#[test]
fn a_node_whose_disk_is_nearly_full_is_read_if_all_are() {
    let mut nodes = [node("a", "c", 90, false), node("b", "c", 60, true)];
    nodes[0].1.storage_low = true;
    assert_eq!(choose(&nodes, &[], true).unwrap().pod, "b");
    assert_eq!(choose(&nodes[..1], &[], true).unwrap().pod, "a");
}

#[test]
fn once_the_quorum_is_lost_the_node_that_is_furthest_is_read() {
    let nodes = [node("a", "b", 60, false), node("b", "b", 70, false)];
    assert_eq!(choose(&nodes, &[], true), None, "a quorum may come back with newer records");
    assert_eq!(choose(&nodes, &[], false).unwrap().pod, "b");
}

#[test]
fn the_chain_has_reached_the_checkpoint_that_enough_nodes_have() {
    let nodes = [60, 90, u64::MAX, 70].map(|stable| node("a", "a", stable, true));
    assert_eq!(checkpoint(&nodes, 2), 90, "one may lie");
    assert_eq!(checkpoint(&nodes[..1], 2), 0);
}

#[test]
fn a_node_with_all_records_goes_before_those_that_began_at_a_snapshot() {
    let mut nodes = ["a", "b", "c", "d", "e"].map(|name| node(name, "a", 90, true));
    for (_, status) in &mut nodes[1..] {
        status.first = 65;
    }
    let chosen = |tried: &[Upload]| choose(&nodes, tried, true).map(|source| source.pod);

    assert_eq!(chosen(&[]).as_deref(), Some("a"), "three followers would have failed");
    let tried = [upload("a", Run::Failed(String::new()))];
    assert_ne!(chosen(&tried).as_deref(), Some("a"));
}

#[test]
fn figures_are_for_people() {
    assert_eq!([5, 65, 3700].map(span), ["5s", "1m5s", "1h1m"]);
}

#[test]
fn backfilling_node_is_read_only_as_the_last_resort() {
    let nodes = [node("new", "old", 90, true), node("old", "old", 60, true)];
    let is_new = |name: &str| name == "new";
    assert_eq!(sources(&nodes, true, is_new), nodes[1..]);
    assert_eq!(sources(&nodes[..1], true, is_new), nodes[..1]);
    assert_eq!(sources(&nodes, false, is_new), nodes);
}
