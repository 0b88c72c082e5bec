//! Encodes stored records for peers and backups.

pub(crate) mod export;
pub(crate) mod fetch;
pub(crate) mod history;

use crate::{
    chain::{Chain, evidence::EvidenceLog},
    db::Database,
    proofs::Proofs,
    read::History,
    sealed::Segments,
};
use export::Exporter;
use std::sync::Arc;

/// Responds to the requests of peers that catch up, backfill or heal.
pub struct PeerServer {
    db: Arc<Database>,
    chain: Arc<Chain>,
    evidence: Arc<EvidenceLog>,
    segments: Arc<Segments>,
    proofs: Arc<Proofs>,
    history: Arc<History>,
    exporter: Arc<Exporter>,
}

impl PeerServer {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        evidence: &Arc<EvidenceLog>,
        segments: &Arc<Segments>,
        proofs: &Arc<Proofs>,
        history: &Arc<History>,
        exporter: &Arc<Exporter>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            evidence: Arc::clone(evidence),
            segments: Arc::clone(segments),
            proofs: Arc::clone(proofs),
            history: Arc::clone(history),
            exporter: Arc::clone(exporter),
        }
    }
}
