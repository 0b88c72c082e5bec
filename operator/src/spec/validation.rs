//! Turns a CretoCluster into a [`Cluster`], or names its first invalid field and the fix.

use super::{Cluster, placement};
use crate::names::Names;
use cretoai_control::{api::decode_base64, keys::MlDsa87, peer_address::PeerAddress};
use cretoai_crds::{
    AdminSigner, CretoCluster, CretoClusterSpec, CretoClusterStatus, ExternalMember, Members,
    PROTOCOL_VERSION, ownership, recovery_file,
    replacement::Replacement,
    safeguards::{self, BackupEncryption, Omission, Resolved},
};
use cretoai_roster::budget::ACCEPT_DISRUPTION;
use cretoai_types::{
    FaultModel, Genesis, GenesisMember, MAX_MEMBERS, PublicKey, Quorum, Signature, Verifier,
};
use std::net::SocketAddrV4;

/// The longest name of a cluster that leaves room for the names of its pods.
const MAX_NAME_LENGTH: usize = 40;
/// The protocol version that is assumed while the status has none. It is the version of a chain's
/// rules and formats, and not that of the software.
const FIRST_PROTOCOL: u32 = 1;

/// The reason why a spec is invalid. The operator then only reports it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// An object without name, namespace or UID does not come from an API server.
    #[error("the CretoCluster has no {0}; it did not come from an API server")]
    Unnamed(&'static str),
    /// No chain can have this number of replicas.
    #[error(
        "spec.replicas is {0}, but must be 1 (development) or 3 to 31; set 4, the least that \
        tolerates one faulty node"
    )]
    Replicas(i32),
    /// The signer's public key is malformed.
    #[error(
        "spec.keys.admin.signer.publicKey is not the base64 of {} bytes; write the ML-DSA-87 \
        public key of the signer",
        PublicKey::SIZE
    )]
    SignerKey,
    /// The admin key's Secret is that of another key, which does not outlive the CretoCluster as
    /// the admin key has to.
    #[error(
        "spec.keys.admin.secretName is {0}, which has another key of this cluster and is deleted \
        with it; name a Secret of yours"
    )]
    AdminSecret(String),
    /// The spec has fields that a chain of several owners cannot use.
    #[error(
        "spec.members.chain cannot be combined with spec.api, spec.bootstrap, \
        spec.keys.admin.replaces or replacesSigner: a gateway compares more nodes than one owner \
        has, and one owner alone can neither restore a chain nor replace an admin key; remove the \
        other field"
    )]
    Members,
    /// A new chain of several owners would serve anybody, and the spec does not accept that.
    #[error(
        "a chain of several owners has no gateway, so every pod of this namespace could read and \
        write it, in the clear; set spec.api.disabled to true to accept that"
    )]
    OpenAccess,
    /// An owner expels itself. Once it has left, it could not submit the reconfiguration that
    /// removes its own admin key.
    #[error(
        "spec.members.expels must name another owner; to leave the chain, have one of the others \
        name you"
    )]
    Expels,
    /// An address is not valid, so that no node would start with it.
    #[error(
        "{0:?} in spec.members is not an address with a port from 1 to 65535; write \
        spec.members.address as 203.0.113.7:9001, and spec.members.peers as \
        /dns/creto.bob.example/udp/9001/quic or /ip4/192.0.2.1/udp/9001/quic"
    )]
    Address(String),
    /// A machine outside of Kubernetes that cannot be a validator under this name and key.
    #[error(
        "{name:?} in spec.members.external is the name of a pod or is there twice, or its key and \
        proof do not fit it; `cretoai-node keys prove --chain {chain}` on that machine prints the \
        whole entry, and node.id in its node.toml is the name"
    )]
    External {
        /// The name of the machine.
        name: String,
        /// The name of the chain, which the proof is about.
        chain: String,
    },
    /// Pods and external machines add up to a number of validators that no chain can have.
    #[error(
        "spec.replicas and spec.members.external make {0} validators, and a chain starts with 1 or \
        3 to {MAX_MEMBERS}; change one of the two"
    )]
    Count(usize),
    /// The gateway could confirm nothing, because it would reach too few validators.
    #[error(
        "the gateway needs matching responses from {needed} validators, and reaches only the \
        {pods} pods; raise spec.replicas, remove a part of spec.members.external, or set \
        spec.api.disabled to true"
    )]
    Gateway {
        /// The number of validators whose responses have to match.
        needed: usize,
        /// The number of validators that are pods.
        pods: usize,
    },
    /// An affinity in `spec.placement` that a pod cannot have.
    #[error(
        "spec.placement.{0}.affinity is not valid: {1}; see `kubectl explain pod.spec.affinity`"
    )]
    Affinity(String, String),
    /// The spec leaves out fields that protect the ledger on its volumes.
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    Omissions(Vec<Omission>),
    /// The pinned protocol version is malformed. Ignoring it would upgrade the chain irreversibly.
    #[error("the annotation {PROTOCOL_VERSION} is {0:?}; write a number, such as \"3\"")]
    Protocol(String),
    /// The name is too long for the names of its pods.
    #[error("metadata.name {0:?} has more than 40 characters; choose a shorter name")]
    Name(String),
}

