//! Uptime as a client of the Service sees it: the share of seconds in which its payload was final
//! within one second.

use super::lab::Known;
use crate::{
    api::submit_to_any,
    figures::{milliseconds, percentile, seconds},
    load::random_payload,
};
use anyhow::{Context, Result};
use std::{
    fmt::Write,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::{JoinHandle, JoinSet};

const SECOND: Duration = Duration::from_secs(1);
/// The largest payload.
const LONGEST: usize = 1024;
/// The number of missed seconds that are reported one by one.
const SHOWN: usize = 20;

/// A client that sends a payload every second, by the rule of retrying that all clients share.
pub struct Client {
    stop: Arc<AtomicBool>,
    work: JoinHandle<Result<Uptime>>,
}

/// The observations of a [`Client`].
#[derive(Debug, Default)]
pub struct Uptime {
    /// The payloads that were final in time.
    pub known: Vec<Known>,
    /// How long each of them took, in milliseconds.
    pub took: Vec<f64>,
    /// The other seconds, counted from the first one, each with the reason.
    pub missed: Vec<(Duration, String)>,
}

impl Client {
    /// Sends payloads to `service` from now on.
    pub fn begin(service: SocketAddr) -> Self {
        let stop = Arc::<AtomicBool>::default();
        Self { work: tokio::spawn(go_on(service, Arc::clone(&stop))), stop }
    }

    /// Stops, and returns the observations.
    ///
    /// # Errors
    /// The client failed for a reason of its own.
    pub async fn end(self) -> Result<Uptime> {
        self.stop.store(true, Ordering::Relaxed);
        self.work.await?
    }
}

async fn go_on(service: SocketAddr, stop: Arc<AtomicBool>) -> Result<Uptime> {
    let (began, mut ticks) = (Instant::now(), tokio::time::interval(SECOND));
    let mut payloads = JoinSet::new();
    while !stop.load(Ordering::Relaxed) {
        ticks.tick().await;
        payloads.spawn(async move {
            let sent = Instant::now();
            let told = tokio::time::timeout(SECOND, payload(service)).await;
            let told = told.unwrap_or_else(|_| Err(anyhow::anyhow!("not final within 1 s")));
            (sent.duration_since(began), told, sent.elapsed())
        });
    }
    let mut uptime = Uptime::default();
    while let Some(ended) = payloads.join_next().await {
        let (at, told, took) = ended.context("a payload's task ended early")?;
        match told {
            Ok(known) => {
                uptime.known.push(known);
                uptime.took.push(took.as_secs_f64() * 1000.0);
            }
            Err(error) => uptime.missed.push((at, format!("{error:#}"))),
        }
    }
    uptime.took.sort_by(f64::total_cmp);
    uptime.missed.sort();
    Ok(uptime)
}

async fn payload(service: SocketAddr) -> Result<Known> {
    let data = random_payload(LONGEST);
    Known::new(&submit_to_any(service, &data, SECOND).await?, &data)
}

impl Uptime {
    /// The share of seconds in which the payload was final in time, in percent.
    pub fn percent(&self) -> f64 {
        let all = self.known.len() + self.missed.len();
        100.0 * self.known.len() as f64 / all.max(1) as f64
    }

    /// The result as text for people.
    pub fn report(&self) -> String {
        let at = |p| milliseconds(percentile(&self.took, p));
        let mut text = format!(
            "uptime {:.2} %: in {} of {} seconds the payload of a client of the Service was final \
             within 1 s; median {}, p99 {}",
            self.percent(),
            self.known.len(),
            self.known.len() + self.missed.len(),
            at(50.0),
            at(99.0)
        );
        for (at, why) in self.missed.iter().take(SHOWN) {
            // Writing to a String cannot fail.
            if write!(text, "\n  missed after {}: {why}", seconds(*at)).is_err() {}
        }
        text
    }
}
