//! Collects the signatures for reconfigurations (changes of the validators or the admins) in a
//! chain of several owners. Membership planning passes every reconfiguration of its pods through
//! here.
//!
//! Each owner runs its own operator and has one admin key. The admin policy lists these keys, and
//! how many of them are `required`. A signature names its key by the position in that list. The
//! owners exchange files through the ceremony ConfigMap:
//!
//! 1. The owner who wants a change signs it, and shares it as an `.order` file, the request.
//! 2. A person at each other owner compares the request's id, and sets `spec.members.sign` to it.
//!    That owner's operator then writes its signature as a file. This may take days.
//! 3. Once the first owner has enough signatures, it submits the change to the chain.
//!
//! A reconfiguration is valid for at most a week, and in only one epoch, the period that it ends. A
//! consent is a further signature, by a key that the change concerns, such as a joining owner's.
//!
//! `Reconfiguration` is what the planner wants. `Reconfig` is the same in the chain's format, and
//! `SignedReconfig`, the content of an `.order` file, adds the signatures. `MlDsa87` verifies them.
//! A validator is a node that votes, and a learner only copies the chain.
//!
//! Invariant: the admin key signs what this owner's spec asks for. It signs another owner's
//! reconfiguration only after a person has written its id into the spec. A joining owner also
//! consents to the one that admits it, because a person has approved the chain.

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

/// A reconfiguration that expires within this time is signed again.
const MIN_VALIDITY_MS: u64 = 60_000;

/// Returns true if a signed reconfiguration can still take effect.
fn is_valid(signed: &SignedReconfig, epoch: &ProvenEpoch, now_ms: u64) -> bool {
    signed.reconfig.epoch == epoch.validators.epoch
        && signed.reconfig.valid_until_ms > now_ms.saturating_add(MIN_VALIDITY_MS)
}

/// Returns this owner's reconfiguration that the others are signing, if it is still valid.
fn own_request<'a>(
    view: &'a ClusterView,
    epoch: &ProvenEpoch,
    now_ms: u64,
) -> Option<&'a SignedReconfig> {
    let own = view.ceremony.orders.get(&view.cluster.names.order());
    own.filter(|signed| is_valid(signed, epoch, now_ms))
}

/// Returns the change that this owner is collecting signatures for, if it adds, removes or replaces
/// a validator.
pub(super) fn signing(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    now_ms: u64,
) -> Option<MembershipChange> {
    let ordinal = |name: &str| view.cluster.names.ordinal(name);
    match &own_request(view, epoch, now_ms)?.reconfig.change {
        Change::Add { name, .. } => ordinal(name).map(MembershipChange::Add),
        Change::Remove { id } => Some(MembershipChange::Remove(*id)),
        Change::Replace { id, .. } => {
            let member = epoch.validators.member(*id)?;
            ordinal(&member.name).map(|ordinal| MembershipChange::Replace(*id, ordinal))
        }
        _ => None,
    }
}

/// Returns the validator whose key rotation this owner is collecting signatures for.
pub(super) fn rotating(view: &ClusterView, epoch: &ProvenEpoch, now_ms: u64) -> Option<NodeId> {
    match &own_request(view, epoch, now_ms)?.reconfig.change {
        Change::Rotate { id, .. } => Some(*id),
        _ => None,
    }
}

