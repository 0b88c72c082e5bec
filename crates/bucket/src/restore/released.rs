//! The functions of earlier releases, which stay for the programs that were written against them.
//! They leave the decision of [`run_preflight`] to their callers.

use super::{
    Preflight, Request, RestoreSink, Selection, execute, joined, open_view, run_preflight, sinks,
    verdict::Findings,
};
use crate::{
    BackupError,
    point::Point,
    repository::{Paging, Repository},
    timeline::{Retained, Timeline, TimelineView},
    verify::Verified,
};
use cretoai_control::archive::ArchiveClient;
use cretoai_types::Hash;

/// Sends records that no preflight has checked, and describes their losses in the result.
async fn execute_unchecked(
    selection: Selection,
    nodes: &[Box<dyn RestoreSink>],
) -> Result<Verified, BackupError> {
    let (repository, timeline) = (selection.source.repository.clone(), &selection.source.timeline);
    let mut unverified = None;
    if timeline.is_latest && selection.mark.is_none() {
        unverified = timeline.unverified_notice(&repository).await?;
    }
    let (restored, late) = execute(selection, nodes).await?;
    let losses = [late.map(|late| late.message), unverified, repository.unseen_orders_warning()];
    Ok(Verified { warning: joined(losses.into_iter().flatten()), ..restored })
}

/// Brings the backup `id` into all `nodes`, whole or up to the last checkpoint before `point`. With
/// `expected`, the backup must end at that chain hash. Returns what the nodes have then.
///
/// # Errors
/// [`BackupError`]. The same call continues the restore.
pub async fn restore(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
    point: Option<Point>,
    nodes: Vec<ArchiveClient>,
) -> Result<Verified, BackupError> {
    let request = Request { id: id.to_owned(), chain_hash: expected, point, ..Request::default() };
    let open = || std::future::ready(Ok(repository.clone()));
    Box::pin(run_preflight(open, &request, |_| ())).await?.contents?.restore(nodes).await
}

/// As [`open_view`], with all pages loaded and a placeholder for each gap.
#[deprecated(note = "placeholders pose as segments; use `open_view`")]
pub async fn open(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
) -> Result<Timeline, BackupError> {
    open_view(repository, id, expected, Paging::Eager).await.map(Timeline::of)
}

/// As [`open_view`], with a placeholder for each page and each gap.
#[deprecated(note = "placeholders pose as segments; use `open_view`")]
pub async fn open_lazily(
    repository: &Repository,
    id: &str,
    expected: Option<Hash>,
) -> Result<Timeline, BackupError> {
    open_view(repository, id, expected, Paging::Lazy).await.map(Timeline::of)
}

/// As [`restore_view`], for a [`Timeline`] and the clients of nodes.
#[deprecated(note = "it skips the decision about other chains; use `run_preflight`")]
pub async fn restore_timeline(
    repository: &Repository,
    timeline: Timeline,
    point: Option<Point>,
    retained: Retained,
    nodes: Vec<ArchiveClient>,
) -> Result<Verified, BackupError> {
    let selection = Selection::select(repository, timeline.to_view(), point, retained).await?;
    execute_unchecked(selection, &sinks(nodes)).await
}

/// As [`restore_view`], for a [`Timeline`].
#[deprecated(note = "it skips the decision about other chains; use `run_preflight`")]
pub async fn restore_into(
    repository: &Repository,
    timeline: Timeline,
    point: Option<Point>,
    retained: Retained,
    nodes: Vec<Box<dyn RestoreSink>>,
) -> Result<Verified, BackupError> {
    let selection = Selection::select(repository, timeline.to_view(), point, retained).await?;
    execute_unchecked(selection, &nodes).await
}

/// As [`restore`], for any kind of node. It starts at the records that `retained` keeps.
///
/// # Errors
/// [`BackupError`]. The same call continues the restore.
#[deprecated(note = "it skips the decision about other chains; use `run_preflight`")]
pub async fn restore_view(
    repository: &Repository,
    timeline: TimelineView,
    point: Option<Point>,
    retained: Retained,
    nodes: Vec<Box<dyn RestoreSink>>,
) -> Result<Verified, BackupError> {
    execute_unchecked(Selection::select(repository, timeline, point, retained).await?, &nodes).await
}

/// As [`run_preflight`], without its decision. The caller has to [`Preflight::check`] the result.
///
/// # Errors
/// Those of the last attempt.
#[deprecated(note = "it skips the decision about other chains; use `run_preflight`")]
pub async fn preflight(
    open: impl AsyncFn() -> Result<Repository, BackupError>,
    request: &Request,
    on_wait: impl Fn(&str),
) -> Result<Preflight, BackupError> {
    run_preflight(open, request, on_wait).await?.contents
}

impl Preflight {
    /// Refuses a restore that would lose records of its own chain that `request` has not given up.
    ///
    /// # Errors
    /// [`BackupError::Settings`], with the choices.
    #[deprecated(note = "it skips the decision about other chains; use `run_preflight`")]
    pub fn check(&self, request: &Request) -> Result<(), BackupError> {
        Findings::default().judge(&Default::default(), Some(self), request).map(drop)
    }
}
