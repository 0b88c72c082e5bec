//! Builds the [`ClusterView`] that a reconcile would observe of a simulated [`World`].

use super::{Running, World, peer, report};
use crate::{
    cluster::view::{
        AdminKey, Attested, ClusterView, GatewayImage, GenesisConfigMap, JoiningNode, Pod, Report,
        Volume,
    },
    resources::{GATEWAY_API, Key, Kind, MONITORING_API},
};
use cretoai_control::api::{Role, config_hash};
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::Genesis;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

impl World {
    /// Returns the newest epoch that a reachable node can prove. The operator caches none here.
    fn proven_epoch(&self) -> Option<Arc<ProvenEpoch>> {
        let control = self.control.as_ref()?.public_key().fingerprint().to_string();
        let responds = |pod: &Running| pod.up && pod.reachable && pod.admits == control;
        let responding = self.pods.iter().filter(|(_, pod)| responds(pod));
        let epochs = responding.filter_map(|(ordinal, _)| Some(self.disks.get(ordinal)?.epoch));
        let newest = usize::try_from(epochs.max().unwrap_or(0)).unwrap();
        self.epochs.get(newest).cloned().map(Arc::new)
    }

    pub(crate) fn view(&self) -> ClusterView {
        let cluster = self.cluster();
        let revision = self.revision();
        let voters = self.voters();
        let has_quorum = self.participating() >= self.quorum().q;

        // Every workload appears fully rolled out.
        let mut live = self.live.clone();
        for object in live.values_mut() {
            object["metadata"]["uid"] = json!("set-1");
            object["metadata"]["generation"] = json!(1);
            let ready = object.pointer("/spec/replicas").cloned();
            object["status"] = json!({
                "observedGeneration": 1, "updateRevision": revision, "replicas": ready,
                "updatedReplicas": ready, "readyReplicas": ready,
            });
        }

        let volumes = self.disks.iter().map(|(ordinal, disk)| {
            let name = cluster.names.volume(*ordinal);
            (
                *ordinal,
                Volume {
                    class: cluster.spec.storage.storage_class_name.clone(),
                    name,
                    uid: disk.key.public_key().fingerprint().to_string(),
                    cluster_uid: disk.cluster_uid.clone(),
                    size: "10Gi".into(),
                    awaiting_expansion: false,
                    resize_pending_ms: None,
                    capacity: None,
                    pending: false,
                    provisioning_failure: None,
                    owned: disk.owned,
                    terminating: false,
                    retired: disk.retired,
                },
            )
        });

        let pods = self.pods.iter().map(|(ordinal, pod)| {
            let pod = Pod {
                stamp: None,
                name: cluster.names.pod(*ordinal),
                uid: pod.uid.clone(),
                ip: Some([10, 0, 0, u8::try_from(*ordinal).unwrap()].into()),
                revision: Some(pod.revision.clone()),
                running: pod.up,
                ready: pod.up && has_quorum && voters.contains(ordinal),
                terminating: pod.terminating.is_some(),
                deletion_deadline_ms: pod.terminating.map(|_| self.now_ms),
                finalizers: Vec::new(),
                rejoin_at: None,
                failure: None,
                created_ms: Some(pod.created_ms),
                ready_since_ms: pod.ready_since_ms,
                restarts: pod.restarts,
                host: Some(format!("host-{ordinal}")),
                zone: None,
                is_unschedulable: false,
            };
            (*ordinal, pod)
        });

        // In this world, nodes reload a changed node.toml at once.
        let map = live.get(&Key { kind: Kind::ConfigMap, name: cluster.names.config() });
        let config = map.and_then(|map| map["data"]["node.toml"].as_str());
        let config = config.map(|text| config_hash(text).to_string());

        let epoch = self.proven_epoch();
        let mut reports = BTreeMap::new();
        let control = self.control.as_ref().map(|key| key.public_key().fingerprint().to_string());
        for (ordinal, pod) in self.pods.iter().filter(|_| control.is_some()) {
            let name = cluster.names.pod(*ordinal);
            let Some(disk) = self.disks.get(ordinal) else { continue };
            let response = if !pod.up || !pod.reachable {
                Report::Silent("connection refused".into())
            } else if control.as_ref() != Some(&pod.admits) {
                Report::Silent("it admits another control key".into())
            } else if self.genesis.is_some() {
                let mut status = report(&name, disk.sequence, "h");
                status.chain_id.clone_from(&disk.chain);
                status.config.clone_from(&config);
                status.gateway = disk.gateway.map(|key| key.to_string());
                status.guests = self.guests.iter().map(ToString::to_string).collect();
                status.epoch = disk.epoch;
                status.stable = disk.sequence;
                status.role = if disk.chain.is_some() { Role::Validator } else { Role::Waiting };
                status.ready = has_quorum && voters.contains(ordinal);

                let is_connected_to = |name: &str| {
                    !pod.isolated && voters.iter().any(|voter| cluster.names.pod(*voter) == name)
                };
                for peer in &mut status.peers {
                    peer.connected = is_connected_to(&peer.name);
                }
                status.peers.extend(self.others.iter().map(|name| peer(name, disk.sequence)));

                let members = &epoch.as_ref().unwrap().validators.members;
                let accused = members
                    .iter()
                    .filter(|member| self.accused.contains(&member.key.fingerprint()));
                status.suspected = accused.map(|member| member.name.clone()).collect();

                let member = members.iter().find(|member| member.name == name);
                if member.is_some_and(|member| member.key == *disk.key.public_key()) {
                    Report::Status(Box::new(status))
                } else if member.is_some() || *ordinal < cluster.replicas {
                    let key = disk.key.public_key().clone();
                    Report::JoiningNode(Box::new(JoiningNode { key, status }))
                } else {
                    continue;
                }
            } else {
                let chain = cluster.chain();
                Report::Attested(Attested {
                    key: disk.key.public_key().clone(),
                    possession: disk.key.sign(&Genesis::possession_message(&chain, &name)),
                    chain_id: disk.chain.clone(),
                    version: "0.9.0".into(),
                    measured: None,
                })
            };
            reports.insert(*ordinal, response);
        }

        ClusterView {
            gateway_key: self.gateway.as_ref().map(|key| key.public_key().fingerprint()),
            control_key: Ok(self.control.as_ref().map(|key| key.public_key().fingerprint())),
            control_key_terminating: false,
            admin_key: self.admin.as_ref().map_or(
                AdminKey::Missing,
                |(key, created_for, owned)| AdminKey::Present {
                    key: key.public_key().clone(),
                    created_for: created_for.clone(),
                    owned: *owned,
                },
            ),
            genesis: self.genesis.as_ref().map_or(
                GenesisConfigMap::Missing,
                |(genesis, created_for, owned)| GenesisConfigMap::Present {
                    genesis: Arc::clone(genesis),
                    stored: true,
                    created_for: created_for.clone(),
                    owned: *owned,
                    validators: self.noted.clone(),
                    image: self.noted_image.clone(),
                },
            ),
            ceremony: self.ceremony.clone(),
            epoch,
            volumes: volumes.collect(),
            live,
            apis: [MONITORING_API, GATEWAY_API].into(),
            pods: pods.collect(),
            foreign_pods: Vec::new(),
            restored_from: None,
            noted_safeguards: self.noted_safeguards.clone(),
            bootstrap_version: None,
            gateway_remains: false,
            storage: BTreeMap::new(),
            histories: BTreeMap::new(),
            recovery_backup: None,
            pods_refused: None,
            gateway_failure: None,
            gateway_warnings: None,
            gateway_image: GatewayImage::Supported,
            has_several_zones: false,
            lacks_zones: false,
            missing_class: None,
            reconfiguration_failed: false,
            awaits_client_list: false,
            reports,
            polled_ms: self.now_ms..self.now_ms,
            cluster,
        }
    }
}
