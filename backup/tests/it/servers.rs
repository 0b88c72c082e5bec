//! The backup cycle on real servers, each started on loopback: SeaweedFS, MinIO and Azurite.

use crate::{bucket, chain::Chain, continuous::restored, exercise, run};
use base64::{Engine, prelude::BASE64_STANDARD};
use cretoai_backup::anchors::{Anchorer, check};
use cretoai_bucket::{
    backend::{bucket::Bucket, environment::Environment},
    commands::delete::delete_backup,
    inventory::Inventory,
    repository::Repository,
};
use cretoai_test_support::{paths, poll::until_true};
use cretoai_verify::anchor::Anchor;
use futures::TryStreamExt;
use http::{Request, response::Parts};
use http_body_util::BodyExt;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use jiff::Timestamp;
use md5::{Digest, Md5};
use object_store::{
    ObjectStoreExt,
    aws::{AwsAuthorizer, AwsCredential},
    azure::{AzureAccessKey, AzureAuthorizer, AzureCredential},
    client::{HttpRequest, HttpRequestBody},
};
use std::{
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpSocket},
    process::{Child, Command},
};

/// Ports that the kernel assigns to nobody else while their sockets live. A server can still listen
/// on them, because both sides set `SO_REUSEADDR`.
fn reserve_ports<const N: usize>() -> ([u16; N], [TcpSocket; N]) {
    let sockets = [(); N].map(|()| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        socket
    });
    (sockets.each_ref().map(|socket| socket.local_addr().unwrap().port()), sockets)
}

/// Starts a server in a temporary directory.
fn start(command: &mut Command) -> (Child, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    command.current_dir(&directory).env("HOME", directory.path()).kill_on_drop(true);
    let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let program = command.as_std().get_program().display();
    (child.unwrap_or_else(|error| panic!("{program}: {error}; run `make tools`")), directory)
}

/// The response, if the request succeeds.
async fn send(request: HttpRequest) -> Option<Parts> {
    let response = Client::builder(TokioExecutor::new()).build_http().request(request).await;
    Some(response.ok()?.into_parts().0).filter(|head| head.status.is_success())
}

async fn s3_request(request: http::request::Builder, body: &'static str) -> Option<Parts> {
    let request = request.header("content-md5", BASE64_STANDARD.encode(Md5::digest(body)));
    let mut request = request.body(HttpRequestBody::from(body.to_owned())).unwrap();
    let (key_id, secret_key) = ("access-key".into(), "secret-key".into());
    let credential = AwsCredential { key_id, secret_key, token: None };
    AwsAuthorizer::new(&credential, "s3", "us-east-1").try_authorize(&mut request, None).unwrap();
    send(request).await
}

async fn seaweedfs() -> (Bucket, (Child, TempDir)) {
    let (ports, _sockets) = reserve_ports::<10>();
    let mut weed = Command::new(paths::from_package("../scripts/lib/s3-server"));
    weed.args(["127.0.0.1", ".", "chains"])
        .args(ports.map(|port| port.to_string()))
        .envs([("AWS_ACCESS_KEY_ID", "access-key"), ("AWS_SECRET_ACCESS_KEY", "secret-key")]);
    let server = start(&mut weed);
    let bucket = bucket("chains", &format!("http://127.0.0.1:{}", ports[0]));
    // Retries would back off for up to 15 seconds while the server starts.
    let probe =
        Bucket { retry: Duration::ZERO, ..bucket.clone() }.repository(Chain::new().id).unwrap();
    until_true("SeaweedFS", async || probe.backups().list().await.is_ok()).await;
    (bucket, server)
}

#[tokio::test]
async fn seaweedfs_passes_the_backup_cycle() {
    let (bucket, _server) = seaweedfs().await;
    exercise(&bucket.repository(Chain::new().id).unwrap()).await;
    let encryption_key = Some("5e".repeat(32));
    let expiring = Bucket { prefix: "expiry".into(), encryption_key, ..bucket.clone() };
    crate::expiry::check_expiry(&expiring).await;
    let history = Bucket { prefix: "history".into(), ..bucket }.repository(Chain::new().id);
    crate::reader::check_lookups(&history.unwrap(), 20).await;
}

