//! The node as a separate process: how it ends, and how a blocked log affects it.

use crate::{
    cluster::{Addresses, CLUSTER, addresses, birth, http, node_toml, try_http, until},
    http::{now_ms, post, raw, retry},
};
use cretoai_archive::Frame;
use cretoai_control::{
    api::{config_hash, encode_base64},
    archive::ArchiveClient,
    client::ControlClient,
    keys::SecretKey,
};
use cretoai_store_harness::archived;
use cretoai_test_support::paths;
use cretoai_types::encode;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use std::{
    io::{PipeReader, PipeWriter, Write},
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

pub struct Process {
    child: Child,
    own: Addresses,
}

/// Starts the only member of a cluster.
pub fn start(volume: &Path, own: Addresses, admin: &SecretKey, grace_ms: u64) -> Process {
    start_logging_to(volume, own, admin, grace_ms, Stdio::inherit())
}

fn start_logging_to(
    volume: &Path,
    own: Addresses,
    admin: &SecretKey,
    grace_ms: u64,
    log: Stdio,
) -> Process {
    start_by("exec \"$@\"", volume, own, admin, grace_ms, log)
}

/// Starts the node from a shell, whose limits it inherits.
fn start_by(
    script: &str,
    volume: &Path,
    own: Addresses,
    admin: &SecretKey,
    grace_ms: u64,
    log: Stdio,
) -> Process {
    let config = volume.join("node.toml");
    std::fs::write(&config, node_toml(0, own, volume, &[own])).unwrap();
    start_with(&config, script, own, admin, grace_ms, log)
}

/// Starts one of several members, with a line of its own in `[storage]`.
pub fn start_member(
    n: usize,
    volume: &Path,
    all: &[Addresses],
    admin: &SecretKey,
    storage: &str,
) -> Process {
    let edit = |toml: String| toml.replace("[storage]\n", &format!("[storage]\n{storage}\n"));
    start_member_with(n, volume, all, admin, edit)
}

/// The same with any change of its node.toml.
pub fn start_member_with(
    n: usize,
    volume: &Path,
    all: &[Addresses],
    admin: &SecretKey,
    edit: impl FnOnce(String) -> String,
) -> Process {
    let config = volume.join(format!("node-{n}.toml"));
    std::fs::write(&config, edit(node_toml(n, all[n], volume, all))).unwrap();
    start_with(&config, "exec \"$@\"", all[n], admin, 0, Stdio::inherit())
}

fn start_with(
    config: &Path,
    script: &str,
    own: Addresses,
    admin: &SecretKey,
    grace_ms: u64,
    log: Stdio,
) -> Process {
    let child = Command::new("sh")
        .args(["-c", script, "sh", &paths::program("cretoai-node")])
        .args(["run", "--config", config.to_str().unwrap()])
        .args(["--api-listen", &own.clients.to_string()])
        .args(["--stop-grace-ms", &grace_ms.to_string()])
        .env("CRETO_CONTROL_KEY", admin.public_key().fingerprint().to_string())
        .env("CRETO_CLUSTER_UID", CLUSTER)
        .env("RUST_LOG", "info")
        .env_remove("POD_NAME")
        .stderr(log)
        .spawn()
        .unwrap();
    Process { child, own }
}

impl Process {
    pub async fn ready(&self) {
        until("readiness", async || {
            let answer = tokio::net::TcpStream::connect(self.own.metrics).await.is_ok();
            let ready = answer && http(self.own.metrics, "GET /ready", b"").await.0 == 200;
            ready.then_some(())
        })
        .await;
    }

    /// Its memory, without the pages of files, in KiB.
    pub fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim_end_matches("kB").trim().parse().unwrap()
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, signal).unwrap();
    }

    pub async fn ended(&mut self) -> ExitStatus {
        until("the end of the process", async || self.child.try_wait().unwrap()).await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        if self.child.kill().is_ok() {
            self.child.wait().unwrap();
        }
    }
}

pub fn admin() -> SecretKey {
    SecretKey::from_seed(&[42; 32]).unwrap()
}

