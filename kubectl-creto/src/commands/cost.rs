//! The cost of taking a validator away.

use crate::status::StatusReport;

/// The validators that would be left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cost {
    /// Whether the validator takes part now.
    takes_part: bool,
    /// Others that take part and can be relied on.
    left: usize,
    /// Validators that a decision needs.
    required: usize,
    /// The other others.
    missing: Vec<String>,
}

impl Cost {
    /// The cost of taking `pod` away.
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

    /// Whether the others decide without it.
    pub const fn quorum_stays(&self) -> bool {
        self.left >= self.required && self.required > 0
    }

    /// Whether nothing becomes final while it is away, and that would be new.
    pub const fn pauses(&self) -> bool {
        self.takes_part && !self.quorum_stays()
    }

    /// The validators that would be left, in words.
    pub fn sentence(&self) -> String {
        let told = format!(
            "only {} others can be relied on, but {} validators are needed",
            self.left, self.required
        );
        match self.missing.as_slice() {
            [] => told,
            missing => format!("{told}; bring back {}", missing.join(", ")),
        }
    }
}
