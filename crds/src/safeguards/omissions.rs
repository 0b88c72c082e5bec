//! The fields that a running ledger's spec may not leave out, because no default can replace them.
//!
//! The API server refuses such an edit by [`rules`]. A resource that is deleted and created again
//! adopts its volumes without any edit, so the operator checks the same with [`find`].
//!
//! Each check thus exists twice, in CEL and in Rust. The CEL compares the old spec with the new
//! one. The Rust has no old spec, so `record` notes the protecting fields in the safeguards, a
//! record that the operator keeps with the chain, and `find` compares the next spec with that.
//!
//! Most fields concern the gateway, the ledger's HTTP API. Its clients have access to topics, which
//! are named streams of entries, and a client without `topics` has access to all of them.

use super::{ProtectedField, Safeguards, Undecided};
use crate::{CretoClusterSpec, Gateway, IntakeTopic, ServiceType};
use kube::core::Rule;
use std::fmt;

/// A protecting field that a spec has left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Omission {
    /// A field that a spec has at most once.
    Field(ProtectedField),
    /// The `topics` of this client.
    ClientTopics(String),
    /// The `digestOnly` rule of this topic, by which the ledger stores only its events' digests.
    DigestOnly(String),
    /// A setting of a chain that outlived its resource, and whose safeguards were never recorded.
    Unrecorded(Undecided),
}

/// The CEL test that the stored resource already has a chain.
const IS_BOOTSTRAPPED: &str =
    "has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped";
const CLIENT_TOPICS: &str = "leaving out topics of a client in spec.api.clients would grant it all \
    topics; keep them, or set topics to [\"*\"]";
const DIGEST_ONLY: &str = "leaving out digestOnly in spec.api.intake.topics would store that \
    topic's events in the clear; keep the rule, or set it to false";

impl fmt::Display for Omission {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(field) => formatter.write_str(field.message()),
            Self::ClientTopics(client) => write!(formatter, "{CLIENT_TOPICS} (client {client})"),
            Self::DigestOnly(topic) => write!(formatter, "{DIGEST_ONLY} (topic {topic})"),
            Self::Unrecorded(setting) => {
                write!(formatter, "the retained chain does not record whether {}", setting.advice())
            }
        }
    }
}

impl ProtectedField {
    const ALL: [Self; 5] = [
        Self::Callers,
        Self::Certificate,
        Self::SourceRanges,
        Self::Backup,
        Self::EncryptionSecret,
    ];

