//! One request at a time, on an HTTP/1.1 connection or on a stream of an HTTP/2 connection.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use h2::client::SendRequest;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

/// The name in the gateway's certificate.
pub(super) const HOST: &str = "localhost";

/// A request that is built ahead, for both protocols.
pub(super) struct Request {
    http1: Bytes,
    head: hyper::Request<()>,
    body: Bytes,
}

impl Request {
    pub(super) fn post(path: &str, token: &str, content_type: &str, body: &[u8]) -> Result<Self> {
        let head = hyper::Request::post(format!("https://{HOST}{path}"))
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .header(CONTENT_TYPE, content_type)
            .header(CONTENT_LENGTH, body.len())
            .body(())?;
        let mut text = format!("POST {path} HTTP/1.1\r\nhost: {HOST}\r\n");
        for (name, value) in head.headers() {
            text.extend([name.as_str(), ": ", value.to_str()?, "\r\n"]);
        }
        text.push_str("\r\n");
        let http1 = Bytes::from([text.as_bytes(), body].concat());
        Ok(Self { body: http1.slice(text.len()..), http1, head })
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

async fn dial(
    target: SocketAddr,
    tls: Option<&TlsConnector>,
    alpn: &str,
) -> Result<Box<dyn Socket>> {
    let tcp = TcpStream::connect(target).await?;
    tcp.set_nodelay(true)?;
    Ok(match tls {
        Some(tls) => {
            Box::new(tls.with_alpn(vec![alpn.into()]).connect(HOST.try_into()?, tcp).await?)
        }
        None => Box::new(tcp),
    })
}

enum Transport {
    Http1(Box<dyn Socket>),
    Http2(SendRequest<Bytes>),
}

pub(super) struct Connection {
    transport: Transport,
    response: Vec<u8>,
}

impl Connection {
    pub(super) async fn http1(target: SocketAddr, tls: Option<&TlsConnector>) -> Result<Self> {
        let (mut socket, mut response) = (dial(target, tls, "http/1.1").await?, Vec::new());
        // A server soon closes a connection that has carried no request.
        let request = format!("GET /docs HTTP/1.1\r\nhost: {HOST}\r\n\r\n");
        exchange_http1(&mut *socket, request.as_bytes(), &mut response).await?;
        Ok(Self { transport: Transport::Http1(socket), response })
    }

    pub(super) async fn http2(target: SocketAddr, tls: Option<&TlsConnector>) -> Result<Self> {
        let (sender, driver) = h2::client::Builder::new()
            .initial_connection_window_size(16 << 20)
            .handshake(dial(target, tls, "h2").await?)
            .await?;
        tokio::spawn(driver);
        Ok(Self { transport: Transport::Http2(sender), response: Vec::new() })
    }

    /// Returns a handle for another concurrent request, if this is an HTTP/2 connection.
    pub(super) fn share(&self) -> Option<Self> {
        let Transport::Http2(sender) = &self.transport else { return None };
        Some(Self { transport: Transport::Http2(sender.clone()), response: Vec::new() })
    }

    /// Sends a request, and returns the status and the body of its response.
    pub(super) async fn exchange(&mut self, request: &Request) -> Result<(u16, &str)> {
        let response = &mut self.response;
        response.clear();
        let (status, body) = match &mut self.transport {
            Transport::Http1(socket) => {
                exchange_http1(&mut **socket, &request.http1, response).await?
            }
            Transport::Http2(sender) => (exchange_http2(sender, request, response).await?, 0),
        };
        Ok((status, str::from_utf8(&response[body..])?))
    }
}

/// Returns the status, and the offset of the body in `response`.
async fn exchange_http1(
    socket: &mut dyn Socket,
    request: &[u8],
    response: &mut Vec<u8>,
) -> Result<(u16, usize)> {
    socket.write_all(request).await?;
    socket.flush().await?;
    loop {
        response.reserve(1 << 10);
        ensure!(socket.read_buf(response).await? > 0, "the server hung up");
        // A read may end within a character.
        let Ok(text) = str::from_utf8(response) else { continue };
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        if body.len() >= length.context("a response has no length")?.parse()? {
            let status = head.split(' ').nth(1).context("a response has no status")?;
            return Ok((status.parse()?, text.len() - body.len()));
        }
    }
}

/// Returns the status, and appends the body to `body`.
async fn exchange_http2(
    sender: &mut SendRequest<Bytes>,
    request: &Request,
    body: &mut Vec<u8>,
) -> Result<u16> {
    std::future::poll_fn(|context| sender.poll_ready(context)).await?;
    let (response, mut upload) = sender.send_request(request.head.clone(), false)?;
    upload.send_data(request.body.clone(), true)?;
    let mut response = response.await?;
    while let Some(chunk) = response.body_mut().data().await.transpose()? {
        response.body_mut().flow_control().release_capacity(chunk.len())?;
        body.extend_from_slice(&chunk);
    }
    Ok(response.status().as_u16())
}
