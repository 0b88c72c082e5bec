//! The operator's command line.
//!
//! The doc comments of `Arguments` are the text of `--help`. Several operator pods may run: the
//! leader holds a Kubernetes Lease and reconciles, and the others are standbys. The nodes are the
//! pods that keep a cluster's ledger, and port 9000 is where the operator controls them. A gateway
//! is the HTTP server between clients and nodes.

use crate::timing::Timing;
use clap::Parser;
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

/// Runs Creto clusters on Kubernetes.
#[derive(Clone, Debug, Parser)]
#[command(version)]
pub struct Arguments {
    /// Only manage CretoClusters of these namespaces, separated by commas. Default: all namespaces.
    #[arg(long = "namespace", env = "CRETO_WATCH_NAMESPACE", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// The operator's own namespace: holds the lease, and only operator pods of it may reach the
    /// nodes' port 9000.
    #[arg(long, env = "POD_NAMESPACE", default_value = "creto-system")]
    pub lease_namespace: String,
    /// Seconds after which a standby takes over from a leader that has stopped.
    #[arg(long, env = "CRETO_LEASE_SECONDS", default_value_t = 15)]
    #[arg(value_parser = clap::value_parser!(u64).range(15..=60))]
    pub lease_seconds: u64,
    /// Identity in the lease. It is the pod's name, so that a restarted container leads again at
    /// once.
    #[arg(long, env = "POD_NAME")]
    pub identity: Option<String>,
    /// Image of the nodes of CretoClusters that name none.
    #[arg(long, env = "CRETO_NODE_IMAGE")]
    pub node_image: String,
    /// Image of the gateways of CretoClusters that name none.
    #[arg(
        long,
        env = "CRETO_GATEWAY_IMAGE",
        default_value = concat!("localhost/cretoai-api:", env!("CARGO_PKG_VERSION"))
    )]
    pub gateway_image: String,
    /// Let the platform choose users and groups of all pods, as OpenShift does.
    #[arg(long, env = "CRETO_PLATFORM_USERS")]
    pub platform_users: bool,
    /// The address of the operator's pod. If it is an IPv6 address, all pods listen on IPv6 and
    /// IPv4, otherwise only on IPv4.
    #[arg(long, env = "POD_IP")]
    pub pod_ip: Option<IpAddr>,
    /// Where /health, /ready and /metrics are served. Default: port 8080 of all addresses.
    #[arg(long, env = "CRETO_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Shorten waits and polling intervals. Only for tests: a rollout may outrun a faulty image.
    #[arg(long, hide = true)]
    pub test_timing: bool,
}

impl Arguments {
    /// Returns the preset of intervals that the flags select.
    pub(super) const fn timing(&self) -> Timing {
        if self.test_timing { Timing::TEST } else { Timing::PRODUCTION }
    }

    /// Returns the wildcard address of the IP family that the operator's pod has.
    pub(super) fn listen_ip(&self) -> IpAddr {
        match self.pod_ip {
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    /// Returns the scopes of the watches: each namespace once, or `None` for all namespaces.
    pub(super) fn scopes(&self) -> Vec<Option<&str>> {
        let names = self.namespaces.iter().map(|name| name.trim());
        let named: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
        if named.is_empty() { vec![None] } else { named.into_iter().map(Some).collect() }
    }
}
