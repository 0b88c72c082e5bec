//! The traits through which the routes read and write the ledger.
//!
//! Three kinds of server implement them. A node uses its own store. A *gateway*, the proxy in front
//! of the nodes, uses the matching responses of a *weak quorum* (enough nodes to include an honest
//! one). A *history reader* serves old data from the archive in a bucket, and has no writes.
//!
//! A *payload* is the bytes that a client submits, with an optional label (its *topic*) and a
//! validity window. An *entry* is a payload that holds a log event.
//!
//! A *decision* of the validators (voting nodes) orders payloads, and is stored as a *record* with
//! a number, its *sequence*. An ordered payload *executes*, that is, joins the ledger, unless it is
//! a duplicate or outside its validity. A [`Place`] is its position and that outcome.
//!
//! The records form a *chain*, which a signed *genesis* defines. A restore from a backup starts a
//! new chain that *continues* the old one. Nodes *prune* (delete) old records.
//!
//! An *epoch* is a period with a fixed set of validators. Its *end* is an `EpochStep`: the
//! certificate in which those validators sign the epoch's last state, and the next set. A verifier
//! follows these steps from the genesis to learn whose signatures count.
//!
//! Several methods that do no I/O still return a `Result`, because they fail while the server is
//! not ready. Handlers also call them as a check of readiness.

