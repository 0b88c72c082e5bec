//! Orders in a chain of several owners. The owner who wants a change signs the order and shares it
//! as a file. The other owners sign it in files of their own, which may take days. Then the first
//! owner submits the order to the chain.
//!
//! The rule: the admin key signs the orders that this owner's spec asks for. It signs an order of
//! another owner only after a person has written its id into the spec. An owner who joins also
//! agrees to the order that admits it, because a person has approved the chain.

use super::{
    ceremony::warning,
    owners, protocol,
    step::{Reconfiguration, ReconfigurationKind, Step},
};
use crate::cluster::view::{AdminKey, ClusterView};
use cretoai_control::keys::MlDsa87;
use cretoai_roster::{epoch::ProvenEpoch, membership::MembershipChange};
use cretoai_types::{
    AdminPolicy, Change, Hash, MAX_ADMINS, Member, NodeId, ORDER_VALID_MS, PublicKey, Reconfig,
    Signature, SignedReconfig, Verifier,
};

/// An order that is valid for less than this time is signed anew.
const LEAST_MS: u64 = 60_000;

/// Whether an order can still take effect.
fn counts(order: &SignedReconfig, epoch: &ProvenEpoch, now_ms: u64) -> bool {
    order.reconfig.epoch == epoch.validators.epoch
        && order.reconfig.valid_until_ms > now_ms.saturating_add(LEAST_MS)
}

/// The order of this owner that the others are signing.
fn own<'a>(view: &'a ClusterView, epoch: &ProvenEpoch, now_ms: u64) -> Option<&'a SignedReconfig> {
    let own = view.ceremony.orders.get(&view.cluster.names.order());
    own.filter(|order| counts(order, epoch, now_ms))
}

/// The task of that order, if it adds, removes or replaces a validator.
pub(super) fn signing(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    now_ms: u64,
) -> Option<MembershipChange> {
    let ordinal = |name: &str| view.cluster.names.ordinal(name);
    match &own(view, epoch, now_ms)?.reconfig.change {
        Change::Add { name, .. } => ordinal(name).map(MembershipChange::Add),
        Change::Remove { id } => Some(MembershipChange::Remove(*id)),
        Change::Replace { id, .. } => {
            let member = epoch.validators.member(*id)?;
            ordinal(&member.name).map(|ordinal| MembershipChange::Replace(*id, ordinal))
        }
        _ => None,
    }
}

/// The validator that gets its next key by that order.
pub(super) fn rotating(view: &ClusterView, epoch: &ProvenEpoch, now_ms: u64) -> Option<NodeId> {
    match &own(view, epoch, now_ms)?.reconfig.change {
        Change::Rotate { id, .. } => Some(*id),
        _ => None,
    }
}

/// Whether a change is the one that an order asks for. The next key of a node need not match,
/// because only that node knows it.
fn is_of(order: &Reconfiguration, change: &Change) -> bool {
    match (&order.change, change) {
        (ReconfigurationKind::Joins(desired, _) | ReconfigurationKind::Change(desired), found) => {
            desired == found
        }
        (ReconfigurationKind::NewKey(id, _), Change::Rotate { id: found, .. }) => id == found,
        (ReconfigurationKind::Owners(desired), Change::RotateAdmins(found)) => desired == found,
        (
            ReconfigurationKind::NewKey(..)
            | ReconfigurationKind::NewAdmin(_)
            | ReconfigurationKind::Owners(_),
            _,
        ) => false,
    }
}

/// The admins among whom a key signs the orders of its owner. An owner who joins does not know yet
/// which place its key has among them, and signs alone.
pub(crate) fn policy_with(key: &PublicKey, epoch: &ProvenEpoch) -> AdminPolicy {
    let admins = &epoch.validators.admins;
    if admins.holds(key) { admins.clone() } else { AdminPolicy::one(key.clone()) }
}

/// What a key signs of an order, and the admins among whom it signs. An admin signs the order. A
/// key that only becomes an admin's agrees to the change.
pub(crate) fn share_of<'a>(
    key: &PublicKey,
    order: &'a Reconfig,
    epoch: &'a ProvenEpoch,
) -> (&'a AdminPolicy, Vec<u8>) {
    let admins = &epoch.validators.admins;
    match &order.change {
        Change::RotateAdmins(next) if !admins.holds(key) => {
            (next, order.consent_message(epoch.chain, None))
        }
        _ => (admins, order.signing_message(epoch.chain)),
    }
}

