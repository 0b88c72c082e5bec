//! Reads the files again, and delivers their new events.
//!
//! A batch keeps its key and validity until the server confirms it, or lists the events that it
//! did not store and never will. Only those are sent under a new key. The key also decides the
//! route, because the two routes give an event different ids.

use super::{
    Destination,
    digests::{BLOCK_EVENTS, Block, DigestFile, size_id},
    intake_route,
    journal::{Batch, Content, Journal, Record, Source, ranges},
    plan::File,
    preview::totals,
    progress::Progress,
    scan::{Chunk, chunks},
};
use crate::source::{Format, Reader, Settings};
use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use cretoai_client::{Answer, Client};
use cretoai_entry::{IMPORT_ACTION, IntakeResult};
use cretoai_intake::BATCH_KEY_PREFIX;
use futures::{StreamExt, stream::FuturesUnordered};
use serde_json::json;
use std::{cell::RefCell, collections::HashMap, ops::Range, rc::Rc, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::sleep};

const VALIDITY: Duration = Duration::from_secs(30);
/// No server has accepted a validity that is still so far ahead of its clock: they allow 45 s.
const NEVER_ACCEPTED: Duration = Duration::from_secs(75);
const BACKOFF: Duration = Duration::from_secs(1);
/// A request that expires while it is handled gets a 410 without the list, and its retry one with.
const MAX_UNLISTED: usize = 10;

enum Message {
    /// The following chunks are of the file with this number.
    Start(usize),
    Chunk(Chunk),
    End,
}

/// Sends the chunks of all files, each only once it has proved to be what the first reading saw.
fn read(files: &[File], settings: &Settings, out: &mpsc::Sender<Result<Message>>) -> Result<()> {
    let send = |message| out.blocking_send(Ok(message)).map_err(|_| anyhow!("the import ended"));
    for (number, file) in files.iter().enumerate().filter(|(_, file)| file.copy_of.is_none()) {
        send(Message::Start(number))?;
        if file.new > 0 || file.has_candidates() {
            let (mut expected, changed) = (file.chunks.iter(), "it changed during the import");
            let take = |chunk: Chunk| {
                ensure!(expected.next() == Some(&chunk.digest), changed);
                send(Message::Chunk(chunk))
            };
            let read = Reader::reopen(&file.input, settings)
                .and_then(|reader| chunks(reader, |_, _| {}, take));
            let (fingerprint, _) = read.with_context(|| file.input.name.clone())?;
            ensure!(fingerprint == file.fingerprint, "{}: {changed}", file.input.name);
        }
        send(Message::End)?;
    }
    Ok(())
}

/// Each event becomes one entry: the intake splits only the outer array, and only at line ends or
/// after an event in XML.
fn body(batch: &Batch, chunk: &Chunk, format: Format) -> Result<Bytes> {
    if let Content::FileEntry(_, entry) = &batch.content {
        return Ok(format!("[{entry}]").into());
    }
    let has_line_break = |number| chunk.event(number).is_some_and(|event| event.contains(&b'\n'));
    let [open, separator, close] = match format {
        Format::Xml if batch.numbers().any(has_line_break) => ["\n", "\r\n", "\r\n"],
        // After a line end, no line is taken for a byte order mark or a file's signature. After
        // CRLF, none is cut as XML either.
        Format::Lines | Format::Xml => ["\r\n"; 3],
        Format::Json | Format::Csv | Format::Multiline => ["[", ",", "]"],
    };
    let mut body = Vec::new();
    for number in batch.numbers() {
        body.extend_from_slice(if body.is_empty() { open } else { separator }.as_bytes());
        body.extend_from_slice(chunk.event(number).context("the journal does not fit the file")?);
    }
    body.extend(close.as_bytes());
    Ok(body.into())
}

/// The content at the positions that `X-Creto-Absent` lists.
fn absent(batch: &Batch, list: &str) -> Option<Content> {
    if matches!(batch.content, Content::FileEntry(..)) {
        return (list == "0").then(|| batch.content.clone());
    }
    let (numbers, mut ranges) = (batch.numbers().collect::<Vec<_>>(), Vec::<Range<u64>>::new());
    for item in list.split(',') {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        for &number in numbers.get(first.parse::<usize>().ok()?..=last.parse().ok()?)? {
            match ranges.last_mut() {
                Some(range) if number < range.end => return None,
                Some(range) if number == range.end => range.end += 1,
                _ => ranges.push(number..number + 1),
            }
        }
    }
    (!ranges.is_empty()).then_some(Content::Events(ranges))
}

