//! Orders of the admins, on their way to the engine. They come from the control port, or from a
//! node that is no member yet: it cannot seal the order by which it joins. A node outside of its
//! operator's cluster gets that order from a member, and agrees to it here.
//!
//! The rule: the engine gets an order only if a decision would find it valid now.

use super::{
    event::{Event, Events},
    handle::{OrderRefused, Unreadable},
};
use crate::storage::Storage;
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_http_api::unix_ms;
use cretoai_types::{
    ChainState, Epoch, Genesis, Hash, Ready, SignedReconfig, VALIDITY_WINDOW_MS, Validators,
};
use std::sync::Arc;

/// For how many milliseconds a READY of this node is valid: half of what the chain allows, so that
/// clocks may differ by as much.
const READY_MS: u64 = VALIDITY_WINDOW_MS / 2;

/// The way of an order to the engine.
pub(super) struct Orders {
    chain_id: Hash,
    genesis: Genesis,
    key: SecretKey,
    storage: Arc<Storage>,
    events: Arc<Events>,
}

impl Orders {
    pub(super) fn new(
        genesis: &Genesis,
        key: &SecretKey,
        storage: &Arc<Storage>,
        events: &Arc<Events>,
    ) -> Self {
        Self {
            chain_id: genesis.chain_id(),
            genesis: genesis.clone(),
            key: key.clone(),
            storage: Arc::clone(storage),
            events: Arc::clone(events),
        }
    }

    /// The newest state with its validators, from the store.
    pub(super) fn newest(&self) -> Result<(ChainState, Validators), Unreadable> {
        let state = self.storage.chain().state(&self.genesis)?;
        let validators = self.storage.chain().validators(&self.genesis, state.epoch)?;
        let validators = validators.ok_or(Unreadable::NoValidators(state.epoch))?;
        Ok((state, validators))
    }

    /// The epoch, and the newest place in the chain that READY may name.
    pub(super) fn knows(&self) -> Result<(Epoch, Ready), Unreadable> {
        let (state, _) = self.newest()?;
        let base = self.storage.chain().base()?;
        if base.is_some_and(|base| !base.can_judge(state.time_ms, unix_ms())) {
            return Err(Unreadable::JudgesLater);
        }
        let &(sequence, chain_hash) = state.known.back().ok_or(Unreadable::NoSequence)?;
        let valid_until_ms = state.time_ms.max(unix_ms()) + READY_MS;
        Ok((state.epoch, Ready { sequence, chain_hash, valid_until_ms }))
    }

    /// Takes an order that another node passed on. If this node joins by it, it agrees first.
    /// Without the admins' signatures that changes nothing, because the order is judged afterwards.
    pub(super) fn hear(&self, mut order: SignedReconfig) -> Result<(), OrderRefused> {
        if order.awaits() == Some(self.key.public_key()) {
            let (_, ready) = self.knows()?;
            let message = order.reconfig.consent_message(self.chain_id, Some(ready));
            (order.ready, order.consents) = (Some(ready), vec![self.key.sign(&message)]);
        }
        self.take(order)
    }

    /// Judges an order, and hands a valid one to the engine.
    pub(super) fn take(&self, order: SignedReconfig) -> Result<(), OrderRefused> {
        let (state, validators) = self.newest()?;
        let (epoch, sequence) = (state.epoch, state.sequence);
        if state.successor.is_some() {
            return Err(OrderRefused::Ended(epoch));
        }
        // The next decision's time is about now, however long ago the newest one was.
        let time_ms = state.time_ms.max(unix_ms());
        state
            .judge_reconfig(&order, self.chain_id, &validators, time_ms, &MlDsa87)
            .map_err(|void| OrderRefused::Void { epoch, sequence, void })?;
        if !self.events.push(Event::Reconfigure(Box::new(order))) {
            return Err(OrderRefused::Stopping);
        }
        Ok(())
    }
}