    const fn message(self) -> &'static str {
        match self {
            Self::Callers => {
                "leaving out spec.api.clients and spec.api.tokens would replace this ledger's \
                 callers by the default clients; keep them, or list the clients that you want"
            }
            Self::Certificate => {
                "leaving out spec.api.tls.secretName would replace the certificate that clients \
                 trust; keep it, or set spec.api.tls.generate to true"
            }
            Self::SourceRanges => {
                "leaving out spec.api.service.loadBalancerSourceRanges would admit every address; \
                 keep them, or list 0.0.0.0/0"
            }
            Self::Backup => {
                "leaving out spec.backup would end this ledger's backups; keep it, or first set \
                 spec.backup.suspend and spec.backup.continuous.disabled to true"
            }
            Self::EncryptionSecret => {
                "leaving out spec.backup.destination.encryptionSecret would change the backup key; \
                 keep it, or set spec.backup.generateKey to true"
            }
        }
    }

    /// Returns true if `spec` has a value of this field that protects the ledger.
    fn protects(self, spec: &CretoClusterSpec) -> bool {
        let api = spec.api.as_ref().filter(|api| api.disabled != Some(true));
        let backup = spec.backup.as_ref();
        match self {
            Self::Callers => api.is_some_and(Gateway::authenticates),
            Self::Certificate => {
                api.and_then(|api| api.tls.as_ref()?.secret_name.as_ref()).is_some()
            }
            Self::SourceRanges => api.is_some_and(|api| {
                api.service.kind == ServiceType::LoadBalancer
                    && !api.service.load_balancer_source_ranges.is_empty()
            }),
            // Backups protect the ledger unless both their schedule and the archiver, which copies
            // new records continuously, are off.
            Self::Backup => backup.is_some_and(|backup| {
                let archiver = backup.continuous.as_ref();
                !backup.suspend || archiver.is_none_or(|archiver| archiver.disabled != Some(true))
            }),
            // Only a key that the user provides is recorded, and not a generated one.
            Self::EncryptionSecret => backup.is_some_and(|backup| {
                backup.destination.encryption_secret.is_some() && backup.generate_key != Some(true)
            }),
        }
    }

    /// Returns true if `spec` has neither this field, nor one that states what replaces it.
    fn is_left_out(self, spec: &CretoClusterSpec) -> bool {
        let api = spec.api.clone().unwrap_or_default();
        let has_gateway = api.disabled != Some(true);
        match self {
            Self::Callers => has_gateway && !api.authenticates() && !api.admits_anonymous(),
            Self::Certificate => {
                let tls = api.tls.unwrap_or_default();
                has_gateway && tls.secret_name.is_none() && tls.generate.is_none()
            }
            Self::SourceRanges => {
                api.service.kind == ServiceType::LoadBalancer
                    && api.service.load_balancer_source_ranges.is_empty()
            }
            Self::Backup => spec.backup.is_none(),
            Self::EncryptionSecret => spec.backup.as_ref().is_some_and(|backup| {
                backup.destination.encryption_secret.is_none() && backup.generate_key.is_none()
            }),
        }
    }

    /// Returns [`Self::protects`] for `oldSelf` and [`Self::is_left_out`] for `self`, in CEL.
    fn expressions(self) -> (String, String) {
        let old = |path: &str| has("oldSelf", path);
        let new = |path: &str| has("self", path);
        let has_gateway = has_gateway();
        match self {
            Self::Callers => (
                format!("{} || {}", old("api.clients"), old("api.tokens")),
                format!(
                    "{has_gateway} && !{} && !{} && !{}",
                    new("api.clients"),
                    new("api.tokens"),
                    is_true("self", "api.anonymous")
                ),
            ),
            Self::Certificate => (
                old("api.tls.secretName"),
                format!(
                    "{has_gateway} && !{} && !{}",
                    new("api.tls.secretName"),
                    new("api.tls.generate")
                ),
            ),
            Self::SourceRanges => (
                format!("{} && {}", is_load_balancer("oldSelf"), has_source_ranges("oldSelf")),
                format!("{} && !{}", is_load_balancer("self"), has_source_ranges("self")),
            ),
            Self::Backup => (
                format!(
                    "{} && !({} && {})",
                    old("backup"),
                    is_true("oldSelf", "backup.suspend"),
                    is_true("oldSelf", "backup.continuous.disabled")
                ),
                format!("!{}", new("backup")),
            ),
            Self::EncryptionSecret => (
                format!(
                    "{} && !{}",
                    old("backup.destination.encryptionSecret"),
                    is_true("oldSelf", "backup.generateKey")
                ),
                format!(
                    "{} && !{} && !{}",
                    new("backup"),
                    new("backup.destination.encryptionSecret"),
                    new("backup.generateKey")
                ),
            ),
        }
    }
}

/// Records the protecting fields of `spec`. `effective` is that spec with its defaults, in which a
/// client with all topics has no `topics`.
pub(super) fn record(
    spec: &CretoClusterSpec,
    effective: &CretoClusterSpec,
    safeguards: &mut Safeguards,
) {
    let fields = ProtectedField::ALL.into_iter().filter(|field| field.protects(spec));
    safeguards.protected_fields = fields.collect();

    // Only the limits of clients that the spec lists are recorded. A later list that replaces the
    // default clients may thus grant them any topics.
    let states_clients = spec.api.as_ref().is_some_and(|api| api.clients.is_some());
    let api = if states_clients { effective.api.as_ref() } else { None };
    let clients = api.into_iter().flat_map(|api| api.clients.iter().flatten());
    let limited = clients.filter(|client| client.topics.is_some());
    safeguards.limited_clients = limited.map(|client| client.name.clone()).collect();
    safeguards.digest_topics = spec.digest_topics();
}

/// Returns what `spec` leaves out of the recorded `safeguards`.
pub(super) fn find(spec: &CretoClusterSpec, safeguards: &Safeguards) -> Vec<Omission> {
    let fields = safeguards.protected_fields.iter().filter(|field| field.is_left_out(spec));
    let mut omissions: Vec<Omission> = fields.copied().map(Omission::Field).collect();

    for client in spec.api.iter().flat_map(|api| api.clients.iter().flatten()) {
        if client.topics.is_none() && safeguards.limited_clients.contains(&client.name) {
            omissions.push(Omission::ClientTopics(client.name.clone()));
        }
    }
    omissions.extend(missing_digest_rules(spec, &safeguards.digest_topics));
    // The cluster adopts a chain without a record, so nothing tells what its clients expect. The
    // spec then has to state whether it wants a gateway, tokens, TLS and encrypted backups.
    if safeguards.is_unrecorded {
        let unstated = Undecided::ACCESS.into_iter().filter(|setting| setting.is_unstated(spec));
        omissions.extend(unstated.map(Omission::Unrecorded));
    }
    omissions
}

