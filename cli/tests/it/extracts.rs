//! `extract` against a server that replays the shared vectors, and `verify` of extracts.

use cretoai_test_support::paths;
use serde_json::Value;
use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    process::{Command, Output},
    thread,
};

fn vector(name: &str) -> String {
    paths::from_package(&format!("../clients/vectors/extracts/{name}"))
}

fn read_json(name: &str) -> Value {
    serde_json::from_slice(&fs::read(vector(name)).unwrap()).unwrap()
}

/// Serves an extract in two pages, with the genesis and the epochs of its chain.
fn serve(extract: &str, genesis: &str) -> String {
    let read = |name: &str| fs::read(vector(name)).unwrap();
    let (file, genesis, epochs) = (read(extract), read(genesis), read("chain.epochs"));
    let has_epochs = genesis == read("chain.genesis");
    let older = ["chain.genesis", "between.genesis", "restored.genesis"].map(|name| {
        let id = cretoai_verify::decode_genesis(&read(name)).unwrap().genesis.chain_id();
        (format!("/v1/genesis?chain={id}"), read(name))
    });
    let older = std::collections::BTreeMap::from(older);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            // A client abandons its second attempt when the response to the first one arrives.
            let Some(line) = head.first() else { continue };
            let (first, second) = file.split_at(file.len() - 10);
            let (cursor, body) = match line.split(' ').nth(1).unwrap() {
                "/v1/genesis" => ("", &genesis[..]),
                target if older.contains_key(target) => ("", &older[target][..]),
                "/v1/epochs?from=0" if has_epochs => ("", &epochs[..]),
                target if target.contains("/epochs?") => ("", &[0; 4][..]),
                target if target.ends_with("/end") => {
                    drop(stream.write_all(b"HTTP/1.1 410 Gone\r\nconnection: close\r\n\r\n"));
                    continue;
                }
                target if target.ends_with("cursor=1.0.7") => ("", second),
                _ => ("x-creto-cursor: 1.0.7\r\n", first),
            };
            let head = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\n{cursor}content-length: {}\r\n\
                 content-type: application/octet-stream\r\n\r\n",
                body.len()
            );
            drop(stream.write_all(&[head.as_bytes(), body].concat()));
        }
    });
    address
}

fn run(directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(paths::program("cretoai"));
    let home = tempfile::tempdir().unwrap();
    command.current_dir(directory).arg("--home").arg(home.path()).args(arguments).output().unwrap()
}

/// The file that `extract` wrote, or its error. Only its dates, and the genesis of a restored
/// chain, are left beside it.
fn extract(server: &str, period: &[&str]) -> Result<Vec<u8>, String> {
    let directory = tempfile::tempdir().unwrap();
    let arguments = [&["--server", server, "extract", "--topic", "audit"], period].concat();
    let output = run(directory.path(), &arguments);
    let files = fs::read_dir(&directory).unwrap().count();
    let has_genesis = directory.path().join("audit.extract.genesis").exists();
    let beside = usize::from(!period.contains(&"--short")) + usize::from(has_genesis);
    assert_eq!(files, if output.status.success() { 1 + beside } else { 0 }, "{output:?}");
    fs::read(directory.path().join("audit.extract"))
        .map_err(|_| String::from_utf8(output.stderr).unwrap())
}

const SINCE: &str = "2026-09-21T14:13:24.234Z";
const THIRD: [&str; 4] = ["--since", SINCE, "--until", "2026-09-21T14:13:25.234Z"];
const PERIOD: [&str; 4] = ["--since", SINCE, "--until", "2026-09-21T14:13:27.234Z"];

#[test]
fn extract_is_the_concatenation_of_its_pages() {
    let short = [&PERIOD[..], &["--short"]].concat();
    for (name, genesis, period) in [
        ("epochs.extract", "chain.genesis", &PERIOD[..]),
        ("short.extract", "chain.genesis", &short),
        ("open.extract", "chain.genesis", &[]),
        ("restores.extract", "restored.genesis", &[]),
        // It ends before the first of two restores.
        ("valid.extract", "restored.genesis", &THIRD),
    ] {
        let expected = fs::read(vector(name)).unwrap();
        assert!(extract(&serve(name, genesis), period).unwrap() == expected, "{name}");
    }
}

#[test]
fn extract_fails_if_the_server_hides_something_or_changes_the_period() {
    for (name, period, cause) in [
        ("entry-removed.extract", &THIRD[..], "was changed"),
        ("valid.extract", &PERIOD, "another topic or period"),
        ("valid.extract", &THIRD[2..], "another topic or period"),
        ("unused.extract", &THIRD, "another topic or period"),
        ("restores.extract", &[], "another chain"),
        ("open.extract", &["--until", "2026-09-22"], "is not closed"),
        ("open.extract", &["--until", "9000-01-01"], "repeat after that time"),
    ] {
        let error = extract(&serve(name, "chain.genesis"), period).unwrap_err();
        assert!(error.contains(cause), "{name}: {error}");
    }
}

#[cfg(unix)]
#[test]
fn extract_of_a_restored_chain_is_private_and_is_checked_with_the_first_genesis() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    let server = serve("restores.extract", "restored.genesis");
    assert!(run(directory.path(), &["-s", &server, "extract", "--topic=audit"]).status.success());
    let genesis = vector("chain.genesis");
    let verify = ["verify", "audit.extract", "--genesis", &genesis, "--entries=rows"];
    let report = String::from_utf8(run(directory.path(), &verify).stdout).unwrap();
    assert!(report.contains("lost tail: "), "{report}");

    for file in fs::read_dir(&directory).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn entries_equal_the_shared_rows() {
    let (file, genesis) = (vector("envelopes.extract"), vector("chain.genesis"));
    let output = run(Path::new("."), &["verify", &file, "--genesis", &genesis, "--entries", "-"]);
    let rows = |bytes: &[u8]| {
        let rows = serde_json::Deserializer::from_slice(bytes).into_iter::<Value>();
        rows.map(Result::unwrap).collect::<Vec<_>>()
    };
    assert_eq!(rows(&output.stdout), rows(&fs::read(vector("entries.jsonl")).unwrap()));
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
    assert_eq!(verify("epochs.extract", "out.csv").status.code(), Some(3), "it has no anchors");
    let csv = fs::read_to_string(directory.path().join("out.csv")).unwrap();
    assert!(csv.lines().count() == count + 1 && csv.contains("\"'=1+1\""), "{csv}");
}

#[test]
fn downloaded_extract_has_the_version_that_its_rows_need() {
    let period = ["--since=2026-03-01T00:10Z", "--until=2026-03-01T01:00Z"];
    for (name, version) in [("erased", 2), ("erased-after-the-header", 2), ("erased-and-shown", 1)]
    {
        let name = format!("../audits/{name}.extract");
        let mut expected = fs::read(vector(&name)).unwrap();
        expected["creto extract".len()] = version;
        let server = serve(&name, "../audits/erased.genesis");
        assert!(extract(&server, &period).unwrap() == expected, "{name}");
    }
}
