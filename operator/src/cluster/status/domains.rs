//! The condition FailureDomains.

use super::reason::{Finding, Reason, condition};
use crate::{
    cluster::plan::{Assessment, Stage},
    spec::Cluster,
};

/// Whether one host, zone or owner has more members than the chain can lose.
pub(super) fn failure_domains(cluster: &Cluster, assessment: &Assessment) -> Finding {
    let finding = |status, reason, message| Finding {
        kind: condition::FAILURE_DOMAINS,
        status,
        reason,
        message,
    };
    match &assessment.stage {
        Stage::Bootstrapped => {}
        Stage::Refused(refusal) => {
            return finding("Unknown", Reason::Refused(refusal.reason), refusal.message.clone());
        }
        Stage::Terminating(_) | Stage::Bootstrapping(_) => {
            let message = "the chain is not bootstrapped yet".to_string();
            return finding("Unknown", Reason::NotBorn, message);
        }
    }
    let quorum = assessment.participation.quorum;
    let dominant = assessment.participation.dominant();
    if cluster.spec.owners().is_some() && !dominant.is_empty() {
        let message = format!(
            "the chain tolerates {} faulty validators, and these owners have more, so that each of \
             them alone can stop it: {}; it takes at least four owners, none with more than that",
            quorum.f,
            dominant.join(", ")
        );
        return finding("False", Reason::OwnerDominates, message);
    }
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
        let byzantine = if quorum.tolerates_extra_absence() {
            format!(
                "; only {} may be Byzantine, so {} validators that are compromised or rolled back \
                 together can fork the chain",
                quorum.f, quorum.w
            )
        } else {
            String::new()
        };
        return finding("True", Reason::HostsSpread, format!("{message}{byzantine}"));
    }
    let message = format!(
        "{}: the loss of one host takes the quorum; add hosts, or set \
        spec.topologySpreadConstraints with whenUnsatisfiable: DoNotSchedule, for hosts and for zones",
        assessment.shared_hosts.join("; ")
    );
    finding("False", Reason::HostsShared, message)
}
