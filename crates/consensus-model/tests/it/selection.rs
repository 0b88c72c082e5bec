//! The inductive step of the fast path, for more validators and views than can be explored: if
//! honest nodes have prepared only the decided digest since its view, the next NEW-VIEW chooses it.

use cretoai_consensus_model::mutation::Mutation;
use cretoai_consensus_model::votes::{FastPath, Prepared, VIEWS, smallest_quorum};

const DECIDED: u8 = 0;
const RIVAL: u8 = 1;

/// No vote, and each digest in each view.
fn claims() -> Vec<Prepared> {
    let votes = (0..VIEWS as u8)
        .flat_map(|view| [DECIDED, RIVAL].map(|digest| Prepared::new(view, digest)));
    votes.chain([Prepared::NONE]).collect()
}

fn multisets(size: u8) -> Vec<Vec<Prepared>> {
    let claims = claims();
    (0..size).fold(vec![Vec::new()], |sets, _| {
        let longer = sets.iter().flat_map(|set| {
            let next = claims.iter().filter(move |claim| set.last() <= Some(*claim));
            next.map(move |claim| [set.as_slice(), &[*claim]].concat())
        });
        longer.collect()
    })
}

/// Whether every NEW-VIEW after a decision chooses it.
fn keeps_decisions(members: u8, byzantine: usize, mutation: Mutation) -> bool {
    keeps_decisions_with(members, members - (members - 1) / 3, byzantine, mutation)
}

fn keeps_decisions_with(members: u8, quorum: u8, byzantine: usize, mutation: Mutation) -> bool {
    let fast = FastPath::new(members, quorum, mutation);
    let since = |claim: Prepared, view: u8, digest: u8| {
        claim.get().is_some_and(|claim| claim.0 >= view && claim.1 == digest)
    };
    let follows_a_decision = |reports: &[Prepared], certificate: Prepared, view: u8| {
        let hidden = reports.iter().filter(|report| !since(**report, view, DECIDED)).count();
        let invented = reports.iter().filter(|report| since(**report, view + 1, RIVAL)).count();
        let was_fast = hidden <= byzantine && !since(certificate, view, RIVAL);
        let was_slow = invented <= byzantine && since(certificate, view, DECIDED);
        was_fast || was_slow
    };
    let certificates = claims();
    multisets(quorum).iter().all(|reports| {
        certificates.iter().all(|certificate| {
            fast.select(reports, *certificate, mutation) == 1 << DECIDED
                || !(0..VIEWS as u8).any(|view| follows_a_decision(reports, *certificate, view))
        })
    })
}

#[test]
fn a_decision_is_chosen_with_up_to_this_many_byzantine_nodes() {
    for (members, byzantine) in
        [(1, 0), (3, 1), (4, 1), (5, 1), (6, 2), (7, 2), (8, 2), (9, 3), (10, 3)]
    {
        assert!(keeps_decisions(members, byzantine, Mutation::None), "n = {members}");
        assert!(!keeps_decisions(members, byzantine + 1, Mutation::None), "n = {members}");
    }
}

#[test]
fn the_quorum_of_protocol_4_withstands_exactly_f_byzantine_nodes() {
    for (members, byzantine) in [(6, 1), (9, 2), (12, 3)] {
        let keeps = |byzantine| {
            keeps_decisions_with(members, smallest_quorum(members), byzantine, Mutation::None)
        };
        assert!(keeps(byzantine) && !keeps(byzantine + 1), "n = {members}");
    }
}

#[test]
fn a_threshold_of_w_withstands_only_f_byzantine_nodes() {
    for members in 3..=10 {
        let faulty = usize::from((members - 1) / 3);
        assert!(keeps_decisions(members, faulty, Mutation::WeakThreshold), "n = {members}");
        assert!(!keeps_decisions(members, faulty + 1, Mutation::WeakThreshold), "n = {members}");
    }
}

#[test]
fn every_rule_of_the_selection_is_needed_with_seven_validators() {
    for mutation in [
        Mutation::IgnoreReports,
        Mutation::CertificateAlwaysWins,
        Mutation::CandidateAlwaysWins,
        Mutation::CandidateWinsTies,
        Mutation::CandidateAtHighestView,
        Mutation::CandidateAtLowestView,
        Mutation::CandidateOfOneView,
        Mutation::FewerReports,
        Mutation::MoreReports,
    ] {
        assert!(!keeps_decisions(7, 2, mutation), "{mutation:?}");
    }
}
