//! The end of an epoch and the beginning of the next.
//!
//! The first valid RECONFIG that a sequence executes ends the epoch there: no member votes for the
//! next sequence in it. The forced checkpoint of that sequence, signed by a quorum of the old
//! members, opens the next epoch at view 0. Undecided vertices count in their own epoch only. Their
//! authors seal the payloads and items again.

use super::{
    CatchUp, Election, Engine, Lane, Now, Write, mutants,
    signing_state::{self, Answers, Mark, OwnKey, SigningState},
    state::{EpochState, Peers, Proven, Sealing, ViewState},
    views::slow_leader::LastViews,
};
use cretoai_types::{CheckedVertex, CheckpointCertificate, Height, Item, Opening, View};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

impl Engine {
    /// Opens the next epoch once its certificate is here. Returns whether it did.
    pub(super) fn open_epoch(&mut self, now: Now) -> bool {
        let Some(next) = self.epoch.successor.clone() else { return false };
        let ends = |certificate: &&Arc<CheckpointCertificate>| {
            let state = &certificate.state;
            (state.epoch, state.sequence, state.successor)
                == (self.epoch.validators.epoch, self.chain.state.sequence, Some(next.hash()))
        };
        let Some(certificate) = self.epoch.checkpoints.stable.as_ref().filter(ends).cloned() else {
            return false;
        };
        let left_behind: Vec<_> = self
            .own_lane()
            .map(|(_, lane)| lane.above(lane.decided().height).cloned().collect())
            .unwrap_or_default();
        let old = Arc::clone(&self.epoch.validators);
        let n = next.members.len();
        let state = self.chain.state.opened(&old, &next);
        let opening = Opening { sequence: state.sequence, chain_hash: state.chain_hash };
        let own = signing_state::own_key(&next, &self.config.signers);
        let own = mutants::own_key(own, self.epoch.own.as_ref());
        let own_tip = own.as_ref().and_then(|own| state.tips.get(next.position(own.id)?));
        let own_height = own_tip.map_or(Height(0), |tip| tip.height);
        let key = |own: &Option<OwnKey>| own.as_ref().map(|own| own.signer.public_key().clone());
        let other_key = own.is_some() && key(&self.epoch.own) != key(&own);
        if other_key || matches!(self.signing.state, SigningState::Checking(_)) {
            // A key that joins has never signed, unless this volume is an older copy. The answers
            // of the old members say nothing of the new epoch.
            self.signing.state = SigningState::Checking(Answers::default());
        }
        self.signing.mark = Mark::unused(next.epoch, own_height, state.sequence);
        let mut reported = std::mem::take(&mut self.peers.reported);
        reported.retain(|id, _| next.member(*id).is_some() || old.member(*id).is_some());
        self.peers = Peers::new(n, reported);
        self.epoch = EpochState {
            validators: Arc::clone(&next),
            previous: Some(old),
            successor: None,
            opening,
            opened_by: Some(Arc::clone(&certificate)),
            proven: Proven::opening(opening),
            prepared: None,
            last_prepare: None,
            lanes: state.tips.iter().map(|tip| Lane::new(*tip)).collect(),
            // Every epoch begins with a vertex, which proves at once that the epoch works.
            sealing: Sealing::new(own.is_some()),
            own,
            catch_up: CatchUp::new(n),
            checkpoints: self.epoch.checkpoints.of_next_epoch(n),
            last_views: LastViews::default(),
            early: BTreeMap::new(),
        };
        self.chain.state = state;
        self.check_shape();
        self.follow_the_network();
        let jitter = self.draw_jitter();
        let election = Election::new(View(0), opening.sequence, now.at, 0, jitter);
        self.view = ViewState::enter(View(0), now.at, election);
        self.process.status_due = true;
        self.take_back(now.at, &left_behind);
        self.pool.items.retain(|item| matches!(item, Item::Evidence(_)));
        if self.epoch.own.is_none() {
            // This node is no longer a validator and will never seal these payloads. It refuses
            // them, so that clients turn to another node.
            let refused = std::mem::take(&mut self.pool).payloads;
            let refused = refused.iter().map(|pooled| pooled.payload.id(self.config.chain_id));
            self.turn.refused.extend(refused);
        }
        self.persist(Write::Epoch {
            certificate,
            validators: Arc::clone(&next),
            state: Box::new(self.chain.state.clone()),
        });
        self.turn.opened = Some(next);
        self.conclude_check(now);
        self.ask_what_was_signed();
        true
    }

    /// Puts the payloads and evidence of this node's undecided vertices back into the pool, to be
    /// sealed again. A payload that a later vertex also carries still executes only once.
    pub(super) fn take_back(&mut self, since: Duration, vertices: &[Arc<CheckedVertex>]) {
        for (id, payload) in vertices.iter().rev().flat_map(|vertex| vertex.payloads().rev()) {
            let executed = self.chain.recent.executed_at(id, payload.valid_until_ms).is_some();
            if executed || payload.valid_until_ms < self.chain.state.time_ms {
                // The turn tells the clients that wait for this payload.
                self.turn.refused.push(id);
            } else {
                self.pool.put_back(payload.clone(), since);
            }
        }
        let items = vertices.iter().flat_map(|vertex| &vertex.vertex().items);
        for item in items.filter(|item| matches!(item, Item::Evidence(_))) {
            self.take_item(item.clone());
        }
    }
}
