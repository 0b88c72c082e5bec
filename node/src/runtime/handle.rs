//! The interface between the front of a node (its ports) and its back (store and engine). The two
//! meet only in these traits, so that each can be tested without the other.

use crate::{
    backup::{export::Archive, import::Restore},
    config::Config,
    identity::Identity,
    metrics::Metrics,
    storage::{Decided, OrderedVertex, Receipted, StorageError},
};
use cretoai_client::api::{EvidenceList, NodeStatus};
use cretoai_control::{keys::SecretKey, report::NodeReport};
use cretoai_entry::{EntryView, ExecutedPayload};
use cretoai_erasure::Masks;
use cretoai_search::ScanPayload;
use cretoai_serve::Caller;
use cretoai_types::{
    CheckpointState, Epoch, EpochStep, Hash, Height, NodeId, Origin, Payload, Proposal, PublicKey,
    Ready, Sequence, SignedGenesis, SignedReconfig, Topic, Validators, Void,
};
use cretoai_verify::anchor::RecordHeader;
use cretoai_verify::extract::{Cursor, Page, Scope};
use std::{future::Future, sync::Arc, time::Duration};
use tokio::sync::{oneshot, watch};

pub use cretoai_client::api::Place;
pub use cretoai_http_api::Lookup;

/// The running ledger, as clients see it.
pub trait NodeHandle: Send + Sync + 'static {
    /// Accepts a payload, to be sealed into the next vertex. `caller` is the address that it comes
    /// from. Never blocks.
    ///
    /// # Errors
    /// [`SubmitError`]. Then the payload was not accepted.
    fn submit(&self, payload: Payload, caller: Option<Caller>)
    -> Result<SubmitTicket, SubmitError>;

    /// Accepts payloads that came together, to be sealed together. Each is accepted or refused by
    /// itself, as [`Self::submit`] does it. The results have the order of the payloads.
    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        caller: Option<Caller>,
    ) -> Vec<Result<SubmitTicket, SubmitError>> {
        payloads.into_iter().map(|payload| self.submit(payload, caller)).collect()
    }

    /// The state of the payload with this id. May read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn lookup(&self, id: &Hash) -> Result<Option<Lookup>, Unreadable>;

    /// As [`Self::lookup`], for a payload whose validity is known. Damage in records in which it
    /// cannot have executed does not fail the lookup.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn lookup_valid_until(&self, id: &Hash, _ms: u64) -> Result<Option<Lookup>, Unreadable> {
        self.lookup(id)
    }

    /// Whether the node may lack a record that a weak quorum had two seconds ago. May read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn is_catching_up(&self) -> Result<bool, Unreadable> {
        Ok(false)
    }

    /// The last time at which the node is known to have had all records, in Unix milliseconds.
    fn current_at_ms(&self) -> Option<u64> {
        None
    }

    /// The receipt for a payload, which may be short. May read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn receipt(&self, id: &Hash) -> Result<Receipted, Unreadable>;

    /// The masks that [`Self::lookup`], [`Self::executed`] and [`Self::extract_page`] apply. May
    /// read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn masks(&self) -> Result<Arc<Masks>, Unreadable> {
        Ok(Arc::default())
    }

    /// The validators of the newest epoch, if the node knows them.
    fn validators(&self) -> Option<Arc<Validators>> {
        None
    }

    /// Asks the engine to sign a checkpoint of this sequence, if it is still the executed one.
    fn request_checkpoint(&self, _sequence: Sequence) {}

    /// The proposal of a record that is here. Reads no vertex.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn proposal(&self, _sequence: Sequence) -> Result<Option<Proposal>, Unreadable> {
        Ok(None)
    }

    /// As [`crate::storage::History::extract_page`].
    ///
    /// # Errors
    /// [`Unreadable`].
    fn extract_page(&self, _scope: &Scope, _at: Cursor) -> Result<Option<Page>, Unreadable> {
        Ok(None)
    }

    /// As [`crate::storage::Chain::older_genesis`].
    ///
    /// # Errors
    /// [`Unreadable`].
    fn older_genesis(&self, _chain_id: Hash) -> Result<Option<SignedGenesis>, Unreadable> {
        Ok(None)
    }

    /// A page of the ends of an older chain's epochs, if this node has its certificates.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn older_epochs(&self, _: Hash, _from: Epoch) -> Result<Option<Vec<EpochStep>>, Unreadable> {
        Ok(None)
    }

    /// The header of the record that leads to the last state of an epoch of a chain.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn epoch_end_record(
        &self,
        _chain_id: Hash,
        _end: &CheckpointState,
    ) -> Result<Option<RecordHeader>, Unreadable> {
        Ok(None)
    }

    /// The decision of a sequence, or nothing if this node has not executed it. A reader that names
    /// a topic needs no other payloads. May read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn decided(
        &self,
        sequence: Sequence,
        topic: Option<&Topic>,
    ) -> Result<Option<Decided>, Unreadable>;

    /// As [`crate::storage::History::entries`].
    ///
    /// # Errors
    /// [`Unreadable`].
    fn entries(
        &self,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, Unreadable> {
        self.executed(sequence, wanted, &mut |it| it.view().into_iter().for_each(&mut *each))
    }

    /// As [`crate::storage::History::executed`].
    ///
    /// # Errors
    /// [`Unreadable`].
    fn executed(
        &self,
        _sequence: Sequence,
        _wanted: Option<&[u32]>,
        _each: &mut dyn FnMut(ExecutedPayload<'_>),
    ) -> Result<Option<Hash>, Unreadable> {
        Ok(None)
    }

    /// As [`crate::storage::History::executed_as_stored`].
    ///
    /// # Errors
    /// [`Unreadable`].
    fn executed_as_stored(
        &self,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(ScanPayload<'_>),
    ) -> Result<Option<Hash>, Unreadable> {
        self.executed(sequence, wanted, &mut |payload| each(payload.into()))
    }

    /// Whether the free space of the disk is below its reserve.
    fn is_low_on_space(&self) -> bool {
        false
    }

    /// Whether twice the reserve is free.
    fn has_headroom(&self) -> bool {
        true
    }

    /// The time of that decision, Unix milliseconds. Reads no vertex.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn time_of(&self, sequence: Sequence) -> Result<Option<u64>, Unreadable>;

    /// Bounds of the first retained record at or after a time, as far as they are cheap to find.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn time_bounds(&self, _time_ms: u64) -> Result<std::ops::RangeInclusive<Sequence>, Unreadable> {
        Ok(Sequence(0)..=Sequence(u64::MAX))
    }

    /// The first sequence from `from` on whose record has a payload of this topic. Reads no record.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn first_of(&self, topic: &Topic, from: Sequence) -> Result<Option<Sequence>, Unreadable>;

    /// The sequence that ordered the vertex at a height of a lane, if there is one. If its record
    /// was deleted, the last sequence whose record was. Reads no record.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn ordered(&self, lane: NodeId, height: Height) -> Result<Option<Sequence>, Unreadable>;

    /// The vertex that a decision ordered at a height of a lane. Reads the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn vertex(&self, lane: NodeId, height: Height) -> Result<Option<OrderedVertex>, Unreadable>;

    /// The first sequence that can be read: 1, or the first one of this chain if it continues
    /// another chain whose records are not here. Never waits for the disk.
    fn first(&self) -> Sequence;

    /// That sequence, if the chain has older records that are not kept here. Never waits for the
    /// disk.
    fn pruned(&self) -> Option<Sequence> {
        None
    }

    /// The newest executed sequence, as it grows; nothing once the node stops.
    fn newest(&self) -> watch::Receiver<Option<Sequence>>;

    /// Evidence that the chain counted, at most `count` from number `first` on. May read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn evidence(&self, first: usize, count: usize) -> Result<EvidenceList, Unreadable>;

    /// Passes the admins' order on. The decision that executes it judges it.
    ///
    /// # Errors
    /// [`OrderRefused`]. Then the order is not passed on.
    fn reconfigure(&self, order: SignedReconfig) -> Result<(), OrderRefused>;

    /// The epoch, and the newest place in the chain that READY may name. May read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn knows(&self) -> Result<(Epoch, Ready), Unreadable>;

    /// The histories that the chain continues, the oldest first, if it was restored from backups.
    /// May read the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn origins(&self) -> Result<Vec<Origin>, Unreadable>;

    /// The ends of the epochs from `first` on, as many as have at most `bytes` bytes, and at least
    /// one if there is one. Reads the disk.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn epoch_ends(&self, first: Epoch, bytes: usize) -> Result<Vec<EpochStep>, Unreadable>;

    /// Lets the holders of these keys connect and fetch.
    fn admit_learners(&self, keys: Vec<PublicKey>);

    /// Lets the node give up its records for a snapshot, while `executed` is its newest.
    fn allow_snapshot(&self, executed: Sequence);

    /// The status that this node reports. Never waits for the disk, because probes are answered on
    /// the threads that ask for it.
    fn status(&self) -> NodeStatus;

    /// [`Self::status`], with the chain's protocol version and the volume.
    fn report(&self) -> NodeReport {
        self.status().into()
    }

    /// The reason to restart this process, if there is one: its engine or its disk has stalled.
    fn death(&self) -> Option<String> {
        None
    }

    /// The time by which payloads that arrive now will be judged, Unix milliseconds. It follows the
    /// clocks of most validators, and is never before the newest record.
    fn time_ms(&self) -> u64;

    /// The time of the newest record, Unix milliseconds. No later decision has an earlier one.
    fn chain_time_ms(&self) -> u64;

    /// Has the chain decide something soon, even if nothing waits for that, so that its time moves
    /// on.
    fn move_time(&self);
}

/// A payload that was taken in.
#[derive(Debug)]
pub struct SubmitTicket {
    /// The payload's id.
    pub id: Hash,
    /// Resolves when a decision ordered the payload; closes without a value when the node stops
    /// first.
    pub outcome: oneshot::Receiver<Place>,
}

/// The reason why a payload was not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubmitError {
    /// The node holds as many waiting payloads as it may.
    Full {
        /// When to try again.
        retry_after_ms: u64,
    },
    /// The free space of the disk is below its reserve. The sentence says what to do.
    NoSpace(String),
    /// The node cannot take anything now; the sentence says why.
    NotReady(String),
}

