//! The kube-rs controllers of CretoClusters and CretoBackups, and the watches that trigger them.
//!
//! The CretoCluster controller watches only metadata, which is enough to notice a change. A
//! reconcile reads the objects themselves from the API server.
//!
//! A `scope` is the namespace to watch, or `None` for all namespaces.

use crate::{
    backup,
    cluster::{
        context::Context,
        reconcile::{on_error, reconcile},
    },
    health::Health,
    names::{CLUSTER, MANAGER},
};
use cretoai_crds::{CretoBackup, CretoCluster};
use futures::{Stream, StreamExt};
use k8s_openapi::api::{
    apps::v1::{Deployment, StatefulSet},
    batch::v1::Job,
    core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
};
use kube::{
    Api, Client, ResourceExt,
    core::{DeserializeGuard, NamespaceResourceScope, PartialObjectMeta},
    runtime::{
        Controller, PredicateConfig, WatchStreamExt,
        controller::{self, Config},
        predicates,
        reflector::{self, ObjectRef, store::Writer},
        watcher,
    },
};
use serde::de::DeserializeOwned;
use std::{sync::Arc, time::Duration};
use tracing::warn;

/// The page size of a watch's initial list. It is small, because all watches start together, and
/// `managedFields` makes even an object's metadata large.
pub(super) const PAGE: u32 = 50;
/// How many CretoBackups are reconciled at once.
const BACKUP_CONCURRENCY: u16 = 8;
/// The number of characters after which the error of a watch is truncated.
const MAX_ERROR_CHARS: usize = 300;

/// The part of a CretoCluster that is cached between reconciles.
pub(super) type CachedCluster = PartialObjectMeta<CretoCluster>;

/// A CretoBackup, or the reason why it cannot be parsed.
pub(super) type AnyBackup = DeserializeGuard<CretoBackup>;

/// Runs the controller of CretoClusters until `stop`.
pub(super) async fn control(
    scope: Option<&str>,
    client: &Client,
    context: Arc<Context>,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let health = context.health.clone();
    let ours = ours();
    let (store, writer) = reflector::store();
    let clusters = watcher(metadata::<CretoCluster>(client, scope), all());
    let stop = {
        let context = Arc::clone(&context);
        async move {
            stop.await;
            // `workers` is the semaphore that limits concurrent reconciles. Closing it ends those
            // that still wait for a permit, so that the shutdown waits only for the running ones.
            context.workers.close();
        }
    };

    let reconciles = Controller::for_stream(changes(clusters, writer), store)
        .with_config(Config::default().debounce(Duration::from_millis(200)))
        .watches(metadata::<Pod>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<StatefulSet>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<Deployment>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<Service>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<ConfigMap>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<ServiceAccount>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<NetworkPolicy>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<PodDisruptionBudget>(client, scope), ours.clone(), cluster_of(&context))
        .watches(metadata::<PersistentVolumeClaim>(client, scope), ours, cluster_of(&context))
        .graceful_shutdown_on(stop)
        .run(reconcile, on_error, context);
    drive(reconciles, &health).await;
}

/// Runs the controller of CretoBackups until `stop`.
pub(super) async fn run_backup_controller(
    scope: Option<&str>,
    client: &Client,
    context: Arc<Context>,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let health = context.health.clone();
    let (store, writer) = reflector::store();
    let backups = watcher(guarded::<CretoBackup>(client, scope), all());

    let reconciles = Controller::for_stream(spec_changes(backups, writer), store)
        .with_config(Config::default().concurrency(BACKUP_CONCURRENCY))
        .owns(guarded::<Job>(client, scope), ours())
        .graceful_shutdown_on(stop)
        .run(backup::reconcile::reconcile, backup::reconcile::on_error, context);
    drive(reconciles, &health).await;
}

/// Configures a watch of all objects of a kind.
fn all() -> watcher::Config {
    watcher::Config::default().page_size(PAGE)
}

