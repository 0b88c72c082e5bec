//! The engine's thread. It takes events and carries out turns, in the order that keeps the protocol
//! safe.

use super::{
    event::{Event, Events, Held},
    health::Vitals,
    node::Node,
    not_spoken,
    outbox::Outbox,
    processors::Processors,
    signatures::{Believing, Readers},
    space::SpaceMonitor,
};
use crate::{
    config::{Config, trusted_checkpoint::TrustedCheckpoint},
    frames::FrameDecoder,
    process::safety::{or_stop, stop_for_safety, written},
    storage::Storage,
    transport::Transport,
};
use cretoai_consensus::{
    MAX_RECORDS, Message,
    engine::{Engine, Input, Now, Recipient, Role, Turn, Violation, ViolationKind},
};
use cretoai_control::keys::MlDsa87;
use cretoai_http_api::unix_ms;
use cretoai_types::{PROTOCOL, Sequence};
use std::{
    io,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// The most events that one turn takes in. More of them would only delay its votes.
const MAX_EVENTS: usize = 512;

/// The longest time in which one turn takes events in, however much there is to verify.
const MAX_INTAKE: Duration = Duration::from_millis(10);

/// The shortest pause between two turns while no vote waits. A turn with several events costs
/// hardly more than a turn with one.
const GATHERING: Duration = Duration::from_millis(1);

/// How much longer payloads wait for a turn while earlier ones are not sealed. The turn that seals
/// those takes them in anyway, so they could only make a vertex full sooner.
const POOLING: Duration = Duration::from_millis(6);

/// The longest that the thread waits for an event.
const SIGN_OF_LIFE: Duration = Duration::from_secs(1);

/// The age from which on a record is history, in milliseconds.
const HISTORY_MS: u64 = 10_000;

/// The points of a turn at which tests end the process.
pub const POINTS: &str = "cretoai_node::turn";

/// The payloads that a turn decided. Replayed history says nothing of the chain's load.
fn recent_payloads(turn: &Turn, now: Now) -> usize {
    let oldest = now.wall_ms.saturating_sub(HISTORY_MS);
    let recent = turn.executions.iter().filter(|it| it.record.proposal.time_ms >= oldest);
    recent.flat_map(|it| &it.vertices).map(|(_, outcomes)| outcomes.len()).sum()
}

/// The state of the engine's thread.
pub(super) struct EngineThread {
    pub(super) engine: Engine,
    /// The verifier that the engine has.
    pub(super) verifier: Arc<Believing<MlDsa87>>,
    pub(super) readers: Arc<Readers<MlDsa87>>,
    pub(super) decoder: Arc<FrameDecoder>,
    pub(super) events: Arc<Events>,
    pub(super) storage: Arc<Storage>,
    pub(super) transport: Arc<Transport>,
    pub(super) outbox: Arc<dyn Outbox>,
    pub(super) node: Arc<Node>,
    pub(super) vitals: Arc<Vitals>,
    pub(super) trusted: Option<TrustedCheckpoint>,
    /// The configuration in force. Retention may be reloaded.
    pub(super) config: watch::Receiver<Config>,
    pub(super) began: Instant,
}

impl EngineThread {
    pub(super) fn spawn(self) -> io::Result<JoinHandle<()>> {
        cretoai_serve::threads::named("creto-engine").spawn(move || {
            or_stop("creto-engine", || self.run());
        })
    }

    fn now(&self) -> Now {
        Now { at: self.began.elapsed(), wall_ms: unix_ms() }
    }

    fn run(mut self) {
        let mut wake = Duration::ZERO;
        let mut held = Held::until(Instant::now());
        let mut copies = false;
        let mut processors = Processors::of_this_thread();
        let mut space = SpaceMonitor::default();
        space.sample(self.began.elapsed(), &self.storage, &self.vitals);
        loop {
            // A thread that waits is alive, and shows it.
            self.vitals.turned();
            let wait = wake.saturating_sub(self.began.elapsed()).min(SIGN_OF_LIFE);
            let first = self.events.wait(wait, held);
            let turn_began = Instant::now();
            if let Some(pacing) = processors.sample() {
                self.engine.slow_down(pacing.pace);
                if self.config.borrow().consensus.adapts_to_overload() {
                    self.engine.set_overload_interval(pacing.overload_interval);
                }
            }
            self.engine.keep_history(!self.config.borrow().storage.retention.is_on());
            let executed = self.engine.executed();
            let now = self.now();
            space.drive(now, &mut self.engine, &self.storage, self.vitals.space());
            let mut taken = 0;
            let mut stopping = false;
            let mut next = first;
            while let Some(event) = next {
                stopping |= !self.take_in(now, event);
                taken += 1;
                let more = taken < MAX_EVENTS && turn_began.elapsed() < MAX_INTAKE;
                next = if more { self.events.take() } else { None };
            }
            let turn = self.engine.end_turn(self.now());
            wake = turn.wake;
            processors.decided(recent_payloads(&turn, now));
            copies = self.copies_history(copies, &turn);
            self.carry_out(&turn, executed, copies);
            if !turn.writes.is_empty() {
                space.sample(self.began.elapsed(), &self.storage, &self.vitals);
            }
            held = Held::until(Instant::now() + GATHERING);
            if self.engine.sizes().pool_bytes > 0 {
                held.payloads += POOLING;
            }
            if taken > 0 {
                self.node.took(turn_began.elapsed(), self.events.len());
            }
            if stopping {
                return self.events.close();
            }
        }
    }

    /// Gives an event to the engine. Returns false when the node has to stop.
    fn take_in(&mut self, now: Now, event: Event) -> bool {
        let input = match event {
            Event::Message { from, message, proven, _budget } => {
                if let Some(status) = message.status() {
                    self.node.heard(from, status);
                }
                self.verifier.about(proven);
                Input::Message { from, message }
            }
            Event::Connected(peer) => Input::Connected(peer),
            Event::RoundTrip(peer, time) => Input::RoundTrip { peer, time },
            Event::Submit(payloads) => {
                for payload in payloads {
                    self.engine.handle(now, Input::Submit(payload));
                }
                return true;
            }
            // A node that is no member seals nothing, so it hands the order to the members.
            Event::Reconfigure(order) if self.engine.role() == Role::Learner => {
                self.outbox.say(Recipient::All, &Message::Order(order));
                return true;
            }
            Event::Reconfigure(order) => Input::Reconfigure(order),
            Event::MoveTime => Input::MoveTime,
            Event::Checkpoint(sequence) => Input::Checkpoint(sequence),
            Event::AllowSnapshot(executed) => {
                self.engine.allow_snapshot(executed);
                return true;
            }
            Event::Resign => Input::Resign,
            Event::Stop => return false,
        };
        self.engine.handle(now, input);
        self.verifier.about(None);
        true
    }

    /// Whether this node signs nothing, and copies history: many records at a time, and then on
    /// until they are new. A node that follows a chain record by record does not.
    fn copies_history(&self, before: bool, turn: &Turn) -> bool {
        let records = self.engine.sizes().learnt_records + turn.executions.len();
        self.engine.role() == Role::Learner
            && self.engine.time_ms().saturating_add(HISTORY_MS) < unix_ms()
            && (before || records >= MAX_RECORDS / 2)
    }

    /// Carries out a turn: writes first, then sends and answers. `executed` is the newest sequence
    /// before the turn, and `copies` tells whether the node copies history.
    fn carry_out(&self, turn: &Turn, executed: Sequence, copies: bool) {
        if let Some(reason) = &turn.stop {
            stop_for_safety(&reason.to_string());
        }
        // The members of the epoch agreed to its protocol version. This node is not among them, or
        // has been rolled back since.
        if let Some(next) = turn.opened.as_ref().filter(|next| next.protocol > PROTOCOL) {
            stop_for_safety(&not_spoken(next));
        }
        let check = |trusted: TrustedCheckpoint| trusted.check_writes(&turn.writes, executed);
        if let Some(Err(distrusted)) = self.trusted.map(check) {
            stop_for_safety(&distrusted.to_string());
        }
        // These claim nothing, so peers can read the next records while this node writes.
        let is_prefetch = |(_, message): &&(Recipient, Message)| {
            matches!(message, Message::FetchRanges { .. } | Message::FetchVertices { .. })
        };
        for (to, message) in turn.sends.iter().filter(is_prefetch) {
            if let Recipient::One(peer) = to {
                self.decoder.expect_response(*peer, message);
            }
            self.outbox.say(*to, message);
        }
        if !turn.writes.is_empty() {
            // Do this before writing to the disk, because needless votes keep arriving meanwhile.
            self.readers.settle(&turn.writes);
            self.vitals.writes(true);
            tracing::trace!(target: POINTS, "not written");
            let log = self.storage.log();
            written(if copies { log.copy(turn) } else { log.write(turn) });
            self.vitals.writes(false);
            tracing::trace!(target: POINTS, "durable");
        }
        for (to, message) in turn.sends.iter().filter(|send| !is_prefetch(send)) {
            self.outbox.say(*to, message);
        }
        tracing::trace!(target: POINTS, "sent");
        // The members are switched only after sending, because the messages that end the old epoch
        // must still reach its members.
        if let Some(validators) = &turn.opened {
            tracing::info!(
                epoch = validators.epoch.0,
                members = validators.members.len(),
                "entered an epoch"
            );
            self.readers.opened(validators);
            self.outbox.opened(validators);
            self.node.opened(&validators.members);
        }
        for Violation { node, kind } in &turn.violations {
            // An equivocation is evidence. No honest node sends any of the other violations.
            if *kind != ViolationKind::Equivocation && self.transport.strike(*node) {
                self.events.forget(*node);
            }
            let kind = match kind {
                ViolationKind::Equivocation => "equivocation",
                ViolationKind::InvalidSignature => "invalid_signature",
                ViolationKind::Malformed => "malformed",
            };
            self.node.count_violation(*node, kind);
        }
        self.node.turned(&self.engine, turn);
        tracing::trace!(target: POINTS, "answered");
    }
}
