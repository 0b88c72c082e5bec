//! Callers that show a token of an OpenID provider, or a certificate.

use crate::{
    access::events,
    metrics, token,
    world::{Gateway, Manner, World, gateway, server},
};
use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use axum::{Json, Router, body::Body, routing::get};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use cretoai_client::{Credentials, Server};
use cretoai_serve::{Arriving, Limits, Listener, Watch};
use hyper::Request;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use serde_json::{Value, json};
use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::watch,
    task::JoinHandle,
};
use tokio_rustls::TlsConnector;
use tower::ServiceExt;

pub const CERTIFICATES: &str = "tests/certificates";

pub fn pem(name: &str) -> String {
    std::fs::read_to_string(format!("{CERTIFICATES}/{name}")).unwrap()
}

fn chain(name: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem(name).as_bytes()).map(Result::unwrap).collect()
}

fn secret(name: &str) -> PrivateKeyDer<'static> {
    PrivateKeyDer::from_pem_slice(pem(name).as_bytes()).unwrap()
}

struct Unwatched;

impl Watch for Unwatched {
    fn refused(&self, _: &'static str) {}
}

/// An OpenID provider with one key.
struct Provider {
    issuer: String,
    key: EcdsaKeyPair,
    id: &'static str,
    /// The keys that it publishes.
    keys: Arc<Mutex<Value>>,
    served: JoinHandle<()>,
}

/// The published keys of a provider that signs with this one.
fn published(id: &str, key: &EcdsaKeyPair) -> Value {
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let (x, y) = (BASE64.encode(x), BASE64.encode(y));
    // The first two are none with which the gateway may verify a token.
    json!({ "keys": [
        { "kty": "EC", "crv": "P-256", "kid": id, "use": "enc", "x": y, "y": x },
        { "kty": "of tomorrow", "kid": 1 },
        { "kty": "EC", "crv": "P-256", "kid": id, "use": "sig", "x": x, "y": y },
    ] })
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.served.abort();
    }
}

impl Provider {
    async fn new() -> Self {
        let tls = ServerConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain("localhost.pem"), secret("localhost.key"))
        .unwrap();
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(any, "any", Limits::new(64)).await.unwrap().with_tls(tls);
        let issuer = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let id = "1";
        let keys = Arc::new(Mutex::new(published(id, &key)));
        let newest = Arc::clone(&keys);
        let about = json!({
            "issuer": issuer, "jwks_uri": format!("{issuer}/keys"),
            "token_endpoint": format!("{issuer}/token"), "end_session_endpoint": "javascript:0",
        });
        let api = Router::new()
            .route("/.well-known/openid-configuration", get(async move || Json(about)))
            .route("/keys", get(async move || Json(newest.lock().unwrap().clone())));
        let service = move |request: Request<Arriving>| {
            let answer = api.clone().oneshot(request.map(Body::new));
            async move { answer.await.unwrap() }
        };
        let served = tokio::spawn(async move {
            let (_open, closing) = watch::channel(false);
            listener.serve(service, Arc::new(Unwatched), closing).await;
        });
        Self { issuer, key, id, keys, served }
    }

    /// Signs with another key from now on, and publishes that one alone.
    fn renew(&mut self) {
        self.key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        self.id = "2";
        *self.keys.lock().unwrap() = published(self.id, &self.key);
    }

    /// A token with these claims beside those that every token needs.
    fn token(&self, key: &EcdsaKeyPair, changed: &Value) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let mut claims = json!({
            "iss": self.issuer, "aud": "ledger", "sub": "ada", "exp": now + 600,
            "groups": ["staff", "auditors"],
        });
        claims.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        let part = |value: &Value| BASE64.encode(value.to_string());
        let signed =
            format!("{}.{}", part(&json!({ "alg": "ES256", "kid": self.id })), part(&claims));
        let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature))
    }
}

/// The status of the answer to the holder of a token.
async fn read(gateway: &Gateway, token: String) -> u16 {
    get_with(gateway, "/v1/records", token).await.status.as_u16()
}

async fn get_with(gateway: &Gateway, path: &str, token: String) -> cretoai_client::Answer {
    let credentials = Credentials { token: Some(token), authorities: None };
    let server = Server::new(&format!("http://{}", gateway.clients), &credentials).unwrap();
    server.get(path, Duration::from_secs(5)).await.unwrap()
}

