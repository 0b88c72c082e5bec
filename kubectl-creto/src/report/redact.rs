//! Removes secrets from the texts and objects that go into a support bundle.
//!
//! Invariant: the values of Secrets are never requested, so none has to be removed. What people
//! wrote elsewhere (annotations, variables, log lines) is redacted by pattern. The names of Secrets
//! stay, because a missing one is a common fault.

use crate::snapshot::LAST_APPLIED;
use regex::{Captures, Regex};
use serde_json::{Map, Value};

/// The text in the place of a secret.
pub const REDACTED: &str = "[removed]";

/// Texts that are secrets by their shape. Each match is replaced by the text of its group `keep`,
/// such as `Bearer `, followed by the placeholder. An empty group keeps nothing.
const SHAPES: [&str; 5] = [
    // The headers of requests.
    r"(?i)(?P<keep>\b(?:bearer|basic)\s+)[a-z0-9._~+/=-]{8,}",
    // JSON Web Tokens, which Kubernetes gives to ServiceAccounts.
    r"(?P<keep>)\beyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*",
    r"(?P<keep>)-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
    // Credentials in addresses.
    r"(?P<keep>[a-z][a-z0-9+.-]*://)[^/\s:@]*:[^/\s@]+@",
    // Access keys of S3, and signed addresses.
    r"(?P<keep>)\b(?:AKIA|ASIA)[0-9A-Z]{16}\b",
];

/// Names whose values are secrets.
const NAMES: &str = r"(?i:passw(?:or)?d|passphrase|secret|token|api[_-]?key|access[_-]?key|private[_-]?key|credential|signature|seed)";

/// What follows such a name: a separator, and then the value.
///
/// Each pattern closes the group `keep` after the separator. [`Redactor::new`] opens that group
/// before the name, so only the value is replaced.
const VALUES: [&str; 4] = [
    // "name": "some words", and name: Some("some words").
    r#"["']?\s*[=:]\s*(?:Some\()?")(?:[^"\\\n]|\\.)+"#,
    r#"["']?\s*[=:]\s*')[^'\n]+"#,
    // The same in a text that is itself in quotes.
    r#"\\+"\s*:\s*\\+")[^"\\\n]+"#,
    // name=word.
    r#"["']?\s*[=:]\s*)[^\s"',;&}\[]{4,}"#,
];

/// Takes secrets out of texts and objects.
pub struct Redactor {
    shapes: Vec<Regex>,
    names: Regex,
}

impl Redactor {
    /// Compiles all patterns.
    ///
    /// # Errors
    /// A pattern is not a valid regular expression.
    pub fn new() -> Result<Self, regex::Error> {
        let named = VALUES.map(|value| format!("(?P<keep>{NAMES}s?{value}"));
        let shapes = SHAPES.into_iter().chain(named.iter().map(String::as_str));
        let shapes = shapes.map(Regex::new).collect::<Result<_, _>>()?;
        Ok(Self { shapes, names: Regex::new(NAMES)? })
    }

