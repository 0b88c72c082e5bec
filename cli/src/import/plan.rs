//! Reads every file once, and decides which of its events are new.
//!
//! A file continues a source of the journal if it begins with all of that source's events. That
//! holds for a log that has grown, and for one that was renamed or compressed.

use super::{
    journal::{Source, State},
    progress::Progress,
    scan::{Fingerprint, chunks},
};
use crate::source::{Doubt, Format, Input, Reader, Reading, Settings};
use anyhow::{Result, bail};
use cretoai_entry::sha256;
use cretoai_search::Fields;
use std::{
    collections::{HashMap, HashSet},
    fs,
};

/// The first events of the first files are kept for the preview.
const SAMPLED_FILES: usize = 1_000;
const SAMPLED_EVENTS: u64 = 3;
/// The newest sources with the same first event, for each of which a file may be read again.
const RELINKED: usize = 4;
const REPORTED_DOUBTS: usize = 10;

pub(super) struct File {
    pub(super) input: Input,
    pub(super) format: Format,
    pub(super) description: String,
    pub(super) sha256: String,
    pub(super) fingerprint: Fingerprint,
    /// The digest of each chunk. The second reading must find the same.
    pub(super) chunks: Vec<u128>,
    pub(super) sample: Vec<Fields>,
    /// The source that it continues.
    pub(super) source: Option<usize>,
    /// How many of its events are not known to be final.
    pub(super) new: u64,
    /// The file that has exactly its events, if it is left out for that.
    pub(super) copy_of: Option<String>,
    /// Whether its last record waits for a later import.
    pub(super) has_tail: bool,
    /// The earlier path of its source, if that differs.
    pub(super) renamed_from: Option<String>,
    /// The number of its first event that is in no batch.
    pub(super) next: u64,
    /// The numbers and the SHA-256 of some events, for which the ledger is asked.
    pub(super) probes: Vec<(u64, String)>,
    /// The numbers of the events from `next` on that the ledger has, in ascending order.
    pub(super) stored: Vec<u64>,
    /// The source whose last event was only the start of a record of this file.
    pub(super) completes: Option<usize>,
    /// The sources with whose events it begins, the shortest first.
    prefixes: Vec<usize>,
}

impl File {
    pub(super) fn path(&self) -> String {
        self.input.path.display().to_string()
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

fn read(
    input: Input,
    (sources, index): (&[Source], &ByFirstEvent),
    settings: &Settings,
    sampled: u64,
    progress: &mut Progress,
) -> Result<File> {
    let reader = Reader::open(&input, settings)?;
    let (format, mut sample, mut prefixes, mut digests) =
        (reader.format, Vec::new(), Vec::new(), Vec::new());
    let mut candidates: &[usize] = &[];
    let (mut probes, mut last) = (Vec::new(), Vec::new());
    let (fingerprint, ending) = chunks(
        reader,
        |event, running| {
            if running.count == 1 {
                candidates = starting_like(index, &running.marks);
            }
            if running.count <= sampled {
                sample.push(settings.fields(event));
            }
            // The probes are densest where an earlier import may have stopped.
            let number = running.count - 1;
            let starts = candidates.iter().map(|id| sources[*id].next).chain([0]);
            if starts.filter_map(|start| number.checked_sub(start)).any(is_probed) {
                probes.push((number, sha256(event)));
            }
            event.clone_into(&mut last);
            prefixes.extend(candidates.iter().filter(|id| {
                let known = &sources[**id].fingerprint;
                known.count == running.count && known.digest == running.digest()
            }));
        },
        |chunk| {
            progress.add(chunk.numbers().count() as u64);
            digests.push(chunk.digest);
            Ok(())
        },
    )?;
    probes.extend(fingerprint.count.checked_sub(1).map(|number| (number, sha256(&last))));
    probes.dedup();
    Ok(File {
        input,
        format,
        description: ending.description,
        sha256: ending.sha256,
        new: fingerprint.count,
        fingerprint,
        chunks: digests,
        sample,
        source: None,
        copy_of: None,
        has_tail: ending.has_tail,
        renamed_from: None,
        next: 0,
        probes,
        stored: Vec::new(),
        completes: None,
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
    let modes = [(false, false), (true, false), (true, true)];
    let modes = if file.format == Format::Multiline { &modes[..] } else { &modes[..1] };
    for &id in candidates {
        let source = &state.sources[id];
        for &(ignores_timestamps, may_grow) in modes {
            let limit = (source.sha256 != file.sha256).then_some(source.size);
            let mut input = file.input.clone();
            input.reading = Reading { may_grow, limit, ignores_timestamps };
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
    settings: &Settings,
    skips_copies: bool,
    skips_stored: bool,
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
    for input in inputs {
        let name = input.name.clone();
        let sampled = if files.len() < SAMPLED_FILES { SAMPLED_EVENTS } else { 0 };
        let mut read = |input| read(input, (sources, &index), settings, sampled, &mut progress);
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
            Ok(file) => files.push(file),
            Err(error) => doubts.push(format!("{name}: {error:#}")),
        }
    }
    drop(progress);
    assign(&mut files, sources);
    // The files of this run are compared like sources.
    let mut known = sources.to_vec();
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
            file.new = own.count - file.next + state.unconfirmed(id);
            (known[id].path, known[id].fingerprint) = (file.path(), own.clone());
        }
    }
    for file in files.iter_mut().filter(|file| file.source.is_none()) {
        let (path, own, name) = (file.path(), &file.fingerprint, &file.input.name);
        let alike = || starting_like(&index, &own.marks).iter().map(|id| &known[*id]);
        let copied = alike().find(|other| other.fingerprint == *own);
        let similar =
            alike().find(|other| other.path == path || other.fingerprint.begins_like(own));
        let doubt = match (copied, similar) {
            (Some(original), _) if skips_copies => {
                (file.copy_of, file.new) = (Some(original.path.clone()), 0);
                continue;
            }
            (Some(other), _) => {
                Some(format!("it has the events of {}; pass --skip-copies", other.path))
            }
            (_, Some(other)) if other.path == path => {
                let why = "it has changed within the events that were imported; pass --skip-stored";
                (!skips_stored).then(|| why.into())
            }
            (_, Some(other)) => {
                Some(format!("it begins like {}; leave one of them out", other.path))
            }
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
        known.push(Source { path, fingerprint: own.clone(), ..Source::default() });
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
    bail!("nothing was written:\n  {}", doubts.join("\n  "))
}
