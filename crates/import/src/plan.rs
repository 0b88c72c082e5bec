//! Decides what a resubmission writes. It does no I/O, so correct nodes compute equal plans.
//!
//! 1. Payloads keep their order, their topics and their bytes, which include the sender.
//! 2. The parts of a large event directly precede its entry, even if they executed before the
//!    checkpoint. The entry then names their new IDs.
//! 3. Control records describe the old chain, and are skipped.
//! 4. The tail's erasure orders still apply. What they hide in the tail is skipped. What they
//!    change in the restored records becomes an order of the new chain.
//! 5. Each payload that is skipped is named, with the reason.

use crate::{api::Records, journal::Origin};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{TailPayload, VerifiedTail};
use cretoai_entry::{Content, Entry, Stored};
use cretoai_erasure::{
    MAX_SPANS, Masks, Order, OrderContext, PROTECTED_TOPICS, Positions, RecordedOrder, TOPIC, Verb,
};
use cretoai_types::{Hash, Payload, Topic, Validators, Verifier};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// The topic of the payloads that close a period.
const CLOSE_TOPIC: &str = "creto.close";

/// What the restored ledger has under an ID of the old chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restored {
    /// No such payload has executed in the records that the node keeps.
    Absent,
    /// The payload has executed, and an order hides it.
    Hidden,
    /// The payload has executed.
    Present(Origin, Payload),
}

/// The reason why a payload is not resubmitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Skip {
    /// It describes the old chain.
    Control,
    /// An erasure order hides it, or one of its parts.
    Hidden,
    /// It is a part, and no entry that is resubmitted names it.
    UnusedPart,
    /// One of its parts is neither in the tail nor on the node.
    MissingPart,
    /// It was resubmitted from a shorter tail, which lacked the order that hides it.
    HiddenLater,
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Control => "it is a control record of the old chain",
            Self::Hidden => "an erasure order hides it",
            Self::UnusedPart => "it is a part without an entry",
            Self::MissingPart => "the nodes lack one of its parts, so the event is lost",
            Self::HiddenLater => {
                "an earlier run has resubmitted it, but this tail hides it; hide its copy with \
                 `erase`"
            }
        })
    }
}

/// What remains to be resubmitted of a tail.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Plan {
    /// The records.
    pub records: Records,
    /// Whether an earlier run may have submitted some of their payloads.
    pub is_started: bool,
    /// The orders that the new chain lacks. They still have their old times.
    pub orders: Vec<Order>,
    /// The payloads as the old chain has them, in the order of their submission.
    pub payloads: Vec<(Origin, Payload)>,
    /// The payloads that are left out.
    pub skipped: Vec<(Origin, Skip)>,
}

fn topic(payload: &Payload) -> &str {
    payload.topic.as_ref().map_or("", Topic::as_str)
}

fn origin(&TailPayload { id, sequence, index, time_ms, .. }: &TailPayload<'_>) -> Origin {
    Origin { id: id.to_string(), sequence, index, time_ms }
}

/// Returns the IDs of the parts that an entry names. Any other payload has none.
#[must_use]
pub fn parts_of(payload: &Payload) -> Vec<Hash> {
    match cretoai_entry::read(&payload.data) {
        Some(Stored::Entry(Entry { content: Content::Parts { ids, .. }, .. })) => ids,
        _ => Vec::new(),
    }
}

