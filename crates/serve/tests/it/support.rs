//! A small service on a real port, and callers of it.

use bytes::Bytes;
use cretoai_serve::{Arriving, Limits, Listener, Watch};
use cretoai_test_support::poll::within;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
};
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    sync::{Semaphore, watch},
};

/// The size of the answers to `GET /large` and `GET /events`.
pub const LARGE: usize = 256 * 1024;

#[derive(Default)]
pub struct Counts {
    pub open: AtomicUsize,
    refused: Mutex<HashMap<&'static str, usize>>,
}

impl Counts {
    pub fn of(&self, reason: &str) -> usize {
        self.refused.lock().unwrap().get(reason).copied().unwrap_or_default()
    }
}

impl Watch for Counts {
    fn open(&self, connections: usize) {
        self.open.store(connections, Ordering::Relaxed);
    }

    fn refused(&self, reason: &'static str) {
        *self.refused.lock().unwrap().entry(reason).or_default() += 1;
    }
}

pub struct Served {
    pub at: SocketAddr,
    pub counts: Arc<Counts>,
    pub close: watch::Sender<bool>,
    pub ended: tokio::task::JoinHandle<()>,
}

async fn answer(request: Request<Arriving>) -> Response<Full<Bytes>> {
    let path = request.uri().path().to_owned();
    let (status, body) = match path.as_str() {
        "/large" => (StatusCode::OK, Bytes::from(vec![7; LARGE])),
        "/events" => {
            let mut stream = Response::new(Full::new(Bytes::from(vec![7; LARGE])));
            let kind = HeaderValue::from_static("text/event-stream");
            stream.headers_mut().insert(CONTENT_TYPE, kind);
            return stream;
        }
        "/sleep" => {
            tokio::time::sleep(Duration::from_millis(300)).await;
            (StatusCode::OK, Bytes::from_static(b"slept"))
        }
        "/bad" => (StatusCode::BAD_REQUEST, Bytes::from_static(b"the service says no")),
        "/refuse" => (StatusCode::UNSUPPORTED_MEDIA_TYPE, Bytes::from_static(b"not this")),
        _ => match request.into_body().collect().await {
            Ok(body) => (StatusCode::OK, body.to_bytes()),
            Err(_) => (StatusCode::BAD_REQUEST, Bytes::new()),
        },
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response
}

/// Under `cargo test` all tests share one process, whose soft limit is often 1,024 open files.
pub fn raise_file_limit() {
    if let Err(error) = cretoai_serve::raise_file_limit() {
        eprintln!("{error}");
    }
}

pub async fn serve(limits: Limits) -> Served {
    serve_by(limits, answer).await
}

pub async fn serve_by<F, R>(limits: Limits, service: F) -> Served
where
    F: Fn(Request<Arriving>) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    raise_file_limit();
    let listener = Listener::bind("0.0.0.0:0".parse().unwrap(), "the test", limits).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let counts = Arc::new(Counts::default());
    let (close, closing) = watch::channel(false);
    let ended = tokio::spawn(listener.serve(service, counts.clone(), closing));
    Served { at: SocketAddr::from(([127, 0, 0, 1], port)), counts, close, ended }
}

/// A service whose requests to `/wait` each need a permit. It counts those at work.
pub async fn gated(limits: Limits) -> (Served, Arc<Semaphore>, Arc<AtomicUsize>) {
    struct AtWork(Arc<AtomicUsize>);
    impl Drop for AtWork {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::Relaxed);
        }
    }
    let (gate, count) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
    let shared = (Arc::clone(&gate), Arc::clone(&count));
    let service = move |request: Request<Arriving>| {
        let (gate, count) = shared.clone();
        async move {
            count.fetch_add(1, Ordering::Relaxed);
            let (_at_work, waits) = (AtWork(count), request.uri() == "/wait");
            let body = request.into_body().collect().await.unwrap_or_default().to_bytes();
            if waits {
                gate.acquire().await.unwrap().forget();
            }
            Response::new(Full::new(body))
        }
    };
    (serve_by(limits, service).await, gate, count)
}

/// A connection from 127.0.0.`last`.
pub async fn connect(last: u8, to: SocketAddr, receive: Option<u32>) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    if let Some(bytes) = receive {
        socket.set_recv_buffer_size(bytes).unwrap();
    }
    socket.bind(SocketAddr::from(([127, 0, 0, last], 0))).unwrap();
    socket.connect(to).await.unwrap()
}

/// Sends bytes and reads until the end.
pub async fn ask(last: u8, to: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = connect(last, to, None).await;
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut answer))
        .await
        .expect("no answer within 20 s")
        .unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}

/// An honest caller's request.
pub async fn honest(last: u8, to: SocketAddr) {
    let request =
        b"POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 5\r\n\r\nhello";
    let answer = ask(last, to, request).await;
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("hello"), "{answer}");
}

/// Waits until `done`, at most 20 s.
pub async fn until(what: &str, done: impl FnMut() -> bool) {
    within(Duration::from_secs(20), what, done).await;
}
