//! The members of an epoch, and the pod of each.
//!
//! A node id is given once and never again, while a pod's ordinal is a place: after a validator was
//! replaced, the same place holds another id. So the two are never taken for each other.
//!
//! In a chain of several owners only the members of one owner have pods here.

use cretoai_types::{Hash, NodeId, PublicKey, Quorum, Validators};

/// A validator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validator {
    /// Its id on the chain.
    pub id: NodeId,
    /// Its name, which is that of its pod.
    pub name: String,
    /// Its key.
    pub key: PublicKey,
    /// The ordinal of its pod, if it has one.
    pub ordinal: Option<usize>,
}

/// How many of our pods have to say the same so that it is believed: a weak quorum, of which one is
/// honest. Where the pods alone are no quorum, fewer of them may answer while the chain decides, so
/// each one is believed.
#[must_use]
pub fn needed(validators: &Validators, is_pod: impl Fn(&str) -> bool) -> usize {
    let Quorum { q, w, .. } = validators.quorum();
    let pods = validators.members.iter().filter(|member| is_pod(&member.name)).count();
    if pods < q { 1 } else { w }
}

/// The members of an epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The chain.
    pub chain: Hash,
    /// In the order of their ids.
    pub validators: Vec<Validator>,
    /// The sizes of the chain's quorums. `w` is what [`needed`] says.
    pub quorum: Quorum,
    /// The protocol version in force, which sets the quorum of any other number of validators.
    pub protocol: u32,
}

impl Roster {
    /// The members of an epoch. `ordinal` maps a validator's name to the ordinal of its pod.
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

    /// The validator whose pod has this ordinal.
    #[must_use]
    pub fn at(&self, ordinal: usize) -> Option<&Validator> {
        self.validators.iter().find(|validator| validator.ordinal == Some(ordinal))
    }
}
