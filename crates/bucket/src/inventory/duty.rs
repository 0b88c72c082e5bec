//! Finds the sequence from which a bucket must hold the ledger, and the losses that were accepted.
//!
//! The marker `inventory/from-SEQUENCE-OWNER` records that the archive has held the records from
//! there on. The lowest one counts, so a forged marker can raise an alarm, but cannot silence one.
//! Only a cutoff or an accepted loss excuses a record, and both are encrypted with the backup key.

use super::{Chain, Inventory, candidates::Candidates};
use crate::{
    BackupError,
    format::{
        Directory,
        document::parse_document_name,
        manifest::{owner, owner_tag},
        view::ManifestView,
    },
    repository::Repository,
    stores::{REQUIRED, logged_marker},
};
use cretoai_archive_rules::ranges::covers;
use cretoai_control::archiver::{Cutoff, Loss};
use cretoai_types::Hash;
use cretoai_verify::anchor::RecordHeader;
use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

/// The marker `returned-ACCEPTED-FIRST-LAST` says that the records FIRST to LAST are intact again.
/// The loss that was accepted at the time ACCEPTED then no longer covers them.
const RETURNED: &str = "returned";

/// The records that the bucket must hold: all from `first` on, unless they have expired or their
/// loss was accepted.
pub(crate) struct Duty {
    /// The chain's own directory.
    pub(crate) directory: Arc<Repository>,
    /// The first sequence, before expiry.
    pub(crate) first: u64,
    /// The last sequence that has expired.
    pub(crate) expired: u64,
    /// The last sequence before the chain's own cutoff, and the chain hash after it.
    pub(crate) cutoff: Option<(u64, Hash)>,
    /// Whether the chain was restored, and the bucket has neither a backup nor the start of an
    /// ancestor.
    pub(crate) lacks_ancestor: bool,
    /// The chain's own cutoff.
    stored_cutoff: Option<Cutoff>,
    /// The markers of the chain, and then those of each ancestor.
    markers: Vec<BTreeSet<String>>,
    /// The marker that records `first`, if it is yet to be written.
    unrecorded: Option<String>,
    /// An ancestor's cutoff, as this chain is to store it.
    inherited: Option<Cutoff>,
    /// The headers that the ancestors' cutoffs keep, if this chain is to store one of those.
    inherited_epoch_ends: Vec<RecordHeader>,
    /// The accepted losses, each with whether the chain's own directory has it under its key.
    losses: Vec<(Loss, bool)>,
    /// The parts of the accepted losses whose records have not returned since.
    outstanding: Vec<Loss>,
    /// The accepted losses that the chain has no entry for yet.
    unlogged: Vec<Loss>,
}

impl Duty {
    /// Reads the markers, the losses and the cutoffs of all `chains`, and decides where the ledger
    /// starts. It writes nothing; [`Self::record`] does.
    pub(crate) async fn load(
        chains: &[Chain],
        head: &ManifestView,
        candidates: &Candidates,
    ) -> Result<Self, BackupError> {
        let directory = Arc::clone(&chains[0].directory);
        let tag = owner_tag(&head.cluster);

        let mut recorded = Vec::new();
        let mut is_required = false;
        let mut losses = Vec::new();
        let mut names = BTreeSet::new();
        let mut markers_by_chain = Vec::new();
        for (depth, chain) in chains.iter().enumerate() {
            let markers = chain.directory.dir().names(Directory::Inventory).await?;
            is_required |= depth == 0 && markers.contains(REQUIRED);
            recorded.push(markers.iter().filter_map(|name| parse_start_marker(name, &tag)).min());
            names.extend(markers.iter().cloned());
            markers_by_chain.push(markers);

            for (name, object) in chain.directory.documents().list(Directory::Losses).await? {
                let loss = chain
                    .directory
                    .documents()
                    .get::<Loss>(Directory::Losses, &name, &object)
                    .await?;
                // After a restore to an earlier point, the sequences name other records.
                let end = if depth == 0 { u64::MAX } else { chain.end };
                if let Some(loss) = loss.filter(|loss| loss.first <= end)
                    && chain.directory.dir().is_of_chain(&loss.chain_id)
                {
                    let is_current = depth == 0 && object.key == directory.keys().current_id();
                    losses.push((Loss { last: loss.last.min(end), ..loss }, is_current));
                }
            }
        }

        let held = candidates.all.iter().map(|candidate| candidate.span.first).min();
        let held = held.unwrap_or(head.first()).min(head.first());
        // A bucket of an earlier release has no marker. It must hold what it has or names.
        let is_unmarked = recorded.iter().all(Option::is_none);
        let held =
            candidates.first_named.filter(|_| is_unmarked).map_or(held, |first| first.min(held));

        // Without a marker, a lost manifest may have named any earlier record.
        let is_doubtful = is_unmarked && candidates.has_lost_manifest;
        let owes_all = is_doubtful || (is_required && !candidates.has_ancestor);
        let first = recorded.iter().flatten().copied().fold(held, u64::min);
        let first = if owes_all { 1 } else { first };
        let first = if crate::guard!(InventoryOwesFromStart, first < held) { first } else { held };

        let is_new = !is_doubtful && recorded[0].is_none_or(|recorded| first < recorded);
        let unrecorded = is_new.then(|| start_marker(first, &tag));

        // A restore may have left records behind in an archive that is elsewhere. That is not
        // recorded, because the ancestor's own start counts once its directory has arrived.
        let lacks_ancestor = chains.len() > 1
            && !candidates.has_ancestor
            && recorded[1..].iter().all(Option::is_none);
        let first = if lacks_ancestor { 1 } else { first };

        let cutoff = directory.cutoffs().newest(&head.cluster).await?;
        let mut inherited_epoch_ends = Vec::new();
        for ancestor in chains[1..].iter().filter(|_| candidates.inherited.is_some()) {
            inherited_epoch_ends.extend(ancestor.directory.cutoffs().kept_epoch_ends().await?);
        }

        let all = losses.iter().map(|(loss, _)| loss);
        let unlogged = all.filter(|loss| names.insert(logged_marker(loss))).cloned().collect();
        Ok(Self {
            unlogged,
            inherited_epoch_ends,
            outstanding: losses.iter().flat_map(|(loss, _)| outstanding(loss, &names)).collect(),
            inherited: candidates.inherited.clone().map(|cutoff| Cutoff {
                chain_id: head.chain_id.to_string(),
                cluster: owner(&head.cluster).to_owned(),
                ..cutoff
            }),
            directory,
            first,
            // The backup that had the cutoff's chain hash may be among the lost ones.
            expired: cutoff.as_ref().map_or(0, |cutoff| cutoff.sequence).max(candidates.cutoff),
            cutoff: cutoff
                .as_ref()
                .and_then(|cutoff| Some((cutoff.sequence, cutoff.chain_hash.parse().ok()?))),
            stored_cutoff: cutoff,
            markers: markers_by_chain,
            lacks_ancestor,
            unrecorded,
            losses,
        })
    }

