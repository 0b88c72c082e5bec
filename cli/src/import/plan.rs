//! Reads every file once, and decides which of its events are new.
//!
//! A file continues a source of the journal if it begins with all of that source's events. That
//! holds for a log that has grown, and for one that was renamed or compressed.

use super::{
    journal::{Source, State},
    progress::Progress,
    scan::{Fingerprint, chunks},
};
use crate::source::{Doubt, Format, Input, Reader, Settings};
use anyhow::{Result, bail, ensure};
use cretoai_search::Fields;
use std::{
    collections::{HashMap, HashSet},
    fs,
    io::{Read, Seek, SeekFrom},
    path::Path,
    thread,
    time::Duration,
};

/// The first events of the first files are kept for the preview.
const SAMPLED_FILES: usize = 1_000;
const SAMPLED_EVENTS: u64 = 3;
const REPORTED_DOUBTS: usize = 10;
/// The time without a write after which a last line that has no line end counts as complete.
const SETTLE_TIME: Duration = Duration::from_secs(1);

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
    /// The sources with whose events it begins, the shortest first.
    prefixes: Vec<usize>,
}

impl File {
    pub(super) fn path(&self) -> String {
        self.input.path.display().to_string()
    }
}

/// The numbers of some items by the first mark of their fingerprints.
type ByFirstEvent = HashMap<u64, Vec<usize>>;

fn starting_like<'a>(index: &'a ByFirstEvent, marks: &[u64]) -> &'a [usize] {
    marks.first().and_then(|mark| index.get(mark)).map_or(&[], Vec::as_slice)
}

/// Whether a file that still grows was read up to the middle of a line. Storing that fragment could
/// not be undone.
fn is_mid_line(input: &Input) -> Result<bool> {
    if input.size == 0 || input.path == Path::new("-") {
        return Ok(false);
    }
    let (mut file, mut last) = (fs::File::open(&input.path)?, [0]);
    file.seek(SeekFrom::Start(input.size - 1))?;
    file.read_exact(&mut last)?;
    if last == *b"\n" {
        return Ok(false);
    }
    let age = file.metadata()?.modified()?.elapsed().unwrap_or(Duration::MAX);
    thread::sleep(SETTLE_TIME.saturating_sub(age));
    Ok(file.metadata()?.len() > input.size)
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
    let (fingerprint, ending) = chunks(
        reader,
        |event, running| {
            if running.count == 1 {
                candidates = starting_like(index, &running.marks);
            }
            if running.count <= sampled {
                sample.push(settings.fields(event));
            }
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
    ensure!(
        format == Format::Json || !is_mid_line(&input)?,
        "it is being written, and its last line was incomplete; repeat the import"
    );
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
        prefixes,
    })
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
) -> Result<Vec<File>> {
    let (sources, mut index) = (&state.sources[..], ByFirstEvent::new());
    for (id, source) in sources.iter().enumerate() {
        source.fingerprint.marks.first().inspect(|mark| index.entry(**mark).or_default().push(id));
    }
    let (mut files, mut doubts, mut progress) =
        (Vec::new(), Vec::new(), Progress::new("read", None));
    for input in inputs {
        let name = input.name.clone();
        let sampled = if files.len() < SAMPLED_FILES { SAMPLED_EVENTS } else { 0 };
        match read(input, (sources, &index), settings, sampled, &mut progress) {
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
        let own = &file.fingerprint;
        if let Some(id) = file.source {
            // The content type is part of an entry's id, so a retry under another one is a copy.
            let content_type = &sources[id].content_type;
            if state.unconfirmed(id) > 0 && content_type != file.format.content_type() {
                let name = &file.input.name;
                doubts.push(format!("{name}: finish its import with the earlier --format"));
            }
            file.new = own.count - sources[id].next + state.unconfirmed(id);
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
                Some("it has changed within the events that were imported; restore it".into())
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
    if doubts.is_empty() {
        return Ok(files);
    }
    let more = doubts.len().checked_sub(REPORTED_DOUBTS).filter(|more| *more > 0);
    doubts.truncate(REPORTED_DOUBTS);
    doubts.extend(more.map(|more| format!("and {more} more files")));
    bail!("nothing was written:\n  {}", doubts.join("\n  "))
}
