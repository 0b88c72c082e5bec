//! `kubectl creto erase` and `resubmit`: runs these shared commands against a CretoCluster.
//!
//! `erase` hides entries from reads by an order, a request that the ledger's admin key signs and
//! that is itself written into the ledger. `resubmit` writes the tail, the events after the old
//! chain's last checkpoint, into a restored ledger. A restore starts a new chain of records at such
//! a checkpoint, a signed state of the old chain.
//!
//! Both commands live in other crates. This module implements their trait `Deployment`, which is
//! unrelated to the Kubernetes kind: it reaches the pods by port forwarding, and reads the keys
//! from the Secrets.

use crate::{
    access::{Scope, limited},
    commands::{Backup, WriteOptions, backup},
    connect::{API_PORT, Connect, client_secret, forward_to, ready_pod},
    snapshot::CLUSTER,
    verify::of_cluster,
};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use cretoai_client::{Credentials, Server};
use cretoai_control::{api::decode_base64, keys::SecretKey};
use cretoai_erasure_cli::{
    AdminKey, Components, Deployment, Endpoint, OrderArguments, PlanArguments, ServerArguments,
    StatusArguments, hide, plan, show, status,
};
use cretoai_import::command::ResubmitArguments;
use cretoai_types::{Genesis, PublicKey, SignedGenesis};
use k8s_openapi::{
    ByteString,
    api::core::v1::{ConfigMap, Pod, Secret},
    jiff::SignedDuration,
};
use kube::{ResourceExt, api::ListParams};
use std::{cell::RefCell, collections::BTreeMap, net::Ipv4Addr};
use tokio::net::TcpListener;

/// The port of a node's control API.
const CONTROL_PORT: u16 = 9000;
const METRICS_PORT: u16 = 9090;

/// The commands of `erase`.
#[derive(Subcommand)]
pub enum Erase {
    /// Shows what a query matches, and writes a plan to hide it.
    Plan(Box<WithClient<PlanArguments>>),
    /// Signs a plan, and withholds its entries from all reads.
    Hide(WithClient<OrderArguments>),
    /// Signs the undo of a plan, and serves those of its entries again that no other order hides.
    Show(WithClient<OrderArguments>),
    /// Says whether all validators, readers and the bucket have the orders.
    Status(ClusterArgs<StatusArguments>),
}

/// A cluster, and a command's own arguments.
#[derive(Args)]
pub struct ClusterArgs<A: Args> {
    /// The CretoCluster.
    name: String,
    #[command(flatten)]
    arguments: A,
}

/// The arguments of a command that reads entries.
#[derive(Args)]
pub struct WithClient<A: Args> {
    #[command(flatten)]
    named: ClusterArgs<A>,
    /// A name from spec.api.clients, instead of --server. It needs the role read, and for a plan
    /// also extract.
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
}

/// Runs a command.
pub async fn run(scope: &Scope, command: &Erase) -> Result<()> {
    let cluster = |name, client| Cluster { scope, name, client, forwarded: RefCell::default() };
    match command {
        Erase::Plan(args) => {
            let WithClient { named: ClusterArgs { name, arguments }, client } = &**args;
            let server = cluster(name, client.as_deref()).server(&arguments.source).await?;
            plan(arguments, server).await
        }
        Erase::Hide(WithClient { named, client }) | Erase::Show(WithClient { named, client }) => {
            let ClusterArgs { name, arguments } = named;
            // Pausing stops the operator, and must not keep a leaked secret from being hidden.
            if scope.cluster(name).await?.spec.paused {
                eprintln!(
                    "CretoCluster {name} is paused: the order goes to the validators all the same, \
                     but no backup starts until spec.paused is false"
                );
            }
            let cluster = cluster(name, client.as_deref());
            if matches!(command, Erase::Hide(_)) {
                hide(&cluster, arguments).await
            } else {
                show(&cluster, arguments).await
            }
        }
        Erase::Status(ClusterArgs { name, arguments }) => {
            status(&cluster(name, None), arguments).await
        }
    }
}

/// Runs `resubmit`, which needs the same ports and keys.
pub async fn resubmit(scope: &Scope, args: &ClusterArgs<ResubmitArguments>) -> Result<()> {
    let cluster = Cluster { scope, name: &args.name, client: None, forwarded: RefCell::default() };
    cretoai_import::command::resubmit(&cluster, &args.arguments).await
}

