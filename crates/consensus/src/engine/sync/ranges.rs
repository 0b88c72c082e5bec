//! Verifying the ranges of records that peers send, and queueing them for execution.
//!
//! A commit certificate proves only the proposal of its own record. The vertex ids and outcomes of
//! that record are the sender's claim until a later record names its chain hash. On a raised chain
//! only the newest queued record is in that state, so a checkpoint covers all up to its own.

use super::catch_up::{Compaction, Learnt};
use crate::{
    engine::{Engine, Now, ViolationKind, Write},
    message::{MAX_RECORDS, Range},
};
use cretoai_types::{
    Domain, Epoch, Hash, MAX_FOLLOWING, NodeId, Phase, Proof, Record, Sequence,
    mutants::{mutant, rule},
};

/// How far above the newest checkpoint a fast certificate may stand in for one. Receipts cannot use
/// it, so a peer that withheld checkpoints would leave these records without receipts for ever.
/// Correct nodes vote within the window, at most half of [`MAX_FOLLOWING`] on the fast path.
const MAX_FAST_RECORDS: u64 = MAX_FOLLOWING as u64 * 5 / 8;

impl Engine {
    /// Takes the ranges that continue the newest record here, or put records under a checkpoint.
    pub(in crate::engine) fn receive_ranges(
        &mut self,
        now: Now,
        from: NodeId,
        epoch: Epoch,
        ranges: Vec<Range>,
    ) {
        // Only a node that was asked may answer: unrequested records could keep longer ranges away.
        if epoch != self.epoch.validators.epoch
            || !self.epoch.catch_up.takes_records(self.is_raised())
            || self.epoch.successor.is_some()
            || !self.epoch.catch_up.answering.contains(&from)
        {
            return;
        }
        let mut added = None;
        for range in ranges {
            match self.take_range(now, range) {
                Ok(Some(count)) => *added.get_or_insert(0) += count,
                Ok(None) => {}
                Err(kind) => {
                    self.violation(from, kind);
                    break;
                }
            }
        }
        let Some(added) = added else { return };
        let catch_up = &mut self.epoch.catch_up;
        catch_up.answering.clear();
        (catch_up.range, catch_up.asked) = (added, None);
        catch_up.compaction = Compaction::Unreported;
        // A peer keeps the others from their turn only while its responses are long.
        catch_up.unresponsive.retain(|peer| *peer != from && added >= MAX_RECORDS);
    }

