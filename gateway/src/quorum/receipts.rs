//! Receipts, which the gateway verifies before it passes them on.

use super::{
    backend::{NEXT, QuorumBackend, READ},
    members::Node,
    read::disagree,
};
use cretoai_control::keys::MlDsa87;
use cretoai_http_api::{ApiError, Ledger, Lookup};
use cretoai_types::{EpochChain, Genesis, Hash, Outcome, Receipt};
use futures::{StreamExt, stream::FuturesUnordered};
use std::sync::Arc;
use tokio::time::{sleep, timeout};

/// Whether a receipt verifies and agrees with the trusted epoch chain.
fn is_valid(receipt: &Receipt, genesis: &Genesis, trusted: &EpochChain) -> bool {
    receipt.verify(genesis, &MlDsa87).is_ok()
        && EpochChain::from_verified(genesis, &receipt.epochs).merge(trusted).is_ok()
        && receipt.check_epochs(trusted).is_ok()
}

impl QuorumBackend {
    /// Whether a receipt says what `w` nodes say. A receipt from before a restore verifies with the
    /// genesis of the old chain, which the gateway does not have. One of this chain may be for a
    /// late copy of a payload that had executed.
    async fn is_confirmed(&self, receipt: &Receipt) -> bool {
        let Ok(Some(Lookup::Final { place, .. } | Lookup::Void(place))) =
            self.lookup(receipt.leaf.payload).await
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
    pub(super) async fn proof(&self, id: Hash) -> Result<Box<Receipt>, ApiError> {
        self.ready()?;
        let path = &format!("/v1/receipts/{id}");
        let ask = |node: Node| async move {
            let begun = node.server.open(path, READ).await;
            (node, begun)
        };
        let (mut unknown, mut waits) = (0, false);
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
                    let verified = tokio::task::spawn_blocking(move || {
                        let receipt = Receipt::decode(&answer.body).ok()?;
                        let is_own = receipt.chain_id == chain.id;
                        let epochs = chain.epoch_chain();
                        let holds = !is_own || is_valid(&receipt, &chain.genesis, &epochs);
                        // A payload executes only once. But the keys of a closed epoch can sign
                        // any record, so the current validators have to confirm its receipts.
                        let suffices = is_own
                            && receipt.leaf.outcome == Outcome::Executed
                            && receipt.epochs.len() as u64 >= epochs.newest().epoch.0;
                        let is_wanted = holds && receipt.leaf.payload == id;
                        is_wanted.then(|| (suffices, Box::new(receipt)))
                    });
                    if let Ok(Some((suffices, receipt))) = verified.await
                        && (suffices || self.is_confirmed(&receipt).await)
                    {
                        return Ok(receipt);
                    }
                    tracing::warn!(node = %node.name, "a node returned an invalid receipt");
                }
            }
            if unknown >= self.chain.members().w() && !waits && searched.is_none() {
                // These nodes may be behind or pruned. A receipt proves itself, so the search
                // continues if even one node names a position.
                match self.search(id).await {
                    Ok(result) if !result.has_position => return Err(self.unknown_payload(&id)),
                    result => searched = Some(result.map(|result| result.found)),
                }
            }
        }
        Err(match searched {
            _ if waits => ApiError::receipt_not_ready(&id),
            Some(Ok(Some(Lookup::Final { .. } | Lookup::Void(_)))) => {
                ApiError::receipt_not_ready(&id)
            }
            Some(Ok(Some(Lookup::Pending) | None)) => self.unknown_payload(&id),
            Some(Err(error)) => error,
            None => disagree(),
        })
    }
}
