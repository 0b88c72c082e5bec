//! `cretoai monitor`: appends the newest certified record to a file of anchors.
//!
//! A server that is unreachable, behind or pruned is no conflict. A server can hide a fork from the
//! monitor, but not from `verify --anchors`, which recomputes every chain hash.

mod clocks;
mod file;
mod metrics;
mod projection;

use crate::{
    epochs::{self, fetch_genesis, fetch_record},
    evidence::{Incomplete, parse_duration},
    extract::date,
    print,
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use cretoai_client::{Client, Error};
use cretoai_control::clock::unix_ms;
use cretoai_types::{EpochPin, Genesis, Hash, Sequence};
use cretoai_verify::{
    TrustFile,
    anchor::{Anchor, RecordProof},
    read_genesis,
};
use file::AnchorFile;
use metrics::Metrics;
pub(crate) use projection::Projection;
use serde_json::json;
use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

const POLL_TIMEOUT: Duration = Duration::from_secs(120);
const PROJECTION_INTERVAL_MS: u64 = 86_400_000;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The file to append to. Keep it where the ledger's owner cannot write.
    #[arg(long, visible_alias = "anchors", default_value = "chain.anchors")]
    pub(crate) file: PathBuf,
    /// The genesis of the chain, or of one that it was restored from. The default is the chain of
    /// the file's first anchor.
    #[arg(long, value_name = "FILE")]
    pub(crate) genesis: Option<PathBuf>,
    /// A trusted epoch of that chain and the hash of its validators, which the server must prove.
    #[arg(long, value_name = "EPOCH:HASH")]
    pub(crate) pin: Option<EpochPin>,
    /// Warns of a record that appears later than this after its date.
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) max_delay: Duration,
    #[command(flatten)]
    pub(crate) polling: Polling,
    /// Set for `audit watch`, which with `--once` also fails on clock skew.
    #[arg(skip)]
    pub(crate) audit: Option<Projection>,
}

#[derive(clap::Args, Clone)]
pub(crate) struct Polling {
    /// Takes one anchor and exits, as for cron: with 1 on a conflict, and 3 if there is no anchor.
    #[arg(long, conflicts_with_all = ["interval", "metrics"])]
    once: bool,
    /// The time between anchors.
    #[arg(long, default_value = "1m", value_parser = parse_duration)]
    interval: Duration,
    /// Serves Prometheus metrics at this address, such as 127.0.0.1:9464.
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
}

enum Poll {
    Anchored(Anchor, Option<RecordProof>),
    /// The reason, the signed records that the server showed, and its proof.
    Conflict(String, Vec<Anchor>, Option<RecordProof>),
}

struct Monitor<'a> {
    client: &'a Client,
    pin: Option<EpochPin>,
    /// The chain that the server must have or continue.
    root: Option<Hash>,
    /// The server's epochs at the last successful poll.
    trust: Option<TrustFile>,
}

impl Monitor<'_> {
    /// The last sequence that a chain keeps of `ancestor`, if it is or continues that chain.
    async fn kept_of(&self, genesis: &Genesis, ancestor: Hash) -> Result<Option<Sequence>> {
        let (mut genesis, mut kept) = (genesis.clone(), Sequence(u64::MAX));
        while genesis.chain_id() != ancestor {
            let Some(origin) = genesis.origin else { return Ok(None) };
            kept = kept.min(origin.sequence());
            if origin.chain_id == ancestor {
                break;
            }
            genesis = fetch_genesis(self.client, Some(origin.chain_id)).await?;
            ensure!(genesis.chain_id() == origin.chain_id, "the server sent another older genesis");
        }
        Ok(Some(kept))
    }

    async fn poll(&mut self, previous: Option<Anchor>) -> Result<Poll> {
        let genesis = fetch_genesis(self.client, None).await?;
        let chain_id = genesis.chain_id();
        let head = fetch_record(self.client, "latest").await?;
        let head = head.filter(|it| it.header.proposal.sequence > genesis.opening());
        let known = self.trust.take().filter(|trust| trust.chain().chain_id() == chain_id);
        let mut trust = known.unwrap_or_else(|| TrustFile::new(&genesis));
        epochs::update(self.client, &mut trust).await?;
        let root = self.root.unwrap_or(chain_id);
        self.pin.filter(|_| root == chain_id).map_or(Ok(()), |pin| trust.chain().check_pin(pin))?;
        let anchor = head.as_ref().map_or(Ok(Anchor::of_genesis(&genesis)), |it| it.verify(&trust));
        let anchor = anchor.context("the server's newest record")?;
        let with_epochs = |mut proof: RecordProof| {
            proof.epochs = trust.steps().to_vec();
            proof
        };
        let head = head.map(with_epochs);
        if self.kept_of(&genesis, root).await?.is_none() {
            let why = format!("the server has chain {chain_id}, which does not continue {root}");
            return Ok(Poll::Conflict(why, vec![anchor], head));
        }
        if let Some(previous) = previous {
            let sequence = previous.sequence;
            let why = format!("the server's history lacks the anchored record {sequence}");
            let kept = self.kept_of(&genesis, previous.chain_id).await?;
            // A restore makes a new chain. Here the server has returned to an older one.
            if kept.is_none() && genesis.created_ms <= previous.time_ms {
                return Ok(Poll::Conflict(why, vec![anchor], head));
            } else if kept.is_none() {
                eprintln!(
                    "cretoai: warning: lost: the server has moved from chain {} to its sibling \
                     {chain_id}, which does not continue it; ask the owner what became of its events",
                    previous.chain_id
                );
            } else if previous.is_genesis() {
                // The start of a chain has no record to compare.
            } else if kept < Some(sequence) {
                eprintln!(
                    "cretoai: warning: lost: the restored chain {chain_id} lacks record {sequence}"
                );
            } else if anchor.contradicts(&previous) {
                return Ok(Poll::Conflict(why, vec![anchor], head));
            } else if anchor.sequence < sequence {
                bail!(
                    "the server is at record {}, behind the anchored {sequence}",
                    anchor.sequence
                );
            } else if anchor != previous
                && let Some(served) = fetch_record(self.client, sequence).await?
                && served.header.anchor(previous.chain_id) != previous
            {
                let other = served.verify(&trust).ok();
                let seen = other.into_iter().chain([anchor]).collect();
                return Ok(Poll::Conflict(why, seen, other.map(|_| with_epochs(served)).or(head)));
            }
        }
        (self.root, self.trust) = (Some(root), Some(trust));
        Ok(Poll::Anchored(anchor, head))
    }
}

