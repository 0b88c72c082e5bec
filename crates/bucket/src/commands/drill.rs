//! Rehearses an audit from the bucket alone: reads the whole ledger, and proves it in an extract.

use crate::{
    BackupError,
    commands::extract::extract_view,
    inventory::{Checked, Inventory},
    listing::Paging,
    replay::{
        forks::LATEST,
        timeline::{BUFFERED, TimelineView},
    },
    repository::Repository,
};
use cretoai_types::Topic;
use cretoai_verify::extract::Scope;
use std::path::Path;

/// The result of a drill. It has passed if there is no problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drilled {
    /// The inventory after all its objects were replayed.
    pub checked: Checked,
    /// The summary of the extract, if it has verified. A ledger without events has no extract.
    pub extract: Option<String>,
    /// Descriptions of what is missing or damaged, apart from accepted losses.
    pub problems: Vec<String>,
}

/// Replays the inventory, and then writes and verifies an extract of `topic` at `path`. The extract
/// starts with the ledger, or after its cutoff or its newest hole.
///
/// # Errors
/// The bucket failed, has no backup, or has an object that contradicts the certificates.
pub async fn drill(
    repository: &Repository,
    topic: Topic,
    path: &Path,
) -> Result<Drilled, BackupError> {
    let inventory = Inventory::open(repository).await?.replay_all().await?;
    let mut problems = inventory.problems().await?;
    let checked = inventory.report();

    let extraction = async {
        let timeline =
            TimelineView::load_with(repository, LATEST, BUFFERED, false, Paging::Eager).await?;
        // An extract ends with the proof of a payload, so it cannot be made without any.
        if timeline.manifest.payloads() == 0 && timeline.manifest.first() <= checked.first {
            return Ok(None);
        }

        let scope = Scope { topic, since_ms: inventory.provable_since().await?, until_ms: None };
        extract_view(repository, &timeline, (scope, 0), path).await.map(Some)
    };
    let extracted = extraction.await;

    problems.extend(extracted.as_ref().err().map(|error| format!("the extract: {error}")));
    let extract = extracted.ok().flatten().map(|extracted| extracted.summary);
    Ok(Drilled { checked, extract, problems })
}
