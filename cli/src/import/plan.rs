//! Reads every file once, and decides which of its events are new.
//!
//! A file continues a source of the journal if it begins with all of that source's events. That
//! holds for a log that has grown, and for one that was renamed or compressed.

use super::{
    Options,
    census::{self, Census},
    digests::{DigestFile, Key},
    journal::{Source, State},
    progress::Progress,
    scan::{Chunk, Fingerprint, chunks},
};
use crate::source::{Doubt, Format, Input, Reader, Reading, Settings, Tail};
use anyhow::{Context, Result, bail};
use cretoai_args::text::printable;
use cretoai_entry::sha256;
use cretoai_search::Fields;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs,
};

/// The first events of the first files are kept for the preview.
const SAMPLED_FILES: usize = 1_000;
const SAMPLED_EVENTS: u64 = 3;
/// The newest sources with the same first event, for each of which a file may be read again.
const RELINKED: usize = 4;
const REPORTED_DOUBTS: usize = 10;
/// The fewest events that a file must share with another, or with the topic, to repeat it.
pub(super) const MIN_SHARED_EVENTS: usize = 3;
/// A fingerprint is too coarse to tell that a file of so few events is the start of another.
const EXACT_PREFIXES: u64 = 2 * MAX_HEADER_LINES;
/// The most lines that count as a header. A log whose lines all start with `#` is still guarded.
const MAX_HEADER_LINES: u64 = 32;

pub(super) struct File {
    pub(super) input: Input,
    pub(super) format: Format,
    pub(super) description: String,
    pub(super) sha256: String,
    pub(super) fingerprint: Fingerprint,
    /// The digest of each chunk. The second reading must find the same.
    pub(super) chunks: Vec<u128>,
    pub(super) sample: Vec<Fields>,
    pub(super) census: Census,
    /// Whether one of its first events says when it happened.
    pub(super) names_times: bool,
    /// The keyed digest of each event. It is empty if the journal has them all.
    pub(super) digests: Vec<u128>,
    /// How many of its first events the journal's digests cover.
    pub(super) covered: u64,
    /// The source that it continues.
    pub(super) source: Option<usize>,
    /// How many of its events are not known to be final.
    pub(super) new: u64,
    /// The file that has exactly its events, if it is left out for that.
    pub(super) copy_of: Option<String>,
    /// Whether its last record waits for a later import.
    pub(super) has_tail: bool,
    /// The names of some members that `--events` leaves out.
    pub(super) discarded: BTreeSet<String>,
    /// The JSON Pointer of a list that may hold events, in a document that becomes one entry.
    pub(super) unsplit_list: Option<String>,
    /// The earlier path of its source, if that differs.
    pub(super) renamed_from: Option<String>,
    /// The number of its first event that is in no batch.
    pub(super) next: u64,
    /// How many of its first events show no repeat: the lines of a header, such as `#Version: 1.0`,
    /// a banner, or events with which another known file begins too.
    pub(super) shared_start: u64,
    /// The numbers and the SHA-256 of some events, for which the ledger is asked.
    pub(super) probes: Vec<(u64, String)>,
    /// The ids of the imports of its start, if the journal has yet to learn them.
    pub(super) earlier_imports: Vec<String>,
    /// The events before `next` that were left out as hidden. Like the next four lists, it has
    /// ascending numbers.
    pub(super) hidden_earlier: Vec<u64>,
    /// The same events, if the user now accepts hidden or repeated ones.
    pub(super) reconsidered: Vec<u64>,
    /// The events that are left out as repeats.
    pub(super) stored: Vec<u64>,
    /// The events that are left out as hidden.
    pub(super) hidden: Vec<u64>,
    /// The events that add nothing to the journal's counts.
    pub(super) uncounted: Vec<u64>,
    /// How many of the events in `hidden` may instead be in no record.
    pub(super) maybe_lost: u64,
    /// How many of its new events repeat visible ones.
    pub(super) repeats: u64,
    /// How many of its new events repeat hidden ones.
    pub(super) published: u64,
    /// The source whose last event was only the start of a record of this file.
    pub(super) completes: Option<usize>,
    /// The digests of its first 1, 2, 3 and so on events, up to [`EXACT_PREFIXES`].
    early_digests: Vec<u128>,
    /// The sources with whose events it begins, the shortest first.
    prefixes: Vec<usize>,
}

