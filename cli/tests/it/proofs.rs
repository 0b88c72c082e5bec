//! `receipt`, `notarize` and `verify` with the shared vectors and a server that replays them.

use cretoai_client::api::{NodeStatus, PayloadStatus};
use cretoai_test_support::paths;
use cretoai_types::{EpochPin, EpochStep, Payload, Receipt, decode, encode};
use cretoai_verify::{Document, Proof};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    process::Command,
    thread,
};

const OCTETS: &str = "application/octet-stream";
const JSON: &str = "application/json";

fn vector(name: &str) -> String {
    paths::from_package(&format!("../clients/vectors/cases/{name}"))
}

fn bytes(name: &str) -> Vec<u8> {
    fs::read(vector(name)).unwrap()
}

/// The content type and body for each path. Other paths get 404.
type Routes = BTreeMap<String, (&'static str, Vec<u8>)>;

fn serve(routes: Routes) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        // The first request for a receipt comes before the server knows the payload.
        let mut is_behind = true;
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = stream.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |n| n.parse().unwrap())];
            // A client abandons its second attempt when the response to the first one arrives.
            if head.is_empty() || stream.read_exact(&mut body).is_err() {
                continue;
            }
            let target = head[0].split(' ').nth(1).unwrap();
            let path = target.split('?').next().unwrap();
            let route = routes.get(target).or(routes.get(path));
            let (status, (kind, body)) = match route {
                Some(route) if !(is_behind && path.contains("receipts")) => (200, route.clone()),
                _ => {
                    let code = if route.is_some() { "unknown_payload" } else { "no_such_path" };
                    is_behind &= route.is_none();
                    let problem = json!({
                        "type": "", "title": "", "status": 404, "detail": code, "code": code,
                    });
                    (404, ("application/problem+json", problem.to_string().into_bytes()))
                }
            };
            let head = format!(
                "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-type: {kind}\r\n\
                 content-length: {}\r\n\r\n",
                body.len()
            );
            drop(stream.get_mut().write_all(&[head.as_bytes(), &body].concat()));
        }
    });
    address
}

/// The id of a receipt's payload, and a server that has only this receipt and the genesis, and no epochs.
fn receipt_routes(receipt: &[u8]) -> (String, Routes) {
    let id = Receipt::decode(receipt).unwrap().leaf.payload.to_string();
    let routes = Routes::from([
        (format!("/v1/receipts/{id}"), (OCTETS, receipt.to_vec())),
        ("/v1/genesis".to_owned(), (OCTETS, bytes("chain.genesis"))),
        ("/v1/epochs".to_owned(), (OCTETS, vec![0; 4])),
    ]);
    (id, routes)
}

/// The responses from which a proof file is built.
fn proof_routes(name: &str, data: &[u8]) -> (String, Routes) {
    let Proof { key, valid_until_ms, proposal, receipt, .. } = Proof::decode(&bytes(name)).unwrap();
    let (id, mut routes) = receipt_routes(&receipt.encode());
    let sequence = receipt.sequence.0;
    routes.insert(format!("/v1/records/{sequence}/proposal"), (OCTETS, encode(&proposal.unwrap())));
    let payload = Payload { key, valid_until_ms, topic: receipt.leaf.topic, data: data.to_vec() };
    let mut add = |path: String, body: Value| routes.insert(path, (JSON, body.to_string().into()));
    let status = PayloadStatus::pending(&receipt.leaf.payload).with(&payload);
    add(format!("/v1/payloads/{id}"), json!(status));
    add("/v1/payloads".to_owned(), json!({"id": id, "status": "final", "sequence": sequence}));
    add("/v1/status".to_owned(), json!(NodeStatus::default()));
    (id, routes)
}

/// A working directory with a CLI directory of its own.
struct User(tempfile::TempDir);

