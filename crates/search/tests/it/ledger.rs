//! A ledger of one record, which answers each question with its index and without one.

use cretoai_entry::{Counts, Cursor, EntryView, ExecutedPayload, Metadata};
use cretoai_intake::profile::Profile;
use cretoai_search::{
    Builder, EventFilter, Field, Goal, Grouping, ListedEntry, Pager, Part, Query, ReadAt, Scan,
    ScanPager, Scanned, Scanner, Search, Summary, Syntax,
};
use cretoai_types::{Hash, Payload};
use cretoai_verify::time::parse_at;
use std::{io, sync::Arc};

pub struct Stored(pub Vec<u8>);

impl ReadAt for Stored {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.copy_from_slice(&self.0[offset as usize..][..buffer.len()]);
        Ok(())
    }
}

pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn executed(payloads: &[Payload]) -> impl Iterator<Item = ExecutedPayload<'_>> {
    payloads.iter().zip(0..).map(|(payload, index)| {
        let at = Cursor { sequence: 1, index };
        ExecutedPayload { chain_id: Hash::ZERO, at, time_ms: 0, payload }
    })
}

pub struct Ledger {
    payloads: Vec<Payload>,
    pub index: Summary<Stored>,
    pub profiles: Vec<Arc<Profile>>,
}

impl Ledger {
    pub fn new<E: AsRef<[u8]>>(events: impl IntoIterator<Item = E>) -> Self {
        Self::with_metadata(events.into_iter().map(|event| (Metadata::default(), event)))
    }

    pub fn with_metadata<E: AsRef<[u8]>>(events: impl Iterator<Item = (Metadata, E)>) -> Self {
        let payload = |(metadata, event): (Metadata, E)| {
            let metadata = Metadata { content_type: "text/plain".into(), ..metadata };
            let data = metadata.inline(event.as_ref()).unwrap();
            Payload { key: [0; 16], valid_until_ms: 0, topic: "audit".parse().ok(), data }
        };
        let payloads: Vec<_> = events.map(payload).collect();
        let mut builder = Builder::new(1, [1; 32]);
        let mut record = builder.record();
        executed(&payloads).for_each(|payload| record.add(payload.view().unwrap()));
        builder.push(1, Some(Hash::ZERO), record);
        let index = Summary::open(Stored(builder.encode())).unwrap();
        Self { payloads, index, profiles: Vec::new() }
    }

    pub fn with_profiles(self, yaml: &str) -> Self {
        let profiles = Profile::from_yaml(yaml).unwrap().into_iter().map(Arc::new).collect();
        Self { profiles, ..self }
    }

    pub fn entries(&self) -> impl Iterator<Item = EntryView> {
        executed(&self.payloads).filter_map(ExecutedPayload::view)
    }

    /// A search without filters.
    pub fn search(&self) -> Search {
        let event = EventFilter { profiles: self.profiles.clone(), ..EventFilter::default() };
        Search { from: 1, to: 1, limit: 1_000, event, ..Search::default() }
    }

    pub fn query(&self, text: &str, syntax: Syntax) -> Search {
        let query = Query::parse_as(text, Some(syntax), 0, parse_at);
        let mut search = self.search();
        search.event.query = Some(query.unwrap_or_else(|error| panic!("{text}: {error}")).into());
        search
    }

    /// Returns the page, and the number of payloads that were read for it.
    pub fn scan_part(&self, scan: &Scan, part: &dyn Part) -> (Scanned, usize) {
        let (scanner, reads) = (Scanner::new(scan), std::cell::Cell::new(0));
        let (plan, mut pager) =
            (scanner.plan(part, &(1..=1), true).unwrap(), ScanPager::new(&scanner));
        for task in &plan.tasks {
            let results = scanner.run::<()>(&plan, task, &(1..=1), &|_, wanted, each| {
                for payload in executed(&self.payloads) {
                    if wanted.is_none_or(|wanted| wanted.contains(&payload.at.index)) {
                        reads.update(|count| count + 1);
                        each(payload.into());
                    }
                }
                Ok(())
            });
            for record in results {
                assert_eq!(pager.add(record, |_| Ok::<_, ()>(None)), None);
            }
        }
        (pager.finish(), reads.get())
    }

    /// Scans with the index, and checks that reading every event gives the same page.
    pub fn scan(&self, search: Search, goal: Goal) -> Scanned {
        let scan = Scan { search, goal, budget: u64::MAX };
        let mut hole = Builder::new(1, [1; 32]);
        hole.push(1, None, hole.record());
        let (page, _) = self.scan_part(&scan, &self.index);
        assert!(
            page == self.scan_part(&scan, &hole).0,
            "the index changes {:?}",
            scan.parameters()
        );
        page
    }

    pub fn scanned(&self, search: Search) -> Vec<u32> {
        let page = self.scan(search, Goal::Entries);
        assert_eq!(page.counts.unevaluated, 0);
        page.entries.iter().map(ListedEntry::cursor).map(|at| at.index).collect()
    }

    /// The indexes of the entries that match a query.
    pub fn matches(&self, text: &str) -> Vec<u32> {
        self.scanned(self.query(text, Syntax::Lucene))
    }

    /// As [`Self::scanned`], by postings.
    pub fn paged(&self, search: &Search) -> Vec<u32> {
        let mut pager = Pager::new(search);
        let named = pager.candidates(&self.index, &(1..=1)).unwrap();
        for entry in self.entries().filter(|entry| named.contains(&entry.cursor())) {
            pager.offer(entry);
        }
        pager.found.entries.iter().map(|entry| entry.index).collect()
    }

    pub fn count(&self, text: &str, by: &str) -> Counts {
        let grouping = Grouping { by: vec![Field::named(by)], ..Grouping::default() };
        self.scan(self.query(text, Syntax::Lucene), Goal::Counts(grouping)).counts
    }

    /// The values of a field with their counts, sorted by value.
    pub fn values(&self, by: &str) -> Vec<(String, u64)> {
        let values = self.count("*", by).fields.remove(0).values.into_iter();
        let mut values: Vec<_> = values.map(|one| (one.value, one.count)).collect();
        values.sort();
        values
    }
}
