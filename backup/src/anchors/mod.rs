//! The witnessed log of anchors: an RFC 6962 tree in the bucket, which C2SP witnesses cosign.
//!
//! A log is named after the chain that started it, so a drill or clone gets its own. It belongs to
//! the chain of its last leaf, and passes to a restored chain only by a takeover. If it or its key
//! is lost, a log with the next number replaces it.
//!
//! A takeover needs every leaf, and create-only writes hold only within one bucket. So a chain that
//! is restored from a replica starts a log of its own, whose name the witnesses know already.

mod entry;
mod log;
mod offline;
mod origin;
mod range;
mod serve;
mod tree;
mod witness;

use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::signature::Ed25519KeyPair;
use cretoai_bucket::repository::Repository;
use cretoai_types::Hash;
use cretoai_verify::anchor::{Anchor, Witness};
use futures::future::{join_all, try_join_all};
use log::{Log, verifier_key};
pub use offline::{LogReport, check, export};
use origin::Origin;
pub use range::Query;
use serde::Serialize;
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use tokio::{
    sync::RwLock,
    time::{Duration, Instant},
};
use witness::{Client, LongerLog};

/// How long the earlier logs are cached. After a failover their leaves, cosignatures and keys may
/// still replicate, in any order and at any time.
const EARLIER_TTL: Duration = Duration::from_secs(60);

/// The other logs of the lineage, newest first.
struct EarlierLogs {
    logs: Vec<Log>,
    read_at: Instant,
}

/// The progress of anchoring.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AnchorStatus {
    /// The log's verifier key, whose name is its origin. Witnesses and auditors need it.
    pub key: Option<String>,
    /// When every witness last cosigned an anchor, in Unix seconds.
    pub witnessed_at: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// Returns the verifier key of a log that is yet to start under this name.
///
/// # Errors
/// The name is invalid or in use, or the bucket failed.
pub async fn future_key(repository: &Repository, name: &str, seed: &[u8; 32]) -> Result<String> {
    Origin::check_unused(repository, name, None).await?;
    Ok(verifier_key(name, &Ed25519KeyPair::from_seed_unchecked(seed)?)?.to_string())
}

/// Appends anchors, and collects their cosignatures.
pub struct Anchorer {
    repository: Repository,
    key: Arc<Ed25519KeyPair>,
    witnesses: Vec<Client>,
    take_over_from: Option<Hash>,
    origin_number: u32,
    origin_name: Option<String>,
    lineage: OnceLock<Vec<Hash>>,
    /// Present once a reader has needed them.
    earlier: tokio::sync::Mutex<Option<Arc<EarlierLogs>>>,
    /// Why the settings allow no anchoring.
    invalid: Option<String>,
    log: RwLock<Option<Log>>,
    /// Whether the witnesses have to be asked for their size before the next leaf is appended.
    needs_probe: AtomicBool,
    status: Mutex<AnchorStatus>,
}

impl Anchorer {
    /// `seed` is the log's Ed25519 key. `take_over_from` is the chain that writes the log which
    /// this one is to continue.
    ///
    /// # Errors
    /// A witness lacks a valid URL.
    pub fn new(
        repository: Repository,
        seed: &[u8; 32],
        witnesses: &[Witness],
        take_over_from: Option<Hash>,
    ) -> Result<Self> {
        Ok(Self {
            repository,
            key: Arc::new(Ed25519KeyPair::from_seed_unchecked(seed)?),
            witnesses: witnesses.iter().map(Client::new).collect::<Result<_>>()?,
            take_over_from,
            origin_number: 1,
            origin_name: None,
            lineage: OnceLock::new(),
            earlier: tokio::sync::Mutex::default(),
            invalid: None,
            log: RwLock::default(),
            needs_probe: AtomicBool::new(true),
            status: Mutex::default(),
        })
    }

    /// Uses the log with this number, which replaces those with lower ones. The first has 1.
    #[must_use]
    pub fn with_origin_number(self, number: u32) -> Self {
        Self { origin_number: number.max(1), ..self }
    }

