//! Renders the gateway's settings for the intake, its endpoint for log shippers.
//!
//! The gateway is the HTTP server in front of the ledger, and a shipper is an agent such as Fluent
//! Bit that sends it log events. Each event is stored under a topic, a name that groups events, and
//! `spec.api.intake` has the rules of each topic. The gateway's logs of its own requests and its
//! named queries are set here too.
//!
//! The settings are environment variables, not flags, so that a gateway of the previous release
//! ignores a new one and still starts. A list has one item per line, and a rule of one topic has
//! the form `topic=value`.

use cretoai_crds::{AccessRecord, Gateway, IntakeTopic};
use k8s_openapi::api::core::v1::{EnvVar, EnvVarSource, SecretKeySelector};

/// The variable with the mode of `spec.api.accessRecord`, which stores reads and refusals in the
/// ledger itself.
pub(crate) const ACCESS_RECORD: &str = "CRETO_ACCESS_RECORD";
/// The variable with the topics that have `digestOnly`: only a salted hash of each event is stored.
pub(crate) const DIGEST_TOPICS: &str = "CRETO_INTAKE_DIGEST_TOPICS";

/// Formats the linger time of `topic`, for which requests wait to be stored together. Returns
/// `None` if it is unset or 0.
fn linger(topic: &IntakeTopic) -> Option<String> {
    topic.linger_ms.filter(|ms| *ms > 0).map(|ms| format!("{}={ms}ms", topic.name))
}

