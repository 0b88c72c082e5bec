//! Renders `docs/reference/conditions.md` from the table of conditions, for `crdgen`.
//!
//! `crdgen` is the program behind `make crds`. The page is a fixed introduction, followed by one
//! Markdown table row for each rule.

use super::{RULES, Rule};

const INTRODUCTION: &str = "\
# Conditions

<!-- Generated from crds/src/conditions by `make crds`. Do not edit. -->

A condition of a CretoCluster is a problem when it does not have its healthy status, including when
it is Unknown. `kubectl creto status` lists every problem with its next step, and
[Troubleshooting](../how-to/troubleshooting.md#status-reasons) explains the reasons.

| Severity | Effect |
|---|---|
| Outage | sets `Ready` to False, and `Degraded` |
| Degraded | sets `Degraded` |
| Warning | sets `ConfigWarning` |
| Progress | is expected to pass; a problem with a deadline counts as this until then |
| Notice | has a next step that is not urgent |
| Info | needs no action |

`kubectl creto status NAME --check` exits with 1 for all but Info.

| Condition | True when | Healthy | Severity | Reasons with another severity | Next step |
|---|---|---|---|---|---|
";

/// Returns the table row of `rule`. A deadline is the time for which a problem is expected to pass
/// by itself, and 0 means that there is none.
fn row(rule: &Rule) -> String {
    let Rule { kind, meaning, healthy, severity, advice, .. } = rule;
    let deadline = match rule.deadline_minutes {
        0 => String::new(),
        minutes => format!(" after {minutes} min"),
    };
    let exceptions = rule.exceptions.iter().map(|(reason, severity)| match severity {
        Some(severity) => format!("`{reason}`: {severity:?}"),
        None => format!("`{reason}`: none"),
    });
    let exceptions = exceptions.collect::<Vec<_>>().join(", ");
    let command = rule.command.map(|command| format!("`{command}`: ")).unwrap_or_default();
    format!(
        "| `{kind}` | {meaning} | {healthy} | {severity:?}{deadline} | {exceptions} | \
         {command}{advice} |\n"
    )
}

/// Returns the page, with the conditions in alphabetical order.
pub(crate) fn reference() -> String {
    let mut rows: Vec<String> = RULES.iter().map(row).collect();
    rows.sort();
    INTRODUCTION.to_owned() + &rows.concat()
}
