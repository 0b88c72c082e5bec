//! Renders a status report as text: one screen for a cluster, or one line each for several.
//!
//! The page has a headline, a line for each fact, a table of the validators, the unhealthy
//! conditions (`waits`), what is not known, and the next steps. Validators are the nodes that vote
//! on the chain, the replicated log. One participates if it votes now. A record is finalized once a
//! quorum of them has voted for it.

use super::{StatusReport, ago};
use cretoai_crds::conditions::Severity;
use k8s_openapi::jiff::Timestamp;

const RED: &str = "\x1b[31m";
const YELLOW: &str = "\x1b[33m";
const GREEN: &str = "\x1b[32m";
const PLAIN: &str = "\x1b[0m";

/// Aligns rows in columns that are as wide as their widest cell.
pub fn columns(rows: &[Vec<String>]) -> String {
    let count = rows.iter().map(Vec::len).max().unwrap_or_default();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or_default()
    };
    let widths: Vec<usize> = (0..count).map(width).collect();

    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        let line = cells.collect::<Vec<_>>().join("  ");
        text += line.trim_end();
        text.push('\n');
    }
    text
}

/// Returns the colour and the label for a value of `ready`.
fn ready_word(ready: &str) -> (&str, &str) {
    match ready {
        "True" => (GREEN, "ready"),
        "False" => (RED, "NOT ready"),
        _ => (YELLOW, "perhaps ready"),
    }
}

fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.into_iter().map(Into::into).collect()
}

/// Renders the full page about one cluster.
pub fn page(report: &StatusReport, now: Timestamp, colour: bool) -> String {
    let mut text = String::new();
    let (tint, word) = ready_word(report.ready);
    let word = if colour { format!("{tint}{word}{PLAIN}") } else { word.to_owned() };
    let mut line = |phrase: String| {
        text += &phrase;
        text.push('\n');
    };
    line(format!(
        "{} in namespace {} is {word}: {}",
        report.name, report.namespace, report.summary
    ));
    line(String::new());

    let facts = [
        ("Quorum", quorum(report)),
        ("Chain", chain(report, now)),
        ("Backup", report.backup.clone()),
        ("Storage", report.storage.clone()),
        ("Keys", report.keys.clone()),
        ("Operator", report.operator.clone()),
    ];
    let release = report.older_release.clone().map(|phrase| ("Release", phrase));
    let facts = facts.into_iter().chain(release);
    let facts = Vec::from_iter(facts.map(|(name, phrase)| row([name, &phrase])));
    line(columns(&facts));
    line(columns(&members(report, now)));

    // `Progress` is the severity of a problem that is expected to pass without help.
    let (transient, others): (Vec<_>, Vec<_>) =
        report.waits.iter().partition(|wait| wait.severity == Severity::Progress);
    for (heading, waits) in [("Waiting or failing:", others), ("In progress:", transient)] {
        if waits.is_empty() {
            continue;
        }
        line(heading.into());
        for wait in waits {
            let since = ago(now, wait.since.0);
            line(format!("  {} for {since}: {}", wait.reason, wait.message));
        }
        line(String::new());
    }

    if !report.unknown.is_empty() {
        line("Not known:".into());
        for unknown in &report.unknown {
            let since = unknown.since.as_ref();
            let since = since.map(|since| format!(", for {}", ago(now, since.0)));
            line(format!("  {}{}: {}", unknown.what, since.unwrap_or_default(), unknown.why));
        }
        line(String::new());
    }

    line("Next:".into());
    for step in &report.next {
        match &step.command {
            Some(command) => line(format!("  {command}\n      {}", step.why)),
            None => line(format!("  {}", step.why)),
        }
    }
    text
}

/// Says how many validators vote, how many a decision needs, and how many more may fail.
fn quorum(report: &StatusReport) -> String {
    let counts = &report.quorum;
    let Some(participating) = counts.participating else {
        return format!("not known how many of {} validators are participating", counts.size);
    };
    let mut phrase = format!("{participating} of {} are participating", counts.size);
    if counts.required > 0 {
        phrase += &format!(", {} are needed", counts.required);
    }
    match counts.may_fail {
        None => {}
        // The validators that do not respond may be voting out of this user's sight.
        Some(_) if participating < counts.required && report.ready == "Unknown" => {
            phrase += ": as seen from here, nothing is finalized";
        }
        Some(_) if participating < counts.required => phrase += ": nothing is finalized",
        Some(0) => phrase += "; NO MORE may fail now",
        Some(spare) => phrase += &format!("; {spare} more may fail now"),
    }
    phrase
}

/// Describes how far the chain has come. A sequence is the number of a record, an epoch is a period
/// with one set of validators, and a view is a period with one leader.
fn chain(report: &StatusReport, now: Timestamp) -> String {
    let chain = &report.chain;
    let Some(id) = &chain.id else { return "not bootstrapped yet".into() };
    let mut phrase = match (chain.sequence, &chain.decided_at) {
        (Some(sequence), Some(at)) => {
            format!("sequence {sequence}, decided {} ago", ago(now, at.0))
        }
        (Some(sequence), None) => {
            format!("sequence {sequence} or later; not known when that was decided")
        }
        _ => "no sequence is known".into(),
    };
    for (name, value) in [("epoch", chain.epoch), ("view", chain.view)] {
        if let Some(value) = value {
            phrase += &format!(", {name} {value}");
        }
    }
    phrase += &format!("; id {id}");
    phrase
}

/// Returns the rows of the table of validators, with its header. LAG is the number of records by
/// which a node is behind, and KEY is the age of its signing key.
fn members(report: &StatusReport, now: Timestamp) -> Vec<Vec<String>> {
    let or_none = |cell: Option<String>| cell.unwrap_or_else(|| "-".into());
    let mut rows = vec![row(["POD", "HOST", "STATE", "LAG", "VERSION", "KEY", "RESTARTS", "NOTE"])];
    rows.extend(report.members.iter().map(|member| {
        vec![
            member.pod.clone(),
            or_none(member.host.clone()),
            member.state.clone(),
            or_none(member.lag.map(|lag| lag.to_string())),
            or_none(member.version.clone()),
            or_none(member.key_since.as_ref().map(|since| ago(now, since.0))),
            member.restarts.to_string(),
            member.note.clone(),
        ]
    }));
    rows
}

/// Renders one line for each cluster.
pub fn overview(reports: &[StatusReport]) -> String {
    let mut rows = vec![row(["NAMESPACE", "NAME", "READY", "QUORUM", "MAY FAIL", "STATUS"])];
    rows.extend(reports.iter().map(|report| {
        let counts = &report.quorum;
        let number = |number: Option<i32>| number.map_or("?".to_owned(), |count| count.to_string());
        vec![
            report.namespace.clone(),
            report.name.clone(),
            report.ready.to_owned(),
            format!("{} of {}", number(counts.participating), counts.required),
            number(counts.may_fail),
            report.summary.clone(),
        ]
    }));
    columns(&rows)
}
