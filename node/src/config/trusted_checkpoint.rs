//! A checkpoint that the operator trusts, as `SEQUENCE:CHAINHASH`.
//!
//! Validators leave a chain, and their old keys may be stolen later. A quorum of such keys can sign
//! another history from their epoch on. A node that replays the chain from its genesis cannot tell
//! the two histories apart, but its operator can ask validators that are known to be honest.
//!
//! The rule: nothing of a history is written that has another chain hash at this sequence.

use cretoai_consensus::engine::Write;
use cretoai_types::{ChainState, Hash, Sequence};
use std::{fmt, str::FromStr};

/// The chain hash at one sequence of the true chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrustedCheckpoint {
    /// The sequence.
    pub sequence: Sequence,
    /// The chain hash after it.
    pub chain_hash: Hash,
}

/// A text that is no checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "write a sequence, a colon and the chain hash at that sequence (64 hexadecimal digits), as a \
     trusted validator shows them"
)]
pub struct NotACheckpoint;

/// Why a history is not trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Distrusted {
    /// It contradicts the checkpoint.
    #[error(transparent)]
    Other(#[from] OtherHistory),
    /// It begins after the checkpoint, at a snapshot that does not tell what was there.
    #[error(
        "this node would begin at sequence {snapshot}, and the snapshot there does not show the chain \
         hash at consensus.trusted_checkpoint = \"{trusted}\"; name a newer sequence that is a \
         multiple of 64"
    )]
    Untold {
        /// The checkpoint.
        trusted: TrustedCheckpoint,
        /// The sequence of the snapshot.
        snapshot: Sequence,
    },
}

/// A history that contradicts the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the chain hash at sequence {} is {found}, and consensus.trusted_checkpoint = \"{trusted}\" says \
     otherwise: this history is not the one that the operator trusts. Compare both with validators \
     that are known to be honest. If the setting is right, start with an empty volume and with \
     bootstrap_peers that name those validators",
    trusted.sequence
)]
pub struct OtherHistory {
    /// The checkpoint.
    pub trusted: TrustedCheckpoint,
    /// The chain hash in its place.
    pub found: Hash,
}

impl TrustedCheckpoint {
    /// Checks the chain hash of a sequence.
    ///
    /// # Errors
    /// [`OtherHistory`].
    pub fn check(self, sequence: Sequence, found: Hash) -> Result<(), OtherHistory> {
        if sequence == self.sequence && found != self.chain_hash {
            return Err(OtherHistory { trusted: self, found });
        }
        Ok(())
    }

    /// Checks what the engine is about to have written. `executed` is the newest sequence that was
    /// written before.
    ///
    /// # Errors
    /// [`Distrusted`].
    pub fn check_writes(self, writes: &[Write], executed: Sequence) -> Result<(), Distrusted> {
        writes.iter().try_for_each(|write| match write {
            Write::Execution(execution) => {
                Ok(self.check(execution.record.proposal.sequence, execution.chain_hash)?)
            }
            Write::Snapshot(snapshot) => self.check_snapshot(&snapshot.state, executed),
            _ => Ok(()),
        })
    }

    /// Checks the state with which this node is to go on. It has the chain hashes of some sequences
    /// before it. A node that was past the checkpoint already had it checked.
    fn check_snapshot(self, state: &ChainState, executed: Sequence) -> Result<(), Distrusted> {
        let newest = (state.sequence, state.chain_hash);
        let told = || state.known.iter().copied().chain([newest]);
        told().try_for_each(|(sequence, found)| self.check(sequence, found))?;
        let is_told = told().any(|(sequence, _)| sequence == self.sequence);
        if is_told || executed >= self.sequence || state.sequence < self.sequence {
            return Ok(());
        }
        Err(Distrusted::Untold { trusted: self, snapshot: state.sequence })
    }
}

impl fmt::Display for TrustedCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.sequence, self.chain_hash)
    }
}

impl FromStr for TrustedCheckpoint {
    type Err = NotACheckpoint;

    fn from_str(text: &str) -> Result<Self, NotACheckpoint> {
        let (sequence, chain_hash) = text.split_once(':').ok_or(NotACheckpoint)?;
        let sequence = Sequence(sequence.parse().map_err(|_| NotACheckpoint)?);
        Ok(Self { sequence, chain_hash: chain_hash.parse().map_err(|_| NotACheckpoint)? })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_types::{AdminPolicy, Genesis, PublicKey};

    #[test]
    fn a_snapshot_shows_the_trusted_checkpoint_or_is_refused() {
        let admins = AdminPolicy::one(PublicKey::from([0; PublicKey::SIZE]));
        let mut state = ChainState::at_genesis(&Genesis::new("test", admins, Vec::new(), 0));
        (state.sequence, state.chain_hash) = (Sequence(200), Hash([2; 32]));
        state.known = [(Sequence(64), Hash([1; 32]))].into();
        let check = |sequence: u64, hash: u8, executed: u64| {
            let trusted =
                TrustedCheckpoint { sequence: Sequence(sequence), chain_hash: Hash([hash; 32]) };
            trusted.check_snapshot(&state, Sequence(executed))
        };
        assert_eq!((check(64, 1, 0), check(200, 2, 0), check(201, 9, 0)), (Ok(()), Ok(()), Ok(())));
        assert!(matches!(check(64, 9, 0), Err(Distrusted::Other(_))));
        assert!(matches!(check(200, 9, 0), Err(Distrusted::Other(_))));
        assert!(matches!(check(63, 1, 0), Err(Distrusted::Untold { .. })));
        assert_eq!(check(63, 1, 63), Ok(()));
    }
}
