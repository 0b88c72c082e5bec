//! Decides when a backup of a chain without a quorum has read enough of the surviving nodes.
//!
//! A chain is a ledger of records, numbered by their sequence. It has lost its quorum when too few
//! validators are left to add any, and those that are left are the survivors. Each attempt at a
//! backup reads one of them, and proves the records that it finds by the validators' signatures.
//!
//! Each survivor may have different final records, and the one that reports the most may fail or
//! lie. A backup therefore goes on while an unread survivor reports more records than are proved.
//! Each attempt leaves its tail in the bucket, and a restore takes the longest. The tail is the
//! final records after the last checkpoint, a sequence that a quorum has signed and at which a
//! backup normally ends.

use super::progress::{self, CreateOutput, MAX_ATTEMPTS, Next, Upload};

/// Returns the sequence of the last record that a backup proves, including its tail.
fn last_proved(created: &CreateOutput) -> u64 {
    created.tail.map_or(created.sequence.unsigned_abs(), |tail| tail.last)
}

/// Returns the next step of a backup. `reported` has the last sequence that each survivor has
/// reported, and is empty for a chain with a quorum, for which [`progress::next`] decides alone.
///
/// Otherwise the backup completes with the verified attempt that proves the most, and warns of
/// reported records that no attempt proves.
pub(super) fn next(uploads: &[Upload], reported: &[(String, u64)]) -> Next {
    let next = progress::next(uploads);
    // `Upload` asks for a new attempt, and `Complete` and `Fail` would end the backup. In the other
    // cases a Job is running or a verification is due, so the attempt is not over.
    let is_between_attempts =
        matches!(next, Next::Upload { .. } | Next::Complete { .. } | Next::Fail(_));
    if reported.is_empty() || !is_between_attempts {
        return next;
    }

    // Evaluate each attempt as if it were the only one, to find all that are verified.
    let verified = uploads.chunks(1).filter_map(|attempt| match progress::next(attempt) {
        Next::Complete { node, created, checked } => Some((node, created, checked)),
        _ => None,
    });
    let best =
        verified.clone().max_by_key(|(_, created, _)| (last_proved(created), created.sequence));
    // While no attempt is verified, the usual rule decides whether to try again.
    let Some((node, mut created, checked)) = best else { return next };

    let last = last_proved(&created);
    // A survivor counts as read only if an attempt that read it was verified.
    let ahead = reported.iter().filter(|(_, sequence)| *sequence > last);
    let is_unread = |name: &String| verified.clone().all(|(node, ..)| node != *name);
    let may_find_more = ahead.clone().any(|(name, _)| is_unread(name));
    if may_find_more && uploads.len() < MAX_ATTEMPTS {
        return Next::Upload { number: uploads.len() };
    }

    if let Some((name, executed)) = ahead.max_by_key(|(_, sequence)| *sequence) {
        let warning = format!(
            "{name} reports the final records {} to {executed}, and this backup has no proof of \
             them; keep its volume, and back up again",
            last + 1
        );
        created.warnings.insert(0, warning);
    }
    Next::Complete { node, created, checked }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic)]

    use super::*;
    use crate::job::Run;
    use serde_json::json;

    /// Returns a verified attempt whose tail ends at `last`, or a failed one.
    fn attempt((node, last): (&str, Option<u64>)) -> Upload {
        let run = last.map_or(Run::Failed("cut".into()), |last| {
            let created = json!({
                "id": node, "sequence": 64, "chainHash": "ff", "payloads": 1, "size": 1,
                "newData": 1, "tail": { "last": last },
            });
            Run::Succeeded(created.to_string())
        });
        let check = last.map(|_| Run::Succeeded("{}".into()));
        Upload { node: node.into(), run, check, is_lost: false }
    }

    #[test]
    fn backup_reads_each_survivor_that_reports_more_and_names_what_none_proves() {
        let reported = [("a".to_owned(), 94), ("b".to_owned(), 80)];
        let never = [vec![("b", Some(80))], vec![("a", None); MAX_ATTEMPTS - 1]].concat();
        for (attempts, expected) in [
            (vec![("a", Some(94))], Some(("a", ""))),
            (vec![("a", Some(85))], Some(("a", "86 to 94"))),
            (vec![("a", Some(70))], None),
            (vec![("a", Some(70)), ("b", Some(80))], Some(("b", "81 to 94"))),
            (vec![("a", Some(70)), ("b", Some(66))], Some(("a", "71 to 94"))),
            (vec![("a", None), ("b", Some(80))], None),
            (vec![("a", None), ("b", Some(80)), ("a", Some(94))], Some(("a", ""))),
            (never, Some(("b", "81 to 94"))),
        ] {
            let uploads = Vec::from_iter(attempts.iter().copied().map(attempt));
            match (next(&uploads, &reported), expected) {
                (Next::Upload { number }, None) => assert_eq!(number, uploads.len()),
                (Next::Complete { created, .. }, Some((id, warning))) => {
                    assert_eq!(
                        (&*created.id, created.warnings.is_empty()),
                        (id, warning.is_empty())
                    );
                    assert!(created.warnings.concat().contains(warning), "{created:?}");
                }
                (next, _) => panic!("{attempts:?}: {next:?}"),
            }
        }
    }
}
