//! Reads the owner's bundle. Only a ZIP file that all verifiers read alike is accepted.

use super::directory::{Directory, named};
use crate::verify::failure::Refusal;
use anyhow::{Context, Result, ensure};
use cretoai_types::{Genesis, Hash, quoted};
use cretoai_verify::{
    Fault,
    anchor::Anchors,
    audit::ProvedOrders,
    extract::{EXTRACT_MAGIC, Header},
    verify_genesis,
};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom},
    path::Path,
};
use zip::ZipArchive;

const MAX_MEMBERS: u64 = 1_000;
const MAX_GENESIS: u64 = 1 << 20;
const NOT_ZIP: &str = "the bundle is not a ZIP file, or is cut short";
const AN_EXTRACT: &str = "this is an extract, not a bundle; check it with `cretoai verify`";
const AMBIGUOUS: &str =
    "the bundle has other data before its files, or is several ZIP files; ask for the original";
/// The end record with the longest comment, and the two records of ZIP64 before it.
const TAIL_BYTES: u64 = 22 + 0xffff + 76;

/// The number of members and the offset of their list, which must end at the last end record.
fn layout(file: &mut File) -> Result<(u64, u64)> {
    let (start, mut tail) = (file.metadata()?.len().saturating_sub(TAIL_BYTES), Vec::new());
    file.seek(SeekFrom::Start(start))?;
    file.take(TAIL_BYTES).read_to_end(&mut tail)?;
    let end =
        tail.windows(22).rposition(|record| record.starts_with(b"PK\x05\x06")).context(NOT_ZIP)?;
    let (end, fields) = if end >= 76 && tail[end - 20..].starts_with(b"PK\x06\x07") {
        (end - 76, [32..40, 40..48, 48..56])
    } else {
        (end, [10..12, 12..16, 16..20])
    };
    let [count, size, offset] = fields
        .map(|field| tail[end..][field].iter().rfold(0, |sum, byte| (sum << 8) | u64::from(*byte)));
    ensure!(offset.checked_add(size) == Some(start + end as u64), AMBIGUOUS);
    ensure!(count <= MAX_MEMBERS, "the bundle has more than {MAX_MEMBERS} files");
    Ok((count, offset))
}

/// The most bytes of anchors: a leaf for each second, and signatures, which hardly compress.
fn max_anchor_bytes(period_ms: u64, packed: u64) -> u64 {
    ((16 << 20) + (period_ms / 1000 * 200).min(512 << 20)).saturating_add(packed.saturating_mul(4))
}

/// A member that fails once it exceeds the size that the archive declares.
struct Member<R> {
    reader: R,
    remaining: u64,
}

impl<R: Read> Read for Member<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.reader.read(buffer)?;
        let remaining = self.remaining.checked_sub(size as u64);
        self.remaining =
            remaining.ok_or_else(|| io::Error::other("it exceeds its declared size"))?;
        Ok(size)
    }
}

/// The members of a ZIP file, by their extension. None of them is trusted.
pub(super) struct Bundle {
    archive: ZipArchive<BufReader<File>>,
    /// The index of each member.
    names: BTreeMap<String, usize>,
    size: u64,
}

pub(super) fn label(member: &str) -> String {
    format!("the bundle's {}", quoted(member))
}

