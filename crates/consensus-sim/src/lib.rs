//! A deterministic simulator of whole clusters, driven from one seed: engines, virtual time, a
//! network, disks, clocks and processes that misbehave, up to f attackers, reconfigurations, and
//! checks after every step.
//!
//! | part | content |
//! |---|---|
//! | [`scenario`] | the scenario that a seed stands for |
//! | [`world`] | the machines, and the one queue of future events |
//! | [`machine`], [`disk`], [`network`] | the surroundings of a process |
//! | [`byzantine`] | attackers |
//! | [`admin`] | the admin, who orders reconfigurations |
//! | [`invariants`] | the rules that hold after every step |
//! | [`trace`], [`svg`] | the events of a run, for people |
//! | [`steps`] | the signatures of honest nodes, for the model of the protocol |
//! | [`seeds`] | runs of many seeds, and the replay of one |
//! | [`twins`] | every scenario of partitions with one node that runs twice |
//! | [`outage`] | the time without a decision when the leader is killed |
//! | [`joining`] | a node that joins an old chain at a snapshot |
//! | [`pruning`] | a member that returns after the others have pruned |
//! | [`compaction`] | catching up over vertices without signatures |
//! | [`receipts`] | checkpoints on request |
//! | [`fast_path`], [`fast_views`] | what the fast path saves and costs, and its view changes |
//! | [`zones`] | the loss of a zone, where more members may be absent than Byzantine |
//! | [`clocks`] | several wrong clocks at once |
//! | [`traffic`] | the decision budget, and heartbeats |
//! | [`uplink`] | an author that reaches only the leader, on narrow uplinks |
//! | [`full_disks`] | disks below their reserve and their floor, and a validator that floods them |
//! | [`latency`] | the time that clients wait when nothing goes wrong |
//! | `mutants` | the proof that the checks can fail (feature `mutants`) |
//!
//! Equal seeds give equal runs. A failing seed prints one command that replays it.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a simulator that is wrong must stop, loudly"
)]

pub mod admin;
pub mod bootstrap;
pub mod byzantine;
pub mod clocks;
pub mod compaction;
pub mod crypto;
pub mod disk;
pub mod fast_path;
pub mod fast_views;
pub mod full_disks;
pub mod invariants;
pub mod joining;
pub mod latency;
pub mod machine;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod network;
pub mod outage;
pub mod pruning;
pub mod receipts;
pub mod rng;
pub mod scenario;
pub mod scenes;
pub mod seeds;
pub mod steps;
pub mod svg;
pub mod trace;
pub mod traffic;
pub mod twins;
pub mod uplink;
pub mod world;
pub mod zones;
