//! Empties the trash of a chain and of the chains that it continues.

use super::{ChainDecoder, KeptEntry};
use crate::{
    BackupError, commands::trash::copy_back, dir::age, format::Directory, repository::Repository,
};
use cretoai_trash::{Decoder, Expiry, Purge, Records, Settings, Verdict};
use tracing::warn;

/// The marker of the decision that a chain's cutoff also applies in its ancestors' directories.
pub(crate) const ANCESTORS_EXPIRE: &str = "ancestors-expire";
/// The number of entries that one run deletes from an ancestor's trash. After a failover, that
/// directory is a replica with years of entries, and the new archiver's merge waits for the run.
const ANCESTOR_BATCH: usize = 1_000;

/// The result of [`empty_trash`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Emptied {
    /// The number of entries that were deleted for good.
    pub deleted: usize,
    /// The paths of the entries that are older than the delay and stay, each with the reason.
    pub kept: Vec<(String, &'static str)>,
    /// The entries of [`Self::kept`], with their records and the commands that apply.
    pub entries: Vec<KeptEntry>,
    /// The first and the last expired record in the entries that were deleted for good.
    pub expired: Option<Records>,
}

impl Emptied {
    /// Widens [`Self::expired`] to include `records`.
    pub(crate) fn add_expired(&mut self, records: Option<Records>) {
        self.expired = self
            .expired
            .take()
            .into_iter()
            .chain(records)
            .reduce(|one, other| *one.start().min(other.start())..=*one.end().max(other.end()));
    }

    /// Describes the entries that stay because of a fault, briefly enough for a status. It leaves
    /// out those that the settings keep, because the archiver has other settings than a backup.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let mut faults = self.entries.iter().filter(|entry| !entry.reason.is_setting());
        let reason = faults.next()?.explanation();
        let count = 1 + faults.count();
        Some(format!(
            "kept {count} old entries in the trash, the first because {reason}; the log names each"
        ))
    }
}

/// Deletes for good the entries that are older than the delay and that the rules release, in this
/// chain and in its ancestors. That includes the expired records that `settings` give up.
pub async fn empty_trash(
    repository: &Repository,
    mut settings: Settings,
) -> Result<Emptied, BackupError> {
    let mut emptied = Emptied::default();
    let is_urgent = repository.dir().is_emptying_now();
    Box::pin(ChainDecoder::new(repository).empty(settings, usize::MAX, &mut emptied)).await?;

    let stores = ancestor_stores(repository).await?;
    if stores.is_empty() {
        return Ok(emptied);
    }

    // A restored cluster may lack permissions in its ancestors' directories.
    let tolerate = |error: BackupError| {
        if is_urgent || !error.is_forbidden() {
            return Err(error);
        }
        warn!(%error, "the trash of an earlier chain stays");
        Ok(())
    };
    // The purge of an ancestor sees only the markers of its own directory.
    settings.has_hold |= match has_any_hold(repository, &stores).await {
        Ok(has_hold) => has_hold,
        Err(error) => return tolerate(error).and(Ok(emptied)),
    };

    for store in stores {
        let has_deadline = is_urgent || store.inherited_expiry.sequence > 0;
        let limit = if has_deadline { usize::MAX } else { ANCESTOR_BATCH };
        Box::pin(store.empty(settings, limit, &mut emptied)).await.or_else(tolerate)?;
    }
    Ok(emptied)
}

