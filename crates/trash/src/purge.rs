//! Deletes entries of the trash and merged increments for good.
//!
//! 1. An entry stays for its own delay and for this program's, by both the bucket's clock and the
//!    program's.
//! 2. Each [`Fact`] in it must have expired, or this run must have read it in another object.
//! 3. That object is neither an entry nor an increment, which a concurrent run may delete.
//! 4. It has no entry younger than the delay either, because its delete may be on its way.
//! 5. A fact has expired only if a stored cutoff and the present [`Settings`] both give it up, and
//!    no backup is held.
//! 6. An order to empty the trash now overrides every delay, and no other rule.
//!
//! For example, objects A and B have the same records, and two prunes each remove one of them.
//! Neither entry has a copy outside the trash, so both stay until one is taken back.

use crate::{
    delay::delay_of,
    holds::holds,
    settings::Settings,
    store::{
        Class, Decoder, Expiry, Fact, Integrity, Listed, Read, Records, Subject, TRASH, original,
    },
    verdict::{Reason, Verdict},
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The number of other copies whose facts are remembered. Neighbouring entries share their copies.
const RECENT_COPIES: usize = 8;

/// One run over the directory of a chain.
pub struct Purge<'a, D> {
    store: &'a D,
    /// The entries that are older than the delay, each with the time of its write.
    due: BTreeMap<String, u64>,
    /// The originals of all other entries (rule 4).
    unsettled: BTreeSet<String>,
    expiry: Expiry,
    settings: Settings,
    now_ms: u64,
    recent: VecDeque<BTreeMap<Subject, Records>>,
    /// The first and the last expired record of the object that was judged last.
    expired: Option<Records>,
}

impl<'a, D: Decoder> Purge<'a, D> {
    /// Starts a run.
    ///
    /// # Errors
    /// A request failed.
    pub async fn begin(store: &'a D, mut settings: Settings) -> Result<Self, D::Error> {
        let (entries, mut now_ms) = (store.list(TRASH).await?, store.now_ms());
        let is_due = |entry: &Listed, now_ms: u64| {
            let age_ms = u128::from(now_ms.saturating_sub(entry.written_ms));
            store.empty_now().is_some() || age_ms >= delay_of(&entry.key, store.delay()).as_millis()
        };
        if entries.iter().any(|entry| is_due(entry, now_ms)) {
            // The probe is empty, so that it fits on a full disk. If its write fails, older objects
            // give a time that is too early.
            drop(store.put("probes/clock", Bytes::new()).await);
            let probes = store.list("probes").await?;
            let times = probes.iter().chain(&entries).map(|object| object.written_ms);
            now_ms = now_ms.min(times.fold(0, u64::max));
        }
        let (mut due, mut unsettled) = (BTreeMap::new(), BTreeSet::new());
        for entry in entries {
            if is_due(&entry, now_ms) {
                due.insert(entry.key, entry.written_ms);
            } else {
                unsettled.extend(original(&entry.key));
            }
        }
        settings.has_hold |= !holds(store).await?.is_empty();
        let expiry = store.expiry().await?;
        Ok(Self {
            store,
            due,
            unsettled,
            expiry,
            settings,
            now_ms,
            recent: VecDeque::new(),
            expired: None,
        })
    }

    /// Returns the entries that are older than the delay, oldest first.
    #[must_use]
    pub fn due(&self) -> Vec<String> {
        let mut due = Vec::from_iter(self.due.keys().cloned());
        due.sort_by_key(|entry| self.due.get(entry));
        due
    }

    /// Whether a backup is held, by the settings or in this directory.
    #[must_use]
    pub const fn has_hold(&self) -> bool {
        self.settings.has_hold
    }

    /// Returns the first and the last expired record of the object that [`Self::delete`] has just
    /// deleted.
    #[must_use]
    pub fn expired(&self) -> Option<Records> {
        self.expired.clone()
    }

    /// Deletes an entry or an increment if the rules allow that.
    ///
    /// # Errors
    /// A request failed.
    pub async fn delete(&mut self, key: &str) -> Result<Verdict, D::Error> {
        if !self.due.contains_key(key) && Class::of(key) != Class::Increment {
            return Ok(Verdict::NotDue);
        }
        let verdict = self.judge(key).await?;
        if verdict == Verdict::Deleted {
            self.store.delete(key).await?;
        }
        Ok(verdict)
    }