impl Cluster {
    /// Validates `cluster`, and fills in its defaults.
    ///
    /// # Errors
    /// The first invalid field, with the fix.
    pub fn new(cluster: &CretoCluster) -> Result<Self, SpecError> {
        let name = cluster.metadata.name.clone().ok_or(SpecError::Unnamed("name"))?;
        let namespace =
            cluster.metadata.namespace.clone().ok_or(SpecError::Unnamed("namespace"))?;
        let uid = cluster.metadata.uid.clone().ok_or(SpecError::Unnamed("uid"))?;
        if name.len() > MAX_NAME_LENGTH {
            return Err(SpecError::Name(name));
        }

        let replicas = replica_count(&cluster.spec)?;

        // Fills in the defaults. A field that protects a running ledger, such as its list of
        // clients, must not fall back to a default, so leaving it out is an error.
        let resolved = safeguards::resolve(cluster);
        if !resolved.omissions.is_empty() {
            return Err(SpecError::Omissions(resolved.omissions));
        }
        let mut spec = without_pending_key(&resolved);
        check_members(&spec, &name)?;

        let names = Names::new(namespace, name);
        let external = external_validators(spec.external(), &names)?;
        let status = cluster.status.as_ref();
        check_validator_count(&spec, status, replicas, external.len())?;
        check_gateway_reach(&spec, status, replicas, external.len())?;
        check_open_access(&resolved.portable, status)?;

        check_admin_secret(&spec, &names)?;
        let signer = cluster.spec.keys.signer();
        let signer_key =
            signer.map(|signer| key_of(signer).ok_or(SpecError::SignerKey)).transpose()?;

        let generation = cluster.metadata.generation.unwrap_or_default();
        let annotation = |name: &str| cluster.metadata.annotations.as_ref()?.get(name);
        let pinned = annotation(PROTOCOL_VERSION)
            .map(|text| text.trim().parse().map_err(|_| SpecError::Protocol(text.clone())));

        let placement_fault = replace_invalid_affinities(&mut spec, status)?;

        Ok(Self {
            placement_fault,
            names,
            uid,
            generation,
            spec,
            portable_spec: resolved.portable,
            safeguards: resolved.safeguards,
            generated_key: resolved.generated_key,
            key_is_pending: resolved.key_is_pending,
            recovery_file: annotation(recovery_file::ANNOTATION)
                .and_then(|text| serde_json::from_str(text).ok()),
            replacement: Replacement::of(cluster),
            ownership_fault: ownership::fault(cluster),
            replicas,
            external,
            signer_key,
            accepts_disruption: annotation(ACCEPT_DISRUPTION)
                .is_some_and(|text| text.parse::<i64>() == Ok(generation)),
            protocol: pinned.transpose()?,
            status: cluster.status.clone().unwrap_or_default(),
        })
    }
}

/// Returns `spec.replicas`, if a cluster can have that many pods.
fn replica_count(spec: &CretoClusterSpec) -> Result<usize, SpecError> {
    match spec.replicas {
        // No chain starts with two validators, but `spec.members` may add more to two pods.
        2 if spec.members.is_some() => Ok(2),
        count @ (1 | 3..=31) => usize::try_from(count).map_err(|_| SpecError::Replicas(count)),
        other => Err(SpecError::Replicas(other)),
    }
}

/// Refuses to start a chain of several owners until the spec states that it has no gateway.
///
/// A running chain only gets a warning, because the other owners need its operator's signatures.
fn check_open_access(
    portable: &CretoClusterSpec,
    status: Option<&CretoClusterStatus>,
) -> Result<(), SpecError> {
    let is_running = status.is_some_and(|status| status.bootstrapped);
    if portable.owners().is_some() && portable.api.is_none() && !is_running {
        return Err(SpecError::OpenAccess);
    }
    Ok(())
}

