//! Decides whether a file repeats events of which the journal has no digests.
//!
//! A journal knows only the imports of one machine, so the ledger is asked for a sample of each
//! file. One equal line proves nothing: daily logs share their header, and a health check writes the
//! same line every day. A file is refused only on one of these four kinds of evidence.
//!
//! 1. The topic has the entry of an import whose digest is that of the file, or of its start.
//! 2. The file and the topic *overlap*: they agree, event by event, until one of them ends in each
//!    direction. Two daily logs agree in their header and then differ, so they do not overlap.
//! 3. Several events that name their own time are both in the file and in the topic.
//! 4. The topic ends with an import that never finished, and most of those events are in the files.
//!
//! Any other equal line gets a warning, and is stored again.

use super::{
    digests::size_id,
    known::Known,
    plan::{File, MIN_SHARED_EVENTS},
    stored::{CONCURRENCY, Ledger, occurrences, reread},
};
use crate::{search::output::printable, source::Settings};
use anyhow::Result;
use cretoai_client::{EntryView, Query};
use cretoai_entry::{Cursor, IMPORT_ACTION, json};
use futures::{StreamExt, TryStreamExt, stream};
use std::{
    cell::LazyCell,
    cmp::Ordering,
    collections::{HashMap, HashSet},
};

/// Under rule 4, a line that a file or the newest entries have this often recurs, and is not counted.
const RECURRING: usize = 3;
/// Under rule 2, an event that names its time is unlikely to recur, so a shorter overlap counts. One
/// event is too few: a log that rotates within a second may end and begin with the same line.
const MIN_TIMED_OVERLAP: usize = 2;
/// How many events are compared on each side of an equal line.
const WINDOW: usize = 100;
/// The most equal lines of one file whose surroundings are compared.
const COMPARED_HITS: usize = 4;

/// The entry of an earlier import.
pub(super) struct Import {
    /// The SHA-256 of its file, or the [`size_id`] if it has left out hidden events.
    pub(super) id: String,
    pub(super) bytes: u64,
    pub(super) events: u64,
    pub(super) time_ms: u64,
}

impl Import {
    /// Returns `None` for another sender's event that merely has the same action.
    fn of(entry: &EntryView) -> Option<Self> {
        let event = entry.event()?;
        let member = |name| Some(json::scalar(json::member(&event, name)?)?.into_owned());
        let (bytes, events) = (member("bytes")?.parse().ok()?, member("events")?.parse().ok()?);
        let id = member("sha256").unwrap_or_else(|| size_id(bytes, events));
        Some(Self { id, bytes, events, time_ms: entry.time_ms })
    }
}

/// A sampled event of a file that the topic has.
struct Hit {
    number: u64,
    digest: String,
    /// Its position, unless the topic has it several times.
    only_at: Option<Cursor>,
}

/// The digests of the events next to one, nearest first, up to the end of their file.
#[derive(Default)]
struct Surroundings {
    before: Vec<String>,
    after: Vec<String>,
}

impl Surroundings {
    /// Applies rule 2 to the surroundings of one event in a file and in the topic. `minimum`
    /// includes that event.
    fn overlaps(&self, other: &Self, minimum: usize) -> bool {
        let pairs = self.before.iter().zip(&other.before);
        let pairs = pairs.chain(self.after.iter().zip(&other.after));
        let shared: Option<HashSet<_>> =
            pairs.map(|(own, other)| (own == other).then_some(own)).collect();
        shared.is_some_and(|shared| shared.len() + 1 >= minimum)
    }
}

/// What a file has of a [`Hit`].
#[derive(Default)]
struct Excerpt {
    /// How often the file has the event.
    count: usize,
    /// The new events around it.
    around: Surroundings,
    /// The digests of those that name their time, and of the event itself if it does.
    timed: HashSet<String>,
}

/// Reads a file once, and returns an excerpt for each hit.
fn excerpts(file: &File, settings: &Settings, hits: &[Hit]) -> Result<Vec<Excerpt>> {
    let mut excerpts: Vec<Excerpt> = hits.iter().map(|_| Excerpt::default()).collect();
    reread(file, settings, |number, event, digest| {
        let is_timed = LazyCell::new(|| settings.names_time(event));
        for (hit, excerpt) in hits.iter().zip(&mut excerpts) {
            excerpt.count += usize::from(digest == hit.digest);
            if number < file.next || number.abs_diff(hit.number) > WINDOW as u64 {
                continue;
            }
            if number >= file.shared_start && *is_timed {
                excerpt.timed.insert(digest.clone());
            }
            match number.cmp(&hit.number) {
                Ordering::Less => excerpt.around.before.insert(0, digest.clone()),
                Ordering::Greater => excerpt.around.after.push(digest.clone()),
                Ordering::Equal => {}
            }
        }
    })?;
    Ok(excerpts)
}

