//! Asks the other validators for the data that this node lost.
//!
//! The rule: one that is silent, or sends without end, holds nothing up. An answer has a bounded
//! length and time, and what nobody has read yet counts towards its sender's budget.

use super::Node;
use crate::{
    frames::FrameDecoder,
    metrics::Metrics,
    storage::Others,
    transport::{Budget, Heard, Inbound, KnownEpochs, Transport},
};
use anyhow::{Context, bail};
use bytes::Bytes;
use cretoai_consensus::{MAX_FETCHED_VERTICES, Message};
use cretoai_types::{NodeId, encode};
use std::{
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;

/// How long the first connection may take.
const REACH_LIMIT: Duration = Duration::from_secs(30);
/// The time that a validator has for the first part of an answer, and for each further part.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const NEXT_LIMIT: Duration = Duration::from_millis(300);

/// A part of an answer, or all of it.
struct Part {
    from: NodeId,
    message: Message,
    _budget: Budget,
}

/// Connections to the other validators with this node's key.
pub(super) struct Peers {
    transport: Arc<Transport>,
    members: Vec<NodeId>,
    answers: mpsc::Receiver<Part>,
    decoder: Arc<FrameDecoder>,
    /// Drives the history requests.
    runtime: Runtime,
}

impl Peers {
    /// Waits until one of them is there.
    pub(super) fn reach(node: &Node) -> anyhow::Result<Self> {
        let state = node.stopped.chain().state(&node.genesis)?;
        let validators = node.stopped.chain().validators(&node.genesis, state.epoch)?;
        let validators = validators.context("the validators of the newest epoch are missing")?;
        let key = &node.identity.key;
        let (sender, answers) = mpsc::channel();
        let decoder = Arc::new(FrameDecoder::default());
        let frames = Arc::clone(&decoder);
        let inbound = move |event| {
            // Any other message is for an engine, and this process has none.
            if let Inbound::Frame { from, frame, budget } = event
                && let Ok(Some(
                    message @ (Message::Records { .. }
                    | Message::Ranges { .. }
                    | Message::Fetched(_)
                    | Message::Vertices(_)),
                )) = frames.decode(from, &frame)
                && sender.send(Part { from, message, _budget: budget }).is_err()
            {
                tracing::trace!("dropped an unsolicited response");
            }
            Heard::Fair
        };
        let transport = Transport::start(
            node.config.quic_address(),
            key,
            &validators.members,
            node.config.network.bootstrap_peers.clone(),
            Arc::new(Metrics::new()?),
            inbound,
        )?;
        let own = validators.by_key(key.public_key()).map(|member| member.id);
        let members = validators.ids().filter(|id| Some(*id) != own).collect();
        // The others may have new keys since this node stopped.
        let known = KnownEpochs {
            chain_id: node.genesis.chain_id(),
            name: node.config.node.id.clone(),
            validators: Arc::new(validators),
            ends: Box::new(|_, _| Vec::new()),
        };
        transport.follow_epochs(key, known)?;
        // This enables history requests; a damaged store serves none.
        transport.serve_history(key, Box::new(|_| Vec::new()))?;
        let runtime = cretoai_serve::threads::runtime().worker_threads(1).build()?;
        let peers = Self { transport, members, answers, decoder, runtime };
        let began = Instant::now();
        while !peers.members.is_empty() && peers.connected() == 0 {
            if began.elapsed() > REACH_LIMIT {
                bail!(
                    "none of the {} other validators responds; start them, and check \
                     network.bootstrap_peers",
                    peers.members.len()
                );
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        // The others have a moment, too.
        std::thread::sleep(Duration::from_secs(1));
        Ok(peers)
    }

    /// How many of them are connected.
    pub(super) fn connected(&self) -> usize {
        self.transport.connected().iter().filter(|(_, connected)| *connected).count()
    }
}

impl Others for Peers {
    fn count(&self) -> usize {
        self.members.len()
    }

    fn fetch_history(&mut self, which: usize, request: &[u8]) -> Vec<u8> {
        let Some(peer) = self.transport.member_addresses().get(which).copied() else {
            return Vec::new();
        };
        self.runtime.block_on(self.transport.fetch_history(peer, request)).unwrap_or_default()
    }

    fn ask(&mut self, which: usize, request: Message) -> Vec<Message> {
        self.ask_matching(which, request, &|frame| !matches!(frame, Message::Vertices(_)))
    }

    fn ask_matching(
        &mut self,
        which: usize,
        request: Message,
        is_response: &dyn Fn(&Message) -> bool,
    ) -> Vec<Message> {
        let Some(peer) = self.members.get(which).copied() else { return Vec::new() };
        // Late answers to earlier requests.
        while self.answers.try_recv().is_ok() {}
        self.decoder.expect_response(peer, &request);
        self.transport.send(peer, request.urgency().into(), Bytes::from(encode(&request)));
        let most = match request {
            // A vertex of each height.
            Message::FetchBranch { tip, above, .. } => tip.height.0.saturating_sub(above.0),
            _ => MAX_FETCHED_VERTICES,
        };
        answer_of(peer, &self.answers, most.min(MAX_FETCHED_VERTICES), ANSWER_LIMIT, is_response)
    }
}

/// The answer of one validator, in at most so many parts, but at least one. That has to come within
/// `limit`, whatever others send meanwhile.
fn answer_of(
    peer: NodeId,
    answers: &mpsc::Receiver<Part>,
    most: u64,
    limit: Duration,
    is_response: &dyn Fn(&Message) -> bool,
) -> Vec<Message> {
    let mut found = Vec::new();
    let mut until = Instant::now() + limit;
    while let Some(left) = until.checked_duration_since(Instant::now())
        && let Ok(Part { from, message, .. }) = answers.recv_timeout(left)
    {
        if from != peer || !is_response(&message) {
            continue;
        }
        let is_whole = matches!(
            message,
            Message::Records { .. } | Message::Ranges { .. } | Message::Vertices(_)
        );
        found.push(message);
        if is_whole || found.len() as u64 >= most {
            break;
        }
        until = Instant::now() + NEXT_LIMIT;
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::thread;
    use tokio::sync::Semaphore;

    const ASKED: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn part(from: NodeId) -> Part {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        Part { from, message: Message::Recall, _budget: Budget::of(permit) }
    }

    #[test]
    fn an_answer_without_end_is_cut_off() {
        let (sender, answers) = mpsc::channel();
        (0..10).for_each(|_| sender.send(part(ASKED)).unwrap());
        assert_eq!(answer_of(ASKED, &answers, 3, ANSWER_LIMIT, &|_| true).len(), 3);
        assert_eq!(answer_of(ASKED, &answers, 0, ANSWER_LIMIT, &|_| true).len(), 1);
    }

    #[test]
    fn late_frame_of_an_earlier_response_is_skipped() {
        let (sender, answers) = mpsc::channel();
        sender.send(Part { message: Message::Vertices(Vec::new()), ..part(ASKED) }).unwrap();
        sender.send(part(ASKED)).unwrap();
        let response = answer_of(ASKED, &answers, 1, ANSWER_LIMIT, &|it| *it == Message::Recall);
        assert_eq!(response, [Message::Recall]);
    }

    #[test]
    fn a_silent_validator_has_no_more_time_because_another_one_sends() {
        let (sender, answers) = mpsc::channel();
        thread::spawn(move || {
            while sender.send(part(OTHER)).is_ok() {
                thread::sleep(Duration::from_millis(10));
            }
        });
        let (tell, told) = mpsc::channel();
        let limit = Duration::from_millis(100);
        thread::spawn(move || tell.send(answer_of(ASKED, &answers, 3, limit, &|_| true)));
        assert_eq!(told.recv_timeout(Duration::from_secs(10)), Ok(vec![]));
    }
}
