//! The other payloads that hold the content of a match, or that confirm a guess of it.

use crate::source::{Filter, Key, Leaf, Ledger, Row, is_forbidden};
use anyhow::{Result, bail};
use cretoai_entry::{EntryView, IMPORT_ACTION};
use cretoai_erasure::{PROTECTED_TOPICS, Position};
use cretoai_types::{Hash, REMEMBERED_MS};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    ops::Range,
};

/// The topic of the access record.
pub(crate) const ACCESS_TOPIC: &str = "creto.access";
/// The topic of the markers that close a period.
const CLOSE_TOPIC: &str = "creto.close";
/// How far from an event its retried copies, and the parts of failed attempts, are looked for.
const RETRY_MS: u64 = 3_600_000;
/// With more distinct events than this, one listing is cheaper than a search for each.
const MAX_DIGEST_SEARCHES: usize = 100;

/// The lookup of one payload costs about as much as so many rows of an extract.
const LOOKUP_COST: usize = 100;

/// The sender, the subject and the attributes of an entry.
type Names = (Option<String>, Option<String>, Vec<(String, String)>);

/// Returns the attributes that tell an event from an equal one, such as the `host` of HEC. A retry
/// may have another trace context, and the intake derives those that start with `creto.`.
pub(crate) fn own_attributes(entry: &EntryView) -> impl Iterator<Item = (&String, &String)> {
    entry.attributes.iter().flatten().filter(|(name, _)| {
        !name.starts_with("creto.") && !["traceparent", "tracestate"].contains(&name.as_str())
    })
}

fn names_of(entry: &EntryView) -> Names {
    let attributes = own_attributes(entry).map(|(name, value)| (name.clone(), value.clone()));
    (entry.sender.clone(), entry.subject.clone(), attributes.collect())
}

/// Finds the payloads of another topic that have one of the keys, within some periods.
///
/// An extract lists the payloads of all topics, so one for each topic would take quadratic time. A
/// topic with a small share comes with its `leaves`, which are looked up instead. At most
/// [`LOOKUP_COST`] topics have a larger share.
async fn neighbours(
    ledger: &impl Ledger,
    topic: &str,
    leaves: Option<&[Leaf]>,
    periods: &[&Range<u64>],
    keys: &HashSet<Key>,
) -> Result<BTreeSet<Position>> {
    let mut found = BTreeSet::new();
    let mut needs_extract = leaves.is_none();
    let is_near = |leaf: &&Leaf| periods.iter().any(|period| period.contains(&leaf.time_ms));
    for leaf in leaves.unwrap_or_default().iter().filter(is_near) {
        // The extract tells a hidden payload from a forbidden topic and from a damaged record.
        let Some(key) = ledger.key_of(leaf.id).await? else {
            needs_extract = true;
            break;
        };
        found.extend(keys.contains(&key).then_some(leaf.at));
    }

    if needs_extract {
        for period in periods {
            let add = |row: Row| found.extend(keys.contains(&row.key).then_some(row.at));
            ledger.payloads(topic, period, add).await?;
        }
    }
    Ok(found)
}

/// The selected entries of one topic.
#[derive(Default)]
pub(crate) struct Matches {
    /// The time of each entry, and whether it has parts.
    pub(crate) entries: BTreeMap<Position, (u64, bool)>,
    /// For the digest of each event, the names with which it was selected.
    digests: HashMap<String, HashSet<Names>>,
    senders: HashSet<String>,
    /// Whether a digest is an HMAC, for which there is no filter.
    has_hmac: bool,
}

/// The payloads around some matches that are not among them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Related {
    pub(crate) parts: BTreeSet<Position>,
    /// The parts of other events.
    pub(crate) foreign_parts: BTreeSet<Position>,
    /// The payloads of any topic that have the key of a match.
    pub(crate) neighbours: BTreeSet<(String, Position)>,
    /// The topics in which the client may not look for those.
    pub(crate) forbidden: BTreeSet<String>,
    /// The nearby records that have a payload without a topic.
    pub(crate) without_topic: BTreeSet<u64>,
}

