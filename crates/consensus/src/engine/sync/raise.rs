//! Proving that a chain runs protocol 2 while this node is still in an earlier epoch.
//!
//! Peers compact the epochs of protocol 1 too, so replaying them takes the messages of protocol 2.
//! A node uses these only once epoch-change certificates show the raise. No claim can thus make it
//! store a vertex that a release without protocol 2 could not serve after a rollback.

use crate::{
    engine::{Engine, Recipient, ViolationKind},
    message::Message,
};
use cretoai_types::{EpochStep, NodeId, PROTOCOL_2, Validators, mutants::rule};
use std::sync::Arc;

impl Engine {
    fn latest_proven(&self) -> &Validators {
        let own = &self.epoch.validators;
        self.process.raise.as_ref().filter(|later| later.epoch > own.epoch).unwrap_or(own)
    }

    /// Whether this epoch or a proven later one runs protocol 2.
    pub(in crate::engine) fn is_raised(&self) -> bool {
        rule!(UnsignedBeforeRaise, self.latest_proven().protocol >= PROTOCOL_2)
    }

    /// Follows the end of the latest proven epoch. Returns false if it is forged.
    pub(in crate::engine) fn follow_raise(&mut self, from: NodeId, step: &EpochStep) -> bool {
        let ended = self.latest_proven();
        if self.is_raised() || step.certificate.state.epoch != ended.epoch {
            return true;
        }
        if step.verify(self.config.chain_id, ended, &*self.config.verifier).is_err() {
            self.violation(from, ViolationKind::InvalidSignature);
            return false;
        }
        self.process.raise = Some(Arc::new(step.validators.clone()));
        if self.is_raised() {
            // The claims in these were not checked against the records after them.
            self.epoch.catch_up.drop_records();
        }
        true
    }

    /// Requests the next certificates if one response did not reach the raise. They precede any
    /// response to a request for records of that epoch.
    pub(super) fn request_raise(&mut self, peer: NodeId) {
        let epoch = self.latest_proven().epoch;
        if !self.is_raised() && epoch > self.epoch.validators.epoch {
            let from = self.chain.state.sequence;
            self.send(Recipient::One(peer), Message::FetchRecords { epoch, from });
        }
    }
}
