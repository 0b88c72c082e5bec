//! Writes what a reconcile reports to the API server: Events, and the status.

use super::{
    ClusterRef,
    state::{ClusterState, without_times},
};
use crate::{
    cluster::{
        apply::Notice,
        context::{Context, ReconcileError},
        status,
    },
    subresource::apply_status,
};
use cretoai_crds::{CretoCluster, CretoClusterStatus};
use kube::runtime::events::{Event, EventType, Recorder};
use tracing::warn;

/// The maximum number of characters that the API server accepts in the note of an Event.
const MAX_NOTE_CHARS: usize = 1000;

/// Publishes an Event for the CretoCluster. A failure is only logged.
pub(super) async fn publish(context: &Context, cluster_ref: &ClusterRef, notice: Notice) {
    let event = Event {
        type_: if notice.warning { EventType::Warning } else { EventType::Normal },
        reason: notice.reason.into(),
        action: notice.action.into(),
        note: Some(notice.note.chars().take(MAX_NOTE_CHARS).collect()),
        secondary: notice.related.clone(),
    };

    // The recorder counts events that differ only in their note as one and keeps the first note.
    // That suits a repeated edit of one object. All other Events are rare, and their newest note
    // matters, so each gets a fresh recorder.
    let recorder = if event.secondary.is_some() {
        context.recorder.clone()
    } else {
        Recorder::new(context.client.clone(), context.reporter.clone())
    };
    if let Err(error) = recorder.publish(&event, &cluster_ref.reference()).await {
        warn!(reason = notice.reason, %error, "the Event was not written");
    }
}

/// Writes the status if it has changed. Returns true if there was nothing to write.
///
/// Values that move all the time, such as sequence numbers, are written at most once per
/// `status_write` interval. Timestamps alone cause no write: they are kept in memory, and written
/// with the next change.
pub(super) async fn write_status(
    context: &Context,
    cluster_ref: &ClusterRef,
    before: &CretoClusterStatus,
    after: &CretoClusterStatus,
) -> Result<bool, ReconcileError> {
    let is_unchanged = without_times(before) == without_times(after);
    let is_stale = context.states.of(&cluster_ref.uid, |state| {
        state.record_derived(after, is_unchanged);
        state.is_status_older_than(context.settings.timing.status_write)
    });

    if is_unchanged {
        return Ok(true);
    }
    // Only values that move all the time differ, and the last write is recent.
    if !is_stale && status::without_noise(before) == status::without_noise(after) {
        return Ok(false);
    }

    // Outdated CRDs reject every write, so only the first of a series of failures gets an Event.
    let is_first_attempt = context.states.of(&cluster_ref.uid, ClusterState::begin_status_write);
    match apply_status::<CretoCluster>(&context.client, &cluster_ref.metadata(), after).await {
        Ok(_) => {
            context.states.of(&cluster_ref.uid, ClusterState::finish_status_write);
            Ok(false)
        }
        Err(error) => {
            let error = ReconcileError::of_status(error);
            if is_first_attempt && matches!(error, ReconcileError::OutdatedCrds(_)) {
                let notice = Notice {
                    reason: "DefinitionsOutdated",
                    action: "Report",
                    note: error.to_string(),
                    warning: true,
                    related: None,
                };
                publish(context, cluster_ref, notice).await;
            }
            Err(error)
        }
    }
}