use crate::{
    backend::{
        binary_record::BinaryRecord,
        permit::{Demand, Permit},
        stale_read::StaleRead,
        submission::not_final,
    },
    http::error::ApiError,
};
use axum::http::StatusCode;
use cretoai_client::api::{EvidenceList, NodeStatus, Place, RecordPage, VertexView};
use cretoai_control::report::NodeReport;
use cretoai_entry::SourceList;
use cretoai_erasure::Masks;
use cretoai_intake::Rules;
use cretoai_search::{Found, Scan, Scanned, Search};
use cretoai_types::{
    CheckpointState, Epoch, EpochStep, Hash, Height, NodeId, Outcome, Payload, Proposal, Receipt,
    Sequence, SignedGenesis, Topic, encode,
};
use cretoai_verify::anchor::RecordHeader;
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{
    FutureExt,
    future::{BoxFuture, join_all, ready},
};
use std::{num::NonZeroU64, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// The future that a method of a backend returns.
pub type BackendFuture<'a, T> = BoxFuture<'a, Result<T, ApiError>>;

/// The decided records as one request sees them: from a node's store, a weak quorum or a bucket.
pub trait ReadBackend: Send + Sync {
    /// Looks a payload up. With the end of its validity window, other records may be skipped.
    fn lookup(&self, id: Hash, valid_until_ms: Option<u64>) -> BackendFuture<'_, Located>;

    /// Returns the error for a payload that the caller may not read. It must equal that of
    /// [`Located::Absent`], so that the caller does not learn that the payload exists.
    fn hidden_payload(&self, id: Hash) -> BoxFuture<'_, ApiError> {
        ready(unknown_payload(self, &id)).boxed()
    }

    /// Searches the whole range of a search, or fails.
    fn search(&self, search: Search) -> BackendFuture<'_, Found>;

    /// Returns one page of a *scan*, a search whose page ends after a fixed number of examined
    /// entries, so that honest nodes return equal pages.
    fn scan(&self, scan: Scan) -> BackendFuture<'_, Scanned>;

    /// Returns true if a search may be served by scans where that is faster. A node must not do
    /// that, because gateways compare the pages of its searches.
    fn prefers_scans(&self) -> bool {
        false
    }

    /// Returns the first sequence that does not come from a bucket. Pages of earlier records end on
    /// a timer, and cost several round trips however few entries they have, so they are not
    /// requested in small steps. The default of 0 means that no record comes from a bucket.
    fn archived_before(&self) -> u64 {
        0
    }

    /// Returns true if the backend may lack a record that a weak quorum had two seconds ago.
    ///
    /// # Errors
    /// The backend is not ready.
    fn is_catching_up(&self) -> Result<bool, ApiError> {
        Ok(false)
    }

    /// Returns the state from which the backend would serve a read now, although it may be behind.
    /// By default, that is as old as its newest record.
    ///
    /// # Errors
    /// The read could return an entry that the server knows to be hidden.
    fn stale_read(&self) -> Result<StaleRead, ApiError> {
        let status = self.status();
        Ok(StaleRead { sequence: status.sequence, since_ms: status.time_ms })
    }

    /// Counts the entries of each *source*, a pair of topic and sender, that lie within the range,
    /// the topics and the sender of a search.
    fn sources(
        &self,
        search: Search,
        interval_ms: Option<NonZeroU64>,
    ) -> BackendFuture<'_, SourceList>;

    /// Returns the spans of entries that the admins have hidden by *erasure orders*, complete for
    /// the records from `from` on. The backend has applied them to all its results. The default is
    /// for a backend that hides nothing.
    fn masks(&self, _from: Sequence) -> BackendFuture<'_, Arc<Masks>> {
        ready(Ok(Arc::default())).boxed()
    }

    /// Returns true if an erasure order hides an entry of a topic, even one whose record is pruned.
    fn has_hidden_entries<'a>(&'a self, topic: &'a Topic) -> BackendFuture<'a, bool> {
        async move {
            Ok(self
                .masks(self.first()?)
                .await?
                .topics(1..=u64::MAX)
                .any(|hidden| hidden == topic.as_str()))
        }
        .boxed()
    }

    /// Returns a payload's receipt, the offline proof of its outcome. The receipt may leave out the
    /// changes of *epoch* (a period with a fixed set of validators) that [`Self::epochs`] returns.
    fn receipt(&self, id: Hash) -> BackendFuture<'_, Box<Receipt>>;

    /// Returns the proposal that the validators voted on for a record, unless it is pruned.
    fn proposal(&self, sequence: Sequence) -> BackendFuture<'_, Option<Proposal>>;

    /// Returns one page of an extract, the proof of all entries of a topic in a period.
    fn extract_page(&self, scope: Scope, cursor: Cursor) -> BackendFuture<'_, Page>;

    /// Returns the genesis of a chain that this one continues, if the server has it.
    fn older_genesis(&self, chain_id: Hash) -> BackendFuture<'_, Option<SignedGenesis>>;

    /// Returns the ends of the epochs of a chain that this one continues, if the server has its
    /// certificates. The limits of [`Self::epochs`] apply.
    fn older_epochs(
        &self,
        _chain_id: Hash,
        _from: Epoch,
    ) -> BackendFuture<'_, Option<Vec<EpochStep>>> {
        ready(Ok(None)).boxed()
    }

    /// Returns the header of the record that leads to `end`, which is the last state of an epoch of
    /// the chain `chain_id`. A server keeps it when it deletes the record.
    fn epoch_end_record(
        &self,
        _chain_id: Hash,
        _end: CheckpointState,
    ) -> BackendFuture<'_, Option<RecordHeader>> {
        ready(Ok(None)).boxed()
    }

    /// Returns records in order, starting at `from`: at most `limit`, and none after the one that
    /// brings them to [`crate::PAGE_PAYLOADS`]. With a topic, records without such payloads are
    /// skipped.
    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> BackendFuture<'_, RecordPage>;

    /// Returns the records of [`Self::records`], for all topics, in the binary form that gateways
    /// stream.
    fn binary_records(&self, from: Sequence, limit: usize) -> BackendFuture<'_, Vec<BinaryRecord>> {
        let convert = |page: RecordPage| {
            let records: Option<_> = page.records.into_iter().map(BinaryRecord::of_view).collect();
            records.ok_or_else(|| ApiError::internal("a record is malformed"))
        };
        self.records(from, limit, None).map(move |page| convert(page?)).boxed()
    }

    /// Returns the first sequence from `from` on whose record is not before `time_ms` (Unix
    /// milliseconds). If there is none, it returns the one after the newest.
    fn first_since(&self, from: Sequence, time_ms: u64) -> BackendFuture<'_, Sequence>;

    /// Returns the sequence that ordered the vertex at this height of a lane. If none has yet, it
    /// returns the one after the newest. If the record was deleted, it returns any sequence before
    /// the first one that is kept.
    ///
    /// Each validator packs payloads into blocks, its *vertices*, which form its *lane*.
    fn ordered(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Sequence>;

    /// Returns the vertex at this height of a lane, if a record that is kept ordered it.
    fn vertex(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Option<VertexView>>;

    /// Returns the signed genesis of the chain, in its canonical encoding.
    ///
    /// # Errors
    /// The reason why no client is served now.
    fn genesis(&self) -> Result<Vec<u8>, ApiError>;

    /// Returns the ends of the epochs from `from` on: at most [`EPOCHS_BYTES`], but at least one if
    /// there is one.
    fn epochs(&self, from: Epoch) -> BackendFuture<'_, Vec<EpochStep>>;

    /// Returns the first sequence that this server has: 1, or the one after the end of the chain
    /// that this one continues, or the first one that is not pruned.
    ///
    /// # Errors
    /// The reason why no client is served now.
    fn first(&self) -> Result<Sequence, ApiError>;

    /// Returns the first sequence that this server keeps, if the chain has older ones. At a node
    /// this differs from `first` after a restore: a node that joined then starts after 1, but has
    /// pruned nothing.
    ///
    /// # Errors
    /// The reason why no client is served now.
    fn pruned(&self) -> Result<Option<Sequence>, ApiError> {
        Ok(Some(self.first()?).filter(|first| first.0 > 1))
    }

    /// Returns the error for a record before `first`.
    fn pruned_error(&self, field: &'static str, first: Sequence) -> ApiError {
        ApiError::pruned(field, first)
    }

    /// Returns the error for a reader that must not skip the record that [`Found::unreadable`]
    /// names.
    fn unreadable_error(&self, sequence: u64) -> ApiError {
        let detail = format!("record {sequence} is damaged here");
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unreadable", detail)
            .fix("ask another server, or search without from to skip the record")
            .retry_after_ms(1_000)
    }

    /// Subscribes to the newest sequence. The value becomes `None` once the server stops.
    ///
    /// # Errors
    /// The reason why no client is served now.
    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError>;

    /// Returns the server's status report.
    fn status(&self) -> NodeStatus;

    /// Returns [`Self::status`] together with the fields that only nodes report.
    fn report(&self) -> NodeReport {
        self.status().into()
    }
}

/// Submissions, and the state that only a server of the running chain has.
pub trait WriteBackend: Send + Sync {
    /// Returns the time against which the validity of a payload that arrives now is checked, in
    /// Unix milliseconds. It is never before the newest record.
    ///
    /// # Errors
    /// The reason why no client is served now.
    fn time_ms(&self) -> Result<u64, ApiError>;

    /// Returns true if no later decision can execute this payload. The clock cannot tell that: a
    /// decision has the time of its proposal, which may be from before the quorum was lost.
    fn is_too_late(&self, payload: Payload) -> BackendFuture<'_, bool>;

    /// Accepts a payload, and waits for its outcome at most `wait`.
    fn submit(&self, payload: Payload, wait: Duration) -> BackendFuture<'_, Submitted>;

    /// Accepts payloads that came together, and returns for each what [`Self::submit`] would. The
    /// results have the order of the payloads.
    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        wait: Duration,
    ) -> BoxFuture<'_, Vec<Result<Submitted, ApiError>>> {
        join_all(payloads.into_iter().map(|payload| self.submit(payload, wait))).boxed()
    }

    /// Submits entries in order, and returns their ids once all executed. Fails after `timeout`.
    fn commit<'a>(
        &'a self,
        payloads: &'a [Payload],
        timeout: Duration,
    ) -> BackendFuture<'a, Vec<Hash>> {
        resubmit_until_final(self, payloads, timeout).boxed()
    }

    /// Checks that the caller may submit new payloads, so that a refused batch is not decoded.
    ///
    /// # Errors
    /// The error that [`Self::submit_all`] would return for each of them.
    fn admit_payloads(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Checks that the caller may start an *intake* request (the events of a log shipper), so that
    /// a refused one is not decoded.
    ///
    /// # Errors
    /// The server is overloaded.
    fn admit_entries(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Waits until a decoded intake request may submit all its entries, and returns the permit
    /// through which it submits them in groups (*windows*). A backend without a queue returns no
    /// permit, and gets each window through [`Self::commit`].
    fn admit_request(&self, _demand: Demand) -> BackendFuture<'_, Option<Box<dyn Permit>>> {
        ready(Ok(None)).boxed()
    }

    /// Returns how long a small intake request for this topic may wait to share a decision with
    /// others.
    fn linger(&self, _topic: &Topic) -> Duration {
        Duration::ZERO
    }

    /// Returns the intake's *rules*, the configuration of how the events of each topic are split
    /// and stored. They also name the topics that are reserved for the intake.
    fn intake_rules(&self) -> Option<Rules>;

    /// Returns true if a gateway may write its entries here, with the header [`crate::RELAYED`].
    fn accepts_relayed_entries(&self) -> bool {
        false
    }

    /// Returns the memory that a payload takes here beside its own bytes while its client waits.
    fn overhead(&self) -> usize {
        0
    }

    /// Counts a refused submission.
    fn count_rejection(&self) {}

    /// Returns the id of a payload that was valid only before the chain was restored from a backup.
    /// A payload's id is a hash that includes the chain's id, so that payload has its id from the
    /// older chain. Returns `None` for any other payload.
    fn older_id<'a>(&'a self, payload: &'a Payload) -> BackendFuture<'a, Option<Hash>>;

    /// Returns proofs that validators broke a rule, at most `count` from number `first` on.
    fn evidence(&self, first: usize, count: usize) -> BackendFuture<'_, EvidenceList>;

    /// Returns the client of the *archiver*, the process that copies records to the bucket. It also
    /// serves the log of *anchors*, the record hashes that outside witnesses have signed.
    fn anchor_log(&self) -> Option<&cretoai_client::Server> {
        None
    }
}

