//! A bucket behind a proxy, with a self-signed certificate.

use crate::{bucket, chain::Chain, mock::Mock};
use cretoai_bucket::backend::{bucket::Bucket, environment::Environment};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::sync::Arc;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

/// Holds a self-signed CA certificate for `ledger.test`.
const CERTIFICATES: &str = "../crates/client/tests/certificates";

/// Starts a proxy whose tunnels all end at `mock`. Returns its URL.
async fn proxy(mock: Mock) -> String {
    let chain = vec![CertificateDer::from_pem_file(format!("{CERTIFICATES}/server.pem")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(format!("{CERTIFICATES}/server.key")).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            assert!(head.starts_with(b"CONNECT ledger.test:443 "));
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            if let Ok(stream) = acceptor.accept(stream).await {
                tokio::spawn(mock.clone().serve(stream));
            }
        }
    });
    url
}

#[tokio::test]
async fn self_signed_server_behind_https_proxy_is_accepted_only_if_named_as_ca() {
    let proxy = proxy(Mock::start("access-key").await).await;
    let environment = Environment::from_iter([("HTTPS_PROXY", proxy)]);
    let mut chain = Chain::new();
    chain.grow(1, 0);
    let backup = async |ca: &str| {
        let ca = Some(format!("{CERTIFICATES}/{ca}").into());
        let bucket = Bucket { ca, ..bucket("chains", "https://ledger.test") };
        chain.backup(&bucket.repository_with(chain.id, &environment).unwrap(), "prod").await
    };
    assert_eq!(backup("server.pem").await.unwrap().payloads, 1);
    let error = backup("client.pem").await.unwrap_err().to_string();
    assert!(error.contains("caConfigMap"), "{error}");
}
