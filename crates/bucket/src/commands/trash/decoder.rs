//! Tells [`cretoai_trash`] what an object holds. Whatever fails to decode completely is unknown.

use crate::{
    BackupError,
    dir::{ChainStore, compute},
    format::{
        COPY, Directory,
        content::Content,
        manifest::{Manifest, Object, Segment, owner},
        tail::TailName,
        view::ManifestView,
    },
    listing::{Listed, Paging},
    repository::Repository,
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_archive::{Blocks, Frame, Frames, Increment, Lineage};
use cretoai_control::archiver::Cutoff;
use cretoai_trash::{
    Decoder, EmptyNow, Expiry, Fact, Integrity, Read, Records, Store, Subject, original,
};
use cretoai_types::{Hash, Snapshot, decode, encode};
use object_store::path::Path;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::sync::{Mutex, OnceCell};

/// The most backups in which another copy is sought. Backups share most of their objects.
const MAX_SUGGESTED: usize = 3;

/// Gives [`cretoai_trash`] access to one chain's directory, decodes its objects, and suggests other
/// copies from its backups.
pub(crate) struct ChainDecoder {
    pub(crate) repository: Repository,
    /// Whether a failed read leaves a mark for other programs.
    pub(super) marks_damage: bool,
    /// The size that a manifest states for the one object that is read.
    pub(super) content_size: Option<u64>,
    /// The only backup whose objects are suggested. The default is those that were verified.
    pub(super) suggested_backup: Option<String>,
    /// What a chain that continues this one has given up of it.
    pub(crate) inherited_expiry: Expiry,
    backups: OnceCell<Vec<Listed>>,
    manifests: Mutex<BTreeMap<String, ManifestView>>,
}

impl ChainDecoder {
    pub(crate) fn new(repository: &Repository) -> Self {
        Self {
            repository: repository.without_trash(),
            marks_damage: true,
            content_size: None,
            suggested_backup: None,
            inherited_expiry: Expiry::default(),
            backups: OnceCell::new(),
            manifests: Mutex::default(),
        }
    }

    /// Returns the decoder of the chain that has `path`, and the key of that path in it.
    pub(super) fn locate(repository: &Repository, path: &Path) -> (Self, String) {
        let (chain, key) = repository.locate(path);
        (Self::new(&chain), key)
    }

    pub(super) fn store(&self) -> ChainStore<'_> {
        ChainStore { dir: self.repository.dir(), marks_damage: self.marks_damage }
    }

    /// Returns the backups that have been verified, those with the current key and most records
    /// first.
    async fn backups(&self) -> Result<&Vec<Listed>, BackupError> {
        let repository = &self.repository;
        let list = || async {
            let listed = repository.backups().list_with(Paging::Lazy).await?;
            let mut counted = repository.backups().counted(&listed).await?;
            counted.retain(|(_, state)| state.justifies_deletes());
            let mut backups = Vec::from_iter(counted.into_iter().rev().map(|(backup, _)| backup));
            backups.retain(|backup| {
                backup.manifest.iter().any(|summary| repository.keys().decrypts(summary.key))
            });
            backups.sort_by_key(|backup| {
                let summary = backup.manifest.as_ref().ok();
                Reverse(summary.map(|summary| {
                    (summary.key == repository.keys().current_id(), summary.sequence)
                }))
            });
            Ok(backups)
        };
        self.backups.get_or_try_init(list).await
    }

    /// Returns the keys at which one backup has `subject`.
    async fn keys_in(
        &self,
        id: &str,
        subject: Subject,
        sequence: u64,
    ) -> Result<Vec<String>, BackupError> {
        let mut manifests = self.manifests.lock().await;
        if !manifests.contains_key(id) {
            let manifest = self.repository.backups().view_with(id, Paging::Lazy).await?;
            manifests.insert(id.to_owned(), manifest);
        }

        let manifest = &manifests[id];
        let object = match subject {
            Subject::Record(_) => self
                .repository
                .pages()
                .segment_at(manifest, sequence)
                .await?
                .map(|segment| segment.object),
            Subject::Tail(_) => None,
            Subject::Snapshot => manifest.snapshot,
            Subject::Certificate(_) | Subject::Checkpoint => Some(manifest.lineage),
            Subject::Manifest | Subject::Cutoff(_) => {
                return Ok(vec![Directory::Backups.key(format_args!("{id}.json"))]);
            }
        };
        Ok(Vec::from_iter(object.map(|object| Directory::Objects.key(object.name()))))
    }
}

