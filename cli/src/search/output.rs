//! Entries as lines, for people.

pub(crate) use cretoai_args::text::printable;
use cretoai_entry::{EntryView, is_json};
use cretoai_intake::otlp::PROTOBUF;
pub(crate) use cretoai_search::rfc3339 as time;
use cretoai_search::{event_text, order_text, readable};
use cretoai_types::quoted;

/// The event as text, if it has such a form.
fn text(entry: &EntryView) -> Option<String> {
    let content_type = entry.content_type.as_deref().unwrap_or_default();
    Some(event_text(content_type, &entry.event()?)?.0.into_owned())
}

/// Returns a counted value for a table. One in parentheses is quoted, so that a sender cannot imitate
/// a label such as `(none)`.
pub(super) fn counted_value(text: &str) -> String {
    if text.trim_start().starts_with('(') { quoted(text) } else { printable(text) }
}

pub(super) fn human_line(entry: &EntryView) -> String {
    let event = (entry.topic == cretoai_erasure::TOPIC).then(|| entry.event()).flatten();
    let order = event.and_then(|event| order_text(entry, &event));
    let text = order.or_else(|| text(entry)).or_else(|| lenient_text(entry));
    let event = match (text, &entry.hmac_sha256) {
        (Some(text), _) => printable(text.trim_end()),
        (None, Some(digest)) => format!("(digest only: {})", printable(digest)),
        (None, None) => format!("({} bytes of binary data)", entry.size.unwrap_or_default()),
    };
    line_with(entry, &event)
}

/// The line of an entry whose event cannot be reassembled.
pub(super) fn incomplete_line(entry: &EntryView) -> String {
    let size = entry.size.unwrap_or_default();
    line_with(entry, &format!("(incomplete: a part of its {size} bytes is pruned or hidden)"))
}

fn line_with(entry: &EntryView, event: &str) -> String {
    let sender = entry.sender.as_deref().map_or("(raw)".into(), |it| format!("by {}", quoted(it)));
    let subject = entry.subject.as_deref().map(|it| format!(" about {}", quoted(it)));
    let fields = [("actor", &entry.actor), ("action", &entry.action), ("outcome", &entry.outcome)];
    let fields: String = fields
        .iter()
        .filter_map(|(name, value)| Some(format!(" {name}={}", quoted(value.as_ref()?))))
        .collect();
    let (topic, subject) = (quoted(&entry.topic), subject.unwrap_or_default());
    format!(
        "{}  {}  {topic} {sender}{subject}{fields}  {event}",
        time(entry.time_ms),
        entry.cursor()
    )
}

/// What can be read of an event that is not valid in its charset.
fn lenient_text(entry: &EntryView) -> Option<String> {
    match entry.content_type.as_deref()? {
        PROTOBUF => entry.message.clone(),
        text if text.starts_with("text/") || is_json(text) => Some(readable(text, &entry.event()?)),
        _ => None,
    }
}

/// The widths are fixed, because rows are printed as they arrive.
pub(super) fn columns(cells: [&str; 7]) -> String {
    let [time, actor, action, subject, outcome, event_time, id] = cells.map(printable);
    format!("{time:24}  {actor:24}  {action:16}  {subject:36}  {outcome:8}  {event_time:24}  {id}")
}

pub(super) fn table_row(entry: &EntryView) -> String {
    let [actor, action, subject, outcome] =
        [&entry.actor, &entry.action, &entry.subject, &entry.outcome]
            .map(|it| it.as_deref().unwrap_or("-"));
    let event_time = entry.event_time_ms.map_or_else(|| "-".into(), time);
    columns([&time(entry.time_ms), actor, action, subject, outcome, &event_time, &entry.id])
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_control::api::encode_base64;
    use cretoai_search::{Table, TableFormat};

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
    fn counted_value_differs_from_the_label_of_a_missing_one() {
        assert_eq!(["(none)", "ada"].map(counted_value), ["\"(none)\"", "ada"]);
    }

    #[test]
    fn fields_precede_the_event_and_latin1_is_readable() {
        let mut entry = entry("text/plain", "");
        (entry.actor, entry.data) = (Some("root".into()), Some(encode_base64(b"K\xf6ln")));
        assert!(human_line(&entry).ends_with(r#"by "shop" actor="root"  Köln"#));
        assert!(table_row(&entry).contains("  root  "));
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
        let json_line = |entry| {
            let (table, mut line) = (Table::new(TableFormat::JsonLines, &[]), Vec::new());
            table.write(&mut line, &entry, &Default::default());
            String::from_utf8(line).unwrap().strip_suffix('\n').unwrap().to_owned()
        };
        let line = json_line(entry("application/json", "{\n\"a\": 1.50}\n"));
        assert!(line.ends_with(r#""event":{ "a": 1.50}}"#), "{line}");
        let line = json_line(entry("text/plain", "17"));
        assert!(line.ends_with(r#""event":"17"}"#), "{line}");
    }
}