impl Matches {
    pub(crate) fn add(&mut self, entry: EntryView) {
        self.entries.insert((entry.sequence, entry.index), (entry.time_ms, entry.parts.is_some()));
        self.senders.extend(entry.sender.clone());
        self.has_hmac |= entry.sha256.is_none();
        let names = names_of(&entry);
        if let Some(digest) = entry.sha256.or(entry.hmac_sha256) {
            self.digests.entry(digest).or_default().insert(names);
        }
    }

    /// Returns disjoint periods that reach `margin_ms` around each entry, and `parts_ms` around
    /// those that have parts.
    fn periods(&self, margin_ms: u64, parts_ms: u64) -> Vec<Range<u64>> {
        let around = self.entries.values().map(|&(time_ms, has_parts)| {
            let margin_ms = if has_parts { parts_ms } else { margin_ms };
            (time_ms.saturating_sub(margin_ms), time_ms + margin_ms)
        });
        let mut periods: Vec<Range<u64>> = Vec::new();
        for (start, end) in BTreeSet::from_iter(around) {
            match periods.last_mut() {
                Some(last) if start <= last.end => last.end = last.end.max(end),
                _ => periods.push(start..end),
            }
        }
        periods
    }

    /// Finds the nearby entries that have an equal body, and returns the copies and the others.
    ///
    /// A copy also has the sender, subject and attributes of a match, as a retry does. The others
    /// may be other people's events, so they are added only if `adds_others` is set.
    pub(crate) async fn add_copies(
        &mut self,
        ledger: &impl Ledger,
        topic: &str,
        adds_others: bool,
    ) -> Result<(BTreeSet<Position>, BTreeSet<Position>)> {
        let periods = self.periods(RETRY_MS, RETRY_MS);
        let (mut copies, mut others, mut added) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        let (Some(first), Some(last)) = (periods.first(), periods.last()) else {
            return Ok((copies, others));
        };
        let filters: Vec<Filter> = if self.has_hmac || self.digests.len() > MAX_DIGEST_SEARCHES {
            periods.iter().map(|period| Filter::within(topic, period)).collect()
        } else {
            let all = Filter::within(topic, &(first.start..last.end));
            let digests = self.digests.keys().cloned();
            digests.map(|digest| Filter { sha256: Some(digest), ..all.clone() }).collect()
        };
        for filter in filters {
            let classify = |entry: EntryView| {
                let at = (entry.sequence, entry.index);
                let digest = entry.sha256.as_ref().or(entry.hmac_sha256.as_ref());
                if let Some(names) = digest.and_then(|digest| self.digests.get(digest))
                    && !self.entries.contains_key(&at)
                    && periods.iter().any(|period| period.contains(&entry.time_ms))
                {
                    let is_copy = names.contains(&names_of(&entry));
                    let group = if is_copy { &mut copies } else { &mut others };
                    group.insert(at);
                    if is_copy || adds_others {
                        added.push(EntryView { data: None, ..entry });
                    }
                }
            };
            ledger.search_all(&filter, classify).await?;
        }
        for entry in added {
            self.add(entry);
        }
        Ok((copies, others))
    }

    /// Finds the entries of imported files that may have held the events. A file's SHA-256 and its
    /// other lines would confirm a guess.
    pub(crate) async fn file_entries(
        &self,
        ledger: &impl Ledger,
        topic: &str,
    ) -> Result<Vec<Position>> {
        // A search from a sequence would fail at a damaged record. One from a time skips it.
        let since_ms = self.entries.values().next().map(|&(time_ms, _)| time_ms);
        let filter = Filter { action: Some(IMPORT_ACTION), since_ms, ..Filter::of_topic(topic) };
        let mut files = Vec::new();
        let is_own = |file: &EntryView| {
            file.sender.as_ref().is_some_and(|sender| self.senders.contains(sender))
        };
        ledger.search_all(&filter, |file| files.extend(Some(file).filter(is_own))).await?;
        Ok(self.possible_files(&files))
    }

    /// No event names its file, and an import sends several files at once. So this selects the
    /// entries of one minute from the first after each event, and later ones with those files' names.
    fn possible_files(&self, files: &[EntryView]) -> Vec<Position> {
        let (mut previous, mut until_ms, mut names, mut found) =
            ((0, 0), 0, HashSet::new(), Vec::new());
        for file in files {
            let at = (file.sequence, file.index);
            if self.entries.range(previous..).next().is_some_and(|(event, _)| *event < at) {
                until_ms = file.time_ms + REMEMBERED_MS;
            }
            if file.time_ms < until_ms || names.contains(&file.subject) {
                names.insert(&file.subject);
                found.extend(Some(at).filter(|at| !self.entries.contains_key(at)));
            }
            previous = (at.0, at.1.saturating_add(1));
        }
        found
    }

