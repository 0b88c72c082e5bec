//! Evaluates the disks, clocks and network that the nodes measure before a chain is bootstrapped.
//!
//! The status reports the figures. The bootstrap proceeds even if they are bad, unless
//! `spec.preflight` requires them to pass. This module does no I/O.
//!
//! The bootstrap creates the chain, a ledger that the nodes replicate. Until then each node times a
//! synced write to its volume, reports its clock, and sends UDP datagrams of several lengths to the
//! others, because they will talk over QUIC. `NEEDED_DATAGRAM` is the length that QUIC requires.

use crate::cluster::view::{Attested, ClusterView, Measurements, Report};
use cretoai_control::api::NEEDED_DATAGRAM;
use std::{collections::BTreeMap, ops::Range};

/// A disk is slow if a synced write takes longer than this. The nodes' agreement on each record
/// waits for several such writes, one after the other. A good disk takes 10 ms for one.
const SLOW_WRITE_MS: u64 = 50;
/// A clock is off if it is further than this from the median. Two clocks within the limit differ by
/// at most 1 s, from where on the nodes wait for each other's proposed records.
const CLOCK_OFF_MS: u64 = 500;
/// The most pairs of pods that the message names. A chain of 31 validators has 465.
const MAX_NAMED_PAIRS: usize = 6;

/// The verdict on all nodes that were measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preflight {
    /// Whether a disk is slow.
    pub slow: bool,
    /// Whether a clock is off.
    pub off: bool,
    /// Whether datagrams that QUIC needs do not pass between two pods.
    pub lost: bool,
    /// Whether a node has failed to measure its disk, or to test UDP.
    pub incomplete: bool,
    /// The figures, and the fix for each that is bad.
    pub message: String,
}

impl Preflight {
    /// Returns true if no measurement has failed, and none shows a problem.
    #[must_use]
    pub const fn passed(&self) -> bool {
        !self.lost && !self.slow && !self.off && !self.incomplete
    }
}

/// Evaluates the nodes that proved their identity (were attested) in this reconcile. Returns `None`
/// if none was measured.
#[must_use]
pub fn preflight(view: &ClusterView) -> Option<Preflight> {
    let measured = view.reports.iter().filter_map(|(ordinal, report)| match report {
        Report::Attested(attested) => Some((*ordinal, attested.measured.as_ref()?)),
        _ => None,
    });
    let measured: Vec<(usize, &Measurements)> = measured.collect();

    let mut clocks: Vec<i64> = measured.iter().map(|(_, node)| node.clock_ahead_ms).collect();
    clocks.sort_unstable();
    // Clocks are compared with their median, because the operator's own clock may be the wrong one.
    let median = *clocks.get(clocks.len() / 2)?;

    let mut slow = Vec::new();
    let mut off = Vec::new();
    let mut slowest = 0;
    let mut farthest = 0;
    for (ordinal, node) in &measured {
        let name = view.cluster.names.pod(*ordinal);
        let ahead = node.clock_ahead_ms.saturating_sub(median);
        slowest = slowest.max(node.synced_write_ms);
        farthest = farthest.max(ahead.unsigned_abs());
        if node.synced_write_ms > SLOW_WRITE_MS {
            slow.push(format!("{name} takes {} ms for a synced write", node.synced_write_ms));
        }
        if ahead.unsigned_abs() > CLOCK_OFF_MS {
            let direction = if ahead > 0 { "ahead of" } else { "behind" };
            off.push(format!("the clock of {name} is {} ms {direction} the others", ahead.abs()));
        }
    }

    let pairs = pairs(&measured);
    // The ranges are lengths of the longest datagram that passed: none, or too short for QUIC.
    let blocked = name_pairs(view, &pairs, 0..1);
    let narrow = name_pairs(view, &pairs, 1..NEEDED_DATAGRAM);
    let (without_disk, without_udp) = failed_measurements(view);
    let fixes = [
        (
            &blocked,
            "no UDP passes between them; open UDP port 9001 between the pods in NetworkPolicies \
             and firewalls",
        ),
        (
            &narrow,
            "datagrams of 1200 bytes are lost between them, and QUIC needs these; give the network \
             of the pods an MTU of at least 1280",
        ),
        (&slow, "10 ms are expected; choose a faster spec.storage.storageClassName"),
        (&off, "synchronise the clocks of the hosts"),
        (&without_disk, "the disk was not measured; see the pod's log, and delete it to retry"),
        (&without_udp, "the UDP test gave no result; see the operator's log"),
    ];

    let problems = fixes.iter().filter(|(found, _)| !found.is_empty());
    let problems: Vec<String> =
        problems.map(|(found, fix)| format!("{}: {fix}", found.join(", "))).collect();

    let mut figures = format!(
        "before bootstrap, a synced write took at most {slowest} ms, and clocks differed by at \
         most {farthest} ms"
    );
    if let Some(longest) = pairs.values().min() {
        figures += &format!("; datagrams of {longest} bytes passed between all pods");
    }
    let message = if problems.is_empty() { figures } else { problems.join("; ") };
    let lost = !blocked.is_empty() || !narrow.is_empty();
    let incomplete = !without_disk.is_empty() || !without_udp.is_empty();
    Some(Preflight { slow: !slow.is_empty(), off: !off.is_empty(), lost, incomplete, message })
}

