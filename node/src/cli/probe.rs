//! A question to a running node's metrics port, as `cretoai-node health` and `ready` ask it.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

/// How long a probe waits.
const LIMIT: Duration = Duration::from_secs(3);
/// The largest answer to a probe, in bytes.
const ANSWER: u64 = 16 * 1024;

/// A plain HTTP GET to the metrics port: status and body.
pub(crate) fn ask(address: SocketAddr, path: &str) -> std::io::Result<(String, String)> {
    let mut stream = TcpStream::connect_timeout(&address, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.set_write_timeout(Some(LIMIT))?;
    stream.write_all(
        format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes(),
    )?;
    let mut answer = Vec::new();
    stream.take(ANSWER).read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer);
    let status = answer.split(' ').nth(1).unwrap_or_default();
    let sentence = answer.split("\r\n\r\n").nth(1).unwrap_or_default().trim();
    Ok((status.to_owned(), sentence.to_owned()))
}
