//! What the access log and the access record may copy from a query.
//!
//! The rule: only the values of known parameters are copied, and never text that was searched for.

use axum::{extract::Query, http::Uri};
use cretoai_http_api::unix_ms;
use cretoai_search::Field;
use cretoai_verify::time::parse_at;
use std::collections::BTreeMap;

/// Parameters that select by position, time or topic, or that shape the response.
const PLAIN: &str = "topic since until from to cursor time vertex order limit skipParts form \
                     margin chain interval sort after select sender eventSince eventUntil rule \
                     wait ids revision syntax optional envelopeOnly \
                     overrideSubject topicPrefix excludeTopic now by top format column goal budget \
                     groupBy maxGroups timeZone dateZone";
/// Parameters that name a person or a thing. A topic that stores digests only must not reveal them.
const NAMES: &str = "subject subjectPrefix related actor action outcome result target address";
/// Parameters that hold searched text.
const SEARCHED: &str = "contains field sha256 q";
const REDACTED: &str = "REDACTED";
const MAX_VALUE_BYTES: usize = 512;

fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

/// The decoded parameters, as the routes read them.
pub(crate) fn parameters(uri: &Uri) -> Vec<(String, String)> {
    Query::try_from_uri(uri).map_or_else(|_| Vec::new(), |Query(pairs)| pairs)
}

/// The parameter `q` in the syntax that the other parameters name, unless the routes refuse it.
pub(crate) fn parse_query(
    text: &str,
    parameters: &[(String, String)],
) -> Option<cretoai_search::Query> {
    let syntax = parameters.iter().find(|(name, _)| name == "syntax");
    let syntax = syntax.map(|(_, value)| value.parse()).transpose().ok()?;
    cretoai_search::Query::parse_as(text, syntax, unix_ms(), parse_at).ok()
}

/// Text of bounded size, with a mark if it was cut.
pub(crate) fn bounded(text: &str) -> String {
    let kept = &text[..text.floor_char_boundary(MAX_VALUE_BYTES)];
    kept.replace(char::is_control, "\u{fffd}") + if kept.len() < text.len() { "…" } else { "" }
}

#[derive(Clone, Copy)]
pub(crate) struct Redaction {
    /// Whether a topic stores digests only.
    pub(crate) hides_names: bool,
}

impl Redaction {
    fn keeps(self, name: &str) -> bool {
        is_among(PLAIN, name) || (is_among(NAMES, name) && !self.hides_names)
    }

    /// The path and the query, still percent-encoded.
    pub(crate) fn uri(self, uri: &Uri) -> String {
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let redact = |(pair, (name, _)): (&str, (String, String))| match pair.split_once('=') {
            _ if self.keeps(&name) => pair.to_owned(),
            Some((name, _)) => format!("{name}={REDACTED}"),
            None => REDACTED.to_owned(),
        };
        let query: Vec<_> = pairs.zip(parameters(uri)).map(redact).collect();
        format!("{}{}{}", uri.path(), if query.is_empty() { "" } else { "?" }, query.join("&"))
    }

    /// The known parameters. The values of a repeated one are joined with commas.
    pub(crate) fn filters(self, parameters: &[(String, String)]) -> BTreeMap<&str, String> {
        let mut values = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in parameters {
            if [PLAIN, NAMES, SEARCHED].iter().any(|names| is_among(names, name)) {
                let value = match name.as_str() {
                    "q" => parse_query(value, parameters)
                        .map(|query| query.redacted(REDACTED, self.hides_names)),
                    "field" => value.split_once('=').map(|(path, _)| {
                        let field = Field::named(path);
                        format!("{}={REDACTED}", field.redacted(REDACTED, self.hides_names))
                    }),
                    _ => self.keeps(name).then(|| value.clone()),
                };
                let value = value.unwrap_or_else(|| REDACTED.to_owned());
                values.entry(name.as_str()).or_default().push(value);
            }
        }
        values.into_iter().map(|(name, values)| (name, bounded(&values.join(",")))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_and_plausible_field_names_are_copied() {
        for (name, text, plain, hidden) in [
            ("q", "ada@example.com:pin", "?:?", "?:?"),
            ("q", "10.1.2.3:pin", "?:?", "?:?"),
            ("q", "@meta.tags.0:pin", "@meta.tags.0:?", "?:?"),
            ("q", "actor:ada", "actor:?", "actor:?"),
            ("q", "topic:pay*ll", "topic:pay*ll", "topic:pay*ll"),
            ("field", "ada@example.com=pin", "?=?", "?=?"),
            ("field", "/user/id=pin", "/user/id=?", "?=?"),
        ] {
            let parameters = [(name.to_owned(), text.to_owned())];
            for (hides_names, expected) in [(false, plain), (true, hidden)] {
                let filters = Redaction { hides_names }.filters(&parameters);
                assert_eq!(filters[name], expected.replace('?', REDACTED), "{text}");
            }
        }
    }

    #[test]
    fn query_is_described_in_its_own_syntax() {
        let uri = Uri::from_static("/v1/counts?q=topic:pin+and+creto.topic:hr&syntax=kql");
        let parameters = parameters(&uri);
        let filters = Redaction { hides_names: false }.filters(&parameters);
        assert_eq!([&filters["q"], &filters["syntax"]], ["/topic:REDACTED AND topic:hr", "kql"]);
    }

    #[test]
    fn searched_text_is_never_copied_however_it_is_spelt() {
        let uri = Uri::from_static(
            "/v1/entries?%74opic=a&contains=4711&&%66ield=/pin:4711&q=4711&4711&subject=ada&\
             topic=b",
        );
        let logged = "/v1/entries?%74opic=a&contains=REDACTED&%66ield=REDACTED&q=REDACTED&REDACTED";
        for (hides_names, subject) in [(false, "ada"), (true, REDACTED)] {
            let (redaction, parameters) = (Redaction { hides_names }, parameters(&uri));
            assert_eq!(redaction.uri(&uri), format!("{logged}&subject={subject}&topic=b"));
            let expected = [
                ("contains", REDACTED),
                ("field", REDACTED),
                ("q", REDACTED),
                ("subject", subject),
                ("topic", "a,b"),
            ];
            let expected = expected.map(|(name, value)| (name, value.to_owned()));
            assert_eq!(redaction.filters(&parameters), BTreeMap::from(expected));
        }
    }
}