    /// Finds the parts and the neighbours of the entries.
    pub(crate) async fn related(&self, ledger: &impl Ledger, topic: &str) -> Result<Related> {
        let (mut related, requests) =
            (Related::default(), self.periods(REMEMBERED_MS, REMEMBERED_MS));
        for period in self.periods(REMEMBERED_MS, RETRY_MS) {
            let mut rows = Vec::new();
            let around = ledger.payloads(topic, &period, |row| rows.push(row)).await?;
            if around.is_partial
                && let Some((sequence, index)) = self.lacking_parts(&period, &rows)
            {
                bail!(
                    "entry {sequence}-{index} has its content in parts, and the server cannot read \
                     all their records; retry, or plan with another server or after a repair"
                );
            }
            let keys = self.relate(topic, &rows, &mut related);
            related.without_topic.extend(around.without_topic);
            // One batch can have payloads of several topics. Servers choose the keys of their own.
            let payloads: usize = around.topics.values().map(|other| other.count).sum();
            let others = around.topics.into_iter().filter(|(name, _)| {
                !PROTECTED_TOPICS.contains(&name.as_str())
                    && ![ACCESS_TOPIC, CLOSE_TOPIC].contains(&name.as_str())
            });
            let requests = requests.iter().filter(|request| period.contains(&request.start));
            let requests: Vec<&Range<u64>> = requests.collect();
            for (name, other) in others {
                if related.forbidden.contains(&name) {
                    continue;
                }
                let is_small =
                    other.count == other.leaves.len() && other.count * LOOKUP_COST < payloads;
                let leaves = is_small.then_some(other.leaves.as_slice());
                match neighbours(ledger, &name, leaves, &requests, &keys).await {
                    Ok(found) => {
                        related.neighbours.extend(found.into_iter().map(|at| (name.clone(), at)))
                    }
                    Err(error) if is_forbidden(&error) => {
                        related.forbidden.insert(name);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(related)
    }

    /// Returns an entry of a period whose parts are not all among the rows. A plan without them
    /// would hide the entry and leave its content visible.
    fn lacking_parts(&self, period: &Range<u64>, rows: &[Row]) -> Option<Position> {
        let ids: HashSet<Hash> = rows.iter().map(|row| row.id).collect();
        let whole = rows.iter().filter(|row| row.parts.iter().all(|part| ids.contains(part)));
        let whole: HashSet<Position> = whole.map(|row| row.at).collect();
        self.entries.iter().find_map(|(at, &(time_ms, has_parts))| {
            (has_parts && period.contains(&time_ms) && !whole.contains(at)).then_some(*at)
        })
    }

    /// Classifies the rows of the entries' own topic, and returns the keys of the entries.
    fn relate(&self, topic: &str, rows: &[Row], related: &mut Related) -> HashSet<Key> {
        let (own, others): (Vec<&Row>, Vec<&Row>) =
            rows.iter().partition(|row| self.entries.contains_key(&row.at));
        let parts_of = |rows: &[&Row]| -> HashSet<Hash> {
            rows.iter().flat_map(|row| &row.parts).copied().collect()
        };
        let (own_parts, other_parts) = (parts_of(&own), parts_of(&others));
        let contents = others.iter().filter(|row| own_parts.contains(&row.id));
        let contents: HashSet<Hash> = contents.filter_map(|row| row.part).collect();
        let keys: HashSet<_> = own.iter().map(|row| row.key).collect();
        for row in others {
            // A failed attempt leaves equal parts without an entry. Other events keep theirs.
            let is_orphan = row.part.is_some_and(|part| contents.contains(&part))
                && !other_parts.contains(&row.id);
            if own_parts.contains(&row.id) || is_orphan {
                related.parts.insert(row.at);
                continue;
            }
            if other_parts.contains(&row.id) {
                related.foreign_parts.insert(row.at);
            }
            if keys.contains(&row.key) {
                related.neighbours.insert((topic.to_owned(), row.at));
            }
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::Surroundings;
    use std::{cell::Cell, ops::ControlFlow};

    /// One payload in each of many topics. The first and the last share a key.
    #[derive(Default)]
    struct ManyTopics {
        extracts: Cell<usize>,
    }

    impl ManyTopics {
        const TOPICS: u8 = 200;

        fn row(number: u8) -> Row {
            let key = ([number % (Self::TOPICS - 1); 16], 0);
            Row { at: (1, number.into()), id: Hash([number; 32]), key, part: None, parts: vec![] }
        }
    }

    impl Ledger for ManyTopics {
        async fn search(
            &self,
            _: &Filter,
            _: impl FnMut(EntryView) -> ControlFlow<()>,
        ) -> Result<()> {
            Ok(())
        }

        async fn payloads(
            &self,
            topic: &str,
            _: &Range<u64>,
            mut each: impl FnMut(Row),
        ) -> Result<Surroundings> {
            self.extracts.update(|count| count + 1);
            let mut around = Surroundings::default();
            for number in 0..Self::TOPICS {
                let row = Self::row(number);
                if number.to_string() == topic {
                    each(row);
                } else {
                    let leaf = Leaf { at: row.at, id: row.id, time_ms: 0 };
                    around.topics.entry(number.to_string()).or_default().add(leaf);
                }
            }
            Ok(around)
        }

        async fn key_of(&self, id: Hash) -> Result<Option<Key>> {
            // The server refuses the lookup of one payload.
            Ok(Some(id.0[0]).filter(|number| *number != 7).map(|number| Self::row(number).key))
        }
    }

    #[tokio::test]
    async fn neighbours_among_many_topics_need_no_extract_for_each() -> Result<()> {
        let ledger = ManyTopics::default();
        let selection = Matches { entries: [((1, 0), (0, false))].into(), ..Matches::default() };

        let related = selection.related(&ledger, "0").await?;

        assert_eq!(related.neighbours, [("199".into(), (1, 199))].into());
        assert_eq!(ledger.extracts.get(), 2);
        Ok(())
    }

    #[test]
    fn file_entries_are_those_of_the_same_import_and_of_the_grown_file() {
        let files = [(1, 1, "a"), (4, 9, "b"), (5, 10, "a"), (6, 500, "c"), (7, 900, "a")];
        let files = files.map(|(sequence, seconds, name)| EntryView {
            sequence,
            time_ms: seconds * 1_000,
            subject: Some(name.into()),
            ..EntryView::default()
        });
        let selection = Matches { entries: [((3, 0), (0, false))].into(), ..Matches::default() };
        assert_eq!(selection.possible_files(&files), [(4, 0), (5, 0), (7, 0)]);
    }

    #[test]
    fn own_and_orphaned_parts_are_related_and_another_event_keeps_its_equal_part() {
        let hash = |number: u8| Hash([number; 32]);
        let row = |number: u8, key: u8, part: Option<u8>, parts: &[u8]| Row {
            at: (number.into(), 0),
            id: hash(number),
            key: ([key; 16], 0),
            part: part.map(hash),
            parts: parts.iter().copied().map(hash).collect(),
        };
        let rows = [
            row(1, 1, Some(50), &[]),
            row(2, 2, Some(50), &[]),
            row(3, 2, None, &[2]),
            row(4, 2, None, &[]),
            row(5, 5, Some(50), &[]),
            row(6, 6, None, &[5]),
            row(7, 7, Some(51), &[]),
        ];
        let selection = Matches { entries: [((3, 0), (0, true))].into(), ..Matches::default() };
        assert_eq!(selection.lacking_parts(&(0..1), &rows), None);
        for unreadable in [&rows[2..], &rows[3..]] {
            assert_eq!(selection.lacking_parts(&(0..1), unreadable), Some((3, 0)));
        }
        let mut related = Related::default();
        selection.relate("a", &rows, &mut related);
        assert_eq!(
            related,
            Related {
                parts: [(1, 0), (2, 0)].into(),
                foreign_parts: [(5, 0)].into(),
                neighbours: [("a".into(), (4, 0))].into(),
                ..Related::default()
            }
        );
    }
}
