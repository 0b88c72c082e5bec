//! Decides from the nodes' reports which validators of a chain participate, which may be disrupted,
//! and which join or leave next. The operator calls it in each reconcile.
//!
//! The chain is a ledger that several nodes replicate. A validator is a node that votes on its
//! records, and each decision needs the votes of a quorum of them, such as 3 of 4. A member is a
//! validator of the current epoch. That is a period with fixed validators, which begins with the
//! genesis (the chain's first document) or with a change of the validators.
//!
//! Nodes may lie, so a fact about the chain, such as its newest record, is believed only if `w` of
//! them report it alike. `w` is the weak quorum: one more than the number that may lie, such as 2
//! of 4, so that at least one of them is honest.
//!
//! | module | subject |
//! |---|---|
//! | [`epoch`] | the validators of the newest epoch, proven from the genesis on |
//! | [`roster`] | the members of an epoch, and the pod of each |
//! | [`report`] | what one node reports about itself, and Kubernetes about its pod |
//! | [`agree`] | the facts about the chain that `w` nodes report alike |
//! | [`participation`] | the state of each member |
//! | [`budget`] | whether a member may be taken down now |
//! | [`rollout`] | which member is restarted next |
//! | [`membership`] | which node joins or leaves next |
//!
//! To take a member down is to evict or delete its pod, as a rollout does. Normally that is allowed
//! only if a quorum of the other members keeps voting. A member that casts no vote anyway, such as
//! one whose pod is down, needs no such check, because the chain loses nothing.
//!
//! Invariant: doubt counts against a disruption. A member counts towards the quorum that must stay
//! only if it surely votes, and it is exempt from the check only if it surely does not. So one that
//! the operator merely cannot reach is neither counted nor exempt.
//!
//! Everything is a pure function of its input. The crate knows the chain's types, and neither the
//! Kubernetes API nor HTTP.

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

/// Evaluates to true if a test has planted this deliberate bug (see the module `mutants`). Without
/// the feature `mutants`, as in the operator, it is always false.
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
