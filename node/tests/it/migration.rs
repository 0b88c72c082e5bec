//! A store of format 1 is exported, and the export is imported into a new chain.

use crate::{
    cluster::http,
    host,
    init::{Process, command, finalised, init, run},
};
use cretoai_node::cli::init::read_genesis;
use cretoai_types::{Hash, Outcome, Payload, Signature, TaggedHasher, encode, merkle_root};
use rocksdb::{DB, Options};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Output,
};

const FAMILIES: [&str; 8] = [
    "vertices",
    "edges",
    "metadata",
    "index_height",
    "index_timestamp",
    "finalized",
    "payloads",
    "consensus",
];
/// The payloads of each decision. Equal bytes under two keys are two payloads.
const DECISIONS: [&[(&str, Outcome)]; 3] = [
    &[("one", Outcome::Executed), ("two", Outcome::Executed)],
    &[],
    &[("late", Outcome::Expired), ("two", Outcome::Executed), ("three", Outcome::Executed)],
];
const EXECUTED: [&str; 4] = ["one", "two", "two", "three"];

/// A node's directory with a store of format 1.
struct OldNode {
    home: PathBuf,
    /// The sequence, index, time and ID of each payload.
    payloads: Vec<Value>,
}

impl OldNode {
    fn write(directory: &Path) -> Self {
        assert!(init(directory, &["--nodes", "1", "--host", &host(9, 0)]).status.success());
        let mut node = Self { home: directory.join("node-0"), payloads: Vec::new() };
        let db = node.open();
        let put = |family, key: &[u8], value: Vec<u8>| {
            db.put_cf(&db.cf_handle(family).unwrap(), key, value).unwrap();
        };
        let (genesis, signature) = ("a genesis", [0_u8; Signature::SIZE]);
        let chain_id = TaggedHasher::new("creto genesis v1").with(&genesis).finish();
        put("consensus", b"genesis", encode(&(genesis, signature)));
        put("consensus", b"owner", encode(&Hash::ZERO));
        let hasher = |tag| {
            let mut hasher = TaggedHasher::new(tag);
            hasher.with(&chain_id);
            hasher
        };
        let (epoch, mut prev) = (0_u64, chain_id);
        for (sequence, decided) in (1_u64..).zip(DECISIONS) {
            let time_ms = 1_700_000_000_000 + sequence;
            let (mut payloads, mut ids) = (Vec::new(), Vec::new());
            for (index, (data, _)) in (0_u8..).zip(decided) {
                let payload = ([index; 16], time_ms, data.as_bytes());
                let id = hasher("creto payload v1").with(&payload).finish();
                node.payloads.push(json!([sequence, index, time_ms, id.to_string()]));
                payloads.push(payload);
                ids.push(id);
            }
            let (none, zero) = (Vec::<u8>::new(), Hash::ZERO);
            let header =
                (epoch, 0_u32, sequence, zero, &none, time_ms, merkle_root(&ids), 0_u32, zero);
            let id = hasher("creto vertex v1").with(&(epoch, &header)).finish();
            put("vertices", &id.0, encode(&(header, signature, payloads, &none)));
            let proposal = (sequence, prev, time_ms, 0_u64, vec![(sequence, id)]);
            let digest = hasher("creto proposal v1").with(&(epoch, &proposal)).finish();
            let record = (prev, sequence, digest, vec![id]);
            prev = TaggedHasher::new("creto record v1").with(&record).finish();
            let outcomes: Vec<Outcome> = decided.iter().map(|(_, outcome)| *outcome).collect();
            let row = (epoch, proposal, vec![id], prev, vec![outcomes]);
            put("finalized", &sequence.to_be_bytes(), encode(&row));
        }
        node
    }

    fn open(&self) -> DB {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        DB::open_cf(&options, self.home.join("db"), FAMILIES).unwrap()
    }

    fn command(&self, arguments: &[&str]) -> Output {
        command().args(arguments).arg("--config").arg(self.home.join("node.toml")).output().unwrap()
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = fs::read_dir(self.home.join("db")).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }
}

fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8(output.stderr.clone()).unwrap()
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn format_1_is_read_whole_and_never_changed() {
    let volume = tempfile::tempdir().unwrap();
    let node = OldNode::write(volume.path());
    let before = node.files();

    for refused in [&["run"][..], &["db", "repair"]] {
        let error = stderr(&node.command(refused));
        assert!(error.contains("db export") && error.contains("db import"), "{error}");
    }
    assert!(stdout(&node.command(&["db", "stats"])).contains("sequence     3\n"));
    assert!(stdout(&node.command(&["db", "verify"])).starts_with("3 decisions with 5 payloads"));
    let mut exported = Vec::new();
    for line in json_lines(&stdout(&node.command(&["db", "export"]))) {
        for payload in line["payloads"].as_array().unwrap() {
            exported.push(json!([
                line["sequence"],
                payload["index"],
                line["timeMs"],
                payload["id"]
            ]));
        }
    }
    assert_eq!(exported, node.payloads);
    assert!(node.files() == before, "the store was changed");
}

#[test]
fn a_changed_payload_of_format_1_is_not_exported() {
    let volume = tempfile::tempdir().unwrap();
    let node = OldNode::write(volume.path());
    {
        let db = node.open();
        let vertices = db.cf_handle("vertices").unwrap();
        for row in db.iterator_cf(&vertices, rocksdb::IteratorMode::Start) {
            let (key, mut value) = row.unwrap();
            if let Some(at) = value.windows(5).position(|bytes| bytes == b"three") {
                value[at] = b'T';
                db.put_cf(&vertices, key, value).unwrap();
            }
        }
    }
    let file = volume.path().join("export.jsonl");
    let error = stderr(&node.command(&["db", "export", file.to_str().unwrap()]));
    assert!(error.contains("of record 3"), "{error}");
    assert!(!file.exists());
}

