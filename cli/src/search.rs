//! `cretoai search` and `cretoai tail --entries`.

use crate::print;
use anyhow::Result;
use clap::Args;
use cretoai_client::{Client, Error, api::NodeStatus, encoded};
use cretoai_control::api::encode_base64;
use cretoai_entry::{EntryPage, EntryView, is_json};
use cretoai_intake::otlp_to_json;
use cretoai_types::quoted;
use cretoai_verify::extract::parse_time;
use serde::Serialize;
use serde_json::value::RawValue;
use std::time::Duration;

const PAGE: u64 = 1_000;
const POLL: Duration = Duration::from_millis(200);

/// The filters that `search` and `tail` share, beside the topic.
#[derive(Args)]
pub(crate) struct Filter {
    /// Only entries with this subject.
    #[arg(long)]
    subject: Option<String>,
    /// Only entries from this sender.
    #[arg(long)]
    sender: Option<String>,
    /// Only events with this SHA-256, or with this HMAC in a topic that stores digests only.
    #[arg(long, value_name = "HEX")]
    sha256: Option<String>,
}

#[derive(Args)]
pub(crate) struct Options {
    /// Only this topic. Repeat it for several.
    #[arg(long)]
    topic: Vec<String>,
    #[command(flatten)]
    filter: Filter,
    /// Only entries from this time on: RFC 3339, a date for its midnight in UTC, or Unix
    /// milliseconds.
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    since: Option<String>,
    /// Only entries before this time.
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    until: Option<String>,
    /// Prints the newest entry first.
    #[arg(long)]
    newest_first: bool,
    /// Ends after this many entries. The default is all.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    /// Continues after this position, SEQUENCE-INDEX.
    #[arg(long)]
    cursor: Option<String>,
}

/// Reads a time as `extract` does, so that both select the same entries. The server checks numbers.
fn milliseconds(text: &str) -> Result<String, String> {
    text.parse().or_else(|_| parse_time(text)).map(|time_ms: u64| time_ms.to_string())
}

fn query<'a>(pairs: impl IntoIterator<Item = (&'a str, Option<&'a String>)>) -> String {
    let pair =
        |(name, value): (&str, Option<&String>)| Some(format!("&{name}={}", encoded(value?)));
    pairs.into_iter().filter_map(pair).collect()
}

impl Filter {
    pub(crate) fn is_empty(&self) -> bool {
        self.query().is_empty()
    }

    fn query(&self) -> String {
        query([
            ("subject", self.subject.as_ref()),
            ("sender", self.sender.as_ref()),
            ("sha256", self.sha256.as_ref()),
        ])
    }
}

async fn page(client: &Client, left: u64, query: &str) -> Result<EntryPage, Error> {
    client.get(&format!("/v1/entries?limit={}{query}", left.min(PAGE))).await?.json()
}

