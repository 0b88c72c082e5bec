//! The account as people read it: one screen.

use super::{StatusReport, ago};
use cretoai_crds::conditions::Severity;
use k8s_openapi::jiff::Timestamp;

const RED: &str = "\x1b[31m";
const YELLOW: &str = "\x1b[33m";
const GREEN: &str = "\x1b[32m";
const PLAIN: &str = "\x1b[0m";

/// Rows in columns as wide as their widest cell.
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

/// The whole page.
pub fn page(status_report: &StatusReport, now: Timestamp, colour: bool) -> String {
    let mut text = String::new();
    let (tint, word) = ready_word(status_report.ready);
    let word = if colour { format!("{tint}{word}{PLAIN}") } else { word.to_owned() };
    let mut line = |told: String| {
        text += &told;
        text.push('\n');
    };
    line(format!(
        "{} in namespace {} is {word}: {}",
        status_report.name, status_report.namespace, status_report.summary
    ));
    line(String::new());
    let facts = [
        ("Quorum", quorum(status_report)),
        ("Chain", chain(status_report, now)),
        ("Backup", status_report.backup.clone()),
        ("Storage", status_report.storage.clone()),
        ("Keys", status_report.keys.clone()),
        ("Operator", status_report.operator.clone()),
    ];
    let release = status_report.older_release.clone().map(|told| ("Release", told));
    let facts = facts.into_iter().chain(release);
    let facts = Vec::from_iter(facts.map(|(name, told)| row([name, &told])));
    line(columns(&facts));
    line(columns(&members(status_report, now)));
    let (passing, others): (Vec<_>, Vec<_>) =
        status_report.waits.iter().partition(|wait| wait.severity == Severity::Progress);
    for (heading, waits) in [("Waiting or failing:", others), ("In progress:", passing)] {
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
    if !status_report.unknown.is_empty() {
        line("Not known:".into());
        for unknown in &status_report.unknown {
            let since = unknown.since.as_ref();
            let since = since.map(|since| format!(", for {}", ago(now, since.0)));
            line(format!("  {}{}: {}", unknown.what, since.unwrap_or_default(), unknown.why));
        }
        line(String::new());
    }
    line("Next:".into());
    for step in &status_report.next {
        match &step.command {
            Some(command) => line(format!("  {command}\n      {}", step.why)),
            None => line(format!("  {}", step.why)),
        }
    }
    text
}

fn quorum(status_report: &StatusReport) -> String {
    let counts = &status_report.quorum;
    let Some(participating) = counts.participating else {
        return format!("not known how many of {} validators are participating", counts.size);
    };
    let mut told = format!("{participating} of {} are participating", counts.size);
    if counts.required > 0 {
        told += &format!(", {} are needed", counts.required);
    }
    match counts.may_fail {
        None => {}
        Some(_) if participating < counts.required && status_report.ready == "Unknown" => {
            told += ": as seen from here, nothing is finalized";
        }
        Some(_) if participating < counts.required => told += ": nothing is finalized",
        Some(0) => told += "; NO MORE may fail now",
        Some(spare) => told += &format!("; {spare} more may fail now"),
    }
    told
}

fn chain(status_report: &StatusReport, now: Timestamp) -> String {
    let chain = &status_report.chain;
    let Some(id) = &chain.id else { return "not bootstrapped yet".into() };
    let mut told = match (chain.sequence, &chain.decided_at) {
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
            told += &format!(", {name} {value}");
        }
    }
    told += &format!("; id {id}");
    told
}

fn members(status_report: &StatusReport, now: Timestamp) -> Vec<Vec<String>> {
    let or_none = |cell: Option<String>| cell.unwrap_or_else(|| "-".into());
    let mut rows = vec![row(["POD", "HOST", "STATE", "LAG", "VERSION", "KEY", "RESTARTS", "NOTE"])];
    rows.extend(status_report.members.iter().map(|member| {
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

/// One line for each cluster.
pub fn overview(status_reports: &[StatusReport]) -> String {
    let mut rows = vec![row(["NAMESPACE", "NAME", "READY", "QUORUM", "MAY FAIL", "STATUS"])];
    rows.extend(status_reports.iter().map(|status_report| {
        let counts = &status_report.quorum;
        let number = |number: Option<i32>| number.map_or("?".to_owned(), |it| it.to_string());
        vec![
            status_report.namespace.clone(),
            status_report.name.clone(),
            status_report.ready.to_owned(),
            format!("{} of {}", number(counts.participating), counts.required),
            number(counts.may_fail),
            status_report.summary.clone(),
        ]
    }));
    columns(&rows)
}
