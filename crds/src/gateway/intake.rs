//! The schema of `spec.api.intake`. The intake is the gateway's endpoint for log shippers, and
//! these are its rules for each topic (a named stream of entries) and each sender.
//!
//! A log shipper is an agent such as Fluent Bit, which posts events in batches. The gateway stores
//! each event as an entry, with its sender (the authenticated caller) and its subject (what it is
//! about). For searches, it finds the actor, action, outcome and time in an event by a topic's
//! pointers, or by a profile, which describes the events of one kind of source. A decision is one
//! round of consensus, which orders all writes that wait.

use crate::gateway::EnvKey;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Rules of the intake, `POST /v1/intake/{topic}`. It also accepts topics that are not listed.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.saltSecretRef) || !has(self.topics) || \
    self.topics.all(topic, !has(topic.digestOnly) || !topic.digestOnly)")
    .message("spec.api.intake.saltSecretRef must name a Secret key when a topic has digestOnly"))]
pub struct Intake {
    /// Topics that are reserved for the intake. Raw writes to them are refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub topics: Vec<IntakeTopic>,
    /// Senders that write regularly. The alert SenderSilent fires when one pauses for longer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub senders: Vec<IntakeSender>,
    /// Source profiles in YAML, which say where events have their fields. They are tried before the
    /// shipped ones, and also apply to stored entries. Check them with `cretoai fields`: a gateway
    /// does not start with an invalid one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub profiles: Option<String>,
    /// Secret key with the salt of digestOnly topics: text of at least 16 bytes. Pods read it when
    /// they start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub salt_secret_ref: Option<EnvKey>,
}

/// A topic that is reserved for the intake.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct IntakeTopic {
    /// Name of the topic.
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[-A-Za-z0-9._:/]+$"))]
    pub name: String,
    /// Where an event has its subject: a JSON Pointer such as /order/id, or for OTLP a slash and
    /// an attribute's key. The default is /subject, and the object of a Kubernetes audit event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = r"^/[^$\n]*$"))]
    pub subject: Option<String>,
    /// Where a JSON document has its array of events, such as /Records for CloudTrail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = r"^/[^$\n]*$"))]
    pub events: Option<String>,
    /// Where an event has its actor, in the form of subject. It also applies to stored entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = r"^/[^$\n]*$"))]
    pub actor: Option<String>,
    /// Where an event has its action, in the form of subject. It also applies to stored entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = r"^/[^$\n]*$"))]
    pub action: Option<String>,
    /// Where an event has its outcome, in the form of subject. It also applies to stored entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = r"^/[^$\n]*$"))]
    pub outcome: Option<String>,
    /// Where an event has its time, in the form of subject. It also applies to stored entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = r"^/[^$\n]*$"))]
    pub time: Option<String>,
    /// Store only salted digests of each event and its subject, for personal data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest_only: Option<bool>,
    /// Milliseconds that a small request may wait for others, so that they share a decision. That
    /// saves traffic, CPU and disk space. At most 2000; the default is 0, which turns it off.
    /// A sender that waits for each response on a new connection, as behind a proxy, gets one
    /// request through in each period if its events have no time, or get it as they are sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("self >= 0 && self <= 2000").message(
        "lingerMs must be from 0 to 2000 milliseconds; 1000 suits log shippers, and 0 turns it off"
    ))]
    pub linger_ms: Option<i32>,
}

/// A sender that writes regularly.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct IntakeSender {
    /// Name of the sender, as its entries have it.
    #[schemars(length(min = 1, max = 512), regex(pattern = r"^[^$\n]+$"))]
    pub name: String,
    /// Its longest normal pause, such as 90s, 15m, 2h or 7d.
    #[schemars(length(max = 6), regex(pattern = r"^[1-9][0-9]*[smhd]$"))]
    pub expected_interval: String,
}

impl IntakeTopic {
    /// Returns the name and the JSON Pointer of each of actor, action, outcome and time that this
    /// topic locates in its events.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, &str)> {
        [
            ("actor", &self.actor),
            ("action", &self.action),
            ("outcome", &self.outcome),
            ("time", &self.time),
        ]
        .into_iter()
        .filter_map(|(name, pointer)| Some((name, pointer.as_deref()?)))
    }
}
