//! The cost for clients when strangers attack their node.
//!
//! The rule: these attacks once stopped the writes of a node, or might have, and they have the same
//! strength here. The strangers have other addresses than the client. The same nodes are measured
//! without an attack after each one, so that other work of the machine weighs on both alike.

use super::{
    Arguments, Sample, describe, measure,
    nodes::{COUNT, Nodes, PEER_PORT, Programs},
    report::Run,
};
use anyhow::{Context, Result, ensure};
use cretoai_e2e::{
    api::{Client, OCTETS},
    figures::{bytes, median, milliseconds, table},
    process, stranger,
};
use quinn::Endpoint;
use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt,
    net::TcpSocket,
    task::JoinSet,
    time::{interval, sleep, timeout},
};

/// An attack may move the p99 by less than this factor.
const MOST: f64 = 2.0;
/// The number of attacking addresses. One address can keep only a quarter of a port's slots.
const ADDRESSES: u8 = 8;
/// How long an attack goes on before anything is measured.
const GROWING: Duration = Duration::from_secs(10);
/// The size of the payload that strangers ask for, and the time in which it is final.
const LARGE: usize = 128 << 10;
const FINAL: Duration = Duration::from_secs(30);

/// The request of each stranger.
#[derive(Clone)]
enum Request {
    /// Sends this text to the port of clients, and reads no answer.
    Http(Arc<str>),
    /// Makes a handshake at the members' port with a key that nobody knows. Each address has an
    /// endpoint.
    Handshake(Arc<[Endpoint]>),
}

struct Attack {
    name: &'static str,
    /// Strangers at a time, and how many of them begin in a second.
    strangers: u32,
    in_a_second: u32,
    request: Request,
}

/// An address of the strangers, by its number.
fn address(number: u8) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(127, 0, 10, number + 1), 0))
}

fn endpoint(number: u8) -> Result<Endpoint> {
    let mut endpoint = Endpoint::client(address(number))?;
    endpoint.set_default_client_config(stranger::unknown()?);
    Ok(endpoint)
}

/// All attacks. `large` is the id of a large payload.
fn attacks(large: &str) -> Result<[Attack; 4]> {
    let read = format!(
        "GET /v1/payloads/{large} HTTP/1.1\r\nHost: localhost\r\nAccept: application/json\r\n\r\n"
    );
    let submit = format!(
        "POST /v1/payloads HTTP/1.1\r\nHost: localhost\r\nContent-Type: {OCTETS}\r\n\
         Content-Length: {LARGE}\r\n\r\n"
    );
    let endpoints: Result<Arc<[Endpoint]>> = (0..ADDRESSES).map(endpoint).collect();
    Ok([
        Attack {
            name: "4,200 clients that do not read their answers",
            strangers: 4_200,
            in_a_second: 420,
            request: Request::Http(read.into()),
        },
        Attack {
            name: "540 requests without their bodies",
            strangers: 540,
            in_a_second: 90,
            request: Request::Http(submit.into()),
        },
        Attack {
            name: "4,300 silent clients",
            strangers: 4_300,
            in_a_second: 430,
            request: Request::Http("".into()),
        },
        Attack {
            name: "800 handshakes a second at port 9001",
            strangers: 2_400,
            in_a_second: 800,
            request: Request::Handshake(endpoints?),
        },
    ])
}

impl Request {
    /// Makes the request from the address with this number. The connection stays until the node
    /// ends it, or this is dropped.
    async fn make(self, from: u8, node: SocketAddr) -> Result<()> {
        match self {
            Self::Http(text) => {
                let socket = TcpSocket::new_v4()?;
                socket.set_recv_buffer_size(4_096)?;
                socket.bind(address(from))?;
                let mut stream = socket.connect(node).await?;
                stream.write_all(text.as_bytes()).await?;
                std::future::pending().await
            }
            Self::Handshake(endpoints) => {
                let endpoint = endpoints.get(usize::from(from)).context("no such address")?;
                let members = SocketAddr::new(node.ip(), PEER_PORT);
                endpoint.connect(members, "node")?.await?.closed().await;
                Ok(())
            }
        }
    }
}

impl Attack {
    /// Attacks a node until this is dropped.
    async fn run(&self, node: SocketAddr) -> Infallible {
        let lasts = Duration::from_secs(1) * self.strangers / self.in_a_second;
        let mut clock = interval(Duration::from_secs(1) / self.in_a_second);
        let mut strangers = JoinSet::new();
        let mut from = 0;
        loop {
            clock.tick().await;
            strangers.spawn(timeout(lasts, self.request.clone().make(from, node)));
            from = (from + 1) % ADDRESSES;
            // The node may refuse a stranger, and the attack goes on.
            while strangers.try_join_next().is_some() {}
        }
    }
}