    /// Yields the accepted losses, without the records that have returned since.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        self.outstanding.iter().map(|loss| loss.first..=loss.last)
    }

    /// Returns whether accepted losses cover all these records.
    pub(crate) fn accepts(&self, first: u64, last: u64) -> bool {
        let is_open = crate::guard!(HoleNeedsAcceptance, !covers(self.accepted(), &(first..=last)));
        !is_open
    }

    /// Writes the start if it has moved back. It also copies accepted losses and an ancestor's
    /// cutoff to the chain's own directory and key, so that they outlive the ancestor's directory
    /// and the old key.
    pub(crate) async fn record(&self, chain_id: Hash) -> Result<(), BackupError> {
        if let Some(name) = &self.unrecorded {
            self.directory.dir().mark_twice(Directory::Inventory, name).await?;
        }
        if let Some(cutoff) = &self.inherited {
            self.directory.cutoffs().store(cutoff, self.inherited_epoch_ends.clone()).await?;
        }

        for (loss, _) in &self.losses {
            let is_copy = |(other, is_current): &(Loss, bool)| {
                *is_current
                    && (other.first, other.last, other.accepted_ms)
                        == (loss.first, loss.last, loss.accepted_ms)
            };
            if !self.losses.iter().any(is_copy) {
                let copy = Loss { chain_id: chain_id.to_string(), ..loss.clone() };
                self.directory.documents().write(Directory::Losses, copy.first, &copy).await?;
            }
        }
        Ok(())
    }
}

/// Accepts the loss of records that the bucket cannot supply. They must be exactly one hole, or
/// several that adjoin.
///
/// It needs no node, and deletes nothing: records whose object returns are served again.
///
/// # Errors
/// [`BackupError::Settings`] if one of the records can be read, and the bucket's errors.
pub async fn accept_loss(
    repository: &Repository,
    records: RangeInclusive<u64>,
) -> Result<Loss, BackupError> {
    Box::pin(accept_loss_with(&Inventory::open(repository).await?, records, None)).await
}

/// Accepts a loss as [`accept_loss`] does, but also of records at the end that only an anchor
/// shows. `anchored` is the sequence of the chain's newest anchor.
///
/// # Errors
/// Those of [`accept_loss`].
pub async fn accept_loss_with(
    inventory: &Inventory,
    records: RangeInclusive<u64>,
    anchored: Option<u64>,
) -> Result<Loss, BackupError> {
    let repository = inventory.repository();
    let (first, last) = records.into_inner();
    let mut holes = inventory.holes();
    if last > inventory.last() {
        holes.extend(inventory.tail(anchored).await?.holes);
    }

    let mut run = holes.iter().skip_while(|hole| hole.first != first).peekable();
    while let Some(hole) = run.next() {
        if hole.last == last {
            let chain_id = inventory.head.chain_id.to_string();
            let accepted_ms = repository.now().as_millisecond().unsigned_abs();
            let loss = Loss { chain_id, first, last, accepted_ms };
            repository.documents().write(Directory::Losses, first, &loss).await?;
            return Ok(loss);
        }
        if run.peek().is_some_and(|next| next.first != hole.last + 1) {
            break;
        }
    }

    let ranges: Vec<_> = holes.iter().map(|hole| format!("{}-{}", hole.first, hole.last)).collect();
    let listed = if ranges.is_empty() { "none".to_owned() } else { ranges.join(", ") };
    Err(BackupError::Settings(format!(
        "records {first} to {last} are not a hole; name one, or several that adjoin. The \
         inventory has: {listed}"
    )))
}

