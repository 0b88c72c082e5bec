//! Decides which run may resubmit a tail.
//!
//! Each run draws its own idempotency keys, so two runs at once would store every event twice. A
//! run therefore records a [`Claim`] in the ledger before it submits anything. All nodes execute
//! the claims in the same order, so they agree on the [`owner`].

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};

/// The random name of a run. A run that resumes from a journal has the name of the earlier one.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct RunId(pub [u8; 16]);

impl RunId {
    /// The owner after a start without a claim, which chains have from releases before 0.9.
    pub const UNNAMED: Self = Self([0; 16]);
}

impl From<RunId> for String {
    fn from(run: RunId) -> Self {
        hex::encode(run.0)
    }
}

impl TryFrom<String> for RunId {
    type Error = hex::FromHexError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let mut bytes = [0; 16];
        hex::decode_to_slice(text, &mut bytes).map(|()| Self(bytes))
    }
}

/// A run's request to become the owner of a tail. It is a compare-and-swap.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize,
)]
pub struct Claim {
    /// The run.
    pub run: RunId,
    /// The owner from which it takes over. The claim has no effect if the tail has another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<RunId>,
}

/// Returns the run that may submit after these starts, which are in the order of the ledger.
///
/// `None` is the start of an unnamed run. Such a run never asks who the owner is, so it always
/// takes over, and the other run is the one that stops.
pub fn owner(starts: impl IntoIterator<Item = Option<Claim>>) -> Option<RunId> {
    starts.into_iter().fold(None, |owner, start| match start {
        None => Some(RunId::UNNAMED),
        Some(claim) if claim.replaces == owner => Some(claim.run),
        Some(_) => owner,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_claim_that_names_the_present_owner_counts() {
        let [a, b, c] = [1, 2, 3].map(|byte| RunId([byte; 16]));
        let claim = |run, replaces| Some(Claim { run, replaces });
        for (starts, expected) in [
            (vec![], None),
            (vec![claim(a, None), claim(b, None)], Some(a)),
            (vec![claim(a, None), claim(b, Some(a)), claim(c, Some(a))], Some(b)),
            // A node that lags may record a claim once more.
            (vec![claim(a, None), claim(b, Some(a)), claim(a, None)], Some(b)),
            (vec![None, claim(a, None)], Some(RunId::UNNAMED)),
            (vec![claim(a, None), None], Some(RunId::UNNAMED)),
            (vec![None, claim(a, Some(RunId::UNNAMED))], Some(a)),
        ] {
            assert_eq!(owner(starts.clone()), expected, "{starts:?}");
        }
    }
}
