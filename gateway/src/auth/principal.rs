//! A caller that is known, and its rights.

use anyhow::{Result, ensure};
use axum::http::Method;
use cretoai_http_api::{TopicGrant, is_intake_path};
use cretoai_serve::Caller;
use cretoai_types::Hash;
use jiff::Timestamp;
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

/// A right of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    /// Submit payloads.
    Submit,
    /// Read payloads, records, receipts and everything else but extracts.
    Read,
    /// Make extracts, which show the ids and topic names of all payloads in their records.
    Extract,
    /// Read anchors, which show no payload, id or topic.
    Monitor,
}

impl Role {
    /// The roles that permit a request. A refusal names the first.
    pub(crate) fn permitting(method: &Method, path: &str) -> &'static [Self] {
        match path {
            _ if is_intake_path(path) => &[Self::Submit],
            "/v1/periods:close" => &[Self::Extract],
            _ if !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) => {
                &[Self::Submit]
            }
            _ if path.starts_with("/v1/extracts/") => &[Self::Extract],
            // An extract is verified against these.
            "/v1/genesis" | "/v1/epochs" | "/v1/status" => {
                &[Self::Read, Self::Extract, Self::Monitor]
            }
            _ if path.starts_with("/v1/chains/") => &[Self::Read, Self::Extract, Self::Monitor],
            _ if path.starts_with("/v1/anchors") => &[Self::Monitor, Self::Read, Self::Extract],
            _ => &[Self::Read],
        }
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Submit => "submit",
            Self::Read => "read",
            Self::Extract => "extract",
            Self::Monitor => "monitor",
        }
    }
}

/// The person to whom an OpenID provider issued a token.
#[derive(Debug)]
pub(crate) struct Person {
    /// Readable, but neither unique nor stable.
    pub(crate) name: Option<String>,
    pub(crate) subject: String,
    /// Entra ID gives each application another `sub`; its directory knows only `oid`.
    pub(crate) object_id: Option<String>,
}

/// A caller that is known.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    pub(crate) name: Arc<str>,
    pub(crate) person: Option<Arc<Person>>,
    pub(crate) roles: BTreeSet<Role>,
    /// Without a grant, the caller may use all topics.
    pub(crate) topics: Option<TopicGrant>,
    /// From this time on, the caller is refused.
    pub(crate) expires_at: Option<Timestamp>,
}

impl Holder {
    pub(crate) fn new(
        name: &str,
        roles: BTreeSet<Role>,
        topics: Option<TopicGrant>,
        expires_at: Option<Timestamp>,
    ) -> Result<Self> {
        ensure!(!roles.is_empty(), "{name:?} has no roles; name monitor, submit, read or extract");
        Ok(Self { name: name.into(), person: None, roles, topics, expires_at })
    }

    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|time| time <= now)
    }

    /// The caller to which streams, memory and payloads of this holder at an address are charged,
    /// here and at the nodes: a private network of its own. All clients of a load balancer have one
    /// address, and one of them could otherwise take the whole share of it.
    pub(crate) fn at(&self, address: Caller) -> Caller {
        let text = format!("{} at {}", self.name, IpAddr::from(address));
        let Hash([a, b, c, d, e, f, g, ..]) = Hash::of_bytes(text.as_bytes());
        let network = [0xfd, a, b, c, d, e, f, g, 0, 0, 0, 0, 0, 0, 0, 0];
        Caller::from(IpAddr::V6(Ipv6Addr::from(network)))
    }
}
