//! The other payloads that hold the content of a match, or that confirm a guess of it.

use crate::source::{Source, within};
use anyhow::Result;
use cretoai_client::encoded;
use cretoai_entry::{Content, EntryView, Stored, read};
use cretoai_erasure::Position;
use cretoai_types::{Hash, REMEMBERED_MS};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    ops::Range,
};

/// How far from an event its retried copies, and the parts of failed attempts, are looked for.
const RETRY_MS: u64 = 3_600_000;
/// With more distinct events than this, one listing is cheaper than a search for each.
const MAX_DIGEST_SEARCHES: usize = 100;

/// The selected entries of one topic.
#[derive(Default)]
pub(crate) struct Selection {
    /// The time of each entry, and whether it has parts.
    pub(crate) entries: BTreeMap<Position, (u64, bool)>,
    digests: HashSet<String>,
    senders: HashSet<String>,
    /// Whether a digest is an HMAC, for which there is no filter.
    has_hmac: bool,
}

/// The payloads that belong to a selection, and are not in it.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Related {
    pub(crate) parts: BTreeSet<Position>,
    /// Other payloads with the key of a selected one.
    pub(crate) neighbours: BTreeSet<Position>,
}

/// A payload without its data.
struct Row {
    at: Position,
    id: Hash,
    /// The key and the validity, which the payloads of a request may share.
    key: ([u8; 16], u64),
    /// The hash of its bytes, if it is a part.
    part: Option<Hash>,
    /// The ids of its parts, if it is an entry.
    parts: Vec<Hash>,
}

impl Selection {
    pub(crate) fn add(&mut self, entry: EntryView) {
        self.entries.insert((entry.sequence, entry.index), (entry.time_ms, entry.parts.is_some()));
        self.senders.extend(entry.sender);
        self.has_hmac |= entry.sha256.is_none();
        self.digests.extend(entry.sha256.or(entry.hmac_sha256));
    }

    /// Returns disjoint periods that reach `margin_ms` around each entry, and further around parts.
    fn periods(&self, margin_ms: u64) -> Vec<Range<u64>> {
        let around = self.entries.values().map(|&(time_ms, has_parts)| {
            let margin_ms = if has_parts { RETRY_MS } else { margin_ms };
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

    /// Adds the nearby entries that have an equal event.
    pub(crate) async fn add_copies(&mut self, source: &mut Source, topic: &str) -> Result<()> {
        let periods = self.periods(RETRY_MS);
        let (Some(first), Some(last)) = (periods.first(), periods.last()) else { return Ok(()) };
        let queries: Vec<String> = if self.has_hmac || self.digests.len() > MAX_DIGEST_SEARCHES {
            periods.iter().map(|period| within(topic, period)).collect()
        } else {
            let all = within(topic, &(first.start..last.end));
            self.digests.iter().map(|digest| format!("{all}&sha256={digest}")).collect()
        };
        for query in queries {
            let add = |entry: EntryView| {
                let digest = entry.sha256.as_ref().or(entry.hmac_sha256.as_ref());
                if digest.is_some_and(|digest| self.digests.contains(digest))
                    && periods.iter().any(|period| period.contains(&entry.time_ms))
                {
                    self.add(entry);
                }
            };
            source.search(&query, add).await?;
        }
        Ok(())
    }

    /// Finds the entries of imported files that may have held the events. A file's SHA-256 and its
    /// other lines would confirm a guess.
    pub(crate) async fn file_entries(
        &self,
        source: &mut Source,
        topic: &str,
    ) -> Result<Vec<Position>> {
        let Some((first, _)) = self.entries.keys().next() else { return Ok(Vec::new()) };
        let (query, mut files) =
            (format!("topic={}&action=creto.import&from={first}", encoded(topic)), Vec::new());
        let is_own = |file: &EntryView| {
            file.sender.as_ref().is_some_and(|sender| self.senders.contains(sender))
        };
        source.search(&query, |file| files.extend(Some(file).filter(is_own))).await?;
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
    pub(crate) async fn related(&self, source: &Source, topic: &str) -> Result<Related> {
        let mut related = Related::default();
        for period in self.periods(REMEMBERED_MS) {
            let mut rows = Vec::new();
            let read = source.payloads(topic, &period, |at, id, content| {
                let (part, parts) = match read(&content.data) {
                    Some(Stored::Part(part)) => (Some(Hash::of_bytes(&part.data)), Vec::new()),
                    Some(Stored::Entry(entry)) => match entry.content {
                        Content::Parts { ids, .. } => (None, ids),
                        _ => (None, Vec::new()),
                    },
                    None => (None, Vec::new()),
                };
                rows.push(Row { at, id, key: (content.key, content.valid_until_ms), part, parts });
            });
            read.await?;
            self.relate(&rows, &mut related);
        }
        Ok(related)
    }

    fn relate(&self, rows: &[Row], related: &mut Related) {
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
            } else if keys.contains(&row.key) {
                related.neighbours.insert(row.at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_entries_are_those_of_the_same_import_and_of_the_grown_file() {
        let files = [(1, 1, "a"), (4, 9, "b"), (5, 10, "a"), (6, 500, "c"), (7, 900, "a")];
        let files = files.map(|(sequence, seconds, name)| EntryView {
            sequence,
            time_ms: seconds * 1_000,
            subject: Some(name.into()),
            ..EntryView::default()
        });
        let selection =
            Selection { entries: [((3, 0), (0, false))].into(), ..Selection::default() };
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
        let selection = Selection { entries: [((3, 0), (0, true))].into(), ..Selection::default() };
        let mut related = Related::default();
        selection.relate(&rows, &mut related);
        assert_eq!(
            related,
            Related { parts: [(1, 0), (2, 0)].into(), neighbours: [(4, 0)].into() }
        );
    }
}
