//! Builds the workloads of a running cluster without Kubernetes, for tests that run them as
//! processes.
//!
//! It calls the same builders as a reconcile, so a change of a manifest or of a default reaches
//! those tests. The operator itself does not use it.
//!
//! The nodes keep the chain, a ledger that starts with a signed file, the genesis. The gateway is
//! the HTTP server in front of them. The archiver uploads new records to the backup bucket, and the
//! history reader serves old ones from there.

use crate::{
    chain_identity::ChainIdentity,
    cluster::plan::components::{clients, expiry},
    resources::{
        self, RenderParams,
        backup::{
            deployments,
            jobs::{JobBuilder, Source},
        },
    },
    spec::{Cluster, Settings},
    timing::Timing,
};
use anyhow::{Context, Result};
use cretoai_crds::{
    ApiClient, CretoCluster,
    client_list::{ClientList, LIST_KEY, TOKENS_KEY, list_secret},
};
use cretoai_types::{Hash, SignedGenesis};
use serde_json::{Value, json};
use std::{net::Ipv4Addr, sync::Arc};

/// Returns the objects of `resource` once its chain runs this release, and its recovery file is
/// saved: the workloads, their ConfigMap, and the Secrets of the clients.
///
/// The two Jobs of a backup have `{node}`, `{nodeKey}`, `{id}` and `{chainHash}` in place of what
/// the operator learns only when it starts them.
///
/// The recovery file is the user's copy of the cluster's keys. Until it is saved, a new cluster
/// with a generated backup key refuses writes and uploads nothing. `gateway_key` is the fingerprint
/// of the key with which the gateway authenticates to the nodes.
///
/// # Errors
/// The resource is invalid, or the operator would withhold one of its settings.
pub fn objects(
    mut resource: CretoCluster,
    genesis: SignedGenesis,
    gateway_key: Hash,
) -> Result<Vec<Value>> {
    let chain_id = genesis.genesis.chain_id().to_string();
    let version = env!("CARGO_PKG_VERSION");
    let settings = Settings {
        node_image: "cretoai-node".into(),
        gateway_image: "cretoai-api".into(),
        operator_namespace: "creto-system".into(),
        platform_users: false,
        listen_ip: Ipv4Addr::UNSPECIFIED.into(),
        timing: Timing::PRODUCTION,
    };

    // Fake the status of a bootstrapped cluster, on which some builders depend. The condition and
    // `safeguards` say that the backup key is saved, so that writes and backups are allowed. No API
    // server assigns a UID here, so the chain ID stands in for it.
    let saved = json!({
        "type": "RecoveryFileCurrent", "status": "True", "reason": "Saved", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    });
    resource.metadata.uid = Some(chain_id.clone());
    resource.status = Some(serde_json::from_value(json!({
        "bootstrapped": true, "bootstrapVersion": version, "version": version,
        "chainId": chain_id, "protocolVersion": 3, "conditions": [saved],
        "safeguards": { "acceptsWrites": true, "backups": "Encrypted" },
    }))?);

    let cluster = Cluster::new(&resource)?;
    let mut objects = nodes_and_gateway(&cluster, &settings, genesis, gateway_key);
    objects.extend(client_secrets(&cluster));
    objects.extend(backup_workloads(&cluster, &settings, &chain_id)?);
    Ok(objects)
}

/// Renders the objects of the nodes and of the gateway, as for a healthy cluster in which no
/// rollout or other change is under way.
fn nodes_and_gateway(
    cluster: &Cluster,
    settings: &Settings,
    genesis: SignedGenesis,
    gateway_key: Hash,
) -> Vec<Value> {
    let identity = ChainIdentity {
        cluster_uid: cluster.uid.clone(),
        control: None,
        genesis: Some(Arc::new(genesis)),
        admin_key_lost: None,
        admins_unproven: false,
        next_admin: None,
    };
    let params = RenderParams {
        cluster,
        identity: &identity,
        settings,
        pod_count: cluster.replicas,
        quorum: cluster.quorum(),
        others: 0,
        foreign_pods: 0,
        gateway_key: Some(gateway_key),
        gateway_pin: None,
        gateway_serves: true,
        service_waits: false,
        running_image: None,
        kept_image: None,
        kept_gateway_image: None,
        numeric_target_port: false,
        claim_size: None,
        running_config: None,
        requires_zone_spread: false,
        min_zones: None,
    };
    resources::all(&params).into_iter().map(|desired| desired.object).collect()
}

fn secret(name: &str, data: &Value) -> Value {
    json!({ "kind": "Secret", "metadata": { "name": name }, "stringData": data })
}

/// Returns the Secret with each client's token, and the one with the list of all clients.
fn client_secrets(cluster: &Cluster) -> Vec<Value> {
    let name = &cluster.names.cluster;
    // Tokens are derived from a secret seed and a nonce. Tests need no secrecy, so the UID is the
    // seed and the name of the client is the nonce. `None` and 0 are the earlier token and the
    // time.
    let seed = cluster.uid.as_bytes();
    let issue = |spec: &ApiClient| clients::advance(spec, None, seed, 0, spec.name.clone());
    let list = ClientList { clients: cluster.clients().map(issue).collect(), ..Default::default() };

    let files =
        json!({ LIST_KEY: list.encode(seed), TOKENS_KEY: clients::tokens_file(&list.clients) });
    let tokens = list.clients.iter().map(|client| {
        let token = json!({ "token": client.token(seed) });
        secret(&ApiClient::secret_name(name, &client.spec.name), &token)
    });
    tokens.chain([secret(&list_secret(name), &files)]).collect()
}

/// Returns the two Jobs of a backup, and the archiver and history reader if the spec has them.
fn backup_workloads(cluster: &Cluster, settings: &Settings, chain_id: &str) -> Result<Vec<Value>> {
    let backup = cluster.spec.backup.as_ref().context("the manifest has no spec.backup")?;
    let builder = JobBuilder::new(cluster, settings, &backup.destination, chain_id);
    let address = (Ipv4Addr::UNSPECIFIED, crate::names::CONTROL_PORT).into();
    let source = Source { pod: "{node}".into(), address, key: "{nodeKey}".into() };
    let verification = builder.verify(0, "{id}", "{chainHash}", Some(&backup.retention));
    let mut objects = vec![json!(builder.upload(0, &source)), json!(verification)];

    let Some(continuous) = cluster.continuous() else { return Ok(objects) };
    // These variables make the archiver remove old records from the bucket. The empty list stands
    // for the CretoBackups, of which there are none.
    let expiry = expiry::max_age_days(cluster).map(|days| expiry::setting(cluster, days, &[]));
    let expiry = expiry.transpose().map_err(anyhow::Error::msg)?.unwrap_or_default();
    // The hashes only go into annotations, whose change makes Kubernetes replace the pods.
    let digests = (Hash::ZERO, Hash::ZERO);
    let mut desired =
        Vec::from(deployments::archiver(&builder, continuous, digests, &expiry, None));

    if let Some(history) = continuous.history.as_ref().filter(|_| cluster.serves_history()) {
        let destination = deployments::history_destination(&backup.destination, history);
        let builder = JobBuilder::new(cluster, settings, &destination, chain_id);
        desired.extend(deployments::history(&builder, history, Hash::ZERO));
    }

    objects.extend(desired.into_iter().filter_map(|desired| desired.object));
    Ok(objects)
}
