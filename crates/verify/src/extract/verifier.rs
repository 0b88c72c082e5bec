//! Verifies an extract in one pass. It holds one frame and the leaf hashes of one record.

use super::{
    erased::{ErasedRow, ErasedRows, is_erasable},
    format::{Body, Content, ERASED_VERSION, EXTRACT_MAGIC, Header, RecordHead, Scope, VERSION},
};
use crate::{
    Error, FileError, Options, Report,
    record::{Anchor, RecordHeader},
    restore::Restore,
    verified::date,
};
use borsh::BorshDeserialize;
use cretoai_types::{
    Epoch, EpochError, Genesis, Hash, MAX_RECEIPT, Outcome, OutcomeLeaf, PROOF_MAGIC, Payload,
    Proposal, Receipt, ReceiptError, Sequence, Topic, decode, merkle_root, quoted,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::{self, ErrorKind, Read},
    path::Path,
};

/// The size limit of every frame but the receipt and the geneses.
const MAX_FRAME: usize = 256 << 10;
/// More outcomes than any decision can order.
const MAX_LEAVES: u32 = 1 << 21;
/// Further names of other topics are not collected.
const MAX_OTHER_TOPICS: usize = 100;

/// A payload of an extract. It is proved only once the whole file has verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extracted {
    /// The sequence of its record.
    pub sequence: Sequence,
    /// Its position in that record.
    pub index: u32,
    /// The record's time, in Unix milliseconds.
    pub time_ms: u64,
    /// Its id.
    pub id: Hash,
    /// Its data.
    pub data: Vec<u8>,
}

impl Extracted {
    /// The record's time in RFC 3339.
    #[must_use]
    pub fn time(&self) -> String {
        date(self.time_ms)
    }
}

/// A row of an extract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExtractRow {
    /// A payload with its content.
    Payload(Extracted),
    /// A payload without it.
    Erased(ErasedRow),
}

impl ExtractRow {
    pub(crate) fn into_payload(self) -> Option<Extracted> {
        match self {
            Self::Payload(payload) => Some(payload),
            Self::Erased(_) => None,
        }
    }
}

/// What an extract proves. It displays as the lines that `verify` prints.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The topic and the period.
    pub scope: Scope,
    /// The number of payloads in that scope, including the erased ones.
    pub payloads: u64,
    /// The sequence of the first record.
    pub first: Sequence,
    /// The time of the last record, in Unix milliseconds.
    pub last_time_ms: u64,
    /// The receipt from the last record.
    pub report: Report,
}

impl Summary {
    /// The restores that may have discarded entries of the period, oldest first.
    #[must_use]
    pub fn restores(&self) -> &[Restore] {
        &self.report.verified.restores
    }

    /// The payloads without content. There are none unless [`Options::allow_erased`] was set.
    #[must_use]
    pub const fn erased(&self) -> &ErasedRows {
        &self.report.verified.erased
    }

    pub(crate) fn open_end_warning(&self) -> Option<String> {
        self.scope.until_ms.is_none().then(|| {
            let (last, time) = (self.report.verified.receipt().sequence, date(self.last_time_ms));
            format!("open-ended; nothing is proved after sequence {last}, recorded at {time}")
        })
    }
}

