//! What `erase plan` selects, what its signers see, and what an undo and an export publish.

use crate::{
    cluster::round_trip,
    erasure::{assert_says, erase, get},
    http::now_ms,
    init::{command, finalised, run},
    members::Chain,
};
use cretoai_control::{api::encode_base64, keys::SecretKey};
use cretoai_erasure::MAX_SPANS;
use cretoai_node::cli::init::read_genesis;
use cretoai_types::{AdminPolicy, SignedGenesis, Signer};
use serde_json::{Value, json};
use std::{fs, path::Path};

/// Starts one node with protocol 3, and three admins `a`, `b` and `c`.
async fn start(directory: &Path, test: u8, required: u8) -> Chain {
    let mut chain = Chain::prepare(directory.join("chain"), (test, 1), &[]);
    let keys = ["a", "b", "c"].map(|name| SecretKey::create(chain.directory.join(name)).unwrap());
    let mut genesis = read_genesis(&chain.directory).unwrap().unwrap().genesis;
    let public = keys.iter().map(|key| key.public_key().clone()).collect();
    (genesis.admins, genesis.protocol) = (AdminPolicy { required, keys: public }, 3);
    let signed = SignedGenesis::sign(genesis, &keys.each_ref().map(|key| key as &dyn Signer));
    for file in ["genesis", "node-0/genesis"].map(|name| chain.directory.join(name)) {
        fs::remove_file(&file).unwrap();
        fs::write(file, signed.encode()).unwrap();
    }
    chain.nodes = vec![Some(run(&chain.directory, 0))];
    finalised(chain.address(0, 8080), b"ready").await;
    chain
}

/// Stores lines in the topic `audit`, and returns their ids.
async fn log(chain: &Chain, subject: &str, lines: &str) -> Vec<String> {
    let request = format!("POST /v1/intake/audit?ids=true&subject={subject}&overrideSubject=true");
    post(chain, &request, "Content-Type: text/plain\r\n", lines).await["ids"]
        .as_array()
        .unwrap()
        .iter()
        .map(|id| id.as_str().unwrap().to_owned())
        .collect()
}

/// Stores raw payloads with their topics in one request, and returns their ids.
async fn batch(chain: &Chain, headers: &str, payloads: &[(&str, &str)]) -> Vec<String> {
    let payload = |(topic, data): &(&str, &str)| {
        let data = encode_base64(data.as_bytes());
        json!({"topic": topic, "data": data})
    };
    let body = json!({"payloads": payloads.iter().map(payload).collect::<Value>()}).to_string();
    let headers = format!("Content-Type: application/json\r\n{headers}");
    let response = post(chain, "POST /v1/payloads:batch", &headers, &body).await;
    let answers = response["answers"].as_array().unwrap().iter();
    answers.map(|answer| answer["payload"]["id"].as_str().unwrap().to_owned()).collect()
}

async fn post(chain: &Chain, request: &str, headers: &str, body: &str) -> Value {
    let response = round_trip(chain.address(0, 8080), request, headers, body.as_bytes()).await;
    let response = String::from_utf8(response.unwrap()).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).expect(&response)
}

async fn served(chain: &Chain, ids: &[&String]) -> Vec<bool> {
    let mut all = Vec::new();
    for id in ids {
        let (status, _) = get(chain, 0, &format!("/v1/payloads/{id}")).await;
        assert!([200, 410].contains(&status), "{status}");
        all.push(status == 200);
    }
    all
}

fn words(chain: &Chain, line: &str) -> (bool, String) {
    erase(chain, &line.split(' ').collect::<Vec<_>>())
}

fn sign(chain: &Chain, line: &str, admin: &str) -> (bool, String) {
    words(chain, &format!("{line} --admin-key={admin} --no-bucket"))
}

/// Returns whether `status` succeeded, and its orders.
fn status(chain: &Chain, file: &str) -> (bool, Vec<Value>) {
    let (is_success, text) = words(chain, format!("status --json --no-bucket {file}").trim_end());
    let report: Value = serde_json::from_str(text.lines().next().unwrap()).expect(&text);
    (is_success, report["orders"].as_array().unwrap().clone())
}

fn states(chain: &Chain, file: &str) -> (bool, Vec<Value>) {
    let (is_success, orders) = status(chain, file);
    (is_success, orders.iter().map(|order| order["state"].clone()).collect())
}

