//! How fast this node's link is, as the answers to its fetches show.
//!
//! A holder has little time for its answer, because a liar could send it at a trickle. On a slow
//! link that is too little for every holder. This node would ask one after the other for the same
//! vertices, and their copies would fill the link. The time therefore doubles when holders answer
//! too late, and one request then asks for half as many vertices.
//!
//! The rule: fewer members than can lie gain no time. On a fast link the honest ones are in time.

use crate::message::MAX_FETCHED_VERTICES;
use cretoai_types::{NodeId, mutants::rule};
use std::{collections::BTreeSet, time::Duration};

/// The time of a holder doubles at most so often.
const MAX_DOUBLINGS: u32 = 6;

/// The most vertices of a lane that the first request asks for, before any answer came.
const FIRST_REQUEST: u64 = 8;

/// What answers are measured by.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Measure {
    /// The time that a holder has on a fast link.
    pub(in crate::engine) retry: Duration,
    /// So many members cannot all lie.
    pub(in crate::engine) honest: usize,
}

#[derive(Debug)]
pub(in crate::engine) struct LinkSpeed {
    /// How often the time of a holder has doubled.
    doublings: u32,
    /// The most vertices that one request asks for.
    request: u64,
    /// Members that answered too late since the time doubled last.
    late: BTreeSet<NodeId>,
}

impl LinkSpeed {
    pub(in crate::engine) const fn unknown() -> Self {
        Self { doublings: 0, request: FIRST_REQUEST, late: BTreeSet::new() }
    }

    /// The time that a holder has.
    pub(in crate::engine) fn time(&self, measure: Measure) -> Duration {
        measure.retry * (1 << self.doublings)
    }

    /// The most vertices that one request asks for.
    pub(in crate::engine) const fn request(&self) -> u64 {
        self.request
    }

    /// A member answers, and its time is over.
    pub(in crate::engine) fn late(&mut self, holder: NodeId) {
        self.late.insert(holder);
    }

    /// The time of a request ran out. Returns whether the link is to blame. The holder then has
    /// twice the time.
    pub(in crate::engine) fn ran_out(&mut self, measure: Measure) -> bool {
        if rule!(SlowLinkIgnored, self.late.len() < measure.honest)
            || self.doublings >= MAX_DOUBLINGS
        {
            return false;
        }
        self.doublings += 1;
        self.request = (self.request / 2).max(1);
        self.late.clear();
        true
    }

    /// A holder brought in time all that it was asked for. If half of the time was enough, the next
    /// holder has half. Only a link that needs no more time than a fast one is asked for more.
    pub(in crate::engine) fn in_time(&mut self, holder: NodeId, took: Duration, measure: Measure) {
        self.late.remove(&holder);
        if self.doublings == 0 {
            self.request = (self.request * 2).min(MAX_FETCHED_VERTICES);
        } else if took <= self.time(measure) / 2 {
            self.doublings -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Of four members one may lie.
    const FOUR: Measure = Measure { retry: ms(50), honest: 2 };

    #[test]
    fn one_member_that_trickles_gains_no_time_however_often_it_does() {
        let mut link = LinkSpeed::unknown();
        for _ in 0..100 {
            link.late(NodeId(1));
            assert!(!link.ran_out(FOUR));
        }
        assert_eq!((link.time(FOUR), link.request()), (ms(50), FIRST_REQUEST));
        // Once the time has doubled, the same members have to be late again.
        link.late(NodeId(2));
        assert!(link.ran_out(FOUR));
        link.late(NodeId(1));
        assert!(!link.ran_out(FOUR));
        assert_eq!(link.time(FOUR), ms(100));
    }

    #[test]
    fn time_and_requests_follow_the_link_down_and_up_again() {
        let mut link = LinkSpeed::unknown();
        for _ in 0..20 {
            [1, 2].into_iter().for_each(|holder| link.late(NodeId(holder)));
            link.ran_out(FOUR);
        }
        assert_eq!((link.time(FOUR), link.request()), (ms(3_200), 1));
        // An answer that needs more than half of the time changes nothing.
        link.in_time(NodeId(1), ms(1_601), FOUR);
        assert_eq!((link.time(FOUR), link.request()), (ms(3_200), 1));
        (0..6).for_each(|_| link.in_time(NodeId(1), ms(5), FOUR));
        assert_eq!((link.time(FOUR), link.request()), (ms(50), 1));
        (0..10).for_each(|_| link.in_time(NodeId(1), ms(45), FOUR));
        assert_eq!((link.time(FOUR), link.request()), (ms(50), MAX_FETCHED_VERTICES));
    }
}