/// Returns the data of `payload`, with `ids` in place of the IDs of its parts.
#[must_use]
pub fn with_parts(payload: &Payload, ids: &[Hash]) -> Vec<u8> {
    let member = |ids: &[Hash]| {
        format!(r#""parts":"{}""#, Vec::from_iter(ids.iter().map(Hash::to_string)).join(" "))
    };
    match (parts_of(payload), str::from_utf8(&payload.data)) {
        (old, Ok(text)) if !old.is_empty() => text.replacen(&member(&old), &member(ids), 1).into(),
        _ => payload.data.clone(),
    }
}

/// Returns the valid erasure orders in a tail of the chain `chain_id`.
#[must_use]
pub fn orders_of(
    tail: &VerifiedTail<'_>,
    chain_id: Hash,
    validators: &Validators,
    verifier: &dyn Verifier,
) -> Vec<RecordedOrder> {
    // As on the old chain, only the first candidate of each lane in a record counts.
    let mut lanes = BTreeSet::new();
    let candidates = tail.payloads.iter().filter(|it| topic(it.payload) == TOPIC);
    let candidates = candidates.filter(|it| lanes.insert((it.sequence, it.lane)));
    let orders = candidates.flat_map(|&TailPayload { sequence, time_ms, payload, .. }| {
        OrderContext { chain_id, validators, sequence, time_ms }.verify(&payload.data, verifier)
    });
    orders.collect()
}

/// Cuts the orders of a tail to the records before its `first`, because later sequences name other
/// records in the new chain.
#[must_use]
pub fn before_tail(mut orders: Vec<RecordedOrder>, first: u64) -> Vec<RecordedOrder> {
    let end = (first.saturating_sub(1), u32::MAX);
    orders.retain_mut(|RecordedOrder { order, .. }| {
        order.targets.retain_mut(|target| {
            target.spans.retain(|span| span.first <= end);
            target.spans.iter_mut().for_each(|span| span.last = span.last.min(end));
            !target.spans.is_empty()
        });
        !order.targets.is_empty()
    });
    orders
}

/// Returns what `orders` would change in the records before `first`, given the `current` masks. A
/// later order of the new chain prevails.
fn missing_orders(orders: Vec<RecordedOrder>, first: u64, current: &Masks) -> Vec<Order> {
    let orders = before_tail(orders, first);
    let (before, after) = (current.hidden(), current.with(orders.clone()).hidden());
    let missing = orders.into_iter().flat_map(|RecordedOrder { order, .. }| {
        let changed = match order.verb {
            Verb::Hide => after.without(&before),
            Verb::Show => before.without(&after),
        };
        let targets = changed.intersection(&Positions::of(&order.targets)).split(MAX_SPANS);
        targets.into_iter().map(move |targets| Order { targets, ..order })
    });
    missing.collect()
}

impl Plan {
    /// Plans the resubmission of `records`, which are the end of `tail` or all of it. `orders` are
    /// those of the tail, and `current` are the masks of the new chain.
    ///
    /// # Errors
    /// Those of `look_up`.
    pub fn new<E>(
        tail: &VerifiedTail<'_>,
        records: Records,
        orders: Vec<RecordedOrder>,
        current: &Masks,
        look_up: impl Fn(Hash) -> Result<Restored, E>,
    ) -> Result<Self, E> {
        let masks = Masks::from_iter(orders.clone());
        let mask =
            |old: &Origin, payload: &Payload| masks.get(topic(payload), (old.sequence, old.index));
        let by_id = BTreeMap::from_iter(tail.payloads.iter().map(|it| (it.id, it)));
        let (mut payloads, mut skipped) = (Vec::new(), Vec::new());
        for executed in &tail.payloads {
            let (old, payload) = (origin(executed), executed.payload);
            if old.sequence < records.first {
                let later = mask(&old, payload).filter(|mask| mask.sequence >= records.first);
                skipped.extend(later.map(|_| (old, Skip::HiddenLater)));
                continue;
            }
            // The outcomes of the last record are recomputed without the earlier records.
            if old.sequence == tail.last && look_up(executed.id)? != Restored::Absent {
                continue;
            }
            let mut skip = match topic(payload) {
                name if PROTECTED_TOPICS.contains(&name) || name == CLOSE_TOPIC => {
                    Some(Skip::Control)
                }
                _ if mask(&old, payload).is_some() => Some(Skip::Hidden),
                _ => matches!(cretoai_entry::read(&payload.data), Some(Stored::Part(_)))
                    .then_some(Skip::UnusedPart),
            };
            let mut parts = Vec::new();
            for id in parts_of(payload) {
                let found = match by_id.get(&id) {
                    Some(part) => Restored::Present(origin(part), part.payload.clone()),
                    None => look_up(id)?,
                };
                match found {
                    Restored::Present(at, part) if mask(&at, &part).is_some() => {
                        skip = skip.or(Some(Skip::Hidden));
                    }
                    Restored::Present(at, part) if is_part_of(&part, payload) => {
                        parts.push((at, part));
                    }
                    Restored::Hidden => skip = skip.or(Some(Skip::Hidden)),
                    _ => skip = skip.or(Some(Skip::MissingPart)),
                }
            }
            match skip {
                Some(skip) => skipped.push((old, skip)),
                None => payloads.extend(parts.into_iter().chain([(old, payload.clone())])),
            }
        }
        let submitted = BTreeSet::from_iter(payloads.iter().map(|(old, _)| &old.id));
        skipped.retain(|(old, _)| !submitted.contains(&old.id));
        let orders = missing_orders(orders, tail.first, current);
        Ok(Self { records, is_started: false, orders, payloads, skipped })
    }

    /// Whether `payloads` are those of the plan from `offset` on, apart from their new IDs.
    #[must_use]
    pub fn contains(&self, offset: u64, payloads: &[Payload]) -> bool {
        let mut planned = self.payloads.iter().skip(usize::try_from(offset).unwrap_or(usize::MAX));
        payloads.iter().all(|new| {
            planned.next().is_some_and(|(_, old)| {
                new.topic == old.topic && new.data == with_parts(old, &parts_of(new))
            })
        })
    }
}

/// A forged entry may name any payload, which must not be copied on its behalf.
fn is_part_of(part: &Payload, entry: &Payload) -> bool {
    part.topic == entry.topic && matches!(cretoai_entry::read(&part.data), Some(Stored::Part(_)))
}

#[cfg(test)]
mod tests;