    /// Returns the text with its secrets replaced.
    pub fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for shape in &self.shapes {
            let replacement = |found: &Captures<'_>| {
                format!("{}{REDACTED}", found.name("keep").map_or("", |keep| keep.as_str()))
            };
            if shape.is_match(&text) {
                text = shape.replace_all(&text, replacement).into_owned();
            }
        }
        text
    }

    /// Removes the secrets from a Kubernetes object, and what only the API server needs.
    pub fn object(&self, object: &mut Value) {
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
        // A ConfigMap in which somebody keeps a secret.
        if let Some(data) = object.get_mut("data").and_then(Value::as_object_mut) {
            self.named(data);
        }
        self.value(object);
    }

    /// Removes each value whose name says that it is a secret.
    fn named(&self, values: &mut Map<String, Value>) {
        for (name, value) in values.iter_mut() {
            if self.names.is_match(name) {
                *value = REDACTED.into();
            }
        }
    }

    /// Redacts `value` and everything inside it.
    fn value(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.value(item)),
            Value::Object(fields) => {
                // The annotations of the object itself, or of a pod template in it.
                if let Some(annotations) =
                    fields.get_mut("annotations").and_then(Value::as_object_mut)
                {
                    // That annotation repeats the whole object as one string, so it is dropped.
                    annotations.remove(LAST_APPLIED);
                    self.named(annotations);
                }
                // A container's environment variable has the form `{ name, value }`.
                let name = fields.get("name").and_then(Value::as_str);
                let is_secret = name.is_some_and(|name| self.names.is_match(name));
                if is_secret && fields.get("value").is_some_and(Value::is_string) {
                    fields.insert("value".into(), REDACTED.into());
                }
                fields.values_mut().for_each(|field| self.value(field));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    const SECRET: &str = "hunter2hunter2";

    #[test]
    fn a_secret_goes_and_what_helps_stays() {
        let redactor = Redactor::new().unwrap();
        for (text, stays) in [
            (format!("GET / Authorization: Bearer {SECRET}"), "GET / Authorization: Bearer"),
            (format!("endpoint https://admin:{SECRET}@s3.example:9000/x"), "@s3.example"),
            (format!("password={SECRET} host=db"), "host=db"),
            (format!(r#"{{"accessKey":"{SECRET}","bucket":"chains"}}"#), r#""bucket":"chains""#),
            (format!("AWS_SECRET_ACCESS_KEY: '{SECRET}'\nnext line"), "next line"),
            (
                format!(
                    "-----BEGIN EC PRIVATE KEY-----\n{SECRET}\n-----END EC PRIVATE KEY-----\nx"
                ),
                "x",
            ),
            (format!("-----BEGIN PRIVATE KEY-----\n{SECRET} cut off"), ""),
            (format!("token eyJhbGciOiJSUzI1NiJ9.{SECRET}.{SECRET} refused"), "refused"),
            (format!("?X-Amz-Signature={SECRET}&X=1"), "&X=1"),
            (format!(r#"password: "some {SECRET}" host: db"#), "host: db"),
            (format!("passphrase='some {SECRET}' host=db"), "host=db"),
            (format!(r#"Login {{ token: Some("{SECRET}"), host: "db" }}"#), r#"host: "db""#),
            (format!(r#"error="{{\"token\":\"{SECRET}\",\"host\":1}}""#), r#"\"host\":1"#),
        ] {
            let clean = redactor.text(&text);
            assert!(!clean.contains(SECRET), "{clean}");
            assert!(clean.contains(REDACTED), "{clean}");
            // The address keeps its host without the mark of the credentials.
            assert!(clean.contains(stays.trim_start_matches('@')), "{clean}");
        }
        assert!(!redactor.text("key AKIAIOSFODNN7EXAMPLE").contains("AKIA"));
    }

    #[test]
    fn what_people_need_is_not_blacked_out() {
        let redactor = Redactor::new().unwrap();
        for text in [
            "the key 5a3c00 voted in chain 7be1, and the database is empty",
            "sequence=183204 view=0 leader=prod-2",
            "https://minio.storage.svc:9000/chains",
            "see https://example.org: a@b",
        ] {
            assert_eq!(redactor.text(text), text);
        }
    }

    #[test]
    fn an_object_loses_its_secrets_and_keeps_its_names() {
        let redactor = Redactor::new().unwrap();
        let mut object = json!({
            "metadata": {
                "name": "prod",
                "managedFields": [{}],
                "annotations": {
                    LAST_APPLIED: format!("{{\"data\":{{\"x\":\"{SECRET}\"}}}}"),
                    "example.com/api-token": SECRET,
                    "example.com/team": "ledger",
                },
            },
            "data": { "db-password": SECRET, "node.toml": "[node]" },
            "spec": {
                "podTemplate": { "annotations": { "example.com/api-token": SECRET } },
                "backup": { "destination": { "s3": { "credentialsSecret": "bucket" } } },
                "env": [
                    { "name": "DB_PASSWORD", "value": SECRET },
                    { "name": "TOKEN", "valueFrom": { "secretKeyRef": { "name": "prod-tokens" } } },
                    { "name": "RUST_LOG", "value": "info" },
                ],
            },
        });
        redactor.object(&mut object);
        let text = object.to_string();
        assert!(!text.contains(SECRET), "{text}");
        assert!(!text.contains("managedFields"));
        for kept in ["ledger", "bucket", "prod-tokens", "RUST_LOG", "info", "[node]"] {
            assert!(text.contains(kept), "{kept} is missing: {text}");
        }
    }
}