    /// Applies rules 2 to 5, and deletes nothing.
    pub(crate) async fn judge(&mut self, key: &str) -> Result<Verdict, D::Error> {
        self.expired = None;
        let source = original(key);
        // A name determines its content, so an intact original has all that its entry ever had.
        if let Some(source) = &source
            && self.read_copy(source).await?
        {
            return Ok(Verdict::Deleted);
        }
        let bytes = match self.store.read(key).await? {
            Read::Found(bytes) => bytes,
            Read::Missing => return Ok(Verdict::NotDue),
            Read::Unreadable(_) => return Ok(Verdict::Kept(Reason::Unreadable, None)),
        };
        let Some(facts) = self.store.facts(key, &bytes).await? else {
            let reason = match self.store.integrity(source.as_deref().unwrap_or(key), &bytes).await
            {
                Integrity::Damaged => Reason::Damaged,
                Integrity::Intact | Integrity::Unknown => Reason::Undecodable,
            };
            return Ok(Verdict::Kept(reason, None));
        };
        let mut reason = None;
        for fact in &facts {
            reason = self.check(fact, reason).await?;
            // A setting must not hide a fault, so only a fault ends the search.
            if reason.is_some_and(|reason| !reason.is_setting()) {
                break;
            }
        }
        Ok(reason.map_or(Verdict::Deleted, |reason| Verdict::Kept(reason, records_of(&facts))))
    }

    /// Applies rule 2, and returns why the object stays. `reason` is the result for earlier facts.
    async fn check(
        &mut self,
        fact: &Fact,
        mut reason: Option<Reason>,
    ) -> Result<Option<Reason>, D::Error> {
        let mut next = *fact.records.start();
        loop {
            let end = match self.cutoff_over(fact, next) {
                // Once a setting keeps the object, no copy of an expired record changes that.
                Some((end, objection)) if objection.is_none() || reason.is_some() => {
                    if matches!(fact.subject, Subject::Record(_)) {
                        let first = self.expired.as_ref().map_or(next, |records| *records.start());
                        self.expired = Some(first..=end.min(*fact.records.end()));
                    }
                    end
                }
                cutoff => match (self.find(fact.subject, next).await?, cutoff) {
                    (Some(end), _) => end,
                    (None, Some((end, objection))) => {
                        reason = objection;
                        end
                    }
                    (None, None) => return Ok(Some(self.diagnose(fact, next))),
                },
            };
            if end >= *fact.records.end() {
                return Ok(reason);
            }
            next = end + 1;
        }
    }

    /// Returns the end of the stored cutoff that gives `fact` up at `sequence`, and the objection
    /// of the settings (rule 5).
    fn cutoff_over(&self, fact: &Fact, sequence: u64) -> Option<(u64, Option<Reason>)> {
        let time_ms = fact.time_ms?;
        let (cutoff, is_inherited) = [(self.expiry, false), (self.store.inherited_expiry(), true)]
            .into_iter()
            .find(|(cutoff, _)| sequence <= cutoff.sequence && time_ms < cutoff.before_ms)?;
        // A withdrawal needs the manifests, so they stay as long as any of their records may.
        let time_ms =
            if fact.subject == Subject::Manifest { cutoff.before_ms - 1 } else { time_ms };
        Some((cutoff.sequence, self.settings.objection(time_ms, is_inherited, self.now_ms)))
    }

    /// Says why `fact` has neither expired nor another copy at `sequence`.
    fn diagnose(&self, fact: &Fact, sequence: u64) -> Reason {
        let is_rival = |(subject, records): (&Subject, &Records)| {
            matches!(subject, Subject::Record(_)) && records.contains(&sequence)
        };
        match fact.subject {
            Subject::Record(_) if self.recent.iter().flatten().any(is_rival) => Reason::Fork,
            Subject::Record(_) if sequence <= self.expiry.sequence => Reason::WrongCutoff,
            _ => Reason::LastCopy,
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

/// Returns the first and the last record that an object holds.
fn records_of(facts: &[Fact]) -> Option<Records> {
    let mut records =
        facts.iter().filter(|fact| matches!(fact.subject, Subject::Record(_) | Subject::Tail(_)));
    let first = records.next()?;
    Some(*first.records.start()..=*records.next_back().unwrap_or(first).records.end())
}
