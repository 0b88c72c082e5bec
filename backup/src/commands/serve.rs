//! `cretoai-backup serve`.

use crate::{Place, key};
use anyhow::{Context, Result};
use clap::Args;
use cretoai_backup::reader::{
    Reader,
    serve::{serve, serve_probes},
};
use cretoai_serve::{Limits, Listener};
use serde_json::{Value, json};
use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

/// The time for which a failed request to the bucket is retried. Released clients wait 4 s.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    /// A file with 32 random bytes. Only gateways with the same --history-key are served.
    #[arg(long, value_name = "FILE")]
    history_key: PathBuf,
    /// The address for gateways.
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:8080")]
    listen: SocketAddr,
    /// Serve /status, /ready and /metrics at this address.
    #[arg(long, value_name = "ADDRESS")]
    metrics_listen: Option<SocketAddr>,
    /// The memory for cached objects and summaries.
    #[arg(long, env = "CRETO_HISTORY_CACHE_MIB", value_name = "MIB", default_value_t = 192)]
    cache_mib: u16,
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    let Arguments { mut place, history_key, listen, metrics_listen, cache_mib } = arguments;
    place.bucket.retry = RETRY;
    let (key, repository) = (key(&history_key).context("--history-key")?, place.open()?);
    let reader = Reader::new(repository.clone(), usize::from(cache_mib) << 20);
    reader.obey(place.relatives(&repository)).await;
    let (close, closing) = watch::channel(false);
    let listener = Listener::bind(listen, "--listen", Limits::new(1_024)).await?;
    if let Some(address) = metrics_listen {
        let probes = Listener::bind(address, "--metrics-listen", Limits::new(64)).await?;
        tokio::spawn(serve_probes(probes, Arc::clone(&reader), closing.clone()));
    }
    tracing::info!(address = %listener.local_addr()?, "listening");
    let mut terminate = signal(SignalKind::terminate())?;
    let follow = async {
        tokio::select! {
            () = reader.follow() => {}
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
        Ok(close.send_replace(true))
    };
    tokio::try_join!(serve(listener, Arc::clone(&reader), &key, closing), follow)?;
    Ok(json!({ "bytesRead": repository.dir().bytes_read() }))
}
