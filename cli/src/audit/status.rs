//! `cretoai audit status`: when the directory's monitors were watching. It is no verdict.

use super::directory::Directory;
use crate::{evidence::Incomplete, extract::date, print, verify::report_conflict};
use anyhow::{Result, ensure};
use cretoai_control::clock::unix_ms;
use cretoai_types::quoted;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The text lists the newest gaps, and JSON all.
const LISTED_GAPS: usize = 10;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The directory from `cretoai audit init`.
    directory: PathBuf,
}

/// The parts of a period that are in a pause of more than the delay. `polls` ascend, and end now.
fn pauses(
    polls: impl Iterator<Item = u64>,
    (start, end): (u64, u64),
    delay: u64,
) -> Vec<(u64, u64)> {
    let (mut previous, mut gaps) = (start, Vec::new());
    for poll in polls.filter(|poll| *poll > start) {
        if poll - previous > delay && previous < end {
            gaps.push((previous, poll.min(end)));
        }
        previous = poll;
    }
    gaps
}

impl Options {
    pub(super) fn run(&self, json: bool) -> Result<()> {
        let (own, now_ms) = (Directory::read(&self.directory)?, unix_ms());
        own.check_conflict(&self.directory)
            .inspect_err(|error| report_conflict(error, json, None))?;
        let polls = own.anchors.iter().flat_map(|(_, file)| file.observations());
        let mut polls: Vec<_> = polls.filter(|poll| poll.seen_ms <= now_ms).collect();
        polls.sort_by_key(|poll| poll.seen_ms);
        let start =
            own.settings.since_ms.or(polls.first().map(|poll| poll.seen_ms)).unwrap_or(now_ms);
        let end = own.settings.period().end.min(now_ms).max(start);
        let times = polls.iter().map(|poll| poll.seen_ms).chain([now_ms]);
        let gaps = pauses(times, (start, end), own.settings.max_delay_ms);
        let missed_ms: u64 = gaps.iter().map(|(from, to)| to - from).sum();
        let watched_ms = if polls.is_empty() { 0 } else { end - start - missed_ms };

        let mut text = match (watched_ms * 10_000).checked_div(end - start) {
            _ if polls.is_empty() => "no monitor has polled yet\n".to_owned(),
            None => format!("the period starts at {}\n", date(start)),
            Some(share) => format!(
                "watched: {}.{:02}% of the time from {} to {}\n",
                share / 100,
                share % 100,
                date(start),
                date(end)
            ),
        };
        let (earlier, listed) = gaps.split_at(gaps.len().saturating_sub(LISTED_GAPS));
        if !earlier.is_empty() {
            text += &format!("unwatched: {} earlier intervals\n", earlier.len());
        }
        text.extend(
            listed
                .iter()
                .map(|(from, to)| format!("unwatched: from {} to {}\n", date(*from), date(*to))),
        );
        let mut monitors = Vec::new();
        for (name, file) in &own.anchors {
            let Some(last) = file.observations().last() else { continue };
            text += &format!("{name}: last poll at {}\n", date(last.seen_ms));
            monitors.push(json!({"name": name, "polls": last.index + 1, "lastMs": last.seen_ms}));
        }
        if !own.policies.is_empty() {
            text += "what the witnesses saw is known only from the bundle\n";
        }
        text += &format!("test events noted: {}\n", own.test_events.len());
        text.extend(own.ignored.iter().map(|name| format!("ignored: {}\n", quoted(name))));
        let projection = own.settings.projection(&own.policies);
        let bytes = polls
            .first()
            .zip(polls.last())
            .and_then(|(first, last)| projection.bytes(*first, *last));
        text.extend(bytes.map(|bytes| projection.describe(bytes)));
        let intervals = gaps.iter().map(|(from, to)| json!({"fromMs": from, "toMs": to}));
        let fields = json!({
            "fromMs": start,
            "toMs": end,
            "watchedMs": watched_ms,
            "gaps": intervals.collect::<Value>(),
            "monitors": monitors,
            "testEvents": own.test_events.len(),
            "ignored": own.ignored,
            "minBundleBytes": bytes,
        });
        let printed = print(if json { format!("{fields}\n") } else { text }.as_bytes());
        let has_only_witnesses = polls.is_empty() && !own.policies.is_empty();
        ensure!(gaps.is_empty() || has_only_witnesses, Incomplete("the monitors have left a gap"));
        printed
    }
}
