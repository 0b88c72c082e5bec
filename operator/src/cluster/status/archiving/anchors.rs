//! Derives the condition Witnessed from the archiver's reports, when a reconcile checks the
//! archiver.
//!
//! An anchor is a hash of the chain that the archiver publishes in a signed log. Witnesses, servers
//! of third parties, cosign that log, so that a history that is rewritten later no longer matches
//! it.
//!
//! The archiver is the pod that uploads new records to the backup bucket. It adds an anchor every
//! minute, and asks each witness for its signature.

use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

/// The condition is False once the last fully cosigned anchor is older than this. At one anchor a
/// minute, two may fail within this time.
const MAX_AGE_SECONDS: i64 = 200;

/// An archiver's response at `/status/anchors`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    /// The log's public key, which witnesses and auditors need. The message shows it.
    key: Option<String>,
    /// When all witnesses last cosigned an anchor, in Unix seconds.
    witnessed_at: Option<i64>,
    error: Option<String>,
}

/// Returns the status, reason and message of the condition. There is a report for each archiver
/// pod, and the one with the newest cosigned anchor decides.
///
/// `is_stopped` says that the cluster has no chain yet, or has stopped its pods on purpose.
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
    let (status, reason, default_message) = if is_fresh {
        ("True", "Cosigned", "all witnesses cosign")
    } else {
        ("False", "NotCosigned", "no recent anchor has all cosignatures")
    };
    let log = best.key.as_ref().map_or_else(String::new, |key| format!("log {key} ; "));
    (status, reason, log + best.error.as_deref().unwrap_or(default_message))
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