pub(crate) async fn run(client: &Client, options: &Options, json: bool) -> Result<()> {
    let topics = options.topic.iter().map(|topic| ("topic", Some(topic)));
    let period = [("since", options.since.as_ref()), ("until", options.until.as_ref())];
    let order = if options.newest_first { "&order=desc" } else { "" };
    let filters = query(topics.chain(period)) + &options.filter.query() + order;
    let (mut left, mut cursor) = (options.limit.unwrap_or(u64::MAX), options.cursor.clone());
    let mut has_warned = false;
    while left > 0 {
        let query = filters.clone() + &query([("cursor", cursor.as_ref())]);
        let page = page(client, left, &query).await?;
        if !page.complete && !std::mem::replace(&mut has_warned, true) {
            eprintln!(
                "cretoai: the result may be incomplete: the server holds no records before {}",
                page.from
            );
        }
        left = left.saturating_sub(show(client, page.entries, json).await?);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    if let Some(cursor) = cursor {
        eprintln!("cretoai: there may be more; continue with --cursor {cursor}");
    }
    Ok(())
}

/// Prints entries as they become final, until `count` are printed.
pub(crate) async fn follow(
    client: &Client,
    filter: &Filter,
    topic: Option<&String>,
    from: Option<u64>,
    mut count: u64,
    json: bool,
) -> Result<()> {
    let filters = query([("topic", topic)]) + &filter.query();
    let mut from = match from {
        Some(from) => from,
        None => client.get("/v1/status").await?.json::<NodeStatus>()?.sequence + 1,
    };
    let mut cursor = None;
    while count > 0 {
        let query = format!("{filters}&from={from}{}", query([("cursor", cursor.as_ref())]));
        match page(client, count, &query).await {
            Ok(page) => {
                let last = page.entries.last().map(|entry| entry.cursor().to_string());
                count = count.saturating_sub(show(client, page.entries, json).await?);
                if page.next.is_some() {
                    cursor = page.next;
                    continue;
                }
                // A server that is behind covers less than the one before it.
                (from, cursor) = (from.max(page.to + 1), last.or(cursor));
            }
            Err(error) if client.may_pass(&error) => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Prints entries, and returns their number.
async fn show(client: &Client, entries: Vec<EntryView>, json: bool) -> Result<u64> {
    let count = entries.len() as u64;
    for mut entry in entries {
        if entry.parts.is_some() {
            let path = format!("/v1/entries/{}", encoded(&entry.id));
            entry.data = Some(encode_base64(&client.get(&path).await?.success()?.octets()?));
        }
        let line = if json { json_line(&entry)? } else { human_line(&entry) };
        print(format!("{line}\n").as_bytes())?;
    }
    Ok(count)
}

fn time(entry: &EntryView) -> String {
    let time = i64::try_from(entry.time_ms).ok().map(jiff::Timestamp::from_millisecond);
    time.and_then(Result::ok).map_or_else(|| entry.time_ms.to_string(), |time| format!("{time:.3}"))
}

/// The event as text, if it has such a form, and whether that text is meant to be JSON.
fn text(entry: &EntryView) -> Option<(String, bool)> {
    let (event, content_type) = (entry.event()?, entry.content_type.as_deref().unwrap_or_default());
    match otlp_to_json(content_type, &event) {
        Some(json) => Some((json, true)),
        None => Some((String::from_utf8(event).ok()?, is_json(content_type))),
    }
}

fn json_line(entry: &EntryView) -> Result<String> {
    #[derive(Serialize)]
    struct Line<'a> {
        time: String,
        #[serde(flatten)]
        entry: &'a EntryView,
        #[serde(skip_serializing_if = "Option::is_none")]
        event: Option<Box<RawValue>>,
    }
    let event = text(entry).map(|(text, is_json)| {
        let is_json = is_json && cretoai_entry::json::is_valid(text.as_bytes());
        // In valid JSON, line breaks occur only between tokens.
        if is_json {
            return RawValue::from_string(text.replace(['\r', '\n'], " "));
        }
        serde_json::value::to_raw_value(&text)
    });
    Ok(serde_json::to_string(&Line { time: time(entry), entry, event: event.transpose()? })?)
}

/// Escapes what could forge a line or control the terminal.
fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        let is_layout = matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if c.is_control() || is_layout {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

fn human_line(entry: &EntryView) -> String {
    let event = match (text(entry), &entry.hmac_sha256) {
        (Some((text, _)), _) => printable(text.trim_end()),
        (None, Some(digest)) => format!("(digest only: {})", printable(digest)),
        (None, None) => format!("({} bytes of binary data)", entry.size.unwrap_or_default()),
    };
    let sender = entry.sender.as_deref().map_or("(raw)".into(), |it| format!("by {}", quoted(it)));
    let subject = entry.subject.as_deref().map(|it| format!(" about {}", quoted(it)));
    let (topic, subject) = (quoted(&entry.topic), subject.unwrap_or_default());
    format!("{}  {}  {topic} {sender}{subject}  {event}", time(entry), entry.cursor())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn entry(content_type: &str, event: &str) -> EntryView {
        EntryView {
            sequence: 12,
            time_ms: 1_767_225_600_000,
            topic: "audit".into(),
            sender: Some("shop".into()),
            content_type: Some(content_type.into()),
            data: Some(encode_base64(event.as_bytes())),
            ..EntryView::default()
        }
    }

    #[test]
    fn time_may_be_a_date() {
        for text in ["2026-01-01", "2026-01-01T01:00:00+01:00", "1767225600000"] {
            assert_eq!(milliseconds(text).as_deref(), Ok("1767225600000"));
        }
    }

    #[test]
    fn human_line_escapes_line_breaks_and_terminal_codes() {
        assert_eq!(
            human_line(&entry("text/plain", "a\n\u{1b}[2Jä")),
            r#"2026-01-01T00:00:00.000Z  12-0  "audit" by "shop"  a\n\u{1b}[2Jä"#
        );
    }

    #[test]
    fn json_line_embeds_json_on_one_line_and_quotes_text() {
        let line = json_line(&entry("application/json", "{\n\"a\": 1.50}\n")).unwrap();
        assert!(line.ends_with(r#""event":{ "a": 1.50}}"#), "{line}");
        let line = json_line(&entry("text/plain", "17")).unwrap();
        assert!(line.ends_with(r#""event":"17"}"#), "{line}");
    }
}
