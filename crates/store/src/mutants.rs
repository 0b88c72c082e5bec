//! Switches that disable single safety checks, for mutation tests. The test of a store's life cycle
//! must detect each.

use crate::sync::lock;
use std::sync::Mutex;

/// A deliberately introduced bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The size limit counts every byte on the disk.
    LimitCountsGarbage,
    /// The size limit counts votes and proofs that the chain has deleted since it measured them.
    LimitCountsOldVotes,
    /// The size limit deletes records although sealing the tail would meet it.
    LimitSkipsSealing,
    /// The size limit deletes records although compressing the rows of ids would meet it.
    LimitSkipsCompression,
    /// No status says why pruning waits.
    WaitUnreported,
    /// A lost id file fails the lookups of payloads that cannot be in its records.
    GapFailsEveryLookup,
    /// A lookup with a validity passes over every lost id file.
    GapHidesPayloads,
    /// An id file from a replay also lists the payloads that did not execute.
    ReplayListsAllOutcomes,
    /// A segment whose replay fails is not written again with the encoder's checks.
    SealNeverChecks,
    /// A repair writes sealed records as rows.
    RepairExpandsSegments,
    /// A repair forgets the recent payloads of sealed records.
    RepairForgetsRecent,
    /// A verification asks for a repair although a start heals the store.
    VerifyAlwaysAsksForRepair,
    /// The certificates of fetched ranges stay although checkpoints cover them.
    CoveredCertificatesStay,
}

static PLANTED: Mutex<Option<Mutant>> = Mutex::new(None);

/// Enables a mutant in all stores of this process. `None` restores the correct behaviour.
pub fn plant(mutant: Option<Mutant>) {
    *lock(&PLANTED) = mutant;
}

pub(crate) fn is_planted(mutant: Mutant) -> bool {
    *lock(&PLANTED) == Some(mutant)
}