#[async_trait]
impl Decoder for ChainDecoder {
    async fn facts(&self, key: &str, bytes: &Bytes) -> Result<Option<Vec<Fact>>, BackupError> {
        let repository = &self.repository;
        let source = original(key).unwrap_or_else(|| key.to_owned());
        let (directory, name) = Directory::split_key(&source).unzip();
        let name = name.unwrap_or_default();
        let id = directory.and_then(|directory| directory.backup_id(name));
        let is_entry = source != key;
        if let Some(id) = id.filter(|_| is_entry)
            && repository.dir().names(Directory::Deleted).await?.contains(id)
        {
            return Ok(Some(Vec::new()));
        }

        let content = match self.store().open(&source, bytes).await {
            Ok(content) => content,
            Err(error) => {
                self.store().note_damage(key, &error).await;
                return Ok(None);
            }
        };

        Ok(match (directory, id) {
            _ if is_entry && !crate::guard!(TrashNeedsCopy) => Some(Vec::new()),
            (_, Some(id)) => {
                let manifest = Manifest::read(id, &content).ok();
                manifest.map(|manifest| names_of(manifest.first()..=manifest.sequence))
            }
            (Some(Directory::Objects | Directory::Replicas), _) => {
                let decode = move || records_in(&content).or_else(|| certificates_in(&content));
                let decoded = compute(bytes.len(), decode).await;
                decoded.map_err(|error| BackupError::Settings(error.to_string()))?
            }
            (Some(Directory::Continuous), _) => increment_in(&content),
            (Some(Directory::Pages), _) => page_in(&content),
            (Some(Directory::Tails), _) => tail_in(name),
            (Some(Directory::Cutoffs), _) => match serde_json::from_slice::<Cutoff>(&content) {
                Ok(cutoff) if repository.cutoffs().is_withdrawn(&cutoff).await? => Some(Vec::new()),
                cutoff => cutoff.ok().map(|cutoff| {
                    let subject = Subject::Cutoff(Hash::of_bytes(cutoff.cluster.as_bytes()).0);
                    vec![lasting(subject, 0..=cutoff.sequence)]
                }),
            },
            _ => None,
        })
    }

    async fn records(&self, key: &str) -> Result<(Bytes, Option<Records>), BackupError> {
        let object = match Directory::split_key(key) {
            Some((Directory::Objects, name)) => Object::parse_name(name),
            _ => None,
        };
        let object = object.ok_or_else(|| BackupError::Missing(key.to_owned()))?;

        let bytes = self
            .repository
            .blobs()
            .get_or_mark(self.store().path(key)?, &object, self.content_size)
            .await?;
        let records = Content::detect(&bytes).map(|(_, first, last)| first.sequence.0..=last);
        Ok((bytes, records))
    }

    /// Returns the earliest cutoff of all clusters. Clusters that share a key share their objects,
    /// so each of them must have given a record up.
    async fn expiry(&self) -> Result<Expiry, BackupError> {
        let mut all = Vec::new();
        if !self.repository.documents().list(Directory::Cutoffs).await?.is_empty() {
            let summaries = self.backups().await?.iter().flat_map(|backup| &backup.manifest);
            let clusters = BTreeSet::from_iter(summaries.map(|summary| owner(&summary.cluster)));
            for cluster in clusters {
                all.push(match self.repository.cutoffs().newest(cluster).await? {
                    Some(Cutoff { sequence, before_ms, .. }) => Expiry { sequence, before_ms },
                    None => Expiry::default(),
                });
            }
        }
        Ok(all.into_iter().min_by_key(|expiry| expiry.sequence).unwrap_or_default())
    }

    fn inherited_expiry(&self) -> Expiry {
        self.inherited_expiry
    }

    async fn suggest(&self, subject: Subject, sequence: u64) -> Result<Vec<String>, BackupError> {
        if let Some(id) = &self.suggested_backup {
            return self.keys_in(id, subject, sequence).await;
        }
        if matches!(subject, Subject::Cutoff(_)) {
            let names = self.repository.documents().list(Directory::Cutoffs).await?;
            return Ok(names.iter().map(|(name, _)| Directory::Cutoffs.key(name)).collect());
        }

        let is_ranged = matches!(subject, Subject::Record(_) | Subject::Manifest);
        let spanning = self.backups().await?.iter().filter(|backup| {
            backup.manifest.iter().any(|summary| {
                sequence <= summary.sequence && (!is_ranged || summary.first <= sequence)
            })
        });
        let spanning = Vec::from_iter(spanning.take(MAX_SUGGESTED));

        let mut keys = Vec::new();
        for backup in spanning {
            match self.keys_in(&backup.id, subject, sequence).await {
                Err(error) if error.is_unreadable() => tracing::info!(%error, "skipping a backup"),
                found => keys.extend(found?),
            }
        }
        keys.dedup();
        Ok(keys)
    }

    async fn verified(&self) -> Result<Vec<Records>, BackupError> {
        let verified = self.backups().await?.iter().filter(|backup| backup.verified);
        let summaries = verified.flat_map(|backup| &backup.manifest);
        Ok(summaries.map(|summary| summary.first..=summary.sequence).collect())
    }
}

#[async_trait]
impl Store for ChainDecoder {
    type Error = BackupError;

    async fn list(&self, directory: &str) -> Result<Vec<cretoai_trash::Listed>, BackupError> {
        self.store().list(directory).await
    }

