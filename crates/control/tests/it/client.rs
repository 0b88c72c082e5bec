//! The client against a server that drops connections during the handshake.

use cretoai_control::{
    api::CONTROL_ALPN,
    client::{ControlClient, ControlError},
    keys::SecretKey,
    tls::server_config,
};
use cretoai_types::{Epoch, EpochStep, PublicKey};
use std::sync::Arc;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

/// Calls a server that drops its first connections.
async fn call_after_drops(drops: usize) -> Result<Vec<EpochStep>, ControlError> {
    let key = SecretKey::from_seed(&[1; 32]).unwrap();
    let config = server_config(&key, Arc::new(|_: &PublicKey| true), CONTROL_ALPN).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for _ in 0..drops {
            drop(listener.accept().await.unwrap());
        }
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap();
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n\0\0\0\0").await.unwrap();
        stream.shutdown().await.unwrap();
    });
    ControlClient::new(&key).unwrap().epoch_ends(address, Epoch(0)).await
}

#[tokio::test]
async fn interrupted_handshake_is_retried() {
    assert_eq!(call_after_drops(2).await.unwrap(), []);
}

#[tokio::test]
async fn handshake_that_is_always_interrupted_does_not_blame_the_key() {
    let error = call_after_drops(usize::MAX).await.unwrap_err();
    assert!(matches!(error, ControlError::Handshake { .. }), "{error}");
    assert!(!error.to_string().contains("key"), "{error}");
}