impl File {
    pub(super) fn path(&self) -> String {
        self.input.path.display().to_string()
    }

    /// Whether this run decides if an event is sent.
    pub(super) fn is_candidate(&self, number: u64) -> bool {
        number >= self.next || self.reconsidered.binary_search(&number).is_ok()
    }

    pub(super) const fn has_candidates(&self) -> bool {
        self.copy_of.is_none()
            && (self.next < self.fingerprint.count || !self.reconsidered.is_empty())
    }

    /// The number of bytes that `sha256` covers.
    pub(super) fn size(&self) -> u64 {
        self.input.reading.limit.unwrap_or(self.input.size)
    }
}

/// The numbers of some items by the first mark of their fingerprints.
type ByFirstEvent = HashMap<u64, Vec<usize>>;

fn starting_like<'a>(index: &'a ByFirstEvent, marks: &[u64]) -> &'a [usize] {
    marks.first().and_then(|mark| index.get(mark)).map_or(&[], Vec::as_slice)
}

/// Whether an offset is 0 or a power of 8.
const fn is_probed(offset: u64) -> bool {
    offset == 0 || (offset.is_power_of_two() && offset.trailing_zeros().is_multiple_of(3))
}

/// Whether a line looks like a directive of the W3C format or of Zeek, and unlike `#17 paid`.
fn is_directive(line: &[u8]) -> bool {
    line.strip_prefix(b"#").is_some_and(|rest| !rest.first().is_some_and(u8::is_ascii_digit))
}

fn read(
    input: Input,
    (sources, index): (&[Source], &ByFirstEvent),
    settings: &Settings,
    key: Key,
    examined: u64,
    progress: &mut Progress,
) -> Result<File> {
    let reader = Reader::open(&input, settings)?;
    let (format, mut sample, mut prefixes, mut digests) =
        (reader.format, Vec::new(), Vec::new(), Vec::new());
    let (mut candidates, mut early_digests): (&[usize], _) = (&[], Vec::new());
    let (mut probes, mut last, mut header) = (Vec::new(), Chunk::default(), 0);
    let (mut has_time, mut census, mut keyed) = (false, Census::default(), Vec::new());
    let (fingerprint, ending) = chunks(
        reader,
        |event, running| {
            if running.count == 1 {
                candidates = starting_like(index, &running.marks);
            }
            keyed.push(key.digest(event));
            // The census starts over after the events that an earlier import has read.
            let imported = prefixes.last().map_or(0, |id: &usize| sources[*id].fingerprint.count);
            if running.count - imported <= examined {
                let fields = settings.fields(event);
                census.add(event, &fields);
                if running.count <= SAMPLED_EVENTS {
                    sample.push(fields);
                }
            }
            let number = running.count - 1;
            if number == header && header < MAX_HEADER_LINES && is_directive(event) {
                header += 1;
            }
            // In a log whose events name their time, the lines before the first such event are a
            // banner, such as `Starting app v1`. Each rotation may repeat it.
            if !has_time && (header..=MAX_HEADER_LINES).contains(&number) {
                has_time = settings.names_time(event);
                header = if has_time { number } else { header };
            }
            // The probes are densest where an earlier import may have stopped.
            let is_due = |start: u64| start <= number && is_probed(number - start);
            if is_due(0) || is_due(header) || candidates.iter().any(|id| is_due(sources[*id].next))
            {
                probes.push((number, sha256(event)));
            }
            if running.count <= EXACT_PREFIXES {
                early_digests.push(running.digest());
            }
            for &id in candidates {
                let known = &sources[id].fingerprint;
                if known.count == running.count && known.digest == running.digest() {
                    prefixes.push(id);
                }
            }
        },
        |chunk| {
            progress.add(chunk.numbers().end - chunk.numbers().start);
            digests.push(chunk.digest);
            last = chunk;
            Ok(())
        },
    )?;
    let number = fingerprint.count.saturating_sub(1);
    probes.extend(last.event(number).map(|event| (number, sha256(event))));
    probes.dedup();
    keyed.shrink_to_fit();
    Ok(File {
        input,
        format,
        description: ending.description,
        sha256: ending.sha256.context("the file was read without its SHA-256")?,
        new: fingerprint.count,
        fingerprint,
        chunks: digests,
        sample,
        census,
        names_times: has_time,
        digests: keyed,
        covered: 0,
        source: None,
        copy_of: None,
        has_tail: ending.has_tail,
        discarded: ending.discarded,
        unsplit_list: ending.unsplit_list,
        renamed_from: None,
        next: 0,
        shared_start: header,
        probes,
        earlier_imports: Vec::new(),
        hidden_earlier: Vec::new(),
        reconsidered: Vec::new(),
        stored: Vec::new(),
        hidden: Vec::new(),
        uncounted: Vec::new(),
        maybe_lost: 0,
        repeats: 0,
        published: 0,
        completes: None,
        early_digests,
        prefixes,
    })
}

