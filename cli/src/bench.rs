//! `cretoai bench`: a load at a constant rate, and the time until its payloads are final.
//!
//! The rule: payloads are due whatever the servers do, and a payload's time counts from when it was
//! due. Every payload that was due during a stall therefore shows the stall.

use crate::advice;
use anyhow::{Result, ensure};
use clap::Args;
use cretoai_client::{Client, Naming, Submission};
use futures::{StreamExt, stream::FuturesUnordered};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

#[derive(Args)]
pub(crate) struct Load {
    /// Payloads per second.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
    /// Seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Bytes of a payload.
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u32).range(1..=131_072))]
    size: u32,
}

/// The times of the payloads that became final, and the number of the others.
#[derive(Debug, Default)]
struct Figures {
    times: Vec<Duration>,
    failed: usize,
    first_error: Option<String>,
}

impl Figures {
    /// The time, in milliseconds, within which this percentage of the payloads became final. Failed
    /// payloads count as slower than all others, so there is no such time if too many failed.
    fn percentile(&self, of_100: usize) -> Option<f64> {
        let rank = ((self.times.len() + self.failed) * of_100).div_ceil(100);
        let time = self.times.get(rank.checked_sub(1)?)?;
        Some(time.as_secs_f64() * 1_000.0)
    }

    fn text(&self, json: bool) -> String {
        let (done, failed) = (self.times.len(), self.failed);
        let (p50, p99) = (self.percentile(50), self.percentile(99));
        if json {
            let figures = serde_json::json!({
                "final": done, "failed": failed, "p50Ms": p50, "p99Ms": p99
            });
            return format!("{figures}\n");
        }
        let time = |time: Option<f64>| time.map_or("none".to_owned(), |ms| format!("{ms:.1} ms"));
        format!("{done} payloads final, {failed} failed, p50 {}, p99 {}\n", time(p50), time(p99))
    }
}

/// Submits the payloads and prints the figures. A payload fails once it took longer than `valid`.
pub(crate) async fn run(client: &Client, load: &Load, valid: Duration, json: bool) -> Result<()> {
    let data = bytes::Bytes::from(vec![0; load.size as usize]);
    let (start, total) = (Instant::now(), u64::from(load.rate) * u64::from(load.seconds));
    let due = |nth: u64| start + Duration::from_micros(nth * 1_000_000 / u64::from(load.rate));
    let submit = |at: Instant| {
        let mut submission =
            Submission { data: data.clone(), topic: None, naming: Naming::valid_for(valid) };
        async move {
            let told = client.submit_new(&mut submission, true, valid).await;
            (at.elapsed(), told)
        }
    };
    let (mut begun, mut tries, mut figures) = (0, FuturesUnordered::new(), Figures::default());
    while begun < total || !tries.is_empty() {
        tokio::select! {
            () = sleep_until(due(begun)), if begun < total => {
                tries.push(submit(due(begun)));
                begun += 1;
            }
            Some((time, told)) = tries.next(), if !tries.is_empty() => {
                let error = match told {
                    Ok(told) if told.is_final() => {
                        figures.times.push(time);
                        continue;
                    }
                    Ok(told) => format!("payload {} did not become final", told.id),
                    Err(error) => format!("{error}{}", advice(&error)),
                };
                figures.failed += 1;
                figures.first_error.get_or_insert(error);
            }
        }
    }
    figures.times.sort_unstable();
    let printed = crate::print(figures.text(json).as_bytes());
    let first_error = figures.first_error.unwrap_or_default();
    ensure!(
        figures.failed == 0,
        "{} payloads failed; the first error: {first_error}",
        figures.failed
    );
    printed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_that_failed_took_longer_than_all_others() {
        let times: Vec<Duration> = (1..=99).map(Duration::from_millis).collect();
        let mut figures = Figures { times, failed: 1, first_error: None };
        assert_eq!(figures.text(false), "99 payloads final, 1 failed, p50 50.0 ms, p99 99.0 ms\n");
        figures.failed = 3;
        assert_eq!(figures.text(false), "99 payloads final, 3 failed, p50 51.0 ms, p99 none\n");
        assert_eq!(Figures::default().percentile(50), None);
    }
}