/// Resubmits the pending tails of the cluster `name`, if it has any.
pub async fn resubmit_tail(scope: &Scope, name: &str) -> Result<()> {
    let cluster = Cluster { scope, name, client: None, forwarded: RefCell::default() };
    cretoai_import::command::resubmit_pending(&cluster).await
}

/// A CretoCluster whose pods are reached through forwarded ports.
struct Cluster<'a> {
    scope: &'a Scope,
    name: &'a str,
    /// The declared client as which entries are read.
    client: Option<&'a str>,
    /// The local address of each pod and port.
    forwarded: RefCell<BTreeMap<(String, u16), String>>,
}

impl Cluster<'_> {
    /// Opens a local port that leads to a pod until the process ends.
    async fn forward(&self, name: String, port: u16) -> Result<Endpoint> {
        if let Some(address) = self.forwarded.borrow().get(&(name.clone(), port)).cloned() {
            return Ok(Endpoint { name, address });
        }

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?.to_string();
        let scope = self.scope.clone();
        let pod = name.clone();
        self.forwarded.borrow_mut().insert((name.clone(), port), address.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let scope = scope.clone();
                let pod = pod.clone();
                tokio::spawn(async move {
                    if let Err(error) = forward_to(&scope, &pod, port, stream).await {
                        eprintln!("warning: pod {pod}: {error}");
                    }
                });
            }
        });
        Ok(Endpoint { name, address })
    }

    /// Forwards a port of each running pod, also of those that are terminating. `label` selects the
    /// pods, and is the part of the selector after `app.kubernetes.io/`.
    async fn pods(&self, label: &str, port: u16) -> Result<Vec<Endpoint>> {
        let selector = format!("app.kubernetes.io/{label},{CLUSTER}={}", self.name);
        let running = ListParams::default().labels(&selector).fields("status.phase=Running");
        let mut endpoints = Vec::new();
        for pod in limited("listing pods", self.scope.api::<Pod>().list(&running)).await? {
            endpoints.push(self.forward(pod.name_any(), port).await?);
        }
        Ok(endpoints)
    }

    /// Reads the value of `key` in the Secret `name`.
    async fn secret(&self, name: &str, key: &str) -> Result<Vec<u8>> {
        let secret =
            limited(&format!("reading Secret {name}"), self.scope.api::<Secret>().get(name))
                .await?;
        let value = secret.data.and_then(|mut data| data.remove(key));
        Ok(value.with_context(|| format!("Secret {name} has no key {key}"))?.0)
    }

    /// Derives a signing key from the seed, its 32 secret bytes, in the Secret `name`.
    async fn key(&self, name: &str) -> Result<SecretKey> {
        let seed = self.secret(name, "seed").await?;
        let seed = seed
            .as_array()
            .with_context(|| format!("the seed in Secret {name} is not 32 bytes long"))?;
        Ok(SecretKey::from_seed(seed)?)
    }
}

