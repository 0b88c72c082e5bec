//! `cretoai sources`.

use super::{
    advise, has_expired, no_match, of_topics,
    output::{printable, time},
    with,
};
use crate::print;
use anyhow::Result;
use clap::Args;
use cretoai_client::{Client, Error, SourceList};
use cretoai_control::{clock::unix_ms, forecast::size};
use cretoai_verify::extract::parse_time;
use jiff::SignedDuration;
use std::collections::BTreeMap;

#[derive(Args)]
pub(crate) struct Options {
    /// Only this topic. Repeat it for several.
    #[arg(long)]
    topic: Vec<String>,
    /// Counts entries from this time on.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// Counts entries before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: Option<u64>,
}

const HEADER: [&str; 6] = ["TOPIC", "SENDER", "ENTRIES", "BYTES", "LAST SEEN", "STATE"];
/// A longer cell shifts its own row, and widens no column.
const MAX_WIDTH: usize = 80;

/// Says whether a sender is silent or has expired, and when a write of it was last refused.
fn state(list: &SourceList, sender: &str) -> String {
    let mut parts = Vec::new();
    if let Some(expected) = list.expected.iter().find(|expected| expected.sender == sender) {
        let interval = SignedDuration::from_millis(expected.interval_ms.cast_signed());
        let word = if expected.silent { "SILENT" } else { "active" };
        parts.push(format!("{word}, expected every {interval:#}"));
    }

    let client = list.clients.iter().find(|client| client.sender == sender);
    if let Some(expires_ms) = client.and_then(|client| client.expires_ms) {
        let word = if expires_ms <= unix_ms() { "EXPIRED" } else { "expires" };
        parts.push(format!("{word} {}", time(expires_ms)));
    }
    if let Some(refusal) = client.and_then(|client| client.last_refusal.as_ref()) {
        let topic =
            refusal.topic.as_deref().map(|topic| format!(" for topic {}", printable(topic)));
        let status = refusal.status;
        parts.push(format!(
            "refused {} with {status}{}",
            time(refusal.time_ms),
            topic.unwrap_or_default()
        ));
    }
    parts.join("; ")
}

/// Returns a row for each source, and then one for each known sender that has no entry.
fn rows(list: &SourceList) -> Vec<[String; 6]> {
    let sources = list.sources.iter().map(|source| {
        let sender = source.sender.as_deref();
        [
            printable(&source.topic),
            printable(sender.unwrap_or("(raw)")),
            source.entries.to_string(),
            source.bytes.map_or_else(|| "?".to_owned(), size),
            time(source.last_ms),
            sender.map(|sender| state(list, sender)).unwrap_or_default(),
        ]
    });

    let clients = list.clients.iter().map(|client| (client.sender.as_str(), None));
    let expected =
        list.expected.iter().map(|expected| (expected.sender.as_str(), expected.last_ms));
    let mut absent: BTreeMap<&str, Option<u64>> = clients.chain(expected).collect();
    for sender in list.sources.iter().filter_map(|source| source.sender.as_deref()) {
        absent.remove(sender);
    }
    let absent = absent.into_iter().map(|(sender, last_ms)| {
        let last = last_ms.map_or_else(|| "never".to_owned(), time);
        ["-".to_owned(), printable(sender), "0".to_owned(), size(0), last, state(list, sender)]
    });
    sources.chain(absent).collect()
}

fn table(list: &SourceList) -> String {
    let rows: Vec<_> = [HEADER.map(String::from)].into_iter().chain(rows(list)).collect();
    let [a, b, c, d] = [0, 1, 2, 3].map(|column| {
        let widths = rows.iter().map(|row| row[column].chars().count());
        widths.max().unwrap_or(0).min(MAX_WIDTH)
    });

    let line = |[topic, sender, entries, bytes, last, state]: [String; 6]| {
        let line =
            format!("{topic:a$}  {sender:b$}  {entries:>c$}  {bytes:>d$}  {last:24}  {state}");
        line.trim_end().to_owned() + "\n"
    };
    rows.into_iter().map(line).collect()
}

/// The response, with the members that [`SourceList`] lacks.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    #[serde(flatten)]
    list: SourceList,
    advice: Option<String>,
    #[serde(default)]
    advice_codes: Vec<String>,
    #[serde(default)]
    warning_codes: Vec<String>,
}

pub(crate) async fn run(client: &Client, options: &Options, json: bool) -> Result<()> {
    let period = [("since", options.since.map(time)), ("until", options.until.map(time))];
    let query = with(of_topics(&options.topic), period);
    let response = client.get(&format!("/v1/sources?{query}")).await?;
    let Response { list, advice, advice_codes, warning_codes } = response.json()?;
    if list.sources.is_empty() {
        eprintln!("cretoai: {}", no_match(&query));
    }
    if let Some(warning) = &list.warning {
        eprintln!("cretoai: the result may be incomplete: {}", printable(warning));
    }
    advice.as_deref().into_iter().for_each(advise);
    print(if json { serde_json::to_string(&list)? + "\n" } else { table(&list) }.as_bytes())?;

    let (code, reason) = if warning_codes.iter().any(|code| code == "damaged_records") {
        ("damaged_records", "the server could not read some records of this period")
    } else if !list.complete && !has_expired(&advice_codes) {
        ("pruned", "the server lacks some records of this period; start it later with --since")
    } else if list.truncated {
        ("too_many_groups", "there are more sources; narrow the list with --topic")
    } else {
        return Ok(());
    };
    let codes = vec![code.to_owned()];
    Err(Error::Incomplete { codes, reason: reason.to_owned(), counts: None }.into())
}
