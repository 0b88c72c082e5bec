//! Compares two versions of a Kubernetes object, and describes the first field that differs.
//!
//! [`difference`] checks only that every desired field is present, because the API server adds
//! defaults and others may add labels. [`change`] compares exactly, so that the Event about a
//! reverted edit can name the edit even if it was an addition.

use cretoai_crds::quantity;
use serde_json::Value;

/// Describes the first field of `desired` that `live` lacks or has with another value.
///
/// Extra fields of `live` are ignored, and quantities are compared by value.
#[must_use]
pub fn difference(desired: &Value, live: &Value) -> Option<String> {
    compare("", desired, live)
}

fn compare(path: &str, desired: &Value, live: &Value) -> Option<String> {
    match (desired, live) {
        // The server leaves out what is empty.
        (Value::Null, _) => None,
        (Value::Object(map), Value::Null) if map.is_empty() => None,
        (Value::Array(list), Value::Null) if list.is_empty() => None,
        (Value::Object(desired), Value::Object(live)) => {
            desired.iter().find_map(|(key, desired)| {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                compare(&path, desired, live.get(key).unwrap_or(&Value::Null))
            })
        }
        (Value::Array(desired), Value::Array(live)) => {
            if desired.len() != live.len() {
                return Some(format!(
                    "{path} has {} entries instead of {}",
                    live.len(),
                    desired.len()
                ));
            }
            desired.iter().zip(live).enumerate().find_map(|(index, (desired, live))| {
                compare(&format!("{path}[{index}]"), desired, live)
            })
        }
        (Value::String(desired), Value::String(live)) if quantity::same(desired, live) => None,
        (desired, live) if desired == live => None,
        (_, Value::Null) => Some(format!("{path} is missing")),
        (desired, live) => {
            Some(format!("{path} is {} instead of {}", shorten(live), shorten(desired)))
        }
    }
}

/// Describes the first field of `before` that is changed, missing or extra, compared with `after`.
///
/// `before` is an object that somebody has edited, and `after` is the same object once the operator
/// has reverted the edit. So a field that only `before` has is one that the editor added.
#[must_use]
pub fn change(before: &Value, after: &Value) -> Option<String> {
    difference(after, before).or_else(|| added("", before, after))
}

/// Describes the first field that exists only in `before`.
fn added(path: &str, before: &Value, after: &Value) -> Option<String> {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => before.iter().find_map(|(key, value)| {
            let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            match after.get(key) {
                Some(below) => added(&path, value, below),
                None if value.is_null() => None,
                None => Some(format!("{path} was added")),
            }
        }),
        (Value::Array(before), Value::Array(after)) => {
            before.iter().zip(after).enumerate().find_map(|(index, (before, after))| {
                added(&format!("{path}[{index}]"), before, after)
            })
        }
        _ => None,
    }
}

/// Formats `value` with at most 80 characters.
fn shorten(value: &Value) -> String {
    let text = value.to_string();
    if text.chars().count() > 80 {
        text.chars().take(77).chain("...".chars()).collect()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_the_server_adds_or_rewrites_is_no_difference() {
        let desired =
            json!({"spec": {"ports": [{"port": 80}], "size": "1024Mi", "empty": {}, "none": []}});
        let ports = json!([{"port": 80, "protocol": "TCP"}]);
        let live = json!({
            "spec": {"ports": ports, "size": "1Gi", "clusterIP": "10.0.0.1"}, "status": {},
        });
        assert_eq!(difference(&desired, &live), None);
    }

    #[test]
    fn an_edit_is_named() {
        let desired = json!({"spec": {"ports": [{"port": 80}], "replicas": 4}});
        for (live, sentence) in [
            (
                json!({"spec": {"ports": [{"port": 81}], "replicas": 4}}),
                "spec.ports[0].port is 81 instead of 80",
            ),
            (
                json!({"spec": {"ports": [{"port": 80}, {"port": 1}], "replicas": 4}}),
                "spec.ports has 2 entries instead of 1",
            ),
            (json!({"spec": {"ports": [{"port": 80}]}}), "spec.replicas is missing"),
            (json!({}), "spec is missing"),
        ] {
            assert_eq!(difference(&desired, &live).as_deref(), Some(sentence));
        }
    }

    #[test]
    fn a_false_that_was_removed_is_a_difference() {
        // Kubernetes may take a missing field as true.
        let desired = json!({"allowPrivilegeEscalation": false});
        let sentence = "allowPrivilegeEscalation is missing";
        assert_eq!(difference(&desired, &json!({})).as_deref(), Some(sentence));
    }

    #[test]
    fn a_change_names_what_was_added_changed_or_removed() {
        let after = json!({"spec": {"selector": {"a": "b"}, "from": [{"podSelector": {}}]}});
        for (before, sentence) in [
            (
                json!({"spec": {"selector": {"a": "b", "x": "y"}, "from": [{"podSelector": {}}]}}),
                "spec.selector.x was added",
            ),
            (
                json!({"spec": {
                    "selector": {"a": "b"}, "from": [{"podSelector": {}, "namespaceSelector": {}}],
                }}),
                "spec.from[0].namespaceSelector was added",
            ),
            (
                json!({"spec": {"selector": {"a": "c"}, "from": [{"podSelector": {}}]}}),
                "spec.selector.a is \"c\" instead of \"b\"",
            ),
            (json!({"spec": {"selector": {"a": "b"}}}), "spec.from is missing"),
        ] {
            assert_eq!(change(&before, &after).as_deref(), Some(sentence));
        }
        assert_eq!(change(&after, &after), None);
    }

    #[test]
    fn long_values_are_shortened() {
        let text =
            difference(&json!({"a": "x".repeat(500)}), &json!({"a": "y"})).unwrap_or_default();
        assert!(text.len() < 150, "{text}");
    }
}
