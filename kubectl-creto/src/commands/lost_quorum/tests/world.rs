//! A cluster in memory for the tests of `restore --lost-quorum`: its volumes, its bucket, and the
//! operator's part in replacing a chain.
//!
//! It panics if the command deletes the last copy of a record that the user has not given up.

use super::super::environment::{Environment, Objects, Proof};
use crate::{error::Error, recovery_file::failed, snapshot::Snapshot};
use age::secrecy::SecretString;
use cretoai_control::api::{NodeStatus, Role};
use cretoai_crds::{CretoCluster, Restored, replacement::Replacement};
use cretoai_types::Hash;
use k8s_openapi::{api::core::v1::PersistentVolumeClaim, jiff::Timestamp};
use kube::ResourceExt;
use serde_json::{Value, json};
use std::{
    cell::{RefCell, RefMut},
    collections::BTreeMap,
    time::Duration,
};

pub(super) const TIME: &str = "2027-01-03T18:00:00Z";

/// A volume claim and its content.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    uid: u32,
    /// Whether it has a validator's key. A recreated one has none.
    pub(super) has_key: bool,
    /// The last record on the volume. A volume without a key that is at the restore point has none.
    pub(super) last: u64,
    pub(super) is_reachable: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    pub(super) id: String,
    /// The chain that it continues, and the last restored record.
    pub(super) origin: Option<(String, u64)>,
    /// `status.sequence`.
    pub(super) sequence: u64,
}

impl Chain {
    pub(super) fn start(&self) -> u64 {
        self.origin.as_ref().map_or(0, |(_, sequence)| *sequence)
    }
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) resource: Value,
    pub(super) quorum: usize,
    pub(super) chain: Option<Chain>,
    pub(super) disks: Vec<Option<Disk>>,
    has_stateful_set: bool,
    has_pods: bool,
    has_genesis: bool,
    /// The last record of each chain that has a backup.
    pub(super) bucket: BTreeMap<String, u64>,
    pub(super) is_bucket_away: bool,
    /// Whether the validators cannot reach each other, although they respond.
    pub(super) is_partitioned: bool,
    /// Whether the fence keeps the validators apart, as where NetworkPolicies are enforced.
    pub(super) enforces_policies: bool,
    /// The number of calls of the environment after which the command is killed.
    pub(super) calls_left: Option<u32>,
    /// The validators become reachable while a backup runs.
    pub(super) returns_during_backup: bool,
    /// The user declines the first question that contains this.
    pub(super) declines: Option<String>,
    pub(super) questions: Vec<String>,
    /// The first record of a tail that stays in the bucket.
    pub(super) withheld_from: Option<u64>,
    /// The first record of each proof.
    pub(super) proofs: Vec<u64>,
    pub(super) deleted_claims: usize,
    /// The pods that any run has named with --lost since the quorum was lost.
    pub(super) named_lost: Vec<String>,
    elapsed: Duration,
    next_id: u32,
}

/// Applies a JSON merge patch.
pub(super) fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return target.clone_from(patch) };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in fields {
        if value.is_null() {
            target.as_object_mut().unwrap().remove(key);
        } else {
            merge(&mut target[key], value);
        }
    }
}

fn condition(kind: &str, is_true: bool, reason: &str) -> Value {
    let status = if is_true { "True" } else { "False" };
    json!({ "type": kind, "status": status, "reason": reason, "message": reason, "lastTransitionTime": TIME })
}

impl State {
    pub(super) fn cluster(&self) -> CretoCluster {
        serde_json::from_value(self.resource.clone()).unwrap()
    }

    fn new_disk(&mut self, has_key: bool, last: u64) -> Option<Disk> {
        self.next_id += 1;
        Some(Disk { uid: self.next_id, has_key, last, is_reachable: true })
    }

