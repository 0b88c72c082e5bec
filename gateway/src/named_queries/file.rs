//! The file of named queries.

use anyhow::{Context, Result, anyhow, bail, ensure};
use cretoai_args::encoding::decode_text;
use cretoai_http_api::{NamedQueryAdvice, NamedQueryView};
use cretoai_search::{Field, Query, Syntax};
use cretoai_verify::time::parse_at;
use serde::Deserialize;
use std::{collections::HashSet, sync::Arc};

/// Each is a label value, and a scan of every new record.
const MAX_QUERIES: usize = 64;
const MAX_NAME_BYTES: usize = 63;
const MAX_FIELD_BYTES: usize = 512;
/// A window is counted in so many intervals.
const INTERVALS: u64 = 60;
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
    syntax: Option<String>,
    window_seconds: Option<u64>,
    by: Option<String>,
    threshold: Option<u32>,
    #[serde(default)]
    label_values: bool,
    #[serde(default)]
    optional_fields: Vec<String>,
    #[serde(default)]
    ignore_advice: Vec<String>,
}

/// How a query is counted by the values of a field.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct GroupBy {
    pub(super) field: Field,
    pub(super) threshold: u32,
    /// Whether the values that reach the threshold become labels. They can be personal data.
    pub(super) label_values: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct NamedQuery {
    pub(super) name: String,
    pub(super) text: String,
    syntax: Option<Syntax>,
    pub(super) query: Arc<Query>,
    pub(super) window_ms: u64,
    pub(super) by: Option<GroupBy>,
    /// The fields that get no advice if no entry has them.
    pub(super) optional_fields: Vec<String>,
    /// The codes of the advice that is not reported.
    pub(super) ignore_advice: Vec<String>,
}

impl NamedQuery {
    pub(super) const fn interval_ms(&self) -> u64 {
        self.window_ms / INTERVALS
    }

    /// How long after the start of its interval a match leaves the window.
    pub(super) const fn reach_ms(&self) -> u64 {
        self.window_ms + self.interval_ms()
    }

    /// Whether `optional_fields` lists a field, in any of its spellings.
    pub(super) fn is_optional(&self, field: &Field) -> bool {
        self.optional_fields.iter().any(|name| {
            name.trim_start_matches('/') == field.name().trim_start_matches('/')
                || Field::prefixed(name).as_ref() == Some(field)
        })
    }

    pub(super) fn is_kql(&self) -> bool {
        self.syntax == Some(Syntax::Kql)
    }

    pub(super) fn view(&self, advice: Vec<NamedQueryAdvice>) -> NamedQueryView {
        NamedQueryView {
            name: self.name.clone(),
            q: self.text.clone(),
            syntax: self.syntax.map(|syntax| syntax.name().into()),
            window_seconds: self.window_ms / 1_000,
            by: self.by.as_ref().map(|by| by.field.to_string()),
            threshold: self.by.as_ref().map(|by| by.threshold),
            optional_fields: self.optional_fields.clone(),
            advice,
        }
    }
}

fn group_by(item: &Item) -> Result<Option<GroupBy>> {
    let (name, threshold) = match (&item.by, item.threshold) {
        (None, None) if !item.label_values => return Ok(None),
        (None, _) => bail!("threshold and label_values need by, such as by = \"address\""),
        (Some(_), None | Some(0)) => bail!("by needs a threshold of 1 or more"),
        (Some(name), Some(threshold)) => (name, threshold),
    };
    ensure!((1..=MAX_FIELD_BYTES).contains(&name.len()), "by has 1 to {MAX_FIELD_BYTES} bytes");
    let field = Field::prefixed(name).unwrap_or_else(|| Field::named(name));
    Ok(Some(GroupBy { field, threshold, label_values: item.label_values }))
}

fn validate(item: Item) -> Result<NamedQuery> {
    let by = group_by(&item)?;
    let Item { name, q: text, syntax, window_seconds, optional_fields, ignore_advice, .. } = item;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    ensure!(
        (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_plain),
        "a name has 1 to {MAX_NAME_BYTES} letters, digits, dots, hyphens and underscores"
    );
    let window = window_seconds.unwrap_or(DEFAULT_WINDOW_SECONDS);
    ensure!(WINDOW_SECONDS.contains(&window), "window_seconds is {window}; use 60 to 86400");
    let syntax =
        syntax.map(|name| name.parse().map_err(|fix| anyhow!("syntax is {name:?}; {fix}")));
    let (syntax, window_ms) = (syntax.transpose()?, 1_000 * window);
    let query = Query::parse_as(&text, syntax, 0, absolute_time);
    let query = Arc::new(query.map_err(|error| anyhow!("q {error}"))?);
    Ok(NamedQuery { name, text, syntax, query, window_ms, by, optional_fields, ignore_advice })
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
    let bytes = files.concat();
    let (queries, errors) = parse_each(&decode_text(&bytes)?);
    errors.into_iter().next().map_or(Ok(queries), |(_, error)| Err(error))
}
