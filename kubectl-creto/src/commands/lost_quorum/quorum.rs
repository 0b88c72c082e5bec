//! Decides whether `restore --lost-quorum` must keep a chain, because enough validators to decide
//! (a quorum) are there or have returned.
//!
//! The command fences the chain first, so that it refuses clients. The fence can also keep the
//! validators apart, so a quorum that merely responds with its keys may count as returned.
//!
//! A validator responds with its key if its node answers and still has the signing key of its place
//! on the chain, even if it reaches no peer. A node is ready only while it reaches a quorum, so one
//! ready node is evidence of a quorum too.

use crate::{
    error::Error,
    recovery_file::failed,
    snapshot::Snapshot,
    status::condition,
    survivors::{has_quorum_of_keys, quorum_size, responds_with_key},
};
use cretoai_crds::conditions::kind;
use kube::ResourceExt;

/// Watches for the return of the quorum during one run.
pub(super) struct Watch<'a> {
    /// The pods that the user has given up with `--lost`. Their claim to be ready does not count.
    lost: &'a [String],
    /// Whether a quorum that merely responds with its keys counts as returned.
    counts_keys: bool,
}

impl<'a> Watch<'a> {
    /// Starts watching from the `first` snapshot of the run. `is_fenced` says that an earlier run
    /// had fenced the chain.
    ///
    /// Validators that responded without forming a quorum before there was any fence prove nothing
    /// by responding. One of them may be Byzantine (faulty or malicious), and answer without ever
    /// voting, for example. If they counted, such a chain could never be replaced.
    pub(super) fn new(first: &Snapshot, is_fenced: bool, lost: &'a [String]) -> Self {
        Self { lost, counts_keys: is_fenced || !has_quorum_of_keys(first) }
    }

    /// Describes the evidence that the chain has a quorum, or returns `None` if there is none.
    pub(super) fn evidence(&self, snapshot: &Snapshot) -> Option<String> {
        let quorum =
            snapshot.cluster.status.as_ref().and_then(|status| condition(status, kind::QUORUM));
        let mut nodes = snapshot.node_statuses.iter().filter(|(pod, _)| !self.lost.contains(pod));
        // `storage_low` means that the node would be ready, but for its disk space.
        let ready = nodes.find(|(_, node)| node.iter().any(|node| node.ready || node.storage_low));

        if let Some((pod, _)) = ready {
            Some(format!("{pod} reports a quorum"))
        } else if quorum.is_some_and(|quorum| quorum.status == "True") {
            Some("the operator reports a quorum".into())
        } else if self.counts_keys && has_quorum_of_keys(snapshot) {
            Some("a quorum of the validators responds again".into())
        } else {
            None
        }
    }

    /// Fails if the chain has a quorum, or if its validators have conflicting records.
    pub(super) fn check(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let quorum =
            snapshot.cluster.status.as_ref().and_then(|status| condition(status, kind::QUORUM));
        let divided = quorum.filter(|quorum| quorum.reason == "ChainDivided");
        let reason = self.evidence(snapshot).or(divided.map(|quorum| quorum.message.clone()));
        let Some(reason) = reason else { return Ok(()) };

        let name = snapshot.cluster.name_any();
        Err(failed(format!(
            "CretoCluster {name} keeps its chain: {reason}; see `kubectl creto status {name}{}`",
            snapshot.flags
        )))
    }
}

/// Returns the question to ask if some validators are named as `lost`, and they are a quorum
/// together with the others that are gone. The process of a force-deleted pod may still run.
///
/// Those validators may only be cut off from here, for example if this command runs in an isolated
/// zone. They would then go on deciding beside the new chain, and no fence reaches them.
pub(super) fn power_off_question(snapshot: &Snapshot, lost: &[String]) -> Option<String> {
    let members = snapshot.cluster.status.iter().flat_map(|status| &status.members);
    // Only a validator has a node id.
    let validators = members.filter(|member| member.node_id.is_some());
    let is_gone = |name: &String| lost.contains(name) || !responds_with_key(snapshot, name);
    let gone = Vec::from_iter(validators.map(|member| member.name.clone()).filter(is_gone));

    // If nobody reports the size of a quorum, 1 is assumed, so that the question is asked.
    (!lost.is_empty() && gone.len() >= quorum_size(snapshot).unwrap_or(1)).then(|| {
        format!(
            "The validators {} are a quorum by themselves. If they still run, they go on \
             acknowledging events, and the ledger forks. Go on only if their machines are POWERED \
             OFF.",
            gone.join(", ")
        )
    })
}