    /// Starts a chain on new volumes, from the backups of `origin` if that is given.
    pub(super) fn start_chain(&mut self, origin: Option<String>) {
        let origin = origin.map(|id| (id.clone(), self.bucket[&id]));
        let chain = Chain { id: format!("{:064}", self.next_id), origin, sequence: 0 };
        self.disks = (0..self.disks.len()).map(|_| self.new_disk(true, chain.start())).collect();
        self.chain = Some(Chain { sequence: chain.start(), ..chain });
        self.has_stateful_set = true;
        self.has_pods = true;
        self.has_genesis = true;
    }

    /// Decides further records on all validators.
    pub(super) fn write(&mut self, records: u64) {
        let chain = self.chain.as_mut().unwrap();
        chain.sequence += records;
        self.disks.iter_mut().flatten().for_each(|disk| disk.last = chain.sequence);
    }

    fn responding(&self) -> impl Iterator<Item = &Disk> {
        self.disks.iter().flatten().filter(|disk| self.has_pods && disk.is_reachable)
    }

    /// Stores what the reachable validators have. Fails if none has a record of this chain.
    pub(super) fn back_up(&mut self) -> Result<(), Error> {
        let chain = self.chain.clone().unwrap();
        let last = self.responding().filter(|disk| disk.has_key).map(|disk| disk.last).max();
        let last = last.filter(|last| *last > chain.start() && !self.is_bucket_away);
        let last = last.ok_or_else(|| failed("the backup has timed out"))?;
        let end = self.bucket.entry(chain.id).or_default();
        *end = last.max(*end);
        Ok(())
    }

    fn replacement(&self) -> Option<Replacement> {
        let replacement = Replacement::of(&self.cluster());
        replacement.filter(|replacement| {
            self.chain.as_ref().is_none_or(|chain| chain.id == replacement.chain_id)
        })
    }

    /// Returns true if a quorum of validators can reach each other.
    fn decides(&self) -> bool {
        let is_apart =
            self.is_partitioned || self.enforces_policies && self.replacement().is_some();
        !is_apart && self.responding().filter(|disk| disk.has_key).count() >= self.quorum
    }

    /// Does what the operator and Kubernetes would, and writes the status.
    pub(super) fn reconcile(&mut self) {
        let replacement = self.replacement();
        let is_deleting =
            replacement.as_ref().is_some_and(|replacement| replacement.verified.is_some());
        let is_gone =
            !self.has_stateful_set && !self.has_genesis && self.disks.iter().all(Option::is_none);
        self.chain.take_if(|_| is_deleting && is_gone);

        if self.chain.is_none() {
            let requested =
                self.cluster().spec.bootstrap.and_then(|bootstrap| bootstrap.recovery.chain_id);
            let awaited = replacement.map(|replacement| replacement.chain_id);
            if requested.is_some() && (awaited.is_none() || awaited == requested) {
                self.start_chain(requested);
                return self.reconcile();
            }
            let mut conditions = vec![condition("Ready", false, "NotBorn")];
            let waits = condition("EarlierLedger", true, "WaitingForRestore");
            conditions.extend(awaited.is_none().then_some(waits));
            self.resource["status"] = json!({ "conditions": conditions });
            return;
        }

        let chain = self.chain.clone().unwrap();
        self.has_genesis |= !is_deleting && self.responding().next().is_some();
        if self.has_genesis && !is_deleting {
            self.has_stateful_set = true;
            self.has_pods = true;
            for ordinal in 0..self.disks.len() {
                if self.disks[ordinal].is_none() {
                    self.disks[ordinal] = self.new_disk(false, chain.start());
                }
            }
        }

        let quorum = match () {
            () if is_deleting => "WaitingForDeletion",
            () if !self.has_genesis => "GenesisMissing",
            () if self.decides() => "QuorumParticipates",
            () => "QuorumLost",
        };
        let is_fenced = replacement.is_some() && !is_deleting && self.has_genesis;
        let ready = if is_fenced { "ReplacingChain" } else { quorum };

        let members = (0..self.disks.len())
            .map(|id| json!({ "name": format!("prod-{id}"), "nodeId": id, "role": "Validator" }));
        let restored = chain
            .origin
            .map(|(id, sequence)| json!({ "chainId": id, "sequence": sequence, "time": TIME }));
        self.resource["status"] = json!({
            "bootstrapped": true, "chainId": chain.id, "sequence": chain.sequence,
            "restored": restored, "members": Vec::from_iter(members),
            "quorum": {
                "size": self.disks.len(), "required": self.quorum, "participating": 0,
                "faultTolerance": 0,
            },
            "conditions": [
                condition("Ready", ready == "QuorumParticipates", ready),
                condition("QuorumAvailable", quorum == "QuorumParticipates", quorum),
            ],
        });
    }