    async fn read(&self, key: &str) -> Result<Read<BackupError>, BackupError> {
        self.store().read(key).await
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BackupError> {
        self.store().create(key, bytes).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        self.store().put(key, bytes).await
    }

    async fn delete(&self, key: &str) -> Result<(), BackupError> {
        self.store().delete(key).await
    }

    async fn integrity(&self, key: &str, bytes: &Bytes) -> Integrity {
        self.store().integrity(key, bytes).await
    }

    fn now_ms(&self) -> u64 {
        self.store().now_ms()
    }

    fn nonce(&self) -> u64 {
        self.store().nonce()
    }

    fn delay(&self) -> Duration {
        self.store().delay()
    }

    fn empty_now(&self) -> Option<EmptyNow> {
        self.store().empty_now()
    }
}

/// Returns one fact for each record. Its digest leaves out the signatures of vertices, which only
/// some formats keep.
fn records_in(bytes: &[u8]) -> Option<Vec<Fact>> {
    let mut facts = Vec::<Fact>::new();
    let mut add = |frame: Frame| {
        if let Frame::Record(record) = &frame {
            let sequence = record.proposal.sequence.0;
            let time_ms = Some(record.proposal.time_ms);
            let subject = Subject::Record(Hash::of_bytes(&encode(record)).0);
            facts.push(Fact { subject, records: sequence..=sequence, time_ms });
        } else if let Some((mut vertex, outcomes)) = frame.into_vertex() {
            let Subject::Record(digest) = &mut facts.last_mut()?.subject else { return None };
            vertex.signature = None;
            *digest = Hash::of_bytes(&encode(&(*digest, Frame::of_vertex(vertex, outcomes)))).0;
        }
        Some(())
    };

    if cretoai_archive::Block::has_magic(bytes) {
        for block in Blocks::new(bytes) {
            block.ok()?.frames().ok()?.into_iter().try_for_each(&mut add)?;
        }
    } else {
        Frames::of(bytes).try_for_each(|frame| add(frame.ok()?))?;
    }
    Some(facts).filter(|facts| !facts.is_empty())
}

/// Returns the facts of a lineage or a snapshot. Nodes collect different signatures, so a
/// certificate is identified by what it certifies.
fn certificates_in(bytes: &[u8]) -> Option<Vec<Fact>> {
    let Ok(Lineage(chains)) = decode(bytes) else {
        let end = decode::<Snapshot>(bytes).ok()?.certificate.state.sequence.0;
        return Some(vec![lasting(Subject::Snapshot, 0..=end)]);
    };

    let mut facts = Vec::new();
    for chain in &chains {
        let epochs = chain.epochs.iter().map(|end| Hash::of_bytes(&encode(&end.certificate.state)));
        let digests = epochs.chain([chain.genesis.genesis.chain_id()]);
        facts.extend(digests.map(|digest| lasting(Subject::Certificate(digest.0), 0..=0)));
    }
    let checkpoint = chains.last().and_then(|chain| chain.checkpoint.as_ref());
    facts.extend(checkpoint.map(|end| lasting(Subject::Checkpoint, 0..=end.state.sequence.0)));
    Some(facts)
}

/// Returns the facts of an increment, which holds its records, and also names and proves them.
fn increment_in(bytes: &[u8]) -> Option<Vec<Fact>> {
    let (_, increment): (i64, Increment) = decode(bytes).ok()?;
    let mut facts = records_in(&increment.blocks)?;
    let first = *facts.first()?.records.start();
    let last = facts.last()?.clone();
    facts.extend(names_of(first..=*last.records.end()));
    facts.push(Fact { subject: Subject::Checkpoint, ..last });
    Some(facts)
}

/// Returns the facts of a manifest's page, which only names records.
fn page_in(bytes: &[u8]) -> Option<Vec<Fact>> {
    let segments: Vec<Segment> = serde_json::from_slice(bytes).ok()?;
    Some(names_of(segments.first()?.last..=segments.last()?.last))
}

/// Returns the fact of a tail. No other object has its commit certificates, so it can only expire.
fn tail_in(name: &str) -> Option<Vec<Fact>> {
    let TailName { records, time_ms, object } = TailName::parse(name.trim_start_matches(COPY))?;
    let records = records.first..=records.last.max(records.first);
    Some(vec![Fact { subject: Subject::Tail(object.hash.0), records, time_ms: Some(time_ms) }])
}

/// Returns the fact that a manifest names `records`. The names of objects expire with their
/// records, whatever the age of the manifest.
fn names_of(records: Records) -> Vec<Fact> {
    let fact = Fact { subject: Subject::Manifest, records, time_ms: Some(0) };
    Vec::from_iter(Some(fact).filter(|fact| !fact.records.is_empty()))
}

/// Returns a fact that has no time.
const fn lasting(subject: Subject, records: Records) -> Fact {
    Fact { subject, records, time_ms: None }
}
