//! Derives the spec of a restored cluster, from that of an existing one or from defaults, and
//! checks that it suits the backup.

use crate::{
    commands::{
        bucket_access::bucket::Reader,
        copy,
        settings::{may_be_digest_only, submits},
    },
    error::Error,
};
use cretoai_crds::{
    Bootstrap, CretoCluster, CretoClusterSpec, Recovery, Rotation,
    quantity::thousandths,
    safeguards::{DEFAULT_TOPIC, default_clients},
};

/// Returns default settings, for a restore whose old cluster is gone.
pub(super) fn with_defaults(recovery: Recovery) -> Result<CretoClusterSpec, Error> {
    let spec = serde_json::json!({ "replicas": 4, "bootstrap": Bootstrap { recovery } });
    serde_json::from_value(spec).map_err(|error| Error::NoSettings(error.to_string()))
}

/// Returns the settings of `like` for a copy that runs beside it. It lacks those that act outside
/// the namespace, such as the Service's.
pub(in crate::commands) fn continued(like: &CretoCluster, recovery: Recovery) -> CretoClusterSpec {
    let mut spec = continued_in_place(like, recovery);
    copy::detach(&mut spec);
    spec
}

/// Returns the settings of `like` for a chain that continues a backup and replaces it.
pub(in crate::commands) fn continued_in_place(
    like: &CretoCluster,
    recovery: Recovery,
) -> CretoClusterSpec {
    let mut spec = like.spec.clone();
    spec.bootstrap = Some(Bootstrap { recovery });
    spec.paused = false;
    spec.hibernate = false;

    // `spec.members` shares a chain between several owners, but a restored chain has only one.
    // Two validators may be one owner's share, but cannot be a whole chain.
    let had_several_owners = spec.members.take().is_some();
    if had_several_owners && spec.replicas == 2 {
        spec.replicas = 4;
    }

    // The new validators have new keys, so a pending request to rotate keys is dropped. Only the
    // schedule stays.
    let schedule = spec.keys.rotation.schedule.take();
    spec.keys.rotation = Rotation { schedule, ..Rotation::default() };
    spec
}

/// Removes the clients that may write from the default `spec`, if the old cluster may have stored
/// only the digests of the default topic's events. A topic is a label of events, and its
/// `digestOnly` rule keeps their content out of the ledger. The defaults lack that rule, and would
/// store them in the clear.
pub(super) async fn restrict_default_clients(
    spec: &mut CretoClusterSpec,
    reader: &Reader,
    recovery: &Recovery,
) {
    let chain = recovery.chain_id.as_ref().and_then(|chain| chain.parse().ok());
    if let Some(chain) = chain
        && may_be_digest_only(reader, chain, DEFAULT_TOPIC).await
    {
        let mut read_only_clients = default_clients();
        read_only_clients.retain(|client| !submits(client));
        spec.api.get_or_insert_default().clients = Some(read_only_clients);
        eprintln!(
            "no client may write, because the topic {DEFAULT_TOPIC} may have stored only digests; \
             add writers to spec.api.clients together with the rules of their topics"
        );
    }
}

/// Refuses a restore with --newest if the effective `spec` has no history reader. With that flag
/// the nodes get only the newest records, and the history reader is the pod that serves the older
/// ones from the bucket.
pub(in crate::commands) fn check_reader(spec: &CretoClusterSpec) -> Result<(), String> {
    let recovery = spec.bootstrap.as_ref().map(|bootstrap| &bootstrap.recovery);
    let source = recovery
        .filter(|recovery| recovery.newest_mb.is_some())
        .and_then(|recovery| recovery.destination.as_ref());
    match source.filter(|source| !spec.reads_history_from(source)) {
        None => Ok(()),
        Some(source) => Err(format!(
            "--newest needs a history reader for the older records: a gateway, and \
             spec.backup.continuous.history with {} as the destination",
            source.location()
        )),
    }
}