/// What the topic has of a file.
enum Evidence {
    Nothing,
    /// It has an equal line, which is taken for a recurring one.
    EqualLine,
    /// It has what this text names.
    Repeat(String),
}

/// The result of comparing the sampled files with the topic.
#[derive(Default)]
pub(super) struct Repeats {
    /// A refusal for each file that repeats stored events.
    pub(super) refusals: Vec<String>,
    /// Whether a file has an equal line that was taken for a recurring one. A hidden event next to
    /// it would make a real overlap look like that.
    pub(super) has_equal_line: bool,
}

/// The refusal of a file, of which the topic has `what`.
pub(super) fn refusal(file: &File, what: &str) -> String {
    format!(
        "{}: the topic already has {what}; pass --skip-stored to import only what it lacks, or \
         --accept repeats if the events are new",
        file.input.name
    )
}

/// Whether an event is one that no earlier run has passed, and that the journal has not settled.
fn is_unsettled(file: &File, number: u64, known: Option<&Known>) -> bool {
    number >= file.next && known.is_none_or(|known| known.get(file, number).is_none())
}

impl Ledger<'_> {
    pub(super) async fn imports(&self) -> Result<Vec<Import>> {
        let (query, mut imports) = (Query::new().action(IMPORT_ACTION), Vec::new());
        self.search(query, usize::MAX, |entry| imports.extend(Import::of(&entry))).await?;
        Ok(imports)
    }

    /// Asks for the sampled events of a file that are new to the journal.
    async fn hits(&self, file: &File, known: Option<&Known>) -> Result<Vec<Hit>> {
        let mut hits = Vec::new();
        for (number, digest) in
            file.probes.iter().filter(|(number, _)| is_unsettled(file, *number, known))
        {
            let (query, mut at) = (Query::new().with("sha256", digest).newest_first(), None);
            let count = self.search(query, 2, |entry| at = Some(entry.cursor())).await?.count;
            if count > 0 {
                let only_at = at.filter(|_| count == 1);
                hits.push(Hit { number: *number, digest: digest.clone(), only_at });
            }
        }
        Ok(hits)
    }

    /// The digests of the entries on one side of a position, up to the entry of a file.
    async fn neighbors(&self, at: Cursor, direction: Query) -> Result<Vec<String>> {
        let (mut digests, mut has_ended) = (Vec::new(), false);
        self.search(direction.with("cursor", at), WINDOW, |entry| {
            has_ended |= entry.action.as_deref() == Some(IMPORT_ACTION);
            digests.extend(entry.sha256.filter(|_| !has_ended));
        })
        .await?;
        Ok(digests)
    }

    /// Applies rules 2 and 3. Returns the number of a repeated event.
    async fn repeated(
        &self,
        file: &File,
        hits: &[Hit],
        settings: &Settings,
    ) -> Result<Option<u64>> {
        // A line that recurs in the file or in the topic could be aligned in several ways.
        let excerpts = hits.iter().zip(excerpts(file, settings, hits)?);
        let unique = excerpts.filter(|(_, excerpt)| excerpt.count == 1);
        let unique = unique.filter_map(|(hit, excerpt)| Some((hit, hit.only_at?, excerpt)));
        let mut shared = HashSet::new();
        for (hit, at, Excerpt { around, timed, .. }) in unique.take(COMPARED_HITS) {
            let stored = Surroundings {
                before: self.neighbors(at, Query::new().newest_first()).await?,
                after: self.neighbors(at, Query::new()).await?,
            };
            let all = stored.before.iter().chain(&stored.after).chain([&hit.digest]);
            shared.extend(all.filter(|digest| timed.contains(*digest)).cloned());
            let is_timed = timed.contains(&hit.digest);
            let minimum = if is_timed { MIN_TIMED_OVERLAP } else { MIN_SHARED_EVENTS };
            if around.overlaps(&stored, minimum) || shared.len() >= MIN_SHARED_EVENTS {
                return Ok(Some(hit.number));
            }
        }
        Ok(None)
    }

    /// Applies rules 1 to 3.
    async fn evidence(
        &self,
        (file, mut hits): (&File, Vec<Hit>),
        imports: &[Import],
        settings: &Settings,
    ) -> Result<Evidence> {
        // The import that stored a fragment counted it as an event, and that import is our own.
        let known = (file.next + u64::from(file.completes.is_some())).max(file.shared_start);
        let further = || imports.iter().filter(|import| import.events > known);
        if further().any(|import| import.id == file.sha256) {
            return Ok(Evidence::Repeat("an import of it".into()));
        }
        if hits.is_empty() {
            return Ok(Evidence::Nothing);
        }
        let prefixes = file.input.prefix_digests(&further().map(|one| one.bytes).collect())?;
        if further().any(|import| prefixes.contains(&import.id)) {
            return Ok(Evidence::Repeat(format!("its event {}", known + 1)));
        }
        hits.retain(|hit| hit.number >= known);
        let Some(first) = hits.first() else { return Ok(Evidence::Nothing) };
        if let Some(number) = self.repeated(file, &hits, settings).await? {
            return Ok(Evidence::Repeat(format!("its event {}", number + 1)));
        }
        eprintln!(
            "cretoai: warning: the topic has a line that equals event {} of {}; it is taken for a \
             recurring line, and stored again",
            first.number + 1,
            printable(&file.input.name)
        );
        Ok(Evidence::EqualLine)
    }

    /// Compares the sampled files with the topic. `unfinished` has the digests of the topic's newest
    /// entries that no entry of a file follows. `known` is given if the journal covers all imports.
    pub(super) async fn repeats(
        &self,
        (all, sampled): (&[File], &[&File]),
        (imports, unfinished): (&[Import], &[String]),
        known: Option<&Known>,
        settings: &Settings,
    ) -> Result<Repeats> {
        let hits = stream::iter(sampled).map(|file| self.hits(file, known)).buffered(CONCURRENCY);
        let hits: Vec<Vec<Hit>> = hits.try_collect().await?;
        let mut repeats = Repeats::default();
        for (file, hits) in sampled.iter().copied().zip(hits) {
            match self.evidence((file, hits), imports, settings).await? {
                Evidence::Nothing => {}
                Evidence::EqualLine => repeats.has_equal_line = true,
                Evidence::Repeat(what) => repeats.refusals.push(refusal(file, &what)),
            }
        }
        if repeats.refusals.is_empty() {
            for (digest, file, at) in left_by_another_import((all, sampled), unfinished, settings)?
            {
                // A line that the topic also had before those entries recurs.
                let newest = unfinished.iter().filter(|own| **own == digest).count();
                if is_unsettled(file, at, known) && self.count(&digest, newest + 1).await? == newest
                {
                    repeats.refusals.push(refusal(file, &format!("its event {}", at + 1)));
                    break;
                }
            }
        }
        Ok(repeats)
    }
}

