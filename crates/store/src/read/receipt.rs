//! Receipts, made from the records and proofs in the store.

use crate::{History, StorageError};
use cretoai_types::{
    Domain, Epoch, EpochStep, Genesis, Hash, MAX_FOLLOWING, MerklePath, OutcomeLeaf, Proof,
    Receipt, ReceiptProof, RecordLink, Sequence, encode,
};

/// Whether there is a receipt for a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Receipted {
    /// No known sequence ordered the payload.
    Unknown,
    /// A sequence ordered the payload, but the store has no proof of its record yet. The next
    /// commit certificate or checkpoint will be one.
    NotYet(Sequence),
    /// The receipt.
    Ready(Box<Receipt>),
}

impl History {
    /// The long receipt for the newest outcome of a payload. Reads all earlier epochs.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn receipt(&self, genesis: &Genesis, payload: &Hash) -> Result<Receipted, StorageError> {
        let mut receipted = self.short_receipt(genesis, payload)?;
        if let Receipted::Ready(receipt) = &mut receipted
            && receipt.is_short()
        {
            receipt.epochs = self.epochs_before(genesis, receipt.epoch())?;
        }
        Ok(receipted)
    }

    /// The receipt for the newest outcome of a payload, without its epochs unless it is from an
    /// older chain. Reads the vertices of one record, and the records up to the next proof.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn short_receipt(
        &self,
        genesis: &Genesis,
        payload: &Hash,
    ) -> Result<Receipted, StorageError> {
        let Some(location) = self.location(payload)? else { return Ok(Receipted::Unknown) };
        let sequence = location.sequence;
        let finalized = self.record(sequence)?;
        // A payload of a chain that this one continues has a receipt of that chain.
        let past = self.past_of(sequence)?;
        let chain_id = past.map_or_else(|| genesis.chain_id(), |(id, _)| *id);
        let domain = Domain { chain_id, epoch: finalized.epoch };
        let Some((following, proof)) = self.proof_after(&domain, sequence)? else {
            return Ok(Receipted::NotYet(sequence));
        };
        let vertices = 0..finalized.places.len();
        let (_, leaves) = self.outcomes(chain_id, &finalized, vertices, None)?;
        let hashes: Vec<Hash> = leaves.iter().map(OutcomeLeaf::hash).collect();
        let leaf = leaves.into_iter().nth(location.index as usize);
        let (leaf, path) = leaf
            .filter(|leaf| leaf.payload == *payload)
            .zip(MerklePath::of(&hashes, location.index))
            .ok_or_else(|| self.damaged(format!("record {sequence} lacks payload {payload}")))?;
        let before = |step: &&EpochStep| step.validators.epoch <= finalized.epoch;
        let epochs = match past {
            Some((_, chain)) => chain.epochs.iter().take_while(before).cloned().collect(),
            None => Vec::new(),
        };
        Ok(Receipted::Ready(Box::new(Receipt {
            chain_id,
            epochs,
            sequence,
            leaf,
            path,
            previous: finalized.record.proposal.prev,
            record: finalized.record.link(&domain),
            following,
            proof,
        })))
    }

    /// The nearest proof that covers a sequence, and the records between. Nothing while there is no
    /// such proof.
    fn proof_after(
        &self,
        domain: &Domain,
        sequence: Sequence,
    ) -> Result<Option<(Vec<RecordLink>, ReceiptProof)>, StorageError> {
        let Some(proof) = self.nearest_proof(sequence)? else {
            let far = Sequence(sequence.0.saturating_add(MAX_FOLLOWING as u64)).next();
            if self.record_at(far)?.is_some_and(|far| far.epoch == domain.epoch) {
                return Err(self.missing(sequence, format!("the proof of sequence {sequence}")));
            }
            return Ok(None);
        };
        let wanted = sequence.next().0..=proof.sequence().0;
        let mut records = Vec::new();
        for sequence in wanted.clone().map(Sequence) {
            match self.record_at(sequence)? {
                Some(stored) if stored.epoch == domain.epoch => records.push(stored.record),
                _ => break,
            }
        }
        // A proof may be here before the records up to it. The next epoch proves none of this one.
        if records.len() != wanted.count() {
            return Ok(None);
        }
        let proof = match proof {
            Proof::Checkpoint(certificate) => ReceiptProof::Checkpoint(certificate),
            Proof::Commit(certificate) => {
                let Some(next) = records.pop() else { return Ok(None) };
                ReceiptProof::Commit { next: next.proposal, certificate }
            }
        };
        Ok(Some((records.iter().map(|record| record.link(domain)).collect(), proof)))
    }

    /// The ends of all epochs before one.
    pub(crate) fn epochs_before(
        &self,
        genesis: &Genesis,
        epoch: Epoch,
    ) -> Result<Vec<EpochStep>, StorageError> {
        let mut steps = Vec::new();
        for ended in (0..epoch.0).map(Epoch) {
            let step = self.epoch_end(genesis, ended)?;
            steps.push(
                step.ok_or_else(|| self.damaged(format!("the end of epoch {ended} is missing")))?,
            );
        }
        Ok(steps)
    }

    /// The ends of the epochs from `first` on, at most `bytes` bytes, but at least one if there is
    /// one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn epoch_ends(
        &self,
        genesis: &Genesis,
        first: Epoch,
        bytes: usize,
    ) -> Result<Vec<EpochStep>, StorageError> {
        let (mut steps, mut taken, mut ended) = (Vec::new(), 0, first);
        while let Some(step) = self.epoch_end(genesis, ended)? {
            taken += encode(&step).len();
            if taken > bytes && !steps.is_empty() {
                break;
            }
            steps.push(step);
            ended = ended.next();
        }
        Ok(steps)
    }

    fn epoch_end(
        &self,
        genesis: &Genesis,
        ended: Epoch,
    ) -> Result<Option<EpochStep>, StorageError> {
        let Some(certificate) = self.epoch_certificate(ended)? else { return Ok(None) };
        let validators = self.validators(genesis, ended.next())?;
        Ok(validators.map(|validators| EpochStep { certificate, validators }))
    }
}
