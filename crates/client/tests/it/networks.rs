//! The client behind proxies, path prefixes, private CAs and rate limits.

use cretoai_client::{Client, Credentials, Error, Identity, Options, Proxies, Server};
use rustls::{
    RootCertStore, ServerConfig,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

const SERVER: &[u8] = include_bytes!("../certificates/server.pem");
const SERVER_KEY: &[u8] = include_bytes!("../certificates/server.key");
const CLIENT: &[u8] = include_bytes!("../certificates/client.pem");
const CLIENT_KEY: &[u8] = include_bytes!("../certificates/client.key");
const LIMIT: Duration = Duration::from_secs(20);
const OK: &str = "200 OK\r\ncontent-type: application/json\r\n\r\n{}";
const SIGN_IN: &str = "200 OK\r\ncontent-type: text/html; charset=utf-8\r\n\r\n<html>Sign in";

/// The request heads that a mock received, in lower case.
type Requests = Arc<Mutex<Vec<String>>>;

async fn read_head(stream: &mut (impl AsyncRead + Unpin), requests: &Requests) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    requests.lock().unwrap().push(String::from_utf8(head).unwrap().to_lowercase());
}

async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str, to: &Requests) {
    read_head(&mut stream, to).await;
    let response = response.replacen("\r\n", "\r\nconnection: close\r\n", 1);
    stream.write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

async fn listen() -> (TcpListener, SocketAddr, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address, Requests::default())
}

/// A server that gives every request the same response.
async fn serve(response: &'static str, tls: Option<TlsAcceptor>) -> (SocketAddr, Requests) {
    let (listener, address, requests) = listen().await;
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Some(tls) = &tls else {
                respond(stream, response, &seen).await;
                continue;
            };
            if let Ok(stream) = tls.accept(stream).await {
                respond(stream, response, &seen).await;
            }
        }
    });
    (address, requests)
}

/// TLS with a self-signed CA certificate, for clients that present the client certificate.
fn mutual_tls() -> TlsAcceptor {
    let provider = Arc::new(default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(CLIENT).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let chain = vec![CertificateDer::from_pem_slice(SERVER).unwrap()];
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(SERVER_KEY).unwrap());
    TlsAcceptor::from(Arc::new(config.unwrap()))
}

fn trusting() -> Options {
    Options::new(Credentials { token: None, authorities: Some(SERVER.to_vec()) })
}

fn identified() -> Options {
    trusting().identity(Identity::from_pem(CLIENT, CLIENT_KEY).unwrap())
}

fn proxies(url: &str) -> Proxies {
    Proxies::from_variables(|name| (name == "ALL_PROXY").then(|| url.to_owned()))
}

async fn status(url: &str, options: &Options) -> Result<u16, Error> {
    Ok(Server::with_options(url, options)?.get("/v1/status", LIMIT).await?.status.as_u16())
}

fn client(servers: &[SocketAddr]) -> Client {
    let urls: Vec<String> = servers.iter().map(|server| format!("http://{server}")).collect();
    Client::new(&urls, &Credentials::default()).unwrap()
}

fn first(requests: &Requests) -> String {
    requests.lock().unwrap()[0].clone()
}

#[tokio::test]
async fn self_signed_server_accepts_only_the_client_certificate() {
    let (address, _) = serve(OK, Some(mutual_tls())).await;
    let url = format!("https://localhost:{}", address.port());
    assert_eq!(status(&url, &identified()).await.unwrap(), 200);
    assert!(matches!(status(&url, &trusting()).await, Err(Error::Broken { .. })));
    let plain = status(&format!("http://{address}"), &identified()).await;
    assert!(matches!(plain, Err(Error::Plain(_))));
}

#[tokio::test]
async fn https_is_tunnelled_and_proxy_password_stays_outside() {
    let (server, served) = serve(OK, Some(mutual_tls())).await;
    let (listener, proxy, proxied) = listen().await;
    let seen = Arc::clone(&proxied);
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_head(&mut stream, &seen).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        copy_bidirectional(&mut stream, &mut TcpStream::connect(server).await.unwrap()).await
    });
    let options = identified().proxies(proxies(&format!("http://u:p@{proxy}")));
    assert_eq!(status("https://ledger.test/a/", &options).await.unwrap(), 200);
    let (connect, request) = (first(&proxied), first(&served));
    assert!(connect.starts_with("connect ledger.test:443 "), "{connect}");
    assert!(connect.contains("proxy-authorization: basic dtpw"), "{connect}");
    assert!(request.starts_with("get /a/v1/status ") && !request.contains("proxy"), "{request}");
}

#[tokio::test]
async fn plain_http_is_forwarded_with_an_absolute_url() {
    let (proxy, proxied) = serve(OK, None).await;
    let options = trusting().proxies(proxies(&format!("u:p@{proxy}")));
    assert_eq!(status("http://ledger.test:8080", &options).await.unwrap(), 200);
    let request = first(&proxied);
    assert!(request.starts_with("get http://ledger.test:8080/v1/status "), "{request}");
    assert!(request.contains("proxy-authorization: basic dtpw"), "{request}");
}

