//! Plans the bootstrap of a chain that several owners share, each with its own operator. The owners
//! exchange files through the ceremony ConfigMap.
//!
//! Each operator takes these steps, and people carry the files between the owners' ConfigMaps:
//!
//! 1. It writes an offer, which has its owner's admin key and validators (the nodes that vote).
//! 2. All offers together determine the genesis, the chain's first document. Its hash is the chain
//!    id, which the operator reports for a person to compare with the other owners.
//! 3. Once `spec.members.sign` has that id, the operator signs the genesis with the admin key, and
//!    writes the signature as a file.
//! 4. Once enough admin keys have signed, it stores the genesis, and hands it to its own nodes.
//!
//! An owner who joins a running chain finds its genesis among the files instead. An owner's name is
//! that of its CretoCluster. `MlDsa87` verifies the signatures.
//!
//! Invariant: the admin key signs a genesis, or nodes join a running chain, only after a person has
//! written the chain id into the spec.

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

/// Returns this owner's next step, and a message that says why the chain has not started yet.
///
/// `members` are this owner's validators, whose keys this reconcile has verified.
pub(super) fn next(
    view: &ClusterView,
    admin: PublicKey,
    members: Vec<GenesisMember>,
    now_ms: u64,
) -> (Option<Step>, String) {
    let names = &view.cluster.names;
    let ceremony = &view.ceremony;
    let config_map = names.ceremony();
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
        let message = format!("the offer of this owner is written into ConfigMap {config_map}");
        return (Some(Step::WriteOffer(Box::new(offer))), message);
    }

    if !ceremony.unreadable.is_empty() {
        let files = ceremony.unreadable.join(", ");
        let message = format!(
            "{files} in ConfigMap {config_map} is neither an offer nor a signature of this \
             version; remove it, or ask its owner for another one"
        );
        return (None, message);
    }

    if let Some(joining) = join_running_chain(view) {
        return joining;
    }
    // The only offer is this owner's own.
    if ceremony.offers.len() == 1 {
        let message = format!(
            "waiting for the offers of the other owners: send them {} of ConfigMap {config_map}, \
             and put theirs beside it",
            names.offer()
        );
        return (None, message);
    }

    let genesis = match Genesis::of_owners(&ceremony.offers, &MlDsa87) {
        Ok(genesis) => genesis,
        Err(error) => {
            return (
                None,
                format!(
                    "the offers in ConfigMap {config_map} do not form a valid genesis: {error}"
                ),
            );
        }
    };
    let id = genesis.chain_id().to_string();
    let approved = view.cluster.spec.owners().and_then(|spec| spec.sign.as_deref());
    if approved != Some(id.as_str()) {
        return (None, proposal(view, &genesis, approved));
    }
    sign_or_keep(view, &admin, genesis)
}

/// Returns the next step and message for a joining owner, if a file has a valid signed genesis.
fn join_running_chain(view: &ClusterView) -> Option<(Option<Step>, String)> {
    let chain_name = view.cluster.chain();
    let geneses = view.ceremony.geneses.iter().filter(|signed| {
        signed.genesis.chain_name == chain_name && signed.verify(&MlDsa87).is_ok()
    });
    let geneses: Vec<&Arc<SignedGenesis>> = geneses.collect();
    let id = |signed: &SignedGenesis| signed.genesis.chain_id().to_string();
    let approved = view.cluster.spec.owners()?.sign.as_deref();
    if let Some(signed) = geneses.iter().find(|signed| approved == Some(id(signed).as_str())) {
        let message = format!("the nodes of this owner join chain {}", id(signed));
        return Some((Some(Step::KeepGenesis(Arc::clone(signed))), message));
    }

    let signed = geneses.first()?;
    let founders: Vec<&str> = signed.genesis.founders().map(|(owner, _)| owner).collect();
    let message = format!(
        "chain {} of {} already exists; compare the id with its owners, then set spec.members.sign \
         to it, or remove the file ending with {GENESIS} if they have no such chain",
        id(signed),
        founders.join(", ")
    );
    Some((None, message))
}

/// Returns the names of the owners who have made an offer, in alphabetical order.
fn owners(view: &ClusterView) -> Vec<&str> {
    let owners: BTreeSet<&str> = view.ceremony.offers.iter().map(Offer::owner).collect();
    owners.into_iter().collect()
}

/// Returns a warning if a single owner has enough of these validators to stop the chain, and
/// otherwise an empty string.
pub(super) fn warning(view: &ClusterView, chain: Hash, validators: &Validators) -> String {
    let roster = Roster::of_epoch(chain, validators, |name| view.cluster.names.ordinal(name));
    // `dominant` only counts each owner's validators, so it needs no observations of the nodes.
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

/// Returns the message that asks for approval, with everything that a person has to compare.
fn proposal(view: &ClusterView, genesis: &Genesis, approved: Option<&str>) -> String {
    let mismatch = approved.map_or("", |_| "spec.members.sign names another chain; ");
    format!(
        "{mismatch}the offers of {} make chain {} with {} validators{}; compare the id with \
         all owners, then set spec.members.sign to it",
        owners(view).join(", "),
        genesis.chain_id(),
        genesis.members.len(),
        warning(view, genesis.chain_id(), &genesis.validators())
    )
}

/// Signs the genesis, or creates its ConfigMap once enough owners have signed.
fn sign_or_keep(view: &ClusterView, admin: &PublicKey, genesis: Genesis) -> (Option<Step>, String) {
    let signed_bytes = genesis.signing_message();
    let signatures = genesis.admins.valid(&signed_bytes, &view.ceremony.signatures, &MlDsa87);
    let is_signed =
        |position: usize| signatures.iter().any(|(signer, _)| usize::from(*signer) == position);
    let own_position = genesis.admins.keys.iter().position(|key| key == admin);
    if !own_position.is_some_and(is_signed) {
        return (Some(Step::SignGenesis(Box::new(genesis))), "this owner signs".to_string());
    }

    let required = usize::from(genesis.admins.required);
    if signatures.len() < required {
        // The genesis lists the admin keys in the alphabetical order of their owners, so an owner's
        // index here is the position of its key.
        let owners = owners(view).into_iter().enumerate();
        let missing = owners.filter(|(position, _)| !is_signed(*position));
        let missing: Vec<String> =
            missing.map(|(_, owner)| format!("{owner}{SIGNATURE}")).collect();
        let message = format!(
            "{} of {} owners have signed, and {required} have to; waiting for one of these files \
             in ConfigMap {}: {}",
            signatures.len(),
            genesis.admins.keys.len(),
            view.cluster.names.ceremony(),
            missing.join(", ")
        );
        return (None, message);
    }

    let signed = Arc::new(SignedGenesis { genesis, signatures });
    (Some(Step::KeepGenesis(signed)), "enough owners have signed, and the chain starts".to_string())
}

/// Rewrites this owner's offer if it is missing although the chain runs. Its ConfigMap is deleted
/// with the CretoCluster, and a new CretoCluster of the same name needs the offer to exchange later
/// changes of the chain with the other owners.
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
        // This owner joined later, so the genesis has none of its validators. An offer takes its
        // owner's name from a member, so a placeholder with a proof of zeros is added. No genesis
        // is built from this offer, which only says who owns the admin key.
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
