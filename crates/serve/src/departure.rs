//! Finds out whether an HTTP/1 client that has closed its direction can still get its response.
//!
//! A client that timed out and one that only shut down its sending side both send a FIN. They
//! differ in how they react to data: a closed socket responds with a reset. So the server sends the
//! first byte of the response early. Every response starts with that byte, and it tells no status,
//! so a client that resets the connection then has certainly not seen one.

use crate::{
    exchange::{Exchange, SERVED},
    socket::Socket,
};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep};

/// The start of `HTTP/1.1`.
const PROBE: &[u8] = b"H";
/// A reset wakes no reader that has seen the FIN, so the socket is polled, with a backoff.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Tells a handler whether its client has left. Create it once the whole request is read.
///
/// Over HTTP/2, and after a reset, the server drops the handler instead.
#[derive(Debug)]
pub struct Departure(Option<Arc<Exchange>>);

impl Departure {
    /// Starts to watch the client of the current request.
    #[must_use]
    pub fn watch() -> Self {
        let exchange = SERVED.try_with(Arc::clone).ok();
        exchange.iter().for_each(|exchange| exchange.watch_departure(true));
        Self(exchange)
    }

    /// Whether the client can certainly not get a response.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.0.as_ref().is_some_and(|exchange| exchange.departed.initialized())
    }

    /// Whether the client has closed its direction, so that it may have left.
    #[must_use]
    pub fn is_probed(&self) -> bool {
        self.0.as_ref().is_some_and(|exchange| exchange.probed.initialized())
    }

    /// Waits until [`Self::is_probed`] is true.
    pub async fn probed(&self) {
        match &self.0 {
            Some(exchange) => *exchange.probed.wait().await,
            None => std::future::pending().await,
        }
    }

    /// Waits until [`Self::has_left`] is true.
    pub async fn left(&self) {
        match &self.0 {
            Some(exchange) => *exchange.departed.wait().await,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Departure {
    fn drop(&mut self) {
        self.0.iter().for_each(|exchange| exchange.watch_departure(false));
    }
}

/// The probe of one connection. There is at most one, because no request follows a FIN.
#[derive(Debug, Default)]
pub(crate) struct Probe {
    /// The timer of the next poll of the socket, and its interval, once the byte is written.
    timer: Option<(Pin<Box<Sleep>>, Duration)>,
    /// Whether the next write starts with the byte that was sent already.
    is_ahead: bool,
}

impl Probe {
    /// Sends the probe, and resolves once the client has reset the connection. The caller must have
    /// written every earlier response completely, and nothing of the next.
    pub(crate) fn poll_reset(
        &mut self,
        socket: &mut impl Socket,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if self.timer.is_none() {
            match ready!(Pin::new(&mut *socket).poll_write(cx, PROBE)) {
                Ok(1..) => self.is_ahead = true,
                Ok(0) | Err(_) => return Poll::Ready(()),
            }
        }
        let (timer, interval) =
            self.timer.get_or_insert_with(|| (Box::pin(sleep(MIN_POLL_INTERVAL)), Duration::ZERO));
        loop {
            // A socket that was reset has no peer any more.
            let is_broken = ready!(Pin::new(&mut *socket).poll_flush(cx)).is_err();
            if is_broken || socket.tcp().peer_addr().is_err() {
                return Poll::Ready(());
            }
            ready!(timer.as_mut().poll(cx));
            *interval = (*interval * 2).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
            timer.as_mut().reset(Instant::now() + *interval);
        }
    }

    /// Returns how many bytes at the start of the next write were sent already, once.
    pub(crate) const fn take_sent(&mut self) -> Option<usize> {
        if std::mem::replace(&mut self.is_ahead, false) { Some(PROBE.len()) } else { None }
    }
}
