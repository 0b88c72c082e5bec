//! `cretoai-operator relay`: gives `kubectl creto restore` of releases before 0.7 the network of a
//! pod. Later plugins run `cretoai-backup proxy` instead.
//!
//! A client sends `HOST:PORT` and a line feed. The response is an empty line, after which bytes
//! pass unchanged, or a line with the error. The relay listens on loopback, so only a
//! port-forward reaches it, and TLS to the bucket ends at the client.

use cretoai_crds::RELAY_PORT;
use std::{io, net::Ipv4Addr, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    time::timeout,
};

const MAX_TARGET_BYTES: u64 = 300;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves until the process ends.
///
/// # Errors
/// If the port is not available.
pub async fn run() -> io::Result<()> {
    serve(TcpListener::bind((Ipv4Addr::LOCALHOST, RELAY_PORT)).await?).await
}

async fn serve(listener: TcpListener) -> io::Result<()> {
    loop {
        tokio::spawn(forward(BufReader::new(listener.accept().await?.0)));
    }
}

async fn forward(mut client: BufReader<TcpStream>) -> io::Result<()> {
    let connect = async {
        let mut target = String::new();
        (&mut client).take(MAX_TARGET_BYTES).read_line(&mut target).await?;
        TcpStream::connect(target.trim_end()).await
    };
    match timeout(CONNECT_TIMEOUT, connect).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(mut server) => {
            client.write_all(b"\n").await?;
            copy_bidirectional(&mut client, &mut server).await.map(drop)
        }
        Err(error) => client.write_all(format!("{error}\n").as_bytes()).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bytes_pass_both_ways_and_a_bad_target_gets_an_error() -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        tokio::spawn(serve(listener));
        // The relay is its own first target.
        let (mut client, mut response) = (TcpStream::connect(address).await?, String::new());
        client.write_all(format!("{address}\nno port\n").as_bytes()).await?;
        client.read_to_string(&mut response).await?;
        assert_eq!(response, "\ninvalid socket address\n");
        Ok(())
    }
}
