//! One HTTP/2 stream, and the watchdog for a client that does not read its response.
//!
//! hyper queues a chunk of any size as soon as the flow-control window is not empty, and is then
//! done with it. So chunks report their own progress, and a stream lasts until the last is written.

use super::Session;
use crate::{
    body::discard,
    exchange::{Exchange, SERVED},
    guarded::LINGERED,
    limits::Limits,
    places::PATIENCE,
};
use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

tokio::task_local! {
    /// The stream that this task serves.
    pub(super) static STREAM: Arc<Stream>;
}

/// A response up to this size fits the default flow-control window of any client.
const SMALL_RESPONSE: u64 = 16 << 10;

pub(super) struct Stream {
    pub(super) exchange: Arc<Exchange>,
    /// Whether the stream has a connection slot. Otherwise it gets a refusal.
    pub(super) is_admitted: bool,
    /// Response bytes that hyper has taken.
    queued: AtomicU64,
    /// Those of them that were written or discarded.
    released: AtomicU64,
    /// Wakes the stream's task when a chunk is dropped.
    waker: Mutex<Option<Waker>>,
    /// The part of the request that the service did not read.
    unread: Mutex<Option<oneshot::Receiver<Incoming>>>,
}

impl Stream {
    pub(super) fn new(exchange: Arc<Exchange>, is_admitted: bool) -> Arc<Self> {
        let (queued, released) = (AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(Self {
            exchange,
            is_admitted,
            queued,
            released,
            waker: Mutex::default(),
            unread: Mutex::default(),
        })
    }

    /// Drives hyper's future for this stream until the response is written, stalls or is evicted.
    pub(super) async fn run(self: Arc<Self>, future: impl Future<Output = ()>, session: &Session) {
        let future = SERVED.scope(Arc::clone(&self.exchange), future);
        let future = Box::pin(STREAM.scope(Arc::clone(&self), future));
        let served = async {
            future.await;
            self.drained().await;
            self.linger(&session.limits).await;
        };
        let reason = tokio::select! {
            biased;
            () = served => return,
            () = self.exchange.evicted.notified() => "evicted",
            () = self.stalled(&session.limits) => "stalled",
        };
        session.watch.refused(reason);
        // Dropping the future resets the stream, unless its end is queued already.
        if timeout(session.limits.linger, self.drained()).await.is_err() {
            session.exchange.stall();
            session.abort.notify_one();
        }
    }

    pub(super) fn set_unread(&self, unread: oneshot::Receiver<Incoming>) {
        *self.unread.lock().unwrap_or_else(PoisonError::into_inner) = Some(unread);
    }

    /// Discards the rest of a rejected request for a while. Dropping it resets the stream, and some
    /// clients, such as curl 7, then lose the response.
    async fn linger(&self, limits: &Limits) {
        let unread = self.unread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(body) = unread.and_then(|mut unread| unread.try_recv().ok()) {
            discard(body, LINGERED, limits.linger).await;
        }
    }

    /// The bytes that were released, and those that were queued.
    fn progress(&self) -> (u64, u64) {
        (self.released.load(Ordering::Acquire), self.queued.load(Ordering::Acquire))
    }

    fn waker(&self) -> MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll_drained(&self, cx: &Context<'_>) -> Poll<()> {
        *self.waker() = Some(cx.waker().clone());
        let (released, queued) = self.progress();
        if released < queued { Poll::Pending } else { Poll::Ready(()) }
    }

    async fn drained(&self) {
        poll_fn(|cx| self.poll_drained(cx)).await;
    }

    /// Whether the end of the stream waits until all chunks are written. That takes one more frame,
    /// and keeps the stream open, so that it can be reset without harm to the others.
    fn defers_end(&self) -> bool {
        self.queued.load(Ordering::Acquire) > SMALL_RESPONSE
    }

    /// Resolves when the client has read neither [`Limits::least`] bytes nor all that was queued
    /// within the time limit.
    async fn stalled(&self, limits: &Limits) {
        let (mut before, mut target, mut since) = ((0, 0), 0, Instant::now());
        loop {
            sleep(limits.stall.min(PATIENCE) / 2).await;
            let (released, queued) = self.progress();
            if before.0 == released && released < before.1 {
                self.exchange.stall();
            } else {
                self.exchange.moved();
            }
            before = (released, queued);
            let limit = if self.exchange.streams() { limits.stream } else { limits.stall };
            if released >= target {
                (target, since) = (queued.min(released + limits.least as u64), Instant::now());
            } else if since.elapsed() >= limit {
                return;
            }
        }
    }
}

/// A part of a response that counts its bytes as they are written.
pub(super) struct Chunk {
    bytes: Bytes,
    stream: Arc<Stream>,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.stream.released.fetch_add(count as u64, Ordering::AcqRel);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.advance(self.bytes.len());
        let waker = self.stream.waker().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The service's body, or one that replaces it.
pub(super) enum Content<B> {
    Service(B),
    Fixed(Option<Bytes>),
}

impl<B: Body> Content<B> {
    pub(super) fn size_hint(&self) -> SizeHint {
        match self {
            Self::Service(body) => body.size_hint(),
            Self::Fixed(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
        }
    }
}

/// The body of a response.
pub(super) struct Outgoing<B> {
    pub(super) content: Content<B>,
    pub(super) stream: Arc<Stream>,
}

impl<B: Body<Data = Bytes> + Unpin> Body for Outgoing<B> {
    type Data = Chunk;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, B::Error>>> {
        let Self { content, stream } = self.get_mut();
        let frame = match content {
            Content::Service(body) => Pin::new(body).poll_frame(cx),
            Content::Fixed(bytes) => Poll::Ready(bytes.take().map(Frame::data).map(Ok)),
        };
        if matches!(frame, Poll::Ready(None)) && stream.defers_end() {
            *content = Content::Fixed(None);
            ready!(stream.poll_drained(cx));
        }
        frame.map_ok(|frame| {
            frame.map_data(|bytes| {
                stream.queued.fetch_add(bytes.len() as u64, Ordering::AcqRel);
                Chunk { bytes, stream: Arc::clone(stream) }
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        let is_end = match &self.content {
            Content::Service(body) => body.is_end_stream(),
            Content::Fixed(bytes) => bytes.is_none(),
        };
        is_end && !self.stream.defers_end()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
