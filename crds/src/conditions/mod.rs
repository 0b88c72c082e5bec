//! The conditions of a CretoCluster, and how serious each state of them is.
//!
//! Invariant: a condition exists only if it has a row in [`RULES`]. The operator derives `Degraded`
//! and `ConfigWarning` from that table, the plugin its status page, and `crdgen` the reference.
//!
//! The plugin is `kubectl creto`, and `crdgen` is the program that generates the CRDs. All three
//! rate a condition in the same steps:
//!
//! 1. If it has its rule's healthy status, it is no problem.
//! 2. If the rule lists its reason as an exception, it has the severity of that exception.
//! 3. Until the rule's deadline, counted from `lastTransitionTime`, its severity is `Progress`.
//! 4. After that it has the rule's severity. With a deadline of 0, it has that at once.

pub mod kind;
mod reference;
mod rejection;
mod table;

pub(crate) use reference::reference;
pub use rejection::{Rejection, RejectionReason};
pub use table::RULES;

use crate::CretoClusterStatus;
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Condition, jiff::Timestamp};
use serde::Serialize;

/// The reason of several conditions while a generated backup key exists only in its Secret: no
/// recovery file, the copy that a person keeps outside of Kubernetes, has it yet.
pub const KEY_NOT_SAVED: &str = "KeyNotSaved";

/// How serious a condition is. The most serious one sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Severity {
    /// Clients cannot use the cluster. Sets `Ready` to False, and `Degraded`.
    Outage,
    /// Something is broken. Sets `Degraded`.
    Degraded,
    /// Something will break unless a person acts. Sets `ConfigWarning`.
    Warning,
    /// The problem is expected to clear without help.
    Progress,
    /// A person has something to do, but it is not urgent.
    Notice,
    /// There is nothing to do.
    Info,
}

/// The meaning of one condition type.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// The condition's type.
    pub kind: &'static str,
    /// Describes when the condition is True, in Markdown.
    pub meaning: &'static str,
    /// The healthy status. Any other one, including Unknown, is a problem.
    pub healthy: &'static str,
    /// The severity of a problem.
    pub severity: Severity,
    /// For this many minutes a problem counts as [`Severity::Progress`].
    pub deadline_minutes: i64,
    /// Reasons with another severity and no deadline. `None` is no problem at all.
    pub exceptions: &'static [(&'static str, Option<Severity>)],
    /// The command to run next, if there is one. `NAME` stands for the cluster.
    pub command: Option<&'static str>,
    /// What to do next.
    pub advice: &'static str,
}

/// Returns the rule for a condition type.
#[must_use]
pub fn rule(kind: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.kind == kind)
}

impl Rule {
    /// Returns the severity that `exceptions` gives the condition's reason, if it is listed.
    /// `Some(None)` means that the reason is listed as no problem at all.
    fn exception(&self, condition: &Condition) -> Option<Option<Severity>> {
        let exception = self.exceptions.iter().find(|(reason, _)| *reason == condition.reason);
        exception.map(|(_, severity)| *severity)
    }

    /// Returns true if the time that `condition` spends in this state counts towards the deadline.
    ///
    /// The operator restarts the deadline when this turns true. A condition that was False for a
    /// harmless reason, such as hibernation, would otherwise be overdue as soon as its reason
    /// changes.
    #[must_use]
    pub fn is_timed(&self, condition: &Condition) -> bool {
        // A reason is excused if it is listed as no problem, or as less serious than a warning.
        let is_excused = self
            .exception(condition)
            .is_some_and(|severity| severity.is_none_or(|severity| severity > Severity::Warning));
        self.deadline_minutes > 0 && condition.status != self.healthy && !is_excused
    }

    /// Returns the severity of `condition` at `now`, unless it is healthy.
    #[must_use]
    pub fn assess(&self, condition: &Condition, now: Timestamp) -> Option<Severity> {
        if condition.status == self.healthy {
            return None;
        }

        // A transition time in the future, from another clock, counts as now.
        let minutes = now.duration_since(condition.last_transition_time.0).as_mins().max(0);
        let is_overdue = minutes >= self.deadline_minutes;
        let severity = if is_overdue { self.severity } else { Severity::Progress };
        // A listed reason has its own severity, whatever the deadline says.
        self.exception(condition).unwrap_or(Some(severity))
    }
}

/// A condition that is not healthy.
#[derive(Clone, Copy, Debug)]
pub struct Problem<'a> {
    /// The condition.
    pub condition: &'a Condition,
    /// The rule for the condition's type.
    pub rule: &'static Rule,
    /// The severity at the time of the assessment.
    pub severity: Severity,
}

/// Returns the problems among `conditions`: the most serious first, and otherwise in the order of
/// [`RULES`].
#[must_use]
pub fn problems(conditions: &[Condition], now: Timestamp) -> Vec<Problem<'_>> {
    let problem = |rule: &'static Rule| {
        let condition = conditions.iter().find(|condition| condition.type_ == rule.kind)?;
        Some(Problem { condition, rule, severity: rule.assess(condition, now)? })
    };

    let mut problems: Vec<Problem<'_>> = RULES.iter().filter_map(problem).collect();
    problems.sort_by_key(|problem| problem.severity);
    problems
}

/// Returns the command that makes Kubernetes give up the pods of a Node.
#[must_use]
pub fn out_of_service_command(node: &str) -> String {
    format!("kubectl taint node {node} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
}

/// Returns the Nodes that do not respond, while the condition `HostsAvailable` is False.
#[must_use]
pub fn lost_nodes(status: &CretoClusterStatus) -> Vec<&str> {
    let is_lost =
        |condition: &&Condition| condition.type_ == kind::HOSTS && condition.status == "False";
    match status.conditions.iter().find(is_lost) {
        Some(_) => status.lost_nodes.iter().map(String::as_str).collect(),
        None => Vec::new(),
    }
}
