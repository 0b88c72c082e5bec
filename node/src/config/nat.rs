//! `[network.nat]`: how others reach a node that is behind a NAT.

use super::{ConfigError, Discovery, reader::Section};
use cretoai_control::peer_address::PeerAddress;
use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    str::FromStr,
};

/// `[network.nat]`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NatSection {
    /// The address at which the others reach this node, if it is not one of the node's own.
    pub external_address: Option<SocketAddr>,
    /// The STUN servers that are asked for that address.
    pub stun_servers: Vec<StunServer>,
    /// The TURN servers that relay between members that cannot reach each other. One is used, and
    /// the next one when it fails.
    pub turn_servers: Vec<TurnServer>,
}

/// One of `stun_servers`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StunServer {
    /// `HOST:PORT` or `stun:HOST:PORT` (RFC 7064). An IPv6 address stands in brackets.
    pub url: String,
    /// The place that the URL names.
    pub address: PeerAddress,
}

impl FromStr for StunServer {
    type Err = ();

    fn from_str(url: &str) -> Result<Self, ()> {
        let address = server(url.strip_prefix("stun:").unwrap_or(url)).ok_or(())?;
        Ok(Self { url: url.to_owned(), address })
    }
}

/// `[[network.nat.turn_servers]]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TurnServer {
    /// `turn:HOST:PORT` (RFC 7065), by UDP. An IPv6 address stands in brackets.
    pub url: String,
    /// The place that the URL names.
    pub address: PeerAddress,
    /// The user.
    pub username: String,
    /// The file that holds the user's password.
    pub credential_file: PathBuf,
}

pub(super) fn nat(mut section: Section) -> Result<NatSection, ConfigError> {
    let turn_servers = section.sections("turn_servers", "network.nat.turn_servers")?;
    let nat = NatSection {
        external_address: section.external_address("external_address")?,
        stun_servers: section.addresses("stun_servers", "203.0.113.1:3478")?,
        turn_servers: turn_servers.into_iter().map(turn_server).collect::<Result<_, _>>()?,
    };
    section.finish()?;
    Ok(nat)
}

fn turn_server(mut section: Section) -> Result<TurnServer, ConfigError> {
    let fix = "write \"turn:203.0.113.1:3478\" or \"turn:[2001:db8::1]:3478\", with the server's \
         name or address; only UDP is supported";
    let url = section.required("url", fix)?;
    let Some(address) = place_of(&url) else {
        return Err(ConfigError::Value {
            key: "network.nat.turn_servers.url".into(),
            value: format!("{url:?}"),
            fix: fix.into(),
        });
    };
    let username = section.required("username", "write the TURN username")?;
    let credential_file = section
        .required("credential_file", "write the path of a file that holds the user's password")?
        .into();
    section.finish()?;
    Ok(TurnServer { url, address, username, credential_file })
}

/// The place that a TURN URL names.
fn place_of(url: &str) -> Option<PeerAddress> {
    let place = url.strip_prefix("turn:")?;
    server(place.strip_suffix("?transport=udp").unwrap_or(place))
}

/// The place of a server, by its name or address.
fn server(place: &str) -> Option<PeerAddress> {
    let with_port = place.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    let (host, port) = with_port.unwrap_or((place, "3478"));
    let (kind, host) = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => ("ip6", host),
        None if host.parse::<Ipv4Addr>().is_ok() => ("ip4", host),
        None => ("dns", host),
    };
    format!("/{kind}/{host}/udp/{port}/quic").parse().ok()
}

impl NatSection {
    /// Members tell each other their addresses only if they look for each other.
    pub(super) fn check(&self, discovery: &Discovery) -> Result<(), ConfigError> {
        let external = self.external_address.map(|one| ("external_address", one.to_string()));
        let stun = self.stun_servers.first().map(|one| ("stun_servers", one.url.clone()));
        let turn = self.turn_servers.first().map(|one| ("turn_servers", one.url.clone()));
        match external.or(stun).or(turn) {
            Some((key, address)) if matches!(discovery, Discovery::Static | Discovery::Dns) => {
                let fix = "a node advertises its external address only with discovery = \
                     \"members\", \"mdns\" or \"dht\"; choose one of them, or add a forwarded \
                     address to the other nodes' bootstrap_peers";
                Err(ConfigError::Value {
                    key: format!("network.nat.{key}"),
                    value: format!("\"{address}\""),
                    fix: fix.into(),
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn turn_urls_name_a_place() {
        let place = |url| place_of(url).map(|place| place.to_string());
        for (url, expected) in [
            ("turn:203.0.113.1", "/ip4/203.0.113.1/udp/3478/quic"),
            ("turn:relay.example.org:443?transport=udp", "/dns/relay.example.org/udp/443/quic"),
            ("turn:[2001:db8::1]", "/ip6/2001:db8::1/udp/3478/quic"),
            ("turn:[2001:db8::1]:443", "/ip6/2001:db8::1/udp/443/quic"),
        ] {
            assert_eq!(place(url).unwrap(), expected);
        }
        for url in ["turns:a.org", "turn:", "turn:a.org?transport=tcp", "turn:a/b", "203.0.113.1"] {
            assert_eq!(place(url), None, "{url}");
        }
        assert_eq!(place("turn:2001:db8::1"), None, "no brackets");
    }

    #[test]
    fn a_stun_server_has_a_name_or_an_address() {
        let place = |url: &str| url.parse().ok().map(|one: StunServer| one.address.to_string());
        for (url, expected) in [
            ("203.0.113.1:3478", "/ip4/203.0.113.1/udp/3478/quic"),
            ("stun.example.org:19302", "/dns/stun.example.org/udp/19302/quic"),
            ("stun:[2001:db8::1]", "/ip6/2001:db8::1/udp/3478/quic"),
        ] {
            assert_eq!(place(url).unwrap(), expected);
        }
        assert_eq!(place("turn:203.0.113.1:3478"), None);
    }
}