#[test]
fn a_damaged_wal_of_format_1_does_not_yield_a_short_export() {
    let volume = tempfile::tempdir().unwrap();
    let node = OldNode::write(volume.path());
    let is_wal = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    let (wal, mut bytes) = node.files().into_iter().find(|(path, _)| is_wal(path)).unwrap();
    let at = bytes.windows(5).position(|bytes| bytes == b"three").unwrap();
    bytes[at] ^= 1;
    fs::write(wal, bytes).unwrap();
    let error = stderr(&node.command(&["db", "export"]));
    assert!(error.contains("newest records may be lost"), "{error}");
}

/// A running chain of one node, and an export to load into it.
struct Target {
    server: SocketAddr,
    export: PathBuf,
    _node: Process,
}

impl Target {
    async fn start(directory: &Path, number: u8) -> Self {
        let export = directory.join("export.jsonl");
        let old = OldNode::write(&directory.join("old"));
        stdout(&old.command(&["db", "export", export.to_str().unwrap()]));
        let (chain, address) = (directory.join("new"), host(9, number));
        stdout(&init(&chain, &["--nodes", "1", "--host", &address]));
        let server = format!("{address}:8080").parse().unwrap();
        let target = Self { server, export, _node: run(&chain, 0) };
        finalised(target.server, b"ready").await;
        target
    }

    fn import(&self) -> Output {
        let server = format!("http://{}", self.server);
        command().args(["db", "import", "--server", &server]).arg(&self.export).output().unwrap()
    }

    fn journal(&self) -> PathBuf {
        self.export.with_added_extension("imported")
    }

    /// The IDs and data of the executed payloads in chain order, without that of `start`.
    async fn executed(&self) -> Vec<(Value, String)> {
        let get = async |path: String| http(self.server, &format!("GET {path}"), b"").await.1;
        let page: Value = serde_json::from_slice(&get("/v1/records?from=1".into()).await).unwrap();
        let mut found = Vec::new();
        for record in page["records"].as_array().unwrap() {
            for payload in record["payloads"].as_array().unwrap() {
                let data = get(format!("/v1/payloads/{}", payload["id"].as_str().unwrap())).await;
                if payload["outcome"] == "executed" && data != b"ready" {
                    found.push((payload["id"].clone(), String::from_utf8(data).unwrap()));
                }
            }
        }
        found
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_import_resumes_and_executes_each_payload_once_in_order() {
    let volume = tempfile::tempdir().unwrap();
    let target = Target::start(volume.path(), 1).await;
    let whole = fs::read_to_string(&target.export).unwrap();
    fs::write(&target.export, whole.lines().next().unwrap()).unwrap();
    stdout(&target.import());

    let append = |text: &str| {
        let journal = fs::read_to_string(target.journal()).unwrap();
        fs::write(target.journal(), journal + text).unwrap();
    };

    // A run ended in the middle of an entry.
    append(r#"{"old":{"id"#);
    let mut lines = json_lines(&whole);
    let last = lines[2]["payloads"].as_array_mut().unwrap().pop().unwrap();
    fs::write(&target.export, format!("{}\n{}\n{}", lines[0], lines[1], lines[2])).unwrap();
    stdout(&target.import());

    // A run ended after it had journaled a payload, which then expired without being sent.
    let unsent = Payload { key: [7; 16], valid_until_ms: 1, topic: None, data: b"three".into() };
    let genesis = read_genesis(&volume.path().join("new")).unwrap().unwrap().genesis;
    let entry = json!({
        "old": {"id": last["id"], "sequence": 3, "index": 2, "timeMs": lines[2]["timeMs"]},
        "id": unsent.id(genesis.chain_id()).to_string(),
        "idempotencyKey": hex::encode(unsent.key),
        "validUntil": 1,
    });
    append(&format!("{entry}\n"));
    // As an editor on Windows saves it.
    fs::write(&target.export, format!("\u{feff}{}", whole.replace('\n', "\r\n"))).unwrap();
    stdout(&target.import());

    let journal = fs::read_to_string(target.journal()).unwrap();
    stdout(&target.import());

    let (ids, data): (Vec<Value>, Vec<String>) = target.executed().await.into_iter().unzip();
    assert_eq!(data, EXECUTED);
    assert_eq!(fs::read_to_string(target.journal()).unwrap(), journal);
    let journaled: Vec<Value> =
        json_lines(&journal).iter().map(|line| line["id"].clone()).collect();
    assert_eq!(journaled, ids);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_export_is_refused_before_anything_is_submitted() {
    let volume = tempfile::tempdir().unwrap();
    let target = Target::start(volume.path(), 2).await;
    let whole = fs::read_to_string(&target.export).unwrap();
    let lines: Vec<&str> = whole.lines().collect();
    let utf16: Vec<u8> = whole.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, cause) in [
        (whole.as_bytes()[..whole.len() - 9].to_vec(), "line 3"),
        (format!("{}\n{}\n", lines[0], lines[2]).into_bytes(), "sequence 3 follows 1"),
        ([&[0xff, 0xfe], utf16.as_slice()].concat(), "UTF-16"),
    ] {
        fs::write(&target.export, bytes).unwrap();
        let error = stderr(&target.import());
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(target.executed().await, []);
}
