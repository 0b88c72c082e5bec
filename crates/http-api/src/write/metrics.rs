//! Prometheus counters and rate-limited warnings for the intake, the routes that take events from
//! log shippers. Shippers drop a rejected batch, often silently, so the server has to report it.
//!
//! A *sender* is the authenticated caller, and a *topic* is the label of its events. An event is
//! *opaque* if it could not be parsed, and a request is *unsplit* if it seems to hold a batch that
//! was stored as one event. Callers can grow neither the number of series nor the log without
//! bound.

use crate::{
    http::{error::ApiError, json::abridged},
    write::shipper::Shipper,
};
use axum::{extract::Request, response::Response};
use cretoai_client::api::Problem;
use prometheus::{IntCounter, IntCounterVec, Opts, Registry};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The most pairs of topic and sender with series of their own. The rest share empty labels.
const MAX_SOURCES: usize = 256;
/// A sender's rejections for one reason are logged once in this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The values of the label `reason` of a rejected request.
const REASONS: [&str; 7] = [
    "unauthorized",
    "forbidden",
    "too_large",
    "unsupported",
    "incomplete",
    "invalid",
    "unavailable",
];

/// The reason why the progress of a write whose client got no 200 was dropped before a retry took
/// it over.
#[derive(Clone, Copy)]
pub(crate) enum ForgetReason {
    /// No retry came in time.
    Expired,
    /// The memory for such writes was full.
    Evicted,
}

/// The intake's metrics, at a node or a gateway.
pub struct IntakeMetrics {
    events: IntCounterVec,
    opaque: IntCounterVec,
    unsplit: IntCounterVec,
    refused: IntCounterVec,
    retries: IntCounter,
    expired: IntCounter,
    evicted: IntCounter,
    /// The pairs of topic and sender that have their own series.
    sources: Mutex<HashSet<(String, Arc<str>)>>,
    /// When each sender was last logged for each reason.
    logged: Mutex<HashMap<(Arc<str>, &'static str), Instant>>,
}

impl IntakeMetrics {
    /// Adds the metrics to a registry.
    ///
    /// # Errors
    /// The registry has them already.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counters = |name: &str, help: &str, labels: &[&str]| {
            let counters = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counters.clone())).map(|()| counters)
        };
        let refused = counters(
            "cretoai_intake_refused_requests_total",
            "Intake requests that failed; shippers retry only those that were unavailable",
            &["reason"],
        )?;

        // Prometheus sees no increase in a series that begins with 1, so each is created with 0.
        REASONS.iter().for_each(|reason| refused.with_label_values(&[reason]).inc_by(0));

        let retries = IntCounter::new(
            "cretoai_intake_recognized_retries_total",
            "Intake requests that took over the write of an earlier attempt",
        )?;
        registry.register(Box::new(retries.clone()))?;

        let forgotten = counters(
            "cretoai_intake_forgotten_writes_total",
            "Unacknowledged writes that no retry took over; a later retry stores copies",
            &["reason"],
        )?;

        Ok(Self {
            events: counters(
                "cretoai_intake_events_total",
                "Events of successful intake requests",
                &["topic", "sender"],
            )?,
            opaque: counters(
                "cretoai_intake_opaque_events_total",
                "Stored events that are not valid in their format",
                &["topic", "sender"],
            )?,
            unsplit: counters(
                "cretoai_intake_unsplit_batches_total",
                "Stored requests that seem to hold a batch, which became one entry",
                &["topic", "sender"],
            )?,
            refused,
            retries,
            expired: forgotten.with_label_values(&["expired"]),
            evicted: forgotten.with_label_values(&["evicted"]),
            sources: Mutex::default(),
            logged: Mutex::default(),
        })
    }

    /// Counts a successful request. It has a warning if it seems to hold an unsplit batch.
    pub(crate) fn stored(
        &self,
        Shipper { sender, topic, .. }: &Shipper,
        events: u64,
        opaque: u64,
        warning: Option<&str>,
    ) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let source = (topic.clone(), Arc::clone(sender));
        let has_series =
            sources.contains(&source) || (sources.len() < MAX_SOURCES && sources.insert(source));
        let overflow_labels = [""; 2];
        let labels = if has_series { [topic.as_str(), sender] } else { overflow_labels };
        self.events.with_label_values(&labels).inc_by(events);
        self.opaque.with_label_values(&labels).inc_by(opaque);
        self.unsplit.with_label_values(&labels).inc_by(warning.is_some().into());
        drop(sources);

        if let Some(cause) = warning
            && self.should_log(sender, "unsplit", Instant::now())
        {
            tracing::warn!(?sender, ?topic, ?cause, "intake request not split");
        }
    }

    /// Counts a request that took over the write of an earlier attempt.
    pub(crate) fn recognized_retry(&self) {
        self.retries.inc();
    }

    /// Counts a write that was dropped before any retry took it over.
    pub(crate) fn forgot(&self, reason: ForgetReason) {
        match reason {
            ForgetReason::Expired => self.expired.inc(),
            ForgetReason::Evicted => self.evicted.inc(),
        }
    }

    /// Counts a rejected request by its reason, and logs it unless that was done recently.
    pub(crate) fn record_rejection(
        &self,
        Shipper { sender, topic, .. }: &Shipper,
        error: &ApiError,
    ) {
        let reason = match error.status().as_u16() {
            401 => "unauthorized",
            403 => "forbidden",
            413 => "too_large",
            415 => "unsupported",
            408 | 429 | 500.. => "unavailable",
            // The client broke off its upload.
            _ if error.code() == "truncated" => "incomplete",
            _ => "invalid",
        };

        self.refused.with_label_values(&[reason]).inc();
        if self.should_log(sender, reason, Instant::now()) {
            let topic = abridged(topic);
            let cause = Problem::from(error).detail;
            tracing::warn!(?sender, ?topic, reason, ?cause, "intake request refused");
        }
    }

    /// Records the rejection of an intake request, and responds in the shipper's protocol.
    pub fn reject(&self, request: &Request, error: ApiError) -> Response {
        let shipper = Shipper::of(request);
        // A request with a safe method, such as a shipper's health check, loses no event.
        if !request.method().is_safe() {
            self.record_rejection(&shipper, &error);
        }
        shipper.protocol.failure(error)
    }

    /// Returns true at most once in [`LOG_INTERVAL`] for a sender and a reason, and for at most
    /// [`MAX_SOURCES`] such pairs.
    fn should_log(&self, sender: &Arc<str>, reason: &'static str, now: Instant) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, at| now.duration_since(*at) < LOG_INTERVAL);
        let key = (Arc::clone(sender), reason);
        if logged.len() >= MAX_SOURCES || logged.contains_key(&key) {
            return false;
        }

        logged.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::write::shipper::Protocol;

    #[test]
    fn callers_can_grow_neither_the_series_nor_the_log() {
        let metrics = IntakeMetrics::register(&Registry::new()).unwrap();
        for topic in (0..MAX_SOURCES + 5).map(|number| number.to_string()) {
            metrics.stored(
                &Shipper { protocol: Protocol::Plain, sender: "a".into(), topic, is_batch: false },
                1,
                0,
                None,
            );
        }
        assert_eq!(metrics.events.with_label_values(&["", ""]).get(), 5);
        let now = Instant::now();
        let logs = |sender: &str, at| metrics.should_log(&sender.into(), "invalid", at);
        assert!(logs("a", now) && !logs("a", now + LOG_INTERVAL / 2) && logs("b", now));
        assert!(logs("a", now + LOG_INTERVAL));
    }
}