/// The next step of an order that this owner wants. In a chain of several owners the order may
/// first have to wait for signatures. The second value then says for which.
pub(super) fn next_step(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    order: Reconfiguration,
    now_ms: u64,
) -> (Option<Step>, Option<String>) {
    if view.cluster.spec.owners().is_none() {
        return (Some(Step::Reconfigure(Box::new(order))), None);
    }
    let (policy, names) = (&epoch.validators.admins, &view.cluster.names);
    let signed = own(view, epoch, now_ms).filter(|own| is_of(&order, &own.reconfig.change));
    let Some(signed) = signed else {
        let waits = format!("waiting for signatures of {} owners", policy.required);
        return (Some(Step::RequestSignatures(Box::new(order))), Some(waits));
    };
    if let AdminKey::Present { key, .. } = &view.admin_key
        && !policy.holds(key)
    {
        let waits = format!(
            "as far as its node has copied the chain, this owner is not one of the chain's: one of \
             the others has to set spec.members.admits to its admin key {}, and all of them need \
             its files from ConfigMap {}",
            key.fingerprint(),
            names.ceremony()
        );
        return (None, Some(waits));
    }
    let message = signed.reconfig.signing_message(epoch.chain);
    let signatures = signed.admins.iter().chain(&view.ceremony.signatures);
    let admins = policy.valid(&message, signatures, &MlDsa87);
    let agreed = consents(view, epoch, &signed.reconfig);
    let (true, Some(consents)) = (admins.len() >= usize::from(policy.required), &agreed) else {
        let others = match (&agreed, &signed.reconfig.change) {
            (Some(_), _) => "",
            (None, Change::Upgrade { .. }) => ", and those of all validators",
            (None, _) => " and that of the new owner",
        };
        let waits = format!(
            "waiting for signatures, {} of {}{others}: the other owners need {} of ConfigMap {}, \
             and sign its id {}",
            admins.len(),
            policy.required,
            names.order(),
            names.ceremony(),
            Hash::of_bytes(&message)
        );
        return (None, Some(waits));
    };
    let signed = Some(SignedReconfig { admins, consents: consents.clone(), ..signed.clone() });
    (Some(Step::Reconfigure(Box::new(Reconfiguration { signed, ..order }))), None)
}

/// The signature of a key under a [`Reconfig::consent_message`], if an owner has sent it.
fn sent<'a>(view: &'a ClusterView, key: &PublicKey, message: &[u8]) -> Option<&'a Signature> {
    let of_orders = view.ceremony.orders.values().flat_map(|order| &order.consents);
    let mut consents = view.ceremony.consents.iter().chain(of_orders);
    consents.find(|consent| MlDsa87.verify(key, message, consent))
}

/// The consents of the owners who join by an order, or of all validators to a higher protocol
/// version, unless one is missing. Nodes that get another key agree later.
fn consents(view: &ClusterView, epoch: &ProvenEpoch, order: &Reconfig) -> Option<Vec<Signature>> {
    if !matches!(order.change, Change::RotateAdmins(_) | Change::Upgrade { .. }) {
        return Some(Vec::new());
    }
    let message = order.consent_message(epoch.chain, None);
    let concerned = order.change.concerned(&epoch.validators).into_iter();
    concerned.map(|key| sent(view, key, &message).cloned()).collect()
}

/// The keys of new nodes for which other owners ask. An owner without a validator has nobody else
/// who lets its node copy the chain, and learns only from that which epoch there is: the order may
/// be of an earlier one. Whoever has an admin key may read the chain anyway.
pub(super) fn learners(view: &ClusterView, epoch: &ProvenEpoch, now_ms: u64) -> Vec<PublicKey> {
    let own = view.cluster.names.order();
    let latest = now_ms.saturating_add(ORDER_VALID_MS);
    let others = view.ceremony.orders.iter().filter(|(file, _)| **file != own);
    let asked = others.filter_map(|(_, order)| {
        let reconfig = &order.reconfig;
        let key = reconfig.change.new_key().filter(|_| reconfig.change.joins())?;
        if view.is_key_used(key) || !(now_ms..=latest).contains(&reconfig.valid_until_ms) {
            return None;
        }
        // Its owner may only know earlier admins, among whom its key had another place, or none.
        let message = reconfig.signing_message(epoch.chain);
        let signed = |admin: &PublicKey| {
            let mut signatures = order.admins.iter().take(MAX_ADMINS);
            signatures.any(|(_, signature)| MlDsa87.verify(admin, &message, signature))
        };
        epoch.validators.admins.keys.iter().any(signed).then(|| key.clone())
    });
    asked.collect()
}

