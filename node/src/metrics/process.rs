//! The memory and the open files of this process.

use super::{MetricsError, float, gauge};
use cretoai_http_api::unix_ms;
use prometheus::{IntGauge, Registry};

/// The system's figures for this process, under the usual names.
pub(super) struct ProcessMetrics {
    resident_memory: IntGauge,
    open_fds: IntGauge,
    max_fds: IntGauge,
}

impl ProcessMetrics {
    pub(super) fn new(registry: &Registry) -> Result<Self, MetricsError> {
        let start = float(
            registry,
            "process_start_time_seconds",
            "When this process started, Unix seconds",
        )?;
        start.set(unix_ms() as f64 / 1000.0);
        Ok(Self {
            resident_memory: gauge(
                registry,
                "process_resident_memory_bytes",
                "Resident memory of this process",
            )?,
            open_fds: gauge(registry, "process_open_fds", "Files that this process has open")?,
            max_fds: gauge(registry, "process_max_fds", "Files that this process may have open")?,
        })
    }

    pub(super) fn read(&self) {
        if let Some(bytes) = resident_memory() {
            self.resident_memory.set(bytes);
        }
        if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
            // The folder itself is open while it is read.
            self.open_fds.set(open.count() as i64 - 1);
        }
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        self.max_fds.set(limit.current.map_or(i64::MAX, |most| most as i64));
    }
}

/// `VmRSS` of `/proc/self/status`, in bytes.
pub(super) fn resident_memory() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: i64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}