/// Returns an omission for each of the `digest_topics` whose `digestOnly` is not stated in `spec`.
/// An explicit false is a decision, and no omission.
#[must_use]
pub fn missing_digest_rules(spec: &CretoClusterSpec, digest_topics: &[String]) -> Vec<Omission> {
    let is_stated = |name: &String| {
        let states = |topic: &IntakeTopic| topic.name == *name && topic.digest_only.is_some();
        spec.intake_topics().any(states)
    };
    let missing = digest_topics.iter().filter(|name| !is_stated(name));
    missing.cloned().map(Omission::DigestOnly).collect()
}

/// Returns the CEL rules with which the API server refuses an omission.
///
/// They belong at the resource's root, because a rule further down does not run once its parent is
/// left out. `oldSelf` is the stored resource, and `self` is the edited one.
pub(crate) fn rules() -> Vec<Rule> {
    let mut rules = Vec::new();
    for field in ProtectedField::ALL {
        let (protected, left_out) = field.expressions();
        rules.push(transition(&format!("({protected}) && {left_out}"), field.message()));
    }

    let had_clients = has("oldSelf", "api.clients");
    let has_clients = has("self", "api.clients");
    let widens_a_client = format!(
        "{had_clients} && {has_clients} && self.spec.api.clients.exists(client, \
         !has(client.topics) && oldSelf.spec.api.clients.exists(old, old.name == client.name && \
         has(old.topics) && !('*' in old.topics)))"
    );
    rules.push(transition(&widens_a_client, CLIENT_TOPICS));

    let had_topics = has("oldSelf", "api.intake.topics");
    let has_topics = has("self", "api.intake.topics");
    let drops_a_digest_rule = format!(
        "{had_topics} && oldSelf.spec.api.intake.topics.exists(old, has(old.digestOnly) && \
         old.digestOnly && !({has_topics} && self.spec.api.intake.topics.exists(topic, \
         topic.name == old.name && has(topic.digestOnly))))"
    );
    rules.push(transition(&drops_a_digest_rule, DIGEST_ONLY));

    // Until `status.safeguards` exists, only the spec says that a certificate or a backup key is
    // generated. An upgraded operator has to read these fields once before they may be left out.
    let drops_a_generated_secret = format!(
        "{IS_BOOTSTRAPPED} && !has(oldSelf.status.safeguards) && (({} && !{} && {}) || ({} && !{} && !{}))",
        is_true("oldSelf", "api.tls.generate"),
        has("self", "api.tls"),
        has_gateway(),
        is_true("oldSelf", "backup.generateKey"),
        has("self", "backup.generateKey"),
        has("self", "backup.destination.encryptionSecret"),
    );
    rules.push(transition(
        &drops_a_generated_secret,
        "spec.api.tls.generate and spec.backup.generateKey may be left out once status.safeguards \
         exists; upgrade the operator first",
    ));
    rules
}

/// Returns a rule that refuses an edit if `is_refused` holds, once the cluster has a ledger. One
/// that is being restored has a ledger too.
fn transition(is_refused: &str, message: &str) -> Rule {
    let has_ledger = format!("(({IS_BOOTSTRAPPED}) || has(oldSelf.spec.bootstrap))");
    Rule::new(format!("!({has_ledger} && {is_refused})")).message(message)
}

/// Returns a CEL expression that tests that a field of the spec is present. Each of its parents is
/// tested first, because `has` fails below an absent one. `root` is `self` or `oldSelf`.
fn has(root: &str, path: &str) -> String {
    let mut field = format!("{root}.spec");
    let tests = path.split('.').map(|name| {
        field = format!("{field}.{name}");
        format!("has({field})")
    });
    format!("({})", Vec::from_iter(tests).join(" && "))
}

fn is_true(root: &str, path: &str) -> String {
    format!("({} && {root}.spec.{path})", has(root, path))
}

fn has_gateway() -> String {
    format!("!{}", is_true("self", "api.disabled"))
}

fn is_load_balancer(root: &str) -> String {
    format!("({} && {root}.spec.api.service.type == 'LoadBalancer')", has(root, "api.service.type"))
}

fn has_source_ranges(root: &str) -> String {
    let path = "api.service.loadBalancerSourceRanges";
    format!("({} && {root}.spec.{path}.size() > 0)", has(root, path))
}
