//! Extends a new backup backwards, so that a backup that once started late does not stay short.

use crate::{
    BackupError,
    format::{
        manifest::{Object, Position},
        view::ManifestView,
    },
    inventory::{Inventory, Span},
    listing::{Listing, Paging},
    repository::Repository,
};
use cretoai_archive::Lineage;
use tracing::{info, warn};

/// Extends an unpublished backup by the readable records before its start.
pub(crate) async fn prepend_older_records(
    repository: &Repository,
    manifest: &mut ManifestView,
    lineage: &Lineage,
) -> Result<(), BackupError> {
    let sparse =
        Inventory::up_to(repository, manifest.clone(), lineage.clone(), Paging::Sparse).await?;
    if sparse.adjoining().is_empty() {
        return Ok(());
    }

    // The running count of payloads changes in every segment.
    repository.pages().load_records(manifest, 0..=u64::MAX).await?;
    let repository = &repository.assuming_verified(false);
    let inventory =
        Inventory::up_to(repository, manifest.clone(), lineage.clone(), Paging::Eager).await?;
    prepend_to(&inventory, manifest).await
}

/// Puts the adjoining spans before the segments of `manifest`, as far as they can be read.
pub(crate) async fn prepend_to(
    inventory: &Inventory,
    manifest: &mut ManifestView,
) -> Result<(), BackupError> {
    if inventory.adjoining().is_empty() {
        return Ok(());
    }

    let listing = inventory.repository().objects().listing().await?;
    let mut adopted = Vec::new();
    for span in inventory.adjoining().iter().rev() {
        match adopt(inventory, span, &listing).await {
            Ok((object, payloads)) => adopted.push((span, object, payloads)),
            Err(error) if error.is_unreadable() || matches!(error, BackupError::Refused { .. }) => {
                warn!(%error, "the backup starts after this object");
                break;
            }
            Err(error) => return Err(error),
        }
    }

    let Some((oldest, ..)) = adopted.last() else { return Ok(()) };
    info!(first = oldest.first, "taking over older records");
    let sequence = oldest.first - 1;
    let start = oldest.previous.map(|chain_hash| Position { sequence, chain_hash, payloads: 0 });
    let mut segments = Vec::new();
    let mut total = 0_u64;
    for (span, object, payloads) in adopted.into_iter().rev() {
        // The counts come from manifests, and the verification checks them.
        total = payloads.saturating_add(total);
        segments.push(span.segment(object, total));
    }
    manifest.prepend(start.filter(|_| sequence > 0), &segments);
    Ok(())
}

/// Returns true if [`prepend_to`] would take over any span. It writes nothing.
pub(crate) async fn can_adopt_newest(inventory: &Inventory) -> Result<bool, BackupError> {
    let Some(span) = inventory.adjoining().last() else { return Ok(false) };
    match span.download().await {
        Err(error) if error.is_unreadable() => Ok(false),
        content => Ok(span.replay(&inventory.eras, &content?, drop).is_ok()),
    }
}

/// Returns a span as an object of the chain's own directory under the current key, with the
/// number of its payloads.
async fn adopt(
    inventory: &Inventory,
    span: &Span,
    listing: &Listing<'_>,
) -> Result<(Object, u64), BackupError> {
    let repository = inventory.repository();
    let object =
        span.object().map(|object| Object { key: repository.keys().current_id(), ..object });
    let plausible = span.payloads.filter(|payloads| *payloads <= u32::MAX.into());
    if let Some(adopted) = object.and_then(|object| listing.unrecorded(&object)).zip(plausible) {
        return Ok(adopted);
    }

    let whole = span.download().await?;
    let (part, replay) =
        span.replay(&inventory.eras, &whole, drop).map_err(|reason| span.error(reason))?;
    let content = if span.payloads.is_some() { whole } else { part };
    let (object, _) = repository.blobs().write(content.bytes).await?;
    Ok((object, replay.payloads()))
}
