//! Advances the time of a simulated [`World`]: what controllers, kubelets and nodes do between two
//! reconciles.

use super::{Disk, Running, World};
use serde_json::Value;

/// How long a tick lasts.
const TICK_MS: u64 = 5_000;
/// How many records a learner, a node that does not vote yet, copies in a tick.
const COPIED_PER_TICK: u64 = 40;

impl World {
    /// Returns true if the key on a volume can never vote again, as far as its node knows.
    fn is_key_used(&self, ordinal: usize) -> bool {
        let (Some(disk), Some(epoch)) = (self.disks.get(&ordinal), self.epoch()) else {
            return false;
        };
        let key = disk.key.public_key().fingerprint();
        let known = &self.epochs[usize::try_from(disk.epoch).unwrap()].validators;
        epoch.used.contains(&key) && known.by_key(disk.key.public_key()).is_none()
    }

    /// Advances time by one tick.
    pub(crate) fn tick(&mut self) {
        self.now_ms += TICK_MS;

        let Some(set) = self.stateful_set().cloned() else { return };
        let replicas =
            usize::try_from(set.pointer("/spec/replicas").unwrap().as_u64().unwrap()).unwrap();
        let uid = set
            .pointer("/spec/volumeClaimTemplates/0/metadata/labels/cretoai.io~1cluster-uid")
            .unwrap()
            .as_str()
            .unwrap()
            .to_string();
        let revision = self.revision().unwrap();
        let environment = set.pointer("/spec/template/spec/containers/0/env").unwrap();
        let is_control_key = |variable: &&Value| variable["name"] == "CRETO_CONTROL_KEY";
        let control = environment.as_array().unwrap().iter().find(is_control_key).unwrap();
        let admits = control["value"].as_str().unwrap().to_string();

        // The StatefulSet controller creates the missing volumes and pods.
        for ordinal in 0..replicas {
            if !self.disks.contains_key(&ordinal) {
                let disk = Disk {
                    cluster_uid: Some(uid.clone()),
                    key: self.fresh_key(),
                    chain: None,
                    sequence: 0,
                    next: None,
                    epoch: 0,
                    owned: false,
                    retired: false,
                    gateway: None,
                };
                self.disks.insert(ordinal, disk);
            }
            if !self.pods.contains_key(&ordinal) {
                if self.is_key_used(ordinal) {
                    let fresh = self.fresh_key();
                    let disk = self.disks.get_mut(&ordinal).unwrap();
                    disk.key = disk.next.take().unwrap_or(fresh);
                }
                let uid = format!("pod-{}", self.fresh());
                self.pods.insert(
                    ordinal,
                    Running {
                        uid,
                        revision: revision.clone(),
                        up: false,
                        admits: admits.clone(),
                        reachable: true,
                        isolated: false,
                        starting: 2,
                        terminating: None,
                        created_ms: self.now_ms,
                        ready_since_ms: None,
                        restarts: 0,
                    },
                );
            }
        }

        // Surplus and terminated pods disappear, and with them the volumes that were deleted.
        self.pods.retain(|ordinal, pod| *ordinal < replicas && pod.terminating != Some(0));
        let (pods, disks) = (&self.pods, &mut self.disks);
        self.doomed.retain(|ordinal| {
            let stays = pods.contains_key(ordinal);
            if !stays {
                disks.remove(ordinal);
            }
            stays
        });

        // The kubelets start and stop containers.
        for pod in self.pods.values_mut() {
            pod.terminating = pod.terminating.map(|ticks| ticks.saturating_sub(1));
            if pod.starting > 0 {
                pod.starting -= 1;
                pod.up = pod.starting == 0;
            }
        }

        // With a quorum, the chain grows by one record.
        let quorum = self.quorum();
        let voters = self.voters();
        let epoch = self.epoch().map_or(0, |epoch| epoch.validators.epoch.0);
        let has_quorum = self.participating() >= quorum.q;
        if has_quorum {
            let next = self.head() + 1;
            for ordinal in &voters {
                let disk = self.disks.get_mut(ordinal).unwrap();
                disk.sequence = next;
                disk.epoch = epoch;
            }

            // Learners copy the chain, if the validators admit them.
            for (ordinal, disk) in &mut self.disks {
                let up = self.pods.get(ordinal).is_some_and(|pod| pod.up && !pod.isolated);
                let known = self.admitted.contains(&disk.key.public_key().fingerprint());
                if up && known && disk.chain.is_some() && !voters.contains(ordinal) {
                    disk.sequence = (disk.sequence + COPIED_PER_TICK).min(next);
                    disk.epoch = if disk.sequence == next { epoch } else { disk.epoch };
                }
            }
        }

        for (ordinal, pod) in &mut self.pods {
            let ready = has_quorum && voters.contains(ordinal);
            pod.ready_since_ms = ready.then(|| pod.ready_since_ms.unwrap_or(self.now_ms));
        }
    }
}
