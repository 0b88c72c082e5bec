//! The gateway as a separate process, with what the system gives it: a log and open files.

use crate::{
    submit,
    world::{Manner, World},
};
use cretoai_client::{Client, Credentials, Server};
use cretoai_test_support::paths;
use std::{
    io::{PipeReader, PipeWriter, Write, pipe},
    process::{Child, Command},
    thread,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
};

/// A process that ends with its test, whatever becomes of that.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// A pipe that stays full, because its reader reads nothing.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, writer) = pipe().unwrap();
    let mut filling = writer.try_clone().unwrap();
    // This thread ends when the reader goes.
    thread::spawn(move || while filling.write_all(&[b'.'; 4096]).is_ok() {});
    (reader, writer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_log_that_nobody_takes_nor_a_low_limit_of_files_hinders_a_gateway() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = tempfile::tempdir().unwrap();
    // No other test process uses this address.
    let pid = std::process::id();
    let host = format!("127.{}.{}.250", 64 + pid % 64, pid / 64 % 256);
    for closed in [true, false] {
        let (reader, log) = if closed { pipe().unwrap() } else { full_pipe() };
        let kept = (!closed).then_some(reader);
        let started = Command::new("sh")
            .args(["-c", "ulimit -Sn 100; exec \"$@\"", "sh", &paths::program("cretoai-api")])
            .args([format!("--listen={host}:8080"), format!("--metrics-listen={host}:9090")])
            .args(world.arguments(folder.path()))
            .env("RUST_LOG", "trace")
            .stderr(log)
            .spawn();
        let mut process = Process(started.unwrap());
        let probes = Server::new(&format!("http://{host}:9090"), &Credentials::default()).unwrap();
        let get = async |path: &str| probes.get(path, Duration::from_secs(5)).await;
        cretoai_test_support::poll::until_true("readiness", async || {
            assert_eq!(process.0.try_wait().unwrap(), None, "closed: {closed}");
            get("/ready").await.is_ok_and(|response| response.status == 200)
        })
        .await;
        let client = Client::new(&[format!("http://{host}:8080")], &Credentials::default());
        let client = client.unwrap();
        for number in 0..20 {
            assert!(submit(&client, number).await.is_final());
        }
        let metrics = get("/metrics").await.unwrap().body;
        let metrics = String::from_utf8_lossy(&metrics);
        let lost = metrics.lines().find(|l| l.starts_with("cretoai_api_log_lines_dropped_total "));
        assert!(!closed || lost.unwrap() != "cretoai_api_log_lines_dropped_total 0", "{lost:?}");
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", process.0.id())).unwrap();
        let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
        let [soft, hard] = [3, 4].map(|column| files.split_whitespace().nth(column).unwrap());
        assert_eq!(soft, hard, "{files}");
        drop(kept);
    }
}

#[test]
fn a_gateway_that_cannot_start_ends_although_nobody_takes_the_reason() {
    let (_reader, log) = full_pipe();
    let mut command = Command::new(paths::program("cretoai-api"));
    let ended = command.arg("--genesis=nowhere").stderr(log).status().unwrap();
    assert_eq!(ended.code(), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_an_issuer_are_fetched_through_https_proxy() {
    let world = World::new([Manner::Honest; 4]).await;
    let directory = tempfile::tempdir().unwrap();
    let tokens = directory.path().join("tokens.toml");
    let entry = "[[oidc]]\nissuer = 'https://login.invalid'\naudience = 'a'\nroles = ['read']\n";
    std::fs::write(&tokens, entry).unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let started = Command::new(paths::program("cretoai-api"))
        .args(["--listen=127.0.0.1:0", "--metrics-listen=127.0.0.1:0"])
        .args(world.arguments(directory.path()))
        .env_clear()
        .env("CRETO_TOKENS", &tokens)
        .env("HTTPS_PROXY", format!("http://{}", proxy.local_addr().unwrap()))
        .spawn();
    let _process = Process(started.unwrap());
    let mut request = String::new();
    BufReader::new(proxy.accept().await.unwrap().0).read_line(&mut request).await.unwrap();
    assert_eq!(request, "CONNECT login.invalid:443 HTTP/1.1\r\n");
}
