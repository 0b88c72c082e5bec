//! `spec.backup.continuous.anchoring`: the archiver's settings, and the condition Witnessed.

use super::environment::from_secret;
use crate::{names::METRICS_PORT, resources::parts::variable};
use cretoai_client::{Credentials, Server};
use cretoai_crds::Anchoring;
use k8s_openapi::{api::core::v1::EnvVar, jiff::Timestamp};
use serde::Deserialize;
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

const KEY: &str = "CRETO_ANCHOR_KEY";
/// Two anchors may fail before the condition does.
const MAX_AGE_SECONDS: i64 = 200;

/// An older image ignores these, and a missing Secret does not keep the pod from archiving.
pub(super) fn variables(spec: &Anchoring) -> Vec<EnvVar> {
    let witnesses: Vec<_> =
        spec.witnesses.iter().map(|it| format!("{} {}", it.key.trim(), it.url)).collect();
    let mut variables = vec![
        variable("CRETO_WITNESSES", witnesses.join("\n")),
        from_secret(KEY, &spec.key_secret, KEY, true),
    ];
    variables.extend(spec.take_over_from.iter().map(|it| variable("CRETO_TAKE_OVER_FROM", it)));
    let number = spec.origin_number.map(|number| number.to_string());
    variables.extend(number.map(|number| variable("CRETO_ORIGIN_NUMBER", number)));
    variables
}

/// An archiver's `/status/anchors`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    key: Option<String>,
    witnessed_at: Option<i64>,
    error: Option<String>,
    #[serde(skip)]
    is_unsupported: bool,
}

pub(super) async fn report(ip: IpAddr, timeout: Duration) -> Option<Report> {
    let address = format!("http://{}", SocketAddr::new(ip, METRICS_PORT));
    let server = Server::new(&address, &Credentials::default()).ok()?;
    let response = server.get_json("/status/anchors", timeout).await.ok()?;
    if response.status == 404 {
        return Some(Report { is_unsupported: true, ..Report::default() });
    }
    response.json().ok()
}

/// Status, reason and message of the condition.
pub(super) fn judge(
    reports: &[Report],
    is_stopped: bool,
    now: Timestamp,
) -> (&'static str, &'static str, String) {
    if is_stopped {
        return ("Unknown", "NotRunning", "no chain runs, so this time is unwitnessed".into());
    }
    let Some(best) = reports.iter().max_by_key(|it| (it.witnessed_at, !it.is_unsupported)) else {
        return ("False", "ArchiverUnavailable", "see the condition ContinuousArchiving".into());
    };
    let is_fresh = best.witnessed_at.is_some_and(|at| now.as_second() - at <= MAX_AGE_SECONDS);
    let (status, reason, usual) = match (best.is_unsupported, is_fresh) {
        (true, _) => ("False", "WaitingForImage", "anchoring needs an image of 0.3.0 or later"),
        (_, true) => ("True", "Cosigned", "all witnesses cosign"),
        (_, false) => ("False", "NotCosigned", "no recent anchor has all cosignatures"),
    };
    let log = best.key.as_ref().map_or_else(String::new, |key| format!("log {key} ; "));
    (status, reason, log + best.error.as_deref().unwrap_or(usual))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_is_true_only_after_a_recent_anchor_with_all_cosignatures() {
        let reason = |reports: &[Report]| judge(reports, false, Timestamp::constant(1000, 0)).1;
        let at = |second| Report { witnessed_at: Some(second), ..Report::default() };
        assert_eq!(reason(&[at(900), Report::default()]), "Cosigned");
        assert_eq!(reason(&[at(700)]), "NotCosigned");
        assert_eq!(
            reason(&[Report { is_unsupported: true, ..Report::default() }]),
            "WaitingForImage"
        );
        assert_eq!(reason(&[]), "ArchiverUnavailable");
    }
}
