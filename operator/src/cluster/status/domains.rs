//! Derives the condition FailureDomains: whether the chain survives the loss of any one host, zone
//! or owner.
//!
//! The chain needs a quorum of its validators to finalize records. An owner is an organization that
//! runs validators, and several can share one chain. The plan has already found the hosts and zones
//! with too many validators; this module only reports them.
//!
//! The limit differs. A lost host or zone only makes validators absent, and `may_be_absent` of them
//! are not needed for a quorum. An owner may also make its validators lie (be Byzantine), and the
//! chain tolerates only `f` of those. The two numbers are equal, except for some sizes from
//! protocol version 4 on: of six validators, two may be absent, but only one may lie.

use super::reason::{Finding, Reason, condition};
use crate::{
    cluster::plan::{Assessment, Stage},
    spec::Cluster,
};

/// Returns the condition FailureDomains, which is False if one owner, host or zone has more
/// validators than the chain can lose. They take precedence in that order.
pub(super) fn failure_domains(cluster: &Cluster, assessment: &Assessment) -> Finding {
    let finding = |status, reason, message| Finding {
        kind: condition::FAILURE_DOMAINS,
        status,
        reason,
        message,
    };

    // Validators are assessed only on a running chain. Otherwise the operator refuses to act after
    // an error that no retry fixes, waits for a deletion, or has yet to create the chain.
    match &assessment.stage {
        Stage::Bootstrapped => {}
        Stage::Refused(error) => {
            return finding("Unknown", Reason::Refused(error.reason), error.message.clone());
        }
        Stage::Terminating(_) | Stage::Bootstrapping(_) => {
            let message = "the chain is not bootstrapped yet".to_string();
            return finding("Unknown", Reason::NotBorn, message);
        }
    }

    let quorum = assessment.participation.quorum;
    let dominant_owners = assessment.participation.dominant();
    if cluster.spec.owners().is_some() && !dominant_owners.is_empty() {
        let message = format!(
            "the chain tolerates {} faulty validators, and these owners have more, so that each of \
             them alone can stop it: {}; it takes at least four owners, none with more than that",
            quorum.f,
            dominant_owners.join(", ")
        );
        return finding("False", Reason::OwnerDominates, message);
    }

    // Each item of these lists describes a host or zone with too many validators. Such a host takes
    // precedence over a zone, and is reported at the end.
    if assessment.shared_hosts.is_empty() && !assessment.shared_zones.is_empty() {
        let message = format!(
            "{}: the loss of one zone takes the quorum; the chain tolerates {} absent validators, \
             so no zone may have more",
            assessment.shared_zones.join("; "),
            quorum.may_be_absent()
        );
        return finding("False", Reason::ZonesShared, message);
    }

    if assessment.shared_hosts.is_empty() {
        let message = match quorum.may_be_absent() {
            0 => "no two members run on one host, but this chain tolerates no absent member anyway",
            _ if assessment.zones_known => "the loss of any one host or zone leaves a quorum",
            _ => {
                "the loss of any one host leaves a quorum; zones are unknown, because the hosts \
                 have no zone label or the operator may not get nodes"
            }
        };
        // Here a host or zone may have more validators than may lie. The chain survives its loss,
        // but not its compromise: `w` validators are all that two quorums must have in common.
        let byzantine_caveat = if quorum.tolerates_extra_absence() {
            format!(
                "; only {} may be Byzantine, so {} validators that are compromised or rolled back \
                 together can fork the chain",
                quorum.f, quorum.w
            )
        } else {
            String::new()
        };
        return finding("True", Reason::HostsSpread, format!("{message}{byzantine_caveat}"));
    }

    let message = format!(
        "{}: the loss of one host takes the quorum; add hosts, or set \
        spec.topologySpreadConstraints with whenUnsatisfiable: DoNotSchedule, for hosts and for zones",
        assessment.shared_hosts.join("; ")
    );
    finding("False", Reason::HostsShared, message)
}
