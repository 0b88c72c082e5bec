//! `cretoai tail --entries` against a server whose ledger is restored meanwhile.

use crate::exports::{read_request, serve};
use cretoai_test_support::paths;
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::Write,
    process::Command,
};

fn page(entries: &[Value]) -> Value {
    json!({ "entries": entries, "complete": true, "from": 1, "to": 9 })
}

fn entry(id: &str, sequence: u64) -> Value {
    json!({ "id": id, "sequence": sequence, "index": 0, "timeMs": 0, "topic": "t" })
}

fn problem(status: u16, code: &str) -> Value {
    json!({
        "type": "about:blank", "title": "", "status": status, "code": code, "detail": "",
        "resume": { "chain": "new", "from": 6 },
    })
}

/// Returns the status, the chain and the body of a response. The restore discards the entry `large`
/// after it was listed, and before its parts are fetched.
fn respond(request: &str) -> (u16, &'static str, Value) {
    if request.contains("/v1/entries/large") {
        (404, "new", problem(404, "unknown_payload"))
    } else if request.contains("chain=old") {
        (409, "new", problem(409, "chain_restored"))
    } else if request.contains("chain=new") {
        (200, "new", page(&[entry("after", 6)]))
    } else {
        let mut large = entry("large", 9);
        large["parts"] = json!(2);
        (200, "old", page(&[entry("before", 8), large]))
    }
}

#[test]
fn restore_is_reported_between_the_entries_of_the_two_chains() {
    let server = serve(|mut stream| {
        let (status, chain, body) = respond(&read_request(&stream)?);
        let head = format!("HTTP/1.1 {status} -\r\nx-creto-chain: {chain}\r\nconnection: close");
        write!(stream, "{head}\r\n\r\n{body}")
    });
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("output");
    let output = File::create(&path).unwrap();

    let status = Command::new(paths::program("cretoai"))
        .args([&server, "tail", "--entries", "--from=1", "--count=2", "-ojson", "--home"])
        .arg(home.path())
        .stdout(output.try_clone().unwrap())
        .stderr(output)
        .status();

    let text = fs::read_to_string(path).unwrap();
    assert!(status.unwrap().success(), "{text}");
    let [before, message, after] = Vec::from_iter(text.lines())[..] else { panic!("{text}") };
    assert!(before.contains("before") && after.contains("after"), "{text}");
    assert!(message.contains("resuming at record 6"), "{text}");
}
