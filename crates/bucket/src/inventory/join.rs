//! Extends a new backup backwards, so that a backup that once started late does not stay short.

use super::{Inventory, Span};
use crate::{
    BackupError,
    manifest::{Object, Position},
    repository::{Listing, Paging, Repository},
    view::ManifestView,
};
use cretoai_archive::Lineage;
use cretoai_types::Hash;
use tracing::{info, warn};

impl Inventory {
    /// Returns the spans that a new backup would take over, oldest first.
    ///
    /// An ancestor's objects stay where they are, and are copied only to move them to a new key, or
    /// because no manifest names them.
    pub(super) fn adjoining(&self) -> &[Span] {
        let end = self.spans.partition_point(|span| span.last < self.head.first());
        let start = self.spans[..end].iter().rposition(|span| span.fault.is_some());
        let readable = &self.spans[start.map_or(0, |hole| hole + 1)..end];
        let is_wanted = |span: &Span| {
            self.is_own(span)
                || span.key_id() != self.repository().key_id()
                || (span.payloads.is_none()
                    && span.path().is_some_and(|path| self.orphans.contains(&path)))
        };
        &readable[readable.iter().position(is_wanted).unwrap_or(readable.len())..]
    }

    fn is_own(&self, span: &Span) -> bool {
        span.source.is_of_chain(&self.head.chain_id.to_string())
    }

    /// Identifies what a new backup would mend, if anything: an object that it would replace or take
    /// over, or the hole before it, if a node still has the records from `nodes_first` on.
    #[must_use]
    pub fn repair(&self, nodes_first: u64) -> Option<Hash> {
        let is_mended = |span: &&Span| {
            span.fault.is_some() && (span.last >= self.head.first() || span.last >= nodes_first)
        };
        self.spans.iter().rfind(is_mended).or(self.adjoining().last()).map(Span::id)
    }

    /// Returns a span as an object of the chain's own directory under the current key, with the
    /// number of its payloads.
    async fn adopt(
        &self,
        span: &Span,
        listing: &Listing<'_>,
    ) -> Result<(Object, u64), BackupError> {
        let repository = self.repository();
        let object = span.object().map(|object| Object { key: repository.key_id(), ..object });
        let plausible = span.payloads.filter(|payloads| *payloads <= u32::MAX.into());
        if let Some(adopted) = object.and_then(|object| listing.unrecorded(&object)).zip(plausible)
        {
            return Ok(adopted);
        }
        let whole = span.download().await?;
        let (part, replay) =
            span.replay(&self.eras, &whole, drop).map_err(|why| span.error(why))?;
        let content = if span.payloads.is_some() { whole } else { part };
        Ok((repository.put_object(content.bytes).await?.0, replay.payloads()))
    }

    /// Whether [`Self::prepend_to`] would take over any span. It writes nothing.
    pub(super) async fn can_adopt_newest(&self) -> Result<bool, BackupError> {
        let Some(span) = self.adjoining().last() else { return Ok(false) };
        match span.download().await {
            Err(error) if error.is_unreadable() => Ok(false),
            content => Ok(span.replay(&self.eras, &content?, drop).is_ok()),
        }
    }

    /// Puts the adjoining spans before the segments of `manifest`, as far as they can be read.
    pub(super) async fn prepend_to(&self, manifest: &mut ManifestView) -> Result<(), BackupError> {
        if self.adjoining().is_empty() {
            return Ok(());
        }
        let (listing, mut adopted) = (self.repository().listing().await?, Vec::new());
        for span in self.adjoining().iter().rev() {
            match self.adopt(span, &listing).await {
                Ok((object, payloads)) => adopted.push((span, object, payloads)),
                Err(error)
                    if error.is_unreadable() || matches!(error, BackupError::Refused { .. }) =>
                {
                    warn!(%error, "the backup starts after this object");
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        let Some((oldest, ..)) = adopted.last() else { return Ok(()) };
        info!(first = oldest.first, "taking over older records");
        let sequence = oldest.first - 1;
        let start =
            oldest.previous.map(|chain_hash| Position { sequence, chain_hash, payloads: 0 });
        let (mut segments, mut total) = (Vec::new(), 0_u64);
        for (span, object, payloads) in adopted.into_iter().rev() {
            // The counts come from manifests, and the verification checks them.
            total = payloads.saturating_add(total);
            segments.push(span.segment(object, total));
        }
        manifest.prepend(start.filter(|_| sequence > 0), &segments);
        Ok(())
    }
}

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
    repository.load_records(manifest, 0..=u64::MAX).await?;
    let repository = &repository.assuming_verified(false);
    let inventory =
        Inventory::up_to(repository, manifest.clone(), lineage.clone(), Paging::Eager).await?;
    inventory.prepend_to(manifest).await
}