/// A verified extract, with what an audit needs besides its summary.
pub(crate) struct Walk {
    pub(crate) summary: Summary,
    pub(crate) chains: Vec<(Hash, Genesis)>,
    pub(crate) first: Anchor,
    /// The last record before the end of the period, or else the first one.
    pub(crate) inside: Anchor,
    pub(crate) last: Anchor,
    /// The chain hash before the first record.
    pub(crate) previous: Hash,
    pub(crate) other_topics: BTreeSet<Topic>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scope, payloads, first, report, .. } = self;
        let receipt = report.verified.receipt();
        let (last, chain) = (receipt.sequence, receipt.chain_id);
        let (topic, since) = (quoted(scope.topic.as_str()), date(scope.since_ms));
        write!(f, "all entries of topic {topic} from {since} ")?;
        match scope.until_ms {
            Some(until) => write!(f, "until before {}", date(until))?,
            None => write!(f, "through sequence {last}")?,
        }
        writeln!(
            f,
            ", with their parts: {payloads}, in records {first} to {last} of chain {chain}"
        )?;
        write!(f, "{}", self.erased())?;
        if let Some(warning) = self.open_end_warning() {
            writeln!(f, "warning: {warning}")?;
        }
        for Restore { chain_id, last_kept, from_ms, to_ms } in self.restores() {
            writeln!(
                f,
                "warning: a restore kept chain {chain_id} through record {last_kept}; entries \
                 from {} to {} may have been discarded",
                date(*from_ms),
                date(*to_ms)
            )?;
        }
        // The first line is the receipt's own statement, about an unrelated payload.
        report.to_string().lines().skip(1).try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// The frames of a file, with errors that name it.
struct Frames<'a, R> {
    path: &'a Path,
    reader: R,
}

impl<R: Read> Frames<'_, R> {
    fn refuse(&self, why: impl Into<String>) -> FileError {
        Error::Extract(why.into()).of(self.path)
    }

    fn require(&self, holds: bool, why: impl FnOnce() -> String) -> Result<(), FileError> {
        if holds { Ok(()) } else { Err(self.refuse(why())) }
    }

    fn unreadable(&self, error: io::Error) -> FileError {
        match error.kind() {
            ErrorKind::UnexpectedEof => self.refuse("it is cut short; copy or download it again"),
            _ => FileError::Read { path: self.path.to_owned(), error },
        }
    }

    fn take(&mut self, count: usize) -> Result<Vec<u8>, FileError> {
        let mut bytes = vec![0; count];
        self.reader.read_exact(&mut bytes).map_err(|error| self.unreadable(error))?;
        Ok(bytes)
    }

    fn bytes(&mut self, limit: usize) -> Result<Vec<u8>, FileError> {
        let mut length = [0; 4];
        self.reader.read_exact(&mut length).map_err(|error| self.unreadable(error))?;
        let length = u32::from_le_bytes(length) as usize;
        self.require(length <= limit, || format!("it is damaged: a frame has {length} bytes"))?;
        self.take(length)
    }

    fn value<T: BorshDeserialize>(&mut self, limit: usize) -> Result<T, FileError> {
        let bytes = self.bytes(limit)?;
        decode(&bytes).map_err(|error| self.refuse(format!("it is damaged: {}", error.reason)))
    }

    fn scope(&mut self) -> Result<Scope, FileError> {
        let magic = self.take(EXTRACT_MAGIC.len())?;
        self.require(magic == EXTRACT_MAGIC, || "it is not an extract".to_owned())?;
        let version = self.take(1)?[0];
        self.require(matches!(version, VERSION | ERASED_VERSION), || {
            format!("it is of version {version}, and this program reads versions 1 and 2")
        })?;
        let (scope, checksum): (Scope, Hash) = self.value(MAX_FRAME)?;
        self.require(checksum == scope.checksum(), || "its topic or period was changed".into())?;
        let is_empty = scope.until_ms.is_some_and(|until| until <= scope.since_ms);
        self.require(!is_empty, || "its period is empty".to_owned())?;
        Ok(scope)
    }

    /// Reads the outcomes of a record, and returns their Merkle root and whether one executed.
    fn outcomes(
        &mut self,
        scope: &Scope,
        chain_id: Hash,
        head: &RecordHead,
        other_topics: &mut BTreeSet<Topic>,
        sink: &mut impl FnMut(ExtractRow) -> io::Result<()>,
    ) -> Result<(Hash, bool), FileError> {
        let Proposal { sequence, time_ms, .. } = head.proposal;
        self.require(head.leaves <= MAX_LEAVES, || {
            format!("it is damaged: record {sequence} has too many outcomes")
        })?;
        let (mut hashes, mut has_executed) = (Vec::new(), false);
        for _ in 0..head.leaves {
            let (leaf, content): (OutcomeLeaf, Body) = self.value(MAX_FRAME)?;
            hashes.push(leaf.hash());
            has_executed |= leaf.outcome == Outcome::Executed;
            if let Some(topic) = &leaf.topic
                && *topic != scope.topic
                && other_topics.len() < MAX_OTHER_TOPICS
                && !other_topics.contains(topic)
            {
                other_topics.insert(topic.clone());
            }
            let (id, index) = (leaf.payload, leaf.index);
            match (scope.selects(&leaf, time_ms), content) {
                (false, Body::Absent) => {}
                (false, _) => {
                    return Err(self.refuse(format!("entry {id} is outside its topic or period")));
                }
                (true, Body::Absent) => return Err(self.refuse(format!("entry {id} is missing"))),
                (true, Body::Erased(erasure)) => {
                    self.require(is_erasable(&scope.topic), || {
                        format!("entry {id} is missing, and its topic cannot be hidden")
                    })?;
                    sink(ExtractRow::Erased(ErasedRow { sequence, index, time_ms, id, erasure }))
                        .map_err(FileError::Write)?;
                }
                (true, Body::Content(Content { key, valid_until_ms, data })) => {
                    let payload = Payload { key, valid_until_ms, topic: leaf.topic, data };
                    let is_intact = payload.id(chain_id) == id;
                    self.require(is_intact, || format!("entry {id} was changed"))?;
                    let extracted = Extracted { sequence, index, time_ms, id, data: payload.data };
                    sink(ExtractRow::Payload(extracted)).map_err(FileError::Write)?;
                }
            }
        }
        Ok((merkle_root(&hashes), has_executed))
    }

    /// Says so if the extract claims to continue the chain of the given genesis.
    fn explain_other_chain(&mut self, error: FileError) -> FileError {
        if let FileError::Invalid { error: Error::Receipt(cause), .. } = &error
            && let ReceiptError::OtherChain { receipt, genesis } = cause
            && let Ok(older) = self.value::<Vec<Genesis>>(MAX_RECEIPT)
            && older.iter().any(|older| older.chain_id() == *genesis)
        {
            return Error::NeedsGenesis { chain: *receipt, trusted: *genesis }.of(self.path);
        }
        error
    }

    fn end(&mut self) -> Result<(), FileError> {
        match self.reader.read_exact(&mut [0]) {
            Ok(()) => Err(self.refuse("extra bytes follow its end")),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            Err(error) => Err(self.unreadable(error)),
        }
    }
}

