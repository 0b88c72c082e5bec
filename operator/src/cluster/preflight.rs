//! Disks, clocks and the network before the birth of a chain. The status tells them with their
//! figures, and the chain begins all the same unless the spec says otherwise.

use crate::cluster::view::{ClusterView, Measurements, Report};
use cretoai_control::api::NEEDED_DATAGRAM;
use std::{collections::BTreeMap, ops::Range};

/// A decision waits for several synced writes, one after the other. A good disk takes 10 ms for one.
const SLOW_WRITE_MS: u64 = 50;
/// Validators whose clocks differ by 1 s wait for each other's proposals.
const CLOCK_OFF_MS: u64 = 500;
/// Pairs of pods that the message names. A chain of 31 has 465.
const NAMED: usize = 6;

/// The verdict on all nodes that were measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preflight {
    /// Whether a disk is slow.
    pub slow: bool,
    /// Whether a clock is off.
    pub off: bool,
    /// Whether datagrams that QUIC needs do not pass between two pods.
    pub lost: bool,
    /// The figures, and the fix for each that is bad.
    pub message: String,
}

impl Preflight {
    /// Whether nothing bad was found.
    #[must_use]
    pub const fn passed(&self) -> bool {
        !self.lost && !self.slow && !self.off
    }
}

/// Judges the nodes that were attested in this pass. Nothing, if none was measured.
#[must_use]
pub fn preflight(view: &ClusterView) -> Option<Preflight> {
    let measured = view.reports.iter().filter_map(|(ordinal, report)| match report {
        Report::Attested(attested) => Some((*ordinal, attested.measured.as_ref()?)),
        _ => None,
    });
    let measured: Vec<(usize, &Measurements)> = measured.collect();
    let mut clocks: Vec<i64> = measured.iter().map(|(_, one)| one.clock_ahead_ms).collect();
    clocks.sort_unstable();
    // The operator's own clock may be the one that is off.
    let median = *clocks.get(clocks.len() / 2)?;
    let (mut slow, mut off) = (Vec::new(), Vec::new());
    let (mut slowest, mut farthest) = (0, 0);
    for (ordinal, one) in &measured {
        let name = view.cluster.names.pod(*ordinal);
        let ahead = one.clock_ahead_ms.saturating_sub(median);
        slowest = slowest.max(one.synced_write_ms);
        farthest = farthest.max(ahead.unsigned_abs());
        if one.synced_write_ms > SLOW_WRITE_MS {
            slow.push(format!("{name} takes {} ms for a synced write", one.synced_write_ms));
        }
        if ahead.unsigned_abs() > CLOCK_OFF_MS {
            let way = if ahead > 0 { "ahead of" } else { "behind" };
            off.push(format!("the clock of {name} is {} ms {way} the others", ahead.abs()));
        }
    }
    let pairs = pairs(&measured);
    let blocked = between(view, &pairs, 0..1);
    let narrow = between(view, &pairs, 1..NEEDED_DATAGRAM);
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
    ];
    let told = fixes.iter().filter(|(found, _)| !found.is_empty());
    let told: Vec<String> =
        told.map(|(found, fix)| format!("{}: {fix}", found.join(", "))).collect();
    let mut figures = format!(
        "before bootstrap, a synced write took at most {slowest} ms, and clocks differed by at \
         most {farthest} ms"
    );
    if let Some(longest) = pairs.values().min() {
        figures += &format!("; datagrams of {longest} bytes passed between all pods");
    }
    let message = if told.is_empty() { figures } else { told.join("; ") };
    let lost = !blocked.is_empty() || !narrow.is_empty();
    Some(Preflight { slow: !slow.is_empty(), off: !off.is_empty(), lost, message })
}

/// The longest datagram that passed between two pods, in the worse direction.
fn pairs(measured: &[(usize, &Measurements)]) -> BTreeMap<(usize, usize), u16> {
    let mut pairs = BTreeMap::new();
    for (from, one) in measured {
        for (to, longest) in &one.datagrams {
            let worse = pairs.entry((*from.min(to), *from.max(to))).or_insert(*longest);
            *worse = (*worse).min(*longest);
        }
    }
    pairs
}

