//! The durable state of a node, in RocksDB and in files beside it.
//!
//! [`Storage`] opens a store and owns its components. Each component has one job, and its fields
//! list everything that it may touch. A module uses only those in the rows below its own:
//!
//! ```text
//! tools                      Stopped: verify and repair the store of a stopped node
//! transfer                   Backfill, Healing, SegmentImport: import older records
//! storage                    Storage: opens the database and connects the components
//! retention                  Pruner, RecordDeleter, SizeLimit, ArchiveGuard
//! consensus   maintenance    ConsensusLog | Sealer, SegmentMerger, Scrubber, Orphans
//! serve   verify   erasure   PeerServer, Exporter | Verifier | ErasureOrders
//! read    write    reclaim   History | RecordWriter, Restore | Reclaimer
//! proofs  ids      topics    Proofs | IdIndex, IdFileBuilder | TopicIndex
//! tail    sealed             Tail, RecentPayloads | Segments, SegmentWriter
//! chain   format1            Chain, Signer, EvidenceLog, BackfillState | Format1Store
//! db                         Database: reads, ordered writes, damage
//! recovery                   checks the WAL and the MANIFEST before RocksDB opens them
//! schema                     column families, keys and format numbers
//! ```
//!
//! One turn of the engine is one write batch, and a crash keeps a prefix of the batches. New
//! records lie in the *tail*. From protocol 2 on, certified records are *sealed* into segment
//! files. Retention deletes the oldest records from either.

/// Returns true if a mutation test has disabled this safety check.
#[cfg(feature = "mutants")]
macro_rules! planted {
    ($mutant:ident) => {
        $crate::mutants::is_planted($crate::mutants::Mutant::$mutant)
    };
}

/// Without the feature `mutants`, no safety check can be disabled.
#[cfg(not(feature = "mutants"))]
macro_rules! planted {
    ($mutant:ident) => {
        false
    };
}

mod chain;
mod consensus;
mod db;
mod erasure;
mod error;
mod format1;
mod ids;
mod maintenance;
mod metrics;
#[cfg(feature = "mutants")]
pub mod mutants;
mod proofs;
mod read;
mod reclaim;
mod recovery;
mod retention;
mod schema;
mod sealed;
mod serve;
mod storage;
#[doc(hidden)]
pub mod sync;
mod tail;
mod tools;
mod topics;
mod transfer;
mod verify;
mod write;

pub use chain::{
    Chain,
    backfill::BackfillState,
    base::Base,
    evidence::{Counted, EvidenceLog},
    lineage::Progress,
    signer::Signer,
};
pub use consensus::ConsensusLog;
pub use cretoai_ledger::{Decided, OrderedVertex, Receipted};
pub use db::{
    Database,
    background::run_nicer,
    flags::Flag,
    options::{StorageOptions, own_write_buffer},
    space::FamilySize,
};
pub use erasure::ErasureOrders;
pub use error::StorageError;
pub use format1::{Decision, Format1Store};
pub use ids::IdIndex;
pub use maintenance::{orphans::Orphans, scrub::Scrubber, sealer::Sealer};
pub use metrics::StoreMetrics;
pub use proofs::Proofs;
pub use read::History;
pub use reclaim::{Reclaimer, sizes::Sizes};
pub use recovery::{
    files::{length_of, numbered},
    power_loss::TornTail,
};
pub use retention::{
    Pruner, Retention, RetentionHold,
    clock::RetentionClock,
    wait::PruningWait,
    watermark::{ArchiveGuard, Watermark},
};
pub use schema::{
    FORMAT,
    rows::{Finalized, Location, StoredRecord},
};
pub use sealed::{Segments, catalog::OpenSegment, settings::Sealing};
pub use serve::{
    PeerServer,
    export::{Exporter, Signatures},
    fetch::{MAX_BLOCK_BYTES, fits_frame},
};
pub use storage::Storage;
pub use tail::{Tail, lanes::VertexMetadata, page_cache::Released};
pub use tools::{
    offline::Stopped,
    peers::{Others, Rebuilt},
};
pub use topics::TopicIndex;
pub use transfer::{
    backfill::Backfill,
    heal::Healing,
    importer::ImportError,
    range::{CertificateGap, PeerLacksRecords},
    segment_import::SegmentImport,
};
pub use verify::{MAX_FAULTS, Verified, Verifier};
pub use write::{import::Import, restore::Restore};
