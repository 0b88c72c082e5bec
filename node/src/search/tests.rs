#![allow(clippy::unwrap_used)]

use super::*;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;

/// Seeded records. Another seed is another history.
struct Records {
    seed: u64,
    first: u64,
    newest: u64,
    has_space: bool,
    is_full: bool,
    damaged: Option<u64>,
}

impl Records {
    const fn new(seed: u64, first: u64, newest: u64) -> Self {
        Self { seed, first, newest, has_space: true, is_full: false, damaged: None }
    }

    fn record(&self, sequence: u64) -> Vec<EntryView> {
        let mut rng = StdRng::seed_from_u64(self.seed << 32 | sequence);
        let count = rng.random_range(0..6);
        let mut pick = || rng.random_range(0..3).to_string();
        let entry = |index| EntryView {
            sequence,
            index,
            topic: pick(),
            subject: Some(pick()),
            sender: Some(pick()),
            sha256: Some(pick()),
            ..EntryView::default()
        };
        (0..count).map(entry).collect()
    }

    fn everything(&self) -> Search {
        Search { from: self.first, to: self.newest, limit: 7, ..Search::default() }
    }

    /// The result of a search, without an index.
    fn scan(&self, search: &Search) -> Vec<EntryView> {
        let is =
            |wanted: &Option<String>, value: &Option<String>| wanted.is_none() || wanted == value;
        let mut all: Vec<EntryView> = (search.from..=search.to)
            .flat_map(|sequence| self.record(sequence))
            .filter(|it| search.topics.as_ref().is_none_or(|topics| topics.contains(&it.topic)))
            .filter(|it| is(&search.subject, &it.subject) && is(&search.sender, &it.sender))
            .filter(|it| is(&search.sha256, &it.sha256))
            .collect();
        if search.descending {
            all.reverse();
        }
        all
    }
}

impl Source for Records {
    fn held(&self) -> Option<(u64, u64)> {
        Some((self.first, self.newest))
    }

    fn has_space(&self) -> bool {
        self.has_space
    }

    fn is_full(&self) -> bool {
        self.is_full
    }

    fn read(
        &self,
        sequence: u64,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, Unreadable> {
        if !(self.first..=self.newest).contains(&sequence) {
            return Ok(None);
        }
        if self.damaged == Some(sequence) {
            return Err(Unreadable::NoSequence);
        }
        let is_wanted = |it: &EntryView| wanted.is_none_or(|all| all.contains(&it.index));
        self.record(sequence).into_iter().filter(is_wanted).for_each(each);
        Ok(Some(Hash::of_bytes(format!("{} {sequence}", self.seed).as_bytes())))
    }
}

fn settle(index: &SearchIndex, records: &Records) {
    while index.advance(records).unwrap() {}
}

fn all_pages(index: &SearchIndex, records: &Records, mut search: Search) -> Vec<EntryView> {
    let mut entries = Vec::new();
    loop {
        let found = index.search(records, &search).unwrap();
        entries.extend(found.entries);
        search.cursor = found.next;
        if search.cursor.is_none() {
            return entries;
        }
    }
}

fn assert_complete(index: &SearchIndex, records: &Records) {
    settle(index, records);
    for sender in [None, Some("1".to_owned())] {
        let search = Search { sender, ..records.everything() };
        assert_eq!(all_pages(index, records, search.clone()), records.scan(&search));
    }
}

#[test]
fn paged_search_with_any_filters_equals_a_scan() {
    let (directory, records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 120));
    let index = SearchIndex::new(directory.path());
    settle(&index, &records);
    let mut rng = StdRng::seed_from_u64(7);
    for _ in 0..300 {
        let mut maybe = || rng.random_bool(0.4).then(|| rng.random_range(0..4).to_string());
        let topics = maybe().map(|topic| BTreeSet::from_iter([topic].into_iter().chain(maybe())));
        let (subject, sender, sha256) = (maybe(), maybe(), maybe());
        let (from, to) = (rng.random_range(1..60), rng.random_range(60..=120));
        let (descending, limit) = (rng.random(), rng.random_range(1..20));
        let search =
            Search { topics, subject, sender, sha256, from, to, cursor: None, descending, limit };
        assert_eq!(
            all_pages(&index, &records, search.clone()),
            records.scan(&search),
            "{search:?}"
        );
    }
}

