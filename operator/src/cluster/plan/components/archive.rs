//! Plans two Deployments of the components stage, with their keys: the archiver, which streams the
//! chain's records from the nodes to the bucket, and the history reader, which serves old records
//! from that bucket.
//!
//! Each has a Secret with a seed, the 32 random bytes from which its signing key is derived. The
//! nodes serve their records to the archiver only after they were told the fingerprint of its key.
//!
//! The bucket is also called the destination. Expiry is the archiver's deletion of records above a
//! maximum age. The chain id is absent until the chain has started, and neither Deployment is
//! created before that.

use super::{Component, Planner, Write, expiry, secrets::SecretWrite};
use crate::{
    cluster::{
        destinations,
        snapshot::{require, text},
    },
    resources::{
        Key, Kind,
        backup::{Desired, deployments, jobs::JobBuilder},
    },
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_control::keys::SecretKey;
use cretoai_crds::client_list::{LIST_KEY, list_secret};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::Secret;

/// Plans the archiver and has the nodes authorize its key, or removes both if the spec has none.
pub(super) fn plan_archiver(planner: &mut Planner<'_>) -> Result<()> {
    let Planner { cluster, settings, snapshot, .. } = *planner;
    let Some((backup, spec)) = cluster.spec.backup.as_ref().zip(cluster.continuous()) else {
        remove(planner, Component::Archiver, deployments::archiver_keys(&cluster.names))?;
        planner.write(Component::ArchiverKey, Write::AuthorizeArchiver(None));
        return Ok(());
    };
    let Some(chain_id) = &cluster.status.chain_id else { return Ok(()) };

    let pods = require(snapshot.pods.as_ref())?;
    let builder = JobBuilder::new(cluster, settings, &backup.destination, chain_id);
    let seed = seed(planner, &builder, &cluster.names.archiver())?;
    let inputs = inputs(planner, &builder, &seed)?;
    let fingerprint = SecretKey::from_seed(&seed)?.public_key().fingerprint();
    planner.plan.assessment.archiver_inputs = Some(inputs.to_string());
    planner.write(Component::ArchiverKey, Write::AuthorizeArchiver(Some(fingerprint)));

    // This is `Ok` with the variables that turn expiry on, which are none if the spec sets no age,
    // or `Err` with the reason why expiry is withheld.
    let expiry = match expiry::max_age_days(cluster) {
        Some(days) => expiry::setting(cluster, days, snapshot.backups()?),
        None => Ok(Vec::new()),
    };
    // The note for the status says why expiry is withheld, or that an old pod still expires
    // records although the new template does not.
    let still_enabled = || pods.iter().find_map(expiry::still_enabled);
    let (mut variables, note) = match expiry {
        Ok(variables) if variables.is_empty() => (variables, still_enabled()),
        Ok(variables) => (variables, None),
        Err(reason) => (vec![expiry::pause()], still_enabled().or(Some(reason))),
    };
    planner.plan.assessment.expiry_note = note;
    // This names the backups that an annotation protects from deletion.
    variables.extend(expiry::holds(snapshot.backups()?));

    let mut spec = spec.clone();
    let known_destinations = &snapshot.due.destinations;
    // After the destination has changed, the archiver copies the history of the earlier ones, one
    // `source` at a time. Anchoring signs chain hashes into a log for outside witnesses. It stays
    // off while a further earlier destination follows the source, because that one may have a
    // longer log, which signing now would fork.
    if destinations::has_later_source(known_destinations, backup) {
        spec.anchoring = None;
    }
    let source = destinations::source(known_destinations, backup);
    let objects = deployments::archiver(&builder, &spec, (fingerprint, inputs), &variables, source);
    objects.into_iter().try_for_each(|object| planner.converge(Component::Archiver, object))
}

/// Plans the history reader, or removes it if the cluster serves no history.
pub(super) fn plan_history(planner: &mut Planner<'_>) -> Result<()> {
    let Planner { cluster, settings, .. } = *planner;
    let spec = cluster.continuous().and_then(|spec| spec.history.as_ref());
    let Some((backup, spec)) =
        cluster.spec.backup.as_ref().zip(spec).filter(|_| cluster.serves_history())
    else {
        return remove(planner, Component::History, deployments::history_keys(&cluster.names));
    };
    let Some(chain_id) = &cluster.status.chain_id else { return Ok(()) };

    let destination = deployments::history_destination(&backup.destination, spec);
    let builder = JobBuilder::new(cluster, settings, &destination, chain_id);
    let seed = seed(planner, &builder, &cluster.names.history())?;
    let inputs = inputs(planner, &builder, &seed)?;
    planner.plan.assessment.history_inputs = Some(inputs.to_string());
    let objects = deployments::history(&builder, spec, inputs);
    objects.into_iter().try_for_each(|object| planner.converge(Component::History, object))
}

fn remove(
    planner: &mut Planner<'_>,
    component: Component,
    keys: impl IntoIterator<Item = Key>,
) -> Result<()> {
    keys.into_iter().try_for_each(|key| planner.converge(component, Desired { key, object: None }))
}

/// Returns the key seed in the Secret `name`, which is created on first use.
///
/// A deleted Secret gets the same seed again, because kubelets and running pods keep the old one.
///
/// Its content comes from `NAME-copy`, a second Secret that is kept for this purpose.
fn seed(planner: &mut Planner<'_>, builder: &JobBuilder<'_>, name: &str) -> Result<[u8; 32]> {
    let Planner { cluster, snapshot, secrets, .. } = planner;
    let known = secrets.get_or_copy(name)?;
    ensure!(
        known.is_some() || !cluster.spec.paused,
        "spec.paused is true, so there is no Secret {name}"
    );
    // Without a Secret or a copy, the seed is new. `builder.seed` returns `None` for a Secret that
    // is not of this cluster.
    let seed = known.map_or(Some(snapshot.random(name).0), |known| builder.seed(known));
    let seed = seed.with_context(|| format!("Secret {name} has another owner; delete it"))?;

    if secrets.get(name)?.is_none() {
        // A kubelet never refreshes an immutable Secret, even one that was recreated. `write`
        // returns an error on purpose, so that the seed is used only in a later plan, once it is
        // stored.
        secrets.write(
            name,
            SecretWrite::Put(Secret { immutable: None, ..builder.key(name, &seed) }),
        )?;
    }
    secrets.update_copy(name);
    Ok(seed)
}

/// Returns the value of [`deployments::INPUTS`]: a digest of the Secrets and the CA that a pod
/// reads. The `salt` keeps it from confirming a guessed password.
///
/// Pods read these only at startup. The digest is an annotation in the pod template, so a change
/// restarts them.
fn inputs(planner: &Planner<'_>, builder: &JobBuilder<'_>, salt: &[u8]) -> Result<Hash> {
    let Planner { cluster, snapshot, plan, .. } = planner;
    // No pod may encrypt with a key that the key ring, which keeps all backup keys, lacks.
    if let Some(failure) = plan.assessment.failure(Component::KeyRing) {
        bail!(failure);
    }

    let mut values = Vec::new();
    for source in deployments::secret_inputs(cluster, builder.destination) {
        values.push(text(snapshot.secret(&source.name)?, &source.key));
    }
    // The client list says whose tokens the ledger's API admits, and the archiver copies it to the
    // bucket.
    values.push(text(snapshot.secret(&list_secret(&cluster.names.cluster))?, LIST_KEY));
    if let Some(name) = builder.destination.store().ca_config_map {
        let ca = snapshot.object(&Key { kind: Kind::ConfigMap, name: name.into() })?;
        values.extend(ca.map(|ca| ca["data"]["ca.crt"].to_string()));
    }
    Ok(Hash::of_bytes(&serde_json::to_vec(&(salt, values))?))
}
