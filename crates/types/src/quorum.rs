//! The sizes of quorums for a number of validators. Safety rests on two properties of them, which a
//! test checks for every size: two quorums share an honest node, and a weak quorum has one.
//!
//! Up to protocol 3, as many validators may be absent as may be Byzantine. From protocol 4 on, one
//! more may be absent where n is a multiple of three: of six validators, one may lie and two may be
//! away. Those two are a weak quorum although no decision needs them, so each rule has to use the
//! count that names its purpose.
//!
//! | count | a set of this size | of six |
//! |---|---|---|
//! | [`Quorum::f`] | may be Byzantine | 1 |
//! | [`Quorum::may_be_absent`] | may be away while the others decide | 2 |
//! | [`Quorum::w`] | includes an honest node, which may be cut off or dead by now | 2 |
//! | [`Quorum::meets_every_quorum`] | includes a voter of each decision, who may be Byzantine | 3 |
//! | [`Quorum::includes_available`] | includes an honest node that is not away | 3 |
//! | [`Quorum::proves_absence`] | is believed that something has not happened | 4 |

use borsh::{BorshDeserialize, BorshSerialize};

/// The most validators a chain can have.
pub const MAX_MEMBERS: usize = 31;

/// The first protocol version in which six validators decide with four; see
/// [`Quorum::of_protocol`]. It is equal to version 3 in all else.
pub const PROTOCOL_4: u32 = 4;

/// The assumption about faulty nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum FaultModel {
    /// Faulty nodes may do anything, including lies to different nodes.
    Byzantine,
    /// Faulty nodes only stop. This model is for at most 3 validators and tolerates no lie.
    Crash,
}

/// The counts that follow from the number of validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The number of validators.
    pub n: usize,
    /// The number that may be Byzantine; under [`FaultModel::Crash`], silent. See also
    /// [`Self::may_be_absent`].
    pub f: usize,
    /// The size of a quorum. Any two quorums share an honest node.
    pub q: usize,
    /// The size of a weak quorum, 2q - n, of which at least one node is honest. A claim without a
    /// certificate is believed only from a weak quorum.
    pub w: usize,
}

impl Quorum {
    /// The counts for `n` validators under protocols 1 to 3, where a quorum is n - f.
    #[must_use]
    pub const fn new(n: usize, model: FaultModel) -> Self {
        match model {
            FaultModel::Byzantine => {
                let f = n.saturating_sub(1) / 3;
                let q = n - f;
                Self { n, f, q, w: 2 * q - n }
            }
            FaultModel::Crash => {
                let q = n / 2 + 1;
                Self { n, f: n - q, q, w: 1 }
            }
        }
    }

    /// The counts for `n` validators under a protocol version. From [`PROTOCOL_4`] on, a quorum is
    /// the smallest number of which any two sets share f + 1 validators: ceil((n + f + 1) / 2).
    /// Three validators still need all three, so that one Byzantine node cannot fork them.
    #[must_use]
    pub const fn of_protocol(n: usize, model: FaultModel, protocol: u32) -> Self {
        let earlier = Self::new(n, model);
        if protocol < PROTOCOL_4 || n < 6 || matches!(model, FaultModel::Crash) {
            return earlier;
        }
        let q = (n + earlier.f + 1).div_ceil(2);
        Self { q, w: 2 * q - n, ..earlier }
    }

    /// The number of validators that no decision needs: n - q. Byzantine ones count against it,
    /// because they may stay silent.
    #[must_use]
    pub const fn may_be_absent(&self) -> usize {
        self.n.saturating_sub(self.q)
    }

    /// Whether more validators may be absent than may be Byzantine. The absent ones alone are then
    /// a weak quorum, such as the two honest nodes of a zone that is cut off from four others.
    #[must_use]
    pub const fn tolerates_extra_absence(&self) -> bool {
        self.may_be_absent() > self.f
    }

    /// The size of a set that shares a validator with every quorum: n - q + 1.
    #[must_use]
    pub const fn meets_every_quorum(&self) -> usize {
        self.may_be_absent() + 1
    }

    /// The size of a set that includes an honest node that is not absent, as long as the chain can
    /// decide at all. A node may wait for what so many have, because one of them will send it.
    #[must_use]
    pub fn includes_available(&self) -> usize {
        self.w.max(self.meets_every_quorum())
    }

