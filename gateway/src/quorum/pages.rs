//! Older records that nodes told alike, kept for the readers that go on in them.
//!
//! The rule: every stream finds the page in which it is. Otherwise the nodes would read that page
//! again for each of its records.

use cretoai_client::api::{RecordPage, RecordView};
use cretoai_types::Sequence;
use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The number of pages that are kept: one for each stream that a server allows.
const PAGES: usize = 128;
/// The payloads in them, about 200 bytes each. The newest page is kept whatever its size.
const PAYLOADS: usize = 262_144;

/// The pages, the newest last.
#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<VecDeque<Vec<RecordView>>>);

/// The records of a page from this one on, at most `limit`, if the page has it.
pub(crate) fn within(page: &[RecordView], from: Sequence, limit: usize) -> Option<RecordPage> {
    let skipped = usize::try_from(from.0.checked_sub(page.first()?.sequence)?).ok()?;
    let records: Vec<RecordView> = page.get(skipped..)?.iter().take(limit).cloned().collect();
    let next = records.last()?.sequence + 1;
    Some(RecordPage { records, next, newest: None })
}

fn payloads(page: &[RecordView]) -> usize {
    page.iter().map(|record| record.payloads.len()).sum()
}

impl Pages {
    fn pages(&self) -> MutexGuard<'_, VecDeque<Vec<RecordView>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The records from this one on, at most `limit`, if a page has it.
    pub(crate) fn find(&self, from: Sequence, limit: usize) -> Option<RecordPage> {
        self.pages().iter().find_map(|page| within(page, from, limit))
    }

    pub(crate) fn clear(&self) {
        self.pages().clear();
    }

    /// Keeps a page, in place of the oldest ones if there are too many.
    pub(crate) fn keep(&self, page: Vec<RecordView>) {
        let mut pages = self.pages();
        pages.push_back(page);
        let mut held: usize = pages.iter().map(|page| payloads(page)).sum();
        while pages.len() > PAGES || (held > PAYLOADS && pages.len() > 1) {
            held -= pages.pop_front().map_or(0, |page| payloads(&page));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_client::api::{OrderedPayload, OutcomeWord};

    /// Two records with so many payloads each.
    fn page(first: u64, payloads: usize) -> Vec<RecordView> {
        let payload = OrderedPayload {
            index: 0,
            id: String::new(),
            topic: None,
            outcome: OutcomeWord::Executed,
            executed_at: None,
        };
        let record = |sequence| RecordView {
            sequence,
            epoch: 0,
            chain_hash: String::new(),
            time_ms: 1,
            lanes: Vec::new(),
            payloads: vec![payload.clone(); payloads],
        };
        vec![record(first), record(first + 1)]
    }

    #[test]
    fn each_of_many_readers_finds_its_page_and_large_ones_take_no_more_memory() {
        let pages = Pages::default();
        let found = |first: u64| {
            let page = pages.find(Sequence(first + 1), 9)?;
            assert_eq!((page.records.len(), page.next), (1, first + 2));
            Some(first)
        };
        let firsts = || (0..PAGES as u64).map(|reader| 10 + reader * 300);
        firsts().for_each(|first| pages.keep(page(first, 1)));
        assert!(firsts().map(found).eq(firsts().map(Some)));
        pages.keep(page(1, PAYLOADS));
        assert_eq!(firsts().filter_map(found).count(), 0);
        assert_eq!(found(1), Some(1), "the newest one is kept");
    }
}