/// Links a file to a source whose import cut it otherwise: within a record, or by indentation only.
/// Reading the file as that import did proves the link.
fn relink(
    mut file: File,
    candidates: &[usize],
    state: &State,
    mut read: impl FnMut(Input) -> Result<File>,
) -> Result<File> {
    let modes = [(false, Tail::Complete), (true, Tail::Complete), (true, Tail::Waits)];
    let modes = if file.format == Format::Multiline { &modes[..] } else { &modes[..1] };
    for &id in candidates {
        let source = &state.sources[id];
        for &(ignores_timestamps, tail) in modes {
            let limit = (source.sha256 != file.sha256).then_some(source.size);
            let mut input = file.input.clone();
            input.reading = Reading { tail, limit, ignores_timestamps };
            // A failure means that the source is another file.
            let earlier = read(input).ok();
            let Some(mut earlier) = earlier.filter(|own| own.fingerprint == source.fingerprint)
            else {
                continue;
            };
            if ignores_timestamps {
                file.input.reading.ignores_timestamps = true;
                file = read(file.input)?;
            }
            if file.prefixes.contains(&id) {
                return Ok(file);
            }
            // A pending batch has to be repeated with its own bytes first.
            if file.fingerprint.count < source.fingerprint.count || state.unconfirmed(id) > 0 {
                (earlier.sha256, earlier.has_tail) = (source.sha256.clone(), limit.is_some());
                return Ok(earlier);
            }
            file.prefixes.push(id);
            return Ok(File { completes: Some(id), ..file });
        }
    }
    Ok(file)
}

/// Gives each file the source that it continues. One under its old name has precedence.
fn assign(files: &mut [File], sources: &[Source]) {
    let empty = sources.iter().enumerate().filter(|(_, source)| source.fingerprint.count == 0);
    let empty: HashMap<&str, usize> = empty.map(|(id, source)| (&*source.path, id)).collect();
    let mut taken = HashSet::new();
    for file in &mut *files {
        let path = file.path();
        let named = file.prefixes.iter().rev().find(|id| sources[**id].path == path);
        file.source = named.copied().filter(|id| taken.insert(*id));
    }
    let listed: HashSet<String> = files.iter().map(File::path).collect();
    for file in files.iter_mut().filter(|file| file.source.is_none()) {
        // If the original is still in its place, this file may be a copy or have equal events.
        let is_moved = |source: &Source| {
            listed.contains(&source.path)
                || !fs::metadata(&source.path).is_ok_and(|old| old.len() == source.size)
        };
        let mut free = file.prefixes.iter().rev().filter(|id| is_moved(&sources[**id]));
        file.source = free.find(|id| taken.insert(**id)).copied();
        if file.fingerprint.count == 0 {
            file.source = empty.get(&*file.path()).copied().filter(|id| taken.insert(*id));
        }
    }
}

