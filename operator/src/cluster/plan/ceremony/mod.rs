//! The birth of a chain of several owners. Each operator writes an offer, and signs the genesis
//! that all offers together give. Once enough owners have signed it, each operator hands the
//! genesis to its own nodes.
//!
//! An owner who joins a living chain finds its genesis among the files.
//!
//! The rule: the admin key signs a chain, or nodes join a living one, only after a person has
//! written its id into the spec.

use super::step::Step;
use crate::cluster::view::{AdminKey, ClusterView};
use cretoai_control::keys::MlDsa87;
use cretoai_crds::ceremony::{GENESIS, SIGNATURE};
use cretoai_roster::{participation, roster::Roster};
use cretoai_types::{
    Genesis, GenesisMember, Hash, Offer, PublicKey, Signature, SignedGenesis, Validators, Version,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The next step of this owner, and the reason why the chain does not begin yet. `members` are our
/// own validators, which this pass attested.
pub(super) fn next(
    view: &ClusterView,
    admin: PublicKey,
    members: Vec<GenesisMember>,
    now_ms: u64,
) -> (Option<Step>, String) {
    let (names, ceremony) = (&view.cluster.names, &view.ceremony);
    let folder = names.ceremony();
    let chain_name = view.cluster.chain();
    let keys = |members: &[GenesisMember]| -> Vec<PublicKey> {
        members.iter().map(|member| member.key.clone()).collect()
    };
    let is_ours = |offer: &&Offer| {
        offer.owner() == names.cluster
            && offer.chain_name == chain_name
            && offer.admin == admin
            && keys(&offer.members) == keys(&members)
    };
    if !ceremony.offers.iter().any(|offer| is_ours(&offer)) {
        let offer = Offer { version: Version, chain_name, admin, members, made_ms: now_ms };
        let waits = format!("the offer of this owner is written into ConfigMap {folder}");
        return (Some(Step::WriteOffer(Box::new(offer))), waits);
    }
    if !ceremony.unreadable.is_empty() {
        let files = ceremony.unreadable.join(", ");
        let waits = format!(
            "{files} in ConfigMap {folder} is neither an offer nor a signature of this version; \
             remove it, or ask its owner for another one"
        );
        return (None, waits);
    }
    if let Some(found) = living(view) {
        return found;
    }
    if ceremony.offers.len() == 1 {
        let waits = format!(
            "waiting for the offers of the other owners: send them {} of ConfigMap {folder}, and \
             put theirs beside it",
            names.offer()
        );
        return (None, waits);
    }
    let genesis = match Genesis::of_owners(&ceremony.offers, &MlDsa87) {
        Ok(genesis) => genesis,
        Err(why) => {
            return (
                None,
                format!("the offers in ConfigMap {folder} do not form a valid genesis: {why}"),
            );
        }
    };
    let id = genesis.chain_id().to_string();
    let approved = view.cluster.spec.owners().and_then(|it| it.sign.as_deref());
    if approved != Some(id.as_str()) {
        return (None, proposal(view, &genesis, approved));
    }
    signing(view, &admin, genesis)
}

/// The next step of an owner who joins a living chain, if a file has the genesis of one.
fn living(view: &ClusterView) -> Option<(Option<Step>, String)> {
    let chain_name = view.cluster.chain();
    let geneses = view.ceremony.geneses.iter().filter(|signed| {
        signed.genesis.chain_name == chain_name && signed.verify(&MlDsa87).is_ok()
    });
    let geneses: Vec<&Arc<SignedGenesis>> = geneses.collect();
    let id = |signed: &SignedGenesis| signed.genesis.chain_id().to_string();
    let approved = view.cluster.spec.owners()?.sign.as_deref();
    if let Some(signed) = geneses.iter().find(|one| approved == Some(id(one).as_str())) {
        let waits = format!("the nodes of this owner join chain {}", id(signed));
        return Some((Some(Step::KeepGenesis(Arc::clone(signed))), waits));
    }
    let signed = geneses.first()?;
    let founders: Vec<&str> = signed.genesis.founders().map(|(owner, _)| owner).collect();
    let waits = format!(
        "chain {} of {} already exists; compare the id with its owners, then set spec.members.sign \
         to it, or remove the file ending with {GENESIS} if they have no such chain",
        id(signed),
        founders.join(", ")
    );
    Some((None, waits))
}

/// The names of the owners, in alphabetical order.
fn owners(view: &ClusterView) -> Vec<&str> {
    let owners: BTreeSet<&str> = view.ceremony.offers.iter().map(Offer::owner).collect();
    owners.into_iter().collect()
}

/// The warning about owners who could stop a chain of these validators alone.
pub(super) fn warning(view: &ClusterView, chain: Hash, validators: &Validators) -> String {
    let roster = Roster::of_epoch(chain, validators, |name| view.cluster.names.ordinal(name));
    let dominant = participation::evaluate(&roster, &BTreeMap::new()).dominant();
    if dominant.is_empty() {
        return String::new();
    }
    format!(
        "; WARNING: the chain then tolerates {} faulty validators, and these owners have more, so \
         that each of them alone can stop it: {}",
        roster.quorum.f,
        dominant.join(", ")
    )
}

/// The status before the approval: everything that a person has to compare.
fn proposal(view: &ClusterView, genesis: &Genesis, approved: Option<&str>) -> String {
    let other = approved.map_or("", |_| "spec.members.sign names another chain; ");
    format!(
        "{other}the offers of {} make chain {} with {} validators{}; compare the id with all \
         owners, then set spec.members.sign to it",
        owners(view).join(", "),
        genesis.chain_id(),
        genesis.members.len(),
        warning(view, genesis.chain_id(), &genesis.validators())
    )
}

/// Signs the genesis, or creates its ConfigMap once enough owners have signed.
fn signing(view: &ClusterView, admin: &PublicKey, genesis: Genesis) -> (Option<Step>, String) {
    let message = genesis.signing_message();
    let signatures = genesis.admins.valid(&message, &view.ceremony.signatures, &MlDsa87);
    let is_signed =
        |position: usize| signatures.iter().any(|(one, _)| usize::from(*one) == position);
    let own = genesis.admins.keys.iter().position(|key| key == admin);
    if !own.is_some_and(is_signed) {
        return (Some(Step::SignGenesis(Box::new(genesis))), "this owner signs".to_string());
    }
    let required = usize::from(genesis.admins.required);
    if signatures.len() < required {
        let owners = owners(view).into_iter().enumerate();
        let missing = owners.filter(|(position, _)| !is_signed(*position));
        let missing: Vec<String> =
            missing.map(|(_, owner)| format!("{owner}{SIGNATURE}")).collect();
        let waits = format!(
            "{} of {} owners have signed, and {required} have to; waiting for one of these files \
             in ConfigMap {}: {}",
            signatures.len(),
            genesis.admins.keys.len(),
            view.cluster.names.ceremony(),
            missing.join(", ")
        );
        return (None, waits);
    }
    let signed = Arc::new(SignedGenesis { genesis, signatures });
    (Some(Step::KeepGenesis(signed)), "enough owners have signed, and the chain starts".to_string())
}

/// Writes this owner's offer again if it is missing. Its ConfigMap is deleted with the
/// CretoCluster, and a new CretoCluster of the same name needs the offer to exchange orders.
pub(super) fn again(view: &ClusterView, genesis: &Genesis) -> Option<Step> {
    let AdminKey::Present { key, .. } = &view.admin_key else { return None };
    let names = &view.cluster.names;
    let is_there = view.ceremony.offers.iter().any(|offer| offer.owner() == names.cluster);
    if view.cluster.spec.owners().is_none() || is_there {
        return None;
    }
    let ours = genesis.members.iter().filter(|member| names.ordinal(&member.name).is_some());
    let mut members: Vec<GenesisMember> = ours.cloned().collect();
    if members.is_empty() {
        // This owner joined later. Nobody founds a chain with the offer: it only tells whose the
        // admin key is.
        let proof = Signature::from_slice(&[0; Signature::SIZE])?;
        members.push(GenesisMember { name: names.pod(0), key: key.clone(), proof });
    }
    Some(Step::WriteOffer(Box::new(Offer {
        version: Version,
        chain_name: genesis.chain_name.clone(),
        admin: key.clone(),
        members,
        made_ms: genesis.created_ms,
    })))
}

#[cfg(test)]
mod tests;
