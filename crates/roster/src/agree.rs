//! Finds the facts about the chain that `w` nodes report alike.
//!
//! A validator, or member, is a node that votes. `w` is the weak quorum, f+1 of n = 3f+1
//! validators, of which f may lie. While fewer than `w` nodes lie, one of any `w` is honest, so the
//! liars can never make the operator believe something about the chain.
//!
//! A sequence is a record's position in the chain, and its chain hash covers all records up to it.
//! An epoch is a period with fixed validators, and a view is a period in it with one leader.
//!
//! The nodes are rarely at the same sequence when they are polled, so each also reports the chain
//! hashes of its recent records. With `w` = 2 and nodes at 100, 99 and 97, the agreed head is 99.

use crate::report::SelfReport;
use cretoai_types::{NodeId, Quorum};
use std::collections::{BTreeMap, BTreeSet};

/// The most chain hashes of one node that are compared: its newest one, and the 64 recent ones that
/// an honest report has. The limit bounds the work that a liar can cause.
const MAX_CLAIMS: usize = 65;

/// Facts that `w` nodes agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    /// The newest sequence whose chain hash `w` nodes report.
    pub head: Option<Head>,
    /// Epoch, view and leader that `w` nodes report.
    pub term: Option<Term>,
    /// Nodes whose chain hash at some sequence is not the one that `w` others report.
    pub dissenters: BTreeSet<NodeId>,
    /// A sequence for which two different chain hashes have `w` reports each. More nodes are then
    /// faulty than the chain tolerates, and nothing is believed.
    pub divided_at: Option<u64>,
}

/// A position in the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The sequence of the record.
    pub sequence: u64,
    /// The chain hash at that sequence.
    pub chain_hash: String,
}

/// The leader of a view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    /// The epoch.
    pub epoch: u64,
    /// The view.
    pub view: u64,
    /// The name of the view's leader.
    pub leader: Option<String>,
}

/// Returns the facts that at least `w` of `reports` agree on.
///
/// Each report must be from a distinct member of one chain that has proved its key.
#[must_use]
pub fn agree(reports: &BTreeMap<NodeId, &SelfReport>, w: usize) -> Agreement {
    // For each sequence and each chain hash, the nodes that report that hash there.
    let mut claims: BTreeMap<u64, BTreeMap<&str, BTreeSet<NodeId>>> = BTreeMap::new();
    for (id, report) in reports {
        // A node has one claim for each sequence. If it contradicts itself, only its last claim
        // counts.
        let mut own: BTreeMap<u64, &str> = BTreeMap::new();
        for (sequence, chain_hash) in &report.recent {
            own.insert(*sequence, chain_hash);
        }
        own.insert(report.sequence, &report.chain_hash);
        for (sequence, hash) in own.into_iter().rev().take(MAX_CLAIMS) {
            claims.entry(sequence).or_default().entry(hash).or_default().insert(*id);
        }
    }

    // Sequences ascend, so the last one that is believed becomes the head.
    let mut agreement = Agreement::default();
    for (sequence, hashes) in &claims {
        let mut believed = hashes.iter().filter(|(_, nodes)| nodes.len() >= w);
        let Some((hash, nodes)) = believed.next() else { continue };
        if believed.next().is_some() {
            agreement.divided_at.get_or_insert(*sequence);
            continue;
        }
        agreement.head = Some(Head { sequence: *sequence, chain_hash: (*hash).to_string() });
        agreement.dissenters.extend(hashes.values().flatten().filter(|id| !nodes.contains(*id)));
    }

    // The newest term that `w` nodes report is believed.
    let mut terms: BTreeMap<Term, usize> = BTreeMap::new();
    for report in reports.values() {
        let term = Term { epoch: report.epoch, view: report.view, leader: report.leader.clone() };
        *terms.entry(term).or_default() += 1;
    }
    agreement.term =
        terms.into_iter().filter(|(_, count)| *count >= w).map(|(term, _)| term).next_back();

    // A division proves that `w` reports can all be false, so the results above are dropped.
    if agreement.divided_at.is_some() {
        return Agreement { divided_at: agreement.divided_at, ..Agreement::default() };
    }
    agreement
}

