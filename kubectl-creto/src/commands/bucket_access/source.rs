//! Chooses the bucket that a restore reads, and gets access to it.
//!
//! A recovery file, the saved spec and Secrets of a cluster, names the bucket of the lost region,
//! which may be gone too. So the restore reads the first of these:
//!
//! 1. The bucket that the flags name.
//! 2. The backup destination of a waiting CretoCluster, one that exists but has not started a
//!    chain, if that bucket has the chain (the log of records) that the file names.
//! 3. The file's own destination.
//!
//! The backup key, which decrypts the objects, always comes from the file, unless a flag names
//! another.
//!
//! If this machine cannot read the bucket, a temporary pod in the cluster acts as a proxy.

use super::{
    bucket::{Reader, Route},
    bucket_pod, temporary_pod,
};
use crate::{
    access::{Scope, limited},
    commands::{WriteOptions, existing::create_missing, namespace::prepare_namespace},
    error::Error,
    recovery_file::failed,
};
use cretoai_client::Naming;
use cretoai_crds::{CretoClusterSpec, Destination};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use kube::{Resource, ResourceExt};
use serde_json::Value;
use std::{net::Ipv4Addr, time::Duration};
use tokio::net::TcpListener;

/// The temporary pods that a command has started.
#[derive(Default)]
pub(in crate::commands) struct Pods(Vec<(Scope, String)>);

impl Pods {
    pub(in crate::commands) async fn delete(self) {
        for (scope, pod) in self.0 {
            temporary_pod::delete(&scope, &pod).await;
        }
    }
}

/// The flags of a restore that decide how it reaches the bucket. `relay_image` is an image for the
/// proxy pod.
pub(in crate::commands) struct ConnectOptions {
    pub(in crate::commands) write_options: WriteOptions,
    pub(in crate::commands) relay_image: Option<String>,
    pub(in crate::commands) credentials_from_env: bool,
    pub(in crate::commands) has_recovery_file: bool,
    pub(in crate::commands) may_start_pod: bool,
    pub(in crate::commands) may_create_namespace: bool,
}

/// Opens buckets, with the Kubernetes objects that hold their credentials.
///
/// The caller puts the objects of a recovery file into the lists. `connect` adds those that it
/// reads from the namespace, and sets `route`.
pub(in crate::commands) struct Connector<'a> {
    pub(in crate::commands) scope: &'a Scope,
    options: ConnectOptions,
    /// The spec from which a temporary pod gets its placement and settings.
    pub(in crate::commands) spec: &'a CretoClusterSpec,
    /// Of two objects with one name, the first counts.
    pub(in crate::commands) secrets: Vec<Secret>,
    pub(in crate::commands) config_maps: Vec<ConfigMap>,
    pub(in crate::commands) service_accounts: Vec<ServiceAccount>,
    /// The Secret for --credentials-from-env.
    pub(in crate::commands) credentials: Option<Secret>,
    /// The proxy for the last bucket that was connected, or `None` if this machine reads it.
    pub(in crate::commands) route: Option<Route>,
    pods: &'a mut Pods,
}

impl<'a> Connector<'a> {
    /// Returns a connector that knows only the objects in the namespace.
    pub(in crate::commands) const fn new(
        scope: &'a Scope,
        options: ConnectOptions,
        spec: &'a CretoClusterSpec,
        pods: &'a mut Pods,
    ) -> Self {
        Self {
            scope,
            options,
            spec,
            secrets: Vec::new(),
            config_maps: Vec::new(),
            service_accounts: Vec::new(),
            credentials: None,
            route: None,
            pods,
        }
    }

    /// Returns the bucket to restore `chain` from, with its reader. `saved` is the destination of
    /// the file.
    pub(in crate::commands) async fn choose(
        &mut self,
        (saved, chain): (&Destination, Hash),
        flags: Option<Destination>,
        waiting: Option<&Destination>,
    ) -> Result<(Destination, Reader), Error> {
        let encryption_secret = saved.encryption_secret.clone();
        let waiting = waiting.map(|waiting| Destination { encryption_secret, ..waiting.clone() });
        if flags.is_none()
            && let Some(waiting) = waiting
            && waiting != *saved
        {
            let reader = self.connect(&waiting).await?.with_long_timeout();
            let location = waiting.location();
            match reader.chains().await {
                Ok(chains) if chains.contains(&chain) => {
                    eprintln!("reading {location}, the destination of the waiting CretoCluster");
                    return Ok((waiting, reader));
                }
                Ok(_) => eprintln!("{location} does not have chain {chain}"),
                // The file's bucket may lack the newest chains, so an outage of the waiting
                // cluster's bucket must not select it. Refused access, or a failure at the file's
                // own location, is only a warning.
                Err(error) if location != saved.location() && !error.is_forbidden() => {
                    return Err(failed(format!(
                        "cannot tell whether the destination of the waiting CretoCluster has this \
                         ledger: {error}; name the bucket to read with --bucket"
                    )));
                }
                Err(error) => eprintln!("warning: cannot read {location}: {error}"),
            }
            eprintln!("reading {}, the destination of the recovery file", saved.location());
        }

        let destination = flags.unwrap_or_else(|| saved.clone());
        let reader = self.connect(&destination).await?.with_long_timeout();
        Ok((destination, reader))
    }