/// The pause before payloads that have not executed are submitted again.
const BACKOFF: Duration = Duration::from_millis(50);

/// Implements [`WriteBackend::commit`] by repeating [`WriteBackend::submit_all`].
pub(crate) async fn resubmit_until_final<B: WriteBackend + ?Sized>(
    ledger: &B,
    payloads: &[Payload],
    timeout: Duration,
) -> Result<Vec<Hash>, ApiError> {
    let mut ids = vec![None; payloads.len()];
    resubmit(ledger, payloads, &mut ids, timeout).await
}

/// Submits the payloads that have no id in `ids`, and enters each id when its payload executes.
///
/// Repeats that until all have executed or `timeout` has passed. Any error but a 429 ends it at
/// once.
pub(crate) async fn resubmit<B: WriteBackend + ?Sized>(
    ledger: &B,
    payloads: &[Payload],
    ids: &mut [Option<Hash>],
    timeout: Duration,
) -> Result<Vec<Hash>, ApiError> {
    let deadline = Instant::now() + timeout;
    loop {
        let pending = payloads.iter().zip(&*ids).filter(|(_, id)| id.is_none());
        let pending: Vec<Payload> = pending.map(|(payload, _)| payload.clone()).collect();
        let wait = deadline.saturating_duration_since(Instant::now());
        let results = ledger.submit_all(pending, wait).await;

        for (slot, result) in ids.iter_mut().filter(|id| id.is_none()).zip(results) {
            match result {
                Ok(Submitted { id, progress: Progress::Ordered(position) })
                    if matches!(
                        position.outcome,
                        Outcome::Executed | Outcome::Duplicate { .. }
                    ) =>
                {
                    *slot = Some(id);
                }
                Err(error) if error.status() != StatusCode::TOO_MANY_REQUESTS => return Err(error),
                // After a 429, or an outcome that stored nothing, the next round submits it again.
                _ => {}
            }
        }

        if let Some(all) = ids.iter().copied().collect() {
            return Ok(all);
        }
        if Instant::now() + BACKOFF >= deadline {
            return Err(not_final());
        }
        sleep(BACKOFF).await;
    }
}

