//! The files and anchors that a reader holds, and their comparison with a new file.

use super::{
    history::{History, Point, Relation},
    orders::OrderCheck,
    tally::{Heads, Tally},
    test_events::{TestEvent, TestSearch},
    wording::spelled,
};
use crate::{
    Error, FileError, Options, Proof,
    anchor::{Anchor, Anchors},
    command::{proof_beside, unreadable},
    extract::{EXTRACT_MAGIC, ExtractRow, Extracted, Header, Summary},
    read_file, read_genesis,
    record::Hashing,
    verified::date,
};
use cretoai_types::{Genesis, Hash, PROOF_MAGIC, Receipt, Sequence, Topic};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, BufRead, BufReader, Read},
    ops::Range,
    path::{Path, PathBuf},
};

/// What a reader knows from elsewhere. Messages call each item by the name that is paired with it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Evidence {
    /// Earlier receipts, proof files and extracts. They are verified too.
    pub files: Vec<PathBuf>,
    /// Records of files that were verified earlier.
    pub remembered: Vec<(String, Point)>,
    /// Records of such files that lie outside the epochs known now. Each causes a warning.
    pub disputed: Vec<(String, Point)>,
    /// By chain and path, the records that such files span. An extract is read again if the new file
    /// ends within it.
    pub spans: BTreeMap<(Hash, PathBuf), Range<Sequence>>,
    /// Files of anchors. Each of them must cover the period, unless `are_anchors_kept` is set.
    pub anchors: Vec<(String, Anchors)>,
    /// Whether the reader kept the unsigned files of anchors. All files then add up, so the
    /// witnessed ones must have one policy, or those of `Policy::with_origins`.
    pub are_anchors_kept: bool,
    /// Whether the reader accepts an extract for which only its owner vouches.
    pub allows_unanchored: bool,
    /// Whether the reader has a policy. It is then a warning if no witnessed file spans the period.
    pub expects_witnesses: bool,
    /// The events that the reader caused in the extract's topic.
    pub test_events: Vec<TestEvent>,
    /// The orders that must cover the erased rows. Without them, a row's order is only a claim.
    pub orders: Option<OrderCheck>,
    /// Whether the extract's topic may hold digests instead of content.
    pub allows_digests: bool,
    /// Weaknesses of this evidence. Every audit repeats them, and is then not complete.
    pub warnings: Vec<String>,
    /// The longest time that a record may go unanchored.
    pub max_delay_ms: u64,
    /// The reader's clock, in Unix milliseconds.
    pub now_ms: u64,
}

/// A verified extract, before it is compared with [`Evidence`].
#[derive(Clone, Debug)]
pub struct Scan {
    /// What the extract proves by itself.
    pub summary: Summary,
    pub(super) history: History,
    pub(super) tally: Tally,
    pub(super) orders: Option<OrderCheck>,
    pub(super) first: Anchor,
    pub(super) last: Anchor,
    /// The last record in the period, or the one before an empty period.
    inside: Anchor,
    pub(super) heads: Heads,
    /// The chain hash before the first record.
    previous: Hash,
    other_topics: BTreeSet<Topic>,
    /// The hash of the file.
    pub(super) sha256: Hash,
    /// Whether it is signed by a chain that only claims to be restored from the trusted one.
    pub(super) follows_restore: bool,
}

/// The result of a comparison without a conflict.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Comparison {
    /// A sentence for each file that agrees.
    pub notes: Vec<String>,
    /// A sentence for each file that is lost or cannot be compared.
    pub warnings: Vec<String>,
}

pub(super) fn conflict(name: &str, Point { sequence, chain_id, .. }: Point) -> Error {
    Error::Conflict(format!(
        "conflict with {name}, whose record {sequence} of chain {chain_id} is not in this history"
    ))
}

