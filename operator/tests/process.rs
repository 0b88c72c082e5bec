//! Runs the operator binary with a log pipe that nobody reads, which must neither block it nor keep
//! it from exiting.

#![allow(clippy::unwrap_used)]

use cretoai_test_support::paths;
use rustix::{
    pipe::fcntl_getpipe_size,
    process::{Pid, Signal, kill_process},
};
use std::{
    io::{PipeReader, PipeWriter, Read, Write, pipe},
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    process::{Child, Command},
    thread,
    time::Duration,
};

/// A kubeconfig whose API server is unreachable. The operator logs a warning every two seconds.
const KUBECONFIG: &str = "
clusters: [{ name: away, cluster: { server: 'http://127.0.0.1:1' } }]
contexts: [{ name: away, context: { cluster: away } }]
current-context: away
";

/// A child process that is killed when its test ends, even by a panic.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        if self.0.kill().is_ok() {
            self.0.wait().unwrap();
        }
    }
}

/// Returns a pipe whose read end is `closed`, or else one that is full and is never read.
fn unread_pipe(closed: bool) -> (Option<PipeReader>, PipeWriter) {
    let (reader, mut log) = pipe().unwrap();
    if closed {
        return (None, log);
    }
    log.write_all(&vec![b'.'; fcntl_getpipe_size(&log).unwrap()]).unwrap();
    (Some(reader), log)
}

fn start(directory: &Path, listen: SocketAddr, log: PipeWriter) -> Process {
    let kubeconfig = directory.join("kubeconfig");
    std::fs::write(&kubeconfig, KUBECONFIG).unwrap();
    let started = Command::new(paths::program("cretoai-operator"))
        .args(["--node-image=none", &format!("--listen={listen}")])
        .env("KUBECONFIG", kubeconfig)
        .env("RUST_LOG", "info")
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn();
    Process(started.unwrap())
}

/// Returns a loopback address that no other test process uses.
fn address() -> SocketAddr {
    let pid = std::process::id();
    format!("127.{}.{}.250:8080", 64 + pid % 64, pid / 64 % 256).parse().unwrap()
}

/// Returns the number of log lines that the operator has dropped, once it serves its metrics.
fn dropped(listen: SocketAddr) -> Option<u64> {
    let mut connection = TcpStream::connect(listen).ok()?;
    connection.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
    let mut metrics = String::new();
    connection.read_to_string(&mut metrics).ok()?;

    let name = "creto_operator_log_lines_dropped_total ";
    metrics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok())
}

#[test]
fn a_log_that_nobody_takes_neither_stops_nor_ends_the_operator() {
    let directory = tempfile::tempdir().unwrap();
    let listen = address();
    for closed in [true, false] {
        let (reader, log) = unread_pipe(closed);
        let mut operator = start(directory.path(), listen, log);

        // A line that waits for an existing reader is not dropped yet.
        while dropped(listen).is_none_or(|lines| closed && lines == 0) {
            assert_eq!(operator.0.try_wait().unwrap(), None, "closed: {closed}");
            thread::sleep(Duration::from_millis(20));
        }

        kill_process(Pid::from_child(&operator.0), Signal::TERM).unwrap();
        assert_eq!(operator.0.wait().unwrap().code(), Some(0), "closed: {closed}");
        drop(reader);
    }
}

/// A failed operator has to exit, because its replacement starts only then.
#[test]
fn an_operator_that_fails_ends_although_nobody_takes_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let (_reader, log) = unread_pipe(false);

    let mut operator = start(directory.path(), occupied.local_addr().unwrap(), log);
    assert_eq!(operator.0.wait().unwrap().code(), Some(1));
}
