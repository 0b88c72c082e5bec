//! Recognizes a sender that is behind by the time of its events, so that its request does not
//! linger.
//!
//! A small request of a log shipper normally *lingers*: it waits for up to one *period*, a time
//! that is configured for its topic (the events' label), so that it shares a round of consensus
//! with others.
//!
//! A sender that waits for each response gets one request through in each period. For example, with
//! a period of one second, MinIO with ten events a second would fall behind by nine more every
//! second, and lose them when it stops. `cadence` detects such a backlog from the timing of a
//! connection, but a proxy hides that timing. The events' own times show it on any path.
//!
//! An event whose time is far in the future says nothing about its sender's backlog, so its request
//! does not linger either. A wrong clock or time zone thus costs traffic, and never an event.

use cretoai_entry::{EntryView, Metadata};
use cretoai_intake::{Event, Rules};
use cretoai_search::{Fields, Mapping};

/// How far the newest event of a lingering request may be from the server's clock. It allows for a
/// shipper that flushes every second, and for times without a fraction of a second.
const MAX_DISTANCE_MS: u64 = 2_000;

/// Returns true if a request's sender may be behind, because its newest event is far from `now_ms`.
///
/// Returns false if no event states a time. A time without a zone does not count, because an
/// assumed zone may be hours off. `shared` is the metadata that all the events have, and `rules`
/// say where their times are.
pub(super) fn may_be_behind(
    topic: &str,
    shared: &Metadata,
    events: &[Event],
    rules: &Rules,
    now_ms: u64,
) -> bool {
    // The code that finds an event's time works on stored events (*entries*), so this stands in for
    // the entry that each event will become.
    let entry = EntryView {
        topic: topic.to_owned(),
        time_ms: now_ms,
        content_type: Some(shared.content_type.clone()),
        attributes: Some(shared.attributes.clone()),
        ..EntryView::default()
    };

    let mapping = Mapping { rules: &rules.fields, profiles: &rules.profiles };
    let time_of =
        |event: &Event| Fields::of_entry(&entry, Some(&event.data()), mapping).stated_time_ms();
    let newest_ms = events.iter().filter_map(time_of).max();
    newest_ms.is_some_and(|newest_ms| newest_ms.abs_diff(now_ms) > MAX_DISTANCE_MS)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_intake::{Format, IntakeArguments, TopicRule, split};

    /// 2026-01-01T00:00:00Z.
    const EVENT_MS: u64 = 1_767_225_600_000;

    /// Evaluates a request when it arrives 3 s before, 1 s after and 3 s after that time.
    fn verdicts(format: &Format, body: &[u8], attributes: &[(&str, &str)]) -> [bool; 3] {
        let intake_field = vec!["audit=time:/when".parse().unwrap()];
        let rules = IntakeArguments { intake_field, ..IntakeArguments::default() }.rules().unwrap();
        let events = split(format, body.to_vec().into(), None, &TopicRule::default()).unwrap();
        let attributes = attributes.iter().map(|&(name, value)| (name.into(), value.into()));
        let shared = Metadata {
            content_type: events.content_type,
            attributes: attributes.collect(),
            ..Metadata::default()
        };
        [EVENT_MS - 3_000, EVENT_MS + 1_000, EVENT_MS + 3_000]
            .map(|now_ms| may_be_behind("audit", &shared, &events.events, &rules, now_ms))
    }

    #[test]
    fn time_is_found_in_the_format_of_every_route() {
        let otlp = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[
            {"timeUnixNano":"1767225600000000000"}]}]}]}"#;
        let cloud_event = r#"{"specversion":"1.0","id":"1","source":"s","type":"t","time":"2026-01-01T00:00:00Z"}"#;
        let binary = Format::Whole("application/octet-stream".into());
        for (format, body, attributes) in [
            (&Format::Json, r#"{"time":"2026-01-01T00:00:00Z"}"#, &[][..]),
            (&Format::Json, r#"{"when":"2026-01-01T00:00:00Z"}"#, &[]),
            (&Format::Json, r#"{"time":1767225600,"event":"from HEC"}"#, &[]),
            (&Format::Lines, "<14>1 2026-01-01T00:00:00Z web-1 app 7 - - started", &[]),
            (&Format::Lines, "from HEC", &[("time", "1767225600")]),
            (&Format::of("application/json", true).unwrap(), otlp, &[]),
            (&Format::CloudEvents, cloud_event, &[]),
            (&binary, "data", &[("time", "2026-01-01T00:00:00Z")]),
        ] {
            assert_eq!(
                verdicts(format, body.as_bytes(), attributes),
                [true, false, true],
                "{body}"
            );
        }
        // One record in one scope of one resource, with only the field `time_unix_nano`.
        let head = [0x0a, 13, 0x12, 11, 0x12, 9, 0x09];
        let protobuf = [&head[..], &(EVENT_MS * 1_000_000).to_le_bytes()].concat();
        assert_eq!(verdicts(&Format::OtlpProtobuf, &protobuf, &[]), [true, false, true]);
    }

    #[test]
    fn newest_event_decides_wherever_it_stands() {
        let body = br#"[{"time":"2025-12-31T23:00:00Z"},{"time":"2026-01-01T00:00:00Z"},
            {"time":"2025-12-31T23:59:00Z"},{}]"#;
        assert_eq!(verdicts(&Format::Json, body, &[]), [true, false, true]);
    }

    #[test]
    fn events_without_a_time_are_not_behind() {
        assert_eq!(verdicts(&Format::Lines, b"alive", &[]), [false; 3]);
    }
}