/// Names the pods that have not measured their disk, and those that lack the result of the UDP test
/// for a peer.
///
/// That test runs only once all nodes wait for the genesis. Until then no pod is named, and the
/// bootstrap waits for the missing nodes anyway.
fn failed_measurements(view: &ClusterView) -> (Vec<String>, Vec<String>) {
    let replicas = view.cluster.replicas;
    let mut without_disk = Vec::new();
    let mut without_udp = Vec::new();

    for ordinal in 0..replicas {
        let report = view.reports.get(&ordinal);
        let Some(Report::Attested(Attested { chain_id: None, measured, .. })) = report else {
            return (Vec::new(), Vec::new());
        };
        let name = view.cluster.names.pod(ordinal);
        let Some(measured) = measured else {
            without_disk.push(name);
            continue;
        };

        let mut peers = (0..replicas).filter(|peer| *peer != ordinal);
        if peers.any(|peer| !measured.datagrams.contains_key(&peer)) {
            without_udp.push(name);
        }
    }
    (without_disk, without_udp)
}

/// Returns, for each pair of pods, the longest datagram that passed in the worse direction.
fn pairs(measured: &[(usize, &Measurements)]) -> BTreeMap<(usize, usize), u16> {
    let mut pairs = BTreeMap::new();
    for (from, node) in measured {
        for (to, longest) in &node.datagrams {
            let worse = pairs.entry((*from.min(to), *from.max(to))).or_insert(*longest);
            *worse = (*worse).min(*longest);
        }
    }
    pairs
}