/// The backends of one request.
#[derive(Clone)]
pub struct Backends {
    /// The backend of the read routes.
    pub reads: Arc<dyn ReadBackend>,
    /// The backend of the write routes.
    pub writes: Arc<dyn WriteBackend>,
}

impl Backends {
    /// Uses one value for both reads and writes.
    pub fn of(backend: impl ReadBackend + WriteBackend + 'static) -> Self {
        let backend = Arc::new(backend);
        Self { reads: backend.clone(), writes: backend }
    }
}

/// The result of [`ReadBackend::lookup`].
#[derive(Clone, Debug)]
pub enum Located {
    /// The backend knows the payload.
    Found(Lookup),
    /// The payload is not in the records that were searched. The error says where those start.
    Absent(ApiError),
}

impl Located {
    /// Returns the state of the payload, unless it is absent.
    #[must_use]
    pub fn found(self) -> Option<Lookup> {
        match self {
            Self::Found(lookup) => Some(lookup),
            Self::Absent(_) => None,
        }
    }

    /// Returns the state of the payload, or the error for an absent one.
    pub(crate) fn required(self) -> Result<Lookup, ApiError> {
        match self {
            Self::Found(lookup) => Ok(lookup),
            Self::Absent(error) => Err(error),
        }
    }
}

/// Returns the error for a payload that is in none of a backend's records.
pub fn unknown_payload(backend: &(impl ReadBackend + ?Sized), id: &Hash) -> ApiError {
    let unknown = ApiError::unknown_payload(id);
    // The error says why older records were not searched: the server has pruned them, or it joined
    // after a restore and never had them.
    match (backend.pruned(), backend.first()) {
        (Ok(Some(first)), _) => unknown.possibly_pruned(first),
        (_, Ok(first)) if first > Sequence(1) => unknown.without_chain_start(first),
        _ => unknown,
    }
}

