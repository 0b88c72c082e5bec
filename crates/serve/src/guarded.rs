//! A socket between hyper and its caller. It fails when the reader does not read, replaces hyper's
//! empty refusals by documents, and lets a refused sender see its answer. A caller that has closed
//! its own direction gets its answer, too.

use crate::{departure::Probe, exchange::Exchange, limits::Limits, refusal, socket::Socket};
use bytes::{Buf, Bytes};
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

/// The bytes of a refused request that are read and thrown away.
pub(crate) const LINGERED: usize = 4 << 20;

/// Slices of at most this many bytes in all are copied and sent as one, because `send` costs less
/// than `writev`. hyper's `writev(false)` would copy responses of any size, out of their budget.
const SMALL_WRITE: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Guarded<S: Socket> {
    inner: S,
    exchange: Arc<Exchange>,
    limits: Limits,
    /// The time within which the client has to read enough of this answer.
    span: Duration,
    /// The time by which the reader must have read enough, and the bytes that it has read since the
    /// time was set.
    deadline: Option<Pin<Box<Sleep>>>,
    moved: usize,
    /// The number of requests at the last moment at which every answer had gone out whole.
    clean: Option<u64>,
    /// The refusal that goes out instead of hyper's head.
    instead: Option<Bytes>,
    linger: Option<(Pin<Box<Sleep>>, usize)>,
    /// The end of the grace of a request whose client has closed its direction.
    abandoned: Option<Pin<Box<Sleep>>>,
    /// Whether hyper has flushed all that it began to write.
    is_flushed: bool,
    probe: Probe,
    is_http1: bool,
}

impl<S: Socket> Guarded<S> {
    pub(crate) fn new(inner: S, exchange: Arc<Exchange>, limits: Limits) -> Self {
        Self {
            inner,
            exchange,
            span: limits.stall,
            limits,
            deadline: None,
            moved: 0,
            clean: Some(0),
            instead: None,
            linger: None,
            abandoned: None,
            is_flushed: true,
            probe: Probe::default(),
            is_http1: true,
        }
    }

    /// For HTTP/2, which has neither half-closed connections nor heads to replace.
    pub(crate) const fn multiplexed(mut self) -> Self {
        self.is_http1 = false;
        self
    }

    /// Gives the reader of a stream more time than the reader of any other answer.
    fn choose_span(&mut self) {
        let streams = self.exchange.streams();
        let span = if streams { self.limits.stream } else { self.limits.stall };
        if span == self.span {
            return;
        }
        self.span = span;
        // Otherwise the operating system would close the connection earlier.
        #[cfg(target_os = "linux")]
        if let Err(error) =
            socket2::SockRef::from(self.inner.tcp()).set_tcp_user_timeout(Some(span))
        {
            tracing::trace!(%error, "cannot give the reader of a stream more time");
        }
    }

    /// Passes a result of the inner socket on, unless its reader is too slow.
    fn watched<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.choose_span();
        if result.is_ready() {
            self.exchange.moved();
            return result;
        }
        self.exchange.stall();
        loop {
            let limit = self.span;
            let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(limit)));
            ready!(deadline.as_mut().poll(cx));
            if self.moved < self.limits.least {
                let why = "the reader does not read";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, why)));
            }
            self.moved = 0;
            deadline.as_mut().reset(Instant::now() + limit);
        }
    }

    fn write_inner(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.inner).poll_write(cx, bytes);
        let written = ready!(self.watched(cx, result))?;
        self.moved = self.moved.saturating_add(written);
        Poll::Ready(Ok(written))
    }

    /// Notes a write of hyper. Returns the number of its first bytes that a probe has sent already.
    const fn begin_write(&mut self) -> Option<usize> {
        self.is_flushed = false;
        self.probe.take_sent()
    }

    /// Whether hyper writes an answer of its own, without a question to the service since the last
    /// answer.
    fn speaks_for_itself(&self) -> bool {
        self.is_http1 && self.clean == Some(self.exchange.begun())
    }

    /// Writes `bytes`, or a document in their place.
    fn write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.speaks_for_itself() && self.instead.is_none() {
            self.instead = refusal::of_parser(bytes);
            if self.instead.is_some() {
                self.exchange.refused();
            }
        }
        self.clean = None;
        while let Some(mut document) = self.instead.take() {
            match self.write_inner(cx, &document) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Ok(0)),
                Poll::Ready(Ok(written)) => document.advance(written),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {
                    self.instead = Some(document);
                    return Poll::Pending;
                }
            }
            if document.is_empty() {
                return Poll::Ready(Ok(bytes.len()));
            }
            self.instead = Some(document);
        }
        self.write_inner(cx, bytes)
    }
}

