//! Repeats specific conditions in Ready, Degraded and ConfigWarning, which people and tools watch.

use super::{condition, conditions::sentence, find, since};
use cretoai_crds::CretoClusterStatus;
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Condition, jiff::Timestamp};

/// Whether the gateways have yet to confirm the current credentials.
#[must_use]
pub fn awaits_credentials(status: &CretoClusterStatus) -> bool {
    find(&status.conditions, condition::CREDENTIALS).is_some_and(|it| it.status != "True")
}

/// The general conditions that `cause` sets, with their status.
fn effects(cause: &Condition) -> &'static [(&'static str, &'static str)] {
    use condition::{
        CERTIFICATE, CONFIG_WARNING, CREDENTIALS, DEGRADED, FILLING, READY, RECOVERY_FILE, SEARCH,
    };
    match (cause.type_.as_str(), cause.status.as_str(), cause.reason.as_str()) {
        (CERTIFICATE, _, "CertificateExpired" | "CertificateNotYetValid") => {
            &[(READY, "False"), (DEGRADED, "True")]
        }
        (CREDENTIALS, _, "Propagating") => &[],
        (CERTIFICATE, _, "CertificateExpiring")
        | (RECOVERY_FILE, "False", _)
        | (FILLING, "True", _) => &[(CONFIG_WARNING, "True")],
        (CERTIFICATE | CREDENTIALS | SEARCH, "False", _) => &[(DEGRADED, "True")],
        _ => &[],
    }
}

/// Escalates the conditions of `status`. A problem that is reported already keeps its place.
pub fn escalate(status: &mut CretoClusterStatus, before: &CretoClusterStatus) {
    // The order is fixed, so that the same problems give the same status.
    let mut causes = status.conditions.clone();
    causes.sort_by(|one, other| one.type_.cmp(&other.type_));
    for cause in causes {
        for &(kind, value) in effects(&cause) {
            let general = status.conditions.iter_mut().find(|it| it.type_ == kind);
            if let Some(general) = general.filter(|general| general.status != value) {
                *general = Condition {
                    type_: kind.into(),
                    status: value.into(),
                    last_transition_time: since(&before.conditions, kind, value, Timestamp::now()),
                    ..cause.clone()
                };
            }
        }
    }
    if let Some(summary) = &mut status.summary {
        summary.status = sentence(&status.conditions);
    }
}
