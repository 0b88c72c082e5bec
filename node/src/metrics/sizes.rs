//! The sizes of the engine's collections.

use super::{MetricsError, gauge};
use cretoai_consensus::engine::Sizes;
use prometheus::{IntGauge, Registry};

/// The engine's collection sizes, each with its bound (n members; see `docs/internals/protocol.md`,
/// bounds).
pub struct SizeMetrics([IntGauge; 7]);

impl SizeMetrics {
    pub(super) fn new(registry: &Registry) -> Result<Self, MetricsError> {
        let size =
            |name: &str, help: &str| gauge(registry, &format!("cretoai_engine_{name}"), help);
        Ok(Self([
            size(
                "pool_bytes",
                "Bytes of payloads that wait to be sealed; at most 16 MiB, more after an epoch's \
                 end",
            )?,
            size(
                "undecided_vertices",
                "Undecided vertices; at most 256 per lane, and those that a cut names",
            )?,
            size(
                "other_vertices",
                "Vertices that wait for parents, or of named branches; at most 256 per lane, and \
                 those that a cut names",
            )?,
            size(
                "recent_payloads",
                "Executed payloads that are still valid; at most recent_payloads of the genesis, \
                 and those of lanes that went",
            )?,
            size(
                "waiting_items",
                "Evidence and reconfigurations that wait to be sealed; at most 64",
            )?,
            size(
                "learnt_records",
                "Records that wait for their data while catching up; at most 128",
            )?,
            size("votes", "Votes of the next two sequences; at most 6 n")?,
        ]))
    }

    /// Shows the sizes of an engine's collections.
    pub fn show(&self, sizes: &Sizes) {
        let Sizes {
            pool_bytes,
            undecided_vertices,
            other_vertices,
            recent_payloads,
            waiting_items,
            learnt_records,
            votes,
        } = *sizes;
        let values = [
            pool_bytes,
            undecided_vertices,
            other_vertices,
            recent_payloads,
            waiting_items,
            learnt_records,
            votes,
        ];
        for (gauge, value) in self.0.iter().zip(values) {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }
}