/// Selects the ends of the epochs from `from` on that fit into `bytes`, and at least one.
pub fn epoch_page<'a>(
    all: impl Iterator<Item = &'a EpochStep>,
    from: Epoch,
    bytes: usize,
) -> Vec<EpochStep> {
    let mut total_bytes = 0;
    let fits = |step: &&EpochStep| {
        let is_first = total_bytes == 0;
        total_bytes += encode(*step).len();
        is_first || total_bytes <= bytes
    };
    all.skip(usize::try_from(from.0).unwrap_or(usize::MAX)).take_while(fits).cloned().collect()
}

/// The most bytes in a response with several ends of epochs.
pub const EPOCHS_BYTES: usize = 512 << 10;

/// A payload that the backend has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Submitted {
    /// The payload's id.
    pub id: Hash,
    /// The progress of the payload while its client waited.
    pub progress: Progress,
}

/// The progress of a submission within the time that its client waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// No decision ordered it yet.
    Pending,
    /// A decision ordered this copy. Another one may have executed before.
    Ordered(Place),
    /// The server has given the payload up, and no longer waits for it. A decision may order it all
    /// the same.
    Abandoned,
}

/// The state of a payload. A payload that waits to be ordered again is pending, even if it was
/// ordered before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The payload was accepted and is not ordered yet.
    Pending,
    /// The payload was ordered, and does not wait to be ordered again.
    Final {
        /// The payload's position and outcome.
        place: Place,
        /// The payload itself.
        payload: Payload,
    },
    /// The payload was ordered, and its bytes are not available. If it executed, an erasure order
    /// hides it.
    Void(Place),
}

impl Lookup {
    /// Returns the position at which the payload executed, also if it is hidden.
    #[must_use]
    pub fn execution(&self) -> Option<Place> {
        let (Self::Final { place: position, .. } | Self::Void(position)) = self else {
            return None;
        };
        (position.outcome == Outcome::Executed).then_some(*position)
    }
}
