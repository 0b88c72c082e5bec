//! What has been imported into one topic, as JSON Lines.
//!
//! Invariant: a batch is on disk with its key and validity before it is sent. So each event below a
//! source's `next` is final, left out, or in exactly one pending batch, and no later one was sent.

use super::{Destination, scan::Fingerprint};
use crate::files::write_state;
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::Naming;
use cretoai_control::files::{create_private, create_private_directory};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::{self, BufRead, BufReader, Write},
    ops::Range,
    path::{Path, PathBuf},
};

/// No entry is recorded so long before its batch's validity ends: the servers allow 45 s.
const MAX_VALIDITY_MS: u64 = 75_000;

/// A file, under its latest name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) path: String,
    pub(super) size: u64,
    pub(super) sha256: String,
    pub(super) fingerprint: Fingerprint,
    /// The content type under which its pending batches were sent.
    pub(super) content_type: String,
    /// The number of the first event that is in no batch.
    pub(super) next: u64,
    /// The count in its latest file entry.
    pub(super) recorded: Option<u64>,
    /// Whether its latest import left out events that the ledger had.
    #[serde(default)]
    pub(super) skips_stored: bool,
    /// When its first import began, in Unix milliseconds. It is 0 if a release before 0.6 wrote it.
    #[serde(default)]
    pub(super) began_ms: u64,
    /// When the validity of its last batch ends. None of its entries is recorded later.
    #[serde(default)]
    pub(super) valid_until_ms: u64,
    /// Whether it was imported before the chain was restored, which may have lost its events.
    #[serde(default)]
    pub(super) predates_restore: bool,
    /// The numbers of the events that are left out because they are hidden, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) hidden: Vec<Range<u64>>,
}

/// Joins ascending numbers into ranges.
pub(super) fn ranges(numbers: &[u64]) -> Vec<Range<u64>> {
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    runs.map(|run| run[0]..run[0] + run.len() as u64).collect()
}

impl Source {
    /// The hidden events that earlier imports have passed over, below some number.
    pub(super) fn hidden_before(&self, end: u64) -> impl Iterator<Item = u64> {
        self.hidden.iter().cloned().flatten().take_while(move |number| *number < end)
    }

