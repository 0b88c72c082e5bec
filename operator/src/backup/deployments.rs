//! What the archiver's and the history reader's Deployments share: keys, inputs and pods.

use super::{access, anchoring, environment::variables, jobs::Frame, keyring, objects::read};
use crate::{
    cluster::{
        apply::{Notice, api_error},
        validate::Cluster,
    },
    context::Context,
    names::{CLUSTER, label_selector},
    resources::{
        Key, Kind,
        parts::{spread, stateless_tolerations},
    },
    secrets::{Secrets, text},
};
use anyhow::{Context as _, Result, ensure};
use cretoai_crds::client_list::{LIST_KEY, list_secret};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Secret};
use kube::{
    Api, ResourceExt,
    api::{DynamicObject, ListParams},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

/// The timeout of a request to a pod.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// Annotation on pods: a digest of the Secrets and the CA that they read at startup.
pub(super) const INPUTS: &str = "cretoai.io/inputs";

/// The reason why a Deployment gets no pod, such as a quota.
pub(super) fn why_no_pod(deployment: &DynamicObject) -> Option<String> {
    let conditions = deployment.data.pointer("/status/conditions")?.as_array()?;
    let failure =
        conditions.iter().find(|it| it["type"] == "ReplicaFailure" && it["status"] == "True")?;
    let message = failure.get("message")?.as_str()?;
    Some(format!("the API server refuses the pod: {message}"))
}

pub(super) async fn pods(context: &Context, cluster: &Cluster) -> Result<Vec<Pod>> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.names.namespace);
    let labels = [(CLUSTER.to_owned(), cluster.names.cluster.clone())].into();
    let listed = api.list(&ListParams::default().labels(&label_selector(&labels))).await;
    Ok(listed.map_err(api_error("listing pods"))?.items)
}

pub(super) fn has_labels(pod: &Pod, labels: &BTreeMap<String, String>) -> bool {
    labels.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
}

pub(super) fn ip(pod: &Pod) -> Option<IpAddr> {
    let status = pod.status.as_ref().filter(|it| it.phase.as_deref() == Some("Running"))?;
    status.pod_ip.as_ref()?.parse().ok()
}

/// Returns the seed in the Secret `name`, and the value of [`INPUTS`].
pub(super) async fn seed_and_inputs(
    context: &Context,
    frame: &Frame<'_>,
    name: String,
    notices: &mut Vec<Notice>,
) -> Result<([u8; 32], Hash)> {
    let secrets = Secrets::new(&context.client, frame.cluster);
    let seed = seed(context, &secrets, frame, name).await?;
    keyring::update(&secrets, frame.cluster).await?;
    notices.extend(secrets.into_notices());
    Ok((seed, inputs(context, frame, &seed).await?))
}

/// The value of [`INPUTS`]. The `salt` keeps it from confirming a guessed password.
async fn inputs(context: &Context, frame: &Frame<'_>, salt: &[u8]) -> Result<Hash> {
    let (cluster, destination) = (frame.cluster, frame.destination);
    let extra = cluster.spec.backup.as_ref().map_or(&[][..], |backup| &backup.env);
    let variables = variables(&cluster.names, destination, frame.chain_id, extra).into_iter();
    let witnessed =
        cluster.spec.backup.iter().flat_map(|it| &it.continuous).flat_map(|it| &it.anchoring);
    let variables = variables.chain(witnessed.flat_map(anchoring::variables));
    let sources: Vec<_> = variables.filter_map(|it| it.value_from?.secret_key_ref).collect();
    let mut values = Vec::new();
    for name in sources.iter().map(|source| &source.name).collect::<BTreeSet<_>>() {
        let secret = Secrets::new(&context.client, cluster).get(name).await?;
        let keys = sources.iter().filter(|source| source.name == *name);
        values.extend(keys.map(|source| text(secret.as_ref(), &source.key)));
    }
    if cluster.backs_up_clients() {
        let list = Secrets::new(&context.client, cluster)
            .get(&list_secret(&cluster.names.cluster))
            .await?;
        values.push(text(list.as_ref(), LIST_KEY));
    }
    if let Some(name) = destination.store().ca_config_map {
        let ca = read(&context.client, cluster, &Key { kind: Kind::ConfigMap, name: name.into() })
            .await?;
        values.extend(ca.map(|ca| ca.data["data"]["ca.crt"].to_string()));
    }
    Ok(Hash::of_bytes(&serde_json::to_vec(&(salt, values))?))
}

/// The seed in the Secret `name`, which is created on first use. A deleted one gets the same seed
/// again, because kubelets and running pods keep the one that they have.
async fn seed(
    context: &Context,
    secrets: &Secrets<'_>,
    frame: &Frame<'_>,
    name: String,
) -> Result<[u8; 32]> {
    let live = secrets.get(&name).await?;
    let seed = match secrets.or_copy(&name, live.as_ref()).await? {
        Some(known) => access::seed(&known, frame),
        None => Some(rand::random()),
    };
    let seed = seed.with_context(|| format!("Secret {name} has another owner; delete it"))?;
    if live.is_none() {
        // A kubelet never refreshes an immutable Secret, even one that was created anew.
        let secret = Secret { immutable: None, ..frame.key(&name, &seed) };
        let created = access::create(&context.client, &secret).await;
        let is_new = created.map_err(api_error(format!("creating Secret {name}")))?;
        ensure!(is_new, "Secret {name} was created meanwhile; retrying");
        secrets.keep_copy(Some(&secret)).await;
    }
    secrets.keep_copy(live.as_ref()).await;
    Ok(seed)
}

/// Turns the pod of a Job into one of a Deployment, which is spread and leaves a lost Node.
pub(super) fn keep_running(
    pod: &mut PodSpec,
    cluster: &Cluster,
    labels: &BTreeMap<String, String>,
) {
    pod.restart_policy = Some("Always".into());
    pod.priority_class_name.clone_from(&cluster.spec.pod_template.priority_class_name);
    pod.tolerations = Some(stateless_tolerations(cluster));
    pod.topology_spread_constraints = Some(spread(labels));
}