/// The receipt's chain and those that it continues, newest first, with their ids.
struct Lineage(Vec<(Hash, Genesis)>);

impl Lineage {
    /// Returns nothing unless each older genesis is the origin of the one before.
    fn new(genesis: &Genesis, older: Vec<Genesis>) -> Option<Self> {
        let chains = std::iter::once(genesis.clone()).chain(older);
        let chains: Vec<_> = chains.map(|genesis| (genesis.chain_id(), genesis)).collect();
        let is_linked = chains.iter().zip(chains.iter().skip(1)).all(|((_, newer), (id, _))| {
            newer.origin.as_ref().is_some_and(|origin| origin.chain_id == *id)
        });
        is_linked.then_some(Self(chains))
    }

    /// Whether the receipt's chain is the one with this id, or was restored from it.
    fn includes(&self, chain_id: Hash) -> bool {
        self.0.iter().any(|(id, genesis)| {
            *id == chain_id || genesis.origin.as_ref().is_some_and(|old| old.chain_id == chain_id)
        })
    }

    /// The chain that decided a sequence.
    fn chain_of(&self, sequence: Sequence) -> Option<&(Hash, Genesis)> {
        self.0.iter().find(|(_, genesis)| genesis.opening() < sequence)
    }

    /// Whether no record before `first` can be in the period. The records that a restored chain
    /// inherits are not later than its origin's time.
    fn covers_start(&self, scope: &Scope, first: &Proposal) -> bool {
        self.chain_of(first.sequence).is_some_and(|(id, genesis)| {
            let is_after_origin =
                genesis.origin.as_ref().is_none_or(|origin| origin.time_ms < scope.since_ms);
            first.time_ms < scope.since_ms
                || (first.prev == *id
                    && first.sequence == genesis.opening().next()
                    && is_after_origin)
        })
    }

