//! Maintenance windows: when healthy nodes may be restarted.

use crate::{
    cluster::view::{Report, View},
    schedule,
};
use cretoai_crds::{CretoClusterSpec, MaintenanceWindow};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// What a restart waits for, if the spec has windows and none is open.
pub(super) fn closed(spec: &CretoClusterSpec, now_ms: u64) -> Option<String> {
    if spec.maintenance_windows.is_empty() {
        return None;
    }
    let now = Timestamp::from_millisecond(i64::try_from(now_ms).ok()?).ok()?;
    // The start of the window that is open, or else of the next one.
    let start = |window: &MaintenanceWindow| {
        let duration = SignedDuration::from_mins(window.duration_minutes.into());
        schedule::next(&window.schedule, now.checked_sub(duration).ok()?)
    };
    match spec.maintenance_windows.iter().filter_map(start).min() {
        Some(start) if start <= now => None,
        Some(start) => Some(format!("the next maintenance window opens at {start}")),
        None => Some("no maintenance window ever opens".to_owned()),
    }
}

/// The outdated pods that may be replaced outside of a window: replacing them is a repair.
pub(super) fn unhealthy(view: &View, outdated: &[usize]) -> Vec<usize> {
    let is_healthy = |ordinal: &usize| {
        view.pods.get(ordinal).is_some_and(|pod| pod.ready)
            && matches!(view.reports.get(ordinal), Some(Report::Status(_)))
    };
    outdated.iter().copied().filter(|ordinal| !is_healthy(ordinal)).collect()
}