/// Checks `spec.members` of the cluster `name`, apart from its external machines.
fn check_members(spec: &CretoClusterSpec, name: &str) -> Result<(), SpecError> {
    // A gateway compares more nodes than one of several owners has, and one owner alone can neither
    // restore the chain nor replace an admin key.
    let needs_sole_owner =
        spec.api.is_some() || spec.bootstrap.is_some() || spec.keys.replaces_admin();
    let is_shared = spec.owners().is_some();
    if is_shared && needs_sole_owner {
        return Err(SpecError::Members);
    }

    let Some(members) = &spec.members else { return Ok(()) };
    // An owner has the name of its CretoCluster.
    if members.expels.as_deref() == Some(name) {
        return Err(SpecError::Expels);
    }
    if let Some(address) = invalid_address(members) {
        return Err(SpecError::Address(address.to_owned()));
    }
    Ok(())
}

/// Checks that `pods` and external `machines` add up to a number of validators that a chain can
/// have. A shared chain is not checked, because the spec does not count the other owners' nodes.
fn check_validator_count(
    spec: &CretoClusterSpec,
    status: Option<&CretoClusterStatus>,
    pods: usize,
    machines: usize,
) -> Result<(), SpecError> {
    if spec.owners().is_some() {
        return Ok(());
    }

    // The genesis lists a chain's first validators. That of a restored chain has only the pods.
    let is_restored =
        spec.bootstrap.is_some() || status.is_some_and(|status| status.restored.is_some());
    let in_genesis = if is_restored { pods } else { pods + machines };

    // The protocol has two validators only as a step between one and three. Two tolerate no fault,
    // because a decision needs both.
    if in_genesis == 2 {
        return Err(SpecError::Count(in_genesis));
    }
    if pods + machines > MAX_MEMBERS {
        return Err(SpecError::Count(pods + machines));
    }
    Ok(())
}

/// Checks that a gateway, which reaches the `pods` but no external `machines`, reaches enough
/// validators to confirm a response. It trusts no single one, and compares their responses.
fn check_gateway_reach(
    spec: &CretoClusterSpec,
    status: Option<&CretoClusterStatus>,
    pods: usize,
    machines: usize,
) -> Result<(), SpecError> {
    let protocol = status.and_then(|status| status.protocol_version);
    let protocol =
        protocol.and_then(|version| u32::try_from(version).ok()).unwrap_or(FIRST_PROTOCOL);

    // `w` is the size of a weak quorum: so many validators that at least one of them is honest.
    let needed = Quorum::of_protocol(pods + machines, FaultModel::Byzantine, protocol).w;
    if spec.api.is_some() && needed > pods {
        return Err(SpecError::Gateway { needed, pods });
    }
    Ok(())
}

/// Checks that the admin key is not in a Secret that is deleted with the CretoCluster.
fn check_admin_secret(spec: &CretoClusterSpec, names: &Names) -> Result<(), SpecError> {
    let operator_secrets = [names.control_key(), names.gateway_key()];
    let admin = spec.keys.admin.as_ref().and_then(|admin| admin.secret_name.as_ref());
    match admin {
        Some(secret) if operator_secrets.contains(secret) => {
            Err(SpecError::AdminSecret(secret.clone()))
        }
        _ => Ok(()),
    }
}

/// Replaces each invalid affinity in `spec` with the last valid one, and returns a message about
/// the first. An invalid affinity is an error only if `status` does not record the valid ones.
fn replace_invalid_affinities(
    spec: &mut CretoClusterSpec,
    status: Option<&CretoClusterStatus>,
) -> Result<Option<String>, SpecError> {
    let recorded = status.filter(|status| placement::is_recorded(status));
    let accepted = recorded.and_then(|status| status.accepted_affinities.as_ref());
    let Some((component, message)) = placement::keep_accepted(spec, accepted) else {
        return Ok(None);
    };

    let error = SpecError::Affinity(component.into(), message);
    if recorded.is_none() {
        return Err(error);
    }
    Ok(Some(format!("{error}; until then, those pods keep their last valid affinity")))
}

/// Returns the spec with its defaults, without any use of a generated key that is not saved yet.
///
/// Unencrypted backups go on without the key. Otherwise the schedule is suspended and the archiver
/// is turned off, so that nothing is uploaded.
fn without_pending_key(resolved: &Resolved) -> CretoClusterSpec {
    let mut spec = resolved.effective.clone();
    if !resolved.key_is_pending {
        return spec;
    }
    let Some(backup) = spec.backup.as_mut() else { return spec };

    if resolved.safeguards.backups == Some(BackupEncryption::Unencrypted) {
        // The backups go on as they were, because a gap in them would be worse.
        backup.destination.encryption_secret = None;
    } else {
        backup.suspend = true;
        backup.continuous = None;
    }
    spec
}