#[tokio::test]
#[ignore = "a benchmark"]
async fn reader_memory_by_archive_size() {
    let ((bucket, _server), chain_id) = (seaweedfs().await, Chain::new().id);
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, [7; 32]).unwrap();
    let mut peaks: Vec<f64> = Vec::new();
    for objects in [100, 1_000] {
        let bucket = Bucket { prefix: objects.to_string(), ..bucket.clone() };
        crate::reader::check_lookups(&bucket.repository(chain_id).unwrap(), objects).await;
        let (ports, _sockets) = reserve_ports::<2>();
        let [api, probes] = ports.map(|port| ([127, 0, 0, 1], port).into());
        let (process, _directory) = start(
            Command::new(paths::program("cretoai-backup"))
                .args([
                    "serve",
                    "--bucket=chains",
                    "--prefix",
                    &bucket.prefix,
                    "--endpoint",
                    &bucket.endpoint.unwrap(),
                ])
                .args([
                    format!("--chain-id={chain_id}"),
                    format!("--listen={api}"),
                    format!("--metrics-listen={probes}"),
                ])
                .arg("--history-key")
                .arg(key.path())
                .envs([
                    ("AWS_ACCESS_KEY_ID", "access-key"),
                    ("AWS_SECRET_ACCESS_KEY", "secret-key"),
                ]),
        );
        let ready =
            || Request::get(format!("http://{probes}/ready")).body(HttpRequestBody::empty());
        until_true("the reader", async || send(ready().unwrap()).await.is_some()).await;
        let reader = crate::reader::Served::at(api, probes);
        assert_eq!(reader.sequences("subject=user/3").await, [3]);
        assert_eq!(reader.sequences("").await, Vec::from_iter(1..=objects));
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", process.id().unwrap())).unwrap();
        let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap();
        println!("{objects} objects: {peak} KiB");
        peaks.push(peak.parse().unwrap());
    }
    println!("ratio: {:.2}", peaks[1] / peaks[0]);
}

