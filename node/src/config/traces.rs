//! `[traces]`: where the way of payloads is reported.

use super::value;
use hyper::Uri;
use serde::{Deserialize, Deserializer};

/// `[traces]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracesSection {
    /// The collector, which speaks OTLP over HTTP.
    pub endpoint: Uri,
    /// One in this many payloads is traced.
    pub one_in: u64,
}

/// `[traces]` as it is written.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TracesKeys {
    #[serde(deserialize_with = "collector")]
    endpoint: Option<Uri>,
    #[serde(deserialize_with = "value::number::<_, 1, 1_000_000_000>")]
    one_in: u64,
}

impl Default for TracesKeys {
    fn default() -> Self {
        Self { endpoint: None, one_in: 100 }
    }
}

fn collector<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Uri>, D::Error> {
    let fix = "write http://, a name or address, and a port, such as \"http://collector:4318\"; \
               for TLS, run a collector beside the node that forwards the traces";
    let is_plain = |endpoint: &Uri| {
        endpoint.scheme_str() == Some("http") && endpoint.path_and_query().is_some_and(|p| p == "/")
    };
    value::parsed(deserializer, fix, |text| text.parse::<Uri>().ok().filter(is_plain)).map(Some)
}

impl TracesKeys {
    /// Returns the section, if it names a collector.
    pub(super) fn into_section(self) -> Option<TracesSection> {
        let one_in = self.one_in;
        self.endpoint.map(|endpoint| TracesSection { endpoint, one_in })
    }
}