#[test]
fn search_beyond_the_coverage_fails_instead_of_omitting_entries() {
    let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 600));
    let index = SearchIndex::new(directory.path());
    let code = |records: &Records| index.search(records, &records.everything()).unwrap_err().code();
    records.has_space = false;
    settle(&index, &records);
    assert_eq!(code(&records), "indexing", "a backlog waits for disk space");
    records.has_space = true;
    assert!(index.advance(&records).unwrap());
    assert_eq!(code(&records), "indexing", "older records are missing");
    assert_complete(&index, &records);
    records.newest += 1;
    assert_eq!(code(&records), "indexing", "the newest record is missing");
}

#[test]
fn full_disk_deletes_the_index_until_there_is_space_again() {
    let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 50));
    let index = SearchIndex::new(directory.path());
    assert_complete(&index, &records);
    records.is_full = true;
    settle(&index, &records);
    assert!(!directory.path().join(DIRECTORY).exists());
    assert_eq!(index.search(&records, &records.everything()).unwrap_err().code(), "indexing");
    records.is_full = false;
    assert_complete(&index, &records);
}

#[test]
fn reopened_index_follows_growth_retention_backfill_and_restores() {
    let directory = tempfile::tempdir().unwrap();
    for (seed, first, newest) in
        [(1, 1, 50), (1, 1, 90), (1, 40, 90), (1, 10, 95), (1, 10, 60), (2, 10, 70), (2, 200, 220)]
    {
        let index = SearchIndex::new(directory.path());
        assert_complete(&index, &Records::new(seed, first, newest));
        index.close();
    }
}

#[test]
fn retention_deletes_postings_and_a_search_before_it_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (index, whole) = (SearchIndex::new(directory.path()), Records::new(1, 1, 50));
    settle(&index, &whole);
    for pruned in [Records::new(1, 30, 50), Records::new(1, 80, 90)] {
        assert_complete(&index, &pruned);
        assert_eq!(index.search(&pruned, &whole.everything()).unwrap_err().code(), "pruned");
        let old = Search { to: pruned.first - 1, sender: Some("1".into()), ..whole.everything() };
        let postings = index.index.read().unwrap().as_ref().unwrap().find(&old).unwrap();
        assert_eq!(postings, (Vec::new(), None));
    }
}

#[test]
fn damaged_index_is_rebuilt() {
    let (directory, records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 50));
    let index = SearchIndex::new(directory.path());
    settle(&index, &records);
    index.close();
    std::fs::write(directory.path().join(DIRECTORY).join("CURRENT"), "garbage").unwrap();
    assert_complete(&SearchIndex::new(directory.path()), &records);
}

#[test]
fn notarized_file_is_found_by_its_own_digest() {
    let (directory, digest) = (tempfile::tempdir().unwrap(), cretoai_entry::sha256(b"deed"));
    let (at, payload) =
        (cretoai_entry::Cursor { sequence: 1, index: 0 }, format!("sha256:{digest}"));
    let entry = EntryView::new(&Hash::ZERO, at, 0, "deeds", payload.as_bytes()).unwrap();
    let (index, mut batch) = (Index::open(directory.path()).unwrap(), Batch::default());
    post(&mut batch, &entry);
    index.write(batch, &Coverage::default()).unwrap();
    for sha256 in [Some(digest), entry.sha256] {
        let search = Search { sha256, from: 1, to: 1, limit: 2, ..Search::default() };
        assert_eq!(index.find(&search).unwrap().0, [at]);
    }
}

#[test]
fn unreadable_old_record_does_not_delay_new_ones() {
    let directory = tempfile::tempdir().unwrap();
    let index = SearchIndex::new(directory.path());
    for newest in [50, 60] {
        let records = Records { damaged: Some(20), ..Records::new(1, 1, newest) };
        settle(&index, &records);
        let search = Search { from: 21, ..records.everything() };
        assert_eq!(all_pages(&index, &records, search.clone()), records.scan(&search));
    }
}