    /// The restores just before a record, oldest first, if they overlap the period.
    fn restores(&self, scope: &Scope, from_ms: u64, next: Anchor) -> impl Iterator<Item = Restore> {
        let to_ms = next.time_ms;
        let overlaps =
            scope.since_ms <= to_ms && scope.until_ms.is_none_or(|until| from_ms < until);
        let origins = self.0.iter().rev().filter_map(|(_, genesis)| genesis.origin.as_ref());
        origins.filter(move |it| overlaps && it.sequence().0 == next.sequence.0 - 1).map(
            move |it| Restore { chain_id: it.chain_id, last_kept: it.sequence(), from_ms, to_ms },
        )
    }

    /// The previous chain hash of the record after this one. Where a chain was restored, that is
    /// its id, and the record must be the one that its origin names.
    fn next_previous(&self, sequence: Sequence, chain_hash: Hash) -> Option<Hash> {
        self.0.iter().rev().try_fold(chain_hash, |hash, (id, genesis)| match &genesis.origin {
            Some(origin) if origin.sequence() == sequence => {
                (origin.checkpoint.state.chain_hash == hash).then_some(*id)
            }
            _ => Some(hash),
        })
    }
}

impl Header {
    /// Reads the start of the extract in `reader`, which errors call `path`.
    ///
    /// # Errors
    /// It is not the start of an extract.
    pub fn read(path: &Path, reader: impl Read) -> Result<Self, FileError> {
        let mut frames = Frames { path, reader };
        let scope = frames.scope()?;
        let receipt = Receipt::decode(&frames.bytes(MAX_RECEIPT)?);
        Ok(Self { scope, receipt: receipt.map_err(|error| Error::from(error).of(path))? })
    }
}

impl Options {
    /// Verifies the extract in `reader`, which errors call `path`.
    ///
    /// `sink` gets the payloads in order, before the file is known to be valid. If this fails,
    /// discard all of them. It does not get those in [`Summary::erased`].
    ///
    /// # Errors
    /// The first thing that is wrong, or the error of `sink`.
    pub fn verify_extract(
        &self,
        path: &Path,
        reader: impl Read,
        genesis: &Genesis,
        mut sink: impl FnMut(Extracted) -> io::Result<()>,
    ) -> Result<Summary, FileError> {
        let sink = |row: ExtractRow| row.into_payload().map_or(Ok(()), &mut sink);
        Ok(self.walk_extract(path, reader, genesis, sink, |_, _, _| {})?.summary)
    }

