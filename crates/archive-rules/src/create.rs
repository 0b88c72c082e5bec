//! Plans a new backup: which earlier objects it keeps, and where it starts.
//!
//! The bucket has a part of the ledger, and the node has another one. The node may prune while the
//! backup runs, so a plan is a list of attempts. The next one follows if the node has pruned a
//! record that the last one needs.
//!
//! 1. The base is the backup whose intact first objects reach furthest. If several do, the first
//!    one wins.
//! 2. A lost object matters only if the base does not reach its end.
//! 3. If the node has older records than the base, the backup takes all records from the node.
//! 4. Otherwise the attempts are ordered by how many records they keep. Only a chain whose backups
//!    may start late gets one that leaves the base behind.
//!
//! For example, Monday's backup has records 1 to 200, and has lost the object with 91 to 170. Its
//! first 90 records are the base. If the node has pruned up to 120, the next backup starts at 121.
//! If it has pruned up to 190, that backup keeps the objects from 171 on.

use crate::{
    map::{Extent, furthest},
    ranges::Records,
};
use alloc::{vec, vec::Vec};

/// The first objects of a backup, as far as they are intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prefix {
    /// Their records.
    pub records: Records,
    /// The last record of the object after them, if that is lost.
    pub lost: Option<u64>,
}

/// What a new backup builds on. Both fields are positions among the prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base {
    /// The prefix that it continues.
    pub prefix: Option<usize>,
    /// The first prefix whose lost object it has to replace.
    pub lost: Option<usize>,
}

/// Applies rules 1 and 2.
#[must_use]
pub fn base(prefixes: &[Prefix]) -> Base {
    let extents = prefixes.iter().enumerate();
    let prefix = furthest(extents.map(|(at, it)| Extent::object(at, &it.records, at)).collect());
    let reach = prefix.map_or(0, |at| *prefixes[at].records.end());
    Base { prefix, lost: prefixes.iter().position(|it| it.lost > Some(reach)) }
}

/// What the bucket and the node have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The first record that the node has, and that has not expired.
    pub node_first: u64,
    /// Whether the chain's protocol allows a backup that starts after the first record.
    pub may_start_late: bool,
    /// The first record of the base.
    pub base_first: u64,
    /// Whether the base ends with a small object, which is better written again with new records.
    pub has_rest: bool,
    /// The first record after the last lost object of the newest backup.
    pub remainder_first: Option<u64>,
}

/// The objects that one attempt keeps. It reads the later records from the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// Those of the base, without its small last one.
    Base,
    /// All those of the base.
    BaseWithRest,
    /// Those of the newest backup after its last lost one.
    Remainder,
    /// None. The backup starts where the node does.
    Whole,
}

/// Applies rules 3 and 4.
#[must_use]
pub fn plan(observation: Observation) -> Vec<Attempt> {
    let Observation { node_first, may_start_late, base_first, has_rest, remainder_first } =
        observation;
    if node_first < base_first {
        return vec![Attempt::Whole];
    }
    let mut attempts = vec![Attempt::Base];
    attempts.extend(has_rest.then_some(Attempt::BaseWithRest));
    if may_start_late {
        if let Some(first) = remainder_first {
            // The node may have the end of the lost object, and prune it before the next backup.
            attempts.extend((node_first < first).then_some(Attempt::Whole));
            attempts.push(Attempt::Remainder);
        }
        attempts.push(Attempt::Whole);
    }
    attempts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn furthest_prefix_is_the_base_and_only_a_loss_beyond_it_matters() {
        let prefix = |records, lost| Prefix { records, lost };
        let mut prefixes = [prefix(1..=4, Some(9)), prefix(1..=9, None), prefix(1..=9, None)];
        assert_eq!(base(&prefixes), Base { prefix: Some(1), lost: None });
        prefixes[2].lost = Some(10);
        assert_eq!(base(&prefixes), Base { prefix: Some(1), lost: Some(2) });
        assert_eq!(base(&[]), Base { prefix: None, lost: None });
    }

    #[test]
    fn attempts_give_up_as_few_records_as_they_can() {
        use Attempt::{Base, BaseWithRest, Remainder, Whole};
        let seen = Observation {
            node_first: 5,
            may_start_late: true,
            base_first: 5,
            has_rest: false,
            remainder_first: None,
        };
        assert_eq!(plan(seen), [Base, Whole]);
        assert_eq!(plan(Observation { base_first: 6, ..seen }), [Whole]);
        let frames = Observation { has_rest: true, may_start_late: false, ..seen };
        assert_eq!(plan(frames), [Base, BaseWithRest]);
        let after = |first| plan(Observation { remainder_first: Some(first), ..seen });
        assert_eq!(after(5), [Base, Remainder, Whole]);
        assert_eq!(after(6), [Base, Whole, Remainder, Whole]);
    }
}
