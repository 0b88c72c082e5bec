//! The fast path: a digest that all n members PREPARE in one view is decided without COMMITs.
//!
//! Such a decision may leave no prepared certificate behind, so a VIEW-CHANGE also *reports* the
//! node's last PREPARE or PRE-PREPARE for the sequence after the executed one. Among the heads with
//! the highest executed sequence, a digest in t = q/2 + 1 reports of any views is the *candidate*,
//! at the t-th highest of these views. It is chosen unless a prepared certificate has that view or
//! a higher one.
//!
//! With b Byzantine nodes, b < t <= q - b:
//! - After a fast decision in view v, every honest head reports its digest from v or above. So it
//!   is the candidate at v or above, where no other digest has a certificate.
//! - After a three-phase decision in view v, some head has its certificate from v or above. One of
//!   a rival's t highest reports is honest, so the rival's view is at most v.
//!
//! t equals the weak quorum w unless 3 divides n. There w is one more, and would let one Byzantine
//! node of three, which the three phases withstand, hide a fast decision.
//!
//! Three changes are harmless, and runs show that: more than q heads with any of several
//! candidates, reports of views not below the head's, and the fault model `crash`, even with w = 1
//! reports.

use crate::mutation::Mutation;
use crate::votes::{Committee, FastPath, Prepared, VIEWS, Votes, bits};

impl FastPath {
    /// The digests that a NEW-VIEW with these reports and this highest certificate may choose. None
    /// leaves the leader free. Only a mutation allows several.
    #[must_use]
    pub fn select(self, reports: &[Prepared], certificate: Prepared, mutation: Mutation) -> u8 {
        let certified = certificate.get().map_or(0, |(_, digest)| 1 << digest);
        let wins = |view: u8| {
            certificate.get().is_none_or(|(certified_in, _)| match mutation {
                Mutation::CertificateAlwaysWins => false,
                Mutation::CandidateAlwaysWins => true,
                Mutation::CandidateWinsTies => view >= certified_in,
                _ => view > certified_in,
            })
        };
        let chosen = bits(named(reports)).filter_map(|digest| {
            let view = self.view_of(reports, digest, mutation)?;
            Some(if wins(view) { 1 << digest } else { certified })
        });
        chosen.reduce(|one, other| one | other).unwrap_or(certified)
    }

    /// The view at which `digest` is a candidate, if it is one.
    fn view_of(self, reports: &[Prepared], digest: u8, mutation: Mutation) -> Option<u8> {
        let mut counts = [0u8; VIEWS];
        for (view, named) in reports.iter().filter_map(|report| report.get()) {
            counts[usize::from(view)] += u8::from(named == digest);
        }
        if counts.iter().sum::<u8>() < self.threshold {
            return None;
        }
        let mut views = 0..VIEWS;
        let view = match mutation {
            Mutation::CandidateAtHighestView => views.rfind(|view| counts[*view] > 0),
            Mutation::CandidateAtLowestView => views.find(|view| counts[*view] > 0),
            Mutation::CandidateOfOneView => views.rfind(|view| counts[*view] >= self.threshold),
            _ => views.rfind(|view| counts[*view..].iter().sum::<u8>() >= self.threshold),
        };
        view.map(|view| view as u8)
    }
}

/// The digests in these reports.
#[must_use]
pub fn named(reports: &[Prepared]) -> u8 {
    reports.iter().filter_map(|report| report.get()).fold(0, |all, (_, digest)| all | 1 << digest)
}

/// Whether a PREPARE and a later VIEW-CHANGE of an honest node are evidence that it hid the
/// PREPARE. The votes must not be reduced.
#[must_use]
pub fn accuses_an_honest_node(votes: &Votes, committee: &Committee) -> bool {
    let hides = |node: usize, entered: u8| {
        let Some((executed, _)) = votes.view_change(node, entered).get() else { return false };
        let shows = |view: u8, sequence: u8, digest: u8| {
            let report = votes.report(node, entered).get();
            sequence == executed + 1
                && report.is_some_and(|report| report.0 > view || report == (view, digest))
        };
        (0..entered).any(|view| {
            (executed + 1..=committee.sequences).any(|sequence| {
                bits(votes.prepares(node, view, sequence))
                    .any(|digest| !shows(view, sequence, digest))
            })
        })
    };
    committee.nodes().any(|node| (1..committee.views).any(|entered| hides(node, entered)))
}
