//! Receipts, which the gateway verifies before it passes them on.

use super::{
    backend::{NEXT, Proved, QuorumBackend, READ, Searched},
    follower::Chain,
    members::Node,
    read::disagree,
};
use cretoai_control::keys::MlDsa87;
use cretoai_http_api::{ApiError, Lookup};
use cretoai_types::{Epoch, Hash, Outcome, Receipt};
use futures::{StreamExt, stream::FuturesUnordered};
use std::sync::Arc;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// What the gateway's own epochs say about a node's receipt.
enum Checked {
    /// It proves the payload's outcome by itself.
    Final(Box<Receipt>),
    /// It counts only if `w` nodes name the same outcome.
    Unconfirmed(Box<Receipt>),
    /// It names an epoch that the gateway has not proved yet.
    Ahead,
}

/// Verifies only the receipt's own certificate. A Byzantine node could attach any epochs, so they
/// are dropped in favour of the gateway's.
fn check(chain: &Chain, id: Hash, bytes: &[u8]) -> Option<Checked> {
    let mut receipt = Box::new(Receipt::decode(bytes).ok().filter(|it| it.leaf.payload == id)?);
    if receipt.chain_id != chain.id {
        return (!receipt.is_short()).then_some(Checked::Unconfirmed(receipt));
    }
    receipt.epochs = Vec::new();
    let (epoch, epochs) = (receipt.epoch(), chain.epoch_chain());
    if epoch > epochs.newest().epoch {
        return Some(Checked::Ahead);
    }
    let validators = match epoch.0.checked_sub(1) {
        None => chain.genesis.validators(),
        Some(before) => chain.epochs(Epoch(before), 0).pop()?.validators,
    };
    receipt.verify_with(&epochs, &validators, &MlDsa87).ok()?;
    // A payload executes only once. But the keys of a closed epoch can sign any record, so the
    // current validators have to confirm its receipts.
    let is_final = receipt.leaf.outcome == Outcome::Executed && epoch == epochs.newest().epoch;
    Some(if is_final { Checked::Final(receipt) } else { Checked::Unconfirmed(receipt) })
}

impl QuorumBackend {
    /// Whether a receipt says what `w` nodes say. A receipt from before a restore verifies with the
    /// genesis of the old chain, which the gateway does not have. One of this chain may be for a
    /// late copy of a payload that had executed.
    async fn is_confirmed(&self, receipt: &Receipt) -> bool {
        let Ok(Some(Lookup::Final { place, .. } | Lookup::Void(place))) =
            self.find_position(receipt.leaf.payload).await.map(|searched| searched.found)
        else {
            return false;
        };
        let Receipt { sequence, leaf, path, previous, record, .. } = receipt;
        (receipt.chain_id == self.chain.id || place.sequence <= self.chain.genesis.opening())
            && (place.sequence, place.index, place.outcome) == (*sequence, leaf.index, leaf.outcome)
            && place.chain_hash == record.chain_hash(*previous, *sequence)
            && path.index == leaf.index
            && path.root(leaf.hash()) == Some(record.outcomes)
    }

    /// A receipt that this gateway verified. A node that hangs does not hold the next one up. Only
    /// one answer is read at a time, because a receipt may be large.
    pub(crate) async fn proof(&self, id: Hash) -> Result<Proved, ApiError> {
        self.ready()?;
        let path = &format!("/v1/receipts/{id}?form=short");
        let ask = |node: Node| async move {
            let begun = node.server.open(path, READ).await;
            (node, begun)
        };
        let (mut unknown, mut waits, mut is_ahead) = (0, false, false);
        let mut searched = None;
        let mut nodes = self.nodes().into_iter();
        let mut asked = FuturesUnordered::new();
        loop {
            asked.extend(nodes.next().map(ask));
            let begun = tokio::select! {
                biased;
                begun = asked.next() => begun,
                () = sleep(NEXT), if !nodes.as_slice().is_empty() => continue,
            };
            let Some((node, begun)) = begun else { break };
            let whole = async { node.server.finish(begun?, READ).await };
            let Ok(Ok(answer)) = timeout(READ, whole).await else {
                self.chain.failed(node.id);
                continue;
            };
            match answer.problem() {
                Some(problem) if problem.code == "unknown_payload" => unknown += 1,
                Some(problem) => waits |= problem.code == "receipt_not_ready",
                None => {
                    let chain = Arc::clone(&self.chain);
                    match spawn_blocking(move || check(&chain, id, &answer.body)).await {
                        Ok(Some(Checked::Final(receipt))) => return Ok(Proved::Receipt(receipt)),
                        Ok(Some(Checked::Unconfirmed(receipt))) => {
                            if self.is_confirmed(&receipt).await {
                                return Ok(Proved::Receipt(receipt));
                            }
                        }
                        Ok(Some(Checked::Ahead)) => {
                            is_ahead = true;
                            continue;
                        }
                        Ok(None) | Err(_) => {}
                    }
                    tracing::warn!(node = %node.name, "a node returned an invalid receipt");
                }
            }
            if unknown >= self.chain.members().w() && !waits && searched.is_none() {
                // These nodes may be behind or pruned. A receipt proves itself, so the search
                // continues if even one node names a position.
                match self.find_position(id).await {
                    Ok(Searched { has_position: false, since, .. }) => {
                        return Ok(Proved::Absent { since });
                    }
                    result => searched = Some(result),
                }
            }
        }
        if waits || is_ahead {
            return Err(ApiError::receipt_not_ready(&id));
        }
        let Searched { found, since, .. } = searched.ok_or_else(disagree)??;
        match found {
            Some(Lookup::Final { .. } | Lookup::Void(_)) => Err(ApiError::receipt_not_ready(&id)),
            Some(Lookup::Pending) | None => Ok(Proved::Absent { since }),
        }
    }
}
