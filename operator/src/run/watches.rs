//! The two controllers and the watches that trigger them.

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

/// How many objects a watch lists at a time when it begins. All watches begin together, and most of
/// an object's metadata are notes of who wrote which field.
pub(super) const PAGE: u32 = 50;
/// How many backups are looked at at once.
const BACKUPS: u16 = 8;
/// No message about a watch has more characters.
const MAX_ERROR: usize = 300;

/// The part of a CretoCluster that is kept between passes.
pub(super) type CachedCluster = PartialObjectMeta<CretoCluster>;

/// A CretoBackup, or why it cannot be read.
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
    let (known, writer) = reflector::store();
    let clusters = watcher(metadata::<CretoCluster>(client, scope), all());
    let stop = {
        let context = Arc::clone(&context);
        async move {
            stop.await;
            context.workers.close();
        }
    };
    let passes = Controller::for_stream(changes(clusters, writer), known)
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
    drive(passes, &health).await;
}

/// Runs the controller of CretoBackups until `stop`.
pub(super) async fn control_backups(
    scope: Option<&str>,
    client: &Client,
    context: Arc<Context>,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let health = context.health.clone();
    let (known, writer) = reflector::store();
    let backups = watcher(guarded::<CretoBackup>(client, scope), all());
    let passes = Controller::for_stream(spec_changes(backups, writer), known)
        .with_config(Config::default().concurrency(BACKUPS))
        .owns(guarded::<Job>(client, scope), ours())
        .graceful_shutdown_on(stop)
        .run(backup::reconcile::reconcile, backup::reconcile::on_error, context);
    drive(passes, &health).await;
}

/// A watch of all objects of a kind.
fn all() -> watcher::Config {
    watcher::Config::default().page_size(PAGE)
}

/// A watch of the operator's own objects.
fn ours() -> watcher::Config {
    all().labels(&format!("app.kubernetes.io/managed-by={MANAGER}"))
}

/// The changes of CretoClusters. `known` gets their metadata without the notes of who wrote which
/// field, which are most of it.
pub(super) fn changes(
    clusters: impl Stream<Item = watcher::Result<watcher::Event<CachedCluster>>>,
    known: Writer<CachedCluster>,
) -> impl Stream<Item = watcher::Result<CachedCluster>> {
    let clusters =
        clusters.modify(|cluster: &mut CachedCluster| cluster.metadata.managed_fields = None);
    clusters.reflect(known).applied_objects()
}

/// The CretoBackups that are new or have another spec. The operator writes each status itself. One
/// that tells how far a backup is would otherwise call for the next pass at once.
pub(super) fn spec_changes(
    backups: impl Stream<Item = watcher::Result<watcher::Event<AnyBackup>>>,
    known: Writer<AnyBackup>,
) -> impl Stream<Item = watcher::Result<AnyBackup>> {
    let backups = backups.reflect(known).applied_objects();
    backups.predicate_filter(predicates::generation, PredicateConfig::default())
}

/// Has a controller make its passes until it ends, and tells of its failed watches. The controller
/// itself begins those anew, and `on_error` told of failed passes.
async fn drive<T, E: std::error::Error + 'static>(
    passes: impl Stream<Item = Result<T, controller::Error<E, watcher::Error>>>,
    health: &Health,
) {
    let mut passes = std::pin::pin!(passes);
    while let Some(pass) = passes.next().await {
        if let Err(controller::Error::QueueError(error)) = pass {
            let error = watch_message(&error);
            warn!(error, "a watch failed; retrying");
            health.watch_failed(error);
        }
    }
}

/// The error of a watch, cut short: some errors carry whole answers, with the resources of
/// everybody.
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
    if message.chars().count() > MAX_ERROR {
        message = message.chars().take(MAX_ERROR).chain("...".chars()).collect();
    }
    message
}

/// The metadata of the objects of kind `K`. More is not needed to know that something changed, and
/// nothing in an object can keep its metadata from being read.
fn metadata<K>(client: &Client, namespace: Option<&str>) -> Api<PartialObjectMeta<K>>
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
{
    in_scope(client, namespace)
}

/// The objects of kind `K`; one that cannot be read costs only itself.
fn guarded<K>(client: &Client, namespace: Option<&str>) -> Api<DeserializeGuard<K>>
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
{
    in_scope(client, namespace)
}

pub(super) fn in_scope<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
{
    namespace.map_or_else(
        || Api::all(client.clone()),
        |namespace| Api::namespaced(client.clone(), namespace),
    )
}

/// Finds the CretoCluster that an object belongs to, by the label that all of them carry: also
/// those that outlive it. Notes that there is news of it.
fn cluster_of<K: ResourceExt>(
    context: &Arc<Context>,
) -> impl Fn(K) -> Option<ObjectRef<CachedCluster>> + Send + Sync + use<K> {
    let context = Arc::clone(context);
    move |object| {
        let (namespace, name) = (object.namespace()?, object.labels().get(CLUSTER)?);
        context.changes.record(&namespace, name);
        Some(ObjectRef::new(name).within(&namespace))
    }
}
