//! Measures the node's volume, and forecasts when it is full.
//!
//! The growth is that of the node's own files, because others may share the file system. A figure
//! that is not known is absent.

mod history;

use crate::{
    config::{Config, SEARCH_INDEX_DIRECTORY},
    storage::Retention,
};
use cretoai_control::{
    files,
    report::{Conversion, StorageStatus},
};
use cretoai_http_api::unix_ms;
use history::{DAY_MS, History, Sample};
use std::{fs, io, path::Path, time::Duration};

/// The interval between measurements.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);
/// The history, in the data directory. It is no part of the store, and may be deleted.
const FILE: &str = "growth.json";

/// What the running node contributes to a measurement.
pub(super) struct Reading {
    pub(super) config: Config,
    /// Whether the node has caught up, so that its store grows with the chain.
    pub(super) caught_up: bool,
    pub(super) protocol: u32,
    pub(super) first: u64,
    pub(super) sequence: u64,
    /// The age of the oldest record, unless retention has begun to delete.
    pub(super) oldest_age_ms: Option<u64>,
    pub(super) free_bytes: u64,
    pub(super) conversion: Option<Conversion>,
}

/// The measurements of one node.
#[derive(Default)]
pub(super) struct Meter {
    /// Loaded by the first measurement.
    history: Option<History>,
}

impl Meter {
    /// Measures the files. Blocks.
    pub(super) fn measure(&mut self, reading: &Reading) -> io::Result<StorageStatus> {
        let Reading { config, protocol, first, sequence, conversion, .. } = reading;
        let file = config.node.data_dir.join(FILE);
        let mut usage = Usage::default();
        usage.add(&config.storage.path)?;
        usage.add(&config.node.data_dir.join(SEARCH_INDEX_DIRECTORY))?;
        let history = self.history.get_or_insert_with(|| {
            let saved = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
            saved.unwrap_or_default()
        });
        let sample = Sample {
            time_ms: unix_ms(),
            bytes: usage.lasting,
            first: *first,
            sequence: *sequence,
            protocol: *protocol,
        };
        // A store that is mostly unconverted is about to shrink. A short backlog only leaves a gap.
        if conversion.is_some_and(|conversion| conversion.percent() < 50) {
            history.clear();
        } else if reading.caught_up
            && conversion.is_none()
            && history.add(sample)
            && let Err(error) = save(history, &file)
        {
            tracing::debug!(%error, "failed to save {FILE}");
        }
        let used_bytes = usage.lasting + usage.logs;
        let available_bytes = reading.free_bytes.saturating_sub(config.storage.reserve_mb << 20);
        let growth_bytes_per_day = history.bytes_per_day().filter(|_| conversion.is_none());
        let days_until_full = growth_bytes_per_day.and_then(|growth| {
            let (retention, age_ms) = (config.storage.retention, reading.oldest_age_ms);
            days_until_full(usage.lasting, available_bytes, growth, retention, age_ms)
        });
        Ok(StorageStatus {
            used_bytes,
            available_bytes,
            growth_bytes_per_day,
            days_until_full,
            conversion: *conversion,
            search_paused: false,
            pending_tail: None,
        })
    }
}

fn save(history: &History, file: &Path) -> io::Result<()> {
    files::replace(file, &serde_json::to_vec(history)?)
}

/// The whole days that `available` lasts, unless retention ends the growth before.
fn days_until_full(
    used: u64,
    available: u64,
    bytes_per_day: u64,
    retention: Retention,
    oldest_age_ms: Option<u64>,
) -> Option<u64> {
    let days = available.checked_div(bytes_per_day)?;
    let by_size = retention.bytes.is_some_and(|limit| limit < used.saturating_add(available));
    // Once records are deleted, growth means a higher load, which fills one retention period.
    let grows_ms = retention.age_ms.map(|limit| limit.saturating_sub(oldest_age_ms.unwrap_or(0)));
    let by_age = grows_ms.is_some_and(|grows_ms| grows_ms < days.saturating_mul(DAY_MS));
    (!by_size && !by_age).then_some(days)
}

/// The bytes of the files in some directories.
#[derive(Default)]
struct Usage {
    lasting: u64,
    /// Write-ahead logs, whose size is bounded and says nothing about growth.
    logs: u64,
}

impl Usage {
    fn add(&mut self, path: &Path) -> io::Result<()> {
        let added = fs::metadata(path).and_then(|metadata| {
            if metadata.is_dir() {
                return fs::read_dir(path)?.try_for_each(|entry| self.add(&entry?.path()));
            }
            let is_log = path.extension().is_some_and(|extension| extension == "log");
            *if is_log { &mut self.logs } else { &mut self.lasting } += metadata.len();
            Ok(())
        });
        match added {
            // Compaction deletes files meanwhile, and `lost+found` belongs to root.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            added => added,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn restarted_node_forecasts_from_its_saved_history_unless_it_converts() {
        let directory = tempfile::tempdir().unwrap();
        let toml = format!("[node]\ndata_dir = {:?}\n[storage]\nreserve_mb = 0", directory.path());
        let config = Config::parse(&toml, Some("node-0")).unwrap();
        fs::create_dir_all(config.storage.path.join("segments")).unwrap();
        fs::write(config.storage.path.join("segments/1"), [0; 24_000]).unwrap();
        fs::write(config.storage.path.join("000004.log"), [0; 500]).unwrap();
        let mut history = History::default();
        for hour in 0..24 {
            let time_ms = unix_ms() - DAY_MS + hour * DAY_MS / 24;
            history.add(Sample {
                time_ms,
                bytes: hour * 1_000,
                first: 1,
                sequence: hour,
                protocol: 2,
            });
        }
        save(&history, &directory.path().join(FILE)).unwrap();
        let mut reading = Reading {
            config,
            caught_up: true,
            protocol: 2,
            first: 1,
            sequence: 24,
            oldest_age_ms: None,
            free_bytes: 250_000,
            conversion: None,
        };
        let status = Meter::default().measure(&reading).unwrap();
        assert_eq!((status.used_bytes, status.days_until_full), (24_500, Some(10)));
        reading.conversion = Some(Conversion { sealed_records: 9, remaining_records: 1 });
        let status = Meter::default().measure(&reading).unwrap();
        assert_eq!((status.growth_bytes_per_day, status.conversion), (None, reading.conversion));
    }

    #[test]
    fn volume_is_full_only_if_retention_does_not_end_the_growth_first() {
        let days = |growth, bytes, age_days: Option<u64>, oldest_days: Option<u64>| {
            let retention = Retention { bytes, age_ms: age_days.map(|days| days * DAY_MS) };
            days_until_full(500, 1_050, growth, retention, oldest_days.map(|days| days * DAY_MS))
        };
        assert_eq!(days(100, None, None, Some(5)), Some(10));
        assert_eq!(days(0, None, None, Some(5)), None);
        assert_eq!(days(100, Some(1_000), None, Some(5)), None);
        assert_eq!(days(100, Some(2_000), None, Some(5)), Some(10));
        assert_eq!(days(100, None, Some(30), Some(5)), Some(10));
        assert_eq!(days(100, None, Some(30), Some(25)), None);
        assert_eq!(days(100, None, Some(30), None), Some(10));
    }
}
