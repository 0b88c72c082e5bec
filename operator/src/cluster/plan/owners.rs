//! Decides who joins and who leaves the owners of a running chain, and names them for the status.
//! Membership planning turns the result into a reconfiguration.
//!
//! Each owner runs its own operator and some of the validators (the nodes that vote). It has one
//! admin key, and a quorum of these keys, such as 3 of 4, signs every change. Such a change is a
//! reconfiguration, and starts a new epoch. An owner introduces itself with an offer: a file that
//! has its name and its admin key, in the ceremony ConfigMap through which the owners exchange
//! files.
//!
//! A person verifies the key of an owner who joins, and writes its fingerprint into
//! `spec.members.admits`. `spec.members.expels` names an owner who is to leave, by name or by
//! fingerprint. Its validators are removed first, and then its admin key.
//!
//! The genesis, the chain's first document, names the founding owners. For later ones the chain
//! knows only the key, and the name comes from an offer. Offers are unsigned, so an offer names a
//! key only once: the name is then kept in `status.owners`, and later offers do not change it.

use super::step::ReconfigurationKind;
use crate::cluster::view::{AdminKey, ClusterView, GenesisConfigMap};
use cretoai_crds::OwnerStatus;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{AdminPolicy, Change, Hash, MAX_ADMINS, PublicKey, owner_of};
use std::collections::BTreeSet;

/// The maximum length of `status.owners`.
const MAX_LISTED: usize = 64;

/// Returns the owner's name that the genesis or the status has for an admin key.
fn recorded<'a>(view: &'a ClusterView, key: &Hash) -> Option<&'a str> {
    let GenesisConfigMap::Present { genesis, .. } = &view.genesis else { return None };
    let founder = genesis.genesis.founders().find(|(_, admin)| admin.fingerprint() == *key);
    founder.map(|(name, _)| name).or_else(|| {
        let key = key.to_string();
        view.cluster.status.owners.iter().find(|owner| owner.admin_key == key)?.name.as_deref()
    })
}

/// Returns the names under which offers claim an admin key.
fn claims<'a>(view: &'a ClusterView, key: &Hash) -> BTreeSet<&'a str> {
    let offers = view.ceremony.offers.iter().filter(|offer| offer.admin.fingerprint() == *key);
    offers.map(|offer| offer.owner()).collect()
}

/// Returns the owner of the admin key with this fingerprint.
///
/// An offer counts only if no other offer claims the key, and if no other current admin key has or
/// claims the name.
fn name_of<'a>(view: &'a ClusterView, epoch: &ProvenEpoch, key: &Hash) -> Option<&'a str> {
    recorded(view, key).or_else(|| {
        let mut names = claims(view, key);
        if names.len() > 1 {
            return None;
        }
        let name = names.pop_first()?;
        let has_name = |other: Hash| match recorded(view, &other) {
            Some(known) => known == name,
            None => claims(view, &other).contains(name),
        };
        let present = epoch.validators.admins.keys.iter().map(PublicKey::fingerprint);
        (!present.filter(|other| other != key).any(has_name)).then_some(name)
    })
}

/// Returns the owner of an admin key, if it is known.
pub(super) fn owner<'a>(
    view: &'a ClusterView,
    epoch: &ProvenEpoch,
    key: &PublicKey,
) -> Option<&'a str> {
    name_of(view, epoch, &key.fingerprint())
}

/// Returns true if an owner of this name has one of the current admin keys.
fn is_owner(view: &ClusterView, epoch: &ProvenEpoch, name: &str) -> bool {
    epoch.validators.admins.keys.iter().any(|key| owner(view, epoch, key) == Some(name))
}