impl User {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Standard output on success, standard error on failure.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(paths::program("cretoai"));
        let command = command.current_dir(self.0.path()).args(["--home", "home"]);
        let output = command.args(arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    fn verify(&self, file: &str, flags: &[&str]) -> Result<String, String> {
        self.run(&[&["verify", file, "--genesis", &vector("chain.genesis")], flags].concat())
    }

    fn read(&self, name: &str) -> Option<Vec<u8>> {
        fs::read(self.0.path().join(name)).ok()
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.0.path().join(name), bytes).unwrap();
    }
}

fn pin_of(name: &str) -> String {
    EpochPin::of(&Receipt::decode(&bytes(name)).unwrap().epochs.pop().unwrap().validators)
        .to_string()
}

#[test]
fn receipt_saves_the_plain_receipt_and_a_proof_beside_it() {
    let (id, routes) = proof_routes("bytes.proof", &bytes("data.txt"));
    let user = User::new();
    let name = format!("{id}.receipt");
    assert_eq!(user.run(&["-s", &serve(routes), "receipt", &id]), Ok(format!("{name}\n")));
    assert_eq!(user.read(&format!("{id}.proof")), Some(bytes("bytes.proof")));
    assert!(bytes("bytes.proof").ends_with(&user.read(&name).unwrap()));
    let output = user.verify(&name, &["--payload", &vector("data.txt")]).unwrap();
    assert!(output.contains("recorded at 2026-") && output.contains("the given data"), "{output}");
    assert!(user.verify(&name, &["--data", &vector("other.txt")]).is_err());
}

/// A server with the short receipt of epoch 2, and these steps in pages of one.
fn short_routes(epochs: &str) -> (String, Routes) {
    let (id, mut routes) = receipt_routes(&bytes("short.receipt"));
    let receipt = routes.remove(&format!("/v1/receipts/{id}")).unwrap();
    routes.insert(format!("/v1/receipts/{id}?form=short"), receipt);
    let steps = decode(&bytes(epochs));
    let steps: Vec<EpochStep> =
        steps.unwrap_or_else(|_| Receipt::decode(&bytes(epochs)).unwrap().epochs);
    for step in steps {
        let path = format!("/v1/epochs?from={}", step.certificate.state.epoch);
        routes.insert(path, (OCTETS, encode(&vec![step])));
    }
    (id, routes)
}

#[test]
fn short_receipt_verifies_with_the_updated_trust_file() {
    let ((id, routes), user) = (short_routes("two.epochs"), User::new());
    let (server, behind) = (serve(routes), serve(short_routes("chain.epochs").1));
    user.run(&["-s", &behind, "epochs", "--file", "trust"]).unwrap();
    user.run(&["-s", &server, "receipt", &id, "--short", "--file", "a"]).unwrap();
    assert_eq!(user.read("a"), Some(bytes("short.receipt")));
    let error = user.verify("a", &["--epochs", "trust"]).unwrap_err();
    assert!(error.contains("epoch 2") && error.contains("`cretoai epochs"), "{error}");
    user.run(&["-s", &server, "receipt", &id, "--short", "--epochs", "trust"]).unwrap();
    let output = user.run(&["-s", &behind, "epochs", "--file", "trust"]).unwrap();
    assert!(output.contains(&pin_of("epoch-2.receipt")), "{output}");
    user.verify("a", &["--epochs", "trust"]).unwrap();
}

#[test]
fn trust_file_from_a_pin_needs_that_pin() {
    let (user, server) = (User::new(), serve(short_routes("from-pin.epochs").1));
    let (pin, short) = (pin_of("epoch-2.receipt"), vector("short.receipt"));
    user.run(&["-s", &server, "epochs", "--from-pin", "--pin", &pin]).unwrap();
    assert_eq!(user.read("chain.epochs"), Some(bytes("from-pin.epochs")));
    user.verify(&short, &["--epochs", "chain.epochs", "--pin", &pin]).unwrap();
    assert!(user.verify(&short, &["--epochs", "chain.epochs"]).unwrap_err().contains("--pin"));
}

