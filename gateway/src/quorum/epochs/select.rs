//! The choice among verified epoch chains. No I/O.

use cretoai_types::{EpochPin, EpochStep, Member, Validators};
use std::{collections::BTreeMap, sync::Arc};

/// A verified epoch chain. The step at index `e` ends epoch `e`.
pub(crate) type Steps = Vec<Arc<EpochStep>>;

/// Why no epoch chain is trusted. The sentences continue "this gateway".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Distrust {
    #[error(
        "found conflicting epoch chains: {one} and {other} have different ends of epoch {epoch}; \
         set --pin to the current epoch, as the operators of the validators confirm it"
    )]
    Conflict { epoch: usize, one: String, other: String },
    #[error(
        "cannot prove the pin {pin}: the known nodes end at epoch {newest}; add the address of a \
         current validator with --node, or correct the pin"
    )]
    Behind { pin: EpochPin, newest: usize },
    #[error(
        "cannot prove the pin {pin}: the known nodes have other validators in that epoch; check \
         the pin and the node addresses"
    )]
    Mismatch { pin: EpochPin },
}

/// The first epoch that the two chains end differently.
pub(super) fn fork(one: &Steps, other: &Steps) -> Option<usize> {
    one.iter().zip(other).position(|(one, other)| one.certificate.state != other.certificate.state)
}

fn validators<'a>(genesis: &'a Validators, chain: &'a Steps, epoch: u64) -> Option<&'a Validators> {
    let Some(before) = epoch.checked_sub(1) else { return Some(genesis) };
    Some(&chain.get(usize::try_from(before).ok()?)?.validators)
}

/// Whether a chain has the pinned validators, or `None` if it ends before their epoch.
pub(super) fn has_pin(genesis: &Validators, chain: &Steps, pin: EpochPin) -> Option<bool> {
    Some(pin.check_validators(validators(genesis, chain, pin.epoch.0)?).is_ok())
}

/// The candidates.
pub(super) struct Selection<'a> {
    pub(super) genesis: &'a Validators,
    pub(super) pin: Option<EpochPin>,
    pub(super) proved: &'a Steps,
    /// By address.
    pub(super) sources: BTreeMap<&'a str, &'a Steps>,
}

impl Selection<'_> {
    /// The longest chain with the pin, if all other chains with the pin are prefixes of it.
    pub(super) fn select(
        &self,
        address: impl Fn(&Member) -> Option<String>,
    ) -> Result<Steps, Distrust> {
        let mut chains: Vec<(&str, &Steps)> = vec![("its own state", self.proved)];
        chains.extend(self.sources.iter().map(|(address, chain)| (*address, *chain)));
        if let Some(pin) = self.pin {
            let newest = chains.iter().map(|(_, chain)| chain.len()).max().unwrap_or_default();
            chains.retain(|(_, chain)| has_pin(self.genesis, chain, pin) == Some(true));
            if chains.is_empty() && (newest as u64) < pin.epoch.0 {
                return Err(Distrust::Behind { pin, newest });
            }
            if chains.is_empty() {
                return Err(Distrust::Mismatch { pin });
            }
            // Old keys can forge another history that leads to the pinned validators. Those
            // validators know which history is theirs.
            if chains.iter().any(|(_, chain)| self.is_endorsed(chain, pin, &address)) {
                chains.retain(|(_, chain)| self.is_endorsed(chain, pin, &address));
            }
        }
        let longest = chains.iter().copied().max_by_key(|(_, chain)| chain.len());
        let (one, longest) = longest.unwrap_or(("", self.proved));
        match chains.iter().find_map(|(other, chain)| Some((fork(longest, chain)?, *other))) {
            Some((epoch, other)) => {
                Err(Distrust::Conflict { epoch, one: one.to_owned(), other: other.to_owned() })
            }
            None => Ok(longest.clone()),
        }
    }

    /// Whether `w` of the pinned validators return this chain up to the pinned epoch.
    fn is_endorsed(
        &self,
        chain: &Steps,
        pin: EpochPin,
        address: impl Fn(&Member) -> Option<String>,
    ) -> bool {
        let Some(pinned) = validators(self.genesis, chain, pin.epoch.0) else { return false };
        let agrees =
            |theirs: &&&Steps| fork(chain, theirs).unwrap_or(theirs.len()) as u64 >= pin.epoch.0;
        let theirs = pinned.members.iter().filter_map(|one| self.sources.get(&*address(one)?));
        theirs.filter(agrees).count() >= pinned.quorum().w
    }
}
