//! The chain of a simulated [`World`]: its epochs, each with one set of validators, and the nodes
//! that vote in them.

use super::World;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::{Change, FaultModel, Member, PublicKey, Quorum, Sequence};

impl World {
    /// Counts the voters whose pods are not terminating.
    pub(crate) fn staying(&self) -> usize {
        self.voters().iter().filter(|ordinal| self.pods[ordinal].terminating.is_none()).count()
    }

    /// Returns true if the key on the pod's volume is that of the validator with the pod's name.
    pub(super) fn is_validator(&self, ordinal: usize) -> bool {
        let (Some(disk), Some(epoch)) = (self.disks.get(&ordinal), self.epoch()) else {
            return false;
        };
        let name = format!("prod-{ordinal}");
        let mut members = epoch.validators.members.iter();
        members.any(|member| member.name == name && member.key == *disk.key.public_key())
    }

    /// Returns the ordinals of the nodes that actually vote, whatever the operator sees.
    pub(crate) fn voters(&self) -> Vec<usize> {
        let votes = |ordinal: &usize| {
            self.disks.get(ordinal).is_some_and(|disk| disk.chain.is_some())
                && self.is_validator(*ordinal)
        };
        self.pods
            .iter()
            .filter(|(ordinal, pod)| pod.up && !pod.isolated && votes(ordinal))
            .map(|(ordinal, _)| *ordinal)
            .collect()
    }

    /// Returns the quorum of the current epoch, or that of the spec before the bootstrap.
    pub(crate) fn quorum(&self) -> Quorum {
        let replicas = usize::try_from(self.resource.spec.replicas).unwrap();
        self.epoch().map_or_else(
            || Quorum::new(replicas, FaultModel::Byzantine),
            |epoch| epoch.validators.quorum(),
        )
    }

    /// Counts the voters, including those of other owners.
    pub(crate) fn participating(&self) -> usize {
        self.voters().len() + self.others.len()
    }

    /// Returns the chain's newest sequence number.
    pub(super) fn head(&self) -> u64 {
        self.disks.values().map(|disk| disk.sequence).max().unwrap_or(0)
    }

    /// Returns the chain's newest epoch, once it is bootstrapped.
    pub(crate) fn epoch(&self) -> Option<&ProvenEpoch> {
        self.epochs.last()
    }

    /// Executes a membership change, whoever submitted it, and starts the next epoch.
    pub(crate) fn execute(&mut self, change: &Change) {
        let head = self.head();
        let epoch = self.epoch().unwrap();
        let mut next = epoch.clone();
        let before = epoch.validators.clone();
        let validators = &mut next.validators;
        validators.epoch = before.epoch.next();

        if let Some(key) = change.new_key() {
            assert!(next.used.insert(key.fingerprint()), "the chain takes no key twice");
        }
        if let Some(key) = change.new_key().filter(|_| change.joins())
            && !self.guests.contains(&key.fingerprint())
        {
            let disk = self.disks.values().find(|disk| disk.key.public_key() == key).unwrap();
            assert!(disk.sequence + 64 >= head, "who joins follows the chain");
        }

        match change {
            Change::Add { name, key } => {
                assert!(before.members.iter().all(|member| member.name != *name));
                let id = validators.next_id;
                let since = validators.epoch;
                validators.members.push(Member { id, name: name.clone(), key: key.clone(), since });
                validators.next_id = id.next();
            }
            Change::Remove { id } => validators.members.retain(|member| member.id != *id),
            Change::Replace { id, key } => {
                let since = validators.epoch;
                let member = validators.members.iter_mut().find(|member| member.id == *id).unwrap();
                member.key = key.clone();
                member.since = since;
            }
            Change::Rotate { id, key } => {
                let member = validators.members.iter_mut().find(|member| member.id == *id).unwrap();
                member.key = key.clone();
            }
            Change::RotateAdmins(policy) => {
                next.used.extend(policy.keys.iter().map(PublicKey::fingerprint));
                next.admins_ever.extend(policy.keys.iter().map(PublicKey::fingerprint));
                validators.admins = policy.clone();
            }
            Change::Upgrade { protocol } => validators.protocol = *protocol,
            other => panic!("{other:?}"),
        }

        let stays = |name: &str| next.validators.members.iter().any(|member| member.name == name);
        let names = before.members.iter().map(|member| member.name.clone());
        next.left = names.filter(|name| !stays(name)).collect();
        next.opened_at = Sequence(head);
        let number = next.validators.epoch.0;
        self.epochs.push(next);

        // Every connected node learns of the new epoch, even one that leaves.
        for (ordinal, pod) in &self.pods {
            if pod.up && !pod.isolated {
                self.disks.get_mut(ordinal).unwrap().epoch = number;
            }
        }
    }
}