#[test]
fn epochs_overwrites_neither_another_history_nor_another_file() {
    let fork = serve(short_routes("fork.receipt").1);
    for (old, cause) in [
        ("two.epochs", "conflicting epoch chains"),
        ("epoch-0.receipt", "it is a receipt"),
        ("cut.epochs", "cut short"),
    ] {
        let user = User::new();
        user.write("trust", &bytes(old));
        let error = user.run(&["-s", &fork, "epochs", "--file", "trust"]).unwrap_err();
        assert!(error.contains(cause), "{error}");
        assert_eq!(user.read("trust"), Some(bytes(old)));
    }
    let user = User::new();
    user.run(&["-s", &serve(short_routes("two.epochs").1), "epochs"]).unwrap();
    let error = user.run(&["-s", &fork, "epochs", "--file", "new"]).unwrap_err();
    assert!(error.contains("conflicting epoch chains") && user.read("new").is_none(), "{error}");
}

#[test]
fn receipt_is_saved_without_its_proof_if_the_server_has_no_payload() {
    let (id, routes) = receipt_routes(&bytes("epoch-0.receipt"));
    let user = User::new();
    user.run(&["-s", &serve(routes), "receipt", &id, "--file", "a"]).unwrap();
    assert_eq!((user.read("a"), user.read("a.proof")), (Some(bytes("epoch-0.receipt")), None));
}

#[test]
fn receipt_that_cannot_be_checked_is_not_saved() {
    for missing in ["/v1/genesis", "/v1/epochs"] {
        let (id, mut routes) = receipt_routes(&bytes("epoch-0.receipt"));
        routes.remove(missing);
        let user = User::new();
        let error = user.run(&["-s", &serve(routes), "receipt", &id, "--file", "a"]).unwrap_err();
        assert!(error.contains("no_such_path") && user.read("a").is_none(), "{missing}: {error}");
    }
}

#[test]
fn proof_is_not_saved_without_its_time() {
    let (id, mut routes) = proof_routes("bytes.proof", &bytes("data.txt"));
    routes.retain(|path, _| !path.contains("proposal"));
    let user = User::new();
    let error = user.run(&["-s", &serve(routes), "receipt", &id, "--proof", "a"]).unwrap_err();
    assert!(!error.contains("upgrade") && user.read("a").is_none(), "{error}");
}

#[test]
fn proof_is_not_saved_with_another_time() {
    let (id, mut routes) = proof_routes("bytes.proof", &bytes("data.txt"));
    let other = Proof::decode(&bytes("other-time.proof")).unwrap().proposal.unwrap();
    routes.insert(format!("/v1/records/{}/proposal", other.sequence), (OCTETS, encode(&other)));
    let user = User::new();
    let error = user.run(&["-s", &serve(routes), "receipt", &id, "--file", "a"]).unwrap_err();
    assert!(error.contains("does not match the receipt"), "{error}");
    assert_eq!(user.read("a.proof"), None);
}

#[test]
fn receipt_from_before_a_restore_is_checked_against_the_older_genesis() {
    let (id, mut routes) = proof_routes("bytes.proof", &bytes("data.txt"));
    let chain_id = Proof::decode(&bytes("bytes.proof")).unwrap().receipt.chain_id;
    let older = routes.insert("/v1/genesis".into(), (OCTETS, bytes("once.genesis"))).unwrap();
    routes.insert(format!("/v1/genesis?chain={chain_id}"), older);
    let user = User::new();
    user.run(&["-s", &serve(routes.clone()), "receipt", &id, "--proof", "a"]).unwrap();
    assert_eq!(user.read("a"), Some(bytes("bytes.proof")));
    *routes.get_mut(&format!("/v1/receipts/{id}")).unwrap().1.last_mut().unwrap() ^= 1;
    let error = user.run(&["-s", &serve(routes), "receipt", &id]).unwrap_err();
    assert!(error.contains("proves nothing"), "{error}");
}

