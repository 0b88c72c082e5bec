//! Deadlines that reuse the timer of their connection.
//!
//! Each request has deadlines that almost never pass, and each tokio timer locks the runtime's
//! timer wheel when it starts and when it is dropped. So a connection keeps one timer running, and
//! lends it to one deadline at a time. The timer moves only if it would fire too late, or has fired
//! too early.

use crate::exchange::{Exchange, SERVED};
use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep_until};

/// The output of `future`, or nothing if `deadline` passes first.
///
/// A future that is ready at once needs no timer. Any other borrows the timer of the connection
/// that this task serves, if there is one and it is free.
pub fn timeout_at<F: Future + Unpin>(
    deadline: Instant,
    mut future: F,
) -> impl Future<Output = Option<F::Output>> {
    let mut timer: Option<Deadline> = None;
    poll_fn(move |cx| {
        if let Poll::Ready(output) = Pin::new(&mut future).poll(cx) {
            return Poll::Ready(Some(output));
        }
        let timer = timer.get_or_insert_with(|| Deadline::new(deadline));
        Pin::new(timer).poll(cx).map(|()| None)
    })
}

/// Resolves at a time.
struct Deadline {
    at: Instant,
    timer: Option<Pin<Box<Sleep>>>,
    /// The connection that gets the timer afterwards.
    exchange: Option<Arc<Exchange>>,
}

impl Deadline {
    fn new(at: Instant) -> Self {
        let exchange = SERVED.try_with(Arc::clone).ok();
        let timer = exchange.as_ref().and_then(|exchange| exchange.timer().take());
        Self { at, timer, exchange }
    }
}

impl Future for Deadline {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let at = self.at;
        let timer = self.get_mut().timer.get_or_insert_with(|| Box::pin(sleep_until(at)));
        if timer.deadline() > at {
            timer.as_mut().reset(at);
        }
        loop {
            ready!(timer.as_mut().poll(cx));
            if timer.deadline() >= at {
                return Poll::Ready(());
            }
            timer.as_mut().reset(at);
        }
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        if let Some((exchange, timer)) = self.exchange.take().zip(self.timer.take()) {
            *exchange.timer() = Some(timer);
        }
    }
}

impl hyper::rt::Sleep for Deadline {}

/// Gives hyper such deadlines for reading request heads.
pub(crate) struct ConnectionTimer;

impl hyper::rt::Timer for ConnectionTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(Deadline::new(Instant::now() + duration))
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(Deadline::new(Instant::from_std(deadline)))
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use bytes::Bytes;
    use http_body_util::Empty;
    use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use std::{convert::Infallible, future::pending};
    use tokio::{io::AsyncWriteExt, time::sleep};

    const SECOND: Duration = Duration::from_secs(1);

    /// The seconds after which a timeout of so many seconds expires.
    async fn expires_after(seconds: u32) -> u64 {
        let start = Instant::now();
        assert!(timeout_at(start + SECOND * seconds, pending::<()>()).await.is_none());
        start.elapsed().as_secs()
    }

    /// Waits for a second, with a timeout of so many seconds.
    async fn succeeds_within(seconds: u32) {
        let work = Box::pin(sleep(SECOND));
        assert!(timeout_at(Instant::now() + SECOND * seconds, work).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_expires_on_time_whatever_the_timer_was_set_to() {
        assert_eq!(expires_after(3).await, 3, "without a connection");
        let connection = async {
            for (before, idle) in [(5, 0), (60, 0), (5, 30)] {
                succeeds_within(before).await;
                sleep(SECOND * idle).await;
                assert_eq!(expires_after(10).await, 10, "after {before} s and {idle} s");
                // The next round starts with a new timer.
                SERVED.with(|exchange| *exchange.timer() = None);
            }
            assert_eq!(tokio::join!(expires_after(7), expires_after(2)), (7, 2));
            assert_eq!(expires_after(4).await, 4);
        };
        SERVED.scope(Arc::new(Exchange::new()), connection).await;
    }

    #[tokio::test(start_paused = true)]
    async fn later_deadlines_leave_the_timer_of_their_connection_alone() {
        let (exchange, start) = (Arc::new(Exchange::new()), Instant::now());
        for seconds in [60, 75, 60] {
            SERVED.scope(Arc::clone(&exchange), succeeds_within(seconds)).await;
            assert_eq!(exchange.timer().as_ref().unwrap().deadline(), start + SECOND * 60);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_head_timeout_counts_from_the_last_response() {
        let (mut client, server) = tokio::io::duplex(1_024);
        let service = service_fn(|_: Request<Incoming>| async {
            assert_eq!(expires_after(8).await, 8);
            Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
        });
        let connection = http1::Builder::new()
            .timer(ConnectionTimer)
            .header_read_timeout(SECOND * 5)
            .serve_connection(TokioIo::new(server), service);
        let requests = async {
            sleep(SECOND * 4).await;
            // The second head never ends.
            client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\nGET /").await.unwrap();
        };
        let start = Instant::now();
        let (ended, ()) =
            tokio::join!(SERVED.scope(Arc::new(Exchange::new()), connection), requests);
        assert!(ended.unwrap_err().is_timeout());
        assert_eq!(start.elapsed().as_secs(), 4 + 8 + 5);
    }
}
