//! The disk forecast in words, as the CLI and the kubectl plugin show it.

use crate::report::{Conversion, StorageStatus};

/// What is known about the growth of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The lasting growth.
    pub growth_bytes_per_day: Option<u64>,
    /// The whole days until the node rejects payloads.
    pub days_until_full: Option<u64>,
    /// The progress, while older records are converted to segments.
    pub conversion_percent: Option<u8>,
}

impl Forecast {
    /// One phrase for each known figure. `grows` begins the phrase for the growth: "grows" for one
    /// volume, "each grows" for several.
    #[must_use]
    pub fn phrases(self, grows: &str) -> Vec<String> {
        let growth = self.growth_bytes_per_day.map(|bytes| match bytes {
            0 => "no growth".to_owned(),
            _ => format!("{grows} by {} a day", size(bytes)),
        });
        let full = self.days_until_full.map(|days| match days {
            0 => "full within a day".to_owned(),
            1 => "full in 1 day".to_owned(),
            _ => format!("full in {days} days"),
        });
        let conversion =
            self.conversion_percent.map(|percent| format!("{percent}% converted to segments"));
        [growth, full, conversion].into_iter().flatten().collect()
    }
}

impl From<&StorageStatus> for Forecast {
    fn from(storage: &StorageStatus) -> Self {
        Self {
            growth_bytes_per_day: storage.growth_bytes_per_day,
            days_until_full: storage.days_until_full,
            conversion_percent: storage.conversion.map(Conversion::percent),
        }
    }
}

/// A number of bytes in KiB, MiB or GiB. Only zero is shown as zero.
#[must_use]
pub fn size(bytes: u64) -> String {
    match bytes {
        0..0x10_0000 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        0x10_0000..0x4000_0000 => format!("{} MiB", bytes >> 20),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forecast_has_one_phrase_for_each_known_figure() {
        for (growth_bytes_per_day, days_until_full, conversion_percent, expected) in [
            (None, None, None, ""),
            (Some(0), None, None, "no growth"),
            (Some(1), None, None, "grows by 1 KiB a day"),
            (Some(1 << 20), Some(1), None, "grows by 1 MiB a day; full in 1 day"),
            (Some(1 << 30), Some(0), None, "grows by 1.0 GiB a day; full within a day"),
            (None, None, Some(40), "40% converted to segments"),
            (None, Some(2), Some(0), "full in 2 days; 0% converted to segments"),
        ] {
            let forecast = Forecast { growth_bytes_per_day, days_until_full, conversion_percent };
            assert_eq!(forecast.phrases("grows").join("; "), expected);
        }
    }
}