/// The reason why the ledger cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    /// The store failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The store lacks the validators of its newest epoch.
    #[error("the validators of epoch {0} are missing")]
    NoValidators(Epoch),
    /// The newest state has no place that READY may name.
    #[error("the state names no sequence")]
    NoSequence,
    /// The node began at a snapshot and cannot judge payloads on its own yet, so it does not agree
    /// to become a validator. If all members waited for each other's outcomes, the chain would
    /// stop.
    #[error(
        "this node started from a recent snapshot and cannot determine payload outcomes yet; \
         retry in a minute"
    )]
    JudgesLater,
    /// The node may hold entries whose erasure orders it has not replayed yet.
    #[error("this node is joining the chain, and serves no content until it has caught up")]
    Syncing,
    /// The node began at a snapshot, and evidence counted before it.
    #[error("this node started from a snapshot and lacks earlier evidence")]
    OlderEvidence,
}

/// The reason why an order was not passed on.
#[derive(Debug, thiserror::Error)]
pub enum OrderRefused {
    /// The newest decision ended this epoch.
    #[error("epoch {0} has just ended; refresh the status and retry")]
    Ended(Epoch),
    /// A decision would find the order void.
    #[error("in epoch {epoch}, at sequence {sequence}: {void}")]
    Void {
        /// The epoch in which the order was judged.
        epoch: Epoch,
        /// The newest sequence then.
        sequence: Sequence,
        /// The judgement.
        void: Void,
    },
    /// The node takes nothing in any more.
    #[error("the node is shutting down; send it to another one")]
    Stopping,
    /// The order could not be judged.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// The store's side of a node's birth.
pub trait GenesisStore: Send + Sync + 'static {
    /// The chain that the store holds, if any.
    fn chain_id(&self) -> Option<Hash>;