    /// Returns a reader of `destination`. It reads through a pod if this machine cannot list the
    /// bucket and the options allow one. If no pod works either, the reader's own calls fail.
    pub(in crate::commands) async fn connect(
        &mut self,
        destination: &Destination,
    ) -> Result<Reader, Error> {
        let scope = self.scope;
        let store = destination.store();

        // The objects for another bucket are in the namespace, and not in the file.
        let stored =
            if self.options.credentials_from_env { None } else { store.credentials_secret };
        for name in stored.into_iter().chain(destination.encryption_secret.as_deref()) {
            if self.secrets.iter().all(|secret| secret.name_any() != name) {
                let read = limited("reading a Secret", scope.api().get_opt(name)).await;
                self.secrets.extend(self.if_allowed(read)?);
            }
        }
        if let Some(name) = store.ca_config_map
            && self.config_maps.iter().all(|map| map.name_any() != name)
        {
            let read = limited("reading the CA", scope.api().get_opt(name)).await;
            self.config_maps.extend(self.if_allowed(read)?);
        }

        let reader = Reader::with(destination, &self.secrets, &self.config_maps);
        self.route = None;
        if !self.options.may_start_pod {
            return Ok(reader);
        }
        let Err(error) = reader.chains().await else { return Ok(reader) };
        eprintln!("this machine cannot read {}: {error}", destination.location());
        if self.options.write_options.dry_run {
            eprintln!("without --dry-run, a temporary pod reads it");
            return Ok(reader);
        }

        let relay_image = self.options.relay_image.as_deref();
        let image = match bucket_pod::image(scope, self.spec, relay_image).await {
            Ok(image) => image,
            Err(error) => {
                eprintln!(
                    "warning: no pod can read it, unless --relay-image names a node image: {error}"
                );
                return Ok(reader);
            }
        };
        match self.start_proxy(destination, &image).await {
            Ok(route) => self.route = Some(route),
            Err(error) => {
                eprintln!("warning: cannot read it through a pod with image {image}: {error}");
            }
        }
        Ok(reader.through(self.route.as_ref()))
    }

    /// Turns a failed read into a warning, unless there is a recovery file. A restore without a
    /// recovery file must work for a user who may not read Secrets. It can, because the restore's
    /// Job checks the bucket too.
    fn if_allowed<K>(&self, read: Result<Option<K>, Error>) -> Result<Option<K>, Error> {
        match read {
            Err(error) if !self.options.has_recovery_file => {
                eprintln!("warning: {error}");
                Ok(None)
            }
            read => read,
        }
    }

    /// Starts a pod with the destination's identity, and checks that it can list the bucket.
    async fn start_proxy(
        &mut self,
        destination: &Destination,
        image: &str,
    ) -> Result<Route, Error> {
        // `Naming` serves only as a source of random bytes here.
        let token = Hash::of_bytes(&Naming::valid_for(Duration::ZERO).key).to_string();
        let manifest = bucket_pod::manifest(self.spec, destination, image, &token);
        let (listener, url, pod) = self.start_pod(manifest, destination).await?;
        tokio::spawn(bucket_pod::forward(listener, self.scope.clone(), pod.clone()));

        let route = Route { url, token };
        // The pod has the credentials, and a listing decrypts nothing, so this reader needs no
        // Secret.
        let reader = Reader::with(destination, &[], &[]).through(Some(&route));
        tokio::select! {
            listed = reader.chains() => {
                listed.map(|_| route).map_err(|error| Error::Connect(format!("pod/{pod}: {error}")))
            }
            error = temporary_pod::failure(self.scope, &pod) => Err(error),
        }
    }

    /// Creates the saved Secrets, CA and ServiceAccount that a pod for `destination` needs and the
    /// namespace lacks, and starts the pod. Returns a local listener for it, the URL of that, and
    /// the pod's name.
    async fn start_pod(
        &mut self,
        manifest: Value,
        destination: &Destination,
    ) -> Result<(TcpListener, String, String), Error> {
        let scope = self.scope;
        let spec = self.spec;
        let write_options = self.options.write_options;
        let store = destination.store();

        if self.options.may_create_namespace {
            prepare_namespace(scope, write_options, self.credentials.clone()).await?;
        }

        let variables = spec.backup.iter().flat_map(|backup| &backup.env);
        let needed = variables
            .flat_map(|variable| &variable.value_from)
            .map(|source| &source.secret_key_ref.name);
        let needed = needed.chain(&spec.pod_template.image_pull_secrets).map(String::as_str);
        for name in needed.chain(store.credentials_secret) {
            if let Some(mut secret) = saved(&self.secrets, Some(name), spec) {
                create_missing(scope, write_options, &mut secret).await?;
            }
        }
        if let Some(mut ca) = saved(&self.config_maps, store.ca_config_map, spec) {
            create_missing(scope, write_options, &mut ca).await?;
        }
        let service_account = destination.service_account_name.as_deref();
        if let Some(mut service_account) = saved(&self.service_accounts, service_account, spec) {
            create_missing(scope, write_options, &mut service_account).await?;
        }

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let pod = temporary_pod::start(scope, manifest).await?;
        eprintln!("reading the bucket through pod/{pod}");
        self.pods.0.push((scope.clone(), pod.clone()));
        Ok((listener, url, pod))
    }
}

/// Returns the object with this name, with the metadata that the cluster's objects inherit.
fn saved<K: Resource + Clone>(all: &[K], name: Option<&str>, spec: &CretoClusterSpec) -> Option<K> {
    let mut object = all.iter().find(|object| name == Some(&object.name_any()))?.clone();
    spec.inherited_metadata.add_to(object.meta_mut());
    Some(object)
}
