//! Pages are the same with any index, and without one.

use crate::ledger::Stored;
use cretoai_entry::{Cursor, EntryView, ExecutedPayload, Metadata};
use cretoai_intake::profile::Profile;
use cretoai_search::{Builder, EventFilter, Found, Pager, Part, Reassembly, Search, Summary};
use cretoai_types::{Hash, Payload};
use std::sync::Arc;

const NOON_MS: u64 = 1_709_294_400_000;
const WRONG_PASSWORD: &str = r#"{"eventSource":"signin.amazonaws.com","eventName":"Verify",
    "userIdentity":{"arn":"arn:ada","userName":"ada"},"eventTime":"2024-03-01T12:00:00Z",
    "serviceEventDetails":{"CredentialVerification":"Failure"}}"#;

/// One record of payloads.
struct Record(Vec<Payload>);

impl Record {
    /// A large event with the outcome that 0.3 stored, then a small one, and others of later hours.
    fn new() -> Self {
        let topic = || "audit".parse().ok();
        let payload = |data| Payload { key: [0; 16], valid_until_ms: 0, topic: topic(), data };
        let large = format!("{WRONG_PASSWORD}{}", " ".repeat(150_000)).into_bytes();
        let attributes = [("creto.outcome".into(), "success".into())].into();
        let metadata = Metadata { attributes, ..Metadata::default() };
        let mut payloads: Vec<_> = metadata.parts(&large).map(payload).collect();
        let ids = Payload::ids(&payloads, Hash::ZERO);
        payloads.push(payload(metadata.in_parts(&large, &ids)));
        payloads.push(payload(WRONG_PASSWORD.into()));
        let later = |hour: u64| format!(r#"{{"clerk":"bob","ts":{}}}"#, NOON_MS + hour * 3_600_000);
        payloads.extend((1..=20).rev().map(|hour| payload(later(hour).into())));
        Self(payloads)
    }

    fn executed(&self) -> impl Iterator<Item = ExecutedPayload<'_>> {
        self.0.iter().zip(0..).map(|(payload, index)| {
            let at = Cursor { sequence: 1, index };
            ExecutedPayload { chain_id: Hash::ZERO, at, time_ms: 0, payload }
        })
    }

    /// The index by a reader that has missed the first payloads.
    fn index(&self, missed: usize) -> Builder {
        let (mut builder, mut reassembly) = (Builder::new(1, [1; 32]), Reassembly::default());
        let mut record = builder.record();
        for (entry, event) in self.executed().skip(missed).filter_map(|one| reassembly.parse(one)) {
            record.add_event(entry, event.as_deref());
        }
        builder.push(1, Some(Hash::ZERO), record);
        builder
    }

    fn page(&self, search: &Search, part: Option<&dyn Part>) -> Found {
        let mut pager = Pager::new(search);
        let named = part.map(|part| pager.candidates(part, &(1..=1)).unwrap());
        let is_named = |entry: &EntryView| named.iter().all(|all| all.contains(&entry.cursor()));
        let stored = |id| self.0.iter().find(|payload| payload.id(Hash::ZERO) == id).cloned();
        for entry in self.executed().filter_map(ExecutedPayload::view).filter(is_named) {
            pager.offer_with(entry, |id| Ok::<_, ()>(stored(id)));
        }
        pager.found
    }
}

fn search(change: impl FnOnce(&mut EventFilter)) -> Search {
    let mut search = Search { from: 1, to: 1, limit: 100, ..Search::default() };
    change(&mut search.event);
    search
}

#[test]
fn every_index_gives_the_page_of_a_scan() {
    let record = Record::new();
    let mut earlier = record.index(0).encode();
    earlier[7] = b'8';
    let summaries = [record.index(0).encode(), record.index(1).encode(), earlier];
    let summaries = summaries.map(|bytes| Summary::open(Stored(bytes)).unwrap());
    let own = Profile::from_yaml("{name: a, topics: audit, actor: clerk}").unwrap().remove(0);
    for (search, count) in [
        (search(|filter| filter.actor = Some("ada".into())), 2),
        (search(|filter| filter.actor = Some("arn:ada".into())), 2),
        (search(|filter| filter.result = Some("failure".into())), 2),
        (search(|filter| filter.outcome = Some("success".into())), 0),
        (search(|filter| filter.until_ms = Some(NOON_MS + 3_600_001)), 3),
        (search(|filter| filter.since_ms = Some(NOON_MS + 1)), 20),
        (search(|filter| filter.actor = Some("bob".into())), 0),
        (
            search(|filter| {
                (filter.actor, filter.profiles) = (Some("bob".into()), vec![Arc::new(own)])
            }),
            20,
        ),
    ] {
        let scanned = record.page(&search, None);
        assert_eq!(scanned.entries.len(), count, "{search:?}");
        assert_eq!(record.page(&search, Some(&record.index(0))), scanned);
        for summary in &summaries {
            assert_eq!(record.page(&search, Some(summary)), scanned, "{search:?}");
        }
    }
}

#[test]
fn summary_from_before_the_previous_release_counts_as_damaged_and_is_thus_rebuilt() {
    let mut bytes = Record::new().index(0).encode();
    bytes[7] = b'7';
    let error = Summary::open(Stored(bytes)).err().unwrap();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
}

#[test]
fn event_times_are_indexed() {
    let summary = Summary::open(Stored(Record::new().index(0).encode())).unwrap();
    let search = search(|filter| filter.since_ms = Some(NOON_MS + 19 * 3_600_000));
    assert_eq!(Pager::new(&search).candidates(&summary, &(1..=1)).unwrap().len(), 2);
}

#[test]
fn only_a_search_by_derived_fields_names_their_version() {
    let names_version = |search: Search| {
        search.parameters().iter().any(|(name, value)| (*name, &**value) == ("fieldsVersion", "3"))
    };
    assert!(names_version(search(|filter| filter.actor = Some("ada".into()))));
    assert!(names_version(search(|filter| filter.since_ms = Some(0))));
    assert!(!names_version(search(|filter| filter.related = true)));
    assert!(!names_version(search(|filter| filter.contains = Some("ada".into()))));
}