/// Returns the size of the new volumes: the `given` one, or else twice the `needed` bytes and at
/// least 10Gi.
///
/// Fails if the given size is too small, unless the restore `is_partial`. A restore to an earlier
/// point may need less, which only its Job finds out.
pub(in crate::commands) fn volume_size(
    given: Option<String>,
    needed: u64,
    is_partial: bool,
) -> Result<String, String> {
    const GIB: u64 = 1 << 30;
    const MIN_SIZE_GIB: u64 = 10;

    let suggested = format!("{}Gi", needed.saturating_mul(2).div_ceil(GIB).max(MIN_SIZE_GIB));
    let is_too_small =
        |size: &str| thousandths(size).is_some_and(|size| size / 1000 < u128::from(needed));
    match given {
        Some(size) if !is_partial && is_too_small(&size) => Err(format!(
            "it needs at least {} MiB on each volume, and the size is {size}; pass \
                 --storage-size {suggested}",
            needed >> 20
        )),
        given => Ok(given.unwrap_or(suggested)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_crds::GatewayService;
    use serde_json::json;

    #[test]
    fn a_restored_cluster_keeps_the_settings_and_no_order_of_the_old_one() {
        let old = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoCluster",
            "metadata": { "name": "prod", "uid": "u" },
            "spec": {
                "replicas": 7, "paused": true, "members": { "chain": "trade" },
                "keys": { "rotation": { "requestedAt": "2026-12-17T20:00:00Z", "schedule": "0 3 1 * *" } },
                "backup": { "destination": { "s3": { "bucket": "chains", "credentialsSecret": "s" } } },
            },
        });
        let old: CretoCluster = serde_json::from_value(old).unwrap();

        let spec = continued(&old, Recovery::default());
        assert_eq!((spec.replicas, spec.paused, &spec.members), (7, false, &None));
        let mut owner = old.clone();
        owner.spec.replicas = 2;
        assert_eq!(continued(&owner, Recovery::default()).replicas, 4);
        assert_eq!(spec.keys.rotation.requested_at, None);
        assert_eq!(spec.keys.rotation.schedule.as_deref(), Some("0 3 1 * *"));
    }

    #[test]
    fn volume_smaller_than_the_backup_is_refused_and_the_default_fits() {
        let size =
            |given: Option<&str>, gib: u64| volume_size(given.map(Into::into), gib << 30, false);
        assert_eq!((size(None, 1), size(None, 30)), (Ok("10Gi".into()), Ok("60Gi".into())));
        for small in ["10Gi", "32G", "1e9", "0.01Ti"] {
            assert!(size(Some(small), 30).unwrap_err().contains("--storage-size 60Gi"), "{small}");
        }
        assert_eq!(size(Some("33G"), 30), Ok("33G".into()));
    }

    #[test]
    fn the_way_of_clients_from_outside_stays_with_the_old_cluster() {
        let name = "creto.example.com";
        let destination = json!({ "s3": { "bucket": "chains", "credentialsSecret": "s" } });
        let old = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoCluster",
            "metadata": { "name": "prod" },
            "spec": {
                "replicas": 4,
                "api": { "tokens": { "secretName": "t" }, "service": {
                    "type": "LoadBalancer",
                    "annotations": { "external-dns.alpha.kubernetes.io/hostname": name },
                    "route": { "parentRefs": [{ "name": "public" }], "hostnames": [name] },
                } },
                "backup": { "destination": destination },
            },
        });
        let old: CretoCluster = serde_json::from_value(old).unwrap();
        let mut hibernated = old.clone();
        hibernated.spec.hibernate = true;

        assert!(!continued(&hibernated, Recovery::default()).hibernate);
        let api = continued(&old, Recovery::default()).api.unwrap();
        assert_eq!(api.service, GatewayService::default());
        assert_eq!(api.tokens, old.spec.api.unwrap().tokens);
    }
}