/// The pairs whose longest datagram has such a length. After the first ones only their number.
fn between(
    view: &ClusterView,
    pairs: &BTreeMap<(usize, usize), u16>,
    lengths: Range<u16>,
) -> Vec<String> {
    let found: Vec<_> = pairs.iter().filter(|(_, longest)| lengths.contains(*longest)).collect();
    let name = |ordinal: &usize| view.cluster.names.pod(*ordinal);
    let first = found.iter().take(NAMED);
    let mut told: Vec<String> =
        first.map(|((one, other), _)| format!("{} and {}", name(one), name(other))).collect();
    if found.len() > NAMED {
        told.push(format!("{} other pairs", found.len() - NAMED));
    }
    told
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

    /// Nodes that wait for their genesis.
    fn waiting(replicas: usize) -> ClusterView {
        let mut world = World::new(json!({ "replicas": replicas }));
        while !world.view().reports.values().any(|one| matches!(one, Report::Attested(_))) {
            world.settle(1);
        }
        world.view()
    }

    #[test]
    fn slow_disks_and_clocks_that_are_off_are_told_with_their_figures() {
        let mut view = waiting(4);
        assert_eq!(preflight(&view), None, "nodes of an earlier version measure nothing");
        let mut evaluate = |figures: [(u64, i64); 4]| {
            for ((_, report), (write, ahead)) in view.reports.iter_mut().zip(figures) {
                let Report::Attested(attested) = report else { panic!("{report:?}") };
                attested.measured = Some(Measurements {
                    synced_write_ms: write,
                    clock_ahead_ms: ahead,
                    datagrams: BTreeMap::new(),
                });
            }
            let found = preflight(&view).unwrap();
            (found.slow, found.off, found.message)
        };
        // The operator's clock is an hour behind.
        let (slow, off, told) =
            evaluate([(2, 3_600_000), (9, 3_600_040), (50, 3_599_600), (1, 3_600_000)]);
        assert!(!slow && !off && told.contains("50 ms") && told.contains("400 ms"), "{told}");
        let (slow, off, told) = evaluate([(2, 0), (180, 0), (1, -900), (1, 0)]);
        assert!(slow && off);
        assert!(told.contains("prod-1 takes 180 ms"), "{told}");
        assert!(told.contains("prod-2 is 900 ms behind"), "{told}");
    }

    /// The verdict if datagrams of this length pass from one pod to another.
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
            for report in view.reports.values_mut() {
                let Report::Attested(attested) = report else { panic!("{report:?}") };
                attested.measured = synced_write_ms.map(|synced_write_ms| Measurements {
                    synced_write_ms,
                    clock_ahead_ms: 0,
                    datagrams: BTreeMap::new(),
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
    fn pods_between_which_datagrams_are_lost_are_named_with_the_fix() {
        let (lost, told) = evaluate(4, |from, to| if from + to == 3 { 1_200 } else { 1_452 });
        assert!(!lost && told.contains("datagrams of 1200 bytes passed between all"), "{told}");
        // QUIC needs both directions.
        let (lost, told) = evaluate(4, |from, to| if (from, to) == (3, 0) { 0 } else { 1_452 });
        assert!(lost && told.starts_with("prod-0 and prod-3: no UDP passes"), "{told}");
        assert!(told.contains("NetworkPolicies") && !told.contains("MTU"), "{told}");
        let (lost, told) = evaluate(4, |from, to| if from.max(to) == 2 { 100 } else { 1_452 });
        assert!(lost && told.starts_with("prod-0 and prod-2, prod-1 and prod-2: data"), "{told}");
        assert!(told.contains("MTU") && !told.contains("NetworkPolicies"), "{told}");
        let (_, told) = evaluate(7, |_, _| 0);
        assert!(told.contains("prod-0 and prod-6, 15 other pairs: no UDP"), "{told}");
    }
}
