//! Reads the proofs of the erasure orders that a bundle cites from the bucket.

use anyhow::{Context, Result};
use cretoai_archive::{Lineage, Taken};
use cretoai_backup::{history::LATEST, repository::Repository, timeline::Timeline, verify::Check};
use cretoai_bucket::source::{Archive, Catalog, ReadError, Scan};
use cretoai_erasure::TOPIC;
use cretoai_ledger::{Receipted, RecordData, RecordSource, executed, receipt};
use cretoai_types::{
    CheckpointCertificate, Domain, Hash, Outcome, OutcomeLeaf, Payload, Proposal, Receipt,
    ReceiptProof, Record, RecordLink, Sequence,
};
use cretoai_verify::{Inclusion, Proof, audit::OrderProof};
use futures::TryStreamExt;
use std::{collections::BTreeSet, pin::pin};
use tokio::{runtime::Handle, task::spawn_blocking};

const CACHE_BYTES: usize = 64 << 20;

/// Returns the valid orders in these records, and the records that have none to give.
pub async fn order_proofs(
    repository: &Repository,
    mut cited: BTreeSet<Sequence>,
) -> Result<(Vec<OrderProof>, Vec<u64>)> {
    let (archive, runtime) = (Archive::new(repository.clone(), CACHE_BYTES), Handle::current());
    let catalog = Catalog::open(archive.repository()).await?;
    // The catalog has all verified backups, but not the increments after the newest one.
    let mut replayed = cited.split_off(&Sequence(catalog.range.last).next());
    let describe = |sequence| format!("reading the order in record {sequence}");
    let read = move || -> Result<_> {
        let mut records = Vec::new();
        for sequence in cited {
            let orders = match in_backups(&archive, &catalog, &runtime, sequence) {
                Err(ReadError::OutOfRange(_) | ReadError::Lost { .. }) => Vec::new(),
                // The lookup of a receipt by id can miss. A replay of the record needs no lookup.
                Err(ReadError::Uncertified(_)) => {
                    replayed.insert(sequence);
                    continue;
                }
                orders => orders.with_context(|| describe(sequence))?,
            };
            records.push((sequence, orders));
        }
        Ok((records, replayed))
    };
    let (mut records, replayed) = spawn_blocking(read).await??;
    if !replayed.is_empty() {
        let timeline = Timeline::open_across_gaps(repository, LATEST).await?;
        for sequence in replayed {
            let orders = by_replay(repository, &timeline, sequence).await;
            records.push((sequence, orders.with_context(|| describe(sequence))?));
        }
    }
    let unproved = records.iter().filter(|(_, orders)| orders.is_empty()).map(|(it, _)| it.0);
    let unproved = unproved.collect();
    Ok((records.into_iter().flat_map(|(_, orders)| orders).collect(), unproved))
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

fn in_backups(
    archive: &Archive,
    catalog: &Catalog,
    runtime: &Handle,
    sequence: Sequence,
) -> Result<Vec<OrderProof>, ReadError> {
    let scan = || Scan::new(archive, catalog, runtime);
    let record = scan().record(sequence)?.ok_or(ReadError::OutOfRange(sequence.0))?;
    let (head, mut payloads, mut orders) = (record.head(), Vec::new(), Vec::new());
    executed(&record, None, &mut |found| {
        payloads.extend(is_of_orders(found.payload).then(|| found.payload.clone()));
    })?;
    for payload in payloads {
        let scan = scan().within_validity(Some(payload.valid_until_ms));
        let Receipted::Ready(found) = receipt(&scan, &payload.id(head.domain.chain_id))? else {
            return Err(ReadError::Uncertified(sequence.0));
        };
        orders.extend(complete(&catalog.lineage, *found, &head.record.proposal, payload));
    }
    Ok(orders)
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

async fn by_replay(
    repository: &Repository,
    timeline: &Timeline,
    sequence: Sequence,
) -> Result<Vec<OrderProof>> {
    let Timeline { id, manifest, lineage, .. } = timeline;
    let index = manifest.segments.partition_point(|segment| segment.last < sequence.0);
    let mut check = Check::begin(id, manifest, lineage)?.skip(index);
    let (mut contents, mut collector) =
        (pin!(timeline.contents(repository, index)), Collector::default());
    while collector.certificate.is_none()
        && let Some((segment, content)) = contents.try_next().await?
    {
        check.visit(&segment, &content, |taken| collector.visit(sequence, lineage, taken))?;
    }
    Ok(collector.orders(lineage))
}
