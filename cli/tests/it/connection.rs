//! `cretoai` behind proxies, with token files and client certificates.

use cretoai_test_support::paths;
use rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use std::{
    fs,
    io::{self, Read, Write},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    process::{Command, Output},
    sync::Arc,
    thread,
};
use tempfile::TempDir;

const OCTETS: &str = "200 OK\r\ncontent-type: application/octet-stream";

/// Reads one request, and sends the head and body that `respond` makes of it.
fn exchange(
    mut stream: impl Read + Write,
    respond: &mut impl FnMut(&str) -> (&'static str, String),
) -> io::Result<()> {
    let (mut request, mut byte) = (String::new(), [0]);
    while !request.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        request.push(byte[0].into());
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.map_or(0, |length| length.parse().unwrap());
    Read::by_ref(&mut stream).take(length).read_to_string(&mut request)?;

    let (head, body) = respond(&request);
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )?;
    stream.flush()
}

fn serve(mut respond: impl FnMut(&str) -> (&'static str, String) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            drop(exchange(stream, &mut respond));
        }
    });
    url
}

/// Returns a request as its payload.
fn echo(request: &str) -> (&'static str, String) {
    (OCTETS, request.to_owned())
}

fn cretoai(home: &TempDir, variables: &[(&str, &str)], arguments: &[&str]) -> Output {
    let mut command = Command::new(paths::program("cretoai"));
    command.env_clear().env("CRETO_HOME", home.path()).envs(variables.iter().copied());
    command.current_dir(home).args(arguments).output().unwrap()
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn stderr(output: Output) -> String {
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    String::from_utf8(output.stderr).unwrap()
}

/// Text as `>` writes it in Windows PowerShell.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn proxy_gets_the_url_with_its_prefix() {
    let (home, proxy) = (TempDir::new().unwrap(), serve(echo));
    let arguments = ["-s", "http://ledger.test/team/", "get", "aa"];
    let request = stdout(cretoai(&home, &[("HTTP_PROXY", &proxy)], &arguments));
    assert!(request.starts_with("GET http://ledger.test/team/v1/payloads/aa "), "{request}");
}

#[test]
fn utf16_settings_give_their_token_despite_slash_and_empty_variables() {
    let (home, server) = (TempDir::new().unwrap(), serve(echo));
    let file = home.path().join("config.toml");
    fs::write(&file, utf16(&format!("server = \"{server}\"\r\ntoken = \"secret\""))).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let empty = ["CRETO_TOKEN", "CRETO_SERVER", "CRETO_CA", "CRETO_CERT"].map(|name| (name, ""));
    for arguments in [&["get", "aa"][..], &["-s", &format!("{server}/"), "get", "aa"]] {
        assert!(stdout(cretoai(&home, &empty, arguments)).contains("Bearer secret\r"));
    }
}

#[test]
fn tail_reconnects_with_the_renewed_token_file() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("token");
    fs::write(&file, utf16("old")).unwrap();
    let server = serve(move |request| {
        if request.contains("/v1/status") {
            let status = cretoai_client::api::NodeStatus { ready: true, ..Default::default() };
            return ("200 OK", serde_json::to_string(&status).unwrap());
        }
        let event = if request.contains("Bearer old") {
            fs::write(&file, "new\n").unwrap();
            "event: end\ndata: {}\n\n".to_owned()
        } else {
            format!("id: 1\nevent: record\ndata: {}\n\n", request.contains("Bearer new"))
        };
        ("200 OK\r\ncontent-type: text/event-stream", event)
    });
    let arguments = ["-s", &server, "--token-file", "token", "-o", "json", "tail", "--count", "1"];
    assert_eq!(stdout(cretoai(&home, &[("CRETO_TOKEN", "other")], &arguments)), "true\n");
}

#[test]
fn client_certificate_is_presented_to_a_self_signed_server() {
    let file = |name| paths::from_package(&format!("../crates/client/tests/certificates/{name}"));
    let provider = Arc::new(default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(file("client.pem")).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let chain = vec![CertificateDer::from_pem_file(file("server.pem")).unwrap()];
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(chain, PrivateKeyDer::from_pem_file(file("server.key")).unwrap());
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("https://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let tls = ServerConnection::new(Arc::clone(&config)).unwrap();
            drop(exchange(StreamOwned::new(tls, stream), &mut echo));
        }
    });
    let [ca, cert, key] = ["server.pem", "client.pem", "client.key"].map(file);
    let home = TempDir::new().unwrap();
    let arguments = ["get", "aa", "-s", &server, "--ca", &ca, "--cert", &cert, "--cert-key", &key];
    assert!(stdout(cretoai(&home, &[], &arguments)).starts_with("GET /v1/payloads/aa "));
    assert!(stderr(cretoai(&home, &[], &arguments[..8])).contains("--cert-key"));
}

#[test]
fn foreign_success_prints_nothing_and_fails() {
    let home = TempDir::new().unwrap();
    for head in ["200 OK\r\ncontent-type: text/html", "200 OK\r\ncontent-type: application/json"] {
        let server = serve(move |_| (head, "{}".to_owned()));
        for command in [&["get", "aa"][..], &["-o", "json", "get", "aa"], &["-o", "json", "status"]]
        {
            let error = stderr(cretoai(&home, &[("CRETO_SERVER", &server)], command));
            assert!(error.contains("unexpected response"), "{error}");
        }
    }
}