/// Returns true if `change` is what `reconfiguration` asks for. The next key of a node need not
/// match, because only that node knows it.
fn is_same_change(reconfiguration: &Reconfiguration, change: &Change) -> bool {
    match (&reconfiguration.change, change) {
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

/// Returns the admin policy under which `key` signs its owner's reconfigurations.
///
/// A joining owner does not know the position of its key among the admins yet, so it signs alone.
pub(crate) fn policy_with(key: &PublicKey, epoch: &ProvenEpoch) -> AdminPolicy {
    let admins = &epoch.validators.admins;
    if admins.holds(key) { admins.clone() } else { AdminPolicy::one(key.clone()) }
}

/// Returns the admin policy under which `key` signs a reconfiguration, and the message to sign.
///
/// An admin signs the reconfiguration itself. A key that is only joining the admins signs a
/// consent.
pub(crate) fn share_of<'a>(
    key: &PublicKey,
    reconfig: &'a Reconfig,
    epoch: &'a ProvenEpoch,
) -> (&'a AdminPolicy, Vec<u8>) {
    let admins = &epoch.validators.admins;
    match &reconfig.change {
        Change::RotateAdmins(next) if !admins.holds(key) => {
            (next, reconfig.consent_message(epoch.chain, None))
        }
        _ => (admins, reconfig.signing_message(epoch.chain)),
    }
}

/// Returns the next step of this owner's reconfiguration, and a message if it waits for signatures.
///
/// In a chain of one owner it is submitted at once.
pub(super) fn next_step(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    reconfiguration: Reconfiguration,
    now_ms: u64,
) -> (Option<Step>, Option<String>) {
    if view.cluster.spec.owners().is_none() {
        return (Some(Step::Reconfigure(Box::new(reconfiguration))), None);
    }

    let policy = &epoch.validators.admins;
    let names = &view.cluster.names;
    let signed = own_request(view, epoch, now_ms)
        .filter(|own| is_same_change(&reconfiguration, &own.reconfig.change));
    // There is no valid request for this change yet, so one is written.
    let Some(signed) = signed else {
        let waits = format!("waiting for signatures of {} owners", policy.required);
        return (Some(Step::RequestSignatures(Box::new(reconfiguration))), Some(waits));
    };

    // The chain does not list this owner's key yet, so the owner has to be admitted first.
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
    let collected_consents = consents(view, epoch, &signed.reconfig);
    let has_enough_admins = admins.len() >= usize::from(policy.required);
    let (true, Some(consents)) = (has_enough_admins, &collected_consents) else {
        let missing_consents = match (&collected_consents, &signed.reconfig.change) {
            (Some(_), _) => "",
            (None, Change::Upgrade { .. }) => ", and those of all validators",
            (None, _) => " and that of the new owner",
        };
        let waits = format!(
            "waiting for signatures, {} of {}{missing_consents}: the other owners need {} of \
             ConfigMap {}, and sign its id {}",
            admins.len(),
            policy.required,
            names.order(),
            names.ceremony(),
            Hash::of_bytes(&message)
        );
        return (None, Some(waits));
    };

    let signed = Some(SignedReconfig { admins, consents: consents.clone(), ..signed.clone() });
    (Some(Step::Reconfigure(Box::new(Reconfiguration { signed, ..reconfiguration }))), None)
}

/// Returns the signature of `key` over a [`Reconfig::consent_message`], if an owner has sent it.
fn find_consent<'a>(
    view: &'a ClusterView,
    key: &PublicKey,
    message: &[u8],
) -> Option<&'a Signature> {
    let attached = view.ceremony.orders.values().flat_map(|signed| &signed.consents);
    let mut consents = view.ceremony.consents.iter().chain(attached);
    consents.find(|consent| MlDsa87.verify(key, message, consent))
}

/// Returns the consents that a reconfiguration needs, or `None` if one is missing.
///
/// Joining owners consent to their admission, and all validators to a higher protocol version. A
/// node that gets another key is asked for its consent only when the change is submitted, so none
/// is needed here.
fn consents(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    reconfig: &Reconfig,
) -> Option<Vec<Signature>> {
    if !matches!(reconfig.change, Change::RotateAdmins(_) | Change::Upgrade { .. }) {
        return Some(Vec::new());
    }

    let message = reconfig.consent_message(epoch.chain, None);
    let concerned = reconfig.change.concerned(&epoch.validators).into_iter();
    concerned.map(|key| find_consent(view, key, &message).cloned()).collect()
}

/// Returns the keys of other owners' joining nodes, which may copy the chain as learners.
///
/// An owner without a validator has nobody else to copy from, and learns the current epoch only
/// that way, so its request may be of an earlier epoch. That is safe, because whoever has an admin
/// key may read the chain anyway.
pub(super) fn learners(view: &ClusterView, epoch: &ProvenEpoch, now_ms: u64) -> Vec<PublicKey> {
    let own_file = view.cluster.names.order();
    let latest = now_ms.saturating_add(ORDER_VALID_MS);
    let others = view.ceremony.orders.iter().filter(|(file, _)| **file != own_file);
    let keys = others.filter_map(|(_, request)| {
        let reconfig = &request.reconfig;
        if !reconfig.change.joins() {
            return None;
        }
        let key = reconfig.change.new_key()?;
        // A request has to be unexpired, and may not last longer than the chain would accept.
        let is_within_validity = (now_ms..=latest).contains(&reconfig.valid_until_ms);
        if view.is_key_used(key) || !is_within_validity {
            return None;
        }

        // The requesting owner may know only earlier admins, so the position that it gives for its
        // signature may be wrong. Each signature is therefore tried with each current admin key.
        let message = reconfig.signing_message(epoch.chain);
        let has_signed = |admin: &PublicKey| {
            let mut signatures = request.admins.iter().take(MAX_ADMINS);
            signatures.any(|(_, signature)| MlDsa87.verify(admin, &message, signature))
        };
        epoch.validators.admins.keys.iter().any(has_signed).then(|| key.clone())
    });
    keys.collect()
}