/// Whether a gateway says that its nodes accept no entries from it. No retry changes that.
fn needs_other_nodes(response: &Answer) -> bool {
    response.problem().is_some_and(|problem| problem.code == "entries_refused")
}

/// Cuts the numbers of an ascending list out of some ranges.
fn without(ranges: impl IntoIterator<Item = Range<u64>>, removed: &[u64]) -> Vec<Range<u64>> {
    let mut left = Vec::new();
    for Range { mut start, end } in ranges {
        let later = &removed[removed.partition_point(|number| *number < start)..];
        for &number in later.iter().take_while(|number| **number < end) {
            left.push(start..number);
            start = number + 1;
        }
        left.push(start..end);
    }
    left.retain(|range| !range.is_empty());
    left
}

struct Sender<'a> {
    client: &'a Client,
    destination: &'a Destination,
    journal: RefCell<Journal>,
    digests: RefCell<DigestFile>,
}

impl Sender<'_> {
    fn begin(&self, source: usize, content: Content, replaced: Option<u128>) -> Result<Batch> {
        let mut naming = self.client.new_naming(VALIDITY);
        naming.key[..BATCH_KEY_PREFIX.len()].copy_from_slice(&BATCH_KEY_PREFIX);
        let batch = Batch::new(source, naming, content);
        self.journal.borrow_mut().append(Record::Sending(batch.clone(), replaced))?;
        Ok(batch)
    }

    /// The first response that is not temporary. It outlasts any outage.
    async fn post(&self, batch: &Batch, format: Format, body: Bytes) -> Result<Answer> {
        let (content_type, naming) = (format.content_type(), batch.naming());
        let derives_keys = naming.key.starts_with(&BATCH_KEY_PREFIX);
        let route = intake_route(&self.destination.topic, derives_keys);
        loop {
            let why = match self.client.post_named(&route, content_type, body.clone(), naming).await
            {
                Ok(response) if response.is_passing() && !needs_other_nodes(&response) => {
                    response.message()
                }
                Err(error) if self.client.may_pass(&error) => error.to_string(),
                result => return Ok(result?),
            };
            eprintln!("cretoai: retrying: {why}");
            sleep(BACKOFF).await;
        }
    }

    /// Returns the batch as it was given, once all of it is final.
    async fn deliver(&self, given: Batch, chunk: Rc<Chunk>, format: Format) -> Result<Batch> {
        let (mut batch, mut unlisted) = (given.clone(), 0);
        loop {
            let response = self.post(&batch, format, body(&batch, &chunk, format)?).await?;
            let is_early = response.problem().is_some_and(|problem| {
                problem.code == "bad_header" && problem.field.as_deref() == Some("Valid-Until")
            });
            let is_expired = response.status == 410;
            let again = match response.header("x-creto-absent").filter(|_| is_expired) {
                Some(list) => {
                    absent(&batch, list).context("the list of absent events is invalid")?
                }
                None if is_early
                    && batch.valid_until_ms
                        > self.client.new_naming(NEVER_ACCEPTED).valid_until_ms =>
                {
                    batch.content.clone()
                }
                None if is_early || (is_expired && unlisted < MAX_UNLISTED) => {
                    unlisted += usize::from(is_expired);
                    sleep(BACKOFF).await;
                    continue;
                }
                None => {
                    let IntakeResult { entries, .. } = response.json()?;
                    let sent = batch.event_count().max(1);
                    ensure!(entries == sent, "the server made {entries} entries of {sent} events");
                    self.journal.borrow_mut().append(Record::Stored(batch.key))?;
                    return Ok(given);
                }
            };
            (batch, unlisted) = (self.begin(batch.source, again, Some(batch.key))?, 0);
        }
    }

    /// Notes the current name and fingerprint of a file, and returns the number of its source.
    fn register(&self, file: &File) -> Result<usize> {
        let journal = &mut *self.journal.borrow_mut();
        let id = file.source.unwrap_or(journal.state.sources.len());
        let earlier = journal.state.sources.get(id).cloned().unwrap_or_else(|| {
            let began_ms = self.client.new_naming(Duration::ZERO).valid_until_ms;
            Source { began_ms, ..Source::default() }
        });
        let skips_stored = !file.stored.is_empty();
        let hidden = file.hidden.iter().copied().filter(|number| *number >= file.next);
        let hidden = earlier.hidden_before(file.next).chain(hidden);
        let hidden = ranges(&hidden.collect::<Vec<_>>());
        if earlier.skips_stored != skips_stored
            || earlier.hidden != hidden
            || (&earlier.path, &earlier.sha256) != (&file.path(), &file.sha256)
            || earlier.fingerprint != file.fingerprint
            || earlier.content_type != file.format.content_type()
        {
            let (sha256, fingerprint) = (file.sha256.clone(), file.fingerprint.clone());
            let (path, size) = (file.path(), file.size());
            let content_type = file.format.content_type().to_owned();
            let (next, recorded) = (file.next, earlier.recorded.map(|count| count.min(file.next)));
            journal.append(Record::Source(
                id,
                Source {
                    path,
                    size,
                    sha256,
                    fingerprint,
                    content_type,
                    next,
                    recorded,
                    skips_stored,
                    hidden,
                    ..earlier
                },
            ))?;
        }
        Ok(id)
    }

    /// Writes the digests of some events of a file.
    fn cover(&self, source: usize, file: &File, numbers: Range<u64>) -> Result<()> {
        let began_ms = self.journal.borrow().state.sources[source].began_ms;
        let out = &mut *self.digests.borrow_mut();
        for start in numbers.clone().step_by(BLOCK_EVENTS) {
            let numbers = start..numbers.end.min(start + BLOCK_EVENTS as u64);
            let mut digests = Vec::new();
            for Range { start, end } in without([numbers.clone()], &file.uncounted) {
                let counted = &file.digests[start as usize..end as usize];
                digests.extend(counted.iter().map(|digest| digest.to_le_bytes()));
            }
            let is_last = numbers.end == file.fingerprint.count;
            let file = if is_last { out.key.digest(file.sha256.as_bytes()) } else { 0 };
            out.append(&Block { source, began_ms, numbers, file, digests: &digests })?;
        }
        Ok(())
    }

    /// Notes the id of an import of a source, whose digests cover so many events.
    fn remember(&self, source: usize, covered: u64, id: &str) -> Result<()> {
        let began_ms = self.journal.borrow().state.sources[source].began_ms;
        let out = &mut *self.digests.borrow_mut();
        let file = out.key.digest(id.as_bytes());
        out.append(&Block { source, began_ms, numbers: covered..covered, file, digests: &[] })
    }

    /// The batches within a chunk: those that an earlier run left pending, and one of new events.
    fn batches(&self, source: usize, chunk: &Chunk, file: &File) -> Result<Vec<Batch>> {
        let (numbers, journal) = (chunk.numbers(), self.journal.borrow());
        let is_within = |batch: &&Batch| {
            batch.source == source
                && batch.numbers().next().is_some_and(|first| numbers.contains(&first))
        };
        let mut batches: Vec<_> =
            journal.state.pending.values().filter(is_within).cloned().collect();
        drop(journal);
        let new = numbers.start.max(file.next)..numbers.end;
        let [from, to] = [numbers.start, numbers.end]
            .map(|end| file.reconsidered.partition_point(|number| *number < end));
        let mut candidates = ranges(&file.reconsidered[from..to]);
        candidates.push(new.clone());
        let absent = without(without(candidates, &file.stored), &file.hidden);
        if !absent.is_empty() {
            batches.push(self.begin(source, Content::Events(absent), None)?);
        }
        self.cover(source, file, new)?;
        let journal = &mut *self.journal.borrow_mut();
        if numbers.end == file.fingerprint.count && journal.state.sources[source].next < numbers.end
        {
            let skipped = Source { next: numbers.end, ..journal.state.sources[source].clone() };
            journal.append(Record::Source(source, skipped))?;
        }
        Ok(batches)
    }

    /// The entry of a file whose events are all final, unless it has one with this count.
    fn file_entry(&self, source: usize, file: &File) -> Result<Option<Batch>> {
        let (recorded, count) =
            (self.journal.borrow().state.sources[source].recorded, file.fingerprint.count);
        if recorded == Some(count) {
            return Ok(None);
        }
        let left_out = file.stored.iter().chain(&file.hidden);
        let left_out = left_out.filter(|number| Some(**number) >= recorded).count() as u64;
        let mut entry = json!({
            "action": IMPORT_ACTION, "subject": file.input.name, "file": file.input.name,
            "sha256": file.sha256, "bytes": file.size(), "format": file.description,
            "events": count, "newEvents": count.saturating_sub(recorded.unwrap_or(0) + left_out),
        });
        // Together with the file's other events, its digest would confirm a guess of a hidden one.
        if !self.journal.borrow().state.sources[source].hidden.is_empty()
            && let Some(members) = entry.as_object_mut()
        {
            members.remove("sha256");
            self.remember(source, count, &size_id(file.size(), count))?;
        }
        self.begin(source, Content::FileEntry(count, entry.to_string()), None).map(Some)
    }

    fn warn_of_unfinished(&self) {
        let state = &self.journal.borrow().state;
        for (id, source) in state.sources.iter().enumerate() {
            let left = source.fingerprint.count - source.next + state.unconfirmed(id);
            if left > 0 {
                let path = &source.path;
                eprintln!("cretoai: warning: {left} events of {path} are still to be imported");
            }
        }
    }
}

