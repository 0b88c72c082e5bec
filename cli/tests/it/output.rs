//! Output and exit codes of `cretoai` for programs that do not read its output.

use cretoai_client::{SourceList, api::NodeStatus};
use cretoai_test_support::paths;
use cretoai_types::EpochPin;
use rustls::{
    ServerConfig, ServerConnection,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::{
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

/// Answers the submission of `hello` with 202.
fn accept(mut stream: TcpStream) -> io::Result<()> {
    let (mut request, mut part) = (Vec::new(), [0; 4_096]);
    while !request.ends_with(b"hello") {
        match stream.read(&mut part)? {
            0 => return Ok(()),
            read => request.extend_from_slice(&part[..read]),
        }
    }
    let json = r#"{"id":"aa","status":"pending"}"#;
    write!(stream, "HTTP/1.1 202 Accepted\r\nconnection: close\r\n\r\n{json}")
}

#[test]
fn a_verified_receipt_is_told_to_programs_as_well() {
    let folder = tempfile::tempdir().unwrap();
    let vector = |name| paths::from_package(&format!("../clients/vectors/{name}"));
    let verified = Command::new(paths::program("cretoai"))
        .args(["-o", "json", "verify", &vector("duplicate.receipt"), "--genesis"])
        .arg(vector("4.genesis"))
        .arg("--home")
        .arg(folder.path())
        .output();
    let told: serde_json::Value = serde_json::from_slice(&verified.unwrap().stdout).unwrap();
    let genesis = cretoai_verify::read_genesis(vector("4.genesis").as_ref()).unwrap();
    let expected = serde_json::json!({
        "chainId": "e36af676023e1d819f8c54c321fd8c8004ea40745de50f82a5a1481fd8b5d5c0",
        "sequence": 7,
        "index": 1,
        "payload": "cbe2c5fbe4b61d72e2877d9bee0595a23a7fa55b6c8b93b81f7bfddeddb580b7",
        "topic": "übung",
        "outcome": "duplicate",
        "executedAt": 3,
        "isFinal": true,
        "epoch": 0,
        "pin": EpochPin::of(&genesis.validators()).to_string(),
        "signers": 3,
        "validators": 4,
        "isEpochClosed": false,
        "timeMs": null,
        "dataMatch": null,
        "keptBy": null,
    });
    assert_eq!(told, expected);
}

#[test]
fn a_payload_that_is_not_final_is_a_failure_whoever_reads_the_output() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || listener.incoming().flatten().try_for_each(accept));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("payload");
    fs::write(&file, "hello").unwrap();
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    // The program gives up after five seconds, because the time of this payload is over.
    let key = "aa".repeat(16);
    let status = Command::new(paths::program("cretoai"))
        .args(["--server", &server, "--home"])
        .arg(folder.path())
        .arg("submit")
        .arg(&file)
        .args(["--key", &key, "--valid-until", "5"])
        .stdout(writer)
        .status();
    assert_eq!(status.unwrap().code(), Some(1));
}

fn list_no_sources(mut stream: TcpStream) -> io::Result<()> {
    for line in BufReader::new(&stream).lines() {
        if line?.is_empty() {
            break;
        }
    }
    let warning = Some("the period starts in the future".into());
    let list = SourceList { complete: true, warning, ..SourceList::default() };
    let json = serde_json::to_string(&list)?;
    write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{json}")
}

#[test]
fn empty_sources_result_names_the_filters_without_hints_for_search() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || listener.incoming().flatten().map(list_no_sources).for_each(drop));
    let home = tempfile::tempdir().unwrap();
    let output = Command::new(paths::program("cretoai"))
        .args(["--server", &server, "--home"])
        .arg(home.path())
        .args(["sources", "--topic", "audit*", "--until", "2026-01-01"])
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    let message = r#"cretoai: no entries match topic="audit*" until="2026-01-01T00:00:00.000Z""#;
    assert!(output.status.success() && stderr.lines().any(|line| line == message), "{stderr}");
    assert_eq!(String::from_utf8(output.stdout).unwrap().lines().count(), 1, "only the header");
    assert!(stderr.contains("the period starts in the future"), "{stderr}");
}

