//! Keeps an allocation at one of the configured TURN servers, and proves that it works: this node
//! dials itself over the relay. Only then is the address announced.

use super::turn::{Allocation, Client, Trouble};
use crate::{
    config::TurnServer,
    transport::{Shared, dial, peers::RemoteNode, quic::CLOSE_SUPERFLUOUS, socket::Socket},
};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// An allocation that stood for so long was no accident.
const STABLE: Duration = Duration::from_secs(60);
/// How often this node dials itself. Several failures in a row prove that the relay passes nothing
/// on.
const PROVE_AGAIN: Duration = Duration::from_secs(60);
const FAILED_PROOFS: u32 = 3;

/// Uses the first server that works, and the next one when it fails. Never returns.
pub(in crate::transport) async fn run(
    shared: Arc<Shared>,
    endpoint: quinn::Endpoint,
    socket: Arc<Socket>,
    servers: Vec<TurnServer>,
) {
    let mut pause = FIRST_PAUSE;
    // The last trouble with each server. Only another one is news.
    let mut told = BTreeMap::new();
    for (number, server) in (0..=u8::MAX).cycle().zip(servers.iter().cycle()) {
        let began = Instant::now();
        let trouble = match open(&endpoint, server, number).await {
            Ok(clients) => hold(&shared, &endpoint, &socket, clients).await,
            Err(trouble) => trouble,
        };
        socket.set_relay(None);
        if began.elapsed() > STABLE {
            pause = FIRST_PAUSE;
            told.clear();
        }
        let trouble = format!("relay {}: {trouble}", server.url);
        if told.insert(&server.url, trouble.clone()).as_ref() != Some(&trouble) {
            tracing::warn!(trouble, "TURN relay unavailable; retrying");
        }
        shared.reach.send_modify(|reach| {
            (reach.relayed, reach.relay_trouble) = (None, Some(trouble));
        });
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

/// Uses the first address of a server that grants a place. Returns when the place is lost, or if
/// there is none.
async fn hold(
    shared: &Shared,
    endpoint: &quinn::Endpoint,
    socket: &Socket,
    clients: Vec<(SocketAddr, Client)>,
) -> Trouble {
    let mut trouble = Trouble::Silent;
    for client in clients {
        socket.set_relay(Some(client));
        let allocated = watch::Sender::new(None);
        trouble = tokio::select! {
            trouble = drive(shared, socket, &allocated) => trouble,
            trouble = prove(shared, endpoint, allocated.subscribe()) => trouble,
        };
        let may_be_elsewhere = matches!(trouble, Trouble::Silent | Trouble::Family);
        if allocated.borrow().is_some() || !may_be_elsewhere {
            break;
        }
    }
    trouble
}

/// The server's addresses now, and a client for each.
async fn open(
    endpoint: &quinn::Endpoint,
    server: &TurnServer,
    number: u8,
) -> Result<Vec<(SocketAddr, Client)>, Trouble> {
    let setting =
        |what: String| move |error: std::io::Error| Trouble::Setting(format!("{what}: {error}"));
    let file = &server.credential_file;
    let password = tokio::fs::read(file)
        .await
        .and_then(|bytes| crate::text_file::decode(&bytes))
        .map_err(setting(format!("credential_file {}", file.display())))?;
    let addresses = server.address.resolve().await.map_err(setting("its name".into()))?;
    let local = endpoint.local_addr().map_err(setting("this node's socket".into()))?;
    let client = |address: SocketAddr| {
        let ipv6 = address.ip().to_canonical().is_ipv6();
        let password = password.trim().to_owned();
        (address, Client::new(server.username.clone(), password, number, ipv6))
    };
    let addresses = addresses.into_iter().filter_map(|one| dial::reachable_from(local, one));
    let clients: Vec<(SocketAddr, Client)> = addresses.map(client).collect();
    if clients.is_empty() {
        let what = "it has no address in this node's IP family";
        return Err(Trouble::Setting(what.into()));
    }
    Ok(clients)
}

/// Sends the client's requests when they are due. Returns when the server no longer relays.
async fn drive(
    shared: &Shared,
    socket: &Socket,
    allocated: &watch::Sender<Option<Allocation>>,
) -> Trouble {
    let mut changes = shared.book.changes();
    loop {
        let mut known = shared.book.hosts();
        let mut allocation = None;
        let driven = socket.drive_relay(|client| {
            allocation = client.allocation();
            // This node dials itself.
            known.extend(allocation.map(|one| one.outside.ip()));
            client.admit(&known, Instant::now());
        });
        let until = match driven {
            Ok(until) => until,
            Err(trouble) => return trouble,
        };
        allocated.send_if_modified(|known| std::mem::replace(known, allocation) != allocation);
        tokio::select! {
            () = tokio::time::sleep_until(until.into()) => {}
            () = socket.stirred.notified() => {}
            Ok(()) = changes.changed() => {}
        }
    }
}

/// Dials this node over the relay, from time to time, and announces the address if that works.
async fn prove(
    shared: &Shared,
    endpoint: &quinn::Endpoint,
    mut allocated: watch::Receiver<Option<Allocation>>,
) -> Trouble {
    let allocation = allocated.wait_for(Option::is_some).await.ok().and_then(|known| *known);
    // Without an allocation the relay's client says what is wrong.
    let Some(Allocation { relayed, outside }) = allocation else {
        return std::future::pending().await;
    };
    let mut failed = 0;
    loop {
        let wait = if leads_here(shared, endpoint, relayed).await {
            failed = 0;
            let changed = shared.reach.send_if_modified(|reach| {
                reach.relay_trouble = None;
                reach.mapped = Some(outside);
                reach.relayed.replace(relayed) != Some(relayed)
            });
            if changed {
                tracing::info!(address = %relayed, "allocated a TURN relay address");
            }
            PROVE_AGAIN
        } else {
            failed += 1;
            FIRST_PAUSE
        };
        if failed == FAILED_PROOFS {
            return Trouble::Deaf(relayed);
        }
        tokio::time::sleep(wait).await;
    }
}

async fn leads_here(shared: &Shared, endpoint: &quinn::Endpoint, relayed: SocketAddr) -> bool {
    match dial::directly(shared, endpoint, relayed).await {
        Ok(connection) => {
            let here = matches!(dial::who(shared, &connection), RemoteNode::Myself);
            connection.close(CLOSE_SUPERFLUOUS, b"this is myself");
            here
        }
        Err(reason) => {
            tracing::debug!(%relayed, reason, "this node cannot reach itself through the relay");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        sync::lock,
        transport::testing::{ANY, start},
    };
    use tokio::net::UdpSocket;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_relay_is_asked_at_its_next_address_if_nobody_answers_at_the_first() {
        let node = start(0, 1, ANY);
        let socket = lock(&node.stun).take().unwrap().socket;
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let next = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let clients = [&silent, &next].map(|server| {
            let client = Client::new("node".into(), "secret".into(), 0, false);
            (server.local_addr().unwrap(), client)
        });
        let mut request = [0; 1_000];
        let is_asked = tokio::select! {
            _ = hold(&node.shared, &node.endpoint, &socket, clients.into()) => false,
            asked = next.recv_from(&mut request) => asked.is_ok(),
        };
        assert!(is_asked);
    }
}
