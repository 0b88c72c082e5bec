//! Points in the history of chains that a quorum signed, and the check that a server has them.
//!
//! The rule: a server has rolled back if it has not reached a signed point of its chain, or if its
//! history differs there. The client does not use such a server.

use crate::{
    api::{NodeStatus, RecordPage},
    server::{Answer, Error, Server},
};
use cretoai_types::{Hash, Receipt, Sequence};
use std::time::Duration;

/// A point in the history of a chain that a quorum signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedPoint {
    /// The chain.
    pub chain_id: Hash,
    /// The sequence.
    pub sequence: Sequence,
    /// The chain hash after this sequence.
    pub chain_hash: Hash,
}

impl SignedPoint {
    /// The point after the record of a receipt. A quorum signed it if the receipt verifies.
    #[must_use]
    pub fn of(receipt: &Receipt) -> Self {
        Self {
            chain_id: receipt.chain_id,
            sequence: receipt.sequence,
            chain_hash: receipt.record.chain_hash(receipt.previous, receipt.sequence),
        }
    }
}

/// Asks for a path. Returns nothing if the server refuses to show it to this caller, or has deleted
/// it.
async fn shown(server: &Server, path: &str, limit: Duration) -> Result<Option<Answer>, Error> {
    let answer = server.get(path, limit).await?;
    let refused = answer.status.is_client_error() && !answer.is_passing();
    Ok((!refused).then_some(answer))
}

/// Whether a status may have sequence 0 only because its server has not opened its ledger yet.
pub(crate) const fn may_be_starting(status: &NodeStatus) -> bool {
    status.sequence == 0 && !status.ready
}

/// Fails if the server lacks the known point of its chain.
pub(crate) async fn meet(
    server: &Server,
    known: &[SignedPoint],
    limit: Duration,
) -> Result<(), Error> {
    let Some(answer) = shown(server, "/v1/status", limit).await? else { return Ok(()) };
    let status: NodeStatus = answer.json()?;
    let is_of = |known: &&SignedPoint| status.chain_id == Some(known.chain_id.to_string());
    let Some(SignedPoint { sequence, chain_hash, .. }) = known.iter().find(is_of) else {
        return Ok(());
    };
    let rolled_back = |reason| Error::RolledBack { server: server.address().to_owned(), reason };
    // A server that is starting refuses the next request, which is no sign of a rollback.
    if status.sequence < sequence.0 && !may_be_starting(&status) {
        let reached = status.sequence;
        return Err(rolled_back(format!(
            "it is at sequence {reached}, and a quorum signed sequence {sequence}"
        )));
    }
    let path = format!("/v1/records?from={sequence}&limit=1");
    let Some(answer) = shown(server, &path, limit).await? else { return Ok(()) };
    let page: RecordPage = answer.json()?;
    let record = page.records.first().filter(|record| record.sequence == sequence.0);
    if record.is_none_or(|record| record.chain_hash != chain_hash.to_string()) {
        return Err(rolled_back(format!(
            "its history at sequence {sequence} is not the one that a quorum signed"
        )));
    }
    Ok(())
}