#[test]
fn refusal_comes_before_the_retry_advice_and_shows_no_password() {
    let home = TempDir::new().unwrap();
    fs::write(home.path().join("payload"), "hello").unwrap();
    let server = serve(|_| ("403 Forbidden", "wrong topic".to_owned()));
    let server = server.replace("//", "//u:secret@");
    let arguments = ["-s", &server, "submit", "payload", "--key", "abc", "--valid-until", "5"];
    let error = stderr(cretoai(&home, &[], &arguments));
    let (refusal, _) = error.split_once("--key 6437b3ac38465133ffb63b75273a8db5").unwrap();
    assert!(refusal.contains("wrong topic") && !error.contains("secret"), "{error}");
}

#[test]
fn payload_unknown_to_one_server_is_read_from_the_next() {
    let unknown = r#"{"type":"","title":"","status":404,"detail":"","code":"unknown_payload"}"#;
    let servers = format!("{},{}", serve(move |_| ("404 Not Found", unknown.into())), serve(echo));
    stdout(cretoai(&TempDir::new().unwrap(), &[], &["-s", &servers, "get", "aa"]));
}

#[test]
fn partial_result_is_printed_and_exits_with_3_unless_the_records_have_expired() {
    let home = TempDir::new().unwrap();
    for (advice, exit_code) in [("", 3), (r#""records_expired""#, 0)] {
        let server = serve(move |request| {
            let (head, form) = request.split_once("\r\n\r\n").unwrap();
            assert!(!head.contains("hunter2") && form.contains("q=hunter2"), "{request}");
            let entry = r#"{"id":"a","sequence":7,"index":0,"timeMs":0,"topic":"t"}"#;
            let body = format!(
                r#"{{"entries":[{entry}],"total":7,"fields":[],"histogram":[],"untimed":0,"from":5,
                "to":9,"complete":false,"adviceCodes":[{advice}]}}"#
            );
            ("200 OK\r\ncontent-type: application/json", body)
        });
        for command in [&["search"][..], &["search", "--format=csv"], &["count"]] {
            let output = cretoai(&home, &[], &[&["-s", &server], command, &["hunter2"]].concat());

            assert_eq!(output.status.code(), Some(exit_code), "{command:?}: {output:?}");
            assert!(output.stdout.contains(&b'7'), "{command:?}: {output:?}");
        }
    }
}

#[test]
fn refusal_of_a_search_is_the_servers_own_and_cannot_control_the_terminal() {
    let problem = r#"{"type":"","title":"","status":404,"code":"no_such_path",
        "detail":"no /v1/v1 \u001b[2J\ncretoai: forged"}"#;
    let server = serve(move |_| ("404 Not Found", problem.into()));
    for verb in ["search", "count"] {
        let error = stderr(cretoai(&TempDir::new().unwrap(), &[], &["-s", &server, verb]));
        assert_eq!(error, "cretoai: no /v1/v1 \\u{1b}[2J\n  cretoai: forged\n");
    }
}

#[test]
fn token_goes_over_plain_http_to_another_host_only_on_request() {
    let home = TempDir::new().unwrap();
    // The proxy stands in for the other host.
    let proxy = serve(echo);
    let variables = [("HTTP_PROXY", proxy.as_str()), ("CRETO_TOKEN", "secret")];
    let command = ["-s", "http://ledger.invalid", "get", "aa"];

    for unset in [("OTHER", ""), ("CRETO_ALLOW_HTTP", "")] {
        let variables = [variables[0], variables[1], unset];
        assert!(stderr(cretoai(&home, &variables, &command)).contains("has no TLS"));
    }

    let allowed = [variables[0], variables[1], ("CRETO_ALLOW_HTTP", "true")];
    assert!(stdout(cretoai(&home, &allowed, &command)).contains("Bearer secret"));
}

#[test]
fn stale_read_is_asked_for_and_tells_its_age() {
    const STALE: &str = "200 OK\r\ncontent-type: application/octet-stream\r\n\
                         x-creto-stale-since: 2026-01-01T00:00:00Z";
    let server = serve(|request| (STALE, request.to_owned()));

    let output = cretoai(&TempDir::new().unwrap(), &[], &["-s", &server, "get", "aa", "--stale"]);

    let warning = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(warning.contains("after 2026-01-01T00:00:00Z (") && warning.contains(" ago)"));
    assert!(stdout(output).starts_with("GET /v1/payloads/aa?stale=true "));
}

#[test]
fn timeout_ends_the_wait_for_a_server_that_never_responds() {
    let (home, silent) = (TempDir::new().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let server = format!("http://{}", silent.local_addr().unwrap());
    thread::scope(|scope| {
        for verb in ["search", "count"] {
            let arguments = ["-s", &server, verb, "rare", "--timeout=1s"];
            let home = &home;
            // The message names the limit that has passed, and the flag that sets it.
            scope.spawn(move || {
                let error = stderr(cretoai(home, &[], &arguments));
                assert!(error.contains(" 1.0 s") && error.contains("--timeout"), "{error}");
            });
        }
    });
}
