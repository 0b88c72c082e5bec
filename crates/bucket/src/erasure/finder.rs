//! Finds the valid erasure orders in a replay, by the rule of `cretoai_ledger::erasure_orders`.

use crate::format::order::ChainOrder;
use cretoai_archive::{Lineage, Taken};
use cretoai_control::keys::MlDsa87;
use cretoai_erasure::{OrderContext, TOPIC};
use cretoai_types::{Domain, NodeId, Outcome, Payload};
use std::collections::BTreeMap;

/// Collects the candidates of one object. It allocates nothing for records without any.
#[derive(Default)]
pub(crate) struct OrderFinder {
    /// Each lane's first executed payload of the erasure topic, in the record that is being
    /// replayed.
    open: BTreeMap<NodeId, Vec<u8>>,
    candidates: Vec<Candidate>,
}

/// A payload that may be an order.
struct Candidate {
    domain: Domain,
    sequence: u64,
    time_ms: u64,
    data: Vec<u8>,
}

impl OrderFinder {
    /// Collects the candidates of one step of a replay.
    pub(crate) fn visit(&mut self, step: &Taken) {
        if let Some(placed) = &step.vertex {
            let payloads = placed.vertex.payloads().map(|(_, payload)| payload);
            self.visit_vertex(placed.vertex.header().author, payloads.zip(&placed.outcomes));
        }
        if let Some(placed) = &step.unsigned {
            self.visit_vertex(
                placed.vertex.header.author,
                placed.vertex.payloads.iter().zip(&placed.outcomes),
            );
        }

        if let Some(finished) = &step.finished {
            let domain = finished.domain;
            let sequence = finished.record.proposal.sequence.0;
            let time_ms = finished.record.proposal.time_ms;
            let payloads = std::mem::take(&mut self.open).into_values();
            self.candidates.extend(payloads.map(|data| Candidate {
                domain,
                sequence,
                time_ms,
                data,
            }));
        }
    }

    /// Returns the valid orders. `lineage` is the one against which the records were replayed.
    pub(crate) fn orders(&self, lineage: &Lineage) -> Vec<ChainOrder> {
        let verify = |candidate: &Candidate| {
            let Candidate { domain, sequence, time_ms, ref data } = *candidate;
            let Domain { chain_id, epoch } = domain;

            let chain =
                lineage.0.iter().find(|chain| chain.genesis.genesis.chain_id() == chain_id)?;
            let first = chain.genesis.genesis.validators();
            let later = chain.epochs.iter().map(|step| &step.validators);
            let validators = later.chain([&first]).find(|validators| validators.epoch == epoch)?;

            let context = OrderContext { chain_id, validators, sequence, time_ms };
            Some((chain_id, context.verify(data, &MlDsa87).ok()?))
        };
        self.candidates.iter().filter_map(verify).collect()
    }

    /// Keeps a vertex's first executed payload of the erasure topic, unless its lane has one
    /// already.
    fn visit_vertex<'a>(
        &mut self,
        lane: NodeId,
        mut payloads: impl Iterator<Item = (&'a Payload, &'a Outcome)>,
    ) {
        let first = payloads.find(|(payload, outcome)| {
            **outcome == Outcome::Executed
                && payload.topic.as_ref().is_some_and(|topic| topic.as_str() == TOPIC)
        });
        if let Some((payload, _)) = first {
            self.open.entry(lane).or_insert_with(|| payload.data.clone());
        }
    }
}
