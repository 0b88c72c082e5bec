//! Decides which validator (a node that votes) gets a new signing key next, as `spec.keys.rotation`
//! asks. Membership planning then submits the change, for one validator at a time.
//!
//! The node generates its next key itself, and the chain adopts it by a reconfiguration, a change
//! of the validators that both keys sign. The node loads that key only when it restarts, so a
//! quorum (the number of validators that a decision needs) has to remain without it. The disruption
//! budget decides that.
//!
//! A key is due if it is older than `requestedAt`, or if `schedule` has fired since it came into
//! use. The schedule is a cron expression, or an interval such as `@every 4h`.

use super::window;
use crate::{cluster::view::ClusterView, schedule};
use cretoai_crds::{MemberStatus, Rotation};
use cretoai_roster::{
    budget::{Allowance, Budget, Denial},
    epoch::ProvenEpoch,
    participation::Member,
};
use cretoai_types::NodeId;
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// Returns true if the key that `pod` has used since `since` is to be replaced now.
fn is_due(rotation: &Rotation, pod: &str, since: &Time, now_ms: u64) -> bool {
    let milliseconds = |time: &Time| time.0.as_millisecond();
    let now = i64::try_from(now_ms).unwrap_or(i64::MAX);
    let requested = if rotation.concerns(pod) {
        rotation.requested_at.as_ref().map(milliseconds)
    } else {
        None
    };

    let scheduled = rotation.schedule.as_deref().and_then(|text| {
        // An interval counts from the key's first use, and is at least an hour.
        if let Some(interval) = schedule::interval(text) {
            let interval = i64::try_from(interval.as_millis()).ok()?;
            return Some(milliseconds(since).saturating_add(interval.max(HOUR_MS)));
        }
        // A key satisfies all scheduled times of the hour in which it was created, because a
        // schedule whose minute was forgotten, such as `* 3 1 * *`, fires 60 times in that hour. So
        // the search for the next time starts at that hour's last minute.
        let last_minute = milliseconds(since).div_euclid(HOUR_MS) * HOUR_MS + HOUR_MS - MINUTE_MS;
        let start = Timestamp::from_millisecond(last_minute).ok()?;
        Some(schedule::next(text, start)?.as_millisecond())
    });

    requested.is_some_and(|time| milliseconds(since) < time && time <= now)
        || scheduled.is_some_and(|time| time <= now)
}

/// Describes a mistake in `spec.keys.rotation`: a pod that never existed, or a schedule that never
/// fires.
pub(super) fn fault(view: &ClusterView, epoch: &ProvenEpoch) -> Option<String> {
    let names = &view.cluster.names;
    let rotation = &view.cluster.spec.keys.rotation;

    // A listed pod may have left since its key was replaced, which is no mistake. Each validator
    // got an id, so an ordinal beyond the number of issued ids never was a validator.
    let issued_ids = usize::try_from(epoch.validators.next_id.0).unwrap_or(usize::MAX);
    let ordinal_limit = issued_ids.max(view.cluster.replicas);
    let is_pod = |name: &str| names.ordinal(name).is_some_and(|ordinal| ordinal < ordinal_limit);
    if let Some(name) = rotation.pods.iter().find(|name| !is_pod(name)) {
        return Some(format!(
            "{name:?} in spec.keys.rotation.pods is not a pod of this CretoCluster, so no key is \
             replaced for it; write the name of a pod, such as {}, or remove it",
            names.pod(0)
        ));
    }

    schedule::fault("spec.keys.rotation.schedule", rotation.schedule.as_deref()?)
}

