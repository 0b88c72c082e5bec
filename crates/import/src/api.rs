//! The requests of a resubmission at a node's control port. All bodies have the canonical encoding.
//!
//! An entry names its sender, so the control key alone must not be able to write one. A node takes
//! only the payloads of its own [`Plan`](crate::plan::Plan), and only with the admins' signatures.

use crate::claim::Claim;
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{AdminSignatures, Hash, Payload, TaggedHasher, signing_message};

/// A POST computes the plan for the node's oldest tail, and returns an `Option<Plan>`. A node
/// deletes a tail that the ledger shows to be resubmitted.
pub const PLAN_PATH: &str = "/v1/tail/plan";
/// A POST takes a [`Request`], and returns the number of its leading payloads that have executed as
/// a `u64`. The others have expired. The status is 503 while that is undecided.
pub const RESUBMIT_PATH: &str = "/v1/tail/resubmit";
/// A POST takes a [`ClaimRequest`], records it if it would change the owner of the tail, and
/// returns the owner as an `Option<RunId>`.
pub const CLAIM_PATH: &str = "/v1/tail/claim";

/// The records whose resubmission the admins authorize.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Records {
    /// The old chain.
    pub chain_id: Hash,
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
}

impl Records {
    /// Returns the bytes that the admins of the chain `target` sign.
    #[must_use]
    pub fn message(&self, target: Hash) -> Vec<u8> {
        signing_message(TaggedHasher::new("creto resubmit v1").with(&target).with(self).finish())
    }
}

impl std::fmt::Display for Records {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "records {} to {} of chain {}", self.first, self.last, self.chain_id)
    }
}

/// One step of a resubmission, after its [`ClaimRequest`]. The discriminants are sent.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
#[borsh(use_discriminant = true)]
#[repr(u8)]
pub enum Step {
    /// Submits consecutive payloads of the plan.
    Submit {
        /// The position of the first one in the plan.
        offset: u64,
        /// The payloads, with their new keys, validities and parts.
        payloads: Vec<Payload>,
    } = 1,
    /// Records the end in the ledger.
    Finish = 2,
}

/// A step with its authority.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Request {
    /// The admins' signatures of [`Records::message`].
    pub signatures: AdminSignatures,
    /// The step.
    pub step: Step,
}

/// A claim with its authority.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct ClaimRequest {
    /// The admins' signatures of [`Records::message`].
    pub signatures: AdminSignatures,
    /// The claim.
    pub claim: Claim,
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::{decode, encode};

    #[test]
    fn steps_keep_their_tags() {
        for (step, tag) in
            [(Step::Submit { offset: 0, payloads: Vec::new() }, 1), (Step::Finish, 2)]
        {
            let bytes = encode(&step);
            assert_eq!(bytes[0], tag);
            assert_eq!(decode::<Step>(&bytes).ok(), Some(step));
        }
    }
}