/// Returns whether the chain's own directory has an accepted loss that starts at one of `records`.
///
/// This takes one listing instead of a whole inventory. It reads no document, so a loss counts even
/// if its records have returned since.
pub(crate) async fn has_accepted_loss(
    repository: &Repository,
    records: Range<u64>,
) -> Result<bool, BackupError> {
    if records.is_empty() {
        return Ok(false);
    }

    let losses = repository.documents().list(Directory::Losses).await?;
    let mut starts = losses.iter().filter_map(|(name, _)| parse_document_name(name));
    Ok(starts.any(|(first, _)| records.contains(&first)))
}

impl Inventory {
    /// Returns the names of the markers of the chain, and then those of each ancestor.
    pub(crate) fn markers(&self) -> &[BTreeSet<String>] {
        &self.duty.markers
    }

    /// Returns the cutoff of the ledger, which may be an ancestor's.
    pub(crate) fn cutoff(&self) -> Option<&Cutoff> {
        self.duty.stored_cutoff.as_ref().or(self.duty.inherited.as_ref())
    }

    /// Returns the accepted losses that are yet to be logged in the chain.
    #[must_use]
    pub fn unlogged_losses(&self) -> &[Loss] {
        &self.duty.unlogged
    }

    /// Ends the acceptance of the lost records that have an intact copy again, so that their next
    /// loss is reported.
    pub(crate) async fn record_returned(&self) -> Result<(), BackupError> {
        let runs = self.spans.chunk_by(|one, next| one.fault == next.fault);
        let intact = runs.filter(|run| crate::guard!(AcceptanceEnds, run[0].fault.is_none()));
        let intact = intact.map(|run| (run[0].first, run[run.len() - 1].last)).collect();
        self.end_acceptance(intact).await
    }

    /// Ends the acceptance of the lost records in the `intact` ranges, each of which is given by
    /// its first and its last sequence.
    pub(crate) async fn end_acceptance(&self, intact: Vec<(u64, u64)>) -> Result<(), BackupError> {
        for (first, last) in intact {
            for loss in &self.duty.outstanding {
                let first = first.max(loss.first);
                let last = last.min(loss.last);
                if first <= last {
                    let name = format!("{RETURNED}-{}-{first}-{last}", loss.accepted_ms);
                    self.repository().dir().mark_twice(Directory::Inventory, &name).await?;
                }
            }
        }
        Ok(())
    }

    /// Records in a new destination that it must hold all records of this inventory. Until they
    /// arrive, they are a hole there, and do not look pruned.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn record_start_in(&self, destination: &Repository) -> Result<(), BackupError> {
        let name = start_marker(self.first(), &owner_tag(&self.head.cluster));
        let markers = destination.dir().list(Directory::Inventory).await?;
        if markers.iter().all(|(listed, _)| *listed != name) {
            destination.dir().mark_twice(Directory::Inventory, &name).await?;
        }
        Ok(())
    }
}

/// Returns the parts of an accepted loss whose records have not returned since.
fn outstanding(loss: &Loss, markers: &BTreeSet<String>) -> Vec<Loss> {
    let prefix = format!("{RETURNED}-{}-", loss.accepted_ms);
    let returned = markers.iter().filter_map(|name| {
        let (first, last) = name.strip_prefix(&prefix)?.split_once('-')?;
        let range = first.parse::<u64>().ok().zip(last.parse::<u64>().ok());
        range.filter(|(first, last)| first <= last)
    });

    // Each range that has returned cuts a part into what lies before it and what lies after it.

    returned.fold(vec![loss.clone()], |parts, (first, last)| {
        let split = parts.into_iter().flat_map(|part| {
            let before = Loss { last: part.last.min(first.saturating_sub(1)), ..part.clone() };
            let after = Loss { first: part.first.max(last.saturating_add(1)), ..part };
            [before, after]
        });
        split.filter(|part| part.first <= part.last).collect()
    })
}

/// Returns the name of the marker by which the owner `tag` records `first` as the start.
fn start_marker(first: u64, tag: &str) -> String {
    format!("from-{first}-{tag}")
}

/// Returns the start that a marker records, if it is one of the owner `tag`.
fn parse_start_marker(name: &str, tag: &str) -> Option<u64> {
    let (first, owner) = name.strip_prefix("from-")?.split_once('-')?;
    first.parse().ok().filter(|first| *first > 0 && owner == tag)
}
