//! The path of an audit trail: gateway, intake, consensus, index and sealing, beside other stores.
//!
//! Every store gets the same lines in a closed loop. Work that it defers counts: CPU time is taken
//! after it has become idle and has stopped, and for Creto after `db compact` has sealed the rest.

pub(super) mod cpu;
pub(super) mod events;
mod http;
mod postgres;

use super::{
    Bench, Release, middle,
    table::{self, Bar},
};
use crate::nodes::patiently;
use anyhow::{Result, ensure};
use cretoai_e2e::process;
use events::BATCH;
use futures::future::try_join_all;
use std::{
    cell::Cell,
    path::Path,
    time::{Duration, Instant},
};
use tokio::process::Child;

const CONNECTIONS: usize = 8;

#[derive(Clone, Copy, Debug)]
enum System<'a> {
    Creto(Release),
    Postgres(&'a Path),
    VictoriaLogs(&'a Path),
}

/// A client of a store.
trait Store {
    /// Sends the requests on one connection, each after the previous one was acknowledged.
    async fn send(&self, requests: impl Iterator<Item = String>) -> Result<()>;
    /// The response to a search.
    async fn search(&self, subject: &str) -> Result<String>;
}

/// A load that a store has taken.
struct Loaded {
    events: f64,
    searchable: Duration,
    idle: Duration,
    cpu_before: f64,
}

#[derive(Clone, Copy, Debug)]
struct Figures {
    searchable_rate: f64,
    idle_rate: f64,
    cpu_us: f64,
    bytes: f64,
    index_bytes: f64,
}

impl Loaded {
    /// The figures per event, once the store has stopped. The sizes are those of one copy.
    fn figures(self, bytes: u64, index_bytes: Option<u64>) -> Result<Figures> {
        Ok(Figures {
            searchable_rate: self.events / self.searchable.as_secs_f64(),
            idle_rate: self.events / self.idle.as_secs_f64(),
            cpu_us: (cpu::seconds()? - self.cpu_before) * 1e6 / self.events,
            bytes: bytes as f64 / self.events,
            index_bytes: index_bytes.map_or(f64::NAN, |bytes| bytes as f64 / self.events),
        })
    }
}

async fn load(bench: &Bench<'_>, store: &impl Store) -> Result<Loaded> {
    let duration = Duration::from_secs(bench.arguments.seconds.into());
    let (cpu_before, sent, began) = (cpu::seconds()?, Cell::new(0), Instant::now());
    let request = || events::lines(sent.replace(sent.get() + BATCH)..sent.get());
    let requests = || std::iter::from_fn(|| (began.elapsed() < duration).then(request));
    try_join_all((0..CONNECTIONS).map(|_| store.send(requests()))).await?;
    store.send(std::iter::once("{\"subject\":\"marker\"}\n".to_owned())).await?;
    patiently(|| async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        ensure!(store.search("marker").await?.contains("marker"), "the last event is not found");
        Ok(())
    })
    .await?;
    let searchable = began.elapsed();
    Ok(Loaded {
        events: sent.get() as f64,
        searchable,
        idle: cpu::idle().await? - began,
        cpu_before,
    })
}

async fn stop(mut server: Child) -> Result<()> {
    if let Some(pid) = server.id() {
        process::signal(pid, "INT").await?;
    }
    let status = server.wait().await?;
    ensure!(status.success(), "the server ended with {status}");
    Ok(())
}

pub(super) async fn run(bench: &Bench<'_>) -> Result<()> {
    let options = &bench.arguments.bars;
    let systems = [
        ("Creto", Some(System::Creto(Release::New))),
        ("old", options.old_binaries.as_ref().map(|_| System::Creto(Release::Old))),
        ("PostgreSQL", options.postgres.as_deref().map(System::Postgres)),
        ("VictoriaLogs", options.victoria_logs.as_deref().map(System::VictoriaLogs)),
    ];
    let present = systems.into_iter().filter_map(|(name, it)| Some((name, it?, Vec::new())));
    let mut systems: Vec<_> = present.collect();
    for _ in 0..bench.arguments.runs {
        for (name, system, runs) in &mut systems {
            let it = match *system {
                System::Creto(release) => http::creto(bench, release).await?,
                System::Postgres(binaries) => postgres::run(bench, binaries).await?,
                System::VictoriaLogs(binary) => http::victoria_logs(bench, binary).await?,
            };
            println!("  {name}: {:.0} events/s, {:.1} µs each", it.searchable_rate, it.cpu_us);
            runs.push(it);
        }
    }
    // Alone, Creto gets a table without a baseline.
    if systems.len() == 1 {
        systems.push(("", System::Creto(Release::New), Vec::new()));
    }
    for (name, system, runs) in &systems[1..] {
        report(name, *system, [runs, &systems[0].2]);
    }
    Ok(())
}

fn report(name: &str, baseline: System<'_>, runs: [&[Figures]; 2]) {
    let both = |figure: fn(&Figures) -> f64| runs.map(|runs| middle(runs.iter().map(figure)));
    let (rate, cpu) = match baseline {
        System::Creto(Release::Old) => (Bar::AtLeast(1.8), Bar::None),
        System::Postgres(_) => (Bar::None, Bar::AtMost(3.0)),
        _ => (Bar::None, Bar::None),
    };
    table::head("log lines of 266 B, gateway and four nodes", [name, "Creto"]);
    table::ratio("events/s until searchable", both(|it| it.searchable_rate), table::whole, rate);
    table::ratio("events/s until idle", both(|it| it.idle_rate), table::whole, Bar::None);
    table::ratio("CPU per event, all servers, µs", both(|it| it.cpu_us), table::decimal, cpu);
    table::beside("disk per event and copy", both(|it| it.bytes), table::bytes, Bar::AtMost(250.0));
    table::beside("of which index", both(|it| it.index_bytes), table::bytes, Bar::AtMost(45.0));
}