/// Returns the variables for the intake settings of `gateway`, and omits the empty ones.
pub(crate) fn variables(gateway: &Gateway) -> Vec<EnvVar> {
    let topics = gateway.intake.as_ref().map_or(&[][..], |intake| &intake.topics);
    let list = |item: fn(&IntakeTopic) -> Option<String>| {
        topics.iter().filter_map(item).collect::<Vec<_>>().join("\n")
    };
    // Each pointer is a JSON Pointer to where the topic's events have that field.
    let fields = topics.iter().flat_map(|topic| {
        topic.fields().map(|(field, pointer)| format!("{}={field}:{pointer}", topic.name))
    });
    // A sender is a named client, and its expected interval is its longest normal pause.
    let senders = gateway.intake.iter().flat_map(|intake| &intake.senders);
    let intervals = senders.map(|sender| format!("{}={}", sender.name, sender.expected_interval));
    let record = gateway.access_record.map_or("", |mode| match mode {
        AccessRecord::Required => "required",
        AccessRecord::BestEffort => "bestEffort",
        AccessRecord::Off => "",
    });
    // Profiles are YAML rules that say where each source's events have their fields.
    let profiles = gateway.intake.as_ref().and_then(|intake| intake.profiles.as_deref());

    let values = [
        ("CRETO_ACCESS_LOG", if gateway.access_log == Some(true) { "true" } else { "" }.to_owned()),
        (ACCESS_RECORD, record.to_owned()),
        ("CRETO_INTAKE_TOPICS", list(|topic| Some(topic.name.clone()))),
        (
            // Where an event has its subject: what it is about, such as an order number.
            "CRETO_INTAKE_SUBJECTS",
            list(|topic| Some(format!("{}={}", topic.name, topic.subject.as_ref()?))),
        ),
        (DIGEST_TOPICS, list(|topic| topic.digest_only?.then(|| topic.name.clone()))),
        (
            // The topics with an explicit `digestOnly: false`. Without that, the gateway refuses
            // clear text in a topic whose newest entry is a digest, in case the rule was lost.
            "CRETO_INTAKE_CLEAR_TOPICS",
            list(|topic| (!topic.digest_only?).then(|| topic.name.clone())),
        ),
        (
            // Where a JSON document has its array of events.
            "CRETO_INTAKE_EVENTS",
            list(|topic| Some(format!("{}={}", topic.name, topic.events.as_ref()?))),
        ),
        ("CRETO_INTAKE_LINGER", list(linger)),
        ("CRETO_INTAKE_FIELDS", fields.collect::<Vec<_>>().join("\n")),
        ("CRETO_INTAKE_EXPECTED_INTERVALS", intervals.collect::<Vec<_>>().join("\n")),
        // The kubelet expands `$(NAME)` and `$$`, which patterns may contain.
        ("CRETO_INTAKE_PROFILES", profiles.unwrap_or_default().replace('$', "$$")),
        ("CRETO_QUERIES_TOML", gateway.queries.as_deref().unwrap_or_default().replace('$', "$$")),
    ];
    let literal = |(name, value): (&str, String)| {
        (!value.is_empty()).then(|| EnvVar {
            name: name.into(),
            value: Some(value),
            value_from: None,
        })
    };

    // The salt of the digests is secret, so the pod reads it from a Secret.
    let salt = gateway.intake.as_ref().and_then(|intake| intake.salt_secret_ref.clone());
    let salt = salt.map(|salt| {
        let secret = SecretKeySelector { name: salt.name, key: salt.key, optional: None };
        let source = EnvVarSource { secret_key_ref: Some(secret), ..EnvVarSource::default() };
        EnvVar { name: "CRETO_INTAKE_SALT".into(), value: None, value_from: Some(source) }
    });
    values.into_iter().filter_map(literal).chain(salt).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::{Value, json};

    fn of(api: Value) -> Value {
        json!(variables(&serde_json::from_value(api).unwrap()))
    }

    #[test]
    fn gateway_without_intake_settings_gets_no_variables() {
        assert_eq!(of(json!({ "accessLog": false, "intake": {} })), json!([]));
    }

    #[test]
    fn access_record_keeps_the_name_of_its_mode() {
        for mode in ["required", "bestEffort"] {
            let expected = json!([{ "name": "CRETO_ACCESS_RECORD", "value": mode }]);
            assert_eq!(of(json!({ "accessRecord": mode })), expected);
        }
    }

    #[test]
    fn fields_arrays_and_intervals_become_variables() {
        let topic = json!({ "name": "a", "events": "/Records", "actor": "/by", "time": "/at" });
        let sender = json!({ "name": "shop", "expectedInterval": "1h" });
        let expected = json!([
            { "name": "CRETO_INTAKE_TOPICS", "value": "a" },
            { "name": "CRETO_INTAKE_EVENTS", "value": "a=/Records" },
            { "name": "CRETO_INTAKE_FIELDS", "value": "a=actor:/by\na=time:/at" },
            { "name": "CRETO_INTAKE_EXPECTED_INTERVALS", "value": "shop=1h" },
        ]);
        assert_eq!(of(json!({ "intake": { "topics": [topic], "senders": [sender] } })), expected);
    }

    #[test]
    fn only_topics_that_linger_are_passed() {
        let topics = json!([
            { "name": "a", "lingerMs": 1000 },
            { "name": "b", "lingerMs": 0 },
            { "name": "c" },
            { "name": "d/e", "lingerMs": 50 },
        ]);
        let expected = json!([
            { "name": "CRETO_INTAKE_TOPICS", "value": "a\nb\nc\nd/e" },
            { "name": "CRETO_INTAKE_LINGER", "value": "a=1000ms\nd/e=50ms" },
        ]);
        assert_eq!(of(json!({ "intake": { "topics": topics } })), expected);
    }

    #[test]
    fn profiles_are_escaped_for_the_kubelet() {
        let api = json!({ "intake": { "profiles": "patterns: 'a$(b)$$'" } });
        let value = "patterns: 'a$$(b)$$$$'";
        assert_eq!(of(api), json!([{ "name": "CRETO_INTAKE_PROFILES", "value": value }]));
    }

    #[test]
    fn queries_are_escaped_for_the_kubelet() {
        let expected = json!([{ "name": "CRETO_QUERIES_TOML", "value": "q = 'actor:DC1$$'" }]);
        assert_eq!(of(json!({ "queries": "q = 'actor:DC1$'" })), expected);
    }

    #[test]
    fn intake_rules_become_variables_and_the_salt_stays_in_its_secret() {
        let salt = json!({ "name": "intake", "key": "salt" });
        let topics = json!([
            { "name": "a", "subject": "/id", "digestOnly": false },
            { "name": "b", "digestOnly": true },
        ]);
        let api =
            json!({ "accessLog": true, "intake": { "topics": topics, "saltSecretRef": salt } });
        let expected = json!([
            { "name": "CRETO_ACCESS_LOG", "value": "true" },
            { "name": "CRETO_INTAKE_TOPICS", "value": "a\nb" },
            { "name": "CRETO_INTAKE_SUBJECTS", "value": "a=/id" },
            { "name": "CRETO_INTAKE_DIGEST_TOPICS", "value": "b" },
            { "name": "CRETO_INTAKE_CLEAR_TOPICS", "value": "a" },
            { "name": "CRETO_INTAKE_SALT", "valueFrom": { "secretKeyRef": salt } },
        ]);
        assert_eq!(of(api), expected);
    }
}