/// Decodes the public key that the spec gives for a signer.
pub(crate) fn key_of(signer: &AdminSigner) -> Option<PublicKey> {
    PublicKey::from_slice(&decode_base64(&signer.public_key)?)
}

/// Parses the validators on machines outside of Kubernetes.
///
/// Each needs a unique name that no pod can have, a unique key, and a proof that it holds the key.
fn external_validators(
    listed: &[ExternalMember],
    names: &Names,
) -> Result<Vec<GenesisMember>, SpecError> {
    let chain = names.chain();
    let mut machines: Vec<GenesisMember> = Vec::new();
    for ExternalMember { name, public_key, proof } in listed {
        let key = decode_base64(public_key).and_then(|bytes| PublicKey::from_slice(&bytes));
        let proof = decode_base64(proof).and_then(|bytes| Signature::from_slice(&bytes));
        let message = Genesis::possession_message(&chain, name);
        let proven = key.zip(proof).filter(|(key, proof)| MlDsa87.verify(key, &message, proof));

        let is_pod = name.starts_with(&format!("{}-", names.cluster));
        let is_new =
            |key: &PublicKey| machines.iter().all(|other| other.name != *name && other.key != *key);
        let accepted = proven.filter(|(key, _)| !is_pod && is_new(key));
        let Some((key, proof)) = accepted else {
            return Err(SpecError::External { name: name.clone(), chain });
        };
        machines.push(GenesisMember { name: name.clone(), key, proof });
    }
    Ok(machines)
}

/// Returns the first invalid address. The rules of the CRD check only its form.
fn invalid_address(members: &Members) -> Option<&str> {
    let is_own = |text: &&str| {
        let address = text.parse::<SocketAddrV4>();
        address.is_ok_and(|address| address.port() != 0 && !address.ip().is_unspecified())
    };
    let is_peer = |text: &&str| text.parse::<PeerAddress>().is_ok();

    let own = members.address.as_deref().filter(|text| !is_own(text));
    own.or_else(|| members.peers.iter().map(String::as_str).find(|text| !is_peer(text)))
}

#[cfg(test)]
mod tests {
    use super::{Cluster, SpecError};
    use crate::testing::{key, resource};
    use cretoai_control::api::encode_base64;
    use cretoai_types::Genesis;
    use serde_json::{Value, json};

    #[test]
    fn a_signer_has_a_public_key() {
        let signer = json!({ "url": "https://signer", "publicKey": "AAAA" });
        let keys = json!({ "admin": { "signer": signer } });
        let cluster = Cluster::new(&resource(json!({ "replicas": 4, "keys": keys })));
        assert_eq!(cluster, Err(SpecError::SignerKey));
    }

    #[test]
    fn an_admin_key_is_in_no_secret_that_goes_with_the_cluster() {
        let with = |secret: &str| {
            let keys = json!({ "admin": { "secretName": secret } });
            Cluster::new(&resource(json!({ "replicas": 4, "keys": keys }))).err()
        };
        assert_eq!((with("ours"), with("prod-admin-key")), (None, None));
        let control = "prod-control-key";
        assert_eq!(with(control), Some(SpecError::AdminSecret(control.into())));
    }

    fn owner_spec(members: &serde_json::Value) -> serde_json::Value {
        json!({ "replicas": 1, "members": members, "api": { "disabled": true } })
    }

    #[test]
    fn new_chain_of_several_owners_must_accept_that_it_is_open() {
        let mut cluster = resource(json!({ "replicas": 1, "members": { "chain": "trade" } }));
        assert_eq!(Cluster::new(&cluster), Err(SpecError::OpenAccess));

        cluster.status.get_or_insert_default().bootstrapped = true;
        assert!(Cluster::new(&cluster).is_ok());
    }

    #[test]
    fn a_chain_of_several_owners_has_no_gateway_and_is_not_restored() {
        let recovery = json!({ "recovery": { "backup": "monday" } });
        let keys = json!({ "admin": { "secretName": "ours", "replaces": "old" } });
        for (field, value) in [("api", json!({})), ("bootstrap", recovery), ("keys", keys)] {
            let mut spec = owner_spec(&json!({ "chain": "trade" }));
            assert!(Cluster::new(&resource(spec.clone())).is_ok());
            spec[field] = value;
            assert_eq!(Cluster::new(&resource(spec)), Err(SpecError::Members));
        }
    }

