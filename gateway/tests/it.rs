//! The gateway over real sockets, before nodes that serve the same API from a chain in memory. Some
//! of the nodes are dead, silent or lie.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod access;
mod callers;
mod connections;
mod departures;
mod entries;
mod epochs;
mod extracts;
mod history;
mod partial_history;
mod process;
mod record_streams;
mod relay;
mod scans;
mod world;

use bytes::Bytes;
use cretoai_client::{
    Client, Credentials, Naming, Server, Submission,
    api::{
        EvidenceList, NodeStatus, PayloadStatus, RecordPage, RecordView, ValidatorList, VertexView,
    },
};
use cretoai_test_support::poll::until_true;
use cretoai_types::Genesis;
use hyper::Request;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use world::{Gateway, Manner, World, gateway, key, server};

fn submission(number: u32, topic: Option<&str>) -> Submission {
    Submission {
        data: number.to_be_bytes().to_vec().into(),
        topic: topic.map(Into::into),
        naming: Naming::valid_for(Duration::from_secs(30)),
    }
}

/// The entry of a token in the file of callers. The token's name is the token itself.
fn token(name: &str, more: &str) -> String {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, name.as_bytes());
    format!("[[token]]\nname = '{name}'\nsha256 = '{}'\n{more}\n", hex::encode(hash))
}

async fn submit(client: &Client, number: u32) -> PayloadStatus {
    client.submit(&submission(number, None), true, Duration::from_secs(20)).await.unwrap()
}

async fn metrics(gateway: &Gateway) -> String {
    let answer = server(gateway.metrics).get("/metrics", Duration::from_secs(5)).await.unwrap();
    String::from_utf8_lossy(&answer.body).into_owned()
}

