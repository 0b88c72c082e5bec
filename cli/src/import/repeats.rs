//! Decides whether the ledger already has events that a file would add.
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
    plan::{File, MIN_SHARED_EVENTS},
    stored::{CONCURRENCY, FILE_ACTION, Ledger, occurrences},
};
use crate::{
    search::output::printable,
    source::{Reader, Settings},
};
use anyhow::Result;
use cretoai_client::{EntryView, Query};
use cretoai_entry::{Cursor, json, sha256};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{HashMap, HashSet};

/// Under rule 4, a line that a file or the newest entries have this often recurs, and is not counted.
const RECURRING: usize = 3;
/// How many events are compared on each side of an equal line.
const WINDOW: usize = 100;
/// The most equal lines of one file whose surroundings are compared.
const COMPARED_HITS: usize = 4;

/// The entry of an earlier import.
struct Import {
    sha256: String,
    bytes: u64,
    events: u64,
}

impl Import {
    /// Returns `None` for another sender's event that merely has the same action.
    fn of(entry: &EntryView) -> Option<Self> {
        let event = entry.event()?;
        let member = |name| Some(json::scalar(json::member(&event, name)?)?.into_owned());
        let (bytes, events) = (member("bytes")?.parse().ok()?, member("events")?.parse().ok()?);
        Some(Self { sha256: member("sha256")?, bytes, events })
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
    /// Applies rule 2 to the surroundings of one event in a file and in the topic.
    fn overlaps(&self, other: &Self) -> bool {
        let pairs = self.before.iter().zip(&other.before);
        let pairs = pairs.chain(self.after.iter().zip(&other.after));
        let shared: Option<HashSet<_>> =
            pairs.map(|(own, other)| (own == other).then_some(own)).collect();
        shared.is_some_and(|shared| shared.len() + 1 >= MIN_SHARED_EVENTS)
    }
}

/// Reads the new events of a file around one of them, and lists those that name their time.
fn read_around(
    file: &File,
    settings: &Settings,
    center: u64,
) -> Result<(Surroundings, HashSet<String>)> {
    let (mut around, mut timed, mut number) = (Surroundings::default(), HashSet::new(), 0_u64);
    Reader::open(&file.input, settings)?.read(&mut |event| {
        if number >= file.next && number.abs_diff(center) <= WINDOW as u64 {
            let digest = sha256(event);
            if number >= file.shared_start && settings.fields(event).time_ms.is_some() {
                timed.insert(digest.clone());
            }
            if number < center {
                around.before.insert(0, digest);
            } else if number > center {
                around.after.push(digest);
            }
        }
        number += 1;
        Ok(())
    })?;
    Ok((around, timed))
}

impl Ledger<'_> {
    async fn imports(&self) -> Result<Vec<Import>> {
        let (query, mut imports) = (Query::new().action(FILE_ACTION), Vec::new());
        self.search(query, usize::MAX, |entry| imports.extend(Import::of(&entry))).await?;
        Ok(imports)
    }

    /// Asks for the sampled events of a file that are new to the journal.
    async fn hits(&self, file: &File) -> Result<Vec<Hit>> {
        let mut hits = Vec::new();
        for (number, digest) in file.probes.iter().filter(|(number, _)| *number >= file.next) {
            let (query, mut at) = (Query::new().with("sha256", digest).newest_first(), None);
            let count = self.search(query, 2, |entry| at = Some(entry.cursor())).await?;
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
            has_ended |= entry.action.as_deref() == Some(FILE_ACTION);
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
        let own = occurrences(file, settings, |own| hits.iter().any(|hit| hit.digest == *own))?;
        let is_unique = |hit: &&Hit| own.get(&hit.digest).is_some_and(|all| all.len() == 1);
        let unique = hits.iter().filter(is_unique).filter_map(|hit| Some((hit, hit.only_at?)));
        let mut shared = HashSet::new();
        for (hit, at) in unique.take(COMPARED_HITS) {
            let (around, timed) = read_around(file, settings, hit.number)?;
            let stored = Surroundings {
                before: self.neighbors(at, Query::new().newest_first()).await?,
                after: self.neighbors(at, Query::new()).await?,
            };
            let all = stored.before.iter().chain(&stored.after).chain([&hit.digest]);
            shared.extend(all.filter(|digest| timed.contains(*digest)).cloned());
            if around.overlaps(&stored) || shared.len() >= MIN_SHARED_EVENTS {
                return Ok(Some(hit.number));
            }
        }
        Ok(None)
    }

    /// Applies rules 1 to 3, and says what the topic has of a file.
    async fn evidence(
        &self,
        (file, mut hits): (&File, Vec<Hit>),
        imports: &[Import],
        settings: &Settings,
    ) -> Result<Option<String>> {
        // The import that stored a fragment counted it as an event, and that import is our own.
        let known = (file.next + u64::from(file.completes.is_some())).max(file.shared_start);
        let further = || imports.iter().filter(|import| import.events > known);
        if further().any(|import| import.sha256 == file.sha256) {
            return Ok(Some("an import of it".into()));
        }
        if hits.is_empty() {
            return Ok(None);
        }
        let prefixes = file.input.prefix_digests(&further().map(|one| one.bytes).collect())?;
        if further().any(|import| prefixes.contains(&import.sha256)) {
            return Ok(Some(format!("its event {}", known + 1)));
        }
        hits.retain(|hit| hit.number >= known);
        let Some(first) = hits.first() else { return Ok(None) };
        let repeated = self.repeated(file, &hits, settings).await?;
        if repeated.is_none() {
            self.has_unexplained_hit.set(true);
            eprintln!(
                "cretoai: warning: the topic has a line that equals event {} of {}; it is taken \
                 for a recurring line, and stored again",
                first.number + 1,
                printable(&file.input.name)
            );
        }
        Ok(repeated.map(|number| format!("its event {}", number + 1)))
    }

    /// Returns a refusal for each sampled file that repeats stored events. `unfinished` has the digests
    /// of the topic's newest entries that no entry of a file follows.
    pub(super) async fn repeats(
        &self,
        (all, sampled): (&[File], &[&File]),
        unfinished: &[String],
        settings: &Settings,
    ) -> Result<Vec<String>> {
        let refusal = |file: &File, what: String| {
            format!(
                "{}: the topic already has {what}; pass --skip-stored to import only what it \
                 lacks, or --accept repeats if the events are new",
                file.input.name
            )
        };
        let hits = stream::iter(sampled).map(|file| self.hits(file)).buffered(CONCURRENCY);
        let hits: Vec<Vec<Hit>> = hits.try_collect().await?;
        let samples: Vec<_> = sampled.iter().copied().zip(hits).collect();
        let is_suspect =
            samples.iter().any(|(file, hits)| file.source.is_none() || !hits.is_empty());
        let imports = if is_suspect { self.imports().await? } else { Vec::new() };
        let mut refusals = Vec::new();
        for (file, hits) in samples {
            let evidence = self.evidence((file, hits), &imports, settings).await?;
            refusals.extend(evidence.map(|what| refusal(file, what)));
        }
        if refusals.is_empty() {
            for (digest, file, at) in left_by_another_import((all, sampled), unfinished, settings)?
            {
                // A line that the topic also had before those entries recurs.
                let newest = unfinished.iter().filter(|own| **own == digest).count();
                if self.count(&digest, newest + 1).await? == newest {
                    return Ok(vec![refusal(file, format!("its event {}", at + 1))]);
                }
            }
        }
        Ok(refusals)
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
