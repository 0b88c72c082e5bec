//! The validators, and where each of them is reached.

use cretoai_client::{Credentials, Error, Server};
use cretoai_control::{keys::SecretKey, tls::Expect};
use cretoai_types::{Member, NodeId, PublicKey, Validators};
use hyper::Uri;
use std::{
    collections::BTreeMap,
    str::FromStr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::{net::lookup_host, time::timeout};

/// The timeout of a DNS query, and the most addresses that are taken from its response.
const RESOLVE: Duration = Duration::from_secs(2);
const PODS: usize = 64;

/// The addresses of validators. Most validators have an address that contains their name.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    /// The base address of a node, with `{name}` in the place of the validator's name.
    pub template: Option<String>,
    /// Base addresses of single validators, by name.
    pub named: BTreeMap<String, String>,
    /// The gateway's own key. With it each node has to prove its validator's key by TLS.
    pub key: Option<SecretKey>,
}

impl Addresses {
    pub(super) fn of(&self, name: &str) -> Option<String> {
        let template = || Some(self.template.as_ref()?.replace("{name}", name));
        self.named.get(name).cloned().or_else(template)
    }

    fn at(&self, address: &str, expect: Expect) -> Result<Server, Error> {
        match &self.key {
            Some(own) => Server::known(address, own, expect),
            None => Server::new(address, &Credentials::default()),
        }
    }

    /// A server whose key is not checked, because it may be newer than the newest known epoch.
    /// Only for responses that prove themselves.
    pub(super) fn unverified(&self, address: &str) -> Result<Server, Error> {
        self.at(address, Expect::Any)
    }

    /// The template without its name, which a headless Service resolves to all its pods.
    fn headless(&self) -> Option<String> {
        let template = self.template.as_ref().filter(|template| template.contains("{name}."))?;
        Some(template.replace("{name}.", ""))
    }

    /// One address for each pod behind the headless Service. A request to the Service's name
    /// reaches only one of them, which may always be the same outdated one.
    pub(super) async fn pods(&self) -> Vec<String> {
        match self.headless() {
            Some(service) => resolve(&service).await.unwrap_or_default(),
            None => Vec::new(),
        }
    }

    fn server(&self, name: &str, expect: Expect) -> Result<Server, MembersError> {
        let address = self.of(name).ok_or_else(|| MembersError::NoAddress(name.to_owned()))?;
        let server = self.at(&address, expect);
        server.map_err(|source| MembersError::Address { name: name.to_owned(), source })
    }

    /// Where validators of later epochs may be: the addresses of other names, and the address
    /// without a name, which a headless Service has for all its pods.
    pub(super) fn of_others(&self, validators: &Validators) -> Vec<String> {
        let is_known = |name: &str| validators.members.iter().any(|member| member.name == name);
        let others = self.named.iter().filter(|(name, _)| !is_known(name));
        others.map(|(_, address)| address.clone()).chain(self.headless()).collect()
    }

    /// The way to a validator.
    pub(crate) fn node(&self, member: &Member) -> Result<Node, MembersError> {
        let Member { id, name, key, .. } = member.clone();
        let server = self.server(&name, Expect::Key(key.clone()))?;
        let upstream = self.server(&name, Expect::Key(key.clone()))?;
        Ok(Node { id, name, key, server, upstream, binary_from: Arc::default() })
    }
}

/// The same URL once for each IP address of its host.
async fn resolve(url: &str) -> Option<Vec<String>> {
    let uri: Uri = url.parse().ok()?;
    let (scheme, path) = (uri.scheme_str()?, uri.path().trim_end_matches('/'));
    let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    let found = timeout(RESOLVE, lookup_host((uri.host()?, port))).await.ok()?.ok()?;
    Some(found.take(PODS).map(|address| format!("{scheme}://{address}{path}")).collect())
}

/// `NAME=ADDRESS`, as an argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedAddress {
    /// The validator's name.
    pub name: String,
    /// Its base address.
    pub address: String,
}

impl FromStr for NamedAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((name, address)) if !name.is_empty() && !address.is_empty() => {
                Ok(Self { name: name.to_owned(), address: address.to_owned() })
            }
            _ => Err("write NAME=ADDRESS, such as prod-0=http://10.0.0.7:8080"),
        }
    }
}