/// Returns `status.owners`: the current owners, then the former ones.
pub(super) fn listed(view: &ClusterView) -> Vec<OwnerStatus> {
    // `lacks_epochs` says that the status knows a later epoch than the nodes have proven to this
    // operator. The list in the status is then newer, and is kept.
    let is_current = view.cluster.spec.owners().is_some() && !view.lacks_epochs();
    let Some(epoch) = view.epoch.as_deref() else { return view.cluster.status.owners.clone() };
    if !is_current {
        return view.cluster.status.owners.clone();
    }

    let present = &epoch.validators.admins.keys;
    let owners = epoch.admins_ever.iter().map(|key| OwnerStatus {
        name: name_of(view, epoch, key).map(str::to_owned),
        admin_key: key.to_string(),
        expelled: present.iter().all(|admin| admin.fingerprint() != *key),
    });

    let mut owners: Vec<OwnerStatus> = owners.collect();
    owners.sort_by(|left, right| (left.expelled, &left.name).cmp(&(right.expelled, &right.name)));
    owners.truncate(MAX_LISTED);
    owners
}

/// Returns the current or former admin key whose fingerprint is `text`.
fn by_fingerprint<'a>(epoch: &'a ProvenEpoch, text: &str) -> Option<&'a Hash> {
    epoch.admins_ever.iter().find(|key| key.to_string().eq_ignore_ascii_case(text))
}

/// Returns the name of the owner whose validators `spec.members.expels` removes.
pub(super) fn expelled<'a>(view: &'a ClusterView, epoch: &ProvenEpoch) -> Option<&'a str> {
    let text = view.cluster.spec.owners()?.expels.as_deref()?;
    // A text that is no fingerprint of an admin key is taken as the owner's name.
    let Some(key) = by_fingerprint(epoch, text) else { return Some(text) };
    // A former owner may have been admitted again with another key. The fingerprint of its old key
    // must not remove its new validators.
    let is_present = epoch.validators.admins.keys.iter().any(|admin| admin.fingerprint() == *key);
    name_of(view, epoch, key).filter(|name| is_present || !is_owner(view, epoch, name))
}

/// Removes the admin key that `spec.members.expels` names from `keys`.
fn expel(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    text: &str,
    keys: &mut Vec<PublicKey>,
) -> Result<(), String> {
    if let Some(key) = by_fingerprint(epoch, text) {
        if let AdminKey::Present { key: own, .. } = &view.admin_key
            && own.fingerprint() == *key
        {
            return Err("spec.members.expels is this owner's own admin key; to leave the chain, \
                        have another owner expel you"
                .to_owned());
        }
        keys.retain(|admin| admin.fingerprint() != *key);
        return Ok(());
    }

    // `text` is a name. The owner who is to leave may have put another key into its offer, so a key
    // without a known owner could be its real one.
    if let Some(key) = keys.iter().find(|key| owner(view, epoch, key).is_none()) {
        return Err(format!(
            "the owner of admin key {} is unknown; put its offer into ConfigMap {}, or set \
             spec.members.expels to a fingerprint from status.owners",
            key.fingerprint(),
            view.cluster.names.ceremony()
        ));
    }
    if !epoch.admins_ever.iter().any(|key| name_of(view, epoch, key) == Some(text)) {
        return Err(format!(
            "spec.members.expels is {text:?}, which matches no present or former admin key, so no \
             key is removed; set it to a fingerprint from status.owners, or remove it"
        ));
    }

    keys.retain(|key| owner(view, epoch, key) != Some(text));
    Ok(())
}

/// Returns a warning if `change` adds a validator or replaces its key without its owner's
/// signature.
pub(super) fn unsigned(epoch: &ProvenEpoch, change: &Change, signers: &[&str]) -> Option<String> {
    let validator = match change {
        Change::Add { name, .. } => name,
        Change::Rotate { id, .. } | Change::Replace { id, .. } => {
            &epoch.validators.member(*id)?.name
        }
        _ => return None,
    };

    // A validator's name starts with that of its owner: `alice-0` belongs to `alice`.
    let owner = owner_of(validator);
    (!signers.contains(&owner)).then(|| {
        format!(
            "; WARNING: {validator} belongs to {owner}, who has not signed this, so another owner \
             may hold the new key"
        )
    })
}

