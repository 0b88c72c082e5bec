//! Keeps one summary in the bucket for each object.

use super::{
    catalog::{Catalog, Span},
    object::Replayed,
    summary::{self, DIRECTORY},
};
use crate::{BackupError, repository::Repository};
use std::{collections::BTreeSet, sync::Arc};
use tracing::warn;

/// Writes the missing summaries, newest first, and removes those of deleted objects. Returns how
/// many it wrote. It skips unreadable objects, which verification and the reader report.
///
/// # Errors
/// The bucket failed, or has no verified backup.
pub async fn summarize(repository: &Repository) -> Result<usize, BackupError> {
    let listed = repository.list(DIRECTORY).await?.into_iter();
    let mut unused: BTreeSet<String> = listed.map(|(name, _)| name).collect();
    let (catalog, mut written) = (Arc::new(Catalog::open(repository).await?), 0);
    for span in catalog.spans.iter().rev() {
        if unused.remove(&summary::name(span)) || span.fault.is_some() {
            continue;
        }
        match write(repository, &catalog, span).await {
            Ok(()) => written += 1,
            Err(error @ BackupError::Bucket { .. }) => return Err(error),
            Err(error) => warn!(%error, "cannot summarize an object"),
        }
    }
    if !unused.is_empty() {
        // Another owner's reader may use an object that this catalog lacks.
        let objects = repository.objects().await?;
        unused.retain(|name| name.split_once('-').is_some_and(|it| !objects.contains_key(it.1)));
    }
    for name in unused {
        // A retention policy would refuse the others too.
        if let Err(error) = repository.remove(&repository.path_in(DIRECTORY, &name)).await {
            warn!(%error, "unused summaries were not removed");
            break;
        }
    }
    Ok(written)
}

async fn write(
    repository: &Repository,
    catalog: &Arc<Catalog>,
    span: &Span,
) -> Result<(), BackupError> {
    let path = repository.path_in(DIRECTORY, &summary::name(span));
    let key = span.key()?.cloned();
    let (content, catalog, span) = (span.download().await?, Arc::clone(catalog), span.clone());
    let sealed = tokio::task::spawn_blocking(move || {
        let plain = summary::build(&catalog, &Replayed::new(&catalog, &span, &content)?);
        let plain = plain.map_err(|error| BackupError::Damaged {
            object: span.to_string(),
            why: error.to_string(),
        })?;
        summary::seal(&span, key.as_ref(), &plain).map_err(BackupError::Settings)
    });
    let sealed = sealed.await.map_err(|error| BackupError::Settings(error.to_string()))??;
    repository.write_raw(&path, sealed).await
}
