//! The annotation with which `kubectl creto restore --lost-quorum` replaces a chain that has lost
//! its quorum by a restored one, in the same CretoCluster.
//!
//! It is an annotation because a GitOps sync reverts the spec. It names the chain, so it has no
//! effect on the chain that follows. The operator deletes nothing because of it.
//!
//! A quorum is the number of validators (voting nodes) that the chain needs to go on. The value
//! records the step, so that an interrupted command can resume:
//!
//! 1. `CHAIN`, the chain's ID: the operator fences the chain. Its NetworkPolicies cut the nodes off
//!    from clients and from each other, while the command backs up the surviving nodes.
//! 2. `CHAIN:SEQUENCE`: the bucket is verified to have all records up to that number. The command
//!    deletes the volumes, and requests the restore.
//! 3. The command removes the annotation once the new chain is ready.

use crate::{CretoCluster, CretoClusterStatus};
use std::fmt;

/// The annotation of the CretoCluster. Its value is `CHAIN`, and later `CHAIN:SEQUENCE`.
pub const ANNOTATION: &str = "cretoai.io/replace-chain";
/// The reason of the conditions Ready and Progressing while the operator fences the chain
/// (cuts it off from its clients).
pub const FENCED: &str = "ReplacingChain";

/// How far the replacement of a chain has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The chain that is replaced. Its clients are refused.
    pub chain_id: String,
    /// The last record that the bucket was verified to have. Once that is set, the volumes are
    /// being deleted, and the operator no longer repairs the chain.
    pub verified: Option<u64>,
}

impl Replacement {
    /// Reads the annotation. A malformed one requests nothing.
    #[must_use]
    pub fn of(cluster: &CretoCluster) -> Option<Self> {
        let value = cluster.metadata.annotations.as_ref()?.get(ANNOTATION)?;
        Some(match value.split_once(':') {
            Some((chain_id, sequence)) => {
                Self { chain_id: chain_id.into(), verified: Some(sequence.parse().ok()?) }
            }
            None => Self { chain_id: value.clone(), verified: None },
        })
    }
}

/// Returns true if a quorum of the validators responds to the operator with its keys, so that the
/// chain can go on.
///
/// They need not reach each other, because the fence may be what keeps them apart.
#[must_use]
pub fn has_quorum_of_keys(status: &CretoClusterStatus) -> bool {
    // Only a validator has a node id. In these three roles it responds, and its key is valid: it
    // votes, is behind the others, or is not connected to them.
    let responding = status.members.iter().filter(|member| {
        member.node_id.is_some() && ["Validator", "CatchingUp", "Isolated"].contains(&&*member.role)
    });
    let required = status.quorum.as_ref().and_then(|quorum| usize::try_from(quorum.required).ok());
    required.is_some_and(|required| responding.count() >= required)
}

impl fmt::Display for Replacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.chain_id)?;
        self.verified.map_or(Ok(()), |sequence| write!(f, ":{sequence}"))
    }
}