/// Whether the server refused the credentials, which no retry cures.
fn is_refused(error: &anyhow::Error) -> bool {
    let Some(Error::Refused { status, .. }) = error.downcast_ref() else { return false };
    matches!(status.as_u16(), 401 | 403)
}

pub(crate) async fn run(client: &Client, options: &Options, json: bool) -> Result<()> {
    let Polling { once, interval, metrics: address } = options.polling;
    ensure!(!interval.is_zero(), "--interval must be longer than 0");
    let delay_ms = options.max_delay.as_millis().try_into()?;
    if !once && interval >= options.max_delay {
        eprintln!(
            "cretoai: warning: --interval is not below the maximum delay, so gaps will result"
        );
    }
    let genesis = options.genesis.as_deref().map(read_genesis).transpose()?;
    let mut file = AnchorFile::open(&options.file)?;
    let root = genesis.map(|it| it.chain_id()).or(file.first.map(|first| first.anchor.chain_id));
    let mut monitor = Monitor { client, pin: options.pin, root, trust: None };
    let metrics = Arc::new(Metrics::default());
    file.last.iter().for_each(|last| metrics.anchored(last));
    if let Some(address) = address {
        Arc::clone(&metrics).serve(address).await?;
    }
    let mut projection_due_ms = 0;
    loop {
        // A deleted file's anchors are saved even while the server gives no new ones.
        file.reopen()?;
        let poll = timeout(POLL_TIMEOUT, monitor.poll(file.last.map(|it| it.anchor))).await;
        match poll.unwrap_or_else(|_| Err(anyhow!("the server is too slow"))) {
            Ok(Poll::Anchored(anchor, proof)) => {
                let (previous, line) = (file.last, file.append(anchor, unix_ms(), proof.as_ref())?);
                metrics.anchored(&line);
                print(describe(anchor, "anchored", json).as_bytes())?;
                if let Some(projection) = &options.audit
                    && line.seen_ms >= projection_due_ms
                    && let Some(bytes) = file.first.and_then(|first| projection.bytes(first, line))
                {
                    if !json {
                        print(projection.describe(bytes).as_bytes())?;
                    }
                    if let Some(warning) = Projection::warning(bytes) {
                        eprintln!("cretoai: warning: {warning}");
                    }
                    projection_due_ms = line.seen_ms + PROJECTION_INTERVAL_MS;
                }
                if let Some(why) = clocks::doubt(previous, line, delay_ms) {
                    let error = anyhow!(why).context(Incomplete("this anchor may leave a gap"));
                    if once && options.audit.is_some() {
                        return Err(error);
                    }
                    metrics.doubted();
                    eprintln!("cretoai: warning: {error:#}");
                }
            }
            Ok(Poll::Conflict(why, seen, proof)) => {
                let why = format!("conflict: {why}");
                let kept = file
                    .keep_conflict(&seen, unix_ms(), proof.as_ref())
                    .with_context(|| why.clone())?;
                bail!("{why}; the proofs are in {}", kept.display());
            }
            Err(error) if is_refused(&error) => {
                let why = "no anchor was taken; get a valid token with the role monitor";
                return Err(error.context(Incomplete(why)));
            }
            Err(error) if once => {
                return Err(error.context(Incomplete("no anchor was taken")));
            }
            Err(error) => {
                metrics.failed();
                client.prefer_next_server();
                eprintln!("cretoai: warning: no anchor was taken: {error:#}");
            }
        }
        if once {
            return Ok(());
        }
        sleep(interval).await;
    }
}

/// The line about an anchor.
pub(crate) fn describe(anchor: Anchor, verb: &str, json: bool) -> String {
    let (chain, hash) = (anchor.chain_id.to_string(), anchor.chain_hash.to_string());
    let (sequence, time) = (anchor.sequence.0, anchor.time_ms);
    let fields = json!({"chainId": chain, "sequence": sequence, "chainHash": hash, "timeMs": time});
    match time {
        _ if json => format!("{fields}\n"),
        0 => format!("{verb} the start of chain {chain}\n"),
        _ => format!("{verb} record {sequence} of {} with chain hash {hash}\n", date(time)),
    }
}
