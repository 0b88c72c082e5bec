//! Reads the proofs of the erasure orders that a bundle cites from the bucket.

use anyhow::{Context, Result};
use cretoai_archive::{Lineage, Taken};
use cretoai_bucket::{
    BackupError,
    inventory::Inventory,
    listing::Paging,
    replay::{check::Check, forks::LATEST, timeline::TimelineView},
    repository::Repository,
};
use cretoai_erasure::TOPIC;
use cretoai_types::{
    CheckpointCertificate, Domain, Hash, Outcome, OutcomeLeaf, Payload, Proposal, Receipt,
    ReceiptProof, Record, RecordLink, Sequence,
};
use cretoai_verify::{Inclusion, Proof, audit::OrderProof};
use futures::TryStreamExt;
use std::{collections::BTreeSet, pin::pin};

/// Returns the valid orders in these records, and the records that have none to give.
pub async fn order_proofs(
    repository: &Repository,
    cited: BTreeSet<Sequence>,
) -> Result<(Vec<OrderProof>, Vec<u64>)> {
    let inventory = Inventory::open_sparse(repository).await?;
    // The inventory has all verified backups, but not the increments after the newest one.
    let mut timeline = None;
    if cited.last().is_some_and(|newest| newest.0 > inventory.last()) {
        timeline = Some(TimelineView::load_across_gaps(repository, LATEST, Paging::Eager).await?);
    }
    let lineage = timeline.as_ref().map_or(inventory.lineage(), |timeline| &timeline.lineage);
    let (mut proofs, mut unproved) = (Vec::new(), Vec::new());
    for sequence in cited {
        let mut collector = Collector::default();
        let visit = |taken| {
            collector.visit(sequence, lineage, taken);
            collector.certificate.is_some()
        };
        let replayed = match timeline.as_ref().filter(|_| sequence.0 > inventory.last()) {
            Some(timeline) => replay_increments(repository, timeline, sequence.0, visit).await,
            None => inventory.replay_from(sequence.0, visit).await,
        };
        replayed.with_context(|| format!("reading the order in record {sequence}"))?;
        let orders = collector.orders(lineage);
        unproved.extend(orders.is_empty().then_some(sequence.0));
        proofs.extend(orders);
    }
    Ok((proofs, unproved))
}

fn is_of_orders(payload: &Payload) -> bool {
    payload.topic.as_ref().is_some_and(|topic| topic.as_str() == TOPIC)
}

/// Adds the epochs to a payload's receipt, and returns the proof if the payload is a valid order.
fn complete(
    lineage: &Lineage,
    mut receipt: Receipt,
    proposal: &Proposal,
    payload: Payload,
) -> Option<OrderProof> {
    let mut chains = lineage.0.iter();
    let chain = chains.find(|chain| chain.genesis.genesis.chain_id() == receipt.chain_id)?;
    receipt.epochs = chain.epochs.get(..receipt.epoch().0 as usize)?.to_vec();
    let proof = Proof::new(receipt, payload.key, payload.valid_until_ms, Some(proposal.clone()));
    Some(OrderProof::new(proof, payload.data)).filter(|it| it.is_valid(&chain.genesis.genesis))
}

/// Follows a replay from one record up to the next certificate.
#[derive(Default)]
struct Collector {
    /// The payloads of the open record, and then those of the wanted one.
    payloads: Vec<(Hash, Payload, Outcome)>,
    record: Option<(Domain, Record)>,
    following: Vec<RecordLink>,
    certificate: Option<CheckpointCertificate>,
}

impl Collector {
    fn visit(&mut self, wanted: Sequence, lineage: &Lineage, taken: Taken) {
        if self.certificate.is_some() {
            return;
        }
        if let Some(placed) = taken.vertex.filter(|_| self.record.is_none()) {
            let payloads = placed.vertex.payloads().zip(placed.outcomes);
            self.payloads.extend(payloads.map(|((id, it), outcome)| (id, it.clone(), outcome)));
        }
        if let Some(placed) = taken.unsigned.filter(|_| self.record.is_none()) {
            let payloads = placed.payload_ids.into_iter().zip(placed.vertex.payloads);
            let payloads = payloads.zip(placed.outcomes);
            self.payloads.extend(payloads.map(|((id, payload), outcome)| (id, payload, outcome)));
        }
        let mut boundary = None;
        if let Some(finished) = taken.finished {
            // An object may leave out the certificate that ends an epoch or a backup.
            let chains = lineage.0.iter();
            let mut ends = chains.flat_map(|chain| {
                chain.epochs.iter().map(|step| &step.certificate).chain(&chain.checkpoint)
            });
            boundary = ends.find(|end| end.state.chain_hash == finished.chain_hash).cloned();
            if self.record.is_some() {
                self.following.push(finished.record.link(&finished.domain));
            } else if finished.record.proposal.sequence == wanted {
                self.record = Some((finished.domain, finished.record));
            } else {
                self.payloads.clear();
            }
        }
        let last = wanted.0.saturating_add(self.following.len() as u64);
        let covers =
            |it: &CheckpointCertificate| self.record.is_some() && it.state.sequence.0 == last;
        self.certificate = taken.checkpoint.into_iter().chain(boundary).find(covers);
    }

    fn orders(self, lineage: &Lineage) -> Vec<OrderProof> {
        let Some(((domain, record), certificate)) = self.record.zip(self.certificate) else {
            return Vec::new();
        };
        let leaves = (0..).zip(&self.payloads).map(|(index, (id, payload, outcome))| OutcomeLeaf {
            index,
            topic: payload.topic.clone(),
            payload: *id,
            outcome: *outcome,
        });
        let (leaves, following): (Vec<_>, _) = (leaves.collect(), self.following);
        let candidates =
            (0..).zip(self.payloads).filter(|(_, (_, payload, _))| is_of_orders(payload));
        let orders = candidates.filter_map(|(index, (_, payload, _))| {
            let proof = ReceiptProof::Checkpoint(certificate.clone());
            let inclusion = Inclusion::new(domain, &record, &leaves, index)?;
            let receipt = inclusion.into_receipt(Vec::new(), following.clone(), proof);
            complete(lineage, receipt, &record.proposal, payload)
        });
        orders.collect()
    }
}

/// As [`Inventory::replay_from`], for a record after the newest backup.
async fn replay_increments(
    repository: &Repository,
    timeline: &TimelineView,
    sequence: u64,
    mut visit: impl FnMut(Taken) -> bool,
) -> Result<(), BackupError> {
    let TimelineView { id, manifest, lineage, .. } = timeline;
    let index = manifest.index_of(sequence);
    let mut check = Check::of(id, manifest, lineage)?.skip(index);
    let (mut contents, mut is_done) = (pin!(timeline.contents(repository, index)), false);
    while !is_done && let Some((segment, content)) = contents.try_next().await? {
        check.visit(&segment, &content, |taken| is_done |= visit(taken))?;
    }
    Ok(())
}
