//! Evaluates `spec.maintenanceWindows` for the planner. Outside of a window, a rollout restarts no
//! healthy node, and a working gateway (the proxy for clients) keeps its default image.

use crate::{
    cluster::view::{ClusterView, Report},
    resources, schedule,
    spec::Settings,
};
use cretoai_crds::{CretoClusterSpec, MaintenanceWindow};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// Returns a message that says when the next window opens, if the spec has windows and none is
/// open.
pub(super) fn closed(spec: &CretoClusterSpec, now_ms: u64) -> Option<String> {
    if spec.maintenance_windows.is_empty() {
        return None;
    }

    let now = Timestamp::from_millisecond(i64::try_from(now_ms).ok()?).ok()?;
    // A window that is open started less than its duration ago. So the first scheduled time after
    // `now - duration` is the start of the open window, or else of the next one.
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

/// Returns the outdated pods that may be replaced outside of a window, because that is a repair.
pub(super) fn unhealthy(view: &ClusterView, outdated: &[usize]) -> Vec<usize> {
    // A pod is healthy if it is ready, and its node responds as a validator (one that votes).
    let is_healthy = |ordinal: &usize| {
        view.pods.get(ordinal).is_some_and(|pod| pod.ready)
            && matches!(view.reports.get(ordinal), Some(Report::Status(_)))
    };
    outdated.iter().copied().filter(|ordinal| !is_healthy(ordinal)).collect()
}

/// Returns the image that a working gateway keeps outside of a window, if the operator's default
/// has changed. Otherwise one operator upgrade would replace the gateways of all clusters at once.
///
/// An image that the spec names is never held back. Only the default comes with the operator.
pub(super) fn kept_gateway_image<'a>(
    view: &'a ClusterView,
    settings: &Settings,
) -> Option<&'a str> {
    let has_default = view.cluster.spec.api.as_ref()?.image.is_none();
    let image = resources::working_gateway_image(&view.cluster, &view.live)?;
    (has_default && image != settings.gateway_image).then_some(image)
}
