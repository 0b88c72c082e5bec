//! The condition Witnessed.

use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

/// Two anchors may fail before the condition does.
const MAX_AGE_SECONDS: i64 = 200;

/// An archiver's `/status/anchors`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    key: Option<String>,
    witnessed_at: Option<i64>,
    error: Option<String>,
}

/// Status, reason and message of the condition.
pub(crate) fn evaluate(
    reports: &[Report],
    is_stopped: bool,
    now: Timestamp,
) -> (&'static str, &'static str, String) {
    if is_stopped {
        return ("Unknown", "NotRunning", "no chain runs, so this time is unwitnessed".into());
    }
    let Some(best) = reports.iter().max_by_key(|report| report.witnessed_at) else {
        return ("False", "ArchiverUnavailable", "see the condition ContinuousArchiving".into());
    };
    let is_fresh = best.witnessed_at.is_some_and(|at| now.as_second() - at <= MAX_AGE_SECONDS);
    let (status, reason, usual) = if is_fresh {
        ("True", "Cosigned", "all witnesses cosign")
    } else {
        ("False", "NotCosigned", "no recent anchor has all cosignatures")
    };
    let log = best.key.as_ref().map_or_else(String::new, |key| format!("log {key} ; "));
    (status, reason, log + best.error.as_deref().unwrap_or(usual))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_is_true_only_after_a_recent_anchor_with_all_cosignatures() {
        let reason = |reports: &[Report]| evaluate(reports, false, Timestamp::constant(1000, 0)).1;
        let at = |second| Report { witnessed_at: Some(second), ..Report::default() };
        assert_eq!(reason(&[at(900), Report::default()]), "Cosigned");
        assert_eq!(reason(&[at(700)]), "NotCosigned");
        assert_eq!(reason(&[]), "ArchiverUnavailable");
    }
}