    fn claims(&self) -> Vec<PersistentVolumeClaim> {
        let claims = self.disks.iter().enumerate().filter_map(|(ordinal, disk)| {
            let uid = disk.as_ref()?.uid.to_string();
            let metadata = json!({ "name": format!("data-prod-{ordinal}"), "uid": uid });
            Some(json!({ "metadata": metadata, "spec": { "volumeName": "pv" } }))
        });
        claims.map(|claim| serde_json::from_value(claim).unwrap()).collect()
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let chain = self.chain.clone().unwrap_or_default();
        let is_fenced = self.replacement().is_some();
        let mut pods = BTreeMap::new();
        let mut node_statuses = BTreeMap::new();
        let decides = self.decides();

        for (ordinal, disk) in self.disks.iter().enumerate() {
            let Some(disk) = disk.as_ref().filter(|_| self.has_pods) else { continue };
            let name = format!("prod-{ordinal}");
            let node = NodeStatus {
                chain_id: Some(chain.id.clone()),
                role: if disk.has_key { Role::Validator } else { Role::Learner },
                // A node keeps its last 20 records.
                first: if disk.has_key { disk.last.saturating_sub(19) } else { disk.last + 1 },
                sequence: disk.last,
                ready: disk.has_key && decides,
                gateway: is_fenced.then(|| Hash::ZERO.to_string()),
                ..NodeStatus::default()
            };
            let pod = json!({ "metadata": { "name": name }, "status": { "phase": "Running" } });
            pods.insert(name.clone(), serde_json::from_value(pod).unwrap());
            node_statuses.insert(name, disk.is_reachable.then_some(node).ok_or("timeout".into()));
        }

        Snapshot {
            used_bytes: Vec::new(),
            now: TIME.parse().unwrap(),
            flags: String::new(),
            connection_flags: String::new(),
            cluster: self.cluster(),
            operator: Err(String::new()),
            pods: Ok(pods),
            other_pods: Vec::new(),
            claims: Ok(self.claims()),
            backups: Ok(Vec::new()),
            node_statuses,
        }
    }

    /// Deletes a claim. It panics if that has the last copy of a record, and was not given up.
    fn delete_claim(&mut self, claim: &PersistentVolumeClaim) {
        let ordinal: usize = claim.name_any().rsplit('-').next().unwrap().parse().unwrap();
        let is_same = |disk: &mut Disk| claim.uid() == Some(disk.uid.to_string());
        let Some(disk) = self.disks[ordinal].take_if(is_same) else { return };

        let chain = self.chain.as_ref().unwrap();
        let stored = self.bucket.get(&chain.id).copied().unwrap_or(chain.start());
        let is_given_up = self.named_lost.contains(&format!("prod-{ordinal}"));
        assert!(disk.last <= stored || is_given_up, "{disk:?} had the last copy: {self:?}");
        self.deleted_claims += 1;
    }
}

pub(super) struct World(pub(super) RefCell<State>);

impl World {
    /// Returns a ledger with 30 records, all of which the bucket has.
    pub(super) fn new(validators: usize, quorum: usize) -> Self {
        let resource = json!({
            "metadata": { "name": "prod", "namespace": "team", "uid": "u" },
            "spec": {
                "replicas": validators,
                "backup": { "destination": { "s3": { "bucket": "chains" } } },
            },
        });
        let mut state =
            State { resource, quorum, disks: vec![None; validators], ..State::default() };
        state.start_chain(None);
        state.write(30);
        state.back_up().unwrap();
        state.reconcile();
        Self(RefCell::new(state))
    }