/// Returns the description and the change, if this owner's spec asks for other admins.
///
/// # Errors
/// Returns the mistake in the spec that keeps the change from being made.
pub(super) fn desired(
    view: &ClusterView,
    epoch: &ProvenEpoch,
) -> Result<Option<(String, ReconfigurationKind)>, String> {
    let Some(members) = view.cluster.spec.owners() else { return Ok(None) };
    let present = &epoch.validators.admins;
    let config_map = view.cluster.names.ceremony();
    let mut keys = present.keys.clone();

    let is_named = |key: &Hash| Some(key.to_string()) == members.admits;
    // `epoch.used` also has former keys, so an owner who was admitted and has left since is not
    // admitted again.
    if let Some(id) = &members.admits
        && !epoch.used.iter().any(is_named)
    {
        let mut offers = view.ceremony.offers.iter();
        let Some(offer) = offers.find(|offer| is_named(&offer.admin.fingerprint())) else {
            return Err(format!(
                "spec.members.admits names admin key {id}, and no offer in ConfigMap {config_map} \
                 has it; put the offer of its owner there, or remove the field"
            ));
        };
        if is_owner(view, epoch, offer.owner()) {
            return Err(format!(
                "{} is an owner already, and an owner has one admin key; remove \
                 spec.members.admits, or have that owner leave first",
                offer.owner()
            ));
        }
        keys.push(offer.admin.clone());
    }

    if let Some(text) = members.expels.as_deref() {
        expel(view, epoch, text, &mut keys)?;
    }
    if keys == present.keys {
        return Ok(None);
    }

    // `of_owners` computes how many of the keys have to sign. `is_sound` checks their number.
    let next = AdminPolicy::of_owners(keys);
    if next.is_sound() {
        Ok(Some((describe(view, epoch, &next), ReconfigurationKind::Owners(next))))
    } else {
        Err(format!("a chain has at most {MAX_ADMINS} owners; one of them has to leave first"))
    }
}

/// Describes the change from the current admins to `next` for people.
pub(super) fn describe(view: &ClusterView, epoch: &ProvenEpoch, next: &AdminPolicy) -> String {
    let present = &epoch.validators.admins;
    let named = |key: &PublicKey| {
        let owner = owner(view, epoch, key).unwrap_or("an unknown party");
        (owner.to_owned(), key.fingerprint())
    };

    let joins = next.keys.iter().filter(|key| !present.holds(key)).map(|key| {
        let (owner, key) = named(key);
        format!("{owner} becomes an owner with admin key {key}")
    });
    let leaves = present.keys.iter().filter(|key| !next.holds(key)).map(|key| {
        let (owner, key) = named(key);
        format!("{owner} is no longer an owner, and admin key {key} no longer counts")
    });
    let count = format!("{} of {} owners then sign each change", next.required, next.keys.len());
    joins.chain(leaves).chain([count]).collect::<Vec<_>>().join(", ")
}

/// Returns a message for each party that has sent an offer and is not admitted yet. An admin key
/// that left the chain never returns.
pub(super) fn applicants(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<String> {
    let is_being_admitted = |key: &PublicKey| {
        let mut requests = view.ceremony.orders.values();
        requests.any(|request| match &request.reconfig.change {
            Change::RotateAdmins(next) => next.holds(key),
            _ => false,
        })
    };

    let new_offers = view.ceremony.offers.iter().filter(|offer| {
        let is_known = view.is_key_used(&offer.admin) || is_being_admitted(&offer.admin);
        !is_known && !is_owner(view, epoch, offer.owner())
    });
    let messages = new_offers.map(|offer| {
        let owner = offer.owner();
        let key = offer.admin.fingerprint();
        format!(
            "{owner} wants to join the owners with admin key {key}; compare the key with {owner}, \
             then have one owner set spec.members.admits to it"
        )
    });
    messages.collect()
}
