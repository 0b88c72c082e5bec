//! The contents of a NEW-VIEW: every choice that receivers who recompute it would accept.
//!
//! The rule: a NEW-VIEW carries q valid VIEW-CHANGEs of distinct members, and an honest leader's
//! own is among them. c* is the highest executed sequence that they report. The choice for c* + 1
//! is the digest of the prepared certificate of the highest view, or "free". A hostile member's
//! VIEW-CHANGE may leave out its certificate or report an older sequence. It cannot carry a
//! certificate that does not exist. The model does not demand that a certificate is of a lower view
//! than its VIEW-CHANGE: what is checked here holds without that rule, too.
//!
//! With the fast path the heads' reports take part in the choice ([`crate::fast`]).

use crate::fast::named;
use crate::mutation::Mutation;
use crate::votes::{Committee, FastPath, Prepared, SEQUENCES, ViewChange, Votes, bits, digest};

/// Every choice that some valid NEW-VIEW makes, by c*.
#[derive(Clone, Copy, Default, Debug)]
pub struct Choices {
    free: [bool; SEQUENCES],
    digests: [u8; SEQUENCES],
}

impl Choices {
    /// Whether some NEW-VIEW lets the leader propose anything fresh for `sequence`, because it
    /// leaves it free or its c* + 1 is below.
    #[must_use]
    pub fn allow_fresh(&self, sequence: u8) -> bool {
        let last = usize::from(sequence) - 1;
        self.free[..=last].contains(&true)
            || self.digests[..last].iter().any(|digests| *digests != 0)
    }

    /// The digests that some NEW-VIEW chooses for `sequence`.
    #[must_use]
    pub fn chosen(&self, sequence: u8) -> u8 {
        self.digests[usize::from(sequence) - 1]
    }

    fn add(&mut self, executed: u8, digests: u8, mutation: Mutation) {
        let executed = usize::from(executed);
        // A VIEW-CHANGE that reports the last explored sequence as executed leaves nothing to vote
        // on.
        if executed >= SEQUENCES {
            return;
        }
        self.digests[executed] |= digests;
        if digests == 0 || mutation == Mutation::LeaderChooses {
            self.free[executed] = true;
        }
    }
}

/// Every choice that a NEW-VIEW of `view` can make with the VIEW-CHANGEs that exist.
#[must_use]
pub fn choices(votes: &Votes, committee: &Committee, view: u8, mutation: Mutation) -> Choices {
    let sent = committee.nodes().fold(0u8, |all, node| {
        all | u8::from(votes.view_change(node, view) != ViewChange::NONE) << node
    });
    let own = committee.honest_leader(view).map_or(0, |leader| 1u8 << leader);
    let mut choices = Choices::default();
    if sent & own != own || sent == 0 {
        return choices;
    }
    let hostile =
        if committee.hostile > 0 { hostile_heads(votes, committee, view) } else { Vec::new() };
    let mut reports = Vec::new();
    for members in 1..1u8 << committee.honest.len() {
        if members & !sent != 0 || members & own != own {
            continue;
        }
        let heads =
            bits(members).filter_map(|node| votes.view_change(usize::from(node), view).get());
        let Some(head) = heads.reduce(|one, other| merge(one, other, mutation)) else { continue };
        let byzantine = match committee.quorum.checked_sub(members.count_ones() as u8) {
            Some(missing) if missing > committee.hostile => continue,
            _ if mutation == Mutation::SurplusHeads => committee.hostile,
            Some(missing) => missing,
            None => continue,
        };
        let lies = if byzantine == 0 { &[(0, Prepared::NONE)] } else { hostile.as_slice() };
        for lie in lies {
            let (executed, certificate) = merge(head, *lie, mutation);
            let Some(fast) = committee.fast else {
                choices.add(executed, named(&[certificate]), mutation);
                continue;
            };
            if mutation == Mutation::UnsignedReports && own == 0 {
                choices.add(executed, named(&[certificate]), mutation);
            }
            let counts = |node: &usize| {
                votes.view_change(*node, view).get().is_some_and(|head| head.0 == executed)
            };
            let counted = bits(members).map(usize::from).filter(counts);
            reports.clear();
            reports.extend(counted.map(|node| votes.report(node, view)));
            let byzantine = if lie.0 == executed { byzantine } else { 0 };
            with_hostile_reports(&mut reports, committee, fast, view, byzantine, |reports| {
                choices.add(executed, fast.select(reports, certificate, mutation), mutation);
            });
        }
    }
    choices
}

/// The choice that VIEW-CHANGEs with these heads make together.
fn merge(one: (u8, Prepared), other: (u8, Prepared), mutation: Mutation) -> (u8, Prepared) {
    match one.0.cmp(&other.0) {
        std::cmp::Ordering::Greater => one,
        std::cmp::Ordering::Less => other,
        std::cmp::Ordering::Equal
            if mutation == Mutation::LowestView
                && one.1 != Prepared::NONE
                && other.1 != Prepared::NONE =>
        {
            (one.0, one.1.min(other.1))
        }
        std::cmp::Ordering::Equal => (one.0, one.1.max(other.1)),
    }
}

/// The heads that a hostile member can sign with certificates that exist.
fn hostile_heads(votes: &Votes, committee: &Committee, view: u8) -> Vec<(u8, Prepared)> {
    let mut heads = Vec::new();
    for executed in 0..=votes.executable(committee).min(committee.sequences - 1) {
        heads.push((executed, Prepared::NONE));
        for certified_in in 0..committee.certificates_below(view) {
            let certified = votes.prepared(committee, certified_in, executed + 1);
            heads.extend(
                bits(certified).map(|digest| (executed, Prepared::new(certified_in, digest))),
            );
        }
    }
    heads
}

/// Visits the honest `reports` with everything that `byzantine` nodes can add. Only one candidate
/// counts, so they gain nothing from naming several digests. One view for all of them gives it
/// every view that several would.
fn with_hostile_reports(
    reports: &mut Vec<Prepared>,
    committee: &Committee,
    fast: FastPath,
    view: u8,
    byzantine: u8,
    mut visit: impl FnMut(&[Prepared]),
) {
    visit(reports);
    let honest = reports.len();
    let earlier = (1 << digest(view, 0)) - 1;
    for digest in bits(if byzantine >= fast.threshold { earlier } else { named(reports) }) {
        for voted_in in 0..committee.certificates_below(view) {
            for _ in 0..byzantine {
                reports.push(Prepared::new(voted_in, digest));
                visit(reports);
            }
            reports.truncate(honest);
        }
    }
}
