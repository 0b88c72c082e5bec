//! The verdict of `kubectl creto restore --drill`, which rehearses a recovery on a copy. It also
//! verifies an extract, a file with the events of one topic and their proofs.
//!
//! The copy is a second CretoCluster that the caller has just created from the backups. It proves
//! that the newest records restore. Its retention settings may leave out the older ones, so this
//! machine also reads the whole ledger from the bucket. The drill passes if both parts succeed.

use super::{Restore, status_of};
use crate::{access::Scope, error::Error, status::condition};
use cretoai_bucket::{
    commands::drill::{Drilled, drill},
    repository::Repository,
};
use cretoai_crds::{CretoClusterStatus, conditions::kind};
use std::{
    io::Write,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A statement about one part of the drill, or the reason why that part failed.
type Finding = Result<String, String>;

/// Checks the bucket, waits for the copy `name`, and prints the verdict.
///
/// # Errors
/// [`Error::Check`] if a part of the drill has failed.
pub(super) async fn evaluate(
    scope: &Scope,
    args: &Restore,
    name: &str,
    repository: &Repository,
) -> Result<(), Error> {
    eprintln!("reading the whole ledger from the bucket");
    let directory = tempfile::tempdir().map_err(Error::file(std::env::temp_dir()))?;
    let path = directory.path().join("drill.extract");
    let mut findings = match drill(repository, args.topic.clone(), &path).await {
        Ok(drilled) => bucket_findings(drilled),
        Err(error) => vec![Err(format!("the bucket: {error}"))],
    };
    // The extract has the events in the clear, so it is deleted before the long wait.
    drop(directory);

    eprintln!("waiting for the copy");
    findings.push(await_copy(scope, name, args.timeout.unsigned_abs()).await);

    let mut out = std::io::stdout().lock();
    let printed = findings.iter().try_for_each(|finding| match finding {
        Ok(fact) => writeln!(out, "ok      {}", fact.trim_end().replace('\n', "\n        ")),
        Err(problem) => writeln!(out, "FAILED  {problem}"),
    });
    eprintln!(
        "Anchor logs were not read; `cretoai-backup check` reads them. The copy stays until you \
         delete it from namespace {}.",
        scope.namespace
    );

    // A failed drill takes precedence over a failure to print, such as a closed pipe.
    if let Some(problem) = findings.into_iter().find_map(Result::err) {
        return Err(Error::Check(format!("the drill failed: {problem}")));
    }
    printed?;
    Ok(writeln!(out, "the drill passed")?)
}

/// Turns the result of reading the bucket into findings.
fn bucket_findings(Drilled { checked, extract, problems }: Drilled) -> Vec<Finding> {
    let mut findings: Vec<Finding> = problems.into_iter().map(Err).collect();
    if findings.is_empty() {
        let first = checked.first;
        let last = checked.sequence;
        // Records are numbered from 1. If the bucket starts later, it is either at the cutoff, up
        // to which its records have expired, or the nodes had already deleted the earlier ones.
        let start = match (first, checked.starts_at_cutoff) {
            (1, _) => "",
            (_, true) => "; earlier ones have expired",
            (_, false) => "; earlier ones were pruned before the first backup here",
        };
        // A hole is a range of records that the bucket lacks. With no problem reported, the user
        // has accepted the loss of each.
        let losses = checked.holes.iter().map(|hole| {
            format!("; the loss of records {} to {} was accepted", hole.first, hole.last)
        });
        findings.push(Ok(format!(
            "the backups have records {first} to {last} in {} objects{start}{}",
            checked.objects,
            String::from_iter(losses)
        )));
        if extract.is_none() {
            findings.push(Ok("the ledger has no events, so there is no extract to verify".into()));
        }
    }

    findings.extend(extract.map(|summary| Ok(format!("an extract verifies:\n{summary}"))));
    findings
}

/// Waits until the restored copy is ready or stalled, or until the `timeout`.
async fn await_copy(scope: &Scope, name: &str, timeout: Duration) -> Finding {
    let started = Instant::now();
    let status_command = status_of(scope, name);

    loop {
        match scope.cluster(name).await {
            Ok(cluster) => {
                if let Some(finding) = cluster.status.as_ref().and_then(copy_finding) {
                    return finding.map_err(|problem| format!("{problem}; see `{status_command}`"));
                }
            }
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(format!("the copy: {error}")),
        }

        if started.elapsed() >= timeout {
            return Err(format!("the copy is not ready within --timeout; see `{status_command}`"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the finding about a copy, unless it is still being restored.
fn copy_finding(status: &CretoClusterStatus) -> Option<Finding> {
    let true_condition =
        |kind: &str| condition(status, kind).filter(|found| found.status == "True");
    if let Some(restored) = true_condition(kind::READY).and(status.restored.as_ref()) {
        let sequence = restored.sequence;
        let time = restored.time.0;
        return Some(Ok(format!("the copy is ready, and continues record {sequence} of {time}")));
    }
    true_condition(kind::STALLED)
        .map(|stalled| Err(format!("the copy is stalled: {}", stalled.message)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    #[test]
    fn copy_passes_only_if_it_is_ready_and_restored_and_fails_once_it_stalls() {
        let time = "2026-01-01T00:00:00Z";
        let restored = json!({ "chainId": "old", "sequence": 9, "time": time });
        for (kind, restored, passes) in [
            ("Ready", &restored, Some(true)),
            ("Ready", &json!(null), None),
            ("Progressing", &restored, None),
            ("Stalled", &json!(null), Some(false)),
        ] {
            let condition = json!({
                "type": kind, "status": "True", "reason": "Any", "message": "",
                "lastTransitionTime": time,
            });
            let status = json!({ "conditions": [condition], "restored": restored });
            let finding = copy_finding(&serde_json::from_value(status).unwrap());
            assert_eq!(finding.map(|finding| finding.is_ok()), passes, "{kind}");
        }
    }
}