/// The p99 of a run. It has no end if too many payloads failed.
fn p99(run: &Run) -> f64 {
    run.outcome.p99_ms.unwrap_or(f64::INFINITY)
}

/// Measures a client of one node without and with each attack on it, and prints by how much the p99
/// moves.
///
/// # Errors
/// The nodes do not come up, or an attack moves the p99 by too much.
pub async fn run(arguments: &Arguments, folder: &Path) -> Result<()> {
    let programs = Programs { node: &arguments.node, attacker: None };
    let mut nodes = Nodes::start(programs, COUNT, folder).await?;
    let measured = compare(arguments, &nodes).await;
    nodes
        .end(measured)
        .await
        .with_context(|| format!("the nodes' logs are in {}", folder.display()))
}

async fn compare(arguments: &Arguments, nodes: &Nodes<'_>) -> Result<()> {
    let rate = arguments.rates.first().copied().unwrap_or(100);
    let node = nodes.api_addresses().first().copied().context("there is no node")?;
    let pids: Vec<u32> = nodes.pids().collect();
    let (own, others) = pids.split_first().context("there is no node")?;
    let resident = |pid: &u32| process::usage(*pid).map_or(0, |usage| usage.resident);
    // The stores of all nodes take more memory as they grow, with or without an attack.
    let memory = || {
        let most = others.iter().map(resident).max().unwrap_or_default();
        format!("{} (another node {})", bytes(resident(own)), bytes(most))
    };
    let large = Client::new(node).submit(vec![7; LARGE].into(), FINAL).await?.id;
    let attacks = attacks(&large)?;
    // The load warms up while an attack grows.
    let growing = GROWING.saturating_sub(Duration::from_secs(arguments.warmup.into()));
    let strangers = [std::process::id()];
    let (mut quiet, mut attacked) = (Vec::new(), vec![Vec::new(); attacks.len()]);
    for number in 1..=arguments.runs {
        for (attack, attacked) in attacks.iter().zip(&mut attacked) {
            let (before, begin) = (memory(), Sample::of(&strangers));
            let load = async {
                sleep(growing).await;
                measure(arguments, rate, nodes, &[node]).await
            };
            let run = tokio::select! {
                run = load => run?,
                never = attack.run(node) => match never {},
            };
            let (meanwhile, end) = (memory(), Sample::of(&strangers));
            println!(
                "  {}, run {number}: {}; processors of the strangers {:.2}",
                attack.name,
                describe(&run),
                end.processors_since(&begin)
            );
            attacked.push(p99(&run));
            let run = measure(arguments, rate, nodes, &[node]).await?;
            println!(
                "  no attack, run {number}: {}; memory of the node before the attack {before}, at \
                 its end {meanwhile}, now {}",
                describe(&run),
                memory()
            );
            quiet.push(p99(&run));
        }
    }
    let quiet = median(&quiet).context("nothing was measured")?;
    let row = |name: &str, p99: f64| {
        let shown = milliseconds(Some(p99).filter(|p99| p99.is_finite()));
        vec![name.to_owned(), shown, format!("{:.2}", p99 / quiet)]
    };
    let (mut rows, mut failed) = (vec![row("no attack", quiet)], Vec::new());
    for (attack, attacked) in attacks.iter().zip(&attacked) {
        let p99 = median(attacked).unwrap_or(f64::INFINITY);
        rows.push(row(attack.name, p99));
        if p99 >= MOST * quiet {
            failed.push(attack.name);
        }
    }
    println!("\n{}", table(&["", "p99", "times"], &rows));
    ensure!(
        failed.is_empty(),
        "strangers may move the p99 of a client by less than {MOST} times; too much: {}",
        failed.join("; ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use tokio::{io::AsyncReadExt, net::TcpListener};

    #[tokio::test]
    async fn the_strangers_have_several_addresses_and_stay_as_long_as_the_attack() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = Request::Http("hello".into());
        let attack = Attack { name: "", strangers: 10_000, in_a_second: 100, request };
        let accept = async {
            let mut held = Vec::new();
            while held.len() < 9 {
                let (mut stream, from) = listener.accept().await.unwrap();
                let mut text = [0; 5];
                stream.read_exact(&mut text).await.unwrap();
                assert_eq!(&text, b"hello");
                held.push((stream, from.ip()));
            }
            held
        };
        let mut held = tokio::select! {
            held = accept => held,
            never = attack.run(listener.local_addr().unwrap()) => match never {},
        };
        assert!(held.iter().any(|(_, from)| *from != held[0].1));
        // Its end closes the connections, or resets them.
        assert_eq!(held[0].0.read(&mut [0]).await.unwrap_or(0), 0);
    }
}
