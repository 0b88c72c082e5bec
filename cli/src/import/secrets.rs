//! Counts the members whose names suggest secrets, for the preview. It keeps none of their values.
//!
//! It reads the text of an event, and not its structure. So it also finds the members of JSON
//! inside a string, and pairs such as `password=x` in a line or a URL.

use regex::bytes::{Captures, Regex};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

/// Further names are counted together.
const MAX_NAMES: usize = 20;
const OTHER_NAMES: &str = "(others)";
/// These tokens number a page or a request, and grant nothing.
const HARMLESS_TOKENS: [&str; 6] =
    ["next", "page", "continuation", "client", "request", "idempotency"];
/// Sources write these instead of a value that they have masked.
const PLACEHOLDERS: [&str; 3] = ["redacted", "hidden_due_to_security_reasons", "hmac-sha256:"];

/// Matches a name and the start of its value, which must be a string or follow an equals sign.
static MEMBER: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let endings = "passw(?:or)?d|passphrase|secret|token|authorization|cookie|\
                   (?:api|private|secret|secret[_-]?access)[_-]?key";
    let value = r#"(?:\\*"\s*:\s*\\*"|=\\*"?)([^\s"\\&]+)"#;
    Regex::new(&format!("(?i-u)([a-z0-9_-]{{0,40}}(?:{endings})){value}")).ok()
});

fn is_harmless(name: &str, value: &[u8]) -> bool {
    let name = name.to_ascii_lowercase().replace(['_', '-'], "");
    let kind = name.strip_suffix("token").unwrap_or_default();
    let value = String::from_utf8_lossy(value).to_ascii_lowercase();
    HARMLESS_TOKENS.iter().any(|harmless| kind.ends_with(harmless))
        || value.bytes().all(|byte| byte == b'*')
        || PLACEHOLDERS.iter().any(|placeholder| value.contains(placeholder))
}

/// Returns a text with `***` in place of each value that would be counted. A target such as
/// `/reset?token=x` would otherwise show in the preview's sample.
pub(super) fn masked(text: &str) -> String {
    let mask = |member: &Captures<'_>| {
        let (whole, [name, value]) = member.extract();
        if is_harmless(&String::from_utf8_lossy(name), value) {
            return whole.to_vec();
        }
        [&whole[..whole.len() - value.len()], b"***"].concat()
    };
    let replace = |pattern: &Regex| pattern.replace_all(text.as_bytes(), mask);
    String::from_utf8_lossy(&MEMBER.as_ref().map_or(text.as_bytes().into(), replace)).into_owned()
}

/// By the name of a member, the number of events that have a value in it.
#[derive(Default, serde::Serialize)]
pub(super) struct Secrets(BTreeMap<String, u64>);

impl Secrets {
    pub(super) fn add(&mut self, event: &[u8]) {
        let members = MEMBER.iter().flat_map(|pattern| pattern.captures_iter(event));
        let suspected = members.filter_map(|member| {
            let (_, [name, value]) = member.extract();
            str::from_utf8(name).ok().filter(|name| !is_harmless(name, value))
        });
        BTreeSet::from_iter(suspected).into_iter().for_each(|name| self.count(name, 1));
    }

    fn count(&mut self, name: &str, events: u64) {
        let names = self.0.len() - usize::from(self.0.contains_key(OTHER_NAMES));
        let has_room = names < MAX_NAMES || self.0.contains_key(name);
        *self.0.entry(if has_room { name } else { OTHER_NAMES }.to_owned()).or_default() += events;
    }

    pub(super) fn merged(mut self, other: &Self) -> Self {
        other.0.iter().for_each(|(name, events)| self.count(name, *events));
        self
    }

    /// Returns the warning, if any of the `examined` events has such a member.
    pub(super) fn warning(&self, examined: u64) -> Option<String> {
        let counts: Vec<_> =
            self.0.iter().map(|(name, count)| format!("{name} in {count}")).collect();
        (!counts.is_empty()).then(|| {
            format!(
                "of {examined} examined events, some have members whose names suggest secrets: {}; \
                 entries cannot be deleted, so remove secrets from the files first",
                counts.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(event: &str) -> String {
        let mut secrets = Secrets::default();
        secrets.add(event.as_bytes());
        Vec::from_iter(secrets.0.into_keys()).join(" ")
    }

    #[test]
    fn names_are_found_at_any_depth_and_in_lines() {
        for (event, expected) in [
            (
                r#"{"request":{"Password": "x"},"r":[{"sessionToken":"y"}]}"#,
                "Password sessionToken",
            ),
            (r#"{"log":"{\"client_secret\":\"x\"}"}"#, "client_secret"),
            (r#"{"secretAccessKey":"x","X-Api-Key":"y"}"#, "X-Api-Key secretAccessKey"),
            (r#"user=ada DB_PASSWD="x y" GET /?a=1&access_token=x"#, "DB_PASSWD access_token"),
            (r#"{"password":"","secret":null,"token":{"id":1},"secretId":"db"}"#, ""),
            (r#"{"password":"HIDDEN_DUE_TO_SECURITY_REASONS","token":"***"}"#, ""),
            (r#"{"nextToken":"x","clientRequestToken":"y","accessKey":"ada"}"#, ""),
            ("Failed password for ada; password: expired", ""),
        ] {
            assert_eq!(names(event), expected, "{event}");
        }
    }

    #[test]
    fn only_suspected_values_are_masked() {
        let row = "GET /a?password=é1&nextToken=2  /reset?token=x\n";
        assert_eq!(masked(row), "GET /a?password=***&nextToken=2  /reset?token=***\n");
    }

    #[test]
    fn event_counts_once_for_each_name_and_the_names_are_bounded() {
        let mut secrets = Secrets::default();
        secrets.add(b"password=hunter2 password=hunter3");
        (0..MAX_NAMES + 2).for_each(|nth| secrets.add(format!("a{nth}_token=hunter2").as_bytes()));
        let secrets = Secrets::default().merged(&secrets);
        assert_eq!(secrets.0.values().sum::<u64>(), MAX_NAMES as u64 + 3);
        assert_eq!(secrets.0.len(), MAX_NAMES + 1);
        assert!(secrets.warning(23).is_some_and(|warning| !warning.contains("hunter")));
    }
}
