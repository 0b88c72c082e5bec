//! Turns what a node reports into what [`cretoai_roster`] judges.

use crate::{
    api::{NodeStatus, Role},
    report::NodeReport,
};
use cretoai_roster::report::{self, History, PeerConnection, SelfReport};

/// The older records that a node has.
#[must_use]
pub fn history(report: &NodeReport) -> History {
    History {
        first: Some(report.status.first).filter(|first| *first > 0),
        backfill_percent: report.backfill.map(|backfill| backfill.percent()),
        is_truncated: report.missing_records.is_some(),
    }
}

/// A node's account, without its [`history`].
#[must_use]
pub fn from_status(status: &NodeStatus) -> SelfReport {
    let peers = status.peers.iter().map(|peer| PeerConnection {
        name: peer.name.clone(),
        connected: peer.connected,
        sequence: peer.sequence,
        last_seen_ms: peer.last_seen_ms,
    });
    let recent = status.recent.iter().map(|record| (record.sequence, record.chain_hash.clone()));
    SelfReport {
        role: match status.role {
            Role::Waiting => report::Role::Waiting,
            Role::Learner => report::Role::Learner,
            Role::Checking => report::Role::Checking,
            Role::Validator => report::Role::Validator,
            Role::Stale => report::Role::Stale,
        },
        chain: status.chain_id.clone(),
        epoch: status.epoch,
        view: status.view,
        leader: status.leader.clone(),
        sequence: status.sequence,
        chain_hash: status.chain_hash.clone(),
        recent: recent.collect(),
        suspected: status.suspected.clone(),
        peers: peers.collect(),
        storage_low: status.storage_low,
        history: History::default(),
        ready: status.ready,
        waits_for: status.waiting_for.clone(),
        version: status.version.clone(),
    }
}
