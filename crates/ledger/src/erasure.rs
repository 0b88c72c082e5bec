//! Finds erasure orders in records, and applies their masks to reads.

use crate::record::{Head, RecordData, Selection};
use cretoai_client::api::Place;
use cretoai_entry::ExecutedPayload;
use cretoai_erasure::{Masks, OrderContext, Position, RecordedOrder, TOPIC};
use cretoai_search::ScanPayload;
use cretoai_types::{Outcome, Payload, Sequence, Topic, Validators, Verifier};
use cretoai_verify::extract::Erasure;
use std::{collections::BTreeSet, ops::ControlFlow};

/// Returns the valid orders of a record. `validators` are those of its epoch.
///
/// # Errors
/// As [`RecordData::scan`].
pub fn erasure_orders<R: RecordData>(
    data: &R,
    validators: &Validators,
    verifier: &dyn Verifier,
) -> Result<Vec<RecordedOrder>, R::Error> {
    let Head { domain, record, .. } = data.head();
    let (sequence, time_ms) = (record.proposal.sequence.0, record.proposal.time_ms);
    let context = OrderContext { chain_id: domain.chain_id, validators, sequence, time_ms };
    let (mut lanes, mut orders) = (BTreeSet::new(), Vec::new());
    data.scan(Selection::All, |vertex| {
        let first = vertex.iter().find(|payload| {
            payload.outcome == Outcome::Executed
                && payload.topic().is_some_and(|topic| topic.as_str() == TOPIC)
        });
        if let Some(payload) = first.filter(|_| lanes.insert(vertex.header.author)) {
            orders.extend(context.verify(&payload.decode()?.data, verifier));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(orders)
}

/// Whether no mask hides an executed payload.
#[must_use]
pub fn is_visible(masks: &Masks, payload: &ScanPayload<'_>) -> bool {
    erasure_at(masks, payload.topic(), (payload.at.sequence, payload.at.index)).is_none()
}

/// Wraps the visitor of [`crate::executed`], so that it gets no hidden payload.
pub fn unless_hidden(
    masks: &Masks,
    mut each: impl FnMut(ExecutedPayload<'_>),
) -> impl FnMut(ExecutedPayload<'_>) {
    move |executed| {
        if is_visible(masks, &executed.into()) {
            each(executed);
        }
    }
}

/// Whether a lookup must withhold a payload that [`crate::lookup`] found.
///
/// Orders do not name unexecuted copies, and a copy's key would confirm a guess of its content. So
/// all unexecuted payloads of a topic with hidden entries are withheld.
#[must_use]
pub fn is_hidden(masks: &Masks, place: &Place, payload: &Payload) -> bool {
    payload.topic.as_ref().is_some_and(|topic| match place.outcome {
        Outcome::Executed => masks.get(topic.as_str(), (place.sequence.0, place.index)).is_some(),
        _ => masks.topics(0..=u64::MAX).any(|hidden| hidden == topic.as_str()),
    })
}

/// Returns what an extract has in place of a payload, if that is hidden.
#[must_use]
pub fn erasure_at(masks: &Masks, topic: Option<&Topic>, at: Position) -> Option<Erasure> {
    let mask = masks.get(topic?.as_str(), at)?;
    Some(Erasure { order: Sequence(mask.sequence), reason: mask.reason as u8 })
}