impl Bundle {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let mistaken = |why: String| Refusal(Fault::Input, why);
        let name = path.display();
        ensure!(
            !path.is_dir(),
            mistaken(format!("{name} is a directory; name the ZIP file itself"))
        );
        let mut file = File::open(path).with_context(|| mistaken(format!("reading {name}")))?;
        let mut start = Vec::new();
        (&mut file).take(EXTRACT_MAGIC.len() as u64).read_to_end(&mut start)?;
        ensure!(start != EXTRACT_MAGIC, mistaken(AN_EXTRACT.to_owned()));
        let ((count, offset), size) = (layout(&mut file)?, file.metadata()?.len());
        let archive = ZipArchive::new(BufReader::new(file)).context(NOT_ZIP)?;
        ensure!(archive.central_directory_start() == offset, AMBIGUOUS);
        let names = archive.file_names_raw().map(|name| String::from_utf8_lossy(name).into_owned());
        let names: BTreeMap<_, _> = names.zip(0..).collect();
        ensure!(names.len() as u64 == count, "the bundle has two files of one name");
        Ok(Self { archive, names, size })
    }

    /// The files that are neither among these extracts, nor anchors, orders or a genesis.
    pub(super) fn ignored(&self, extracts: &[&String]) -> Vec<String> {
        let read = [".anchors", ".orders", ".genesis"].map(|it| self.members(it)).concat();
        let is_ignored = |name: &&String| {
            !name.ends_with('/') && !read.contains(name) && !extracts.contains(name)
        };
        self.names.keys().filter(is_ignored).cloned().collect()
    }

    pub(super) fn members(&self, extension: &str) -> Vec<String> {
        let is_hidden =
            |name: &str| name.rsplit('/').next().is_some_and(|last| last.starts_with('.'));
        let names = self.names.keys().filter(|name| name.ends_with(extension) && !is_hidden(name));
        names.cloned().collect()
    }

    pub(super) fn read(&mut self, name: &str) -> Result<impl Read + use<'_>> {
        let reader = self.archive.by_index(self.names[name]).with_context(|| label(name))?;
        Ok(BufReader::new(Member { remaining: reader.size(), reader }))
    }

    /// The witnessed anchors, if the directory has a policy for them.
    pub(super) fn anchors(
        &mut self,
        Directory { settings, policies, .. }: &Directory,
        notes: &mut Vec<String>,
    ) -> Result<Vec<(String, Anchors)>> {
        let note = match (self.members(".anchors").as_slice(), policies.as_slice()) {
            ([_, _, ..], _) => anyhow::bail!("the bundle has more than one file of anchors"),
            ([name], [_, ..]) => {
                let member =
                    self.archive.by_index_raw(self.names[name]).with_context(|| label(name))?;
                let (size, packed) = (member.size(), member.compressed_size().min(self.size));
                drop(member);
                let period = settings.period();
                let limit = max_anchor_bytes(period.end.saturating_sub(period.start), packed);
                ensure!(
                    size <= limit,
                    "{}: it unpacks to more than the {limit} bytes that the period allows",
                    label(name)
                );
                let ranges = Anchors::read_ranges(self.read(name)?, policies);
                let (ranges, name) = (ranges.with_context(|| label(name))?, label(name));
                ensure!(
                    ranges.iter().all(Anchors::is_witnessed),
                    "{name}: its anchors are unsigned, and count only in the auditor's directory"
                );
                return Ok(named(&name, ranges));
            }
            ([_], []) => "the bundle's anchors are ignored, because the directory has no policy",
            ([], [_, ..]) => "the directory has a policy, but the bundle has no witnessed anchors",
            ([], []) => return Ok(Vec::new()),
        };
        notes.push(note.to_owned());
        Ok(Vec::new())
    }

    fn geneses(&mut self) -> Result<Vec<Genesis>> {
        let mut geneses = Vec::new();
        for name in self.members(".genesis") {
            let mut bytes = Vec::new();
            let read = self.read(&name)?.take(MAX_GENESIS).read_to_end(&mut bytes);
            read.with_context(|| label(&name))?;
            geneses.push(verify_genesis(&bytes).with_context(|| label(&name))?.genesis);
        }
        Ok(geneses)
    }

    /// The verified erasure orders, if the bundle has a file of them.
    pub(super) fn orders(&mut self, trusted: &[Genesis]) -> Result<Option<ProvedOrders>> {
        let names = self.members(".orders");
        ensure!(names.len() < 2, "the bundle has more than one file of orders");
        let Some(name) = names.first() else { return Ok(None) };
        let geneses = self.geneses()?;
        let orders = ProvedOrders::read(self.read(name)?, trusted, &geneses);
        Ok(Some(orders.with_context(|| label(name))?))
    }

    /// The trusted chain, and those that the bundle shows to be restored from it.
    pub(super) fn chains(&mut self, trusted: &Genesis) -> Result<BTreeMap<Hash, Genesis>> {
        let mut later = self.geneses()?;
        let mut chains = BTreeMap::from([(trusted.chain_id(), trusted.clone())]);
        while let Some(nth) = later.iter().position(|genesis| {
            genesis.origin.as_ref().is_some_and(|origin| chains.contains_key(&origin.chain_id))
        }) {
            let genesis = later.swap_remove(nth);
            chains.insert(genesis.chain_id(), genesis);
        }
        Ok(chains)
    }

    /// For each topic, the name of its extract and the chain that this claims.
    pub(super) fn extracts(&mut self) -> Result<BTreeMap<String, (String, Hash)>> {
        let mut found = BTreeMap::new();
        for name in self.members(".extract") {
            let label = label(&name);
            let Header { scope, receipt } = Header::read(label.as_ref(), self.read(&name)?)?;
            let topic = scope.topic.as_str();
            let is_first = found.insert(topic.to_owned(), (name, receipt.chain_id)).is_none();
            ensure!(is_first, "{label}: it is the second extract of topic {}", quoted(topic));
        }
        Ok(found)
    }
}