/// Returns the validators whose keys are to be replaced. The consensus leader comes last, so that
/// the leadership changes only once.
pub(super) fn due(view: &ClusterView, budget: &Budget<'_>) -> Vec<NodeId> {
    let mut rotation = view.cluster.spec.keys.rotation.clone();
    // A requested rotation may be urgent, so only a scheduled one waits for a maintenance window.
    if window::closed(&view.cluster.spec, budget.now_ms).is_some() {
        rotation.schedule = None;
    }

    // The status records since when a key is in use. An entry with another fingerprint is about the
    // previous key, and would have the new one rotated again.
    let status_of = |member: &Member| -> Option<&MemberStatus> {
        let status =
            view.cluster.status.members.iter().find(|status| status.name == member.name)?;
        (status.key_fingerprint == member.fingerprint).then_some(status)
    };
    let is_old = |member: &&Member| {
        let since = status_of(member).and_then(|status| status.key_since.as_ref());
        since.is_some_and(|since| is_due(&rotation, &member.name, since, budget.now_ms))
    };

    let leader =
        budget.participation.agreement.term.as_ref().and_then(|term| term.leader.as_deref());
    let mut due: Vec<&Member> = budget.participation.ours().filter(is_old).collect();
    due.sort_by_key(|member| (leader == Some(member.name.as_str()), std::cmp::Reverse(member.id)));
    due.into_iter().map(|member| member.id).collect()
}

/// Returns the first validator in `due` that the disruption budget allows to restart.
///
/// # Errors
/// Returns the first denial, if none may restart.
pub(super) fn next(
    view: &ClusterView,
    budget: &Budget<'_>,
    due: &[NodeId],
) -> Result<Option<NodeId>, Denial> {
    let mut denial = None;
    for id in due {
        // Only a validator that votes can sign with its old key.
        let Some(member) = budget.participation.member(*id).filter(|member| member.votes()) else {
            continue;
        };
        // The next key is stored on the volume, which the restart would destroy if its claim is
        // being deleted.
        if member.ordinal.is_some_and(|ordinal| view.loses_volume(ordinal)) {
            denial = denial.or(Some(Denial::VolumeGoes(member.name.clone())));
            continue;
        }
        match budget.allows(*id) {
            // A quorum stays, or the chain's pause is unavoidable or accepted by a person.
            Ok(Allowance::QuorumStays | Allowance::Pauses | Allowance::Accepted) => {
                return Ok(Some(*id));
            }
            // The budget finds that the member casts no vote, so it is skipped as above.
            Ok(Allowance::Free) => {}
            Err(reason) => denial = denial.or(Some(reason)),
        }
    }
    denial.map_or(Ok(None), Err)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    fn at(text: &str) -> Time {
        Time(text.parse().unwrap())
    }

    #[test]
    fn a_key_is_due_once_for_each_request_and_each_scheduled_time() {
        let due = |rotation: &Rotation, since: &str, now: &str| {
            let now = u64::try_from(at(now).0.as_millisecond()).unwrap();
            is_due(rotation, "prod-1", &at(since), now)
        };
        let before = "2026-03-31T23:00:00Z";
        let then = "2026-04-01T03:00:00Z";
        let after = "2026-04-01T03:00:05Z";

        let never = Rotation::default();
        assert!(!due(&never, before, after));

        let requested = Rotation { requested_at: Some(at(then)), ..Rotation::default() };
        assert!(due(&requested, before, after));
        assert!(!due(&requested, before, before), "not yet");
        assert!(!due(&requested, after, after), "it is newer than the request");
        let of = |pod: &str| Rotation { pods: vec![pod.into()], ..requested.clone() };
        assert!(due(&of("prod-1"), before, after) && !due(&of("prod-2"), before, after));

        let schedule = Some("0 3 1 */3 *".to_string());
        let scheduled = Rotation { schedule, ..of("prod-2") };
        assert!(due(&scheduled, before, after));
        assert!(!due(&scheduled, before, "2026-04-01T02:59:59Z"));
        assert!(!due(&scheduled, after, "2026-06-30T00:00:00Z"));

        let each_minute = Rotation { schedule: Some("* 3 1 * *".into()), ..Rotation::default() };
        assert!(due(&each_minute, before, after));
        assert!(!due(&each_minute, after, "2026-04-30T00:00:00Z"), "once a month is meant");

        let every = |text: &str| Rotation { schedule: Some(text.into()), ..Rotation::default() };
        assert!(due(&every("@every 4h"), before, then) && !due(&every("@every 1d"), before, then));
        assert!(!due(&every("@every 1s"), then, after), "at most once an hour");

        let each_hour = Rotation { schedule: Some("0 * * * *".into()), ..Rotation::default() };
        // The keys of a chain are replaced one after the other.
        for since in [after, "2026-04-01T03:05:00Z"] {
            assert!(due(&each_hour, since, "2026-04-01T04:00:00Z"), "{since}");
        }
    }
}