/// Agrees to the newest order that makes this owner one of the chain's.
fn agrees(view: &ClusterView, epoch: &ProvenEpoch, key: &PublicKey, now_ms: u64) -> Option<Step> {
    let orders = view.ceremony.orders.values().map(|order| &order.reconfig);
    let admits = orders.filter(|order| {
        let joins = matches!(&order.change, Change::RotateAdmins(next) if next.holds(key));
        joins && order.valid_until_ms > now_ms
    });
    let order = admits.max_by_key(|order| order.epoch)?;
    let (_, message) = share_of(key, order, epoch);
    sent(view, key, &message).is_none().then(|| Step::SignReconfiguration(Box::new(order.clone())))
}

/// Signs another owner's order if a person approved it. Otherwise tells what the others ask for.
pub(super) fn handle_signature_request(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    now_ms: u64,
) -> (Option<Step>, Option<String>) {
    let (Some(members), AdminKey::Present { key, .. }) =
        (view.cluster.spec.owners(), &view.admin_key)
    else {
        return (None, None);
    };
    let (policy, own) = (&epoch.validators.admins, view.cluster.names.order());
    if !policy.holds(key) {
        return (agrees(view, epoch, key, now_ms), None);
    }
    let mut asks = Vec::new();
    for (file, order) in view.ceremony.orders.iter().filter(|(file, _)| **file != own) {
        if !counts(order, epoch, now_ms) {
            continue;
        }
        let message = order.reconfig.signing_message(epoch.chain);
        let signatures = order.admins.iter().chain(&view.ceremony.signatures);
        let signed = policy.valid(&message, signatures, &MlDsa87);
        let is_ours = |position: u8| policy.keys.get(usize::from(position)) == Some(key);
        // Ignore an order that its owner has not signed, and one that already has enough
        // signatures. To a higher protocol version the validators of all owners agree.
        let upgrade = match order.reconfig.change {
            Change::Upgrade { protocol } => Some(protocol),
            _ => None,
        };
        let is_open = !signed.is_empty()
            && (signed.len() < usize::from(policy.required) || upgrade.is_some());
        if !is_open || signed.iter().any(|(position, _)| is_ours(*position)) {
            continue;
        }
        let Some(effect) = effect(view, epoch, &order.reconfig.change) else { continue };
        if let Some(why) = upgrade.and_then(|protocol| protocol::wait_reason(view, epoch, protocol))
        {
            asks.push(format!("{file} asks for the signature of this owner, but {why}"));
            continue;
        }
        let id = Hash::of_bytes(&message).to_string();
        if members.sign.as_deref() == Some(id.as_str()) {
            return (Some(Step::SignReconfiguration(Box::new(order.reconfig.clone()))), None);
        }
        // Anybody can name a file, so the signatures say who is asking.
        let signers = signed.iter().filter_map(|(at, _)| policy.keys.get(usize::from(*at)));
        let signers = signers.map(|key| owners::owner(view, epoch, key));
        let signers: Vec<&str> = signers.map(|name| name.unwrap_or("an unknown owner")).collect();
        let unsigned = owners::unsigned(epoch, &order.reconfig.change, &signers);
        asks.push(format!(
            "{file} asks for the signature of this owner: {effect}{}; it is signed by {}; compare \
             its id {id} with them, then set spec.members.sign to it",
            unsigned.unwrap_or_default(),
            signers.join(", ")
        ));
    }
    asks.extend(owners::applicants(view, epoch));
    let unreadable = view.ceremony.unreadable.iter();
    asks.extend(unreadable.map(|file| {
        let map = view.cluster.names.ceremony();
        format!("{file} in ConfigMap {map} cannot be read; ask its owner for another one")
    }));
    (None, (!asks.is_empty()).then(|| asks.join("; ")))
}

/// Describes a change of the validators or the owners for people. Other kinds of changes are not
/// signed in this way, and have no description.
fn effect(view: &ClusterView, epoch: &ProvenEpoch, change: &Change) -> Option<String> {
    let mut next = epoch.validators.clone();
    let name = |id: NodeId| epoch.validators.member(id).map(|member| member.name.as_str());
    let told = match change {
        Change::Add { name, key } => {
            let (id, since) = (next.next_id, next.epoch);
            next.members.push(Member { id, name: name.clone(), key: key.clone(), since });
            format!("{name} becomes a validator with key {}", key.fingerprint())
        }
        Change::Remove { id } => {
            next.members.retain(|member| member.id != *id);
            format!("{} leaves the validators", name(*id)?)
        }
        Change::Rotate { id, key } | Change::Replace { id, key } => {
            format!("{} gets key {}", name(*id)?, key.fingerprint())
        }
        Change::RotateAdmins(admins) => owners::describe(view, epoch, admins),
        Change::Upgrade { protocol } => protocol::describe(*protocol),
        Change::SetParameters(_) => return None,
    };
    Some(told + &warning(view, epoch.chain, &next))
}
