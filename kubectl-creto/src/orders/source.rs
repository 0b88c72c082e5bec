//! Chooses the bucket from which a recovery file is restored.
//!
//! The file names the bucket of the lost region, which may be gone too. So the location flags come
//! first, then the destination of a waiting CretoCluster if that has the file's chain, and then the
//! file's own. The backup key always comes from the file, unless a flag names another.

use super::{bucket::Reader, relay::Relay, restore::Restore};
use crate::{
    access::{Scope, limited},
    error::Error,
    recovery_file::failed,
};
use cretoai_crds::{CretoClusterSpec, Destination};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;

/// What gives access to a bucket.
pub(super) struct Connector<'a> {
    pub(super) scope: &'a Scope,
    pub(super) wanted: &'a Restore,
    /// The spec that places a relay.
    pub(super) spec: &'a CretoClusterSpec,
    /// Of two objects with one name, the first counts.
    pub(super) secrets: Vec<Secret>,
    pub(super) config_maps: Vec<ConfigMap>,
}

impl Connector<'_> {
    /// Returns the bucket to restore `chain` from, with its reader. `saved` is the destination of
    /// the file. Sets `relay` if it has to start one.
    pub(super) async fn choose(
        &mut self,
        (saved, chain): (&Destination, Hash),
        flags: Option<Destination>,
        waiting: Option<&Destination>,
        relay: &mut Option<Relay>,
    ) -> Result<(Destination, Reader), Error> {
        let encryption_secret = saved.encryption_secret.clone();
        let waiting = waiting.map(|waiting| Destination { encryption_secret, ..waiting.clone() });
        if let Some(waiting) = waiting.filter(|waiting| flags.is_none() && waiting != saved) {
            let (reader, place) = (self.connect(&waiting, relay).await?, waiting.place());
            match reader.chains().await {
                Ok(chains) if chains.contains(&chain) => {
                    eprintln!("reading {place}, the destination of the waiting CretoCluster");
                    return Ok((waiting, reader));
                }
                Ok(_) => eprintln!("{place} does not have chain {chain}"),
                // The file's bucket may lack the newest chains, so an outage must not select it.
                Err(error) if place != saved.place() && !error.is_forbidden() => {
                    return Err(failed(format!(
                        "cannot tell whether the destination of the waiting CretoCluster has this \
                         ledger: {error}; name the bucket to read with --bucket"
                    )));
                }
                Err(error) => eprintln!("warning: cannot read {place}: {error}"),
            }
            eprintln!("reading {}, the destination of the recovery file", saved.place());
        }
        let destination = flags.unwrap_or_else(|| saved.clone());
        let reader = self.connect(&destination, relay).await?;
        Ok((destination, reader))
    }

    async fn connect(
        &mut self,
        destination: &Destination,
        relay: &mut Option<Relay>,
    ) -> Result<Reader, Error> {
        let (scope, store) = (self.scope, destination.store());
        // The objects for another bucket are in the namespace, and not in the file.
        let stored =
            store.credentials_secret.filter(|_| !self.wanted.location.credentials_from_env);
        for name in stored.into_iter().chain(destination.encryption_secret.as_deref()) {
            if self.secrets.iter().all(|secret| secret.name_any() != name) {
                self.secrets.extend(limited("reading a Secret", scope.api().get_opt(name)).await?);
            }
        }
        if let Some(name) = store.ca_config_map
            && self.config_maps.iter().all(|map| map.name_any() != name)
        {
            self.config_maps.extend(limited("reading the CA", scope.api().get_opt(name)).await?);
        }
        let reader = Reader::with(destination, &self.secrets, &self.config_maps);
        if !reader.is_unreachable().await {
            return Ok(reader.patient());
        }
        eprintln!("this machine cannot reach {}", destination.place());
        if self.wanted.trial.dry_run {
            eprintln!("without --dry-run, a temporary pod reads it");
        } else if relay.is_none() {
            match Relay::start(scope, self.wanted, self.spec, &self.secrets).await {
                Ok(started) => *relay = Some(started),
                Err(error) => eprintln!("warning: cannot read it through the cluster: {error}"),
            }
        }
        Ok(reader.through(relay.as_ref().map(|relay| relay.url.as_str())).patient())
    }
}
