//! The validators of an epoch (a period in which they are fixed), and the pod of each.
//!
//! A validator, or member, is a node that votes. The chain knows it by its node id, and Kubernetes
//! by the ordinal of its pod in the StatefulSet.
//!
//! A node id is assigned once and never reused, while a pod's ordinal is: after a validator was
//! replaced, the same ordinal can have another id. So the two are never used for each other.
//!
//! In a chain of several owners, only the members of one owner have pods here.

use cretoai_types::{Hash, NodeId, PublicKey, Quorum, Validators};

/// A validator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validator {
    /// The validator's id on the chain.
    pub id: NodeId,
    /// The validator's name, which is that of its pod.
    pub name: String,
    /// The validator's public key.
    pub key: PublicKey,
    /// The ordinal of its pod, if it has one.
    pub ordinal: Option<usize>,
}

/// Returns how many of our pods have to report a fact for it to be believed.
///
/// That is the weak quorum `w`: so many validators that one is honest. But our pods may be fewer
/// than the quorum `q` that a decision needs, because the other validators run elsewhere. The chain
/// can then make progress while fewer than `w` of our pods respond, and only our pods can be
/// polled. Requiring `w` would leave the operator without facts, so a single pod is believed.
#[must_use]
pub fn needed(validators: &Validators, is_pod: impl Fn(&str) -> bool) -> usize {
    let Quorum { q, w, .. } = validators.quorum();
    let pods = validators.members.iter().filter(|member| is_pod(&member.name)).count();
    if pods < q { 1 } else { w }
}

/// The members of an epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The chain's id.
    pub chain: Hash,
    /// The validators, in the order of their ids.
    pub validators: Vec<Validator>,
    /// The sizes of the chain's quorums. `w` is what [`needed`] says.
    pub quorum: Quorum,
    /// The version of the consensus protocol that is in force. The size of a quorum depends on it,
    /// so it is needed to compute the quorum after validators join or leave.
    pub protocol: u32,
}

impl Roster {
    /// Builds the roster of an epoch. `ordinal` maps a validator's name to the ordinal of its pod.
    #[must_use]
    pub fn of_epoch(
        chain: Hash,
        validators: &Validators,
        ordinal: impl Fn(&str) -> Option<usize>,
    ) -> Self {
        let members = validators.members.iter().map(|member| Validator {
            id: member.id,
            name: member.name.clone(),
            key: member.key.clone(),
            ordinal: ordinal(&member.name),
        });

        let w = needed(validators, |name| ordinal(name).is_some());
        let quorum = Quorum { w, ..validators.quorum() };
        Self { chain, validators: members.collect(), quorum, protocol: validators.protocol }
    }

    /// Returns the validator whose pod has this ordinal.
    #[must_use]
    pub fn at(&self, ordinal: usize) -> Option<&Validator> {
        self.validators.iter().find(|validator| validator.ordinal == Some(ordinal))
    }
}
