//! Applies the steps of a plan to a simulated [`World`], as the API server and the nodes would.
//!
//! It also asserts that each step is legitimate, for example that no chain is ever overwritten.

use super::{Running, World, key};
use crate::{
    cluster::plan::{
        Part, Reconfiguration, ReconfigurationKind, Removal, Step, initial_key, policy_with,
        share_of,
    },
    names::ADMITTED,
    resources::{self, Key, Kind},
};
use cretoai_control::keys::MlDsa87;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{
    AdminPolicy, Change, PublicKey, Reconfig, SignedGenesis, SignedReconfig, Verifier,
};
use serde_json::json;
use std::sync::Arc;

impl World {
    /// Returns the change that a reconfiguration makes. A node always returns the same next key.
    fn change(&mut self, reconfiguration: &Reconfiguration) -> Change {
        match &reconfiguration.change {
            ReconfigurationKind::Joins(change, _) | ReconfigurationKind::Change(change) => {
                change.clone()
            }
            ReconfigurationKind::NewKey(id, node) => {
                let fresh = self.fresh_key();
                let disk = self.disks.get_mut(&ordinal(&node.pod)).unwrap();
                let key = disk.next.get_or_insert(fresh).public_key().clone();
                Change::Rotate { id: *id, key }
            }
            ReconfigurationKind::NewAdmin(key) => {
                Change::RotateAdmins(AdminPolicy::one(key.clone()))
            }
            ReconfigurationKind::Owners(admins) => Change::RotateAdmins(admins.clone()),
        }
    }

    /// Checks the signatures of a reconfiguration, and executes it if the chain has a quorum and is
    /// still in its epoch.
    fn reconfigure(&mut self, reconfiguration: &Reconfiguration) {
        let has_quorum = self.participating() >= self.quorum().q;
        let change = self.change(reconfiguration);
        let epoch = self.epoch().unwrap();

        if let Some(SignedReconfig { reconfig, admins, consents, .. }) = &reconfiguration.signed {
            let message = reconfig.signing_message(epoch.chain);
            assert_eq!(reconfig.change, change, "what the owners signed");
            epoch.validators.admins.verify(&message, admins, &MlDsa87).unwrap();
            if matches!(change, Change::RotateAdmins(_)) {
                let message = reconfig.consent_message(epoch.chain, None);
                let joins = change.concerned(&epoch.validators);
                assert_eq!(joins.len(), consents.len(), "who joins agrees");
                let mut agreed = joins.into_iter().zip(consents);
                assert!(agreed.all(|(key, signature)| MlDsa87.verify(key, &message, signature)));
            }
        } else {
            assert_eq!(epoch.validators.admins.required, 1);
        }

        if has_quorum && reconfiguration.epoch == epoch.validators.epoch {
            self.execute(&change);
        }
    }