#[tokio::test]
async fn minio_with_object_lock_locks_reused_objects_and_recovers_deleted_ones() {
    let ([port], _sockets) = reserve_ports::<1>();
    let _server = start(
        Command::new("minio")
            .args(["server", "data", "--address", &format!("127.0.0.1:{port}")])
            .envs([("MINIO_ROOT_USER", "access-key"), ("MINIO_ROOT_PASSWORD", "secret-key")])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")]),
    );
    let endpoint = format!("http://127.0.0.1:{port}");
    let url = format!("{endpoint}/chains");
    let create = || Request::put(&url).header("x-amz-bucket-object-lock-enabled", "true");
    until_true("MinIO", async || s3_request(create(), "").await.is_some()).await;
    let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
        <DefaultRetention><Mode>COMPLIANCE</Mode><Days>30</Days></DefaultRetention></Rule>\
        </ObjectLockConfiguration>";
    s3_request(Request::put(format!("{url}?object-lock")), rule).await.unwrap();
    let chain_id = Chain::new().id;
    let repository = bucket("chains", &endpoint).repository(chain_id).unwrap();
    exercise(&repository).await;

    let locked_until = async |name: String| -> Timestamp {
        let request = Request::head(format!("{url}/{name}"));
        let head = s3_request(request, "").await.unwrap();
        head.headers["x-amz-object-lock-retain-until-date"].to_str().unwrap().parse().unwrap()
    };
    let own = format!("some/team%20a/{chain_id}");
    let newest = repository.backups().list().await.unwrap().pop().unwrap().id;
    let end = locked_until(format!("{own}/backups/{newest}.json")).await;
    for object in repository.backups().manifest(&newest).await.unwrap().objects() {
        assert!(locked_until(format!("{own}/objects/{}", object.name())).await >= end);
    }

    // A restored chain has only its newest records, and continues the anchor log.
    let mut old = Chain::raised();
    let place = Bucket { prefix: "restored".into(), ..bucket("chains", &endpoint) };
    let ancestor = place.repository(old.id).unwrap();
    let id = old.grow(2, 0).grow(2, 0).verified_backup(&ancestor, "prod").await;
    let oldest = ancestor.backups().manifest(&id).await.unwrap().segments[0].object.name();
    let anchorer = async || {
        let anchorer = Anchorer::new(ancestor.clone(), &[7; 32], &[], None).unwrap();
        anchorer.open(&[old.id]).await.map(|()| anchorer)
    };
    anchorer().await.unwrap().anchor(Anchor::of_genesis(old.genesis()), 1).await.unwrap();
    // Locks are stated in seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut new = old.restored();
    new.grow(2, 0).first = 5;
    let descendant = place.repository(new.id).unwrap();
    let newest = new.verified_backup(&descendant, "prod").await;
    let end = locked_until(format!("restored/{}/backups/{newest}.json", new.id)).await;
    for name in [
        format!("{chain_id}/objects/{oldest}"),
        format!("{chain_id}/backups/{id}.json"),
        format!("anchors/{chain_id}/leaves/0"),
        format!("anchors/{chain_id}/key"),
    ] {
        assert!(locked_until(format!("restored/{name}")).await >= end, "{name}");
    }

    let store = bucket("chains", &endpoint).open().unwrap();
    let (before, since) =
        (repository.backups().list().await.unwrap(), Timestamp::now().to_string());
    // The server rounds times down.
    tokio::time::sleep(Duration::from_secs(1)).await;
    for object in store.list(None).try_collect::<Vec<_>>().await.unwrap() {
        store.delete(&object.location).await.unwrap();
        store.delete(&object.location).await.unwrap();
    }
    let variables = [
        ("AWS_ACCESS_KEY_ID", "access-key"),
        ("AWS_SECRET_ACCESS_KEY", "secret-key"),
        ("CRETO_BACKUP_BUCKET", "chains"),
        ("CRETO_BACKUP_PREFIX", "some/team a"),
        ("CRETO_BACKUP_ENDPOINT", &endpoint),
        ("CRETO_CHAIN_ID", &chain_id.to_string()),
    ];
    assert!(run(&["verify", "latest"], &variables).await.unwrap_err().contains("undelete"));
    run(&["undelete", "--since", &since], &variables).await.unwrap();
    assert_eq!(repository.backups().list().await.unwrap(), before);
    assert_eq!(restored(&repository).await, (13, 13));

    let error = anchorer().await.err().unwrap().to_string();
    assert!(error.contains("lost leaf 0"), "{error}");
    cretoai_bucket::commands::locks::undelete(&descendant, since.parse().unwrap()).await.unwrap();
    let inventory = Inventory::open(&descendant).await.unwrap().replay_all().await.unwrap();
    assert_eq!((inventory.first(), inventory.last(), inventory.holes()), (1, 6, vec![]));
    assert_eq!(check(&descendant, &[old.id]).await.unwrap()[0].anchors, Some(1));
}

/// Starts Azurite with the container `chains`, and returns its port and the account's key.
async fn azurite() -> (u16, String, (Child, TempDir)) {
    let ([port], _sockets) = reserve_ports::<1>();
    let key = BASE64_STANDARD.encode("account key");
    let server = start(
        Command::new("azurite-blob")
            .args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()])
            .args(["--inMemoryPersistence", "--disableTelemetry", "--silent"])
            .env("AZURITE_ACCOUNTS", format!("creto:{key}")),
    );
    until_true("Azurite", async || {
        let request =
            Request::put(format!("http://127.0.0.1:{port}/creto/chains?restype=container"));
        azure_request(request, &key).await.is_some()
    })
    .await;
    (port, key, server)
}

async fn azure_request(request: http::request::Builder, key: &str) -> Option<Parts> {
    let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(key).unwrap());
    let mut request = request.body(HttpRequestBody::empty()).unwrap();
    AzureAuthorizer::new(&credential, "creto").try_authorize(&mut request).unwrap();
    send(request).await
}