    #[test]
    fn malformed_protocol_pin_is_refused() {
        let pinned = |text: &str| {
            let mut resource = resource(json!({ "replicas": 4 }));
            resource.metadata.annotations =
                Some([(super::PROTOCOL_VERSION.into(), text.into())].into());
            Cluster::new(&resource).map(|cluster| cluster.protocol)
        };
        assert_eq!(pinned("2 "), Ok(Some(2)));
        assert_eq!(pinned("v2"), Err(SpecError::Protocol("v2".into())));
    }

    #[test]
    fn no_owner_expels_itself() {
        let with = |owner: &str| {
            let members = json!({ "chain": "trade", "expels": owner });
            Cluster::new(&resource(owner_spec(&members))).err()
        };
        assert_eq!((with("dave"), with("prod")), (None, Some(SpecError::Expels)));
    }

    #[test]
    fn an_address_with_which_no_node_starts_is_refused() {
        let with = |address: &str, peer: &str| {
            let members = json!({ "chain": "trade", "address": address, "peers": [peer] });
            Cluster::new(&resource(owner_spec(&members))).err()
        };
        let own = "203.0.113.7:9001";
        let peer = "/dns/creto.bob.example/udp/9001/quic";

        assert_eq!(with(own, peer), None);
        assert_eq!(with(own, "/ip6/fd00::1/udp/9001/quic"), None);
        for wrong in ["203.0.113.777:9001", "203.0.113.7:90010", "0.0.0.0:9001"] {
            assert_eq!(with(wrong, peer), Some(SpecError::Address(wrong.into())));
        }
        for wrong in [
            "/ip4/192.0.2.256/udp/9001/quic",
            "/dns/bob.example/udp/0/quic",
            // The rules of the CRD let it pass.
            "/dns/bob..example/udp/9001/quic",
        ] {
            assert_eq!(with(own, wrong), Some(SpecError::Address(wrong.into())));
        }
    }

    #[test]
    fn a_machine_outside_of_kubernetes_proves_its_key_for_this_chain_and_name() {
        let own = key(200);
        let machine = |name: &str, proven: (&str, &str)| {
            let proof = own.sign(&Genesis::possession_message(proven.0, proven.1));
            json!({
                "name": name,
                "publicKey": encode_base64(own.public_key().as_bytes()),
                "proof": encode_base64(proof.as_bytes()),
            })
        };
        let with = |replicas: usize, machines: &[Value]| {
            let members = json!({ "external": machines });
            let spec =
                json!({ "replicas": replicas, "members": members, "api": { "disabled": true } });
            let cluster = Cluster::new(&resource(spec));
            cluster.map(|cluster| cluster.quorum().n)
        };
        let [one, other, pod] =
            ["vm-1", "vm-2", "prod-4"].map(|name| machine(name, ("apps/prod", name)));

        let too_many = Err(SpecError::Count(32));
        let counts = [(3, Ok(4)), (2, Ok(3)), (1, Err(SpecError::Count(2))), (31, too_many)];
        for (replicas, expected) in counts {
            assert_eq!(with(replicas, std::slice::from_ref(&one)), expected);
        }

        let of_other_chain = machine("vm-1", ("apps/other", "vm-1"));
        let of_other_name = machine("vm-2", ("apps/prod", "vm-1"));
        // Two machines never share a key.
        for refused in [vec![of_other_chain], vec![of_other_name], vec![pod], vec![one, other]] {
            let found = with(3, &refused);
            assert!(matches!(found, Err(SpecError::External { .. })), "{refused:?}");
        }
    }

    #[test]
    fn a_gateway_reaches_enough_validators_beside_the_machines() {
        let machine = |n: u8| {
            let own = key(n);
            let name = format!("vm-{n}");
            let proof = own.sign(&Genesis::possession_message("apps/prod", &name));
            json!({
                "name": name,
                "publicKey": encode_base64(own.public_key().as_bytes()),
                "proof": encode_base64(proof.as_bytes()),
            })
        };
        let with = |machines: u8| {
            let machines: Vec<_> = (0..machines).map(machine).collect();
            let spec = json!({ "replicas": 3, "api": {}, "members": { "external": machines } });
            Cluster::new(&resource(spec)).err()
        };

        assert_eq!(with(2), None);
        assert_eq!(with(3), Some(SpecError::Gateway { needed: 4, pods: 3 }));
    }
}
