//! The consensus log writes each turn of the engine as one batch, and recovers the engine's state.

mod leftovers;
mod log;
mod proofs;
mod recover;
mod snapshot;
mod vertices;
mod votes;

use crate::{
    chain::{Chain, backfill::BackfillState, evidence::EvidenceLog, signer::Signer},
    db::Database,
    proofs::Proofs,
    read::History,
    reclaim::Reclaimer,
    sealed::Segments,
    tail::{Tail, recent::RecentPayloads},
    topics::TopicIndex,
    write::RecordWriter,
};
use proofs::{Range, Sweep};
use snapshot::States;
use std::sync::{Arc, Mutex};

/// The engine's side of a store: it makes turns durable, and recovers their state after a restart.
pub struct ConsensusLog {
    db: Arc<Database>,
    chain: Arc<Chain>,
    backfill: Arc<BackfillState>,
    signer: Arc<Signer>,
    evidence: Arc<EvidenceLog>,
    tail: Arc<Tail>,
    recent: Arc<RecentPayloads>,
    segments: Arc<Segments>,
    proofs: Arc<Proofs>,
    topics: Arc<TopicIndex>,
    history: Arc<History>,
    records: Arc<RecordWriter>,
    reclaimer: Arc<Reclaimer>,
    /// The records since the newest kept proof. `None` until they are first counted.
    range: Mutex<Option<Range>>,
    /// How far the commit certificates below the stable checkpoint have been deleted.
    sweep: Mutex<Sweep>,
    /// The candidates for the next snapshot.
    states: Mutex<States>,
}

impl ConsensusLog {
    #[expect(clippy::too_many_arguments, reason = "the arguments list all that it may touch")]
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        backfill: &Arc<BackfillState>,
        signer: &Arc<Signer>,
        evidence: &Arc<EvidenceLog>,
        tail: &Arc<Tail>,
        recent: &Arc<RecentPayloads>,
        segments: &Arc<Segments>,
        proofs: &Arc<Proofs>,
        topics: &Arc<TopicIndex>,
        history: &Arc<History>,
        records: &Arc<RecordWriter>,
        reclaimer: &Arc<Reclaimer>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            backfill: Arc::clone(backfill),
            signer: Arc::clone(signer),
            evidence: Arc::clone(evidence),
            tail: Arc::clone(tail),
            recent: Arc::clone(recent),
            segments: Arc::clone(segments),
            proofs: Arc::clone(proofs),
            topics: Arc::clone(topics),
            history: Arc::clone(history),
            records: Arc::clone(records),
            reclaimer: Arc::clone(reclaimer),
            range: Mutex::default(),
            sweep: Mutex::default(),
            states: Mutex::default(),
        }
    }
}
