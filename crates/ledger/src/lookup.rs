//! Reads by payload id: the payload itself, and its receipt.

use crate::{
    listing::decided,
    record::{Head, RecordData, Selection},
    source::RecordSource,
};
use cretoai_client::api::Place;
use cretoai_entry::Cursor;
use cretoai_types::{Domain, Hash, Payload, Proof, Receipt, ReceiptProof, RecordLink, Sequence};
use cretoai_verify::Inclusion;
use std::ops::ControlFlow;

/// Whether there is a receipt for a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Receipted {
    /// No known sequence ordered the payload.
    Unknown,
    /// A sequence ordered the payload, but the source has no proof of its record yet. The next
    /// commit certificate or checkpoint will be one.
    NotYet(Sequence),
    /// The receipt.
    Ready(Box<Receipt>),
}

/// Returns a payload and the position that [`RecordSource::locate`] finds for it.
///
/// # Errors
/// The source failed.
pub fn lookup<S: RecordSource>(
    source: &S,
    id: &Hash,
) -> Result<Option<(Place, Payload)>, S::Error> {
    let Some(Cursor { sequence, index }) = source.locate(id)? else { return Ok(None) };
    let (sequence, mut found) = (Sequence(sequence), None);
    let missing = || source.missing(sequence, format!("payload {id} of record {sequence}"));
    let data = source.record(sequence)?.ok_or_else(missing)?;
    let Head { record, chain_hash, .. } = data.head();
    data.scan(Selection::At(&[index]), |vertex| {
        if let Some(payload) = vertex.iter().find(|payload| payload.index == index) {
            let (time_ms, outcome) = (record.proposal.time_ms, payload.outcome);
            let place = Place { sequence, index, chain_hash, time_ms, outcome };
            found = Some((place, payload.decode()?.into_owned()));
        }
        Ok(ControlFlow::Break(()))
    })?;
    found.ok_or_else(missing).map(Some)
}

/// Returns the receipt of a payload. It is short unless an ancestor chain decided the record,
/// because no route serves an ancestor's epochs.
///
/// # Errors
/// The source failed.
pub fn receipt<S: RecordSource>(source: &S, id: &Hash) -> Result<Receipted, S::Error> {
    let Some(Cursor { sequence, index }) = source.locate(id)? else {
        return Ok(Receipted::Unknown);
    };
    let sequence = Sequence(sequence);
    let missing = || source.missing(sequence, format!("payload {id} of record {sequence}"));
    let data = source.record(sequence)?.ok_or_else(missing)?;
    let Head { domain, record, .. } = data.head();
    let Some((following, proof)) = links_to_proof(source, domain, sequence)? else {
        return Ok(Receipted::NotYet(sequence));
    };
    let leaves = decided(&data, None)?.outcomes;
    let inclusion = Inclusion::new(domain, record, &leaves, index);
    let inclusion = inclusion.filter(|found| found.payload() == *id).ok_or_else(missing)?;
    let epochs = source.ancestor(domain.chain_id)?.into_iter().flat_map(|chain| &chain.epochs);
    let epochs = epochs.take_while(|step| step.validators.epoch <= domain.epoch).cloned().collect();
    Ok(Receipted::Ready(Box::new(inclusion.into_receipt(epochs, following, proof))))
}

/// Returns the nearest proof of a record and the records between the two, once all are there.
fn links_to_proof<S: RecordSource>(
    source: &S,
    domain: Domain,
    sequence: Sequence,
) -> Result<Option<(Vec<RecordLink>, ReceiptProof)>, S::Error> {
    let Some(proof) = source.proof(sequence, domain.epoch)? else { return Ok(None) };
    let mut records = Vec::new();
    for next in sequence.next().0..=proof.sequence().0 {
        match source.record(Sequence(next))? {
            Some(data) if data.head().domain == domain => records.push(data.head().record.clone()),
            // A proof may arrive before its records, and the next epoch proves none of this one.
            _ => return Ok(None),
        }
    }
    let proof = match proof {
        Proof::Checkpoint(certificate) => ReceiptProof::Checkpoint(certificate),
        Proof::Commit(certificate) => {
            let Some(next) = records.pop() else { return Ok(None) };
            ReceiptProof::Commit { next: next.proposal, certificate }
        }
    };
    Ok(Some((records.iter().map(|record| record.link(&domain)).collect(), proof)))
}
