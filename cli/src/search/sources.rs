//! `cretoai sources`.

use super::{
    advise, has_expired, no_match, of_topics,
    output::{printable, time},
    with,
};
use crate::print;
use anyhow::Result;
use clap::Args;
use cretoai_client::{Client, SourceList};
use cretoai_verify::extract::parse_time;
use jiff::SignedDuration;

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

fn table(list: &SourceList) -> String {
    let row = |topic: &str, sender: Option<&str>, entries: u64, last_ms: Option<u64>| {
        let expected = list.expected.iter().find(|it| Some(it.sender.as_str()) == sender);
        let state = expected.map_or_else(String::new, |it| {
            let interval = SignedDuration::from_millis(it.interval_ms.cast_signed());
            format!("{}, expected every {interval:#}", if it.silent { "SILENT" } else { "active" })
        });
        [
            printable(topic),
            printable(sender.unwrap_or("(raw)")),
            entries.to_string(),
            last_ms.map_or_else(|| "never".into(), time),
            state,
        ]
    };
    let mut rows = vec![["TOPIC", "SENDER", "ENTRIES", "LAST SEEN", "STATE"].map(String::from)];
    rows.extend(
        list.sources
            .iter()
            .map(|it| row(&it.topic, it.sender.as_deref(), it.entries, Some(it.last_ms))),
    );
    for it in &list.expected {
        if list.sources.iter().all(|source| source.sender.as_ref() != Some(&it.sender)) {
            rows.push(row("-", Some(&it.sender), 0, it.last_ms));
        }
    }
    let [a, b, c] = [0, 1, 2]
        .map(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0).min(80));
    let line = |[topic, sender, entries, last, state]: [String; 5]| {
        format!("{topic:a$}  {sender:b$}  {entries:>c$}  {last:24}  {state}").trim_end().to_owned()
            + "\n"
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
}

pub(crate) async fn run(client: &Client, options: &Options, json: bool) -> Result<()> {
    let period = [("since", options.since.map(time)), ("until", options.until.map(time))];
    let query = with(of_topics(&options.topic), period);
    let response = client.get(&format!("/v1/sources?{query}")).await?;
    let Response { list, advice, advice_codes } = response.json()?;
    if list.sources.is_empty() {
        eprintln!("cretoai: {}", no_match(&query));
    }
    if let Some(warning) = &list.warning {
        eprintln!("cretoai: the result may be incomplete: {}", printable(warning));
    }
    advice.as_deref().into_iter().for_each(advise);
    if !list.complete && !has_expired(&advice_codes) {
        eprintln!("cretoai: the server lacks some records of this period; they are not counted");
    }
    if list.truncated {
        eprintln!("cretoai: there are more sources; narrow the list with --topic");
    }
    print(if json { serde_json::to_string(&list)? + "\n" } else { table(&list) }.as_bytes())
}