    /// The number of nodes that must deny something, such as a payload or a working quorum, when
    /// they may be cut off themselves. Where the absent nodes can be a weak quorum this is
    /// n - q + f + 1, which meets every quorum in an honest node. Elsewhere it is `w`.
    #[must_use]
    pub const fn proves_absence(&self) -> usize {
        if self.tolerates_extra_absence() { self.meets_every_quorum() + self.f } else { self.w }
    }
}

/// The largest value that `w` of these claims reach. At least one of them is honest.
#[must_use]
pub fn believed(claims: impl IntoIterator<Item = u64>, w: usize) -> Option<u64> {
    let mut claims: Vec<u64> = claims.into_iter().collect();
    claims.sort_unstable();
    claims.into_iter().nth_back(w.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_believed_once_a_weak_quorum_reaches_it() {
        assert_eq!(believed([5, u64::MAX, 7], 2), Some(7));
        assert_eq!(believed([7], 2), None);
    }

    #[test]
    fn the_counts_are_those_of_the_protocol_page() {
        for (n, f, q, w) in [
            (1, 0, 1, 1),
            (3, 0, 3, 3),
            (4, 1, 3, 2),
            (5, 1, 4, 3),
            (6, 1, 5, 4),
            (7, 2, 5, 3),
            (10, 3, 7, 4),
            (31, 10, 21, 11),
        ] {
            assert_eq!(Quorum::new(n, FaultModel::Byzantine), Quorum { n, f, q, w });
        }
        assert_eq!(Quorum::new(3, FaultModel::Crash), Quorum { n: 3, f: 1, q: 2, w: 1 });
        assert_eq!(Quorum::new(1, FaultModel::Crash), Quorum { n: 1, f: 0, q: 1, w: 1 });
    }

    #[test]
    fn quorums_intersect_in_an_honest_node_and_a_weak_quorum_holds_one() {
        for n in 1..=31 {
            let Quorum { f, q, w, .. } = Quorum::new(n, FaultModel::Byzantine);
            assert!(2 * q > n + f, "n = {n}");
            assert!(q + f <= n, "n = {n}: the honest alone make progress");
            assert!(w > f, "n = {n}");
        }
    }

    #[test]
    fn protocol_4_lowers_the_quorum_only_for_multiples_of_three_from_six_on() {
        for n in 1..=MAX_MEMBERS {
            let earlier = Quorum::new(n, FaultModel::Byzantine);
            let of = |protocol| Quorum::of_protocol(n, FaultModel::Byzantine, protocol);
            assert_eq!([1, 2, 3].map(of), [earlier; 3], "n = {n}");
            let lowered = Quorum { q: earlier.q - 1, w: earlier.f + 1, ..earlier };
            let is_lowered = n >= 6 && n % 3 == 0;
            assert_eq!(of(4), if is_lowered { lowered } else { earlier }, "n = {n}");
            assert_eq!(of(4).tolerates_extra_absence(), is_lowered, "n = {n}");
        }
        let crash = Quorum::of_protocol(3, FaultModel::Crash, 4);
        assert_eq!(crash, Quorum::new(3, FaultModel::Crash));
        assert!(!crash.tolerates_extra_absence());
    }

    #[test]
    fn each_count_of_protocol_4_keeps_its_promise() {
        for n in 1..=MAX_MEMBERS {
            let quorum = Quorum::of_protocol(n, FaultModel::Byzantine, 4);
            let Quorum { f, q, w, .. } = quorum;
            assert!(2 * q > n + f && w > f, "n = {n}");
            assert!(q - quorum.may_be_absent() >= w, "n = {n}: a quorum leaves a weak one behind");
            assert!(q - f > q / 2, "n = {n}: the honest are a majority of a quorum");
            assert!(quorum.includes_available() > quorum.may_be_absent().max(f), "n = {n}");
            assert!(quorum.proves_absence() <= q, "n = {n}: the remaining nodes suffice");
            if quorum.tolerates_extra_absence() {
                assert!(quorum.proves_absence() + q > n + f, "n = {n}");
            } else {
                assert_eq!([quorum.includes_available(), quorum.proves_absence()], [w; 2]);
            }
        }
    }
}