    fn note_sent(&mut self, sent: &[Range<u64>]) -> Option<()> {
        if sent.first()?.start < self.next {
            let is_left = |number: &u64| {
                let range = sent.get(sent.partition_point(|range| range.end <= *number));
                range.is_none_or(|range| !range.contains(number))
            };
            self.hidden = ranges(&Vec::from_iter(self.hidden_before(u64::MAX).filter(is_left)));
        }
        self.next = self.next.max(sent.last()?.end);
        Some(())
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Content {
    /// The numbers of some events, in ascending order.
    Events(Vec<Range<u64>>),
    /// The entry that describes the file, which has so many events.
    FileEntry(u64, String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Batch {
    pub(super) source: usize,
    pub(super) key: u128,
    pub(super) valid_until_ms: u64,
    pub(super) content: Content,
}

impl Batch {
    pub(super) const fn new(source: usize, naming: Naming, content: Content) -> Self {
        let Naming { key, valid_until_ms } = naming;
        Self { source, key: u128::from_be_bytes(key), valid_until_ms, content }
    }

    pub(super) const fn naming(&self) -> Naming {
        Naming { key: self.key.to_be_bytes(), valid_until_ms: self.valid_until_ms }
    }

    pub(super) fn event_count(&self) -> u64 {
        let Content::Events(ranges) = &self.content else { return 0 };
        ranges.iter().map(|range| range.end.saturating_sub(range.start)).sum()
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        let ranges = if let Content::Events(ranges) = &self.content { &ranges[..] } else { &[] };
        ranges.iter().cloned().flatten()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Record {
    /// The chain's id and the topic.
    Destination(String, String),
    /// Adds or replaces the source with this number.
    Source(usize, Source),
    /// A batch, and the key of the one whose absent events it has.
    Sending(Batch, Option<u128>),
    /// The key of a batch that is final.
    Stored(u128),
}

#[derive(Clone, Default)]
pub(super) struct State {
    destination: Option<(String, String)>,
    pub(super) sources: Vec<Source>,
    pub(super) pending: BTreeMap<u128, Batch>,
}

impl State {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let mut state = Self::default();
        let mut file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(state),
            file => BufReader::new(file.with_context(|| format!("reading {}", path.display()))?),
        };
        for number in 1.. {
            let mut line = Vec::new();
            file.read_until(b'\n', &mut line)?;
            // A crash may tear what follows the last sync, and nothing of that was sent. The first
            // line is written atomically, so this never discards another program's file.
            let is_torn = !line.ends_with(b"\n") || line.contains(&0);
            if line.is_empty() || (is_torn && number > 1) {
                break;
            }
            let applied = serde_json::from_slice(&line).ok().and_then(|record| state.apply(record));
            ensure!(
                applied.is_some(),
                "{} is no journal, or is damaged at line {number}; restore it, or pass a new \
                 --journal and --skip-stored",
                path.display()
            );
        }
        Ok(state)
    }

    fn apply(&mut self, record: Record) -> Option<()> {
        match record {
            Record::Destination(chain, topic) => self.destination = Some((chain, topic)),
            Record::Source(id, source) if id == self.sources.len() => self.sources.push(source),
            Record::Source(id, source) => *self.sources.get_mut(id)? = source,
            Record::Sending(batch, replaced) => {
                let source = self.sources.get_mut(batch.source)?;
                source.valid_until_ms = source.valid_until_ms.max(batch.valid_until_ms);
                match &batch.content {
                    Content::Events(ranges) => source.note_sent(ranges)?,
                    Content::FileEntry(count, _) => {
                        source.recorded = source.recorded.max(Some(*count));
                    }
                }
                replaced.and_then(|key| self.pending.remove(&key));
                self.pending.insert(batch.key, batch);
            }
            Record::Stored(key) => drop(self.pending.remove(&key)),
        }
        Some(())
    }

    /// If a pending batch has any of these events of a source, returns the earliest time at which
    /// the ledger can have recorded the `count` of them that have digests.
    pub(super) fn pending_since_ms(
        &self,
        id: usize,
        numbers: &Range<u64>,
        count: usize,
    ) -> Option<u64> {
        let mut own = self.pending.values().filter(|batch| batch.source == id);
        let (batch, sent) = own.find_map(|batch| {
            let Content::Events(ranges) = &batch.content else { return None };
            let shared = |sent: &Range<u64>| {
                sent.end.min(numbers.end).saturating_sub(sent.start.max(numbers.start))
            };
            let sent: u64 = ranges.iter().map(shared).sum();
            (sent > 0).then_some((batch, sent))
        })?;
        let time_ms = match &self.sources[id] {
            _ if sent == count as u64 => batch.valid_until_ms,
            // The others may have been found in the ledger, and be of any age.
            source if source.skips_stored => 0,
            source => source.began_ms,
        };
        Some(time_ms.saturating_sub(MAX_VALIDITY_MS))
    }

    /// The events of a source that were sent, and are not known to be final.
    pub(super) fn unconfirmed(&self, source: usize) -> u64 {
        let own = self.pending.values().filter(|batch| batch.source == source);
        own.map(Batch::event_count).sum()
    }
}

fn line(record: &Record) -> Result<Vec<u8>> {
    Ok([serde_json::to_vec(record)?, b"\n".into()].concat())
}

/// The path of a journal's digests.
pub(super) fn digests_path(journal: &Path) -> PathBuf {
    fs::canonicalize(journal).unwrap_or_else(|_| journal.to_owned()).with_added_extension("digests")
}

/// The canonical paths of a journal, of its lock and of its digests.
pub(super) fn paths(journal: &Path) -> [PathBuf; 3] {
    let real = fs::canonicalize(journal).unwrap_or_else(|_| journal.to_owned());
    [real.with_added_extension("lock"), digests_path(&real), real]
}

/// A journal that only this process writes.
pub(super) struct Journal {
    pub(super) state: State,
    path: PathBuf,
    file: File,
    _lock: File,
}

impl Journal {
    /// Locks a journal, and rewrites it without its finished batches.
    pub(super) fn open(path: &Path, destination: &Destination) -> Result<Self> {
        let opening = || format!("opening the journal {}", path.display());
        path.parent().map(create_private_directory).transpose().with_context(opening)?;
        // Through a link, two names would have two locks, and the rewrite would not be atomic.
        let real = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let lock = create_private(&real.with_added_extension("lock")).with_context(opening)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("another import is using {}", path.display()),
            locked => locked.with_context(opening)?,
        }
        let mut state = State::read(&real)?;
        let Destination { chain, origin, topic, .. } = destination;
        if let Some((own_chain, own_topic)) = &state.destination {
            ensure!(
                own_topic == topic
                    && origin.iter().chain([chain]).any(|id| id.to_string() == *own_chain),
                "{} is the journal of topic {own_topic:?} on chain {own_chain}; name another",
                path.display()
            );
            for source in &mut state.sources {
                source.predates_restore |= *own_chain != chain.to_string();
            }
        }
        let mut text = line(&Record::Destination(chain.to_string(), topic.clone()))?;
        let sources =
            state.sources.iter().enumerate().map(|(id, one)| Record::Source(id, one.clone()));
        for record in
            sources.chain(state.pending.values().map(|one| Record::Sending(one.clone(), None)))
        {
            text.extend(line(&record)?);
        }
        write_state(&real, &text)?;
        let file = File::options().append(true).open(&real).with_context(opening)?;
        Ok(Self { state, path: fs::canonicalize(real)?, file, _lock: lock })
    }

    /// Adds a record. A batch is durable when this returns, and so is all that precedes it.
    pub(super) fn append(&mut self, record: Record) -> Result<()> {
        let mut written = self.file.write_all(&line(&record)?);
        if matches!(record, Record::Sending(..)) {
            written = written.and_then(|()| self.file.sync_data());
        }
        written.with_context(|| format!("writing the journal {}", self.path.display()))?;
        self.state.apply(record).context("a record of the journal names no source")
    }
}