/// Plans and hides with one admin, and returns the sequence of the first order.
fn hide(chain: &Chain, file: &str, selection: &str) -> u64 {
    assert_says(words(chain, &format!("plan {selection} -o {file}")), true, &[]);
    assert_says(sign(chain, &format!("hide {file}"), "a"), true, &[]);
    status(chain, file).1[0]["sequence"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_reverses_one_order_and_no_export_has_what_stays_hidden() {
    let volume = tempfile::tempdir().unwrap();
    let mut chain = start(volume.path(), 24, 1).await;
    // `db import` takes only raw payloads.
    let ids =
        batch(&chain, "", &["login", "password hunter2", "logout"].map(|it| ("audit", it))).await;
    let ids = [&ids[0], &ids[1], &ids[2]];
    let secret = hide(&chain, "secret.json", "hunter2 --reason=secret");
    let mistake = hide(&chain, "mistake.json", "--all --topic=audit");
    assert_says(words(&chain, &format!("plan --order={secret} -o none.json")), false, &[]);
    assert_says(words(&chain, &format!("plan --order={mistake} -o undo.json")), true, &[]);
    assert_says(sign(&chain, "show undo.json --dry-run", "a"), true, &[]);
    assert_eq!(served(&chain, &ids).await, [false; 3]);
    for _ in 0..2 {
        assert_says(sign(&chain, "show undo.json", "a"), true, &[]);
        assert_eq!(served(&chain, &ids).await, [true, false, true]);
    }
    assert_eq!(
        states(&chain, ""),
        (true, ["hidden", "superseded", "shown"].map(Value::from).into())
    );

    // The plan of a `hide` undoes its own order too, and no other.
    assert_says(sign(&chain, "hide mistake.json", "a"), true, &[]);
    assert_says(sign(&chain, "show mistake.json", "a"), true, &[]);
    assert_eq!(served(&chain, &ids).await, [true, false, true]);

    chain.nodes.clear();
    let db = |arguments: &[&str]| {
        let mut command = command();
        command.args(["db", "--config=node-0/node.toml"]).args(arguments);
        command.current_dir(&chain.directory).output().unwrap()
    };
    let exported = |arguments: &[&str]| -> Vec<Value> {
        let output = db(&[&["export"], arguments].concat());
        assert!(output.status.success(), "{output:?}");
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        lines.flat_map(|line| line.unwrap()["payloads"].as_array().unwrap().clone()).collect()
    };
    let before_the_order = format!("--to={}", secret - 1);
    for (flags, has_content) in
        [(&[][..], false), (&[&*before_the_order], false), (&["--include-hidden"], true)]
    {
        let payloads = exported(flags);
        let find = |id: &String| payloads.iter().find(|payload| payload["id"] == *id).unwrap();
        assert_eq!(ids.map(|id| find(id)["erased"] == true), [false, true, false]);
        let members = ["data", "idempotencyKey"].map(|name| find(ids[1])[name].is_string());
        assert_eq!(members, [has_content; 2], "{flags:?}");
    }
    let whole = String::from_utf8(db(&["export", "--include-hidden"]).stdout).unwrap();
    let unmarked = whole.replace(r#","erased":true"#, "").replace(r#","order":true"#, "");
    fs::write(chain.directory.join("whole"), whole).unwrap();
    fs::write(chain.directory.join("unmarked"), unmarked).unwrap();
    let other = start(&volume.path().join("other"), 22, 1).await;
    let server = format!("--server=http://{}", other.address(0, 8080));
    let count = async || {
        let (_, counts) = get(&other, 0, "/v1/counts?topic=audit").await;
        serde_json::from_str::<Value>(&counts).unwrap()["total"].as_u64().unwrap()
    };
    assert!(!db(&["import", "unmarked", &server]).status.success());
    assert_eq!(count().await, 0);
    assert!(db(&["import", "whole", &server]).status.success());
    assert_eq!(count().await, 2);

    // A plan that was edited to show a part of an order leaves that order exposed.
    chain.nodes = vec![Some(run(&chain.directory, 0))];
    finalised(chain.address(0, 8080), b"again").await;
    assert_says(sign(&chain, "show secret.json", "a"), true, &[]);
    assert_says(sign(&chain, "hide mistake.json", "a"), true, &[]);
    let mut part: Value =
        serde_json::from_slice(&fs::read(chain.directory.join("secret.json")).unwrap()).unwrap();
    let span = part["targets"][0]["spans"][0].as_str().unwrap().replace("-1", "-2");
    part["targets"][0]["spans"][0] = span.into();
    fs::write(chain.directory.join("part.json"), part.to_string()).unwrap();
    assert_says(sign(&chain, "show part.json", "a"), true, &[]);
    let (is_success, orders) = status(&chain, "mistake.json");
    assert_eq!((is_success, &orders[0]["state"]), (false, &json!("exposed")));
    assert_eq!((&orders[0]["exposed"], status(&chain, "").0), (&part["targets"], false));
    assert_says(sign(&chain, "hide mistake.json", "a"), true, &[]);
    assert_eq!((served(&chain, &ids).await, status(&chain, "").0), (vec![false; 3], true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_selects_one_persons_events_and_says_what_it_leaves() {
    let volume = tempfile::tempdir().unwrap();
    let chain = start(volume.path(), 21, 1).await;
    let mut ids = Vec::new();
    for person in ["ada", "bob"] {
        ids.extend(log(&chain, person, "consent given").await);
    }
    let wider = words(&chain, "plan subject:ada --equal-bodies --dry-run");
    assert_says(wider, true, &[r#"about "bob""#, "equal bodies 1"]);
    let planned = words(&chain, "plan subject:ada -o ada.json");
    assert_says(planned, true, &[r#"about "bob""#, "--equal-bodies", "matches 1, copies 0"]);
    assert_says(sign(&chain, "hide ada.json", "a"), true, &[]);
    assert_eq!(served(&chain, &[&ids[0], &ids[1]]).await, [false, true]);

    log(&chain, "u", "password hunter2\nexport DB_hunter2").await;
    assert_says(words(&chain, "plan hunter2 --dry-run"), true, &["matches 1,", "DB_hunter2"]);
    assert_says(words(&chain, "plan contains:hunter2 --dry-run"), true, &["matches 2,"]);

    let key = format!("Idempotency-Key: batch\r\nValid-Until: {}\r\n", now_ms() + 30_000);
    batch(&chain, &key, &[("cards", "pin 4711"), ("orders", "order 17")]).await;
    assert_says(words(&chain, "plan 4711 --dry-run"), true, &["order 17", "--whole-requests"]);
    hide(&chain, "pin.json", "4711 --whole-requests");
    let topics = |order: &Value| order["targets"].as_array().unwrap().len();
    assert_eq!(status(&chain, "pin.json").1.iter().map(topics).collect::<Vec<_>>(), [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_several_admins_sees_a_large_plan_and_an_undo_yields_to_a_newer_order() {
    let volume = tempfile::tempdir().unwrap();
    let chain = start(volume.path(), 19, 2).await;
    let ids = log(&chain, "u", "wire money\nlogin\nlogout").await;
    let ids = [&ids[0], &ids[1], &ids[2]];
    for (file, query) in [("large.json", "--all --topic=audit"), ("login.json", "login")] {
        assert_says(words(&chain, &format!("plan {query} -o {file}")), true, &[]);
    }
    // Unused positions make the plan too large for one order, without the cost of that many events.
    let path = chain.directory.join("large.json");
    let mut plan: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let spans = (1..=MAX_SPANS).map(|nth| Value::from(format!("1-{0}..1-{0}", 2 * nth)));
    plan["targets"][0]["spans"].as_array_mut().unwrap().extend(spans);
    fs::write(&path, plan.to_string()).unwrap();

    for admin in ["a", "a"] {
        assert_says(sign(&chain, "hide large.json", admin), false, &["wire money", "1 of 2"]);
    }
    let unsigned = fs::read(&path).unwrap();
    assert_says(sign(&chain, "hide large.json --dry-run", "b"), true, &["wire money"]);
    assert_eq!((served(&chain, &ids).await, fs::read(&path).unwrap()), (vec![true; 3], unsigned));
    assert_says(sign(&chain, "hide large.json", "b"), true, &["wire money"]);
    assert_eq!(states(&chain, "large.json"), (true, vec![json!("hidden"); 2]));

    assert_says(sign(&chain, "show large.json", "c"), false, &["1 of 2"]);
    assert_says(sign(&chain, "hide login.json", "a"), false, &[]);
    assert_says(sign(&chain, "hide login.json", "b"), true, &[]);
    assert_says(sign(&chain, "show large.json", "a"), false, &["1 of 2"]);
    assert_eq!(served(&chain, &ids).await, [false; 3]);
    assert_says(sign(&chain, "show large.json", "c"), true, &[]);
    assert_eq!(served(&chain, &ids).await, [true, false, true]);
    assert!(status(&chain, "").0);
}
