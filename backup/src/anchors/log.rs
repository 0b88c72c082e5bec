//! The log's objects, in the directory of its origin.
//!
//! Invariant: a leaf is written create-only before any tree with it is signed, and is never
//! deleted. So no two writers, however they crash, sign different trees of one size. If somebody
//! else deletes leaves, their names are free again, so a writer first looks for signs of that.

use super::{
    entry::{self, Entry},
    origin::Origin,
    tree,
};
use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use cretoai_bucket::{commands::locks::is_deleted, repository::Repository, stores::PACK_LEAVES};
use cretoai_types::Hash;
use cretoai_verify::anchor::{Anchor, Checkpoint, Observation, VerifierKey};
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use object_store::{Error, ObjectStore, PutMode, path::Path};
use std::{ops::Range, sync::Arc};
use tokio::sync::OnceCell;

/// The leaves of a pack: a complete subtree, so that only its root stays in memory.
pub(super) const PACK: usize = PACK_LEAVES;
/// The newest leaves, whose cosignatures another writer may still store.
const UNSETTLED: usize = 8;
const MAX_OBJECT: u64 = 64 << 20;
/// The most leaves that are read at a time.
const READ_AHEAD: usize = 64;
/// The most cosignatures that are listed. Only a bucket that refuses deletes has more.
const LISTED: usize = 4 * PACK;

/// What a pack's name says about it.
#[derive(Clone, Copy)]
pub(super) struct Pack {
    pub(super) last_ms: u64,
    root: Hash,
}

impl Pack {
    fn name(self, nth: usize) -> String {
        format!("packs/{nth:08}-{}-{}", self.last_ms, self.root)
    }

    fn parse(name: &str) -> Option<(usize, Self)> {
        let mut words = name.split('-');
        let (nth, last_ms) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some((nth, Self { last_ms, root: words.next()?.parse().ok()? }))
    }
}

pub(super) fn verifier_key(name: &str, key: &Ed25519KeyPair) -> Result<VerifierKey> {
    VerifierKey::new(name, VerifierKey::LOG, key.public_key().as_ref())
        .context("the log's key is invalid")
}

pub(super) struct Log {
    repository: Repository,
    store: Arc<dyn ObjectStore>,
    directory: Path,
    key: Arc<Ed25519KeyPair>,
    pub(super) origin: Origin,
    pub(super) public: VerifierKey,
    /// Whether ranges get the log's signature. Those of a replaced origin may lack it.
    pub(super) is_signed: bool,
    pub(super) packs: Vec<Pack>,
    /// The entries after the packs.
    tail: Vec<Entry>,
    /// The size that other objects show the log to have had.
    known_size: usize,
    /// When the first leaf was appended, once it was read.
    first_ms: OnceCell<u64>,
}

impl Log {
    /// Reads the log of an origin, which may be empty.
    pub(super) async fn open(
        repository: &Repository,
        origin: Origin,
        key: Arc<Ed25519KeyPair>,
    ) -> Result<Self> {
        let name = origin.stored_name(repository).await?.unwrap_or_else(|| origin.to_string());
        let mut log = Self {
            repository: repository.clone(),
            store: repository.dir().store_and_prefix().0,
            directory: origin.directory(repository)?,
            public: verifier_key(&name, &key)?,
            key,
            origin,
            is_signed: true,
            packs: Vec::new(),
            tail: Vec::new(),
            known_size: 0,
            first_ms: OnceCell::new(),
        };
        let mut packs: Vec<_> = log
            .names("packs", usize::MAX)
            .await?
            .iter()
            .filter_map(|name| Pack::parse(name))
            .collect();
        packs.sort_by_key(|(nth, _)| *nth);
        // A pack is written only once a leaf follows it.
        let packed = packs.last().map(|(nth, _)| nth.saturating_add(1).saturating_mul(PACK));
        let cosigned = log.names("cosignatures", LISTED).await?;
        let indexes = cosigned.iter().filter_map(|name| name.parse::<usize>().ok()).chain(packed);
        log.known_size = indexes.max().map_or(0, |index| index.saturating_add(1));
        let unbroken = packs.into_iter().enumerate().take_while(|(at, (nth, _))| at == nth);
        log.packs = unbroken.map(|(_, (_, pack))| pack).collect();
        log.read_leaves(READ_AHEAD).await?;
        Ok(log)
    }

    /// Reads a log that nobody here appends to, unless it is empty. It is signed only if it is
    /// whole and has this key.
    pub(super) async fn open_earlier(
        repository: &Repository,
        origin: Origin,
        key: Arc<Ed25519KeyPair>,
    ) -> Result<Option<Self>> {
        let opened = Self::open(repository, origin, key).await;
        let mut log = opened.with_context(|| format!("the earlier log {origin}"))?;
        if log.size() == 0 {
            return Ok(None);
        }
        let has_key = log.read("key").await? == Some(log.public.to_string());
        log.is_signed = has_key && log.is_whole().await?;
        Ok(Some(log))
    }