/// Waits until the gateway follows so many nodes. It is ready before it follows all.
async fn follows(gateway: &Gateway, nodes: usize) {
    let series = format!("cretoai_api_followed_nodes {nodes}\n");
    until_true(&series, async || metrics(gateway).await.contains(&series)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_are_final_although_one_node_is_dead_and_no_liar_is_believed() {
    for manner in [Manner::Dead, Manner::Silent, Manner::Lies] {
        let world = World::new([Manner::Honest, manner, Manner::Honest, Manner::Honest]).await;
        let (client, _gateway) = gateway(&world, &[]).await;
        for number in 0..12 {
            // Each node has its turn.
            tokio::time::sleep(Duration::from_millis(20)).await;
            let told = submit(&client, number).await;
            let (sequence, record) = world.record_of(&told.id).expect("it is on the chain");
            assert_eq!((told.sequence, told.is_final()), (Some(sequence), true), "{manner:?}");
            assert_eq!(told.chain_hash.as_ref(), Some(&record.chain_hash), "{manner:?}");
            let path = format!("/v1/payloads/{}", told.id);
            let read = client.get(&path).await.unwrap();
            assert_eq!(read.body, number.to_be_bytes().to_vec(), "{manner:?}");
            assert_eq!(read.place().unwrap().sequence.0, sequence);
        }
        let unknown = client.get(&format!("/v1/payloads/{}", "0".repeat(64))).await.unwrap();
        assert_eq!(unknown.problem().unwrap().code, "unknown_payload", "{manner:?}");
        let evidence: EvidenceList = client.get("/v1/evidence").await.unwrap().json().unwrap();
        assert_eq!(evidence.total, 0, "{manner:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_does_not_hold_a_gateway_up_that_follows_many_epochs() {
    let world = World::new([Manner::Honest, Manner::Silent, Manner::Honest, Manner::Honest]).await;
    world.pass_epochs(20);
    let began = Instant::now();
    let (client, _gateway) = gateway(&world, &[]).await;
    let list = client.get("/v1/validators").await.unwrap().json::<ValidatorList>().unwrap();
    assert_eq!(list.epoch, 20);
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_follows_the_others_if_it_has_no_address_of_a_new_validator() {
    let world = World::new([Manner::Honest; 4]).await;
    world.grow();
    let (client, _gateway) = gateway(&world, &[]).await;
    let list = client.get("/v1/validators").await.unwrap().json::<ValidatorList>().unwrap();
    assert_eq!((list.epoch, list.validators.len()), (1, 5));
    assert!(submit(&client, 0).await.is_final());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_starts_although_the_validators_of_the_genesis_are_gone() {
    let world = World::new([Manner::Honest; 4]).await;
    let nodes = world.replace_all();
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let (client, _gateway) = gateway(&world, &nodes).await;
    assert!(submit(&client, 0).await.is_final());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_serve_the_gateway_alone_know_it_by_its_key_and_it_knows_them() {
    let own = key(50);
    let manners = [Manner::Honest, Manner::Impostor, Manner::Honest, Manner::Honest];
    let world = World::closed(manners, own.public_key().clone()).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("seed");
    std::fs::write(&file, own.seed()).unwrap();
    let (client, gateway) = gateway(&world, &["--key", file.to_str().unwrap()]).await;
    follows(&gateway, 3).await;
    for number in 0..4 {
        assert!(submit(&client, number).await.is_final());
    }
    let text = metrics(&gateway).await;
    assert!(text.contains("cretoai_api_followed_nodes 3"), "the impostor is not heard: {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_with_the_genesis_of_another_chain_says_so_and_accepts_nothing() {
    let [own, other] =
        [World::new([Manner::Honest; 4]).await, World::new([Manner::Honest; 4]).await];
    let folder = tempfile::tempdir().unwrap();
    // The first argument names the genesis, and of two addresses of a node the last one counts.
    let nodes = other.arguments(folder.path()).split_off(1);
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let (_, gateway) = gateway(&own, &nodes).await;
    let request = submission(1, None).request(Duration::from_secs(20)).unwrap();
    let told = server(gateway.clients).call(request, Duration::from_secs(30)).await.unwrap();
    assert_eq!(told.status, 503, "{}", told.message());
    assert!(told.message().contains("runs chain"), "{}", told.message());
    assert!(other.records().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_final_on_the_word_of_one_node() {
    let world = World::new([Manner::Honest, Manner::Dead, Manner::Lies, Manner::Dead]).await;
    let (client, gateway) = gateway(&world, &[]).await;
    // One honest node and one liar never say the same.
    let told = client
        .submit(&submission(1, None), true, Duration::from_millis(600))
        .await
        .map(|told| told.is_final());
    assert!(!told.unwrap_or_default());
    drop(gateway);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_that_one_node_holds_is_not_refused_because_the_others_are_full() {
    let one_holds_it = [Manner::Slow, Manner::Full, Manner::Full, Manner::Full];
    let all = |manner: Manner| [manner; 4];
    for (manners, status) in
        [(one_holds_it, 200_u16), (all(Manner::Full), 429), (all(Manner::Strict), 503)]
    {
        let world = World::new(manners).await;
        let (_, gateway) = gateway(&world, &[]).await;
        let server = server(gateway.clients);
        let request = submission(1, None).request(Duration::from_secs(20)).unwrap();
        let answer = server.call(request, Duration::from_secs(30)).await.unwrap();
        assert_eq!(answer.status, status, "{}", answer.message());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_fills_no_memory_with_its_answers_to_submissions() {
    let world = World::new([Manner::Rambles; 4]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    let request = submission(1, None).request(Duration::from_secs(20)).unwrap();
    let told = server(gateway.clients).call(request, Duration::from_secs(30)).await.unwrap();
    assert_eq!(told.status, 503);
    assert!(told.body.len() < 10_000, "{} bytes of a node's words", told.body.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_carries_many_payloads_although_records_tell_the_outcomes_first() {
    let world = World::new([Manner::Late; 4]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    let server = server(gateway.clients);
    for number in 0..40 {
        let request = submission(number, None).request(Duration::from_secs(20)).unwrap();
        let answer = server.call(request, Duration::from_secs(30)).await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.message());
    }
    // Four are enough, unless the machine is so busy that a node takes its time to answer.
    assert!(world.connections() <= 20, "{} connections", world.connections());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_that_come_at_once_go_to_one_node_and_each_node_has_its_turn() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, _gateway) = gateway(&world, &[]).await;
    let (mut together, mut all) = (false, BTreeSet::new());
    for number in 0..1_000 {
        futures::future::join_all((0..4).map(|nth| submit(&client, 4 * number + nth))).await;
        let chosen = world.chosen();
        // The turn of a node may end between two payloads, but not every time.
        together |= chosen.len() == 1;
        all.extend(chosen);
        if together && all.len() == 4 {
            return;
        }
    }
    panic!("together: {together}, nodes: {all:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_that_a_lost_node_may_hold_is_not_refused_because_the_others_are_full() {
    let world = World::new([Manner::Breaks, Manner::Full, Manner::Full, Manner::Full]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    let server = server(gateway.clients);
    // The gateway chooses the payload's name, which the client needs to send the same one again.
    let (path, limit) = ("/v1/payloads?wait=20000", Duration::from_secs(30));
    let told = server.post(path, b"hello".to_vec(), 1 << 20, limit).await.unwrap();
    let problem = told.problem().unwrap();
    assert_eq!(problem.code, "not_kept", "{}", problem.sentence());
    assert!(problem.sentence().contains("Idempotency-Key: "), "{}", problem.sentence());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_retry_is_not_refused_while_nodes_may_still_execute_its_payload() {
    let world = World::new([Manner::Honest; 4]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    let server = server(gateway.clients);
    let naming = Naming { key: [7; 16], valid_until_ms: 5 };
    let late = Submission { naming, ..submission(1, None) };
    for (lacks_quorum, code) in [(true, "undecided"), (false, "bad_header")] {
        world.lack_quorum(lacks_quorum);
        let request = late.request(Duration::ZERO).unwrap();
        let told = server.call(request, Duration::from_secs(20)).await.unwrap();
        assert_eq!(told.problem().unwrap().code, code, "{}", told.message());
    }
    let id = world.repeat();
    let naming = Naming { key: [0; 16], valid_until_ms: 1 };
    let executed = Submission { data: vec![1_u8].into(), topic: None, naming };
    let request = executed.request(Duration::ZERO).unwrap();
    let told = server.call(request, Duration::from_secs(20)).await.unwrap();
    assert_eq!(told.json::<PayloadStatus>().unwrap().id, id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_are_judged_by_the_nodes_clocks_and_not_by_the_gateway_s() {
    for ahead_ms in [-40_000, 40_000] {
        let world = World::new([Manner::Honest; 4]).await;
        world.set_clocks(ahead_ms);
        let (_, gateway) = gateway(&world, &[]).await;
        let server = server(gateway.clients);
        // The gateway chooses Valid-Until.
        let (path, limit) = ("/v1/payloads?wait=3000", Duration::from_secs(20));
        let told = server.post(path, b"hello".to_vec(), 1 << 20, limit).await.unwrap();
        assert_eq!(told.status, 200, "{ahead_ms}: {}", told.message());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_and_streams_are_those_that_enough_nodes_tell() {
    let world = World::new([Manner::Lies, Manner::Honest, Manner::Honest, Manner::Honest]).await;
    (0..600).for_each(|number| world.decide(number));
    let (client, _gateway) = gateway(&world, &[]).await;
    assert_eq!(client.get("/v1/genesis").await.unwrap().body, world.genesis.encode());
    let record = client.get("/v1/records/300").await.unwrap().json::<RecordView>().unwrap();
    assert_eq!(record, world.records()[299]);
    assert_eq!(client.get("/v1/records/601").await.unwrap().status, 404);
    for _ in 0..4 {
        let bytes = client.get("/v1/records/300/proposal").await.unwrap().octets().unwrap();
        let proposal: cretoai_types::Proposal = cretoai_types::decode(&bytes).unwrap();
        assert_eq!(proposal.time_ms, 300);
    }
    let beyond = client.get("/v1/records/601/proposal").await.unwrap();
    assert_eq!(beyond.problem().unwrap().code, "unknown_record");
    let vertex = client.get("/v1/vertices/2/300").await.unwrap().json::<VertexView>().unwrap();
    assert_eq!((vertex.author, vertex.height, vertex.sequence), (2, 300, 300));
    assert_eq!(vertex.payloads, world.records()[299].payloads);
    assert_eq!(client.get("/v1/vertices/2/601").await.unwrap().status, 404);
    let list = client.get("/v1/validators").await.unwrap().json::<ValidatorList>().unwrap();
    let members = &world.genesis.genesis.members;
    let names = list.validators.iter().map(|validator| &validator.name);
    assert!(names.eq(members.iter().map(|member| &member.name)), "{list:?}");
    let (mut next, mut seen) = (1, Vec::new());
    while next <= 600 {
        let page = client.get(&format!("/v1/records?from={next}")).await.unwrap();
        let page: RecordPage = page.json().unwrap();
        assert!(!page.records.is_empty(), "nothing from {next} on");
        seen.extend(page.records);
        next = page.next;
    }
    assert_eq!(seen, world.records());
    // A reader begins in the past and is led into the present.
    let reader = tokio::spawn(async move {
        let mut read = Vec::new();
        let take = |data: &str| {
            read.push(serde_json::from_str::<RecordView>(data).unwrap());
            Ok::<_, cretoai_client::Error>(read.len() < 150)
        };
        client.follow(Some(501), None, take).await.unwrap();
        read
    });
    tokio::time::sleep(Duration::from_millis(300)).await;
    (600..650).for_each(|number| world.decide(number));
    let read = tokio::time::timeout(Duration::from_secs(20), reader).await.unwrap().unwrap();
    assert_eq!(read, world.records()[500..650]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_serves_on_while_all_nodes_end_their_streams() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, gateway) = gateway(&world, &[]).await;
    submit(&client, 1).await;
    let probes = server(gateway.metrics);
    world.end_streams(4);
    world.decide(2);
    let newest = world.records().len() as u64;
    loop {
        let ready = probes.get("/ready", Duration::from_secs(5)).await.unwrap();
        assert_eq!(ready.status, 200, "{}", ready.message());
        let status: NodeStatus = client.get("/v1/status").await.unwrap().json().unwrap();
        if status.sequence >= newest {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_goes_on_although_the_nodes_deleted_what_it_missed() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, _gateway) = gateway(&world, &[]).await;
    // No record reaches the gateway for a while.
    world.end_streams(u64::MAX);
    (0..9).for_each(|number| world.decide(number));
    world.prune(8);
    world.end_streams(0);
    assert!(submit(&client, 9).await.is_final());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_begins_at_a_time_or_has_one_topic_whoever_keeps_its_records() {
    let world = World::new([Manner::Lies, Manner::Honest, Manner::Honest, Manner::Honest]).await;
    (0..600).for_each(|number| world.decide(number));
    let (client, _gateway) = gateway(&world, &[]).await;
    // The gateway itself keeps the records that it follows.
    (600..900).for_each(|number| world.decide(number));
    let page = async |query: &str| -> RecordPage {
        client.get(&format!("/v1/records?{query}")).await.unwrap().json().unwrap()
    };
    until_true("record 900", async || !page("from=900").await.records.is_empty()).await;
    let (mut next, mut seen) = (1, Vec::new());
    loop {
        let page = page(&format!("topic=orders&limit=150&from={next}")).await;
        next = page.next;
        if page.records.is_empty() {
            break;
        }
        seen.extend(page.records);
    }
    let mut orders = world.records();
    orders.retain(|record| record.payloads[0].topic.is_some());
    assert_eq!((next, seen.len()), (901, 300));
    assert_eq!(seen, orders);
    // The nodes have no such record before those that the gateway keeps.
    assert_eq!(page("topic=orders&from=599&limit=1").await.records, [orders[200].clone()]);
    // The record with sequence s has the time s.
    for (time, first) in [(0, Some(1)), (300, Some(300)), (800, Some(800)), (901, None)] {
        let page = page(&format!("time={time}&limit=1")).await;
        assert_eq!(page.records.first().map(|record| record.sequence), first, "{time}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_from_a_vertex_on_has_the_record_that_orders_it_meanwhile() {
    let world = World::new([Manner::Honest; 4]).await;
    world.decide(0);
    let (client, _gateway) = gateway(&world, &[]).await;
    // Two nodes answer before the other two are asked, and after the next decision.
    world.hesitate(400);
    let decide = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        world.decide(1);
    };
    let (page, ()) = tokio::join!(client.get("/v1/records?vertex=2/2"), decide);
    let page: RecordPage = page.unwrap().json().unwrap();
    let first = page.records.first().map_or(page.next, |record| record.sequence);
    assert_eq!(first, 2, "{page:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_from_a_vertex_on_is_refused_if_the_nodes_begin_elsewhere() {
    let world = World::new([Manner::Honest; 4]).await;
    (0..9).for_each(|number| world.decide(number));
    world.ignore_parameters();
    let (_, gateway) = gateway(&world, &[]).await;
    let server = server(gateway.clients);
    let answer = server.get("/v1/records?vertex=2/5", Duration::from_secs(20)).await;
    assert_eq!(answer.unwrap().problem().unwrap().code, "no_agreement");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_the_nodes_deleted_are_refused_and_the_others_are_read() {
    let world = World::new([Manner::Honest, Manner::Dead, Manner::Honest, Manner::Honest]).await;
    (0..600).for_each(|number| world.decide(number));
    world.prune(101);
    let (client, _gateway) = gateway(&world, &[]).await;
    let page = async |query: &str| -> RecordPage {
        client.get(&format!("/v1/records?{query}")).await.unwrap().json().unwrap()
    };
    let first = |page: RecordPage| page.records.first().map(|record| record.sequence);
    // The gateway does not know yet that the nodes deleted more records.
    world.prune(201);
    assert_eq!(first(page("limit=1").await), Some(201));
    assert_eq!(first(page("vertex=2/300&limit=1").await), Some(300));
    assert_eq!(
        page("vertex=2/601").await,
        RecordPage { records: Vec::new(), next: 601, newest: None }
    );
    world.prune(501);
    for path in ["records?from=470", "records?time=470", "records?vertex=2/470", "stream?from=470"]
    {
        let answer = client.get(&format!("/v1/{path}")).await.unwrap();
        let told = answer.problem().map(|problem| (problem.code, problem.detail));
        let (code, detail) = told.unwrap_or_else(|| panic!("{path} is answered"));
        assert_eq!(code, "pruned", "{path}: {detail}");
        assert!(detail.contains("records before 501 are pruned"), "{path}: {detail}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receipt_is_verified_before_it_is_handed_on() {
    let world = World::new([Manner::Lies, Manner::Honest, Manner::Honest, Manner::Honest]).await;
    let (client, _gateway) = gateway(&world, &[]).await;
    world.decide(7);
    let id = world.records().last().unwrap().payloads[0].id.clone();
    for _ in 0..4 {
        let receipt = client.get(&format!("/v1/receipts/{id}")).await.unwrap().success().unwrap();
        let receipt = cretoai_types::Receipt::decode(&receipt.body).unwrap();
        receipt.verify(&world.genesis.genesis, &cretoai_control::keys::MlDsa87).unwrap();
        assert_eq!(receipt.leaf.payload.to_string(), id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_receipt_of_a_late_copy_is_not_taken_for_that_of_its_payload() {
    let manners = [Manner::Repeats, Manner::Honest, Manner::Honest, Manner::Honest];
    let world = World::new(manners).await;
    let (client, _gateway) = gateway(&world, &[]).await;
    let id = world.repeat();
    for _ in 0..8 {
        let receipt = client.get(&format!("/v1/receipts/{id}")).await.unwrap().success().unwrap();
        let receipt = cretoai_types::Receipt::decode(&receipt.body).unwrap();
        assert_eq!(receipt.leaf.outcome, cretoai_types::Outcome::Executed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_hang_do_not_hold_a_receipt_up() {
    // The gateway gives each node three seconds, and asks the first one first.
    let manners = [Manner::Withholds, Manner::Withholds, Manner::Honest, Manner::Honest];
    let world = World::new(manners).await;
    let (_, gateway) = gateway(&world, &[]).await;
    world.decide(7);
    let id = world.records().last().unwrap().payloads[0].id.clone();
    let server = server(gateway.clients);
    let receipt = server.get(&format!("/v1/receipts/{id}"), Duration::from_secs(5)).await;
    assert_eq!(receipt.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_is_known_although_some_nodes_have_not_executed_it_yet() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, _gateway) = gateway(&world, &[]).await;
    let told = submit(&client, 1).await;
    for path in ["payloads", "receipts"] {
        world.fall_behind(2);
        let answer = client.get(&format!("/v1/{path}/{}", told.id)).await.unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.message());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_came_before_a_restore_is_read_as_enough_nodes_tell_it() {
    let manners = [Manner::Forges, Manner::Honest, Manner::Honest, Manner::Honest];
    let world = World::restored(manners, &[3]).await;
    (0..5).for_each(|number| world.decide(number));
    let (client, _gateway) = gateway(&world, &[]).await;
    let records = world.records();
    let page: RecordPage = client.get("/v1/records").await.unwrap().json().unwrap();
    assert_eq!(page.records, records);
    let old = Genesis { origin: None, ..world.genesis.genesis.clone() };
    for (number, record) in (0_u32..).zip(&records) {
        let id = &record.payloads[0].id;
        // Each node is the first one that is asked once.
        for _ in 0..4 {
            let read = client.get(&format!("/v1/payloads/{id}")).await.unwrap().success().unwrap();
            assert_eq!(read.body, number.to_be_bytes().to_vec());
        }
        let receipt = client.get(&format!("/v1/receipts/{id}")).await.unwrap().success().unwrap();
        let receipt = cretoai_types::Receipt::decode(&receipt.body).unwrap();
        let genesis = if record.sequence <= 3 { &old } else { &world.genesis.genesis };
        receipt.verify(genesis, &cretoai_control::keys::MlDsa87).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_retry_is_told_the_outcome_from_before_two_restores() {
    let world = World::restored([Manner::Honest; 4], &[4, 6]).await;
    // One payload executes in the oldest chain, and another one is ordered there too late.
    let (executed, expired) = (world.repeat(), world.expire("orders"));
    (0..5).for_each(|number| world.decide(number));
    let (_, gateway) = gateway(&world, &[]).await;
    let server = server(gateway.clients);
    let retry = async |data: &'static [u8], topic: Option<&str>, valid_until_ms: u64| {
        let naming = Naming { key: [0; 16], valid_until_ms };
        let late = Submission { data: data.into(), topic: topic.map(Into::into), naming };
        server.call(late.request(Duration::ZERO).unwrap(), Duration::from_secs(20)).await.unwrap()
    };
    let told = retry(&[1], None, 1).await;
    assert_eq!(told.status, 200, "{}", told.message());
    assert_eq!(told.json::<PayloadStatus>().unwrap().id, executed);
    let told = retry(b"orders", Some("orders"), 0).await;
    assert_eq!(told.problem().unwrap().code, "expired", "{}", told.message());
    assert!(told.message().contains(&expired), "{}", told.message());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_allows_what_its_roles_and_topics_say() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens.toml");
    let tokens = [
        token("writer", "roles = ['submit']"),
        token("orders", "roles = ['submit', 'read']\ntopics = ['orders']"),
    ];
    std::fs::write(&file, tokens.concat()).unwrap();
    let arguments = ["--tokens", file.to_str().unwrap(), "--requests-per-second", "1000"];
    let (open, gateway) = gateway(&world, &arguments).await;
    let with = |token: &str| {
        let credentials = Credentials { token: Some(token.into()), authorities: None };
        Client::new(&[format!("http://{}", gateway.clients)], &credentials).unwrap()
    };
    let code = async |client: &Client, path: &str| {
        let problem = client.get(path).await.unwrap().problem();
        problem.map_or_else(String::new, |problem| problem.code)
    };
    assert_eq!(code(&open, "/v1/records").await, "unauthorized");
    assert_eq!(code(&with("guess"), "/v1/records").await, "unauthorized");
    for path in ["/openapi.json", "/", "/page/receipt.js"] {
        assert_eq!(code(&open, path).await, "", "{path} is no secret");
    }
    let document = open.get("/openapi.json").await.unwrap().json::<serde_json::Value>().unwrap();
    let answers = &document["paths"]["/v1/status"]["get"]["responses"];
    for status in ["200", "401", "403", "429", "503"] {
        assert!(answers[status].is_object(), "{status} is missing: {answers}");
    }
    assert_eq!(code(&with("writer"), "/v1/records").await, "forbidden_role");
    let limit = Duration::from_secs(20);
    let hidden = with("writer").submit(&submission(1, None), true, limit).await.unwrap();
    let refused = with("orders").submit(&submission(2, Some("bills")), true, limit).await;
    assert!(refused.unwrap_err().to_string().contains("bills"));
    let own = with("orders").submit(&submission(3, Some("orders")), true, limit).await.unwrap();
    assert!(hidden.is_final() && own.is_final());
    let orders = with("orders");
    assert_eq!(code(&orders, &format!("/v1/payloads/{}", hidden.id)).await, "unknown_payload");
    let read = orders.get(&format!("/v1/payloads/{}", own.id)).await.unwrap().success().unwrap();
    let vary: Vec<_> = read.headers.get_all("vary").iter().collect();
    assert_eq!(vary, ["Accept", "Authorization"], "a browser keeps it for this token alone");
    for path in ["/v1/records", "/v1/stream"] {
        assert_eq!(code(&orders, &format!("{path}?topic=bills")).await, "forbidden_topic");
    }
    let page: RecordPage = orders.get("/v1/records").await.unwrap().json().unwrap();
    let seen: BTreeSet<String> =
        page.records.into_iter().flat_map(|record| record.payloads).map(|one| one.id).collect();
    assert_eq!(seen, BTreeSet::from([own.id]));
    for (topic, expected) in [("orders", "expired"), ("bills", "unknown_payload")] {
        let late = world.expire(topic);
        assert_eq!(code(&orders, &format!("/v1/payloads/{late}")).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_of_other_tokens_at_one_address_have_shares_of_their_own() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens.toml");
    let tokens = ["greedy", "honest"].map(|name| token(name, "roles = ['read']"));
    std::fs::write(&file, tokens.concat()).unwrap();
    let (_, gateway) = gateway(&world, &["--tokens", file.to_str().unwrap()]).await;
    let follow = async |token: &str| {
        let credentials = Credentials { token: Some(token.into()), authorities: None };
        let server = Server::new(&format!("http://{}", gateway.clients), &credentials).unwrap();
        server.events("/v1/stream", Duration::from_secs(5)).await
    };
    let mut streams = Vec::new();
    while let Ok(stream) = follow("greedy").await {
        streams.push(stream);
    }
    let other = follow("honest").await;
    assert!(other.is_ok(), "{} streams of another token: {other:?}", streams.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_ends_when_its_reader_is_no_longer_known() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens.toml");
    std::fs::write(&file, token("before", "roles = ['read']")).unwrap();
    let (_, gateway) = gateway(&world, &["--tokens", file.to_str().unwrap()]).await;
    let credentials = Credentials { token: Some("before".into()), authorities: None };
    let server = Server::new(&format!("http://{}", gateway.clients), &credentials).unwrap();
    let mut events = server.events("/v1/stream?from=1", Duration::from_secs(5)).await.unwrap();
    std::fs::write(&file, token("after", "roles = ['read']")).unwrap();
    let last = tokio::time::timeout(Duration::from_secs(120), events.next()).await;
    let last = last.expect("the stream ends").unwrap().unwrap();
    assert!(last.name == "end" && last.data.contains("rights"), "{last:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn port_8080_speaks_tls_and_a_caller_has_its_rate() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = "tests/certificates";
    let (certificate, key) = (format!("{folder}/localhost.pem"), format!("{folder}/localhost.key"));
    let arguments =
        ["--tls-certificate", &certificate, "--tls-key", &key, "--requests-per-second", "5"];
    let (_, gateway) = gateway(&world, &arguments).await;
    let address = [format!("https://localhost:{}", gateway.clients.port())];
    let authority = std::fs::read(format!("{folder}/authority.pem")).unwrap();
    let credentials = Credentials { token: None, authorities: Some(authority) };
    let client = Client::new(&address, &credentials).unwrap();
    let status: NodeStatus = client.get("/v1/status").await.unwrap().json().unwrap();
    assert!(status.ready, "{}", status.waiting_for);
    let plain = server(gateway.clients);
    let told = plain.get("/v1/status", Duration::from_secs(5)).await.unwrap();
    assert_eq!(told.problem().unwrap().code, "tls_required");
    let write =
        plain.post("/v1/intake/audit", b"x".to_vec(), 1 << 16, Duration::from_secs(5)).await;
    let problem = write.unwrap().problem().unwrap();
    assert_eq!((problem.status, &*problem.code), (503, "tls_required"), "a shipper retries it");
    let stranger = Server::new(&address[0], &Credentials::default()).unwrap();
    assert!(stranger.get("/v1/status", Duration::from_secs(5)).await.is_err(), "no such authority");
    let one = Server::new(&address[0], &credentials).unwrap();
    let mut refused = 0;
    for _ in 0..30 {
        let answer = one.get("/v1/status", Duration::from_secs(5)).await.unwrap();
        if answer.status == 429 {
            assert!(answer.header("retry-after").is_some());
            assert_eq!(answer.problem().unwrap().code, "rate_limited");
            refused += 1;
        }
    }
    assert!(refused > 0, "30 requests at once are more than 5 in a second");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_nodes_hear_for_which_client_a_gateway_asks() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, _gateway) = gateway(&world, &[]).await;
    let told = submit(&client, 1).await;
    client.get(&format!("/v1/payloads/{}", told.id)).await.unwrap().success().unwrap();
    let asked = ["GET 127.0.0.1", "POST 127.0.0.1"].map(str::to_owned);
    assert_eq!(world.clients(), BTreeSet::from(asked));
}

/// A request with 200 payloads. Some clients encode the colon of its path.
fn batch(colon: &str, wait_ms: u32) -> Request<Bytes> {
    let payloads = [r#"{"data":"aGVsbG8="}"#; 200].join(",");
    Request::post(format!("/v1/payloads{colon}batch?wait={wait_ms}"))
        .header("content-type", "application/json")
        .body(format!("{{\"payloads\":[{payloads}]}}").into())
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_counts_as_its_payloads() {
    let world = World::new([Manner::Honest; 4]).await;
    let (_, gateway) = gateway(&world, &["--requests-per-second", "2"]).await;
    let server = server(gateway.clients);
    let limit = Duration::from_secs(20);
    assert_eq!(server.call(batch("%3A", 0), limit).await.unwrap().status, 200);
    let next = server.get("/v1/status", limit).await.unwrap();
    assert_eq!(next.problem().unwrap().code, "rate_limited");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rate_limit_spares_static_files_and_the_events_of_refused_requests() {
    let world = World::new([Manner::Honest; 4]).await;
    let (_, gateway) = gateway(&world, &["--requests-per-second", "3"]).await;
    let (server, limit) = (server(gateway.clients), Duration::from_secs(20));
    for path in ["/", "/page/page.js"].repeat(10) {
        assert_eq!(server.get(path, limit).await.unwrap().status, 200, "{path}");
    }
    // The validity is checked after the events have been counted.
    let expired = Request::post("/v1/intake/audit")
        .header("idempotency-key", "old")
        .header("valid-until", "1000")
        .body("event\n".repeat(1_000).into());
    assert_eq!(server.call(expired.unwrap(), limit).await.unwrap().status, 410);
    assert_eq!(server.get("/v1/status", limit).await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_behind_one_address_may_all_connect_by_tls_at_once() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = "tests/certificates";
    let (certificate, key) = (format!("{folder}/localhost.pem"), format!("{folder}/localhost.key"));
    let arguments = ["--tls-certificate", &certificate, "--tls-key", &key];
    let (_, gateway) = gateway(&world, &arguments).await;
    let authority = std::fs::read(format!("{folder}/authority.pem")).unwrap();
    let credentials = Credentials { token: None, authorities: Some(authority) };
    let address = format!("https://localhost:{}", gateway.clients.port());
    let server = Server::new(&address, &credentials).unwrap();
    // More than the handshakes that one address may make at a time.
    let ask = (0..32).map(|_| server.get("/v1/status", Duration::from_secs(10)));
    for answer in futures::future::join_all(ask).await {
        assert_eq!(answer.unwrap().status, 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_hears_how_long_the_certificate_is_valid() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = "tests/certificates";
    let (certificate, key) = (format!("{folder}/localhost.pem"), format!("{folder}/localhost.key"));
    let arguments = ["--tls-certificate", &certificate, "--tls-key", &key];
    let (_, gateway) = gateway(&world, &arguments).await;
    // The years 2020 and 2120.
    for (end, seconds) in [("not_before", 1_577_836_800_u64), ("not_after", 4_733_510_400)] {
        let series = format!("cretoai_api_certificate_{end}_timestamp_seconds {seconds}\n");
        until_true(&series, async || metrics(&gateway).await.contains(&series)).await;
    }
}

/// The answer to a client whose gateway is stopped half a second after it got the payload.
async fn told_by_a_gateway_that_stops(manners: [Manner; 4]) -> PayloadStatus {
    let world = World::new(manners).await;
    let (_, mut gateway) = gateway(&world, &["--stop-grace-ms", "0"]).await;
    let server = server(gateway.clients);
    let request = submission(1, None).request(Duration::from_secs(60)).unwrap();
    let waiting = tokio::spawn(async move { server.call(request, Duration::from_secs(60)).await });
    until_true("the submission", async || !world.chosen().is_empty() || waiting.is_finished())
        .await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    gateway.stop();
    waiting.await.unwrap().unwrap().json().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_waits_is_answered_when_its_gateway_stops() {
    // One honest node and one liar never say the same, so nothing becomes final.
    let manners = [Manner::Honest, Manner::Dead, Manner::Lies, Manner::Dead];
    let told = told_by_a_gateway_that_stops(manners).await;
    assert!(!told.is_final() && told.idempotency_key.is_some(), "{told:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_that_just_came_is_sent_although_the_gateway_stops() {
    // The nodes take a second and a half.
    let told = told_by_a_gateway_that_stops([Manner::Slow; 4]).await;
    assert!(told.is_final(), "{told:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_stops_is_not_ready_and_serves_on_for_the_grace() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, mut gateway) = gateway(&world, &["--stop-grace-ms", "5000"]).await;
    follows(&gateway, 4).await;
    submit(&client, 1).await;
    let probes = server(gateway.metrics);
    let get = async |path: &str| probes.get(path, Duration::from_secs(5)).await.unwrap();
    assert_eq!(get("/ready").await.status, 200);
    let text = metrics(&gateway).await;
    for series in [
        "cretoai_api_connections{port=\"8080\"} ",
        "cretoai_api_ready 1",
        "cretoai_api_reload_failures_total{file=\"tokens\"} 0",
    ] {
        assert!(text.contains(series), "{text}");
    }
    gateway.stop();
    until_true("the end of readiness", async || get("/ready").await.status == 503).await;
    assert!(metrics(&gateway).await.contains("cretoai_api_ready 0"));
    let kept = server(gateway.clients).get("/v1/status", Duration::from_secs(5)).await.unwrap();
    assert_eq!((kept.status.as_u16(), kept.header("connection")), (200, Some("close")));
    assert!(submit(&client, 2).await.is_final());
    tokio::time::timeout(Duration::from_secs(60), gateway.ended()).await.unwrap();
}