impl Deployment for Cluster<'_> {
    /// Finds the processes that have to learn of an order. The pods are found by their labels, so
    /// the names of the validators in the argument are not needed.
    async fn components(&self, _: &[&str]) -> Result<Components> {
        let cluster = self.scope.cluster(self.name).await?;
        let last_backup = cluster.status.and_then(|status| status.last_backup);
        Ok(Components {
            nodes: self.pods("name=cretoai-node", CONTROL_PORT).await?,
            // History readers serve the records in the bucket, and the archiver copies them there.
            readers: Some(self.pods("component=history", METRICS_PORT).await?),
            archivers: self.pods("component=archiver", METRICS_PORT).await?,
            has_bucket: Some(cluster.spec.backup.is_some()),
            // This is the last record of the newest verified backup, or 0 if there is none.
            backed_up: last_backup.map_or(Ok(0), |backup| backup.sequence.try_into())?,
            backup_advice: format!(
                "run `kubectl creto backup {} --wait{}`",
                self.name,
                self.scope.flags()
            ),
        })
    }

    /// Returns the genesis, the document that founds the chain, and the key that the nodes' control
    /// ports admit.
    async fn credentials(&self) -> Result<(Genesis, SecretKey)> {
        // The cluster is read only for its error, which names the clusters that exist.
        self.scope.cluster(self.name).await?;
        let genesis = SignedGenesis::decode(&of_cluster(self.scope, self.name).await?)?.genesis;
        Ok((genesis, self.key(&format!("{}-control-key", self.name)).await?))
    }

    async fn admin_key(&self) -> Result<AdminKey> {
        let keys = self.scope.cluster(self.name).await?.spec.keys;
        // The admin key is in a Secret, unless the spec names an endpoint that signs with it.
        let Some(signer) = keys.signer() else {
            let name = keys.admin.and_then(|admin| admin.secret_name);
            let name = name.unwrap_or_else(|| format!("{}-admin-key", self.name));
            return self.key(&name).await.map(AdminKey::Local);
        };

        let mut credentials = Credentials::default();
        if let Some(name) = &signer.token_secret {
            credentials.token =
                Some(String::from_utf8(self.secret(name, "CRETO_SIGNER_TOKEN").await?)?);
        }
        if let Some(name) = &signer.ca_config_map {
            let map =
                limited("reading the signer's CA", self.scope.api::<ConfigMap>().get(name)).await?;
            let ca = map.data.and_then(|mut data| data.remove("ca.crt"));
            credentials.authorities =
                Some(ca.with_context(|| format!("ConfigMap {name} has no ca.crt"))?.into());
        }

        let key = decode_base64(&signer.public_key).and_then(|key| PublicKey::from_slice(&key));
        let key = key.context("spec.keys.admin.signer.publicKey is not a key")?;
        Ok(AdminKey::Remote { url: signer.url.clone(), credentials, key })
    }

    /// Chooses where entries are read: at `--server` unless `--client` is given, or else at the
    /// gateway (the pods that serve clients), or at a node if the cluster has no gateway.
    async fn server(&self, arguments: &ServerArguments) -> Result<Server> {
        let client = self.client;
        if let (Some(url), None) = (&arguments.server, client) {
            return arguments.server_at(url);
        }
        let Some(api) = self.scope.effective_spec(self.name).await?.api else {
            let nodes = self.pods("name=cretoai-node", API_PORT).await?;
            return arguments
                .server_at(&format!("http://{}", nodes.first().context("no node runs")?.address));
        };

        // A client's Secret has its token and the CA. An anonymous caller has no such Secret, and
        // takes the CA from the gateway's own.
        let mut data = BTreeMap::new();
        let is_anonymous = client.is_none() && api.admits_anonymous();
        if is_anonymous && let Some(tls) = &api.tls {
            let ca = self.secret(&tls.secret(self.name), "ca.crt").await?;
            data.insert("ca.crt".to_owned(), ByteString(ca));
        }
        // Only the names in `Connect` matter to `client_secret`.
        if let Some(client) = client {
            let args = Connect {
                name: self.name.into(),
                client: client.into(),
                port: 0,
                command: Vec::new(),
            };
            data.extend(client_secret(self.scope, &args).await?.data.into_iter().flatten());
        }
        ensure!(
            client.is_some() || api.admits_anonymous(),
            "the gateway needs credentials; pass --client NAME, or --server and --token-file"
        );

        let pod = ready_pod(self.scope, self.name).await?.context("no gateway pod is ready")?;
        let mut value =
            |key: &str| data.remove(key).map(|bytes| bytes.0).filter(|bytes| !bytes.is_empty());
        let scheme = if api.tls.is_some() { "https" } else { "http" };
        let token = value("token").map(String::from_utf8).transpose()?;
        let url = format!("{scheme}://{}", self.forward(pod, API_PORT).await?.address);
        Ok(Server::new(&url, &Credentials { token, authorities: value("ca.crt") })?)
    }

    /// Starts a backup, without waiting for it, if nothing else brings a new order to the bucket.
    async fn back_up(&self) -> Result<()> {
        let spec = self.scope.effective_spec(self.name).await?;
        // With `continuous`, the archiver soon brings a new order to the bucket without a backup.
        if spec.backup.is_some_and(|backup| backup.continuous.is_none()) {
            let args = Backup {
                name: self.name.into(),
                wait: false,
                timeout: SignedDuration::ZERO,
                write_options: WriteOptions { dry_run: false },
            };
            backup(self.scope, &args).await?;
        }
        Ok(())
    }

    /// Returns the command that raises the chain's rules and formats to protocol version 3, which
    /// `erase` suggests for a chain with an older version.
    fn raise_command(&self) -> String {
        format!("kubectl creto protocol {} 3{}", self.name, self.scope.flags())
    }
}