/// The number of stops, if it is not this one. `scripts/long/kills` asks for a thousand.
const STOPS: &str = "CRETO_TEST_STOPS";
const FEW: u64 = 50;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stops_end_without_a_signal() {
    let stops = std::env::var(STOPS).map_or(FEW, |text| text.parse().unwrap());
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let client = ControlClient::new(&admin()).unwrap();
    for round in 0..stops {
        let mut process = start(volume.path(), own, &admin(), 0);
        if round == 0 {
            birth(&client, &[own], &admin()).await;
        }
        process.ready().await;
        let (status, _) = http(own.clients, "POST /v1/payloads?wait=10000", b"a payload").await;
        assert_eq!(status, 200);
        tokio::time::sleep(Duration::from_millis(round % 10)).await;
        process.signal(rustix::process::Signal::TERM);
        let status = process.ended().await;
        assert_eq!(status.code(), Some(0), "stop {round} ended with {status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_includes_every_payload_that_the_node_called_final() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let process = start(volume.path(), own, &admin(), 0);
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    let sequence = async |head: &str, body: &[u8]| {
        let response = http(own.clients, head, body).await.1;
        let response: serde_json::Value = serde_json::from_slice(&response).unwrap();
        response["sequence"].as_u64().unwrap()
    };
    for _ in 0..100 {
        let decided = sequence("POST /v1/payloads?wait=20000", b"x").await;
        assert!(sequence("GET /v1/status", b"").await >= decided);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_genesis_does_not_deny_it_when_it_stops_early() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let mut process = start(volume.path(), own, &admin(), 0);
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.signal(rustix::process::Signal::TERM);
    process.ended().await;
    let log = volume.path().join("log");
    let to_log = Stdio::from(std::fs::File::create(&log).unwrap());
    let mut process = start_logging_to(volume.path(), own, &admin(), 0, to_log);
    let told = || std::fs::read_to_string(&log).unwrap();
    // The database is opened after this line.
    until("its first line", async || told().contains("starting").then_some(())).await;
    process.signal(rustix::process::Signal::TERM);
    process.ended().await;
    assert!(!told().contains("before there was a genesis"), "{}", told());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_is_not_ready_and_serves_on_for_the_grace() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let mut process = start(volume.path(), own, &admin(), 4_000);
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    process.signal(rustix::process::Signal::TERM);
    let told = until("that it is not ready", async || {
        let (status, body) = http(own.metrics, "GET /ready", b"").await;
        (status == 503).then(|| String::from_utf8(body).unwrap())
    })
    .await;
    assert!(told.contains("stopping"), "{told}");
    let kept = raw(own.clients, b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n", false).await;
    assert_eq!(kept.status, 200, "{}", kept.head);
    assert_eq!(kept.header("connection").as_deref(), Some("close"), "{}", kept.head);
    let (status, body) = http(own.clients, "POST /v1/payloads?wait=10000", b"a late one").await;
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    assert_eq!(process.ended().await.code(), Some(0));
}

/// Clients could otherwise fill the rest of the disk with decisions about nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_space_decides_nothing_for_late_retries() {
    // The largest reserve is more than this file system in memory has. A disk may have more.
    let volume = tempfile::tempdir_in("/dev/shm").unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let _process = start_member(0, volume.path(), &[own], &admin(), "reserve_mb = 1048576");
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    until("the refusal of payloads", async || {
        let (status, _) = try_http(own.clients, "POST /v1/payloads", b"x").await?;
        (status == 507).then_some(())
    })
    .await;
    assert_eq!(retry(own.clients, now_ms(), b"x").await.error().1, "undecided");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_keeps_the_payloads_that_it_accepted() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let mut process = start(volume.path(), own, &admin(), 4_000);
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    // They need several vertices.
    let payloads: Vec<_> =
        (0..200_u8).map(|n| serde_json::json!({ "data": encode_base64(&[n; 10_000]) })).collect();
    let batch = serde_json::json!({ "payloads": payloads }).to_string();
    let path = "/v1/payloads:batch?wait=0";
    let json = "Content-Type: application/json\r\n";
    let accepted = post(own.clients, path, json, batch.as_bytes()).await.json();
    process.signal(rustix::process::Signal::TERM);
    assert_eq!(process.ended().await.code(), Some(0));

    let process = start(volume.path(), own, &admin(), 0);
    process.ready().await;
    let answers = accepted["answers"].as_array().unwrap();
    assert_eq!(answers.len(), 200);
    for answer in answers {
        let id = answer["payload"]["id"].as_str().unwrap();
        until("the outcome of an accepted payload", async || {
            let (status, _) = http(own.clients, &format!("GET /v1/payloads/{id}"), b"").await;
            (status == 200).then_some(())
        })
        .await;
    }
}

/// A pipe that has no room, and whose reader is there and reads nothing.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    let flags = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, flags | OFlags::NONBLOCK).unwrap();
    while writer.write(b".").is_ok() {}
    fcntl_setfl(&writer, flags).unwrap();
    (reader, writer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_nobody_takes_neither_stops_nor_ends_the_node() {
    for closed in [true, false] {
        let volume = tempfile::tempdir().unwrap();
        let [own] = addresses(1)[..] else { unreachable!() };
        let (reader, writer) = if closed { std::io::pipe().unwrap() } else { full_pipe() };
        let kept = (!closed).then_some(reader);
        let mut process = start_logging_to(volume.path(), own, &admin(), 0, writer.into());
        birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
        process.ready().await;
        for _ in 0..20 {
            let (status, _) = http(own.clients, "POST /v1/payloads?wait=10000", b"on").await;
            assert_eq!(status, 200);
        }
        let text = String::from_utf8(http(own.metrics, "GET /metrics", b"").await.1).unwrap();
        let lost = text.lines().find(|l| l.starts_with("cretoai_log_lines_dropped_total "));
        // A line that waits for an existing reader is not lost yet.
        assert_eq!(lost.unwrap() != "cretoai_log_lines_dropped_total 0", closed, "{lost:?}");
        process.signal(rustix::process::Signal::TERM);
        let status = process.ended().await;
        assert_eq!(status.code(), Some(0), "closed: {closed}; {status}");
        drop(kept);
    }
}

#[test]
fn a_node_that_cannot_start_ends_although_nobody_takes_the_reason() {
    let (_reader, writer) = full_pipe();
    let mut command = Command::new(paths::program("cretoai-node"));
    let ended = command.args(["run", "--config", "nowhere"]).stderr(writer).status().unwrap();
    assert_eq!(ended.code(), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_takes_up_its_file_and_says_which_one_it_runs() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let log = volume.path().join("log");
    let to_log = Stdio::from(std::fs::File::create(&log).unwrap());
    let node = start_by("unset RUST_LOG; exec \"$@\"", volume.path(), own, &admin(), 0, to_log);
    let client = ControlClient::new(&admin()).unwrap();
    let (_, keys) = birth(&client, &[own], &admin()).await;
    node.ready().await;
    let file = volume.path().join("node.toml");
    let first = std::fs::read_to_string(&file).unwrap();
    let runs = async |text: &str| {
        let told = client.status(own.control, &keys[0]).await.unwrap().config;
        (told == Some(config_hash(text).to_string())).then_some(())
    };
    runs(&first).await.unwrap();
    let taken =
        || std::fs::read_to_string(&log).unwrap().matches("reloaded the configuration").count();
    for (level, lines) in [("error", 0), ("info", 1)] {
        let next = first.replace("[node]\n", &format!("[node]\nlog_level = '{level}'\n"));
        std::fs::write(&file, &next).unwrap();
        until("the next configuration", async || runs(&next).await).await;
        until("the log of that level", async || (taken() == lines).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_never_take_the_files_that_the_database_needs() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let log = volume.path().join("log");
    let to_log = || Stdio::from(std::fs::File::create(&log).unwrap());
    let mut few =
        start_by("ulimit -n 1000; exec \"$@\"", volume.path(), own, &admin(), 0, to_log());
    assert!(!few.ended().await.success());
    let told = std::fs::read_to_string(&log).unwrap();
    assert!(
        told.contains("may open 1000 files") && told.contains("raise the hard limit"),
        "{told}"
    );
    // A low soft limit is raised.
    let script = "ulimit -Sn 1000; exec \"$@\"";
    let process = start_by(script, volume.path(), own, &admin(), 0, to_log());
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", process.child.id())).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    let [soft, hard] = [3, 4].map(|column| files.split_whitespace().nth(column).unwrap());
    assert_eq!(soft, hard, "{files}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_fails_ends_the_process_at_once_and_loses_nothing() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let log = volume.path().join("log");
    // No file may grow beyond 512 KiB, and the signal that says so is ignored.
    let script = "trap '' XFSZ; ulimit -f 1024; exec \"$@\"";
    let to_log = Stdio::from(std::fs::File::create(&log).unwrap());
    let mut process = start_by(script, volume.path(), own, &admin(), 0, to_log);
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    let mut kept = vec![];
    for n in 0_u8..200 {
        let data = vec![n; 20_000];
        match try_http(own.clients, "POST /v1/payloads?wait=10000", &data).await {
            Some((200, answer)) => {
                let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap();
                kept.push((answer["id"].as_str().unwrap().to_owned(), data));
            }
            _ => break,
        }
    }
    let status = process.ended().await;
    assert_eq!(status.signal(), Some(9), "{status}");
    let told = std::fs::read_to_string(&log).unwrap();
    assert!(told.contains("stopping for safety"), "{told}");
    assert!((3..200).contains(&kept.len()), "{} payloads", kept.len());

    let process = start(volume.path(), own, &admin(), 0);
    process.ready().await;
    for (id, data) in &kept {
        let (status, found) = http(own.clients, &format!("GET /v1/payloads/{id}"), b"").await;
        assert!(status == 200 && found == *data, "{id}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_goes_on_after_a_write_that_failed() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let archived = archived(150);
    let records: Vec<u8> = archived.frames.iter().flat_map(Frame::to_bytes).collect();
    assert!(records.len() > 600_000, "{} bytes", records.len());
    let client = ControlClient::new(&admin()).unwrap();
    let writer = SecretKey::from_seed(&[8; 32]).unwrap();
    let bring = async || {
        let attested = async || client.attest(own.control, &[1; 32], CLUSTER).await.ok();
        let node = until("attestation", attested).await.0.fingerprint();
        let to = |speaker| ArchiveClient::new(speaker, own.control, node);
        let fingerprint = writer.public_key().fingerprint();
        to(admin()).open_restore(fingerprint, archived.chain_id).await.unwrap();
        to(writer.clone()).put_lineage(encode(&archived.lineage).into()).await.unwrap();
        to(writer.clone()).put_records(records.clone().into()).await
    };
    // As in the test before, no file may grow beyond 512 KiB.
    let script = "trap '' XFSZ; ulimit -f 1024; exec \"$@\"";
    let mut process = start_by(script, volume.path(), own, &admin(), 0, Stdio::inherit());
    bring().await.unwrap_err();
    let status = process.ended().await;
    assert_eq!(status.signal(), Some(9), "{status}");

    let _process = start(volume.path(), own, &admin(), 0);
    assert!(bring().await.unwrap().checkpoint.is_some(), "all records are there");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_without_the_trusted_checkpoint_is_refused() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let log = volume.path().join("log");
    let to_log = || Stdio::from(std::fs::File::create(&log).unwrap());
    // The path of node.toml is the fourth argument.
    let untrusted = format!(
        "printf '[consensus]\\ntrusted_checkpoint = \"2:{}\"\\n' >>\"$4\"; exec \"$@\"",
        "0".repeat(64)
    );
    let refuses = |status: ExitStatus| {
        let told = std::fs::read_to_string(&log).unwrap();
        assert!(!status.success(), "{status}");
        assert!(told.contains("sequence 2") && told.contains("trusted_checkpoint"), "{told}");
    };
    let mut process = start_by(&untrusted, volume.path(), own, &admin(), 0, to_log());
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    let (status, _) = http(own.clients, "POST /v1/payloads?wait=10000", b"the first").await;
    assert_eq!(status, 200);
    let second = try_http(own.clients, "POST /v1/payloads?wait=10000", b"the second").await;
    assert!(second.is_none_or(|(status, _)| status != 200));
    refuses(process.ended().await);

    // It was not written, and without the setting the node decides it. Then it is in the store.
    let mut process = start(volume.path(), own, &admin(), 0);
    process.ready().await;
    let (status, _) = http(own.clients, "POST /v1/payloads?wait=10000", b"the second").await;
    assert_eq!(status, 200);
    process.signal(rustix::process::Signal::TERM);
    assert_eq!(process.ended().await.code(), Some(0));
    refuses(start_by(&untrusted, volume.path(), own, &admin(), 0, to_log()).ended().await);
}