impl Scan {
    fn read(
        options: &Options,
        (path, reader): (&Path, impl Read),
        genesis: &Genesis,
        (wanted, test_events): (&BTreeSet<Sequence>, &[TestEvent]),
        mut orders: Option<OrderCheck>,
        mut sink: impl FnMut(ExtractRow) -> io::Result<()>,
    ) -> Result<Self, FileError> {
        let (mut tally, mut points) = (Tally::default(), BTreeMap::new());
        tally.test_events = TestSearch::new(test_events);
        let (mut reader, mut heads) = (Hashing::new(reader), Heads::default());
        let count = |row: ExtractRow| {
            if let Some(orders) = &mut orders {
                orders.add(&row);
            }
            tally.add(&row, wanted);
            sink(row)
        };
        let walk = options.walk_extract(
            path,
            &mut reader,
            genesis,
            count,
            |record, has_executed, scope| {
                if has_executed {
                    heads.add(record, scope);
                }
                if wanted.contains(&record.sequence) {
                    points.insert(record.sequence, record.into());
                }
            },
        )?;
        let (first, inside, last) = (walk.first, walk.inside, walk.last);
        points.extend([first, last].map(|record| (record.sequence, record.into())));
        let restores = walk.summary.restores().to_vec();
        let follows_restore = last.chain_id != genesis.chain_id();
        let history = History { chains: walk.chains, points, restores };
        let (summary, previous, other_topics) = (walk.summary, walk.previous, walk.other_topics);
        let sha256 = reader.finish();
        // A bundle keeps the scans of all its topics, which need no unclaimed part.
        tally.parts = Default::default();
        Ok(Self {
            summary,
            history,
            tally,
            orders,
            first,
            last,
            inside,
            heads,
            previous,
            other_topics,
            sha256,
            follows_restore,
        })
    }

