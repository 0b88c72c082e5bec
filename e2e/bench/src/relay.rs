//! A UDP relay on loopback that delays or drops the datagrams between nodes.
//!
//! Each node has an alias. A datagram from node A to the alias of B leaves from the alias of A, so
//! responses and connections that B dials back take the relay too.

use super::nodes::{self, PEER_PORT};
use anyhow::{Context, Result};
use std::{
    net::{SocketAddr, UdpSocket},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinSet};

/// The one-way delay from one node to another, or `None` if the link is cut.
type Links = Box<dyn Fn(usize, usize) -> Option<Duration> + Send + Sync>;

/// A running relay. It stops when it is dropped.
pub struct Relay {
    links: watch::Sender<Links>,
    _readers: JoinSet<()>,
}

impl Relay {
    /// Relays between `count` nodes, at first without delay.
    ///
    /// # Errors
    /// An alias cannot be bound.
    pub async fn start(count: usize) -> Result<Self> {
        let mut sockets = Vec::new();
        for index in 0..count {
            // The threads of an earlier relay keep their sockets until their queues are empty.
            let bind = || async { UdpSocket::bind((nodes::alias(index), PEER_PORT)) };
            let socket = nodes::patiently(bind).await.context("binding the relay")?;
            socket.set_nonblocking(true)?;
            sockets.push(socket);
        }
        let links = watch::Sender::<Links>::new(Box::new(|_, _| Some(Duration::ZERO)));
        let mut readers = JoinSet::new();
        for (to, socket) in sockets.iter().enumerate() {
            let target = SocketAddr::new(nodes::address(to), PEER_PORT);
            let queues = sockets.iter().map(|from| Ok(delay_line(from.try_clone()?, target)));
            let queues = queues.collect::<Result<Vec<_>>>()?;
            let socket = tokio::net::UdpSocket::from_std(socket.try_clone()?)?;
            let links = links.subscribe();
            readers.spawn(async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok((length, source)) = socket.recv_from(&mut buffer).await {
                    let from = (0..count).find(|from| nodes::address(*from) == source.ip());
                    let Some(from) = from else { continue };
                    let Some(delay) = (*links.borrow())(from, to) else { continue };
                    let datagram = (Instant::now() + delay, buffer[..length].to_vec());
                    if queues[from].send(datagram).is_err() {
                        break;
                    }
                }
            });
        }
        Ok(Self { links, _readers: readers })
    }

    /// Sets the one-way delay of each link, by the indexes of sender and receiver. `None` cuts it.
    pub fn set(&self, links: impl Fn(usize, usize) -> Option<Duration> + Send + Sync + 'static) {
        self.links.send_modify(|current| *current = Box::new(links));
    }
}

/// Sends each datagram at its time. This takes a thread, because Tokio's timers round up to a
/// millisecond.
fn delay_line(socket: UdpSocket, target: SocketAddr) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (sender, queue) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        for (at, datagram) in queue {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            // A failed send is a lost packet.
            socket.send_to(&datagram, target).unwrap_or_default();
        }
    });
    sender
}
