//! A UDP socket for quinn on Tokio.
//!
//! quinn's own reads until `EAGAIN`, so each wake-up ends with a system call that returns nothing.
//! This one stops after a batch that is not full, as Tokio does after a short read from TCP.

use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState},
};
use std::{
    fmt,
    io::{self, IoSliceMut},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{io::Interest, net::UdpSocket};

/// The socket.
#[derive(Debug)]
pub(super) struct Udp {
    io: UdpSocket,
    state: UdpSocketState,
}

impl Udp {
    /// Registers a bound socket with the current runtime.
    pub(super) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        // This also makes the socket non-blocking, which Tokio requires.
        let state = UdpSocketState::new((&socket).into())?;
        Ok(Self { io: UdpSocket::from_std(socket)?, state })
    }

    /// Tokio's cached readiness; no system call.
    fn is_ready(&self, interest: Interest) -> bool {
        self.io.try_io(interest, || Ok(())).is_ok()
    }
}

impl AsyncUdpSocket for Udp {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller { socket: self, waiting: None })
    }

    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        self.io.try_io(Interest::WRITABLE, || self.state.send((&self.io).into(), transmit))
    }

    fn poll_recv(
        &self,
        context: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let full = buffers.len().min(BATCH_SIZE);
        loop {
            ready!(self.io.poll_recv_ready(context))?;
            let mut count = 0;
            let read = self.io.try_io(Interest::READABLE, || {
                count = self.state.recv((&self.io).into(), buffers, meta)?;
                // `recvmmsg` returns less than a full batch when the queue is empty. `WouldBlock`
                // clears the readiness seen before the call, so a later datagram sets it again.
                let is_drained = cfg!(target_os = "linux") && count < full;
                if is_drained { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            // Other errors are retried, because quinn stops the endpoint at the first one.
            if read.is_ok() || count > 0 {
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

type Writable = Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>;

/// Waits for room in the send buffer, for one connection. `poll_send_ready` would wake only the
/// connection that called it last.
struct Poller {
    socket: Arc<Udp>,
    waiting: Option<Writable>,
}

impl fmt::Debug for Poller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Poller").field(&self.socket).finish()
    }
}

impl UdpPoller for Poller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        let Self { socket, waiting } = self.get_mut();
        if waiting.is_none() && !socket.is_ready(Interest::WRITABLE) {
            let socket = Arc::clone(socket);
            *waiting = Some(Box::pin(async move { socket.io.writable().await }));
        }
        let Some(writable) = waiting.as_mut() else { return Poll::Ready(Ok(())) };
        let result = ready!(writable.as_mut().poll(context));
        *waiting = None;
        Poll::Ready(result)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::transport::testing::ANY;
    use std::{future::poll_fn, task::Waker, time::Duration};
    use tokio::{task::JoinSet, time::timeout};

    const LIMIT: Duration = Duration::from_secs(60);

    fn bind() -> Arc<Udp> {
        Arc::new(Udp::new(std::net::UdpSocket::bind(ANY).unwrap()).unwrap())
    }

    fn send(to: &Udp, byte: u8) {
        let sender = std::net::UdpSocket::bind(ANY).unwrap();
        sender.send_to(&[byte], to.local_addr().unwrap()).unwrap();
    }

    /// One batch of at most two datagrams, each of one byte.
    async fn receive(socket: &Udp) -> Vec<u8> {
        let (mut first, mut second) = ([0_u8], [0_u8]);
        let mut buffers = [IoSliceMut::new(&mut first), IoSliceMut::new(&mut second)];
        let mut meta = [RecvMeta::default(); 2];
        let batch = poll_fn(|context| socket.poll_recv(context, &mut buffers, &mut meta));
        let count = timeout(LIMIT, batch).await.unwrap().unwrap();
        buffers.iter().take(count).map(|buffer| buffer[0]).collect()
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn after_a_short_batch_the_socket_is_not_read_until_the_next_datagram() {
        let socket = bind();
        for byte in 0..3_u8 {
            send(&socket, byte);
            assert_eq!(receive(&socket).await, [byte]);
            assert!(!socket.is_ready(Interest::READABLE));
        }
    }

    #[tokio::test]
    async fn datagrams_behind_a_full_batch_are_read_without_a_further_one() {
        let socket = bind();
        for byte in 0..5 {
            send(&socket, byte);
        }
        let mut received = vec![];
        while received.len() < 5 {
            received.extend(receive(&socket).await);
        }
        received.sort_unstable();
        assert_eq!(received, [0_u8, 1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn every_poller_that_waits_is_woken_when_the_socket_is_writable() {
        // A new socket is not writable until the runtime polls for events, which it does only
        // after both tasks have run.
        let socket = bind();
        let mut tasks = JoinSet::new();
        for _ in 0..2 {
            let mut poller = Arc::clone(&socket).create_io_poller();
            let mut context = Context::from_waker(Waker::noop());
            assert!(poller.as_mut().poll_writable(&mut context).is_pending());
            tasks.spawn(poll_fn(move |context| poller.as_mut().poll_writable(context)));
        }
        assert!(timeout(LIMIT, tasks.join_all()).await.unwrap().iter().all(Result::is_ok));
    }
}
