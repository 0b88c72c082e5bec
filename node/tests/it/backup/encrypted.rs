//! Backups that only the holder of a key can read, and servers that have to prove who they are.

use super::{Bucket, Chain, S3};
use cretoai_bucket::{
    BackupError,
    commands::{file, verify::verify},
    format::key::BackupKey,
};
use cretoai_types::Hash;
use object_store::{ObjectStoreExt, path::Path};
use rustls::{
    ServerConfig, ServerConnection,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::{
    io::{Read, Write},
    sync::Arc,
    time::Duration,
};
use tokio::{io::AsyncReadExt, net::TcpListener};

const CERTIFICATES: &str = "../gateway/tests/certificates";

/// Starts a server that has no object, and a certificate for localhost. Returns its port.
fn tls_server() -> u16 {
    let pem = |name: &str| std::fs::read(format!("{CERTIFICATES}/{name}")).unwrap();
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
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.unwrap();
            let mut tls = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = rustls::Stream::new(&mut tls, &mut client);
            // A client that does not accept the certificate sends no request.
            if stream.read(&mut [0; 4096]).is_ok_and(|length| length > 0) {
                let answer = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n";
                stream.write_all(answer.as_bytes()).unwrap();
            }
        }
    });
    port
}

#[tokio::test]
async fn a_server_is_believed_if_the_authority_that_the_user_names_signed_its_certificate() {
    let (s3, port) = (S3::start().await, tls_server());
    let read = async |authority: &str| {
        let bucket = Bucket {
            endpoint: Some(format!("https://localhost:{port}")),
            ca: Some(format!("{CERTIFICATES}/{authority}").into()),
            retry: Duration::from_millis(100),
            ..s3.bucket()
        };
        bucket
            .repository(Hash::ZERO)
            .unwrap()
            .backups()
            .noted_view("none", cretoai_bucket::listing::Paging::Eager)
            .await
            .unwrap_err()
            .to_string()
    };
    let answered = read("authority.pem").await;
    assert!(answered.contains("is not in the bucket"), "{answered}");
    let refused = read("clients.pem").await;
    assert!(refused.contains("caConfigMap"), "{refused}");
}

#[tokio::test]
async fn the_server_is_told_which_of_its_own_keys_encrypts() {
    let (s3, listener) = tokio::join!(S3::start(), TcpListener::bind("127.0.0.1:0"));
    let listener = listener.unwrap();
    let endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    let bucket = Bucket { endpoint, kms_key: Some("alias/chains".into()), ..s3.bucket() };
    let (store, place) = (bucket.open().unwrap(), Path::from("object"));
    let asked = async {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.windows(4).any(|part| part == b"\r\n\r\n") {
            client.read_buf(&mut request).await.unwrap();
        }
        String::from_utf8_lossy(&request).to_lowercase()
    };
    let request = tokio::select! {
        request = asked => request,
        written = store.put(&place, "content".into()) => panic!("{written:?}"),
    };
    assert!(request.contains("x-amz-server-side-encryption: aws:kms"), "{request}");
    assert!(request.contains("kms-key-id: alias/chains"), "{request}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_backup_is_read_with_its_key_and_refused_without() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    let with = |key: Option<&str>| Bucket { encryption_key: key.map(Into::into), ..s3.bucket() };
    let repository = |key: Option<&str>| with(key).repository(chain.id).unwrap();
    let (key, other) = ("1a".repeat(32), "2b".repeat(32));
    let [id, other_id] = [&key, &other].map(|key| BackupKey::read(key).unwrap().id().to_string());
    let sealed = repository(Some(&key));

    // The bucket has the same content already, and everybody can read it there.
    chain.grow(2).await;
    let open = chain.backup(1, &repository(None)).await.unwrap();
    let made = chain.backup(2, &sealed).await.unwrap();
    assert_eq!((made.sequence, made.new_data), (open.sequence, made.size));
    let manifest = sealed.backups().manifest(&made.id).await.unwrap();
    assert!(manifest.objects().all(|object| object.name().ends_with(&id)), "{manifest:?}");

    for (given, words) in [(None, "no key"), (Some(other.as_str()), other_id.as_str())] {
        let refused = verify(&repository(given), &made.id, None).await.unwrap_err();
        assert!(matches!(refused, BackupError::Key { .. }), "{refused}");
        let refused = refused.to_string();
        assert!(refused.contains(&id) && refused.contains(words), "{refused}");
    }
    assert!(with(Some("")).repository(chain.id).is_err(), "an empty key is no key");
    assert_eq!(verify(&sealed, &made.id, None).await.unwrap().payloads, 2);
    verify(&sealed, &open.id, None).await.unwrap();

    // A file of it needs no key. The bucket that it goes into gets it encrypted again.
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("backup.tar.zst");
    file::export(&sealed, &made.id, &path).await.unwrap();
    assert_eq!(file::verify(&path, chain.id).unwrap().payloads, 2);
    let elsewhere = |key: Option<&str>| {
        Bucket { prefix: "elsewhere".into(), ..with(key) }.repository(chain.id).unwrap()
    };
    let refused = file::import(&elsewhere(None), &path).await.unwrap_err();
    assert!(matches!(refused, BackupError::Key { .. }), "{refused}");
    file::import(&elsewhere(Some(&key)), &path).await.unwrap();
    assert_eq!(verify(&elsewhere(Some(&key)), &made.id, None).await.unwrap().payloads, 2);

    // With another key it is another backup, on which the next one with that key builds.
    let next = elsewhere(Some(&other));
    let moved = file::import(&next, &path).await.unwrap();
    assert_ne!(moved, made.id);
    assert_eq!(verify(&next, &moved, None).await.unwrap().payloads, 2);
    assert_eq!(chain.backup(3, &next).await.unwrap().new_data, 0, "it goes on after that one");
    chain.node.stop().await;
}