impl ChainDecoder {
    /// Starts a run that deletes for good.
    pub(crate) async fn purge(&self, settings: Settings) -> Result<Purge<'_, Self>, BackupError> {
        let any_age = Settings { max_age_days: Some(0), expires_ancestors: true, ..settings };
        let lacks_age = self.repository.dir().is_emptying_now() && settings.max_age_days.is_none();
        let applies = if lacks_age {
            crate::guard!(EmptyingNeedsAge)
        } else {
            crate::guard!(TrashNeedsSettings)
        };
        let settings = if applies { settings } else { any_age };
        Box::pin(Purge::begin(self, settings)).await
    }

    /// Deletes at most `limit` entries.
    async fn empty(
        mut self,
        settings: Settings,
        limit: usize,
        emptied: &mut Emptied,
    ) -> Result<(), BackupError> {
        match self.delete_due(settings, limit, emptied).await {
            // A retention policy that is longer than the delay releases the entries later.
            Err(error) if error.is_retained() && !self.repository.dir().is_emptying_now() => Ok(()),
            result => result,
        }
    }

    /// Takes back the entries that are still needed, and deletes at most `limit` of those that are
    /// due. Then removes the old markers of deleted backups that have left the trash.
    async fn delete_due(
        &mut self,
        settings: Settings,
        limit: usize,
        emptied: &mut Emptied,
    ) -> Result<(), BackupError> {
        let repository = self.repository.clone();
        let is_old = |found: &_| {
            let seconds = age(found, repository.now()).max(0).unsigned_abs();
            repository.dir().is_emptying_now() || seconds >= repository.dir().trash_delay.as_secs()
        };
        // An entry of an unknown directory counts too, so that the purge reports it.
        let entries = repository.dir().list(Directory::Trash).await?;
        if !entries.iter().any(|(_, found)| is_old(found)) {
            return Ok(());
        }

        // A replica also keeps the manifest of every merge. Reading only a few of them loses no
        // record, because an entry stays unless another copy is found.
        if entries.len() > limit
            && repository.manifests().catalog().await?.len() > limit
            && repository.markers().held().await?.is_empty()
        {
            self.repository = repository.clone().narrowed();
        }

        // The rules keep every record, but not every backup: its certificates may have successors.
        copy_back(&repository, &self.needed_entries().await?).await?;

        let mut purge = self.purge(settings).await?;
        let deleted_before = emptied.deleted;
        for entry in purge.due() {
            if emptied.deleted - deleted_before >= limit {
                break;
            }
            match purge.delete(&entry).await? {
                Verdict::Deleted => {
                    emptied.deleted += 1;
                    emptied.add_expired(purge.expired());
                }
                Verdict::NotDue => {}
                Verdict::Kept(reason, records) => {
                    let path = format!("{}/{entry}", repository.dir().chain_id()?);
                    let entry = KeptEntry { path, reason, records, has_hold: purge.has_hold() };
                    entry.log();
                    emptied.kept.push((entry.path.clone(), entry.explanation()));
                    emptied.entries.push(entry);
                }
            }
        }

        for (id, found) in repository.dir().list(Directory::Deleted).await? {
            if !is_old(&found) {
                continue;
            }
            let entries = repository.dir().trash().await?;
            if entries.iter().all(|entry| entry.backup_id() != Some(&id)) {
                repository.dir().remove(&found.location).await?;
            }
        }
        Ok(())
    }
}

/// Returns a decoder for each ancestor of this chain, with the expiry that it inherits.
pub(crate) async fn ancestor_stores(
    repository: &Repository,
) -> Result<Vec<ChainDecoder>, BackupError> {
    let ancestors = crate::replay::lineage::ancestors(repository).await?;
    let mut expiry = Expiry::default();
    if !ancestors.is_empty()
        && repository.dir().names(Directory::Inventory).await?.contains(ANCESTORS_EXPIRE)
        && repository.markers().held().await?.is_empty()
    {
        expiry = ChainDecoder::new(repository).expiry().await?;
    }

    Ok(Vec::from_iter(ancestors.into_iter().map(|(chain_id, end)| {
        // The records that a restore has discarded expire by their age alone, after all others.
        let sequence =
            if (1..=expiry.sequence).contains(&end) { u64::MAX } else { expiry.sequence };
        let mut store = ChainDecoder::new(&repository.of_chain(chain_id));
        store.inherited_expiry = Expiry { sequence, ..expiry };
        store
    })))
}

/// Returns true if a backup is held in this chain or in one of its `ancestors`. Any such hold
/// protects the directories of all ancestors, because the held backup's ledger begins there.
pub(crate) async fn has_any_hold(
    repository: &Repository,
    ancestors: &[ChainDecoder],
) -> Result<bool, BackupError> {
    let mut has_hold = !repository.markers().held().await?.is_empty();
    for ancestor in ancestors {
        has_hold |= !ancestor.repository.markers().held().await?.is_empty();
    }
    Ok(has_hold)
}
