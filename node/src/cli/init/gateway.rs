//! The files of a new chain's gateway and of its first clients.
//!
//! The gateway's directory has only the hashes of the tokens, so its host cannot act as a client.

use super::{
    GENESIS_FILE, Host, Layout, Owner, give, make_private_directory, node_name, write_new,
    write_secret,
};
use anyhow::{Context, Result};
use cretoai_args::text::shell_path;
use cretoai_control::keys::SecretKey;
use cretoai_types::Hash;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const GATEWAY_DIRECTORY: &str = "gateway";
const KEY: &str = "gateway/gateway.key";
const TOKENS: &str = "gateway/tokens.toml";
const TLS_CERTIFICATE: &str = "gateway/tls.crt";
const TLS_KEY: &str = "gateway/tls.key";
const CLIENTS_DIRECTORY: &str = "clients";
/// The clients' copy of the self-signed certificate.
const CA: &str = "clients/ca.crt";

/// No node of a [`Layout`] has these ports, so the gateway can share a host with any of them.
const CLIENT_PORT: u16 = 8443;
const METRICS_PORT: u16 = 9443;

/// The certificate lasts long, because nothing renews it.
const VALIDITY: Duration = Duration::from_hours(10 * 365 * 24);
/// How far the clock of a client or of the gateway may be behind that of this machine.
const CLOCK_SKEW: Duration = Duration::from_hours(24);

/// The name and the rights of each client. The operator gives a ledger the same ones by default.
const CLIENTS: [(&str, &str); 3] = [
    ("shipper", "roles = [\"submit\"]\ntopics = [\"audit\"]"),
    ("auditor", "roles = [\"read\", \"extract\"]\ntopics = [\"audit\", \"creto.access\"]"),
    ("monitor", "roles = [\"monitor\"]"),
];

/// A gateway that `init` prepares.
#[derive(Debug)]
pub(super) struct Gateway {
    /// The host that the printed commands name.
    host: Host,
    /// The names and addresses for which the certificate is valid.
    names: BTreeSet<String>,
}

impl Gateway {
    /// A gateway that clients reach at `hosts`, or else at the host of the first node.
    pub(super) fn new(hosts: &[Host], layout: &Layout) -> Self {
        let loopback = Host::Address(Ipv4Addr::LOCALHOST.into());
        let host = hosts.first().or(layout.host(0)).unwrap_or(&loopback).clone();

        let mut names = BTreeSet::from(["localhost".to_owned()]);
        for host in hosts.iter().chain([&host, &loopback]) {
            names.insert(match host.dialled() {
                Host::Address(address) => address.to_string(),
                Host::Name(name) => name,
            });
        }
        Self { host, names }
    }

    /// Writes the files into the chain's directory, and returns the fingerprint of the key.
    pub(super) fn write(&self, chain: &Path, owner: Option<Owner>) -> Result<Hash> {
        make_private_directory(&chain.join(GATEWAY_DIRECTORY))?;
        make_private_directory(&chain.join(CLIENTS_DIRECTORY))?;

        let key = SecretKey::generate()?;
        write_secret(&chain.join(KEY), key.seed())?;
        write_tokens(chain)?;
        self.write_certificate(chain).context("making the gateway's certificate")?;

        if let Some(owner) = owner {
            give(&chain.join(GATEWAY_DIRECTORY), owner)?;
        }
        Ok(key.public_key().fingerprint())
    }

    fn write_certificate(&self, chain: &Path) -> Result<()> {
        let now = date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH)?;
        let mut parameters = CertificateParams::new(Vec::from_iter(self.names.iter().cloned()))?;
        parameters.distinguished_name.push(DnType::CommonName, "Creto gateway");
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        parameters.not_before = now - CLOCK_SKEW;
        parameters.not_after = now + VALIDITY;

        let key = KeyPair::generate()?;
        let certificate = parameters.self_signed(&key)?.pem();
        write_secret(&chain.join(TLS_KEY), key.serialize_pem().as_bytes())?;
        write_new(&chain.join(TLS_CERTIFICATE), certificate.as_bytes())?;
        write_new(&chain.join(CA), certificate.as_bytes())
    }

    /// The address to listen on. Clients may reach the host through a NAT or a load balancer, so
    /// only a loopback address is certain to be the host's own.
    fn listen(&self) -> IpAddr {
        match self.host.listen() {
            address if address.is_loopback() => address,
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        }
    }

    /// The commands that start the gateway and write a first event.
    pub(super) fn next_steps(&self, chain: &Path, layout: &Layout) -> String {
        let nodes = (0..layout.nodes())
            .map(|index| format!("{}=https://{}", node_name(index), layout.client_address(index)));
        format!(
            "\nThe nodes serve only their gateway. Start it on {host}:\n  \
             cretoai-api --genesis {chain}/{GENESIS_FILE} --key {chain}/{KEY} \\\n    \
             --tokens {chain}/{TOKENS} --access-record bestEffort \\\n    \
             --tls-certificate {chain}/{TLS_CERTIFICATE} --tls-key {chain}/{TLS_KEY} \\\n    \
             --listen {clients} --metrics-listen {metrics} \\\n    \
             --node {nodes}\n\n\
             Then write an event:\n  \
             curl -sS --fail-with-body --cacert {chain}/{CA} \\\n    \
             -H \"Authorization: Bearer $(cat {chain}/{CLIENTS_DIRECTORY}/shipper.token)\" \\\n    \
             -H 'Content-Type: application/json' -d '{{\"user\":\"ada\"}}' \\\n    \
             https://{host}:{CLIENT_PORT}/v1/intake/audit\n\n\
             {chain}/{CLIENTS_DIRECTORY} also has the tokens of an auditor, who reads, and of a \
             monitor.\n",
            host = self.host.dialled(),
            chain = shell_path(chain),
            clients = SocketAddr::new(self.listen(), CLIENT_PORT),
            metrics = SocketAddr::new(self.listen(), METRICS_PORT),
            nodes = Vec::from_iter(nodes).join(","),
        )
    }
}

/// Writes a new token for each client, and the gateway's file with their hashes.
fn write_tokens(chain: &Path) -> Result<()> {
    let mut entries = "# Made by `cretoai-node init`. The gateway reloads this file.\n".to_owned();
    for (name, rights) in CLIENTS {
        let token = hex::encode(rand::random::<[u8; 32]>());
        let file = chain.join(CLIENTS_DIRECTORY).join(format!("{name}.token"));
        write_secret(&file, token.as_bytes())?;

        let hash = cretoai_entry::sha256(token.as_bytes());
        entries += &format!("\n[[token]]\nname = \"{name}\"\nsha256 = \"{hash}\"\n{rights}\n");
    }
    write_secret(&chain.join(TOKENS), entries.as_bytes())
}
