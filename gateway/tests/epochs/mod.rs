//! Old copies of the founding validators, whose keys can still sign.

use crate::{
    follows, metrics, submit,
    world::{Gateway, Manner, World, gateway, server},
};
use cretoai_client::{
    Answer,
    api::{NodeStatus, RecordPage},
};
use cretoai_test_support::{paths, poll::until_true};
use cretoai_types::{EpochStep, Validators, decode};
use std::time::Duration;

/// A chain whose validators all changed in epoch 1, and copies of the founders that continued
/// epoch 0.
struct Split {
    real: World,
    copy: World,
}

fn rename(next: &mut Validators) {
    next.members.iter_mut().for_each(|member| member.name += "-new");
}

impl Split {
    async fn new() -> Self {
        let real = World::new([Manner::Honest; 4]).await;
        let copy = real.copy().await;
        (0..3).for_each(|number| real.decide(number));
        real.end_epoch(rename);
        real.decide(3);
        (100..130).for_each(|number| copy.decide(number));
        Self { real, copy }
    }

    /// A gateway that reaches the copies under the founders' names, and the current validators if
    /// `knows_current`.
    async fn gateway(&self, knows_current: bool, more: &[&str]) -> Gateway {
        let current = (0..4).map(|index| self.real.node_as(index, &format!("node-{index}-new")));
        let current: Vec<String> = current.filter(|_| knows_current).collect();
        let all: Vec<&str> = current.iter().map(String::as_str).chain(more.to_vec()).collect();
        gateway(&self.copy, &all).await.1
    }

    async fn assert_serves_real_chain(&self, gateway: &Gateway) {
        let page: RecordPage = get(gateway, "records").await.json().unwrap();
        assert_eq!(page.records, self.real.records());
        for (world, status) in [(&self.real, 200), (&self.copy, 404)] {
            let records = world.records();
            for record in [records.first(), records.last()].map(Option::unwrap) {
                for path in ["payloads", "receipts"] {
                    let response = get(gateway, &format!("{path}/{}", record.payloads[0].id)).await;
                    assert_eq!(response.status, status, "{path} of record {}", record.sequence);
                }
            }
        }
    }
}

async fn get(gateway: &Gateway, path: &str) -> Answer {
    server(gateway.clients).get(&format!("/v1/{path}"), Duration::from_secs(60)).await.unwrap()
}

async fn status(gateway: &Gateway) -> NodeStatus {
    get(gateway, "status").await.json().unwrap()
}

async fn until(gateway: &Gateway, condition: impl Fn(NodeStatus) -> bool) {
    until_true("the status", async || condition(status(gateway).await)).await;
}

async fn assert_refuses(gateway: &Gateway, why: &str) {
    let status = status(gateway).await;
    assert!(!status.ready && status.waiting_for.contains(why), "{}", status.waiting_for);
    assert_eq!(get(gateway, "records").await.status, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pinned_gateway_serves_nothing_from_old_copies() {
    let split = Split::new().await;
    let pin = split.real.pin();
    assert_refuses(&split.gateway(false, &["--pin", &pin]).await, "end at epoch 0").await;
    split.assert_serves_real_chain(&split.gateway(true, &["--pin", &pin]).await).await;
    let wrong = format!("1:{}", "0".repeat(64));
    assert_refuses(&split.gateway(true, &["--pin", &wrong]).await, "other validators").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn longer_conflicting_epoch_chain_never_wins_and_a_reloaded_pin_decides() {
    let split = Split::new().await;
    split.copy.pass_epochs(5);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pin");
    std::fs::write(&file, "").unwrap();
    let gateway = split.gateway(true, &["--pin-file", file.to_str().unwrap()]).await;
    assert_refuses(&gateway, "conflicting epoch chains").await;
    std::fs::write(&file, format!("\u{feff}{}\r\n", split.real.pin())).unwrap();
    until(&gateway, |status| status.ready).await;
    split.assert_serves_real_chain(&gateway).await;
    assert!(metrics(&gateway).await.contains("cretoai_api_epoch 1\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_history_that_leads_to_the_pinned_validators_is_ignored() {
    let split = Split::new().await;
    split.copy.end_epoch(rename);
    assert_eq!(split.copy.pin(), split.real.pin());
    let gateway = split.gateway(true, &["--pin", &split.real.pin()]).await;
    let steps: Vec<EpochStep> = decode(&get(&gateway, "epochs").await.body).unwrap();
    assert_eq!(steps[0].certificate.state.sequence.0, 3);
    split.assert_serves_real_chain(&gateway).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_gateway_remembers_the_epoch_that_it_proved() {
    let split = Split::new().await;
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let arguments = ["--state-dir", state.to_str().unwrap()];
    split.assert_serves_real_chain(&split.gateway(true, &arguments).await).await;
    // The copies now have the addresses of the current validators, too.
    let taken = (0..4).map(|index| split.copy.node_as(index, &format!("node-{index}-new")));
    let taken: Vec<String> = taken.collect();
    let all: Vec<&str> = taken.iter().map(String::as_str).chain(arguments).collect();
    let restarted = split.gateway(false, &all).await;
    assert_eq!(status(&restarted).await.epoch, 1);
    assert_refuses(&restarted, "continues a closed epoch").await;
    drop(restarted);

    let file = std::fs::read_dir(&state).unwrap().next().unwrap().unwrap().path();
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[40] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let mut command = std::process::Command::new(paths::program("cretoai-api"));
    command.arg("--listen=127.0.0.1:0");
    let output = command.args(split.real.arguments(directory.path())).args(arguments).output();
    assert!(String::from_utf8_lossy(&output.unwrap().stderr).contains("is damaged"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_from_old_copies_are_dropped_when_a_newer_epoch_appears() {
    let real = World::new([Manner::Honest; 4]).await;
    let split = Split { copy: real.copy().await, real };
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pin");
    std::fs::write(&file, "").unwrap();
    let gateway = split.gateway(true, &["--pin-file", file.to_str().unwrap()]).await;
    (100..102).for_each(|number| split.copy.decide(number));
    until(&gateway, |status| status.sequence == 2).await;
    (0..3).for_each(|number| split.real.decide(number));
    split.real.end_epoch(rename);
    split.real.decide(3);
    std::fs::write(&file, split.real.pin()).unwrap();
    until(&gateway, |status| status.ready && status.epoch == 1 && status.sequence == 4).await;
    split.assert_serves_real_chain(&gateway).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receipt_forged_with_the_keys_of_a_closed_epoch_is_not_passed_on() {
    let real = World::new([Manner::Honest; 4]).await;
    let split = Split { copy: real.copy().await, real };
    (0..3).for_each(|number| split.real.decide(number));
    split.real.end_epoch(rename);
    // The forged record lies within epoch 0, so its node merely seems to be behind.
    split.copy.decide(100);
    let gateway = split.gateway(true, &[&split.copy.node_as(0, "node-0-new")]).await;
    for _ in 0..4 {
        split.assert_serves_real_chain(&gateway).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_gateway_confirms_payloads_across_epoch_changes() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, gateway) = gateway(&world, &[]).await;
    follows(&gateway, 4).await;
    for epoch in 1..4 {
        world.pass_epochs(1);
        assert!(submit(&client, epoch).await.is_final());
        let status = status(&gateway).await;
        assert_eq!((status.ready, status.epoch), (true, u64::from(epoch)));
    }
}
