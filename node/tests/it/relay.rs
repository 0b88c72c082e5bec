//! A member behind a TURN relay, on loopback.

use crate::{
    nat::exchange_addresses,
    transport::{eventually, members, ports, start_among},
};
use cretoai_control::peer_address::{Host, PeerAddress};
use cretoai_node::config::{NatSection, TurnServer};
use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::Path,
    process::{Child, Command, Stdio},
};

/// A TURN server, coturn, on a loopback address.
struct Relay(Child);

impl Relay {
    /// The server of the unit tests has the usual port of `::1`.
    const PORT: u16 = 3479;

    fn start(ip: IpAddr, folder: &Path) -> Self {
        let (ip, port) = (ip.to_string(), Self::PORT.to_string());
        let file = |name| folder.join(name).display().to_string();
        let process = Command::new("turnserver")
            .args(["-n", "--no-cli", "--no-tls", "--no-dtls", "--no-tcp", "--log-file=stdout"])
            .args(["--listening-ip", &ip, "--relay-ip", &ip, "--allow-loopback-peers"])
            .args(["--listening-port", &port])
            .args(["--lt-cred-mech", "--realm=creto", "--user=node:secret"])
            .args(["--userdb", &file("users"), "--pidfile", &file("pid")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Self(process.expect("turnserver is not there; `make tools` installs it"))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            drop(self.0.wait());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_names_a_wrong_password_and_its_relay_once_that_works() {
    names_password_and_relay([127, 0, 78, 9].into()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_listens_on_ipv6_uses_a_relay_there() {
    names_password_and_relay(Ipv6Addr::LOCALHOST.into()).await;
}

/// The node and its relay have the same IP address.
async fn names_password_and_relay(ip: IpAddr) {
    let folder = tempfile::tempdir().unwrap();
    let _relay = Relay::start(ip, folder.path());
    let credential_file = folder.path().join("password");
    std::fs::write(&credential_file, "guess").unwrap();
    let server = TurnServer {
        url: format!("turn:{}", SocketAddr::new(ip, Relay::PORT)),
        address: PeerAddress { host: Host::Ip(ip), port: Relay::PORT },
        username: "node".into(),
        credential_file: credential_file.clone(),
    };
    let listen = ports::<1>().map(|address| SocketAddr::new(ip, address.port()));
    let node = start_among(0, &listen, &members(2), &[]).await;
    let behind_nat = NatSection { turn_servers: vec![server], ..NatSection::default() };
    exchange_addresses(&node, 0, &behind_nat);
    let status = || node.transport.nat();
    eventually("a complaint about the password", || {
        status().is_some_and(|nat| nat.trouble.iter().any(|one| one.contains("credentials")))
    })
    .await;
    assert_eq!(status().unwrap().relayed, None);
    std::fs::write(&credential_file, "secret\n").unwrap();
    eventually("an address at the relay", || {
        status().is_some_and(|nat| nat.relayed.is_some() && nat.trouble.is_empty())
    })
    .await;
    let relayed: SocketAddr = status().unwrap().relayed.unwrap().parse().unwrap();
    assert_eq!(relayed.ip(), ip);
}