    /// Whether a person has named the log, which then replaces those of earlier chains.
    pub(super) fn is_named(&self) -> bool {
        self.public.name() != self.origin.to_string()
    }

    async fn is_whole(&self) -> Result<bool> {
        let next = self.path(&format!("leaves/{}", self.size()))?;
        Ok(self.known_size <= self.size() && !is_deleted(&self.repository, &next).await?)
    }

    /// Fails if anything in the bucket shows that the log was longer.
    pub(super) async fn check_whole(&self) -> Result<()> {
        ensure!(
            self.is_whole().await?,
            "{} has lost leaf {}, and signing would fork it; recover it from a replica, or with \
             `cretoai-backup undelete` in a versioned S3 bucket, or else raise the origin number",
            self.public.name(),
            self.size()
        );
        Ok(())
    }

    /// When the first leaf was appended, or 0 if there is none.
    pub(super) async fn first_ms(&self) -> Result<u64> {
        if self.size() == 0 {
            return Ok(0);
        }
        let read = || async {
            anyhow::Ok(self.entries(0).await?.first().map_or(0, |entry| entry.leaf.seen_ms))
        };
        self.first_ms.get_or_try_init(read).await.copied()
    }

    /// When the last leaf was appended, or 0 if there is none.
    pub(super) fn last_ms(&self) -> u64 {
        let packed = self.packs.last().map_or(0, |pack| pack.last_ms);
        self.tail.last().map_or(packed, |entry| entry.leaf.seen_ms)
    }

    async fn names(&self, directory: &str, most: usize) -> Result<Vec<String>> {
        let listed = self.store.list(Some(&self.path(directory)?)).take(most);
        let names = listed.map_ok(|found| found.location.filename().unwrap_or_default().to_owned());
        Ok(names.try_collect().await?)
    }

    fn path(&self, name: &str) -> Result<Path> {
        Ok(Path::parse(format!("{}/{name}", self.directory))?)
    }

    async fn read(&self, name: &str) -> Result<Option<String>> {
        let bytes = self.repository.dir().read_optional(&self.path(name)?, MAX_OBJECT).await?;
        Ok(bytes.map(|bytes| String::from_utf8(bytes.into())).transpose()?)
    }

    /// Returns false if the object exists.
    async fn create(&self, name: &str, text: String) -> Result<bool> {
        match self.store.put_opts(&self.path(name)?, text.into(), PutMode::Create.into()).await {
            Err(Error::AlreadyExists { .. }) => Ok(false),
            result => result.map(|_| true).context("a conditional write to the anchor log failed"),
        }
    }

    /// Fails if the log has another key, or the store ignores conditions.
    pub(super) async fn register_key(&self) -> Result<()> {
        let own = self.public.to_string();
        let is_ignored =
            self.create("key", own.clone()).await? && self.create("key", own.clone()).await?;
        ensure!(!is_ignored, "anchoring needs conditional writes, which this store ignores");
        self.check_key().await
    }

    /// Fails if the log has another key.
    pub(super) async fn check_key(&self) -> Result<()> {
        let stored = self.read("key").await?.context("the anchor log has lost its key object")?;
        ensure!(
            stored == self.public.to_string(),
            "the log has the key {stored}; set its CRETO_ANCHOR_KEY, or raise the origin number \
             if that is lost"
        );
        Ok(())
    }

    pub(super) const fn size(&self) -> usize {
        self.packs.len() * PACK + self.tail.len()
    }

    pub(super) fn tail(&self) -> &[Entry] {
        &self.tail
    }

    /// The chain of the last leaf.
    pub(super) fn writer(&self) -> Option<Hash> {
        self.tail.last().map(|it| it.leaf.anchor.chain_id)
    }

    pub(super) async fn has_leaf(&self, index: usize) -> Result<bool> {
        Ok(self.read(&format!("leaves/{index}")).await?.is_some())
    }

    async fn cosignatures(&self, index: u64) -> Result<String> {
        Ok(self.read(&format!("cosignatures/{index}")).await?.unwrap_or_default())
    }

    /// Reads what other writers have added.
    pub(super) async fn catch_up(&mut self) -> Result<()> {
        for nth in self.tail.len().saturating_sub(UNSETTLED)..self.tail.len() {
            if self.tail[nth].cosignatures.is_empty() {
                self.tail[nth].cosignatures = self.cosignatures(self.tail[nth].leaf.index).await?;
            }
        }
        self.read_leaves(1).await
    }

    /// Reads the leaves after the tail, `width` at a time at first, and more while there are more.
    async fn read_leaves(&mut self, mut width: usize) -> Result<()> {
        loop {
            let start = self.size();
            let entries =
                try_join_all((start..start + width).map(|at| self.read_entry(at))).await?;
            let end = entries.iter().rposition(Option::is_some).map_or(0, |last| start + last + 1);
            self.known_size = self.known_size.max(end);
            self.tail.extend(entries.into_iter().map_while(|entry| entry));
            if self.size() == start + width {
                width = READ_AHEAD.min(2 * width);
            } else if self.size() >= end || !self.has_leaf(self.size()).await? {
                // The second look tells a lost leaf from one that was written meanwhile.
                return Ok(());
            }
        }
    }