    /// Returns how many new records a range has, or nothing if it is of no use.
    fn take_range(&mut self, now: Now, range: Range) -> Result<Option<usize>, ViolationKind> {
        let (executed, newest) = (self.chain.state.sequence, self.newest_record());
        let well_formed = range.records.len() <= MAX_RECORDS
            && range.records.iter().all(|r| r.proposal.cut.len() == self.epoch.lanes.len());
        let ends = range.records.first().zip(range.records.last()).filter(|_| well_formed);
        let (first, last) = ends.ok_or(ViolationKind::Malformed)?;
        let end = last.proposal.sequence;
        let is_checkpoint = matches!(range.proof, Proof::Checkpoint(_));
        let certifies =
            is_checkpoint && self.is_raised() && end > executed.max(self.epoch.catch_up.certified);
        let only_proves = end == executed && self.lacks_proof();
        if (end <= newest && !only_proves && !certifies) || first.proposal.sequence > newest.next()
        {
            return Ok(None);
        }
        let is_fast = matches!(&range.proof, Proof::Commit(it) if it.phase == Phase::Prepare);
        let checkpoint = self.stable_or_opening().max(self.epoch.catch_up.certified);
        let is_near = end.0.saturating_sub(checkpoint.0) <= MAX_FAST_RECORDS;
        let interval = self.epoch.validators.parameters.checkpoint_interval.max(1);
        let skips_checkpoint = end.0 / interval > newest.0 / interval;
        if is_fast && skips_checkpoint && !rule!(FastRangesUnbounded, is_near) {
            return Ok(None);
        }
        self.verify_range(&range, last)?;
        if only_proves {
            if last.chain_hash(&self.domain()) == self.chain.state.chain_hash {
                self.prove(executed, self.chain.state.chain_hash, range.proof.clone());
                self.persist(Write::Proof(executed, range.proof));
            }
            return Ok(None);
        }
        if self.is_raised() && !self.confirm_newest(&range.records) {
            return Ok(None);
        }
        let Range { mut records, proof } = range;
        records.retain(|record| record.proposal.sequence > newest);
        let added = records.len();
        if added > 1 || (certifies && newest > executed) {
            self.persist(Write::RangeProof(proof.clone()));
        }
        // A commit certificate does not prove the outcomes of its own record. Where they have to be
        // taken from others, that record waits until a later one proves it, unless it is the only
        // one: the next decision may need this node.
        records.pop_if(|last| {
            added > 1 && !is_checkpoint && !self.chain.can_judge(last.proposal.time_ms)
        });
        let catch_up = &mut self.epoch.catch_up;
        if !catch_up.has_records() {
            catch_up.learnt = now.at;
        }
        let learnt = |record| Learnt { record, proof: None, vertices: Vec::new() };
        catch_up.records.extend(records.into_iter().map(learnt));
        if let Some(last) = catch_up.records.iter_mut().rfind(|learnt| learnt.sequence() == end) {
            last.proof = Some(proof);
        }
        if is_checkpoint || mutant!(UnsignedUnderCommit) {
            catch_up.certified = catch_up.certified.max(end);
        }
        Ok(Some(added))
    }

    fn verify_range(&self, range: &Range, last: &Record) -> Result<(), ViolationKind> {
        let domain = self.domain();
        let about = match &range.proof {
            Proof::Commit(certificate) => {
                (certificate.sequence, certificate.digest)
                    == (last.proposal.sequence, last.proposal.digest(&domain))
            }
            Proof::Checkpoint(certificate) => {
                (certificate.state.sequence, certificate.state.chain_hash)
                    == (last.proposal.sequence, last.chain_hash(&domain))
            }
        };
        let (validators, verifier) = (&self.epoch.validators, &*self.config.verifier);
        if !about || range.proof.verify(self.config.chain_id, validators, verifier).is_err() {
            return Err(ViolationKind::InvalidSignature);
        }
        is_chain(&range.records, &domain).then_some(()).ok_or(ViolationKind::Malformed)
    }

    /// Checks the claims in the newest queued record against verified `records`. A false record is
    /// replaced, or dropped to be fetched again. Returns whether the queue still reaches `records`.
    fn confirm_newest(&mut self, records: &[Record]) -> bool {
        let domain = self.domain();
        let queue = &mut self.epoch.catch_up.records;
        let is_claimed = |newest: &&mut Learnt| {
            matches!(newest.proof, Some(Proof::Commit(_))) && !mutant!(ClaimedRecordCertified)
        };
        let Some(newest) = queue.back_mut().filter(is_claimed) else { return true };
        let of = |sequence| records.iter().find(|record| record.proposal.sequence == sequence);
        if let Some(proven) = of(newest.sequence()) {
            newest.record = proven.clone();
        } else if of(newest.sequence().next())
            .is_some_and(|next| next.proposal.prev != newest.record.chain_hash(&domain))
        {
            queue.pop_back();
            return false;
        }
        true
    }
}

/// Whether each record continues the one before.
fn is_chain(records: &[Record], domain: &Domain) -> bool {
    let mut expected: Option<(Sequence, Hash)> = None;
    records.iter().all(|record| {
        let continues = expected
            .is_none_or(|expected| expected == (record.proposal.sequence, record.proposal.prev));
        // The first may name any sequence, even the last there is.
        let next = record.proposal.sequence.0.checked_add(1).map(Sequence);
        expected = next.map(|next| (next, record.chain_hash(domain)));
        continues && expected.is_some()
    })
}