async fn gateway_with_tokens(world: &World, tokens: &str, more: &[&str]) -> (Gateway, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    std::fs::write(&file, tokens).unwrap();
    let arguments = [&["--tokens", file.to_str().unwrap()], more].concat();
    (gateway(world, &arguments).await.1, directory)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_not_called_invalid_while_its_provider_does_not_answer() {
    let (world, mut provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    provider.served.abort();
    assert!((&mut provider.served).await.is_err(), "the provider is gone");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens.toml");
    let issuer = &provider.issuer;
    let text = format!("[[oidc]]\nissuer = '{issuer}'\naudience = 'ledger'\nroles = ['read']\n");
    std::fs::write(&file, text).unwrap();
    let (_, gateway) = gateway(&world, &["--tokens", file.to_str().unwrap()]).await;
    assert_eq!(read(&gateway, provider.token(&provider.key, &json!({}))).await, 503);
    let other = json!({ "iss": "https://elsewhere.example" });
    assert_eq!(read(&gateway, provider.token(&provider.key, &other)).await, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_of_a_provider_counts_if_all_of_it_holds() {
    let (world, provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens.toml");
    let text = format!(
        "[[oidc]]\nissuer = '{}'\naudience = 'ledger'\nroles = ['read']\n\
         claims = {{ sub = 'ada', groups = 'auditors' }}\nauthorities = '''{}'''\n",
        provider.issuer,
        pem("authority.pem")
    );
    std::fs::write(&file, text).unwrap();
    let (_, gateway) = gateway(&world, &["--tokens", file.to_str().unwrap()]).await;
    let status = async |token: String| read(&gateway, token).await;
    let valid = provider.token(&provider.key, &json!({}));
    assert_eq!(status(valid.clone()).await, 200, "a gateway that is ready has the keys");
    for changed in [
        json!({ "iss": "https://elsewhere.example" }),
        json!({ "aud": "shop" }),
        json!({ "aud": null }),
        json!({ "sub": "eve" }),
        json!({ "exp": 1_700_000_000 }),
        json!({ "exp": null }),
        json!({ "nbf": 9_000_000_000_u64 }),
        json!({ "groups": ["staff"] }),
        json!({ "groups": null }),
    ] {
        assert_eq!(status(provider.token(&provider.key, &changed)).await, 401, "{changed}");
    }
    let other = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    assert_eq!(status(provider.token(&other, &json!({}))).await, 401, "another key signed it");
    let unsigned = BASE64.encode(json!({ "alg": "none", "kid": "1" }).to_string());
    let claims = valid.split('.').nth(1).unwrap();
    assert_eq!(status(format!("{unsigned}.{claims}.")).await, 401, "nobody signed it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_selects_the_topics_and_a_token_without_it_reaches_no_later_entry() {
    let (world, provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    let entry = format!(
        "[[oidc]]\nissuer = '{}'\naudience = 'ledger'\nroles = ['read']\nauthorities = '''{}'''\n",
        provider.issuer,
        pem("authority.pem")
    );
    let tokens = format!("{entry}topic_claim = 'tenant'\ntopic_template = '{{}}/*'\n{entry}");
    let (gateway, _directory) = gateway_with_tokens(&world, &tokens, &[]).await;
    for (tenant, topic, status) in [
        (json!("acme"), "acme/orders", 200),
        (json!("acme"), "acme2/orders", 403),
        (json!(["acme", "beta"]), "beta/orders", 200),
        (json!(""), "/orders", 401),
        (json!(null), "acme/orders", 401),
    ] {
        let token = provider.token(&provider.key, &json!({ "tenant": tenant }));
        let response = get_with(&gateway, &format!("/v1/records?topic={topic}"), token).await;
        assert_eq!(response.status, status, "{tenant} {topic}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explorer_is_offered_each_sign_in_once_and_may_call_its_token_endpoint() {
    let (world, provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    let issuer = &provider.issuer;
    let entry = format!(
        "[[oidc]]\nissuer = '{issuer}'\naudience = 'ledger'\nroles = ['read']\n\
         authorities = '''{}'''\nsign_in = {{ client_id = 'explorer', label = 'Staff' }}\n",
        pem("authority.pem")
    );
    let (gateway, _directory) = gateway_with_tokens(&world, &entry.repeat(2), &[]).await;
    let get = async |path| server(gateway.clients).get(path, Duration::from_secs(5)).await.unwrap();
    let expected = json!([{
        "label": "Staff", "clientId": "explorer", "parameters": { "scope": "openid profile email" },
        "metadata": { "issuer": issuer, "token_endpoint": format!("{issuer}/token") },
    }]);
    assert_eq!(get("/page/sign-in.json").await.json::<Value>().unwrap(), expected);
    let page = get("/").await;
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.contains(&format!("; connect-src 'self' {issuer};")), "{policy}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_may_sign_with_a_new_key() {
    let (world, mut provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens.toml");
    let text = format!(
        "[[oidc]]\nissuer = '{}'\naudience = 'ledger'\nroles = ['read']\n\
         authorities = '''{}'''\n",
        provider.issuer,
        pem("authority.pem")
    );
    std::fs::write(&file, text).unwrap();
    let (_, gateway) = gateway(&world, &["--tokens", file.to_str().unwrap()]).await;
    let old = provider.token(&provider.key, &json!({}));
    assert_eq!(read(&gateway, old.clone()).await, 200);
    provider.renew();
    let accepts = async || read(&gateway, provider.token(&provider.key, &json!({}))).await == 200;
    cretoai_test_support::poll::until_true("the new key", accepts).await;
    assert_ne!(read(&gateway, old).await, 200, "the provider has withdrawn that key");
}

/// The TLS settings of a client that trusts the gateway, with this certificate or none.
pub fn tls_client(certificate: Option<&str>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain("authority.pem"));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    match certificate {
        Some(name) => config
            .with_client_auth_cert(chain(&format!("{name}.pem")), secret(&format!("{name}.key")))
            .unwrap(),
        None => config.with_no_client_auth(),
    }
}

/// The first line of the answer to a client with this certificate, if it gets one.
async fn first_line(gateway: &Gateway, certificate: Option<&str>) -> Option<String> {
    let config = tls_client(certificate);
    let tcp = TcpStream::connect(gateway.clients).await.unwrap();
    let name = "localhost".try_into().unwrap();
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.ok()?;
    let request = b"GET /v1/records HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.ok()?;
    String::from_utf8_lossy(&answer).lines().next().map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_counts_if_its_authority_and_its_name_are_in_the_file() {
    let world = World::new([Manner::Honest; 4]).await;
    let folder = tempfile::tempdir().unwrap();
    for (dns, authority, expected) in [
        ("shop.example.com", "clients.pem", Some("HTTP/1.1 200 OK")),
        ("bank.example.com", "clients.pem", Some("HTTP/1.1 401 Unauthorized")),
        ("shop.example.com", "authority.pem", None),
    ] {
        let file = folder.path().join("tokens.toml");
        let text = format!(
            "authorities = '''{}'''\n[[certificate]]\nname = 'shop'\ndns = '{dns}'\n\
             roles = ['read']\n",
            pem(authority)
        );
        std::fs::write(&file, text).unwrap();
        let (certificate, key) =
            (format!("{CERTIFICATES}/localhost.pem"), format!("{CERTIFICATES}/localhost.key"));
        let tokens = file.to_str().unwrap();
        let arguments = ["--tokens", tokens, "--tls-certificate", &certificate, "--tls-key", &key];
        let (_, gateway) = gateway(&world, &arguments).await;
        let told = first_line(&gateway, Some("shop")).await;
        assert_eq!(told.as_deref(), expected, "{dns} of {authority}");
        let without = first_line(&gateway, None).await;
        assert_eq!(without.as_deref(), Some("HTTP/1.1 401 Unauthorized"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_token_names_the_failed_check_in_response_and_metric() {
    let (world, provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    let entry = |audience: &str| {
        format!(
            "[[oidc]]\nissuer = '{}'\naudience = '{audience}'\nroles = ['read']\n\
             authorities = '''{}'''\n[oidc.claims]\nrealm_access.roles = 'auditor'\n\
             email_verified = true\nscope = 'ledger:read'\n",
            provider.issuer,
            pem("authority.pem")
        )
    };
    let entries = [entry("archive"), entry("ledger"), entry("billing")].concat();
    let (gateway, _directory) = gateway_with_tokens(&world, &entries, &[]).await;
    let with = |changed: Value| {
        let mut claims = json!({
            "realm_access": { "roles": ["auditor"] }, "email_verified": true,
            "scope": "openid ledger:read",
        });
        claims.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        provider.token(&provider.key, &claims)
    };
    assert_eq!(read(&gateway, with(json!({}))).await, 200);
    let other = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    for (token, reason, named) in [
        ("guess".to_owned(), "unknown_token", "not known"),
        (with(json!({ "iss": "https://elsewhere.example" })), "issuer", "(iss)"),
        (provider.token(&other, &json!({})), "signature", "signature"),
        (with(json!({ "exp": 1_700_000_000 })), "expired", "(exp)"),
        (with(json!({ "nbf": 9_000_000_000_u64 })), "not_yet_valid", "(nbf)"),
        (with(json!({ "sub": null })), "subject", "(sub)"),
        (with(json!({ "aud": "account" })), "audience", "(aud)"),
        (with(json!({ "realm_access": { "roles": [] } })), "claim", "realm_access.roles"),
    ] {
        let problem = get_with(&gateway, "/v1/records", token).await.problem().unwrap();
        assert_eq!((problem.status, problem.code.as_str()), (401, "unauthorized"), "{reason}");
        assert!(problem.detail.contains(named), "{reason}: {}", problem.detail);
        assert!(!problem.detail.contains("auditor"), "the expected value stays private");
        let series = format!("cretoai_api_auth_failures_total{{reason=\"{reason}\"}} 1\n");
        assert!(metrics(&gateway).await.contains(&series), "{series}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cors_is_off_by_default_and_admits_only_listed_origins() {
    const APP: &str = "https://app.example.com";
    const ALLOW_ORIGIN: &str = "access-control-allow-origin";
    let world = World::new([Manner::Honest; 4]).await;
    let tokens = token("app", "roles = ['read']");
    let call = async |gateway: &Gateway, method: &str, origin: &str, more: (&str, &str)| {
        let request = Request::builder().method(method).uri("/v1/records");
        let request = request.header("origin", origin).header(more.0, more.1);
        let request = request.body(bytes::Bytes::new()).unwrap();
        server(gateway.clients).call(request, Duration::from_secs(5)).await.unwrap()
    };
    let (asks, bearer) = (("access-control-request-method", "POST"), "authorization");

    let (off, _directory) = gateway_with_tokens(&world, &tokens, &[]).await;
    let preflight = call(&off, "OPTIONS", APP, asks).await;
    assert_eq!((preflight.status.as_u16(), preflight.header(ALLOW_ORIGIN)), (401, None));

    let origins = ["--cors-origin", "http://localhost:5173, https://app.example.com/"];
    let (on, _directory) = gateway_with_tokens(&world, &tokens, &origins).await;
    let preflight = call(&on, "OPTIONS", APP, asks).await;
    assert_eq!((preflight.status.as_u16(), preflight.header(ALLOW_ORIGIN)), (204, Some(APP)));
    let allowed = preflight.header("access-control-allow-headers").unwrap();
    for name in ["Authorization", "Content-Type", "Idempotency-Key", "Valid-Until"] {
        assert!(allowed.contains(name), "{allowed}");
    }
    for (token, status) in [("Bearer app", 200), ("Bearer guess", 401)] {
        let response = call(&on, "GET", APP, (bearer, token)).await;
        assert_eq!((response.status.as_u16(), response.header(ALLOW_ORIGIN)), (status, Some(APP)));
        assert!(response.header("access-control-expose-headers").unwrap().contains("Retry-After"));
        assert!(response.headers.get_all("vary").iter().any(|name| name == "Origin"));
    }
    let other = "https://app.example.com.other.example";
    let preflight = call(&on, "OPTIONS", other, asks).await;
    assert_eq!((preflight.status.as_u16(), preflight.header(ALLOW_ORIGIN)), (403, None));
    assert_eq!(call(&on, "GET", other, (bearer, "Bearer app")).await.header(ALLOW_ORIGIN), None);
    assert_eq!(call(&on, "GET", APP, asks).await.status, 401, "only OPTIONS is a preflight");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audience_may_be_in_another_claim() {
    let (world, provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    let entry = format!(
        "[[oidc]]\nissuer = '{}'\naudience = 'ledger'\naudience_claim = 'client_id'\n\
         roles = ['read']\nauthorities = '''{}'''\n",
        provider.issuer,
        pem("authority.pem")
    );
    let (gateway, _directory) = gateway_with_tokens(&world, &entry, &[]).await;
    for (claims, status) in [(json!({ "aud": null, "client_id": "ledger" }), 200), (json!({}), 401)]
    {
        assert_eq!(read(&gateway, provider.token(&provider.key, &claims)).await, status);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_group_and_ungranted_wildcard_are_recorded_as_denied_with_the_person() {
    let (world, provider) = (World::new([Manner::Honest; 4]).await, Provider::new().await);
    (0..3).for_each(|number| world.decide(number));
    let entry = format!(
        "[[oidc]]\nissuer = '{}'\naudience = 'ledger'\nroles = ['read']\nauthorities = '''{}'''\n\
         topics = ['orders']\nclaims = {{ groups = 'auditors' }}\n",
        provider.issuer,
        pem("authority.pem")
    );
    let (gateway, _directory) =
        gateway_with_tokens(&world, &entry, &["--access-record=required"]).await;
    for (claims, topic) in [
        (json!({"sub": "bob", "groups": ["staff"]}), "orders"),
        (json!({"aud": "other"}), "orders"),
        (json!({}), "pay*ll"),
        (json!({}), "*roll"),
    ] {
        let token = provider.token(&provider.key, &claims);
        get_with(&gateway, &format!("/v1/entries?q=topic:{topic}"), token).await;
    }
    let brief = |event: &Value| {
        json!([event["actorId"], event["result"], event["topics"], event["topicPrefixes"]])
    };
    let expected = json!([
        ["bob", "denied", ["orders"], null],
        ["ada", "denied", [], ["pay"]],
        ["ada", "denied", ["*"], null],
    ]);
    assert_eq!(events(&world, "creto.access").iter().map(brief).collect::<Value>(), expected);
}