    pub(super) fn state(&self) -> RefMut<'_, State> {
        self.0.borrow_mut()
    }

    /// Begins a call of the command. A killed command changes nothing more.
    fn call(&self) -> Result<RefMut<'_, State>, Error> {
        let mut state = self.state();
        if let Some(left) = state.calls_left {
            state.calls_left = Some(left.checked_sub(1).ok_or_else(|| failed("killed"))?);
        }
        Ok(state)
    }
}

impl Environment for World {
    type Bucket = ();

    async fn cluster(&self) -> Result<CretoCluster, Error> {
        Ok(self.call()?.cluster())
    }

    async fn observe(&self) -> Result<(Snapshot, Vec<PersistentVolumeClaim>), Error> {
        self.call().map(|state| (state.snapshot(), state.claims()))
    }

    async fn objects(&self) -> Result<Objects, Error> {
        self.call().map(|state| Objects { claims: state.claims(), ..Objects::default() })
    }

    async fn patch(&self, patch: Value) -> Result<(), Error> {
        let mut state = self.call()?;
        let is_request = patch["spec"]["bootstrap"].is_object();
        assert!(!is_request || state.chain.is_none(), "the API server refuses {patch}");
        merge(&mut state.resource, &patch);
        Ok(())
    }

    fn confirm(&self, question: &str) -> Result<(), Error> {
        let mut state = self.call()?;
        if state.declines.take_if(|words| question.contains(&**words)).is_some() {
            return Err(Error::NotConfirmed);
        }
        state.questions.push(question.into());
        Ok(())
    }

    fn passphrase(&self) -> Result<SecretString, Error> {
        self.call().map(|_| "passphrase".into())
    }

    async fn open_bucket(&self, _: &CretoCluster, _: &SecretString) -> Result<(), Error> {
        self.call().map(drop)
    }

    async fn close_bucket(&self) {}

    async fn back_up(&self) -> Result<(), Error> {
        let mut state = self.call()?;
        if state.returns_during_backup {
            state.disks.iter_mut().flatten().for_each(|disk| disk.is_reachable = true);
        }
        state.back_up()
    }

    async fn prove(
        &self,
        (): &(),
        _: &CretoCluster,
        chain_id: &str,
        origin: Option<&Restored>,
        first: u64,
    ) -> Result<Proof, Error> {
        let mut state = self.call()?;
        let mut chains = [chain_id].into_iter().chain(origin.map(|origin| &*origin.chain_id));
        let found = chains.find_map(|id| Some((id, *state.bucket.get(id)?)));
        let (id, end) =
            found.filter(|_| !state.is_bucket_away).ok_or_else(|| failed("no backup"))?;

        state.proofs.push(first);
        let records = first.min(end)..=end;
        let time = TIME.parse::<Timestamp>().ok();
        let withheld_from = state.withheld_from;
        Ok(Proof { chain_id: id.into(), records, time, withheld_from, questions: Vec::new() })
    }

    async fn prepare_restore(&self) -> Result<(), Error> {
        self.call().map(drop)
    }

    async fn delete(&self, objects: &Objects) -> Result<(), Error> {
        self.call()?.has_stateful_set = false;
        self.call()?.has_pods = false;
        for claim in &objects.claims {
            self.call()?.delete_claim(claim);
        }
        self.call()?.has_genesis = false;
        // The command may be killed before the operator notices.
        self.call().map(drop)
    }

    async fn resubmit(&self) -> Result<(), Error> {
        self.call().map(drop)
    }

    fn elapsed(&self) -> Duration {
        self.state().elapsed
    }

    /// The operator acts while the command sleeps. Time passes quickly, so that waits are short.
    async fn sleep(&self, duration: Duration) {
        if let Ok(mut state) = self.call() {
            state.elapsed += duration * 50;
            state.reconcile();
        }
    }
}
