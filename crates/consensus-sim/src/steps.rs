//! The signatures of honest nodes in a run, for the model of the protocol.
//!
//! The model shares no code with the engine, so the two meet in lines of text. The module `accept`
//! of `cretoai-consensus-model` describes the lines, and says whether the model allows each step.

use crate::invariants::Checks;
use cretoai_consensus::engine::Write;
use cretoai_types::{Ballot, Epoch, Hash, NodeId, Phase, Validators, View};
use std::{collections::HashMap, sync::Arc};

/// One signature: the parts of its line before and after the position of its member.
struct Signed {
    epoch: Epoch,
    node: NodeId,
    verb: &'static str,
    about: String,
}

/// Votes and VIEW-CHANGEs, in the order in which they became durable.
#[derive(Default)]
pub struct Steps {
    signed: Vec<Signed>,
    /// The view that proposed a digest afresh.
    origins: HashMap<Hash, View>,
}

impl Steps {
    /// Notes a write of an honest node that became durable.
    pub fn note(&mut self, node: NodeId, write: &Write) {
        match write {
            Write::Vote { vote, proposed } => {
                let Ballot { epoch, phase, view, sequence, digest, .. } = vote.ballot;
                if let Some((proposal, _)) = proposed {
                    self.origins.insert(digest, proposal.origin_view);
                }
                let origin = self.origins.get(&digest).copied().unwrap_or(view);
                let (verb, about) = if phase == Phase::Commit {
                    ("commit", format!("{} {} {digest}", view.0, sequence.0))
                } else {
                    ("prepare", format!("{} {} {digest} {}", view.0, sequence.0, origin.0))
                };
                self.signed.push(Signed { epoch, node, verb, about });
            }
            Write::ViewChange(change) => {
                let head = &change.head;
                let prepared = head.prepared.map(|(view, digest)| format!(" {} {digest}", view.0));
                let voted =
                    head.voted.last().map(|it| format!(" voted {} {}", it.view.0, it.digest));
                let claims: String = [prepared, voted].into_iter().flatten().collect();
                let about = format!("{} {}{claims}", head.view.0, head.executed.0);
                self.signed.push(Signed { epoch: head.epoch, node, verb: "enter", about });
            }
            _ => {}
        }
    }

    /// The run as the model reads it, without the signatures of nodes whose volume was in doubt.
    #[must_use]
    pub fn text(&self, checks: &Checks) -> String {
        let epochs = checks.epochs();
        let of_epoch = |(epoch, validators): (&Epoch, &Arc<Validators>)| {
            let n = validators.members.len();
            let liars: String = (0..)
                .zip(validators.ids())
                .filter(|(_, id)| !checks.is_honest(*id, *epoch))
                .map(|(position, _): (usize, _)| format!(" {position}"))
                .collect();
            let fast = validators.has_fast_path().then(|| format!("fast {}\n", epoch.0));
            format!(
                "epoch {} members {n} quorum {} first {} liars{liars}\n{}",
                epoch.0,
                validators.quorum().q,
                validators.first as usize % n.max(1),
                fast.unwrap_or_default()
            )
        };
        let signed =
            self.signed.iter().filter(|signed| checks.is_honest(signed.node, signed.epoch));
        let of_node = |Signed { epoch, node, verb, about }: &Signed| {
            let position = epochs.get(epoch)?.position(*node)?;
            Some(format!("{verb} {} {position} {about}\n", epoch.0))
        };
        epochs.iter().map(of_epoch).chain(signed.filter_map(of_node)).collect()
    }
}
