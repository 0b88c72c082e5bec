//! The file of named queries.

use anyhow::{Context, Result, anyhow, ensure};
use cretoai_search::Query;
use cretoai_verify::time::parse_at;
use serde::Deserialize;
use std::{collections::HashSet, sync::Arc};

/// Each is a label value, and a scan of every new record.
const MAX_QUERIES: usize = 64;
const MAX_NAME_BYTES: usize = 63;
const DEFAULT_WINDOW_SECONDS: u64 = 900;
const WINDOW_SECONDS: std::ops::RangeInclusive<u64> = 60..=86_400;
/// The label of an error that has no name of its own. No query can have it.
const UNNAMED: &str = "(invalid)";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    query: Vec<toml::Table>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item {
    name: String,
    q: String,
    window_seconds: Option<u64>,
}

pub(crate) struct NamedQuery {
    pub(super) name: String,
    pub(super) text: String,
    pub(super) query: Arc<Query>,
    pub(super) window_ms: u64,
}

fn validate(Item { name, q: text, window_seconds }: Item) -> Result<NamedQuery> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    ensure!(
        (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_plain),
        "a name has 1 to {MAX_NAME_BYTES} letters, digits, dots, hyphens and underscores"
    );
    let window = window_seconds.unwrap_or(DEFAULT_WINDOW_SECONDS);
    ensure!(WINDOW_SECONDS.contains(&window), "window_seconds is {window}; use 60 to 86400");
    let query = Query::parse(&text, 0, absolute_time).map_err(|error| anyhow!("q {error}"))?;
    for advice in query.advice() {
        let (code, warning) = (advice.code, &advice.message);
        tracing::warn!(query = name, code, warning, "a named query may not mean what is expected");
    }
    Ok(NamedQuery { name, text, query: Arc::new(query), window_ms: 1_000 * window })
}

/// Gateways evaluate an entry at different times, so a relative time would make them disagree.
fn absolute_time(text: &str, _: u64) -> Result<u64, String> {
    let [one, other] = [1 << 41, 1 << 42].map(|now_ms| parse_at(text, now_ms));
    if one == other { one } else { Err("it is relative; set window_seconds instead".into()) }
}

/// The valid queries, and each error with its label in the metrics.
pub(super) fn parse_each(text: &str) -> (Vec<NamedQuery>, Vec<(String, anyhow::Error)>) {
    let file: File = match toml::from_str(text) {
        Ok(file) => file,
        Err(error) => return (Vec::new(), vec![(UNNAMED.into(), error.into())]),
    };
    let (mut queries, mut errors, mut names) = (Vec::new(), Vec::new(), HashSet::new());
    if file.query.len() > MAX_QUERIES {
        errors.push((UNNAMED.into(), anyhow!("there are more than {MAX_QUERIES} queries")));
    }
    for table in file.query.into_iter().take(MAX_QUERIES) {
        let name = table.get("name").and_then(toml::Value::as_str).unwrap_or(UNNAMED).to_owned();
        if !names.insert(name.clone()) {
            errors.push((UNNAMED.into(), anyhow!("two queries are named {name:?}")));
            continue;
        }
        let query = table.try_into().map_err(anyhow::Error::from).and_then(validate);
        match query.with_context(|| format!("query {name:?}")) {
            Ok(query) => queries.push(query),
            Err(error) => errors.push((name, error)),
        }
    }
    (queries, errors)
}

pub(crate) fn parse(files: &[Vec<u8>]) -> Result<Vec<NamedQuery>> {
    let (queries, errors) = parse_each(&crate::text::decode(&files.concat())?);
    errors.into_iter().next().map_or(Ok(queries), |(_, error)| Err(error))
}
