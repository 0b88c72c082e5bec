//! What happens in a world while time passes.

use super::{Disk, Running, World};
use serde_json::Value;

/// How long a tick lasts.
const TICK_MS: u64 = 5_000;
/// How many sequences a learner copies in a tick.
const COPIED: u64 = 40;

impl World {
    /// Whether the key on a volume can never vote again, as far as the volume knows.
    fn is_key_used(&self, ordinal: usize) -> bool {
        let (Some(disk), Some(epoch)) = (self.disks.get(&ordinal), self.epoch()) else {
            return false;
        };
        let key = disk.key.public_key().fingerprint();
        let known = &self.epochs[usize::try_from(disk.epoch).unwrap()].validators;
        epoch.used.contains(&key) && known.by_key(disk.key.public_key()).is_none()
    }

    /// Controllers, kubelets and nodes do a little of their work.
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
        let named = |one: &&Value| one["name"] == "CRETO_CONTROL_KEY";
        let control = environment.as_array().unwrap().iter().find(named).unwrap();
        let admits = control["value"].as_str().unwrap().to_string();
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
        self.pods.retain(|ordinal, pod| *ordinal < replicas && pod.terminating != Some(0));
        let (pods, disks) = (&self.pods, &mut self.disks);
        self.doomed.retain(|ordinal| {
            let stays = pods.contains_key(ordinal);
            if !stays {
                disks.remove(ordinal);
            }
            stays
        });
        for pod in self.pods.values_mut() {
            pod.terminating = pod.terminating.map(|ticks| ticks.saturating_sub(1));
            if pod.starting > 0 {
                pod.starting -= 1;
                pod.up = pod.starting == 0;
            }
        }
        let quorum = self.quorum();
        let voters = self.voters();
        let epoch = self.epoch().map_or(0, |epoch| epoch.validators.epoch.0);
        let enough = self.participating() >= quorum.q;
        if enough {
            let next = self.head() + 1;
            for ordinal in &voters {
                let disk = self.disks.get_mut(ordinal).unwrap();
                (disk.sequence, disk.epoch) = (next, epoch);
            }
            // Others copy the chain, if the validators let them.
            for (ordinal, disk) in &mut self.disks {
                let up = self.pods.get(ordinal).is_some_and(|pod| pod.up && !pod.isolated);
                let known = self.admitted.contains(&disk.key.public_key().fingerprint());
                if up && known && disk.chain.is_some() && !voters.contains(ordinal) {
                    disk.sequence = (disk.sequence + COPIED).min(next);
                    disk.epoch = if disk.sequence == next { epoch } else { disk.epoch };
                }
            }
        }
        for (ordinal, pod) in &mut self.pods {
            let ready = enough && voters.contains(ordinal);
            pod.ready_since_ms = ready.then(|| pod.ready_since_ms.unwrap_or(self.now_ms));
        }
    }
}
