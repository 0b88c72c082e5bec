//! `[network.nat]`: how others reach a node that is behind a NAT.

use super::{ConfigError, Discovery, value};
use cretoai_control::peer_address::PeerAddress;
use serde::{
    Deserialize, Deserializer,
    de::{SeqAccess, Visitor},
};
use std::{
    fmt,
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

/// `[network.nat]` as it is written.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct NatKeys {
    #[serde(deserialize_with = "external_address")]
    external_address: Option<SocketAddr>,
    #[serde(deserialize_with = "stun_servers")]
    stun_servers: Vec<StunServer>,
    #[serde(deserialize_with = "turn_servers")]
    turn_servers: Vec<TurnKeys>,
}

fn external_address<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SocketAddr>, D::Error> {
    let fix = "write an IP address and a port, such as \"203.0.113.7:9001\"";
    let can_dial = |address: &SocketAddr| address.port() != 0 && !address.ip().is_unspecified();
    let parse = |text: &str| text.parse::<SocketAddr>().ok().filter(can_dial);
    value::parsed(deserializer, fix, parse).map(Some)
}

fn stun_servers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<StunServer>, D::Error> {
    value::addresses(deserializer, "203.0.113.1:3478")
}

fn turn_servers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<TurnKeys>, D::Error> {
    deserializer.deserialize_seq(TurnServersVisitor)
}

/// Reads the list of TURN servers. Unlike that of `Vec`, its error says how to write the list.
struct TurnServersVisitor;

impl<'de> Visitor<'de> for TurnServersVisitor {
    type Value = Vec<TurnKeys>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a section [[network.nat.turn_servers]] for each server")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<TurnKeys>, A::Error> {
        let mut servers = Vec::new();
        while let Some(keys) = items.next_element::<TurnKeys>()? {
            servers.push(keys);
        }
        value::bounded(servers)
    }
}

impl NatKeys {
    pub(super) fn into_section(self) -> Result<NatSection, ConfigError> {
        let turn_servers = self.turn_servers.into_iter().map(TurnKeys::into_server);
        Ok(NatSection {
            external_address: self.external_address,
            stun_servers: self.stun_servers,
            turn_servers: turn_servers.collect::<Result<_, _>>()?,
        })
    }
}

/// `[[network.nat.turn_servers]]` as it is written. An omitted key is empty.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a section [[network.nat.turn_servers]]")]
struct TurnKeys {
    #[serde(deserialize_with = "value::string")]
    url: String,
    #[serde(deserialize_with = "value::string")]
    username: String,
    #[serde(deserialize_with = "value::string")]
    credential_file: String,
}

impl TurnKeys {
    fn into_server(self) -> Result<TurnServer, ConfigError> {
        let Self { url, username, credential_file } = self;

        let fix = "write \"turn:203.0.113.1:3478\" or \"turn:[2001:db8::1]:3478\", with the \
             server's name or address; only UDP is supported";
        require("url", &url, fix)?;
        let Some(address) = place_of(&url) else {
            return Err(ConfigError::Value {
                key: "network.nat.turn_servers.url".into(),
                value: format!("{url:?}"),
                fix: fix.into(),
            });
        };

        require("username", &username, "write the TURN username")?;
        let fix = "write the path of a file that holds the user's password";
        require("credential_file", &credential_file, fix)?;

        Ok(TurnServer { url, address, username, credential_file: credential_file.into() })
    }
}

/// Refuses a key of a TURN server that is omitted or empty.
fn require(key: &str, text: &str, fix: &str) -> Result<(), ConfigError> {
    if text.is_empty() {
        let key = format!("network.nat.turn_servers.{key}");
        return Err(ConfigError::Missing { key, fix: fix.into() });
    }
    Ok(())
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