/// Copies the slices into `space`, if they fit.
fn concatenate<'a>(slices: &[io::IoSlice<'_>], space: &'a mut [u8]) -> Option<&'a [u8]> {
    let bytes = space.get_mut(..slices.iter().map(|slice| slice.len()).sum::<usize>())?;
    let mut start = 0;
    for slice in slices {
        bytes[start..start + slice.len()].copy_from_slice(slice);
        start += slice.len();
    }
    Some(bytes)
}

impl<S: Socket> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        if self.is_http1 && buffer.filled().len() == before && self.exchange.half_close(cx.waker())
        {
            let this = &mut *self;
            if this.is_flushed && this.exchange.is_departure_watched() {
                this.exchange.begin_probe();
                if this.probe.poll_reset(&mut this.inner, cx).is_ready() {
                    this.exchange.depart();
                }
            }
            let Some(grace) = self.exchange.half_close_grace() else { return Poll::Pending };
            ready!(self.abandoned.get_or_insert_with(|| Box::pin(sleep(grace))).as_mut().poll(cx));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: Socket> AsyncWrite for Guarded<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.begin_write().map_or_else(|| this.write(cx, bytes), |sent| Poll::Ready(Ok(sent)))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if let Some(sent) = this.begin_write() {
            return Poll::Ready(Ok(sent));
        }
        if this.instead.is_some() || this.speaks_for_itself() {
            let first = slices.iter().find(|slice| !slice.is_empty());
            return this.write(cx, first.map_or(&[], |slice| slice));
        }
        let mut space = [0; SMALL_WRITE];
        if let Some(bytes) = concatenate(slices, &mut space) {
            return this.write(cx, bytes);
        }
        this.clean = None;
        let result = Pin::new(&mut this.inner).poll_write_vectored(cx, slices);
        let written = ready!(this.watched(cx, result))?;
        this.moved = this.moved.saturating_add(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_flush(cx);
        ready!(this.watched(cx, result))?;
        this.is_flushed = true;
        this.deadline = None;
        this.moved = 0;
        this.clean = this.exchange.between().then(|| this.exchange.begun());
        if this.clean.is_some() {
            this.exchange.answered();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            let result = Pin::new(&mut this.inner).poll_shutdown(cx);
            ready!(this.watched(cx, result))?;
            if this.exchange.is_whole() {
                return Poll::Ready(Ok(()));
            }
        }
        // Closing a socket with unread bytes resets it, and its sender might miss the answer.
        let limit = this.limits.linger;
        let (until, left) = this.linger.get_or_insert_with(|| (Box::pin(sleep(limit)), LINGERED));
        let mut space = [0; 8192];
        loop {
            if until.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(()));
            }
            let mut buffer = ReadBuf::new(&mut space);
            let read = ready!(Pin::new(&mut this.inner).poll_read(cx, &mut buffer));
            let got = buffer.filled().len();
            if read.is_err() || got == 0 || got > *left {
                return Poll::Ready(Ok(()));
            }
            *left -= got;
        }
    }
}

impl<S: Socket> Drop for Guarded<S> {
    fn drop(&mut self) {
        // Unread bytes would stay with the system until the caller goes away.
        if self.exchange.is_stalled()
            && let Err(error) = self.inner.tcp().set_zero_linger()
        {
            tracing::trace!(%error, "a stalled connection was gone already");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_are_concatenated_only_if_all_of_them_fit() {
        let slices = ["head", "", "body"].map(|text| io::IoSlice::new(text.as_bytes()));
        assert_eq!(concatenate(&slices, &mut [0; 9]), Some("headbody".as_bytes()));
        assert_eq!(concatenate(&slices, &mut [0; 8]), Some("headbody".as_bytes()));
        assert_eq!(concatenate(&slices, &mut [0; 7]), None);
    }
}