    /// Refuses an extract of another topic or period. `None` accepts any value.
    ///
    /// # Errors
    /// The first value that differs.
    pub fn check_scope(
        &self,
        topic: Option<&Topic>,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> Result<(), Error> {
        let scope = &self.summary.scope;
        let why = if let Some(topic) = topic.filter(|topic| **topic != scope.topic) {
            format!("its topic is {}, not {}", spelled(&scope.topic), spelled(topic))
        } else if let Some(since) = since_ms.filter(|since| *since != scope.since_ms) {
            format!("its period starts at {}, not at {}", date(scope.since_ms), date(since))
        } else if let Some(until) = until_ms.filter(|until| Some(*until) != scope.until_ms) {
            let found = scope.until_ms.map(|end| format!("ends at {}", date(end)));
            let found = found.as_deref().unwrap_or("is open-ended");
            format!("its period {found}, and should end at {}", date(until))
        } else {
            return Ok(());
        };
        Err(Error::OtherScope(why))
    }

    /// The first 100 other topics whose names the file reveals, sorted.
    pub fn other_topics(&self) -> impl Iterator<Item = &Topic> {
        self.other_topics.iter()
    }

    /// The newest record before the period that may have executed a payload.
    pub(super) fn floor(&self) -> Sequence {
        self.heads.before.unwrap_or(Sequence(self.first.sequence.0.saturating_sub(1)))
    }

    /// As [`History::relate`], which does not know the hash before the first record.
    pub(super) fn relate(&self, anchor: Anchor) -> Relation {
        let is_previous = self.first.sequence.0.checked_sub(1) == Some(anchor.sequence.0)
            && anchor.chain_hash == self.previous
            && anchor.time_ms < self.summary.scope.since_ms.max(1);
        match self.history.relate(anchor.into()) {
            Relation::Outside if is_previous => Relation::Same,
            relation => relation,
        }
    }

    /// The records to remember, so that another extract of this period must agree.
    #[must_use]
    pub fn points(&self) -> [Point; 3] {
        [self.first.into(), self.inside.into(), self.last.into()]
    }

    /// The period, without the time before the chain began if it has no start of its own.
    pub(super) fn period(&self) -> (u64, u64) {
        let scope = &self.summary.scope;
        let end = scope.until_ms.unwrap_or(self.last.time_ms.saturating_add(1));
        let began = self.began_ms().filter(|began| scope.since_ms == 0 && *began < end);
        (began.unwrap_or(scope.since_ms), end)
    }

    /// When the history began, if the extract starts there.
    pub(super) fn began_ms(&self) -> Option<u64> {
        let (_, oldest) = self.history.chains.last()?;
        (self.first.sequence == Sequence(1)).then(|| oldest.created_ms.min(self.first.time_ms))
    }
}

fn open_extract(path: &Path) -> Result<Option<BufReader<File>>, FileError> {
    let mut reader = BufReader::new(File::open(path).map_err(unreadable(path))?);
    let is_extract = reader.fill_buf().map_err(unreadable(path))?.starts_with(EXTRACT_MAGIC);
    Ok(is_extract.then_some(reader))
}

/// The unverified receipt in any file.
fn receipt_of(path: &Path) -> Result<Receipt, FileError> {
    if let Some(reader) = open_extract(path)? {
        return Ok(Header::read(path, reader)?.receipt);
    }
    let bytes = read_file(path)?;
    let receipt = if bytes.starts_with(PROOF_MAGIC) {
        Proof::decode(&bytes).map(|proof| proof.receipt)
    } else {
        Receipt::decode(&bytes).map_err(Error::from)
    };
    receipt.map_err(|error| error.of(path))
}

/// Verifies an earlier file, unless the genesis of its chain is unknown.
fn history_of(path: &Path, options: &Options, own: &History) -> Result<Option<History>, FileError> {
    let chain_id = receipt_of(path)?.chain_id;
    let mut geneses: Vec<_> = own.chains.iter().map(|(_, genesis)| genesis.clone()).collect();
    for restored in &options.restored {
        geneses.push(read_genesis(restored)?);
    }
    let Some(nth) = geneses.iter().position(|it| it.chain_id() == chain_id) else {
        return Ok(None);
    };
    // A pin and a trust file are about one chain.
    let options = if nth == 0 { options.clone() } else { Options::default() };
    // Only chain hashes are compared, and erasure changes none.
    let options = Options { data: None, restored: Vec::new(), allow_erased: true, ..options };
    let genesis = &geneses[nth];
    if let Some(reader) = open_extract(path)? {
        let wanted = own.points.keys().copied().collect();
        let scan = Scan::read(&options, (path, reader), genesis, (&wanted, &[]), None, |_| Ok(()))?;
        return Ok(Some(scan.history));
    }
    let bytes = read_file(path)?;
    let bytes = proof_beside(path, &bytes).unwrap_or(bytes);
    Ok(Some(History::of_receipt(&options.verify_bytes(path, &bytes, genesis)?.verified, genesis)))
}

impl Evidence {
    /// No evidence, and a maximum delay of 15 minutes.
    #[must_use]
    pub fn new(now_ms: u64) -> Self {
        let (files, remembered, disputed, spans, anchors, test_events) = Default::default();
        Self {
            files,
            remembered,
            disputed,
            spans,
            anchors,
            are_anchors_kept: false,
            allows_unanchored: false,
            expects_witnesses: false,
            test_events,
            orders: None,
            allows_digests: true,
            warnings: Vec::new(),
            max_delay_ms: 15 * 60_000,
            now_ms,
        }
    }

    /// Verifies an extract as [`Options::verify_extract`] does, and keeps the records that this
    /// evidence names.
    ///
    /// # Errors
    /// The first thing that is wrong, or the error of `sink`.
    pub fn scan(
        &self,
        options: &Options,
        extract: (&Path, impl Read),
        genesis: &Genesis,
        mut sink: impl FnMut(Extracted) -> io::Result<()>,
    ) -> Result<Scan, FileError> {
        self.scan_rows(options, extract, genesis, |row| {
            row.into_payload().map_or(Ok(()), &mut sink)
        })
    }