    /// The genesis of that chain.
    fn genesis(&self) -> Option<SignedGenesis>;

    /// The archive of the store, if it has one to open.
    fn archive(&self) -> Option<&Archive> {
        None
    }

    /// The import of another chain's archive into the store, if the node offers it.
    fn restore(&self) -> Option<&Restore> {
        None
    }

    /// Writes a genesis durably. The caller has verified the admin key's signature and all proofs,
    /// and that this node is a member unless it is to be a learner. The same genesis is accepted
    /// again.
    ///
    /// # Errors
    /// [`GenesisRefused`].
    fn accept_genesis(&self, genesis: SignedGenesis) -> Result<(), GenesisRefused>;
}

/// The reason why a genesis was not written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenesisRefused {
    /// The volume holds another chain.
    #[error(
        "this node's volume holds chain {held} and was offered chain {offered}; a volume never \
         changes its chain: give this pod the volume of the offered chain, or an empty one"
    )]
    OtherChain {
        /// The chain that the volume holds.
        held: Hash,
        /// The chain that was offered.
        offered: Hash,
    },
    /// The volume holds records that this genesis does not continue.
    #[error(
        "this node's volume was restored up to sequence {sequence} of chain {restored}, and the \
         genesis does not continue that; give this pod an empty volume, or the genesis that the \
         restore ends with"
    )]
    OtherOrigin {
        /// The chain whose records are there.
        restored: Hash,
        /// The last of them.
        sequence: Sequence,
    },
    /// The genesis could not be made durable.
    #[error("the genesis could not be written: {0}")]
    Storage(String),
}

/// The back of a node: opens the store, later starts the engine on it.
pub trait Runtime: Send + Sync + 'static {
    /// The opened store.
    type Store: GenesisStore;
    /// The running node.
    type Node: NodeHandle;

    /// Opens or makes the store of the node with this identity. A key that can never vote again is
    /// replaced.
    ///
    /// # Errors
    /// When the database cannot be opened, or belongs to another key.
    fn open(
        config: &Config,
        identity: &mut Identity,
        metrics: Arc<Metrics>,
    ) -> anyhow::Result<Arc<Self::Store>>;

    /// Starts transport and engine, after the genesis is in the store. The node then follows the
    /// changes of its configuration in `running`.
    ///
    /// # Errors
    /// When the transport cannot listen or the store cannot be read.
    fn start(
        running: watch::Receiver<Config>,
        key: &SecretKey,
        genesis: SignedGenesis,
        store: Arc<Self::Store>,
        metrics: Arc<Metrics>,
    ) -> impl Future<Output = anyhow::Result<Arc<Self::Node>>> + Send;

    /// Stops being ready, and serves on for `grace`. Then the node hands the leadership over, takes
    /// in nothing more, and tells every waiting client that it stops: the same bytes may be sent to
    /// another node. This takes at most 2 s beyond the grace.
    fn leave(node: Arc<Self::Node>, grace: Duration) -> impl Future<Output = ()> + Send;

    /// Stops: the last turn is finished, the transport is closed, and no thread works on the store
    /// any more. At most 6 s.
    fn stop(node: Arc<Self::Node>) -> impl Future<Output = ()> + Send;
}