#[test]
fn wrong_response_does_not_overwrite_a_receipt() {
    let good = bytes("epoch-0.receipt");
    let mut false_signature = good.clone();
    *false_signature.last_mut().unwrap() ^= 1;
    let of_another_payload = Proof::decode(&bytes("digest.proof")).unwrap().receipt.encode();
    for response in [
        ("text/html", bytes("sign-in.html")),
        (OCTETS, bytes("sign-in.html")),
        ("text/html", good.clone()),
        (OCTETS, of_another_payload),
        (OCTETS, false_signature),
    ] {
        let (id, mut routes) = receipt_routes(&good);
        routes.insert(format!("/v1/receipts/{id}"), response);
        let user = User::new();
        user.write("a", b"kept");
        assert!(user.run(&["-s", &serve(routes), "receipt", &id, "--file", "a"]).is_err());
        assert_eq!(user.read("a").unwrap(), b"kept");
    }
}

#[test]
fn notarize_saves_a_proof_and_never_replaces_one_unasked() {
    let digest = Document::read(&bytes("data.txt")[..]).unwrap().digest().to_owned();
    let (id, routes) = proof_routes("digest.proof", digest.as_bytes());
    let (user, server) = (User::new(), serve(routes));
    let notarize = || {
        // The replaying server cannot pass the check for rollbacks.
        drop(fs::remove_dir_all(user.0.path().join("home")));
        user.run(&["-s", &server, "notarize", "--topic", "contracts", "a.pdf"])
    };
    user.write("a.pdf", &bytes("data.txt"));
    for _ in 0..2 {
        assert!(notarize().unwrap().starts_with(&id));
        assert_eq!(user.read("a.pdf.proof"), Some(bytes("digest.proof")));
    }
    let remembered = String::from_utf8(user.read("home/verified.jsonl").unwrap()).unwrap();
    assert!(remembered.contains("a.pdf.proof") && !remembered.contains("null"), "{remembered}");
    assert!(user.verify("a.pdf.proof", &["--data", "a.pdf"]).unwrap().contains(&digest));
    user.write("a.pdf", b"a later version");
    assert!(notarize().unwrap_err().contains("--force"));
    assert_eq!(user.read("a.pdf.proof"), Some(bytes("digest.proof")));
}

#[test]
fn remembered_epochs_refuse_a_forged_receipt_and_keep_an_old_one_valid() {
    let user = User::new();
    user.verify(&vector("epoch-2.receipt"), &[]).unwrap();
    assert!(user.verify(&vector("past-end.receipt"), &[]).unwrap_err().contains("past the end"));
    assert!(user.verify(&vector("fork.receipt"), &[]).unwrap_err().contains("conflicting"));
    assert!(user.verify(&vector("epoch-0.receipt"), &[]).unwrap().contains("closed epoch 0"));
}

#[test]
fn forged_file_stores_no_checkpoint() {
    let user = User::new();
    let pin = pin_of("epoch-2.receipt");
    user.verify(&vector("past-end.receipt"), &[]).unwrap();
    user.verify(&vector("past-end.receipt"), &["--pin", &pin]).unwrap();
    assert_eq!(user.read("home/checkpoints"), None);
    user.verify(&vector("epoch-2.receipt"), &["--pin", &pin]).unwrap();
    assert!(user.read("home/checkpoints").is_some());
}

#[test]
fn forged_epochs_yield_to_a_pin_and_to_a_server() {
    let (fork, genuine) = (vector("fork.receipt"), vector("epoch-2.receipt"));
    let (id, routes) = receipt_routes(&bytes("epoch-2.receipt"));
    let (pin, server, genesis) =
        (pin_of("epoch-2.receipt"), serve(routes), vector("chain.genesis"));
    let by_pin = ["verify", &genuine, "--genesis", &genesis, "--pin", &pin];
    for correction in [&by_pin[..], &["-s", &server, "receipt", &id]] {
        let user = User::new();
        user.verify(&fork, &[]).unwrap();
        assert!(user.verify(&genuine, &[]).unwrap_err().contains("conflicting"));
        user.run(correction).unwrap();
        assert!(user.verify(&genuine, &[]).is_ok() && user.verify(&fork, &[]).is_err());
    }
}