#[tokio::test]
async fn socks_proxy_gets_the_host_and_default_port() {
    let (listener, proxy, requests) = listen().await;
    let target = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 3]).await.unwrap();
        stream.write_all(&[5, 0]).await.unwrap();
        let mut target = [0; 18];
        stream.read_exact(&mut target).await.unwrap();
        stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.unwrap();
        respond(stream, OK, &requests).await;
        target
    });
    let options = trusting().proxies(proxies(&format!("socks5h://{proxy}")));
    assert_eq!(status("http://ledger.test", &options).await.unwrap(), 200);
    assert!(target.await.unwrap().ends_with(b"ledger.test\0\x50"));
}

#[tokio::test]
async fn proxy_failure_names_the_proxy_without_its_password() {
    let (proxy, _) = serve("407 Proxy Authentication Required\r\n\r\n", None).await;
    let options = trusting().proxies(proxies(&format!("http://u:secret@{proxy}")));
    let error = status("https://ledger.test", &options).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains(&proxy.to_string()) && !text.contains("secret"), "{text}");
    assert!(!error.may_have_arrived());
}

#[tokio::test]
async fn url_password_is_sent_unless_a_token_is_set() {
    let (address, requests) = serve(OK, None).await;
    let url = format!("http://u:p@{address}");
    status(&url, &trusting()).await.unwrap();
    assert!(first(&requests).contains("\nauthorization: basic dtpw"));
    let both = Options::new(Credentials { token: Some("t".into()), authorities: None });
    assert!(matches!(status(&url, &both).await, Err(Error::Request(_))));
}

#[tokio::test]
async fn stream_reconnects_with_a_renewed_token() {
    let stream = "200 OK\r\ncontent-type: text/event-stream\r\n\r\nevent: record\ndata: a\n\n";
    let (address, requests) = serve(stream, None).await;
    let issued = AtomicUsize::new(0);
    let options = trusting().token_source(move || {
        std::future::ready(Ok(format!("t{}\n", issued.fetch_add(1, Ordering::Relaxed))))
    });
    let client = Client::with_options(&[format!("http://{address}")], &options).unwrap();
    let take = |_: &str| Ok::<_, Error>(requests.lock().unwrap().len() < 2);
    client.follow(Some(1), None, take).await.unwrap();
    assert!(requests.lock().unwrap()[1].contains("authorization: bearer t1\r"));
}

#[tokio::test]
async fn sign_in_page_is_never_a_result() {
    let (page, _) = serve(SIGN_IN, None).await;
    assert!(matches!(client(&[page]).get("/v1/receipts/a").await, Err(Error::Form { .. })));
    let server = Server::new(&format!("http://{page}"), &Credentials::default()).unwrap();
    assert!(matches!(server.events("/v1/stream", LIMIT).await, Err(Error::Form { .. })));
    let response = server.get("/v1/genesis", LIMIT).await.unwrap();
    assert!(matches!(response.octets(), Err(Error::Form { .. })));
    let (good, _) = serve(OK, None).await;
    assert_eq!(client(&[page, good]).get("/v1/status").await.unwrap().body, "{}");
}

#[tokio::test]
async fn redirect_is_not_followed_and_names_its_target() {
    let moved = "301 Moved\r\nlocation: https://u:secret@ledger.test/v1?code=secret\r\n\r\n";
    let (address, _) = serve(moved, None).await;
    let response = client(&[address]).get("/v1/status").await.unwrap();
    let text = response.success().unwrap_err().to_string();
    assert!(text.contains("ledger.test/v1") && !text.contains("secret"), "{text}");
}

#[tokio::test]
async fn retry_after_holds_back_only_the_server_that_sent_it() {
    let (limited, requests) = serve("429 Too Many\r\nretry-after: 50\r\n\r\n", None).await;
    assert_eq!(client(&[limited]).get("/v1/status").await.unwrap().status, 429);
    let followed = client(&[limited]).follow(Some(1), None, |_| Ok::<_, Error>(true)).await;
    assert!(matches!(followed, Err(Error::Refused { .. })));
    // Attempts overlap only if the mock takes half a second to respond.
    assert!(requests.lock().unwrap().len() < 10);
    let (good, _) = serve(OK, None).await;
    assert_eq!(client(&[limited, good]).get("/v1/status").await.unwrap().status, 200);
}

#[tokio::test]
async fn post_is_retried_once_retry_after_has_passed() {
    let (listener, address, requests) = listen().await;
    tokio::spawn(async move {
        for response in ["503 Unavailable\r\nretry-after: 1\r\n\r\n", OK] {
            respond(listener.accept().await.unwrap().0, response, &requests).await;
        }
    });
    let response = client(&[address]).post("/v1/intake/audit", "text/plain", "".into()).await;
    assert_eq!(response.unwrap().status, 200);
}

#[tokio::test]
async fn post_passes_a_server_whose_retry_after_is_not_over() {
    let (limited, refused) = serve("429 Too Many\r\nretry-after: 50\r\n\r\n", None).await;
    let (listener, address, requests) = listen().await;
    tokio::spawn(async move {
        for response in ["503 Unavailable\r\n\r\n", OK] {
            respond(listener.accept().await.unwrap().0, response, &requests).await;
        }
    });
    let client = client(&[limited, address]);
    let response = client.post("/v1/intake/audit", "text/plain", "".into()).await;
    assert_eq!(response.unwrap().status, 200);
    assert_eq!(refused.lock().unwrap().len(), 1);
}
