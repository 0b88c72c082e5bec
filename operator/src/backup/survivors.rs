//! Decides when a backup without a quorum has read enough survivors.
//!
//! Each survivor may have other final records, and the one that reports the most may fail or lie.
//! A backup therefore goes on while an unread survivor reports more records than are proved.
//! Each attempt leaves its tail in the bucket, and a restore takes the longest.

use super::progress::{self, CreateOutput, MOST_TRIES, Next, Upload};

/// Returns the last record that a backup proves, with its tail.
fn proved(created: &CreateOutput) -> u64 {
    created.tail.map_or(created.sequence.unsigned_abs(), |tail| tail.last)
}

/// As [`progress::next`]. `reported` has the last sequences that survivors have reported, and is
/// empty for a chain with a quorum.
pub(super) fn next(uploads: &[Upload], reported: &[(String, u64)]) -> Next {
    let next = progress::next(uploads);
    let is_idle = matches!(next, Next::Upload { .. } | Next::Complete { .. } | Next::Fail(_));
    if reported.is_empty() || !is_idle {
        return next;
    }
    let verified = uploads.chunks(1).filter_map(|attempt| match progress::next(attempt) {
        Next::Complete { node, created, checked } => Some((node, created, checked)),
        _ => None,
    });
    let best = verified.clone().max_by_key(|(_, created, _)| (proved(created), created.sequence));
    let Some((node, mut created, checked)) = best else { return next };
    let last = proved(&created);
    let further = reported.iter().filter(|(_, sequence)| *sequence > last);
    let is_unread = |name: &String| verified.clone().all(|(node, ..)| node != *name);
    if uploads.len() < MOST_TRIES && further.clone().any(|(name, _)| is_unread(name)) {
        return Next::Upload { number: uploads.len() };
    }
    if let Some((name, executed)) = further.max_by_key(|(_, sequence)| *sequence) {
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
        let never = [vec![("b", Some(80))], vec![("a", None); MOST_TRIES - 1]].concat();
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
                (Next::Complete { created, .. }, Some((id, named))) => {
                    assert_eq!((&*created.id, created.warnings.is_empty()), (id, named.is_empty()));
                    assert!(created.warnings.concat().contains(named), "{created:?}");
                }
                (next, _) => panic!("{attempts:?}: {next:?}"),
            }
        }
    }
}
