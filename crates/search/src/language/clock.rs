//! What gives the times in a query their meaning.

use jiff::tz::TimeZone;
use std::{fmt, sync::Arc};

type Parse = dyn Fn(&str, u64, &TimeZone) -> Result<u64, String> + Send + Sync;

/// The present, and the zone of the dates that name none.
#[derive(Clone)]
pub struct QueryClock {
    pub(super) now_ms: u64,
    pub(super) zone: TimeZone,
    /// The name of the zone, unless it is the default.
    pub(super) zone_name: Option<String>,
    parse: Arc<Parse>,
}

impl QueryClock {
    /// A clock in UTC. `parse` reads a time, given the present and the zone.
    pub fn new(
        now_ms: u64,
        parse: impl Fn(&str, u64, &TimeZone) -> Result<u64, String> + Send + Sync + 'static,
    ) -> Self {
        Self { now_ms, zone: TimeZone::UTC, zone_name: None, parse: Arc::new(parse) }
    }

    /// The same clock in another zone. Other servers get its `name`.
    #[must_use]
    pub fn in_zone(self, name: &str, zone: TimeZone) -> Self {
        let zone_name = (zone != TimeZone::UTC).then(|| name.to_owned());
        Self { zone, zone_name, ..self }
    }

    /// Returns the Unix milliseconds that a text names.
    pub(super) fn parse(&self, text: &str) -> Result<u64, String> {
        (self.parse)(text, self.now_ms, &self.zone)
    }
}

impl fmt::Debug for QueryClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms in {}", self.now_ms, self.zone_name.as_deref().unwrap_or("UTC"))
    }
}
