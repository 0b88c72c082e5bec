//! `extract` against a server that replays a shared vector's chain, and `verify` of extracts.

#![allow(clippy::unwrap_used, missing_docs)]

use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    process::{Command, Output},
    thread,
};

fn vector(name: &str) -> String {
    format!("{}/../clients/vectors/extracts/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn read_json(name: &str) -> Value {
    serde_json::from_slice(&fs::read(vector(name)).unwrap()).unwrap()
}

/// Serves `server.json` after `edit`. A string names a file, and a body with a `code` is a 404.
fn serve(edit: impl FnOnce(&mut Value)) -> String {
    let mut routes = read_json("server.json");
    // Like a gateway that has just started, the status has no time.
    let status = cretoai_client::api::NodeStatus {
        sequence: routes["/v1/status"]["sequence"].as_u64().unwrap(),
        ..Default::default()
    };
    routes["/v1/status"] = json!(status);
    edit(&mut routes);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else {
                continue;
            };
            let (status, kind, body) = match respond(&routes, target) {
                Value::String(name) => (200, "octet-stream", fs::read(vector(&name)).unwrap()),
                body if body["code"].is_string() => (404, "problem+json", body.to_string().into()),
                body => (200, "json", body.to_string().into()),
            };
            let head = format!(
                "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-type: application/{kind}\r\n\
                 content-length: {}\r\n\r\n",
                body.len()
            );
            // A client that fails drops its other requests.
            drop(stream.write_all(&[head.as_bytes(), &body].concat()));
        }
    });
    address
}

fn problem(code: &str) -> Value {
    json!({"type": "", "title": "", "status": 404, "detail": code, "code": code})
}

/// Lists have at most two records, so that every extract takes several pages.
fn respond(routes: &Value, target: &str) -> Value {
    let Some(query) = target.strip_prefix("/v1/records?") else {
        return routes.get(target).cloned().unwrap_or_else(|| problem("not_found"));
    };
    let number = |name: &str| {
        let value = query.split('&').find_map(|pair| pair.strip_prefix(name));
        value.map_or(1, |value| value.parse::<u64>().unwrap())
    };
    let records: Vec<&Value> = (number("from=")..)
        .map_while(|sequence| routes.get(format!("/v1/records/{sequence}")))
        .filter(|record| record["timeMs"].as_u64() >= Some(number("time=")))
        .take(number("limit=").min(2) as usize)
        .collect();
    let last = records.last().copied().unwrap_or(&routes["/v1/status"]);
    json!({"records": records, "next": last["sequence"].as_u64().unwrap() + 1})
}

fn run(directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cretoai"));
    let home = tempfile::tempdir().unwrap();
    command.current_dir(directory).arg("--home").arg(home.path()).args(arguments).output().unwrap()
}

/// The file that `extract` wrote, or its error. Nothing else may be left behind.
fn extract(server: &str, period: &[&str]) -> Result<Vec<u8>, String> {
    let directory = tempfile::tempdir().unwrap();
    let arguments = [&["--server", server, "extract", "--topic", "audit"], period].concat();
    let output = run(directory.path(), &arguments);
    let files = fs::read_dir(&directory).unwrap().count();
    assert_eq!(files, usize::from(output.status.success()));
    fs::read(directory.path().join("audit.extract"))
        .map_err(|_| String::from_utf8(output.stderr).unwrap())
}

const SINCE: &str = "2026-09-21T14:13:24.234Z";
const PERIOD: [&str; 4] = ["--since", SINCE, "--until", "2026-09-21T14:13:27.234Z"];

#[test]
fn extract_across_epochs_equals_the_shared_vector() {
    let expected = fs::read(vector("epochs.extract")).unwrap();
    assert!(extract(&serve(|_| ()), &PERIOD).unwrap() == expected);
}

#[test]
fn extract_of_a_period_that_the_chain_has_not_passed_is_open_ended() {
    let (server, expected) = (serve(|_| ()), fs::read(vector("open.extract")).unwrap());
    assert!(extract(&server, &[]).unwrap() == expected);
    assert!(extract(&server, &["--until", "2030-01-01"]).unwrap() == expected);
    let error = extract(&server, &["--since", "2030-01-01"]).unwrap_err();
    assert!(error.contains("no payload in or after"), "{error}");
}

#[test]
fn extract_fails_if_the_server_hides_or_lacks_something() {
    let narrowed = serve(|routes| {
        routes["/v1/records/4"]["payloads"].as_array_mut().unwrap().remove(1);
    });
    assert!(extract(&narrowed, &PERIOD).unwrap_err().contains("all topics"));
    let pruned = serve(|routes| routes["/v1/vertices/0/3"] = problem("pruned"));
    assert!(extract(&pruned, &PERIOD).unwrap_err().contains("later --since"));
    let restored = serve(|routes| routes["/v1/genesis"] = json!("restored.genesis"));
    assert!(extract(&restored, &["--since", "2020-01-01"]).unwrap_err().contains("restore"));
}

#[test]
fn verify_writes_entries_only_for_a_valid_extract() {
    let (directory, genesis) = (tempfile::tempdir().unwrap(), vector("chain.genesis"));
    let verify = |name: &str, entries: &str| {
        let file = vector(name);
        run(directory.path(), &["verify", &file, "--genesis", &genesis, "--entries", entries])
    };
    for entries in ["out.csv", "-"] {
        let output = verify("cut.extract", entries);
        assert!(!output.status.success() && output.stdout.is_empty());
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    }
    let count = read_json("index.json")["across epochs"]["payloads"].as_array().unwrap().len();
    let lines = String::from_utf8(verify("epochs.extract", "-").stdout).unwrap();
    let first: Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    assert_eq!((lines.lines().count(), first["time"].as_str()), (count, Some(SINCE)));
    assert!(verify("epochs.extract", "out.csv").status.success());
    let csv = fs::read_to_string(directory.path().join("out.csv")).unwrap();
    assert!(csv.lines().count() == count + 1 && csv.contains("\"'=1+1\""), "{csv}");
}
