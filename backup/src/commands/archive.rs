//! `cretoai-backup archive`.

use super::{encryption::Encryption, source::Source, witnesses::Witnesses};
use crate::{Place, key};
use anyhow::Result;
use clap::Args;
use cretoai_backup::{
    anchors::Anchorer,
    archiver::{Addresses, AgeSettings, Archiver, serve::serve_with_anchors},
};
use cretoai_serve::{Limits, Listener};
use jiff::civil::Date;
use serde_json::{Value, json};
use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

/// The time for the last round. Kubernetes allows 30 seconds by default.
const SHUTDOWN: Duration = Duration::from_secs(15);
/// The time to notice a wrong clock or a mistyped age before anything expires.
const EXPIRY_DELAY: Duration = Duration::from_hours(6);

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    encryption: Encryption,
    /// A node's port 9000. Name all validators; a host name stands for all its addresses.
    #[arg(long = "node", value_name = "HOST:PORT", required = true, value_delimiter = ',',
        value_parser = host)]
    nodes: Vec<String>,
    /// The file with the control key, or with the key that the nodes admit as their archiver.
    #[arg(long, value_name = "FILE")]
    reader: PathBuf,
    /// The time within which a certified record reaches the bucket.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = max_lag)]
    max_lag: Duration,
    /// The name of the cluster, as for `create`.
    #[arg(long, default_value = "")]
    cluster: String,
    /// Delete records from the bucket once they are this many days old. The default keeps all.
    #[arg(long, env = "CRETO_RECORDS_MAX_AGE_DAYS", value_name = "DAYS",
        value_parser = clap::value_parser!(u64).range(1..=36_500))]
    max_age_days: Option<u64>,
    /// Confirm that a new or shorter age gives up the stored records before this date, such as
    /// 2027-01-31: today minus the age, to within a week. Until then the earlier age stays.
    #[arg(long, env = "CRETO_RECORDS_CONFIRM_EXPIRY_BEFORE", value_name = "DATE")]
    #[arg(requires = "max_age_days", value_parser = parse_date)]
    confirm_expiry_before: Option<Date>,
    /// Run without an age for a while. The earlier one then needs no confirmation when it returns.
    #[arg(long, env = "CRETO_RECORDS_PAUSE_EXPIRY", conflicts_with = "max_age_days")]
    pause_expiry: bool,
    /// Also delete the expired records of the chains that this one continues. Set it only if none
    /// of them still runs, and no other chain continues one.
    #[arg(long, env = "CRETO_RECORDS_EXPIRE_ANCESTORS", requires = "max_age_days")]
    expire_ancestors: bool,
    /// Backups that the operator exempts from retention.
    #[arg(long, env = "CRETO_BACKUPS_HELD", value_delimiter = ',', hide = true)]
    held: Vec<String>,
    #[command(flatten)]
    anchoring: Witnesses,
    #[command(flatten)]
    source: Source,
    /// Also write the search summaries that `serve` reads, for older objects too.
    #[arg(long, env = "CRETO_SUMMARIES")]
    summaries: bool,
    /// Serve /status and /metrics at this address.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
}

pub fn host(text: &str) -> Result<String, &'static str> {
    let parts = text.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains('/'));
    let port = parts.and_then(|(_, port)| port.parse::<u16>().ok());
    port.map(|_| text.to_owned()).ok_or("a node is HOST:PORT, such as 10.0.0.1:9000")
}

fn max_lag(text: &str) -> Result<Duration, &'static str> {
    let lag =
        cretoai_args::duration::parse(text).ok().filter(|it| (1..=86_400).contains(&it.as_secs()));
    lag.ok_or("use a duration from 1s to 24h, such as 60s")
}

fn parse_date(text: &str) -> Result<Date, &'static str> {
    text.parse().or(Err("write a date such as 2027-01-31"))
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    let Arguments {
        place,
        encryption,
        nodes,
        reader,
        max_lag,
        cluster,
        max_age_days,
        confirm_expiry_before,
        pause_expiry,
        expire_ancestors,
        held,
        anchoring,
        source,
        summaries,
        listen,
    } = arguments;
    let nodes = Addresses { hosts: nodes, key: key(&reader)? };
    let (repository, interval) = (place.open()?, anchoring.anchor_interval);
    encryption.check_when_reachable(&repository).await?;
    let anchorer = match anchoring.anchorer(&repository) {
        // Where a status can report it, a mistyped witness must not stop archiving.
        Err(error) if listen.is_some() => {
            Some(Anchorer::invalid(repository.clone(), format!("{error:#}"))?)
        }
        anchorer => anchorer?,
    };
    let anchorer = anchorer.map(Arc::new);
    let max_lag = if anchorer.is_some() { max_lag.min(interval) } else { max_lag };
    let archiver = Archiver::new(repository, nodes, (place.chain_id, &cluster), max_lag);
    let age = AgeSettings {
        max_age_days,
        confirmed_before: confirm_expiry_before,
        is_paused: pause_expiry,
    };
    let archiver = archiver.with_age(age).with_ancestor_expiry(expire_ancestors);
    let archiver = archiver.with_annotated_holds(held);
    let archiver = Arc::new(archiver.with_client_list(crate::client_list()?));
    // An archiver that still ran at the earlier destination would add an anchor in this time.
    let settle = if anchorer.is_some() { 2 * interval } else { Duration::ZERO };
    let reception = source.is_given().then(|| archiver.receive_from(source.open(&place), settle));
    let reception = async {
        if let Some(reception) = reception {
            reception.await;
        }
        std::future::pending().await
    };
    if let Some(address) = listen {
        let listener = Listener::bind(address, "--listen", Limits::new(64)).await?;
        tokio::spawn(serve_with_anchors(listener, Arc::clone(&archiver), anchorer.clone()));
    }
    let anchors = async {
        match &anchorer {
            Some(anchorer) => archiver.run_anchoring(anchorer, interval).await,
            None => std::future::pending().await,
        }
    };
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        () = archiver.run() => {}
        () = archiver.run_successor_search() => {}
        () = anchors => {}
        () = archiver.run_expiry(EXPIRY_DELAY) => {}
        () = reception => {}
        () = archiver.run_summaries(), if summaries => {}
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    if let Ok(Err(error)) = tokio::time::timeout(SHUTDOWN, archiver.round()).await {
        tracing::warn!(%error, "the last round failed");
    }
    Ok(json!(archiver.status()))
}