#[test]
fn receipt_of_a_position_says_how_to_get_the_id() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || listener.incoming().flatten().map(list_no_sources).for_each(drop));
    let output = Command::new(paths::program("cretoai"))
        .args(["--server", &server, "receipt", "12-0"])
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && stderr.contains("ids with --table"), "{stderr}");
}

/// The script with which a shell completes the program's arguments.
fn completion(shell: &str) -> String {
    let told = Command::new(paths::program("cretoai")).args(["completion", shell]).output();
    String::from_utf8(told.unwrap().stdout).unwrap()
}

#[test]
fn each_shell_has_a_script_that_knows_the_flags() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        assert!(completion(shell).contains("valid-until"), "{shell}");
    }
}

#[test]
fn bash_offers_verbs_and_the_flags_of_a_verb() {
    let script = completion("bash");
    let offered = |words: &str| -> Vec<String> {
        let ask = format!(
            "{script}\nCOMP_WORDS=({words}) COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))\n\
             _cretoai cretoai \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"\n\
             printf '%s\\n' \"${{COMPREPLY[@]}}\""
        );
        let told = Command::new("bash").args(["-c", &ask]).output().unwrap();
        assert!(told.stderr.is_empty(), "{}", String::from_utf8_lossy(&told.stderr));
        String::from_utf8(told.stdout).unwrap().split_whitespace().map(str::to_owned).collect()
    };
    assert_eq!(offered("cretoai sub"), ["submit"]);
    assert_eq!(offered("cretoai --server http://a rec"), ["receipt"]);
    assert_eq!(offered("cretoai tail --fr"), ["--from"]);
    assert_eq!(offered("cretoai --ser"), ["--server"]);
    assert!(offered("cretoai tail --").contains(&"--server".to_owned()));
    assert!(offered("cretoai submit ta").is_empty(), "a file is no verb");
}

/// Starts a server with a certificate that no system trusts. Returns its address.
fn untrusted() -> String {
    let folder = "../gateway/tests/certificates";
    let pem = |name: &str| fs::read(format!("{folder}/{name}")).unwrap();
    let chain = CertificateDer::pem_slice_iter(&pem("localhost.pem")).map(Result::unwrap).collect();
    let key = PrivateKeyDer::from_pem_slice(&pem("localhost.key")).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("https://localhost:{}", listener.local_addr().unwrap().port());
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut tls = ServerConnection::new(Arc::clone(&config)).unwrap();
            // The client ends the handshake.
            tls.complete_io(&mut client).unwrap_err();
        }
    });
    address
}

#[test]
fn a_certificate_that_is_not_trusted_is_told_at_once_with_the_option_that_helps() {
    let (server, folder) = (untrusted(), tempfile::tempdir().unwrap());
    let began = Instant::now();
    let ended = Command::new(paths::program("cretoai"))
        .args(["--server", &server, "status", "--home"])
        .arg(folder.path())
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&ended.stderr);
    assert!(told.contains("not trusted") && told.contains("--ca"), "{told}");
    assert!(began.elapsed() < Duration::from_secs(15), "no certificate becomes better by waiting");
}

/// The first line that the program writes for its user while it waits.
fn told(server: &str, verb: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut waiting = Command::new(paths::program("cretoai"))
        .args(["--server", server, "--home"])
        .arg(folder.path())
        .args(verb)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut told = String::new();
    BufReader::new(waiting.stderr.take().unwrap()).read_line(&mut told).unwrap();
    waiting.kill().unwrap();
    waiting.wait().unwrap();
    told
}

#[test]
fn a_user_hears_what_the_program_waits_for() {
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let told = told(&format!("http://{nobody}"), &["status"]);
    assert!(told.contains("waiting for") && told.contains(&nobody.to_string()), "{told}");
}

#[test]
fn a_reader_hears_that_the_chain_ends_before_the_wanted_record() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        assert_ne!(stream.read(&mut [0; 4_096]).unwrap(), 0);
        let status = NodeStatus { sequence: 12, ..NodeStatus::default() };
        let status = serde_json::to_string(&status).unwrap();
        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{status}").unwrap();
    });
    let told = told(&server, &["tail", "--from", "900"]);
    assert!(told.contains("ends at record 12") && told.contains("900"), "{told}");
}
