//! The members of a chain: which facts they agree on, which of them take part, and which may be
//! disturbed.
//!
//! | module | its question |
//! |---|---|
//! | [`epoch`] | the validators of the newest epoch, proven from the genesis on |
//! | [`roster`] | the members of an epoch, and the pod of each |
//! | [`report`] | what one node reports about itself, and Kubernetes about its pod |
//! | [`agree`] | facts that `w` nodes report alike: no others about the chain are believed |
//! | [`participation`] | the state of each member |
//! | [`budget`] | whether a member may be taken away now |
//! | [`rollout`] | which member is taken away next |
//! | [`membership`] | which node joins or leaves next |
//!
//! The rule that it keeps: a member counts towards the quorum that must stay only if it surely
//! votes, and it is free to be taken away only if it surely does not. Everything is a pure function
//! of its input; the crate knows the chain's objects and neither Kubernetes nor HTTP.

pub mod agree;
pub mod budget;
pub mod epoch;
pub mod membership;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod participation;
pub mod report;
pub mod rollout;
pub mod roster;

/// Whether a test planted this breakage of a rule. Never, in an operator.
macro_rules! planted {
    ($mutant:ident) => {{
        #[cfg(feature = "mutants")]
        {
            $crate::mutants::is_planted($crate::mutants::Mutant::$mutant)
        }
        #[cfg(not(feature = "mutants"))]
        {
            false
        }
    }};
}
pub(crate) use planted;