    /// `on_record` gets a record, whether it executed a payload, and the scope.
    pub(crate) fn walk_extract(
        &self,
        path: &Path,
        reader: impl Read,
        genesis: &Genesis,
        mut sink: impl FnMut(ExtractRow) -> io::Result<()>,
        mut on_record: impl FnMut(Anchor, bool, &Scope),
    ) -> Result<Walk, FileError> {
        let mut frames = Frames { path, reader };
        let scope = frames.scope()?;
        let bytes = frames.bytes(MAX_RECEIPT)?;
        frames.require(!bytes.starts_with(PROOF_MAGIC), || "its receipt is a proof file".into())?;
        let (signer, checks) = self.for_signer(&bytes, genesis)?;
        let report = checks.verify_bytes(path, &bytes, &signer);
        let mut report = report.map_err(|error| frames.explain_other_chain(error))?;
        let receipt = report.verified.receipt();
        let last = receipt.sequence;
        let lineage = Lineage::new(&signer, frames.value(MAX_RECEIPT)?);
        let lineage = lineage.ok_or_else(|| frames.refuse("an older genesis in it was changed"))?;
        let trusted = genesis.chain_id();
        if !lineage.includes(trusted) {
            let cause = ReceiptError::OtherChain { receipt: receipt.chain_id, genesis: trusted };
            return Err(Error::from(cause).of(path));
        }
        let (mut payloads, mut erased) = (0, ErasedRows::default());
        let mut counted = |row: ExtractRow| {
            payloads += 1;
            if let ExtractRow::Erased(row) = &row {
                erased.add(*row);
            }
            sink(row)
        };
        let mut head: RecordHead = frames.value(MAX_FRAME)?;
        frames.require(lineage.covers_start(&scope, &head.proposal), || {
            "its records do not reach back to the start of its period".to_owned()
        })?;
        let epochs = report.verified.epochs();
        let ends: BTreeMap<_, _> = (epochs.oldest().0..receipt.epoch().0)
            .filter_map(|epoch| epochs.end(Epoch(epoch)).map(|end| (end.sequence, (epoch, end))))
            .collect();
        let (mut seen, mut restores, mut previous_ms) = (None, Vec::new(), scope.since_ms);
        let (previous, mut other_topics) = (head.proposal.prev, BTreeSet::new());
        let (first, inside, last) = loop {
            let Proposal { sequence, time_ms, .. } = head.proposal;
            let broken = || format!("record {sequence} was changed, or the next one is missing");
            let &(chain_id, _) =
                lineage.chain_of(sequence).ok_or_else(|| frames.refuse(broken()))?;
            let (outcomes, has_executed) =
                frames.outcomes(&scope, chain_id, &head, &mut other_topics, &mut counted)?;
            let RecordHead { epoch, proposal, vertices, .. } = head;
            let record = RecordHeader { epoch, proposal, vertices, outcomes }.anchor(chain_id);
            // Otherwise the keys of one epoch could rewrite all earlier ones.
            if let Some((epoch, end)) = ends.get(&sequence)
                && chain_id == receipt.chain_id
                && end.chain_hash != record.chain_hash
            {
                return Err(Error::from(EpochError::Conflict(Epoch(*epoch))).of(path));
            }
            on_record(record, has_executed, &scope);
            restores.extend(lineage.restores(&scope, previous_ms, record));
            previous_ms = time_ms;
            let (first, inside) = seen.get_or_insert((record, record));
            if scope.until_ms.is_none_or(|until| time_ms < until) {
                *inside = record;
            }
            if sequence >= last {
                let signed = receipt.record.chain_hash(receipt.previous, last);
                frames.require(record.chain_hash == signed, broken)?;
                break (*first, *inside, record);
            }
            head = frames.value(MAX_FRAME)?;
            let (next, previous) =
                (&head.proposal, lineage.next_previous(sequence, record.chain_hash));
            frames
                .require(Some(next.prev) == previous && next.sequence == sequence.next(), broken)?;
            frames.require(time_ms <= next.time_ms, || {
                format!("time goes back after record {sequence}")
            })?;
        };
        frames.end()?;
        let last_time_ms = last.time_ms;
        frames.require(last_time_ms >= scope.until_ms.unwrap_or(scope.since_ms), || {
            "its records do not reach the end of its period".to_owned()
        })?;
        report.verified.restores = restores;
        report.verified.dates = [first, last].map(|it| (it.sequence, it.time_ms)).into();
        report.verified.check_dates().map_err(|error| error.of(path))?;
        // This comes last, so that it hides no graver fault.
        if erased.count > 0 && !self.allow_erased {
            return Err(Error::Erased(erased.count).of(path));
        }
        report.verified.erased = erased;
        let summary = Summary { scope, payloads, first: first.sequence, last_time_ms, report };
        Ok(Walk { summary, chains: lineage.0, first, inside, last, previous, other_topics })
    }
}
