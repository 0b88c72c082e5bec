//! Derives `status.successors` and the condition Superseded, with the status of the components.
//!
//! A successor is a chain that was restored from this cluster's backups, and so replaces its chain.
//! It is authentic if a holder of the backup key wrote it; otherwise any writer of the bucket may
//! have. It is abandoned if `spec.backup.abandonedChains` lists it. The fence is an option of the
//! gateways, the pods that serve clients: they refuse writes once there is an authentic successor,
//! because that chain would lack them.
//!
//! The archiver, the pod that uploads new records, searches the bucket for successors. The gateways
//! query the archiver themselves, so their fence also works without an operator. This module only
//! reports and remembers what they say.

use crate::{
    cluster::{Finding, snapshot::Snapshot},
    resources::backup::deployments::{SUCCESSORS_PATH, selector},
    spec::Cluster,
};
use cretoai_crds::{MAX_SUCCESSORS, Successor};

/// The archiver's response at [`SUCCESSORS_PATH`].
type Report = cretoai_control::archiver::SuccessorReport<Successor>;

/// Returns the reports of the archivers of the cluster's chain. A pod that cannot be read is left
/// out.
fn reports(cluster: &Cluster, snapshot: &Snapshot) -> Vec<Report> {
    let pods = snapshot.pods(&selector(&cluster.names, "archiver")).into_iter().flatten();
    let reports = pods.filter_map(|pod| snapshot.report::<Report>(pod, SUCCESSORS_PATH).ok()?);
    reports.filter(|report| cluster.status.chain_id.as_ref() == Some(&report.chain_id)).collect()
}

/// Returns the condition as Unknown, if no archiver has a current result for the fence to act on.
pub(in crate::cluster::status) fn unknown(
    cluster: &Cluster,
    snapshot: &Snapshot,
) -> Option<Finding> {
    let reports = reports(cluster, snapshot);
    if reports.iter().any(|report| report.successors.is_some() && report.error.is_none()) {
        return None;
    }

    let (reason, cause) = match reports.into_iter().find_map(|report| report.error) {
        Some(error) => ("SearchFailed", format!("the archiver cannot search the bucket: {error}")),
        None => ("NoReport", "no archiver has searched the bucket".to_owned()),
    };
    Some(("Unknown", reason, format!("the fence would not notice a restored chain; {cause}")))
}

/// Returns the successors that an archiver reports, the authentic ones first. With a fence, an
/// authentic one among the `known` stays until it is abandoned, even if the bucket loses it.
///
/// `known` is the previous list. Returns `None` if no archiver has completed a search, and takes
/// the longest list if several have.
pub(in crate::cluster::status) fn reported(
    cluster: &Cluster,
    snapshot: &Snapshot,
    known: &[Successor],
) -> Option<Vec<Successor>> {
    let own_reports = reports(cluster, snapshot).into_iter();
    let mut successors = own_reports.filter_map(|report| report.successors).max_by_key(Vec::len)?;

    let is_fencing = |successor: &&Successor| {
        cluster.fences() && successor.authentic && !is_abandoned(cluster, successor)
    };
    for successor in known.iter().filter(is_fencing) {
        successors.retain(|other| other.chain_id != successor.chain_id);
        successors.push(successor.clone());
    }

    // False sorts first, so the limit drops abandoned successors first, and then unauthentic ones.
    successors.sort_by_key(|successor| (is_abandoned(cluster, successor), !successor.authentic));
    successors.truncate(MAX_SUCCESSORS);
    Some(successors)
}

fn is_abandoned(cluster: &Cluster, successor: &Successor) -> bool {
    cluster.spec.backup.iter().any(|backup| backup.abandoned_chains.contains(&successor.chain_id))
}

/// Returns the condition as True, if there is a successor that is not abandoned. `is_fenced` says
/// whether the gateways confirm that they refuse writes.
pub(in crate::cluster::status) fn finding(
    cluster: &Cluster,
    successors: &[Successor],
    is_fenced: bool,
) -> Option<Finding> {
    let active = successors.iter().filter(|successor| !is_abandoned(cluster, successor));
    let Successor { chain_id, authentic } = active.min_by_key(|successor| !successor.authentic)?;

    // A cluster that hibernates has stopped all its pods, so it accepts no writes anyway.
    let (reason, consequence) = if cluster.hibernates() {
        ("Hibernated", "do not resume this one")
    } else if !authentic {
        (
            "SuccessorClaimed",
            "the backup key does not authenticate it, so confirm its ID with your records",
        )
    } else if is_fenced {
        ("Fenced", "the gateways refuse writes")
    } else {
        ("SuccessorFound", "events that this cluster accepts will not be in that ledger")
    };

    let verb = if *authentic { "was" } else { "may have been" };
    let message = format!(
        "chain {chain_id} {verb} restored from this cluster's backups under the same name; \
         {consequence}. Move the clients there and hibernate this cluster, or give that chain up \
         in spec.backup.abandonedChains"
    );
    Some(("True", reason, message))
}