/// Configures a watch of the objects that the operator manages.
fn ours() -> watcher::Config {
    all().labels(&format!("app.kubernetes.io/managed-by={MANAGER}"))
}

/// Returns the stream of changed CretoClusters, and caches their metadata through `writer`.
///
/// The cache omits `managedFields`, which is most of the metadata.
pub(super) fn changes(
    clusters: impl Stream<Item = watcher::Result<watcher::Event<CachedCluster>>>,
    writer: Writer<CachedCluster>,
) -> impl Stream<Item = watcher::Result<CachedCluster>> {
    let clusters =
        clusters.modify(|cluster: &mut CachedCluster| cluster.metadata.managed_fields = None);
    clusters.reflect(writer).applied_objects()
}

/// Returns the stream of CretoBackups that are new or have a changed spec.
///
/// The operator writes each status itself, and a progress update would otherwise trigger the next
/// reconcile at once.
pub(super) fn spec_changes(
    backups: impl Stream<Item = watcher::Result<watcher::Event<AnyBackup>>>,
    writer: Writer<AnyBackup>,
) -> impl Stream<Item = watcher::Result<AnyBackup>> {
    let backups = backups.reflect(writer).applied_objects();
    backups.predicate_filter(predicates::generation, PredicateConfig::default())
}

/// Drives a controller until it ends, and reports its failed watches.
///
/// The controller itself restarts those, and `on_error` has already reported failed reconciles.
async fn drive<T, E: std::error::Error + 'static>(
    reconciles: impl Stream<Item = Result<T, controller::Error<E, watcher::Error>>>,
    health: &Health,
) {
    let mut reconciles = std::pin::pin!(reconciles);
    while let Some(result) = reconciles.next().await {
        if let Err(controller::Error::QueueError(error)) = result {
            let error = watch_message(&error);
            warn!(error, "a watch failed; retrying");
            health.watch_failed(error);
        }
    }
}

/// Formats the error of a watch with its causes. It is truncated, because some errors carry a whole
/// response, with everybody's resources.
fn watch_message(error: &watcher::Error) -> String {
    let mut message = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        let text = cause.to_string();
        if !message.contains(&text) {
            message = format!("{message}: {text}");
        }
        source = cause.source();
    }

    if message.chars().count() > MAX_ERROR_CHARS {
        message = message.chars().take(MAX_ERROR_CHARS).chain("...".chars()).collect();
    }
    message
}

/// Returns an API for the metadata of the objects of kind `K`. That is enough to notice a change,
/// and nothing in an object can keep its metadata from being parsed.
fn metadata<K>(client: &Client, namespace: Option<&str>) -> Api<PartialObjectMeta<K>>
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
{
    in_scope(client, namespace)
}

/// Returns an API for the objects of kind `K`, in which a malformed object fails no other.
fn guarded<K>(client: &Client, namespace: Option<&str>) -> Api<DeserializeGuard<K>>
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
{
    in_scope(client, namespace)
}

/// Returns an API for `namespace`, or for all namespaces if that is `None`.
pub(super) fn in_scope<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
{
    namespace.map_or_else(
        || Api::all(client.clone()),
        |namespace| Api::namespaced(client.clone(), namespace),
    )
}

/// Returns a mapper from an object to its CretoCluster, which also records the change, so that the
/// next reconcile is not skipped.
///
/// A reconcile is skipped if the last one had nothing to do and no change was recorded since.
///
/// The mapper uses the cluster label and not the owner reference, because even objects that outlive
/// the CretoCluster, such as volume claims, carry the label.
fn cluster_of<K: ResourceExt>(
    context: &Arc<Context>,
) -> impl Fn(K) -> Option<ObjectRef<CachedCluster>> + Send + Sync + use<K> {
    let context = Arc::clone(context);
    move |object| {
        let namespace = object.namespace()?;
        let name = object.labels().get(CLUSTER)?;
        context.changes.record(&namespace, name);
        Some(ObjectRef::new(name).within(&namespace))
    }
}