    /// Applies one step.
    pub(crate) fn take(&mut self, step: &Step) {
        match step {
            Step::CreateAdminKey => {
                if self.admin.is_none() {
                    let seed = u8::try_from(1 + self.fresh() % 90).unwrap();
                    self.admin = Some((key(seed), self.resource.metadata.uid.clone(), true));
                }
            }
            Step::CreateControlKey => {
                let seed = u8::try_from(1 + self.fresh() % 90).unwrap();
                self.control.get_or_insert(key(seed));
            }
            Step::CreateGatewayKey => {
                let seed = u8::try_from(1 + self.fresh() % 90).unwrap();
                self.gateway.get_or_insert(key(seed));
            }
            Step::AdmitGateway { to, key } => {
                self.disks.get_mut(&ordinal(&to.pod)).unwrap().gateway = *key;
            }
            Step::Apply { desired, .. } | Step::RecreateStatefulSet { desired, .. } => {
                let mut object = desired.object.clone();
                let hash = resources::admitted_hash(desired.key.kind, &object);
                object["metadata"]["annotations"][ADMITTED] = json!(hash);
                self.live.insert(desired.key.clone(), object);
            }
            Step::SetRetention { part: Part::Genesis, goes } => {
                self.genesis.as_mut().unwrap().2 = *goes;
            }
            Step::SetRetention { part: Part::AdminKey, goes } => {
                self.admin.as_mut().unwrap().2 = *goes;
            }
            Step::SetRetention { part: Part::Volume(claim), goes } => {
                self.disks.get_mut(&ordinal(claim)).unwrap().owned = *goes;
            }
            Step::Remove { key, .. } => {
                self.live.remove(key);
            }
            Step::StampPod { .. } | Step::RetryPods { .. } | Step::RestoreGenesis { .. } => {}
            Step::NoteSafeguards(json) => self.noted_safeguards = Some(json.clone()),
            Step::CreateGenesis(genesis) => {
                let admin = &self.admin.as_ref().unwrap().0;
                if self.genesis.is_some() {
                    return;
                }
                // A world's chain has the first protocol version until its test raises that.
                let mut genesis = genesis.as_ref().clone();
                genesis.protocol = cretoai_types::GENESIS_PROTOCOL;
                let signed = SignedGenesis::sign(genesis, &[admin]);
                self.bootstrap(signed);
            }
            Step::WriteOffer(offer) => {
                self.ceremony.offers.retain(|old| old.owner() != offer.owner());
                self.ceremony.offers.push(offer.as_ref().clone());
            }
            Step::SignGenesis(genesis) => {
                let admin = &self.admin.as_ref().unwrap().0;
                let signatures = genesis.admins.sign(&genesis.signing_message(), &[admin]);
                self.ceremony.signatures.extend(signatures);
            }
            Step::KeepGenesis(genesis) => self.bootstrap(genesis.as_ref().clone()),
            Step::PushGenesis { to, genesis, learner } => {
                let ordinal = ordinal(&to.pod);
                assert_eq!(*learner, !self.is_validator(ordinal));
                let gateway_key =
                    self.resource.spec.api.as_ref().and_then(|_| initial_key(&self.view()));
                let disk = self.disks.get_mut(&ordinal).unwrap();
                disk.gateway = gateway_key.or(disk.gateway);
                assert_eq!(disk.key.public_key(), &to.key);
                let chain = genesis.genesis.chain_id().to_string();
                assert!(
                    disk.chain.as_ref().is_none_or(|held| *held == chain),
                    "another chain is never overwritten"
                );
                disk.chain = Some(chain);
            }
            Step::ExpandVolume { .. } | Step::Rejoin { .. } => {}
            Step::AdmitLearners { learners, .. } => {
                self.admitted.extend(learners.iter().map(PublicKey::fingerprint));
            }
            Step::Reconfigure(reconfiguration) => {
                if self.admin.is_some() {
                    self.reconfigure(reconfiguration);
                }
            }
            Step::RequestSignatures(reconfiguration) => {
                let change = self.change(reconfiguration);
                let epoch = self.epoch().unwrap();
                let admin = &self.admin.as_ref().unwrap().0;
                let reconfig =
                    Reconfig::new(reconfiguration.epoch, self.now_ms + 86_400_000, change);
                let policy = policy_with(admin.public_key(), epoch);
                let signed = SignedReconfig::new(reconfig, epoch.chain, &policy, &[admin]);
                self.ceremony.orders.insert("prod.order".into(), signed);
            }
            Step::SignReconfiguration(reconfiguration) => {
                let epoch = self.epoch().unwrap();
                let admin = &self.admin.as_ref().unwrap().0;
                let (admins, message) = share_of(admin.public_key(), reconfiguration, epoch);
                let signatures = admins.sign(&message, &[admin]);
                if epoch.validators.admins.holds(admin.public_key()) {
                    self.ceremony.signatures.extend(signatures);
                } else {
                    let consents = signatures.into_iter().map(|(_, signature)| signature);
                    self.ceremony.consents.extend(consents);
                }
            }
            Step::NoteValidators(ordinals) => self.noted = Some(ordinals.clone()),
            Step::NoteImage(image) => self.noted_image = Some(image.clone()),
            Step::MarkVolume { claim, retired } => {
                self.disks.get_mut(&ordinal(claim)).unwrap().retired = retired.is_some();
            }
            Step::ReplacePod { ordinal, uid, how, volume, .. } => {
                if *how == Removal::Evict && !self.evictable(*ordinal) {
                    return;
                }
                let ticks = u32::try_from(self.fresh() % 4).unwrap();
                if let Some(pod) = self.pods.get_mut(ordinal).filter(|pod| pod.uid == *uid) {
                    pod.terminating.get_or_insert(ticks);
                    self.doomed.extend(volume.as_ref().map(|_| *ordinal));
                }
            }
        }
    }

    /// Starts the chain. Asserts that our nodes have the keys of the genesis, and empty volumes.
    fn bootstrap(&mut self, signed: SignedGenesis) {
        signed.verify(&MlDsa87).expect("a valid genesis");
        let names = self.cluster().names;
        for member in &signed.genesis.members {
            let Some(ordinal) = names.ordinal(&member.name) else { continue };
            assert_eq!(
                self.disks[&ordinal].key.public_key(),
                &member.key,
                "the key on the volume of {}",
                member.name
            );
            assert_eq!(self.disks[&ordinal].chain, None, "an empty volume");
        }

        let template = self.stateful_set().and_then(|set| set.pointer("/spec/template/spec"));
        let image = template.and_then(|pod| pod["containers"][0]["image"].as_str());
        self.noted_image = image.map(str::to_string);
        self.bootstraps += 1;
        let uid = self.resource.metadata.uid.clone().unwrap();
        self.epochs.push(ProvenEpoch::first(&signed.genesis));
        self.genesis = Some((Arc::new(signed), uid, true));
    }

    /// Returns true if the API server would evict the pod: always if it is not ready, and otherwise
    /// if as many ready pods remain as the PodDisruptionBudget requires.
    pub(crate) fn evictable(&self, ordinal: usize) -> bool {
        let ready = |pod: &Running| pod.ready_since_ms.is_some() && pod.terminating.is_none();
        let remaining =
            self.pods.iter().filter(|(other, pod)| **other != ordinal && ready(pod)).count();
        let key = Key { kind: Kind::PodDisruptionBudget, name: "prod".into() };
        let budget = self.live.get(&key).and_then(|object| object["spec"]["minAvailable"].as_u64());
        let min_available = budget.map_or(0, |count| usize::try_from(count).unwrap());
        self.pods.get(&ordinal).is_none_or(|pod| !ready(pod)) || remaining >= min_available
    }
}

/// Parses the ordinal in the name of a pod or claim.
fn ordinal(name: &str) -> usize {
    name.rsplit('-').next().unwrap().parse().unwrap()
}