/// Reads the files, and fails with all doubts about them.
pub(super) fn files(
    inputs: Vec<Input>,
    state: &State,
    journaled: &DigestFile,
    settings: &Settings,
    options: &Options,
) -> Result<Vec<File>> {
    let (sources, mut index) = (&state.sources[..], ByFirstEvent::new());
    let mut by_path_or_digest = HashMap::<&str, usize>::new();
    for (id, source) in sources.iter().enumerate() {
        source.fingerprint.marks.first().inspect(|mark| index.entry(**mark).or_default().push(id));
        if source.fingerprint.count > 0 {
            by_path_or_digest.extend([(&*source.path, id), (&*source.sha256, id)]);
        }
    }
    let (mut files, mut doubts, mut progress) =
        (Vec::new(), Vec::new(), Progress::new("read", None));
    let source_of = |input: &Input| by_path_or_digest.get(&*input.path.to_string_lossy()).copied();
    let changed_bytes = |input: &Input| match source_of(input) {
        Some(id) if sources[id].size == input.size => 0,
        _ => input.size,
    };
    let mut bytes: u64 = inputs.iter().map(changed_bytes).sum();
    let mut census = (!options.dry_run).then(|| census::limit(bytes));
    let mut finished = HashSet::new();
    for input in inputs {
        let name = input.name.clone();
        let sampled = if files.len() < SAMPLED_FILES { SAMPLED_EVENTS } else { 0 };
        let (named, size) = (source_of(&input), changed_bytes(&input));
        let share = |left: u64| left.saturating_mul(size).div_ceil(bytes.max(1));
        let examined = census.map_or(u64::MAX, |left| share(left).max(sampled));
        bytes -= size;
        let mut read = |input| {
            read(input, (sources, &index), settings, journaled.key, examined, &mut progress)
        };
        let file = read(input).and_then(|file| {
            if !file.prefixes.is_empty() || file.format == Format::Json {
                return Ok(file);
            }
            let keys = [&*file.sha256, &*file.path()].map(|key| by_path_or_digest.get(key));
            let alike = starting_like(&index, &file.fingerprint.marks).iter().rev().take(RELINKED);
            let mut candidates: Vec<usize> =
                keys.into_iter().flatten().chain(alike).copied().collect();
            candidates.dedup();
            relink(file, &candidates, state, read)
        });
        match file {
            Ok(mut file) => {
                let count = file.fingerprint.count;
                let spent = if size > 0 { count.min(examined) } else { 0 };
                census = census.map(|left| left.saturating_sub(spent));
                file.sample.truncate(sampled as usize);
                // A directory that is imported daily must not cost memory for its old files.
                if let Some(id) = named
                    && sources[id].fingerprint == file.fingerprint
                    && sources[id].next.min(journaled.covered[id]) == count
                    && sources[id].hidden.is_empty()
                    && finished.insert(id)
                {
                    file.digests = Vec::new();
                }
                files.push(file);
            }
            Err(error) => doubts.push(format!("{name}: {error:#}")),
        }
    }
    drop(progress);
    assign(&mut files, sources);
    // The files of this run are compared like sources.
    let (mut known, mut early_digests) = (sources.to_vec(), HashMap::new());
    let stored = sources.iter().filter(|source| source.fingerprint.count > 0);
    let digests: HashSet<&str> = stored.map(|source| &*source.sha256).collect();
    for file in &mut files {
        file.completes.take_if(|id| file.source != Some(*id));
        let own = &file.fingerprint;
        if let Some(id) = file.source {
            // The content type is part of an entry's id, so a retry under another one is a copy.
            let content_type = &sources[id].content_type;
            if state.unconfirmed(id) > 0 && content_type != file.format.content_type() {
                let name = &file.input.name;
                doubts.push(format!("{name}: finish its import with the earlier --format"));
            }
            let whole = sources[id].fingerprint.count - u64::from(file.completes.is_some());
            file.next = sources[id].next.min(whole);
            file.renamed_from = Some(sources[id].path.clone()).filter(|path| *path != file.path());
            file.hidden_earlier = sources[id].hidden_before(file.next).collect();
            if settings.accepts(Doubt::Hidden) || settings.accepts(Doubt::Repeats) {
                file.reconsidered.clone_from(&file.hidden_earlier);
            }
            file.new =
                own.count - file.next + state.unconfirmed(id) + file.reconsidered.len() as u64;
            (known[id].path, known[id].fingerprint) = (file.path(), own.clone());
            early_digests.insert(id, file.early_digests.clone());
        }
    }
    for file in files.iter_mut().filter(|file| file.source.is_none()) {
        let (path, own, name) = (file.path(), &file.fingerprint, &file.input.name);
        let header = file.shared_start;
        let alike = || starting_like(&index, &own.marks).iter().map(|id| &known[*id]);
        let copied = alike().find(|other| other.fingerprint == *own);
        let is_prefix = |short: &Fingerprint, long: &Vec<u128>| {
            short.count > header && long.get(short.count as usize - 1) == Some(&short.digest)
        };
        let is_similar = |id: &&usize| {
            let other = &known[**id];
            let shared = other.fingerprint.agreement(own).saturating_sub(header);
            (other.path == path && shared > 0)
                || (other.fingerprint.begins_like(own) && shared >= MIN_SHARED_EVENTS as u64)
                || is_prefix(&other.fingerprint, &file.early_digests)
                || early_digests.get(*id).is_some_and(|long| is_prefix(own, long))
        };
        let similar =
            starting_like(&index, &own.marks).iter().find(is_similar).map(|id| &known[*id]);
        let doubt = match (copied, similar) {
            (Some(original), _) if options.skip_copies => {
                (file.copy_of, file.new) = (Some(original.path.clone()), 0);
                file.digests = Vec::new();
                continue;
            }
            // The logs of two days without a request are equal.
            _ if own.count > 0 && own.count <= header => None,
            (Some(_), _) if options.skip_stored => None,
            (_, Some(other))
                if options.skip_stored
                    && (other.path == path || !digests.contains(&*file.sha256)) =>
            {
                None
            }
            (Some(other), _) => {
                Some(format!("it has the events of {}; pass --skip-copies", other.path))
            }
            (_, Some(other)) if other.path == path => Some(
                "it has changed within the events that were imported; pass --skip-stored".into(),
            ),
            (_, Some(other)) => Some(format!("it begins like {}; pass --skip-stored", other.path)),
            _ if digests.contains(&*file.sha256) => {
                Some("it was imported with other flags; use those".to_owned())
            }
            _ => None,
        };
        let doubt = doubt.filter(|_| !settings.accepts(Doubt::Repeats));
        doubts.extend(
            doubt.map(|why| format!("{name}: {why}, or --accept repeats to import all of it")),
        );
        own.marks.first().inspect(|mark| index.entry(**mark).or_default().push(known.len()));
        early_digests.insert(known.len(), file.early_digests.clone());
        known.push(Source { path, fingerprint: own.clone(), ..Source::default() });
    }
    for file in &mut files {
        let (own, path) = (&file.fingerprint, file.path());
        let alike = starting_like(&index, &own.marks).iter().map(|id| &known[*id]);
        let others = alike.filter(|other| other.path != path || other.fingerprint != *own);
        let agreements = others.map(|other| other.fingerprint.agreement(own).min(MAX_HEADER_LINES));
        file.shared_start = agreements.fold(file.shared_start, u64::max);
    }
    refuse(doubts).map(|()| files)
}

/// Fails with the doubts, if there are any.
pub(super) fn refuse(mut doubts: Vec<String>) -> Result<()> {
    if doubts.is_empty() {
        return Ok(());
    }
    let more = doubts.len().checked_sub(REPORTED_DOUBTS).filter(|more| *more > 0);
    doubts.truncate(REPORTED_DOUBTS);
    doubts.extend(more.map(|more| format!("and {more} more files")));
    let lines: Vec<String> = doubts.iter().map(|doubt| printable(doubt)).collect();
    bail!("nothing was written:\n  {}", lines.join("\n  "))
}
