//! Deletes entries of the trash and merged increments for good.
//!
//! 1. An entry stays for the delay, by both the bucket's clock and the program's.
//! 2. Each [`Fact`] in it must have expired, or this run must have read it in another object.
//! 3. That object is neither an entry nor an increment, which a concurrent run may delete.
//! 4. It has no entry younger than the delay either, because its delete may be on its way.
//! 5. Nothing expires while a backup is held.
//!
//! For example, objects A and B have the same records, and two prunes each remove one of them.
//! Neither entry has a copy outside the trash, so both stay until one is taken back.

use crate::store::{Class, Decoder, Expiry, Fact, Read, Records, Subject, TRASH, original};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The number of other copies whose facts are remembered. Neighbouring entries share their copies.
const RECENT_COPIES: usize = 8;

/// What has happened to an entry or an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is gone.
    Deleted,
    /// It stays, because no other copy of something in it could be read.
    Needed,
    /// It stays, because it is damaged or unreadable, needs another key, or has an unknown format.
    Unknown,
    /// It stays, because it is neither an increment nor an entry that is due.
    NotDue,
}

/// One run over the directory of a chain.
pub struct Purge<'a, D> {
    store: &'a D,
    /// The entries that are older than the delay, each with the time of its write.
    due: BTreeMap<String, u64>,
    /// The originals of all other entries (rule 4).
    unsettled: BTreeSet<String>,
    expiry: Expiry,
    recent: VecDeque<BTreeMap<Subject, Records>>,
}

impl<'a, D: Decoder> Purge<'a, D> {
    /// Starts a run. A delay of zero is safe only while no other program writes to the bucket.
    ///
    /// # Errors
    /// A request failed.
    pub async fn begin(store: &'a D, delay_ms: u64) -> Result<Self, D::Error> {
        let (entries, mut now_ms) = (store.list(TRASH).await?, store.now_ms());
        let is_due = |written_ms, now_ms: u64| now_ms.saturating_sub(written_ms) >= delay_ms;
        if entries.iter().any(|entry| is_due(entry.written_ms, now_ms)) {
            // The probe is empty, so that it fits on a full disk. If its write fails, older objects
            // give a time that is too early.
            drop(store.put("probes/clock", Bytes::new()).await);
            let probes = store.list("probes").await?;
            let times = probes.iter().chain(&entries).map(|object| object.written_ms);
            now_ms = now_ms.min(times.fold(0, u64::max));
        }
        let (mut due, mut unsettled) = (BTreeMap::new(), BTreeSet::new());
        for entry in entries {
            if is_due(entry.written_ms, now_ms) {
                due.insert(entry.key, entry.written_ms);
            } else {
                unsettled.extend(original(&entry.key));
            }
        }
        let is_held = !store.list("held").await?.is_empty();
        let expiry = if is_held { Expiry::default() } else { store.expiry().await? };
        Ok(Self { store, due, unsettled, expiry, recent: VecDeque::new() })
    }

    /// Returns the entries that are older than the delay, oldest first.
    #[must_use]
    pub fn due(&self) -> Vec<String> {
        let mut due = Vec::from_iter(self.due.keys().cloned());
        due.sort_by_key(|entry| self.due.get(entry));
        due
    }

    /// Deletes an entry or an increment if the rules allow that.
    ///
    /// # Errors
    /// A request failed.
    pub async fn delete(&mut self, key: &str) -> Result<Verdict, D::Error> {
        let verdict = self.judge(key).await?;
        if verdict == Verdict::Deleted {
            self.store.delete(key).await?;
        }
        Ok(verdict)
    }

    async fn judge(&mut self, key: &str) -> Result<Verdict, D::Error> {
        if !self.due.contains_key(key) && Class::of(key) != Class::Increment {
            return Ok(Verdict::NotDue);
        }
        // A name determines its content, so an intact original has all that its entry ever had.
        if let Some(original) = original(key)
            && self.read_copy(&original).await?
        {
            return Ok(Verdict::Deleted);
        }
        let facts = match self.store.read(key).await? {
            Read::Found(bytes) => self.store.facts(key, &bytes).await?,
            Read::Missing => return Ok(Verdict::NotDue),
            Read::Unreadable(_) => None,
        };
        let Some(facts) = facts else { return Ok(Verdict::Unknown) };
        for fact in facts {
            if !self.survives(&fact).await? {
                return Ok(Verdict::Needed);
            }
        }
        Ok(Verdict::Deleted)
    }

    /// Applies rule 2.
    async fn survives(&mut self, fact: &Fact) -> Result<bool, D::Error> {
        let is_old = fact.time_ms.is_some_and(|time_ms| time_ms < self.expiry.before_ms);
        let mut next = *fact.records.start();
        loop {
            let end = if is_old && next <= self.expiry.sequence {
                Some(self.expiry.sequence)
            } else {
                self.find(fact.subject, next).await?
            };
            match end {
                Some(end) if end < *fact.records.end() => next = end + 1,
                end => return Ok(end.is_some()),
            }
        }
    }

    /// Returns the sequence up to which another object has `subject`, from `sequence` on.
    async fn find(&mut self, subject: Subject, sequence: u64) -> Result<Option<u64>, D::Error> {
        let look = |purge: &Self| {
            let mut held = purge.recent.iter().filter_map(|facts| facts.get(&subject));
            held.find(|records| records.contains(&sequence)).map(|records| *records.end())
        };
        if look(self).is_none() {
            for key in self.store.suggest(subject, sequence).await? {
                if self.read_copy(&key).await? && look(self).is_some() {
                    break;
                }
            }
        }
        Ok(look(self))
    }

    /// Reads an object, and returns whether it is intact and counts as a copy (rules 3 and 4).
    async fn read_copy(&mut self, key: &str) -> Result<bool, D::Error> {
        if Class::of(key) != Class::Recoverable || self.unsettled.contains(key) {
            return Ok(false);
        }
        let Read::Found(bytes) = self.store.read(key).await? else { return Ok(false) };
        let Some(facts) = self.store.facts(key, &bytes).await? else { return Ok(false) };
        self.recent
            .push_front(facts.into_iter().map(|fact| (fact.subject, fact.records)).collect());
        self.recent.truncate(RECENT_COPIES);
        Ok(true)
    }
}