/// Consents to the newest reconfiguration that admits this owner, unless that is done.
fn consent_to_join(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    key: &PublicKey,
    now_ms: u64,
) -> Option<Step> {
    let reconfigs = view.ceremony.orders.values().map(|signed| &signed.reconfig);
    let admitting = reconfigs.filter(|reconfig| {
        let joins = matches!(&reconfig.change, Change::RotateAdmins(next) if next.holds(key));
        joins && reconfig.valid_until_ms > now_ms
    });
    let reconfig = admitting.max_by_key(|reconfig| reconfig.epoch)?;
    let (_, message) = share_of(key, reconfig, epoch);
    find_consent(view, key, &message)
        .is_none()
        .then(|| Step::SignReconfiguration(Box::new(reconfig.clone())))
}

/// Returns the step that signs another owner's reconfiguration, if a person has approved it.
/// Otherwise returns a message that lists the open requests.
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
    let policy = &epoch.validators.admins;
    let own_file = view.cluster.names.order();
    // An owner who is only joining signs nothing but the consent to its own admission.
    if !policy.holds(key) {
        return (consent_to_join(view, epoch, key, now_ms), None);
    }

    let mut messages = Vec::new();
    for (file, request) in view.ceremony.orders.iter().filter(|(file, _)| **file != own_file) {
        if !is_valid(request, epoch, now_ms) {
            continue;
        }

        let message = request.reconfig.signing_message(epoch.chain);
        let signatures = request.admins.iter().chain(&view.ceremony.signatures);
        let signed = policy.valid(&message, signatures, &MlDsa87);
        let is_ours = |position: u8| policy.keys.get(usize::from(position)) == Some(key);

        // Ignore a request that its owner has not signed, and one that already has enough
        // signatures. A higher protocol version stays open, because all owners' validators consent.
        let upgrade = match request.reconfig.change {
            Change::Upgrade { protocol } => Some(protocol),
            _ => None,
        };
        let lacks_signatures = signed.len() < usize::from(policy.required);
        let is_open = !signed.is_empty() && (lacks_signatures || upgrade.is_some());
        let has_our_signature = signed.iter().any(|(position, _)| is_ours(*position));
        if !is_open || has_our_signature {
            continue;
        }

        let Some(effect) = effect(view, epoch, &request.reconfig.change) else { continue };
        if let Some(reason) =
            upgrade.and_then(|protocol| protocol::wait_reason(view, epoch, protocol))
        {
            messages.push(format!("{file} asks for the signature of this owner, but {reason}"));
            continue;
        }

        let id = Hash::of_bytes(&message).to_string();
        if members.sign.as_deref() == Some(id.as_str()) {
            return (Some(Step::SignReconfiguration(Box::new(request.reconfig.clone()))), None);
        }

        // Anybody can name a file, so the signatures say who is asking.
        let signers =
            signed.iter().filter_map(|(position, _)| policy.keys.get(usize::from(*position)));
        let signers = signers.map(|key| owners::owner(view, epoch, key));
        let signers: Vec<&str> = signers.map(|name| name.unwrap_or("an unknown owner")).collect();
        // This warns if a validator gets a key without the signature of its own owner.
        let unsigned = owners::unsigned(epoch, &request.reconfig.change, &signers);
        messages.push(format!(
            "{file} asks for the signature of this owner: {effect}{}; it is signed by {}; compare \
             its id {id} with them, then set spec.members.sign to it",
            unsigned.unwrap_or_default(),
            signers.join(", ")
        ));
    }

    // The message also lists the parties that want to become owners, and the unreadable files.
    messages.extend(owners::applicants(view, epoch));
    let unreadable = view.ceremony.unreadable.iter();
    messages.extend(unreadable.map(|file| {
        let map = view.cluster.names.ceremony();
        format!("{file} in ConfigMap {map} cannot be read; ask its owner for another one")
    }));
    (None, (!messages.is_empty()).then(|| messages.join("; ")))
}

/// Describes a change for people. Returns `None` for a change of the parameters, which is not
/// signed in this way, and for an unknown validator.
fn effect(view: &ClusterView, epoch: &ProvenEpoch, change: &Change) -> Option<String> {
    // `next` becomes the validators after the change. It serves only `warning`, which says whether
    // one owner alone could then stop the chain.
    let mut next = epoch.validators.clone();
    let name = |id: NodeId| epoch.validators.member(id).map(|member| member.name.as_str());
    let description = match change {
        Change::Add { name, key } => {
            let id = next.next_id;
            let since = next.epoch;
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
    Some(description + &warning(view, epoch.chain, &next))
}