/// Returns the number of file entries that it has stored.
pub(super) async fn run(
    client: &Client,
    destination: &Destination,
    journal: Journal,
    digests: DigestFile,
    mut files: Vec<File>,
    settings: Settings,
    concurrency: u8,
) -> Result<u64> {
    let is_file_entry = |batch: &Batch| matches!(batch.content, Content::FileEntry(..));
    let left: Vec<_> =
        journal.state.pending.values().filter(|one| is_file_entry(one)).cloned().collect();
    let sender = Sender {
        client,
        destination,
        journal: RefCell::new(journal),
        digests: RefCell::new(digests),
    };
    // The run that continues this one must know that these overlaps were accepted.
    for file in files.iter_mut().filter(|file| file.repeats > 0) {
        file.source = Some(sender.register(file)?);
    }
    let deliver_entry = |batch| sender.deliver(batch, Rc::default(), Format::Json);
    let mut flights: FuturesUnordered<_> = left.into_iter().map(deliver_entry).collect();
    let (files, (out, mut messages)) = (Arc::new(files), mpsc::channel(1));
    let shared = Arc::clone(&files);
    std::thread::spawn(move || {
        if let Err(error) = read(&shared, &settings, &out) {
            drop(out.blocking_send(Err(error)));
        }
    });
    let mut progress = Progress::new("are final", Some(totals(&*files).1));
    // For each open source, its file and how many batches it waits for. Its reading counts as one.
    let mut open = HashMap::<usize, (&File, usize)>::new();
    let (mut current, mut recorded) = (0, 0);
    let mut is_reading = true;
    while is_reading || !flights.is_empty() {
        let finished = tokio::select! {
            Some(batch) = flights.next() => {
                let batch = batch?;
                progress.add(batch.event_count());
                recorded += u64::from(is_file_entry(&batch));
                (!is_file_entry(&batch)).then_some(batch.source)
            }
            message = messages.recv(), if is_reading && flights.len() < concurrency.into() => {
                match message.transpose()? {
                    Some(Message::Start(number)) => {
                        let file = &files[number];
                        current = sender.register(file)?;
                        for id in &file.earlier_imports {
                            sender.remember(current, file.covered, id)?;
                        }
                        sender.cover(current, file, file.covered..file.next)?;
                        open.insert(current, (file, 1));
                        None
                    }
                    Some(Message::Chunk(chunk)) => {
                        let (file, waits) = open.get_mut(&current).context("no file is open")?;
                        let chunk = Rc::new(chunk);
                        for batch in sender.batches(current, &chunk, file)? {
                            flights.push(sender.deliver(batch, Rc::clone(&chunk), file.format));
                            *waits += 1;
                        }
                        None
                    }
                    Some(Message::End) => Some(current),
                    None => {
                        is_reading = false;
                        None
                    }
                }
            }
        };
        if let Some(source) = finished
            && let Some((file, waits)) = open.remove(&source)
        {
            if waits > 1 {
                open.insert(source, (file, waits - 1));
            } else {
                flights.extend(sender.file_entry(source, file)?.map(deliver_entry));
            }
        }
    }
    ensure!(open.is_empty(), "the reading of the files ended early");
    sender.warn_of_unfinished();
    Ok(recorded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_positions_become_the_numbers_of_events() {
        let content = Content::Events(vec![10..13, 20..22]);
        let batch = Batch { source: 0, key: 0, valid_until_ms: 0, content };
        let numbers = |list| {
            let content = absent(&batch, list)?;
            Some(Batch { content, ..batch.clone() }.numbers().collect::<Vec<_>>())
        };
        assert_eq!(numbers("0,2-4"), Some(vec![10, 12, 20, 21]));
        for invalid in ["", "5", "3-2", "1,1", "a"] {
            assert_eq!(numbers(invalid), None, "{invalid}");
        }
    }
}
