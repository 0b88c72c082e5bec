//! Bodies that report their progress to the connection.

use crate::exchange::Exchange;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use hyper::Version;
use hyper::body::Incoming;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};

/// The body of a request. It ends only if the client sent all of it.
#[derive(Debug)]
pub struct Arriving {
    /// Present until the body is dropped.
    inner: Option<Incoming>,
    version: Version,
    exchange: Arc<Exchange>,
    unread: Option<oneshot::Sender<Incoming>>,
}

impl Arriving {
    pub(crate) fn new(inner: Incoming, version: Version, exchange: Arc<Exchange>) -> Self {
        exchange.begin();
        if inner.is_end_stream() {
            exchange.arrived();
        }
        Self { inner: Some(inner), version, exchange, unread: None }
    }

    /// Receives the rest of the body, if the service drops it before its end.
    pub(crate) fn unread(&mut self) -> oneshot::Receiver<Incoming> {
        let (sender, receiver) = oneshot::channel();
        self.unread = Some(sender);
        receiver
    }
}

impl Body for Arriving {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(inner) = &mut self.inner else { return Poll::Ready(None) };
        let Poll::Ready(frame) = Pin::new(inner).poll_frame(cx) else {
            self.exchange.lacks(cx.waker());
            return Poll::Pending;
        };
        // hyper reports RST_STREAM(NO_ERROR) as the end of the body, although END_STREAM never came.
        // It cancels the handler of a reset stream as soon as that handler is pending.
        if frame.is_none() && self.version == Version::HTTP_2 && !self.is_end_stream() {
            self.exchange.lacks(cx.waker());
            return Poll::Pending;
        }
        if frame.is_none() || self.is_end_stream() {
            self.exchange.arrived();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        let rest = self.inner.take().filter(|inner| !inner.is_end_stream());
        if let Some((sender, rest)) = self.unread.take().zip(rest) {
            drop(sender.send(rest));
        }
    }
}

/// Reads and drops a body until it ends, exceeds `max_bytes`, or `limit` has passed.
pub(crate) async fn discard<B>(body: B, max_bytes: usize, limit: Duration)
where
    B: Body<Data = Bytes, Error = hyper::Error> + Unpin,
{
    let mut body = Limited::new(body, max_bytes);
    let read = async { while let Some(Ok(_)) = body.frame().await {} };
    timeout(limit, read).await.unwrap_or_default();
}

/// The body of an answer.
#[derive(Debug)]
pub struct Leaving<B> {
    inner: B,
    exchange: Arc<Exchange>,
}

impl<B> Leaving<B> {
    pub(crate) const fn new(inner: B, exchange: Arc<Exchange>) -> Self {
        Self { inner, exchange }
    }
}

impl<B: Body + Unpin> Body for Leaving<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.inner).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl<B> Drop for Leaving<B> {
    fn drop(&mut self) {
        self.exchange.end();
    }
}