/// Applies rule 4. Returns the digest, the file and the number of each event that it has left.
fn left_by_another_import<'a>(
    (all, sampled): (&[File], &[&'a File]),
    unfinished: &[String],
    settings: &Settings,
) -> Result<Vec<(String, &'a File, u64)>> {
    let mut unexplained = HashMap::<&String, usize>::new();
    for digest in unfinished {
        *unexplained.entry(digest).or_default() += 1;
    }
    unexplained.retain(|_, count| *count < RECURRING);
    let mut new = Vec::new();
    for &file in sampled.iter().filter(|_| !unexplained.is_empty()) {
        for (digest, numbers) in occurrences(file, settings, |own| unexplained.contains_key(own))? {
            let recurs = numbers.len() >= RECURRING;
            let numbers = numbers.into_iter().filter(|number| *number >= file.next && !recurs);
            new.extend(numbers.map(|number| (digest.clone(), file, number)));
        }
    }
    // The unfinished import may be this journal's own.
    for file in all.iter().filter(|file| file.next > 0 && !new.is_empty()) {
        for (digest, numbers) in occurrences(file, settings, |own| unexplained.contains_key(own))? {
            if let Some(count) = unexplained.get_mut(&digest) {
                *count = count.saturating_sub(numbers.partition_point(|own| *own < file.next));
            }
        }
    }
    let total: usize = unexplained.values().sum();
    new.retain(|(digest, ..)| {
        let left = unexplained.get_mut(digest).filter(|count| **count > 0);
        left.map(|count| *count -= 1).is_some()
    });
    new.sort_by_key(|(.., number)| *number);
    Ok(if 2 * new.len() > total { new } else { Vec::new() })
}