/// Returns whether the chain holds proof that the member `name` broke the protocol, or `None` if
/// too few reports support either result.
///
/// It takes `w` reports to accuse a member. Clearing it is harder: nodes that are behind have not
/// executed the record with the proof yet, and lying nodes never report it. So the nodes of a zone
/// that is cut off from the rest clear nobody, even if there are `w` of them.
#[must_use]
pub fn suspects(
    reports: &BTreeMap<NodeId, &SelfReport>,
    quorum: Quorum,
    name: &str,
) -> Option<bool> {
    let accuses = |report: &&&SelfReport| report.suspected.iter().any(|suspect| suspect == name);
    let accusers = reports.values().filter(accuses).count();
    if accusers >= quorum.w {
        return Some(true);
    }

    // A member is cleared by `w` nodes that have caught up and do not accuse it. Nodes that may be
    // behind can clear it too, but it takes `proves_absence` of them. That is so many that they
    // share an honest node with every quorum, including one that decided the proof.
    let current = reports.values().filter(|report| !accuses(report) && report.has_caught_up());
    let is_cleared =
        current.count() >= quorum.w || reports.len() - accusers >= quorum.proves_absence();
    if is_cleared { Some(false) } else { None }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::report::Role;
    use cretoai_types::FaultModel;
    use proptest::prelude::*;

    /// Returns a node's report, whose chain hashes are `family-sequence`.
    fn report(sequence: u64, family: &str) -> SelfReport {
        let hash = |sequence: u64| format!("{family}-{sequence}");
        SelfReport {
            role: Role::Validator,
            chain: None,
            epoch: 0,
            view: 0,
            leader: Some("a".into()),
            sequence,
            chain_hash: hash(sequence),
            recent: (sequence.saturating_sub(63).max(1)..=sequence)
                .map(|sequence| (sequence, hash(sequence)))
                .collect(),
            suspected: Vec::new(),
            peers: Vec::new(),
            storage_low: false,
            history: Default::default(),
            ready: true,
            waits_for: String::new(),
            version: "1".into(),
        }
    }

    fn keyed(reports: &[SelfReport]) -> BTreeMap<NodeId, &SelfReport> {
        (0..).map(NodeId).zip(reports).collect()
    }

    fn agreement(reports: &[SelfReport], w: usize) -> Agreement {
        agree(&keyed(reports), w)
    }

    #[test]
    fn nodes_at_different_sequences_are_compared_by_their_recent_records() {
        let reports = [report(100, "h"), report(97, "h"), report(99, "h"), report(3, "h")];

        let result = agreement(&reports, 2);
        assert_eq!(result.head.unwrap().sequence, 99);
        assert!(result.dissenters.is_empty());
    }

    #[test]
    fn one_of_four_can_make_us_believe_nothing() {
        let mut liar = report(1_000_000, "lie");
        liar.view = 77;
        liar.leader = Some("d".into());
        let reports = [report(10, "h"), report(10, "h"), report(9, "h"), liar];

        let result = agreement(&reports, 2);
        assert_eq!(result.head.unwrap(), Head { sequence: 10, chain_hash: "h-10".into() });
        assert_eq!(result.term.unwrap().view, 0);
    }

    #[test]
    fn a_dissenter_is_named() {
        let reports = [report(10, "h"), report(10, "h"), report(10, "h"), report(10, "lie")];

        let result = agreement(&reports, 2);
        assert_eq!(result.dissenters, BTreeSet::from([NodeId(3)]));
        assert_eq!(result.head.unwrap().chain_hash, "h-10");
    }

    #[test]
    fn fewer_than_w_accounts_say_nothing() {
        assert_eq!(agreement(&[report(10, "h")], 2), Agreement::default());
        assert_eq!(agreement(&[], 1), Agreement::default());
    }

    #[test]
    fn a_division_beyond_the_tolerance_is_seen_and_nothing_believed() {
        let reports = [report(10, "x"), report(10, "x"), report(10, "y"), report(10, "y")];

        let result = agreement(&reports, 2);
        assert!(result.divided_at.is_some());
        assert_eq!((result.head, result.term), (None, None));
    }

    #[test]
    fn a_suspicion_needs_w_voices_and_so_does_its_end() {
        let voice = |suspected: &[&str]| {
            let suspected = suspected.iter().map(ToString::to_string).collect();
            SelfReport { suspected, ..report(10, "h") }
        };
        let four = Quorum::new(4, FaultModel::Byzantine);
        let verdict = |voices: &[SelfReport]| suspects(&keyed(voices), four, "d");
        let a = voice(&["d"]);
        let b = voice(&["d", "d"]);
        let c = voice(&[]);
        let d = voice(&["a"]);

        assert_eq!(verdict(&[a.clone(), b, c.clone(), d.clone()]), Some(true));
        let one = [a.clone(), c.clone(), d.clone()];
        assert_eq!(verdict(&one), Some(false), "one accuser may be a liar");
        assert_eq!(verdict(&[a, d]), None, "a suspect cannot clear itself");
        assert_eq!(verdict(&[c]), None);
    }

    #[test]
    fn zone_that_is_cut_off_ends_no_suspicion_even_with_the_suspect() {
        let six = Quorum::of_protocol(6, FaultModel::Byzantine, 4);
        let verdict = |ready: &[bool]| {
            let voices = ready.iter().map(|ready| SelfReport { ready: *ready, ..report(10, "h") });
            suspects(&keyed(&Vec::from_iter(voices)), six, "d")
        };

        assert_eq!(verdict(&[false, false, true]), None);
        assert_eq!(verdict(&[true, true]), Some(false));
        assert_eq!(verdict(&[false; 4]), Some(false));
    }

    proptest! {
        /// Up to `w - 1` nodes may lie, and still only reports of honest nodes are believed.
        #[test]
        fn what_is_believed_was_said_by_an_honest_node(
            n in 1_usize..=10,
            honest in prop::collection::vec(1_u64..200, 10),
            lies in prop::collection::vec((0_u64..300, 0_u8..3), 10),
        ) {
            let quorum = Quorum::new(n, FaultModel::Byzantine);
            let liars = quorum.w - 1;
            let reports: Vec<SelfReport> = (0..n).map(|i| {
                if i < liars { report(lies[i].0, &format!("lie{}", lies[i].1)) }
                else { report(honest[i], "h") }
            }).collect();

            let result = agreement(&reports, quorum.w);

            prop_assert_eq!(result.divided_at, None);
            if let Some(head) = result.head {
                prop_assert_eq!(&head.chain_hash, &format!("h-{}", head.sequence));
                prop_assert!(head.sequence <= honest[liars..n].iter().copied().max().unwrap_or(0));
            }
            for dissenter in &result.dissenters {
                prop_assert!((dissenter.0 as usize) < liars, "an honest node is never named");
            }
        }
    }
}