fn open_azure(name: &str, port: u16, key: &str) -> Repository {
    let environment =
        Environment::from_iter([("AZURE_STORAGE_ACCOUNT", "creto"), ("AZURE_STORAGE_KEY", key)]);
    let bucket = bucket(name, &format!("http://127.0.0.1:{port}/creto"));
    bucket.repository_with(Chain::new().id, &environment).unwrap()
}

#[tokio::test]
async fn azurite_passes_the_backup_cycle() {
    let (port, key, _server) = azurite().await;
    exercise(&open_azure("az://chains", port, &key)).await;
    let error =
        open_azure("az://absent", port, &key).backups().list().await.unwrap_err().to_string();
    assert!(error.contains("does not exist"), "{error}");
}

/// The statuses and codes that take the place of Azurite's next refusals.
type Refusals = Arc<Mutex<Vec<(&'static str, &'static str)>>>;

/// Starts a proxy for Azurite, and returns its port. Azurite has no retention policies, but refuses
/// to delete a leased blob, and the proxy changes the status and code of that response. It also
/// lists the entries of the trash as old.
async fn rewriting_proxy(port: u16, refusals: Refusals) -> u16 {
    let forward = move |mut request: axum::extract::Request| {
        let refusals = Arc::clone(&refusals);
        async move {
            *request.uri_mut() =
                format!("http://127.0.0.1:{port}{}", request.uri()).parse().unwrap();
            let client = Client::builder(TokioExecutor::new()).build_http();
            let (mut head, body) = client.request(request).await.unwrap().into_parts();
            let mut body = body.collect().await.unwrap().to_bytes();
            let text = String::from_utf8_lossy(&body).into_owned();
            if text.contains("/trash/</Prefix>") {
                // The real time moves into an element that no client reads.
                let old = "<Last-Modified>Wed, 01 Jan 2025 00:00:00 GMT</Last-Modified><Real>";
                let text = text.replace("</Last-Modified>", "</Real>");
                body = text.replace("<Last-Modified>", old).into();
                head.headers.remove("content-length");
            }
            if text.contains("HTTP/1.1 412")
                && let Some((status, code)) = refusals.lock().unwrap().pop()
            {
                let text = text.replace("HTTP/1.1 412", &format!("HTTP/1.1 {status}"));
                body = text.replace("LeaseIdMissing", code).into();
                head.headers.remove("content-length");
            }
            head.headers.remove("transfer-encoding");
            http::Response::from_parts(head, axum::body::Body::from(body))
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(forward)).into_future());
    own
}

#[tokio::test]
async fn azurite_delete_that_fails_inside_its_batch_is_retained_forbidden_or_retried() {
    let ((port, key, _server), refusals) = (azurite().await, Refusals::default());
    let proxy = rewriting_proxy(port, Arc::clone(&refusals)).await;
    let repository = open_azure("az://chains", proxy, &key);
    let id = Chain::new().grow(1, 0).verified_backup(&repository, "prod").await;
    delete_backup(&repository, &id).await.unwrap();
    let objects: Vec<_> =
        repository.dir().store_and_prefix().0.list(None).try_collect().await.unwrap();
    for entry in objects.iter().filter(|object| object.location.as_ref().contains("/trash/")) {
        let path = entry.location.as_ref().replace(' ', "%20");
        let lease = Request::put(format!("http://127.0.0.1:{port}/creto/chains/{path}?comp=lease"))
            .header("x-ms-lease-action", "acquire")
            .header("x-ms-lease-duration", "-1");
        azure_request(lease, &key).await.unwrap();
    }
    let empty = async |refusal| {
        refusals.lock().unwrap().push(refusal);
        cretoai_bucket::commands::trash::empty_trash(&repository, Default::default()).await
    };
    assert_eq!(empty(("409", "BlobImmutableDueToPolicy")).await.unwrap().deleted, 0);
    let denied = empty(("403", "AuthorizationPermissionMismatch")).await.unwrap_err();
    assert!(denied.is_forbidden(), "{denied}");
    // The second attempt meets the lease itself.
    let retried = empty(("503", "ServerBusy")).await.unwrap_err().to_string();
    assert!(retried.contains("LeaseIdMissing"), "{retried}");
    assert!(refusals.lock().unwrap().is_empty());
}