/// Names the pairs whose longest datagram is within `lengths`. Those beyond [`MAX_NAMED_PAIRS`] are
/// only counted.
fn name_pairs(
    view: &ClusterView,
    pairs: &BTreeMap<(usize, usize), u16>,
    lengths: Range<u16>,
) -> Vec<String> {
    let found: Vec<_> = pairs.iter().filter(|(_, longest)| lengths.contains(*longest)).collect();
    let name = |ordinal: &usize| view.cluster.names.pod(*ordinal);

    let first = found.iter().take(MAX_NAMED_PAIRS);
    let mut names: Vec<String> =
        first.map(|((one, other), _)| format!("{} and {}", name(one), name(other))).collect();
    if found.len() > MAX_NAMED_PAIRS {
        names.push(format!("{} other pairs", found.len() - MAX_NAMED_PAIRS));
    }
    names
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;
    use crate::{
        cluster::plan::{Stage, Step, plan},
        testing::{World, settings},
    };
    use cretoai_crds::PreflightPolicy;
    use serde_json::json;

    /// Returns the view of a cluster whose nodes wait for their genesis.
    fn waiting(replicas: usize) -> ClusterView {
        let mut world = World::new(json!({ "replicas": replicas }));
        while !world.view().reports.values().any(|report| matches!(report, Report::Attested(_))) {
            world.settle(1);
        }
        world.view()
    }

    /// Returns the result of a UDP test in which the node `from` has reached its three peers.
    fn all_datagrams(from: usize) -> BTreeMap<usize, u16> {
        (0..4).filter(|to| *to != from).map(|to| (to, 1_452)).collect()
    }

    #[test]
    fn slow_disks_and_clocks_that_are_off_are_told_with_their_figures() {
        let mut view = waiting(4);
        assert_eq!(preflight(&view), None, "nodes of an earlier version measure nothing");
        let mut evaluate = |figures: [(u64, i64); 4]| {
            for ((ordinal, report), (write, ahead)) in view.reports.iter_mut().zip(figures) {
                let Report::Attested(attested) = report else { panic!("{report:?}") };
                attested.measured = Some(Measurements {
                    synced_write_ms: write,
                    clock_ahead_ms: ahead,
                    datagrams: all_datagrams(*ordinal),
                });
            }
            let found = preflight(&view).unwrap();
            (found.slow, found.off, found.message)
        };

        // The operator's clock is an hour behind.
        let (slow, off, message) =
            evaluate([(2, 3_600_000), (9, 3_600_040), (50, 3_599_600), (1, 3_600_000)]);
        assert!(
            !slow && !off && message.contains("50 ms") && message.contains("400 ms"),
            "{message}"
        );

        let (slow, off, message) = evaluate([(2, 0), (180, 0), (1, -900), (1, 0)]);
        assert!(slow && off);
        assert!(message.contains("prod-1 takes 180 ms"), "{message}");
        assert!(message.contains("prod-2 is 900 ms behind"), "{message}");
    }

    /// Returns the verdict if `longest` gives the longest datagram that passes from one pod to
    /// another.
    fn evaluate(replicas: usize, longest: fn(usize, usize) -> u16) -> (bool, String) {
        let mut view = waiting(replicas);
        for (from, report) in &mut view.reports {
            let Report::Attested(attested) = report else { panic!("{report:?}") };
            let others = (0..replicas).filter(|to| to != from);
            let datagrams = others.map(|to| (to, longest(*from, to))).collect();
            attested.measured =
                Some(Measurements { synced_write_ms: 1, clock_ahead_ms: 0, datagrams });
        }
        let found = preflight(&view).unwrap();
        (found.lost, found.message)
    }

    #[test]
    fn a_chain_waits_for_better_disks_only_if_the_spec_says_so() {
        let mut view = waiting(4);
        let mut begins = |policy: PreflightPolicy, synced_write_ms: Option<u64>| {
            view.cluster.spec.preflight = policy;
            for (ordinal, report) in &mut view.reports {
                let Report::Attested(attested) = report else { panic!("{report:?}") };
                attested.measured = synced_write_ms.map(|synced_write_ms| Measurements {
                    synced_write_ms,
                    clock_ahead_ms: 0,
                    datagrams: all_datagrams(*ordinal),
                });
            }
            let plan = plan(&view, &settings(), 1);
            let Stage::Bootstrapping(waits) = plan.assessment.stage else {
                panic!("{:?}", plan.assessment.stage)
            };
            (plan.steps.iter().any(|step| matches!(step, Step::CreateGenesis(_))), waits)
        };

        assert!(begins(PreflightPolicy::Report, Some(180)).0);
        let (begun, waits) = begins(PreflightPolicy::Require, Some(180));
        assert!(!begun && waits.contains("prod-0 takes 180 ms"), "{waits}");
        let (begun, waits) = begins(PreflightPolicy::Require, None);
        assert!(!begun && waits.contains("measured nothing"), "{waits}");
        assert!(begins(PreflightPolicy::Require, Some(2)).0);
    }

    #[test]
    fn failed_measurement_of_one_node_fails_a_required_preflight() {
        let with = |datagrams: BTreeMap<usize, u16>| {
            Some(Measurements { synced_write_ms: 1, clock_ahead_ms: 0, datagrams })
        };
        for (of_second_node, expected) in [
            (with(BTreeMap::new()), "prod-1: the UDP test gave no result"),
            (with(BTreeMap::from([(0, 1_452), (2, 1_452)])), "prod-1: the UDP test gave no result"),
            (None, "prod-1: the disk was not measured"),
        ] {
            let mut view = waiting(4);
            view.cluster.spec.preflight = PreflightPolicy::Require;
            for (ordinal, report) in &mut view.reports {
                let Report::Attested(attested) = report else { panic!("{report:?}") };
                attested.measured = match *ordinal {
                    1 => of_second_node.clone(),
                    other => with(all_datagrams(other)),
                };
            }

            let found = preflight(&view).unwrap();
            assert!(!found.passed() && found.message.starts_with(expected), "{found:?}");
            let steps = plan(&view, &settings(), 1).steps;
            assert!(!steps.iter().any(|step| matches!(step, Step::CreateGenesis(_))), "{expected}");
        }
    }

    #[test]
    fn pods_between_which_datagrams_are_lost_are_named_with_the_fix() {
        let (lost, message) = evaluate(4, |from, to| if from + to == 3 { 1_200 } else { 1_452 });
        assert!(
            !lost && message.contains("datagrams of 1200 bytes passed between all"),
            "{message}"
        );

        // QUIC needs both directions.
        let (lost, message) = evaluate(4, |from, to| if (from, to) == (3, 0) { 0 } else { 1_452 });
        assert!(lost && message.starts_with("prod-0 and prod-3: no UDP passes"), "{message}");
        assert!(message.contains("NetworkPolicies") && !message.contains("MTU"), "{message}");

        let (lost, message) = evaluate(4, |from, to| if from.max(to) == 2 { 100 } else { 1_452 });
        assert!(
            lost && message.starts_with("prod-0 and prod-2, prod-1 and prod-2: data"),
            "{message}"
        );
        assert!(message.contains("MTU") && !message.contains("NetworkPolicies"), "{message}");

        let (_, message) = evaluate(7, |_, _| 0);
        assert!(message.contains("prod-0 and prod-6, 15 other pairs: no UDP"), "{message}");
    }
}