    /// Names the log that this chain starts. It then takes over only a log of that name.
    #[must_use]
    pub fn with_origin_name(self, origin_name: Option<String>) -> Self {
        Self { origin_name, ..self }
    }

    /// One that only reports why its settings are invalid, so that archiving can go on.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn invalid(repository: Repository, why: String) -> Result<Self> {
        Ok(Self { invalid: Some(why), ..Self::new(repository, &[0; 32], &[], None)? })
    }

    pub(crate) fn status(&self) -> MutexGuard<'_, AnchorStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the log of a chain, once. `lineage` has the chains that it continues, oldest
    /// first, and then its own.
    ///
    /// # Errors
    /// The bucket failed, the log has another key or was replaced, or there is no log to take over.
    pub async fn open(&self, lineage: &[Hash]) -> Result<()> {
        if let Some(why) = &self.invalid {
            bail!("{why}");
        }
        if self.log.read().await.is_some() {
            return Ok(());
        }
        let (&own, older) = lineage.split_last().context("the lineage is empty")?;
        let number = self.origin_number;
        // A new number may follow a takeover whose log is gone.
        let (mut found, mut is_taken) = (None, number > 1);
        let open = |chain| Log::open(&self.repository, Origin { chain, number }, self.key.clone());
        for &chain in older {
            let log = match (open(chain).await, &self.origin_name) {
                // Damage to the other region's log must not stop this one.
                (Err(error), Some(name)) => {
                    let stored = Origin { chain, number }.stored_name(&self.repository).await?;
                    let is_outage = error.is::<object_store::Error>()
                        || error.downcast_ref().is_some_and(cretoai_bucket::BackupError::is_outage);
                    if is_outage || stored.as_ref() == Some(name) {
                        return Err(error);
                    }
                    tracing::warn!(%error, %chain, "cannot read the log of an earlier chain");
                    continue;
                }
                (log, _) => log?,
            };
            let is_foreign = self.origin_name.as_ref().is_some_and(|it| it != log.public.name());
            if is_foreign && log.writer() != Some(own) {
                continue;
            }
            if self.take_over_from.is_some() {
                log.check_whole().await?;
            }
            let Some(writer) = log.writer() else { continue };
            is_taken = true;
            if writer == own || Some(writer) == self.take_over_from {
                found = Some(log);
                break;
            }
        }
        if let Some(from) =
            self.take_over_from.filter(|_| found.is_none() && self.origin_name.is_none())
        {
            ensure!(is_taken, "no chain that this one continues has a log under this prefix");
            // This is a drill with a copy of a restored cluster's settings.
            tracing::warn!(%from, "that chain writes no log to take over; using a new origin");
        }
        let mut log = match found {
            Some(log) => log,
            None => open(own).await?,
        };
        let origins = Origin::list(&self.repository, &[log.origin.chain, own]).await?;
        if let Some(newer) = origins.first().filter(|origin| origin.number > number) {
            bail!("{newer} has replaced this log; set the origin number to {}", newer.number);
        }
        if let Some(name) = self.origin_name.as_ref().filter(|it| *it != log.public.name()) {
            if log.origin.stored_name(&self.repository).await?.is_some() {
                tracing::warn!(name, "the log keeps its name until the origin number is raised");
            } else {
                Origin::check_unused(&self.repository, name, Some(log.origin)).await?;
                log.public = verifier_key(name, &self.key)?;
            }
        }
        log.check_whole().await?;
        log.register_key().await?;
        try_join_all(self.witnesses.iter().map(|witness| witness.check_stored(&log))).await?;
        tracing::info!(key = %log.public, "opened the anchor log");
        self.status().key = Some(log.public.to_string());
        self.lineage.get_or_init(|| lineage.to_vec());
        *self.log.write().await = Some(log);
        Ok(())
    }

    /// Appends an anchor, and stores the cosignatures of the witnesses that respond.
    ///
    /// # Errors
    /// The bucket or a witness failed, or another chain has taken the log over.
    pub async fn anchor(&self, anchor: Anchor, now_ms: u64) -> Result<()> {
        let closed = "the anchor log is not open";
        let mut guard = self.log.write().await;
        let log = guard.as_mut().context(closed)?;
        if self.needs_probe.load(Relaxed)
            && let Err(error) = self.probe(log).await
        {
            // The lost objects may return as packs, which only opening the log reads.
            *guard = None;
            return Err(error);
        }
        let index = log.append(anchor, now_ms, self.take_over_from).await?;
        let guard = guard.downgrade();
        let log = guard.as_ref().context(closed)?;
        let results = join_all(self.witnesses.iter().map(|it| it.cosign(log))).await;
        drop(guard);
        let mut failures = results.iter().filter_map(|result| result.as_ref().err());
        self.needs_probe.store(failures.any(anyhow::Error::is::<LongerLog>), Relaxed);
        let lines = results.iter().flatten().flatten().cloned().collect();
        let mut guard = self.log.write().await;
        let log = guard.as_mut().context(closed)?;
        log.add_cosignatures(index, lines).await?;
        if results.iter().all(|it| matches!(it, Ok(Some(_)))) {
            self.status().witnessed_at = Some(now_ms / 1000);
        }
        log.pack().await?;
        let errors: Vec<_> =
            results.into_iter().filter_map(Result::err).map(|it| format!("{it:#}")).collect();
        ensure!(errors.is_empty(), errors.join("; "));
        Ok(())
    }

    /// Shows the witnesses the log as it is, and fails if one has seen a longer one. A witness that
    /// does not respond shows nothing, and must not stop anchoring.
    async fn probe(&self, log: &mut Log) -> Result<()> {
        log.catch_up().await?;
        let log = &*log;
        let results = join_all(self.witnesses.iter().map(|witness| witness.cosign(log))).await;
        for result in results {
            match result {
                Err(error) if error.is::<LongerLog>() => return Err(error),
                Ok(None) => bail!("the anchor log has grown since it was read; reading it again"),
                _ => {}
            }
        }
        Ok(())
    }

    /// One page of the anchors around a period, and the cursor of the next.
    ///
    /// # Errors
    /// The log has no such page yet, or the bucket failed.
    pub async fn page(&self, query: Query) -> Result<(String, Option<usize>)> {
        let mut cached: Option<Arc<EarlierLogs>> = None;
        loop {
            let guard = self.log.read().await;
            let log = guard.as_ref().context("the anchor log is not open")?;
            let (number, is_before) = (self.origin_number, query.precedes(log).await?);
            let is_named = log.is_named();
            let needs_earlier =
                is_before || ((number > 1 || is_named) && query.first_pack(log) == 0);
            if needs_earlier && cached.is_none() {
                // Reading the earlier logs is slow, and must not block appends. The log may grow
                // meanwhile, so the second pass evaluates the query again.
                let origin = log.origin;
                drop(guard);
                cached = Some(self.earlier_logs(origin, is_named, query).await?);
                continue;
            }
            let cached = cached.filter(|_| needs_earlier);
            let mut earlier = Vec::from_iter(cached.iter().flat_map(|cached| &cached.logs));
            // A verifier of 0.3 reads one range, and may have the policy of this chain's first log.
            earlier.retain(|log| is_before || is_named || log.origin.number < number);
            return range::page(&range::select(log, earlier, query).await?, query).await;
        }
    }

    /// Only a first page renews the cache, because a cursor is a position among the logs.
    async fn earlier_logs(
        &self,
        current: Origin,
        is_named: bool,
        query: Query,
    ) -> Result<Arc<EarlierLogs>> {
        let mut cache = self.earlier.lock().await;
        if let Some(cached) = &*cache
            && (query.cursor.is_some() || cached.read_at.elapsed() < EARLIER_TTL)
        {
            return Ok(Arc::clone(cached));
        }
        let (lineage, mut logs) = (self.lineage.get().context("no lineage is known")?, Vec::new());
        for origin in Origin::list(&self.repository, lineage).await? {
            let is_earlier = origin.number <= current.number || is_named;
            if origin != current && is_earlier {
                logs.extend(Log::open_earlier(&self.repository, origin, self.key.clone()).await?);
            }
        }
        let read = Arc::new(EarlierLogs { logs, read_at: Instant::now() });
        *cache = Some(Arc::clone(&read));
        Ok(read)
    }
}