    /// As [`Self::scan`], but `sink` also gets the erased rows.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub fn scan_rows(
        &self,
        options: &Options,
        extract: (&Path, impl Read),
        genesis: &Genesis,
        sink: impl FnMut(ExtractRow) -> io::Result<()>,
    ) -> Result<Scan, FileError> {
        let anchors = self.anchors.iter().flat_map(|(_, file)| &file.leaves);
        let mut wanted: BTreeSet<_> = anchors.map(|anchor| anchor.sequence).collect();
        wanted.extend(self.remembered.iter().map(|(_, point)| point.sequence));
        wanted.insert(genesis.opening());
        wanted.extend(options.later_geneses()?.iter().map(Genesis::opening));
        for file in &self.files {
            let Receipt { sequence: Sequence(first), following, .. } = receipt_of(file)?;
            wanted.extend((first..=u64::MAX).take(following.len() + 1).map(Sequence));
        }
        Scan::read(
            options,
            extract,
            genesis,
            (&wanted, &self.test_events),
            self.orders.clone(),
            sink,
        )
    }

    /// Compares the history of the file at `path` with the earlier files and remembered records.
    ///
    /// # Errors
    /// [`Error::Conflict`], or an earlier file does not verify.
    pub fn compare(
        &self,
        options: &Options,
        path: &Path,
        history: &History,
    ) -> Result<Comparison, FileError> {
        let mut result = Comparison::default();
        let relate = |name: &str, point| match history.relate(point) {
            Relation::Conflict => Err(conflict(name, point).of(path)),
            relation => Ok(relation),
        };
        let lost = |name: &str| format!("lost: a restore discarded a record that {name} proves");
        for file in &self.files {
            let (name, other) = (file.display().to_string(), history_of(file, options, history)?);
            let points = other.iter().flat_map(History::points);
            let relations: Vec<_> = points.map(|it| relate(&name, it)).collect::<Result<_, _>>()?;
            if relations.contains(&Relation::Lost) {
                result.warnings.push(lost(&name));
            } else if relations.contains(&Relation::Same) {
                result.notes.push(format!("{name} agrees with this history"));
            } else {
                let why =
                    if other.is_some() { "they share no record" } else { "it is of another chain" };
                result.warnings.push(format!("{name} was not compared: {why}"));
            }
        }
        let start = history.points().find_map(|it| it.time_ms).unwrap_or(u64::MAX);
        for (name, point) in &self.remembered {
            // Earlier losses are no gap in this file, and neither are records of unrelated chains.
            let is_relevant = history.restores.iter().any(|it| it.chain_id == point.chain_id)
                || (history.kept_through(point.chain_id).is_some() && point.time_ms > Some(start));
            if relate(name, *point)? == Relation::Lost && is_relevant {
                result.warnings.push(lost(name));
            }
        }
        let last = history.points().last();
        for ((chain_id, file), span) in &self.spans {
            if last.is_some_and(|it| it.chain_id == *chain_id && span.contains(&it.sequence))
                && file.is_file()
                && std::path::absolute(path).is_ok_and(|own| own != *file)
                && let Ok(Some(other)) = history_of(file, options, history)
                // Another file may have taken its place.
                && let Some(end) = other.points().last()
                && self.remembered.iter().any(|(_, point)| *point == end)
            {
                let name = format!("{} (verified earlier)", file.display());
                other.points().try_for_each(|point| relate(&name, point).map(drop))?;
            }
        }
        for (name, point) in &self.disputed {
            if history.kept_through(point.chain_id).is_some() {
                result.warnings.push(format!(
                    "{name} contradicts the known epochs: retired keys forged it, or the ledger \
                     was rolled back"
                ));
            }
        }
        result.warnings.dedup();
        Ok(result)
    }
}
