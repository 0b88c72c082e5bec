//! The first response of a verification and of the archiver to an object that is missing.

use cretoai_bucket::repository::Repository;

/// Takes back from the trash what the archive lacks, and returns whether there was anything. After
/// a failure, the caller goes on to report the damage that it has met.
pub(crate) async fn take_back(repository: &Repository) -> bool {
    let taken = Box::pin(cretoai_bucket::commands::trash::take_back(repository)).await;
    taken
        .inspect_err(|error| tracing::warn!(%error, "cannot take objects back from the trash"))
        .is_ok_and(|paths| !paths.is_empty())
}