/// A validator and the way to it.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    pub(crate) key: PublicKey,
    pub(crate) server: Server,
    /// The same server with a pool for the upstream runtime alone, because a connection runs on the
    /// runtime that opened it.
    pub(crate) upstream: Server,
    /// The time from which it gets binary batches, if it has offered to take them.
    pub(crate) binary_from: Arc<Mutex<Option<Instant>>>,
}

/// The reason why the validators cannot be reached.
#[derive(Debug, thiserror::Error)]
pub enum MembersError {
    /// A validator without address.
    #[error(
        "validator {0} has no address; set --node-address http://{{name}}.DOMAIN:8080, or --node \
         {0}=http://ADDRESS:8080"
    )]
    NoAddress(String),
    /// An address without meaning.
    #[error("the address of validator {name}: {source}")]
    Address {
        /// The validator.
        name: String,
        /// The fault.
        source: Error,
    },
}

/// The validators of the newest known epoch, and their addresses.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    pub(crate) validators: Validators,
    /// Those that have an address.
    pub(crate) nodes: Vec<Node>,
}

impl Members {
    /// A validator without an address is left out. Enough of the others may agree.
    pub(crate) fn new(validators: Validators, addresses: &Addresses) -> Self {
        let found = |member: &Member| {
            let node = addresses.node(member);
            node.inspect_err(|error| tracing::warn!(%error, "a validator is not followed")).ok()
        };
        let nodes = validators.members.iter().filter_map(found).collect();
        Self { nodes, validators }
    }

    /// The number of nodes that have to say the same.
    pub(crate) const fn w(&self) -> usize {
        self.validators.quorum().w
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::{AdminPolicy, Epoch, Genesis};

    #[test]
    fn validators_of_later_epochs_are_asked_where_they_may_be() {
        let key = PublicKey::from_slice(&[0; PublicKey::SIZE]).unwrap();
        let member = |id| {
            let name = format!("prod-{id}");
            Member { id: NodeId(id), name, key: key.clone(), since: Epoch(0) }
        };
        let chain = Genesis::new("chain", AdminPolicy::one(key.clone()), Vec::new(), 1);
        let validators = Validators { members: vec![member(0)], ..chain.validators() };
        let named = [0, 1].map(|id| (format!("prod-{id}"), format!("http://10.0.0.{id}:8080")));
        let named = Addresses { named: named.into(), ..Addresses::default() };
        assert_eq!(named.of_others(&validators), ["http://10.0.0.1:8080"]);
        let by_name = |template: &str| {
            let template = Some(template.to_owned());
            Addresses { template, ..Addresses::default() }.of_others(&validators)
        };
        let service = "http://prod-nodes.apps.svc:8080";
        assert_eq!(by_name("http://{name}.prod-nodes.apps.svc:8080"), [service]);
        assert_eq!(by_name("http://{name}:8080"), [""; 0]);
    }

    #[tokio::test]
    async fn headless_service_is_resolved_to_the_addresses_of_its_pods() {
        let template = Some("https://{name}.localhost:8080".to_owned());
        let pods = Addresses { template, ..Addresses::default() }.pods().await;
        assert!(pods.contains(&"https://127.0.0.1:8080".to_owned()), "{pods:?}");
    }

    #[test]
    fn a_validator_is_reached_by_its_name_or_by_an_address_of_its_own() {
        let one: NamedAddress = "prod-1=http://10.0.0.7:8080".parse().unwrap();
        let mut addresses = Addresses::default();
        addresses.named.insert(one.name, one.address);
        assert_eq!(addresses.of("prod-0"), None);
        addresses.template = Some("http://{name}.prod-nodes.apps.svc:8080".into());
        assert_eq!(addresses.of("prod-0").unwrap(), "http://prod-0.prod-nodes.apps.svc:8080");
        assert_eq!(addresses.of("prod-1").unwrap(), "http://10.0.0.7:8080");
        for bad in ["prod-1", "=http://a", "prod-1="] {
            assert!(bad.parse::<NamedAddress>().is_err(), "{bad}");
        }
    }
}
