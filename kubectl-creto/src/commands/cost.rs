//! Tells whether the chain keeps its quorum, the number of validators that a decision needs, while
//! one validator is down. `restart` and `replace` check this before they act.
//!
//! Validators are the nodes that vote on each new record of the chain, the replicated log. One
//! participates if it votes now. It is suspected if the chain holds proof that it broke the
//! protocol.

use crate::status::StatusReport;

/// The effect on the quorum of taking one validator down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cost {
    /// Whether the validator participates in consensus now.
    takes_part: bool,
    /// The number of other validators that participate and are not suspected of a fault.
    left: usize,
    /// The size of a quorum.
    required: usize,
    /// The pods of the other validators that are absent or suspected.
    missing: Vec<String>,
}

impl Cost {
    /// Computes the cost of taking `pod` down.
    pub fn of(status_report: &StatusReport, pod: &str) -> Self {
        let (own, others): (Vec<_>, Vec<_>) =
            status_report.members.iter().partition(|member| member.pod == pod);

        // A suspected member may stop at any moment.
        let (left, missing): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|member| member.takes_part && !member.suspected);

        Self {
            takes_part: own.iter().any(|member| member.takes_part),
            left: left.len(),
            required: usize::try_from(status_report.quorum.required).unwrap_or(usize::MAX),
            missing: missing.into_iter().map(|member| member.pod.clone()).collect(),
        }
    }

    /// Returns true if the other validators form a quorum. `required` is 0 until the operator has
    /// reported a quorum, and the result is then false.
    pub const fn quorum_stays(&self) -> bool {
        self.left >= self.required && self.required > 0
    }

    /// Returns true if the validator participates now, and the others cannot decide without it.
    pub const fn pauses(&self) -> bool {
        self.takes_part && !self.quorum_stays()
    }

    /// Explains to the user why the other validators are too few.
    pub fn sentence(&self) -> String {
        let shortfall = format!(
            "only {} others can be relied on, but {} validators are needed",
            self.left, self.required
        );
        match self.missing.as_slice() {
            [] => shortfall,
            missing => format!("{shortfall}; bring back {}", missing.join(", ")),
        }
    }
}
