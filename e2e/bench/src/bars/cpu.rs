//! The CPU time of all processes that the benchmark started, including those that have ended.

use anyhow::{Result, ensure};
use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

const TICKS_PER_SECOND: f64 = 100.0;
/// Longer than the pause between two rounds of a server's background work.
const IDLE_TIME: Duration = Duration::from_millis(1_500);
const IDLE_CPUS: f64 = 0.1;
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

struct Stat {
    parent: u32,
    own_ticks: u32,
    reaped_ticks: u32,
}

fn stat(pid: u32) -> Option<Stat> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, fields) = text.rsplit_once(") ")?;
    // The numbers are those of proc_pid_stat(5).
    let field = |number: usize| fields.split(' ').nth(number - 3)?.parse::<u32>().ok();
    Some(Stat {
        parent: field(4)?,
        own_ticks: field(14)? + field(15)?,
        reaped_ticks: field(16)? + field(17)?,
    })
}

fn ticks_below(pid: u32, all: &BTreeMap<u32, Stat>) -> u32 {
    let children = all.iter().filter(|(_, it)| it.parent == pid);
    let running: u32 = children.map(|(child, it)| it.own_ticks + ticks_below(*child, all)).sum();
    running + all.get(&pid).map_or(0, |it| it.reaped_ticks)
}

/// The CPU seconds so far.
pub fn seconds() -> Result<f64> {
    let pids = fs::read_dir("/proc")?.filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
    let all = pids.filter_map(|pid| Some((pid, stat(pid)?))).collect();
    Ok(f64::from(ticks_below(std::process::id(), &all)) / TICKS_PER_SECOND)
}

/// Waits until the servers have finished their background work. Returns when that was.
pub async fn idle() -> Result<Instant> {
    let began = Instant::now();
    let (mut since, mut used) = (began, seconds()?);
    while since.elapsed() < IDLE_TIME {
        ensure!(began.elapsed() < IDLE_TIMEOUT, "the servers stay busy without a load");
        tokio::time::sleep(IDLE_TIME / 6).await;
        let now = seconds()?;
        if now - used > IDLE_CPUS * IDLE_TIME.as_secs_f64() {
            (since, used) = (Instant::now(), now);
        }
    }
    Ok(since)
}
