//! Decides which of several chains of one cluster continues its ledger.
//!
//! Each restore starts a new chain, whose genesis names its parent and the last record that it
//! keeps. The old chain may return later, and write more records and backups. The time of a backup
//! therefore says nothing about which chain is the current one.
//!
//! 1. A chain wins over all chains that it descends from.
//! 2. The records of an ancestor after the restore point are abandoned, and are named.
//! 3. If an ancestor has records that are dated after the start of the chain that continues it,
//!    both have run at the same time. That is a fork, and a person has to choose.
//! 4. Two chains of which neither descends from the other are a fork too.
//!
//! For example, a region fails at 10:00, and chain B continues record 100 of chain A at 10:30. The
//! region returns, and A makes a last backup, which ends with record 104 of 09:59. B wins, and 101
//! to 104 are abandoned. Had A accepted record 105 at 11:00, it would be a fork.

use crate::ranges::Records;
use alloc::vec::Vec;

/// What another chain below the same prefix is to the chain at hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The chain at hand continues it.
    Ancestor,
    /// It continues the chain at hand, under the same cluster name.
    Successor,
    /// It continues the chain at hand under another cluster name, as a rehearsal does.
    Copy,
    /// It may be a successor, but its genesis is lost or needs another key.
    Unreadable,
    /// A person has given it up.
    Abandoned,
    /// Neither chain continues the other. They may have an ancestor in common.
    Unrelated,
}

/// What is known about another chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// Whether the geneses of the chain at hand name it.
    pub is_ancestor: bool,
    /// Whether a person has given it up.
    pub is_abandoned: bool,
    /// Whether its geneses name the chain at hand. It is `None` if they cannot be read.
    pub continues: Option<bool>,
    /// Whether both have the same cluster name, or both have none.
    pub is_namesake: bool,
    /// Whether it has a backup from after the start of the chain at hand, as each successor has.
    pub is_recent: bool,
}

impl Relation {
    /// Classifies another chain.
    #[must_use]
    pub const fn of(evidence: Evidence) -> Self {
        match evidence {
            Evidence { is_ancestor: true, .. } => Self::Ancestor,
            Evidence { is_abandoned: true, .. } => Self::Abandoned,
            Evidence { continues: Some(true), is_namesake: true, .. } => Self::Successor,
            Evidence { continues: Some(true), .. } => Self::Copy,
            Evidence { continues: None, is_namesake: true, is_recent: true, .. } => {
                Self::Unreadable
            }
            _ => Self::Unrelated,
        }
    }
}

/// The restore that has continued a chain, as the genesis of the new chain states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restore<Id> {
    /// The chain that was continued.
    pub parent: Id,
    /// Its last record that was kept.
    pub sequence: u64,
    /// The start of the new chain, in Unix milliseconds.
    pub time_ms: u64,
}

/// A chain, and the end of its records in the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain<Id> {
    /// Its ID.
    pub id: Id,
    /// All restores that have led to it.
    pub restores: Vec<Restore<Id>>,
    /// Its last sequence.
    pub sequence: u64,
    /// The time of that record, in Unix milliseconds.
    pub time_ms: u64,
}

impl<Id: Copy + Eq> Chain<Id> {
    fn restore_of(&self, ancestor: Id) -> Option<&Restore<Id>> {
        self.restores.iter().find(|restore| restore.parent == ancestor)
    }
}

/// The result of [`decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descent<'a, Id> {
    /// A chain that no other one continues. Of several, it is the last.
    pub newest: &'a Chain<Id>,
    /// The records of its ancestors that it leaves out.
    pub abandoned: Vec<(Id, Records)>,
    /// The chains that form a fork with it.
    pub rivals: Vec<&'a Chain<Id>>,
}

/// Applies the rules. Returns `None` without a chain.
#[must_use]
pub fn decide<Id: Copy + Eq>(chains: &[Chain<Id>]) -> Option<Descent<'_, Id>> {
    let is_continued = |id| chains.iter().any(|other| other.restore_of(id).is_some());
    let newest = chains.iter().rfind(|chain| !is_continued(chain.id))?;
    let mut descent = Descent { newest, abandoned: Vec::new(), rivals: Vec::new() };
    for chain in chains.iter().filter(|chain| chain.id != newest.id) {
        let is_rival = match newest.restore_of(chain.id) {
            Some(restore) if chain.sequence > restore.sequence => {
                descent.abandoned.push((chain.id, restore.sequence + 1..=chain.sequence));
                chain.time_ms > restore.time_ms
            }
            Some(_) => false,
            None => !is_continued(chain.id),
        };
        if is_rival {
            descent.rivals.push(chain);
        }
    }
    Some(descent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    /// A chain whose ancestors were each continued at record 100 and time 50.
    fn chain(id: char, ancestors: &str, sequence: u64, time_ms: u64) -> Chain<char> {
        let restore = |parent| Restore { parent, sequence: 100, time_ms: 50 };
        Chain { id, restores: ancestors.chars().map(restore).collect(), sequence, time_ms }
    }

    type Outcome = (char, Vec<(char, Records)>, Vec<char>);

    fn outcome(chains: &[Chain<char>]) -> Option<Outcome> {
        let Descent { newest, abandoned, rivals } = decide(chains)?;
        Some((newest.id, abandoned, rivals.iter().map(|rival| rival.id).collect()))
    }

    #[test]
    fn each_chain_has_one_relation() {
        use Relation::{Abandoned, Ancestor, Copy, Successor, Unreadable, Unrelated};
        // The columns are another name and the same name, each with an old and a recent backup.
        for (continues, row) in [
            (Some(true), [Copy, Copy, Successor, Successor]),
            (Some(false), [Unrelated; 4]),
            (None, [Unrelated, Unrelated, Unrelated, Unreadable]),
        ] {
            for (column, expected) in row.into_iter().enumerate() {
                let (is_namesake, is_recent) = (column >= 2, column % 2 == 1);
                let plain = Evidence { continues, is_namesake, is_recent, ..Evidence::default() };
                let abandoned = Evidence { is_abandoned: true, ..plain };
                let all = [plain, abandoned, Evidence { is_ancestor: true, ..abandoned }];
                assert_eq!(all.map(Relation::of), [expected, Abandoned, Ancestor]);
            }
        }
    }

    #[test]
    fn successor_wins_in_any_order_unless_its_ancestor_has_run_beside_it() {
        for (sequence, time_ms, abandoned, rivals) in [
            (100, 99, vec![], vec![]),
            (104, 50, vec![('a', 101..=104)], vec![]),
            (104, 51, vec![('a', 101..=104)], vec!['a']),
        ] {
            let mut chains = [chain('a', "", sequence, time_ms), chain('b', "a", 101, 60)];
            let expected = Some(('b', abandoned, rivals));
            assert_eq!(outcome(&chains), expected);
            chains.reverse();
            assert_eq!(outcome(&chains), expected);
        }
    }

    #[test]
    fn branches_compete_with_their_ends() {
        let chains = [
            chain('a', "", 100, 0),
            chain('b', "a", 100, 60),
            chain('c', "ab", 120, 70),
            chain('d', "a", 110, 80),
        ];
        assert_eq!(outcome(&chains[..3]), Some(('c', vec![], vec![])));
        assert_eq!(outcome(&chains), Some(('d', vec![], vec!['c'])));
        assert_eq!(outcome(&[]), None);
    }
}
