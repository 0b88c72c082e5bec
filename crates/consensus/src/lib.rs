//! The CretoAI consensus protocol: PBFT over cuts of DAG lanes, without any I/O.
//!
//! # The protocol in prose
//! Every validator seals its clients' payloads into *vertices* and links them into its own *lane*,
//! height by height. It sends each vertex to all members, and every member that holds the vertex
//! *acknowledges* it. The leader of the *view* proposes a *cut* for one *sequence* at a time: for
//! each lane the highest tip that a quorum acknowledged. A follower votes PREPARE once it holds all
//! data that the cut names. A member votes COMMIT once it sees a quorum of PREPAREs. A quorum of
//! COMMITs decides, and under protocol 2 so do the PREPAREs of all members. Executing a decision
//! orders the vertices between the last cut and this one, decides the outcome of each payload,
//! judges the system items, and extends the *chain hash*, which is equal on all honest nodes.
//!
//! A leader that is silent or leaves work undone is replaced. Each node says which view it `want`s,
//! and enters the highest view that a quorum wants with a VIEW-CHANGE. NEW-VIEW shows the signed
//! heads of a quorum of VIEW-CHANGEs, and so which digest must be proposed again. A checkpoint that
//! a quorum signed closes all sequences up to its own. A RECONFIG ends an epoch. The checkpoint of
//! the epoch's last sequence opens the next one, with other validators.
//!
//! | message | sender and receiver | durable before it is sent |
//! |---|---|---|
//! | [`Message::Vertex`] | author to all | the vertex |
//! | [`Message::Acknowledge`] | each to the leader | nothing: it is a hint |
//! | [`Message::PrePrepare`] | leader to all | proposal and vote |
//! | [`Message::Vote`] PREPARE | each to all | proposal, vote, and all data it names |
//! | [`Message::Vote`] COMMIT | each to all | prepared certificate and vote |
//! | [`Message::ViewChange`] | each to all | the view and the message itself |
//! | [`Message::NewView`] | leader to all; any member passes it on | the message itself |
//! | [`Message::Checkpoint`] | each to all | the signature |
//! | [`Message::Stable`] | a holder to a member that lacks it | nothing |
//! | [`Message::Status`] | each to all, every 50 ms, or 300 ms while nothing is pending | nothing: it is a claim |
//! | [`Message::FetchRecords`], [`Message::FetchLane`] | a node that is behind to a holder; answered from the store | nothing |
//! | [`Message::FetchRanges`], [`Message::FetchVertices`] | the same in bulk, under protocol 2: see [`response`] | nothing |
//! | [`Message::FetchSnapshot`], [`Message::FetchOutcomes`] | who joins an old chain to each member in turn; answered from the store | nothing |
//! | [`Message::Order`] | a node that is no member to all; judged by their drivers | nothing |
//! | [`Message::Recall`] | a node that has started to all; answered with [`Message::Recalled`] | nothing |
//!
//! # Driving an engine
//! The engine does no I/O. Its driver gives it inputs with [`Engine::handle`], takes a turn with
//! [`Engine::end_turn`], and makes the turn's writes durable before it sends anything of the turn.
//! This is `examples/decision.rs`:
#![doc = "```"]
#![doc = include_str!("../examples/decision.rs")]
#![doc = "```"]
//!
//! # Quorums
//! With n validators f = floor((n - 1) / 3) may be faulty and q = n - f are a
//! [`Quorum`](cretoai_types::Quorum); any two quorums share an honest node, so no two decisions of
//! one sequence differ. `docs/internals/protocol.md` states the rules that safety depends on. The
//! timers of fetching and pacing are documented in their modules, which [`engine`] lists.

pub mod engine;
mod message;
pub mod response;

pub use engine::Engine;
pub use message::{
    Heartbeat, MAX_FETCHED_BYTES, MAX_FETCHED_VERTICES, MAX_RANGES, MAX_RECALLED_VOTES,
    MAX_RECORDS, Message, NewView, Range, Recalled, Status, Urgency, VERTEX_BYTES, ViewChange,
};