#[test]
fn checkpoint_of_a_forged_server_is_dropped_once_its_epoch_is_known_to_have_ended() {
    let user = User::new();
    let (id, routes) = receipt_routes(&bytes("past-end.receipt"));
    let forged = serve(routes);
    user.run(&["-s", &forged, "receipt", &id]).unwrap();
    let genuine = Receipt::decode(&bytes("epoch-2.receipt")).unwrap();
    let chain_id = Some(genuine.chain_id.to_string());
    let status = json!(NodeStatus { chain_id, sequence: 25, ..NodeStatus::default() });
    let honest = serve(Routes::from([("/v1/status".into(), (JSON, status.to_string().into()))]));
    user.verify(&vector("epoch-2.receipt"), &[]).unwrap();
    user.run(&["-s", &honest, "status"]).unwrap();
    assert!(user.run(&["-s", &forged, "receipt", &id]).unwrap_err().contains("past the end"));
}

#[test]
fn checkpoint_of_a_forged_epoch_is_dropped_with_that_epoch() {
    let user = User::new();
    let (id, routes) = receipt_routes(&bytes("fork.receipt"));
    user.run(&["-s", &serve(routes), "receipt", &id]).unwrap();
    let chain_id = Receipt::decode(&bytes("fork.receipt")).unwrap().chain_id;
    let line = String::from_utf8(user.read("home/checkpoints").unwrap()).unwrap();
    let mut words: Vec<&str> = line.split(' ').collect();
    words[1] = "1000000000";
    user.write("home/checkpoints", words.join(" ").as_bytes());

    user.verify(&vector("epoch-2.receipt"), &["--pin", &pin_of("epoch-2.receipt")]).unwrap();
    let kept = String::from_utf8(user.read("home/checkpoints").unwrap()).unwrap();
    let genuine = Receipt::decode(&bytes("epoch-2.receipt")).unwrap();
    assert!(kept.starts_with(&format!("{chain_id} ")) && !kept.contains(" 1000000000 "), "{kept}");
    assert!(kept.trim_end().ends_with(&EpochPin::of(&genuine.epochs[1].validators).to_string()));
}

#[test]
fn forged_path_to_the_pinned_validators_yields_to_a_pinned_server() {
    let (user, genuine) = (User::new(), vector("epoch-2.receipt"));
    let pin = pin_of("epoch-2.receipt");
    user.verify(&genuine, &["--pin", &pin]).unwrap();
    // The state after a file whose first epoch has another end, but the same successors.
    let receipt = Receipt::decode(&bytes("epoch-2.receipt")).unwrap();
    let end = receipt.epochs[0].certificate.state.chain_hash.0;
    let file = format!("home/epochs/{}", receipt.chain_id);
    let mut stored = user.read(&file).unwrap();
    while let Some(at) = stored.windows(end.len()).position(|bytes| bytes == end) {
        stored[at] ^= 1;
    }
    user.write(&file, &stored);
    assert!(user.verify(&genuine, &["--pin", &pin]).unwrap_err().contains("conflicting"));

    let (id, routes) = receipt_routes(&bytes("epoch-2.receipt"));
    user.run(&["-s", &serve(routes), "receipt", &id, "--pin", &pin]).unwrap();
    user.verify(&genuine, &[]).unwrap();
}

#[test]
fn receipt_learns_newer_epochs_from_the_server() {
    let (id, mut routes) = receipt_routes(&bytes("epoch-0.receipt"));
    let epochs = Receipt::decode(&bytes("epoch-2.receipt")).unwrap().epochs;
    routes.insert("/v1/epochs?from=0".to_owned(), (OCTETS, encode(&epochs)));
    let user = User::new();
    user.run(&["-s", &serve(routes), "receipt", &id, "--pin", &pin_of("epoch-2.receipt")]).unwrap();
    assert!(user.verify(&vector("past-end.receipt"), &[]).unwrap_err().contains("past the end"));
}