    async fn read_entry(&self, index: usize) -> Result<Option<Entry>> {
        let Some(text) = self.read(&format!("leaves/{index}")).await? else { return Ok(None) };
        let leaf = Observation::parse(&text).filter(|leaf| leaf.index == index as u64);
        let leaf = leaf.with_context(|| format!("anchor {index} is damaged"))?;
        Ok(Some(Entry { leaf, cosignatures: self.cosignatures(leaf.index).await? }))
    }

    /// Appends a leaf after one of the same chain or of `predecessor`, and returns its index.
    pub(super) async fn append(
        &mut self,
        anchor: Anchor,
        seen_ms: u64,
        predecessor: Option<Hash>,
    ) -> Result<u64> {
        for _ in 0..UNSETTLED {
            self.catch_up().await?;
            if let Some(writer) = self.writer().filter(|it| *it != anchor.chain_id) {
                ensure!(Some(writer) == predecessor, "chain {writer} has taken the log over");
            }
            let leaf = Observation::new(self.size() as u64, seen_ms, anchor);
            if self.create(&format!("leaves/{}", leaf.index), leaf.to_string()).await? {
                self.tail.push(Entry { leaf, cosignatures: String::new() });
                return Ok(leaf.index);
            }
        }
        bail!("other writers keep appending to the anchor log")
    }

    pub(super) async fn add_cosignatures(&mut self, index: u64, lines: String) -> Result<()> {
        if !lines.is_empty() {
            self.create(&format!("cosignatures/{index}"), lines.clone()).await?;
        }
        if let Some(entry) = self.tail.iter_mut().rfind(|it| it.leaf.index == index) {
            entry.cosignatures = lines;
        }
        Ok(())
    }

    /// Moves the oldest entries of a long tail into one object.
    pub(super) async fn pack(&mut self) -> Result<()> {
        while self.tail.len() > PACK + UNSETTLED {
            let (nth, entries) = (self.packs.len(), entry::thin(&self.tail[..PACK]));
            let root = tree::root(entry::hashes(&entries));
            let pack = Pack { last_ms: entries[PACK - 1].leaf.seen_ms, root };
            self.create(&pack.name(nth), entries.iter().map(Entry::to_string).collect()).await?;
            self.read_pack(nth, pack).await?;
            self.packs.push(pack);
            self.tail.drain(..PACK);
            let paths =
                entries.iter().map(|it| self.path(&format!("cosignatures/{}", it.leaf.index)));
            let paths = stream::iter(paths.collect::<Result<Vec<_>>>()?).map(Ok).boxed();
            // What is left, as under Object Lock, only takes space.
            self.store.delete_stream(paths).count().await;
        }
        Ok(())
    }

    async fn read_pack(&self, nth: usize, pack: Pack) -> Result<Vec<Entry>> {
        let text = self.read(&pack.name(nth)).await?;
        let entries =
            entry::parse(&text.with_context(|| format!("{} is missing", pack.name(nth)))?)?;
        ensure!(tree::root(entry::hashes(&entries)) == pack.root, "{} is damaged", pack.name(nth));
        Ok(entries)
    }

    /// The entries of a pack, written or not.
    pub(super) async fn entries(&self, nth: usize) -> Result<Vec<Entry>> {
        if let Some(pack) = self.packs.get(nth) {
            return self.read_pack(nth, *pack).await;
        }
        let entries = self.tail.chunks(PACK).nth(nth - self.packs.len());
        Ok(entries.context("the log has no such anchors yet")?.to_vec())
    }

    /// The root of a subtree.
    pub(super) async fn root(&self, leaves: Range<usize>) -> Result<Hash> {
        let mut roots = Vec::new();
        for nth in leaves.start / PACK..leaves.end.div_ceil(PACK) {
            let part = leaves.start.saturating_sub(nth * PACK)..PACK.min(leaves.end - nth * PACK);
            roots.push(match self.packs.get(nth) {
                Some(pack) if part.len() == PACK => pack.root,
                _ => tree::root(entry::hashes(&self.entries(nth).await?[part])),
            });
        }
        Ok(tree::root(roots))
    }

    /// The checkpoint of the first leaves.
    pub(super) async fn checkpoint(&self, size: usize) -> Result<Checkpoint<'_>> {
        let root = self.root(0..size).await?;
        Ok(Checkpoint { origin: self.public.name(), size: size as u64, root })
    }

    /// The checkpoint of the first leaves, and the line with the log's signature.
    pub(super) async fn sign(&self, size: usize) -> Result<(Checkpoint<'_>, String)> {
        let checkpoint = self.checkpoint(size).await?;
        let signature = self.key.sign(checkpoint.to_string().as_bytes());
        Ok((checkpoint, self.public.line(signature.as_ref()) + "\n"))
    }
}
