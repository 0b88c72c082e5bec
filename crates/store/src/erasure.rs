//! Finds the erasure orders in the store's records, and derives the masks that hide erased content.
//!
//! | key in `consensus` | value |
//! |---|---|
//! | `erasure/orders` | the valid orders, also those whose records were pruned since |
//! | `erasure/scanned` | the range of records that was searched for them |
//! | `erasure/tails` | the tails of ancestors that wait to be resubmitted, with their orders |
//!
//! Readers find new orders through the topic index, so that no write verifies a signature. The
//! first two rows only spare a restart that work, and are derived again if they are absent.

use crate::{
    chain::Chain,
    db::Database,
    error::StorageError,
    read::History,
    schema::{CONSENSUS, FORMAT},
    sync::lock,
    topics::TopicIndex,
};
use cretoai_control::keys::MlDsa87;
use cretoai_erasure::{Masks, RecordedOrder, TOPIC};
use cretoai_ledger::{RecordData, RecordSource, erasure_orders};
use cretoai_types::{Genesis, Sequence, Topic, encode};
use rocksdb::WriteBatch;
use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex},
};

const ORDERS: &[u8] = b"erasure/orders";
const SCANNED: &[u8] = b"erasure/scanned";
const TAILS: &[u8] = b"erasure/tails";

/// Maps the first sequence of each pending tail to its last sequence and its orders.
type Tails = BTreeMap<u64, (u64, Vec<RecordedOrder>)>;

/// The masks of all orders in a range of records.
#[derive(Clone)]
pub(crate) struct ScannedOrders {
    masks: Arc<Masks>,
    /// `masks`, extended by the orders of the pending tails.
    effective: Arc<Masks>,
    records: Range<u64>,
}

/// Finds the erasure orders in the records, and caches their masks.
pub struct ErasureOrders {
    db: Arc<Database>,
    chain: Arc<Chain>,
    topics: Arc<TopicIndex>,
    history: Arc<History>,
    scanned: Mutex<Option<ScannedOrders>>,
}

impl ErasureOrders {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        topics: &Arc<TopicIndex>,
        history: &Arc<History>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            topics: Arc::clone(topics),
            history: Arc::clone(history),
            scanned: Mutex::default(),
        }
    }

    /// Returns masks that include every order from `first` to `newest` that the store holds. They
    /// do not cover a record before `first`, which a backfill may add at any time.
    ///
    /// The same allocation is returned until an order is added.
    ///
    /// # Errors
    /// A record that may have an order cannot be read. No content may be served then.
    pub fn masks(
        &self,
        genesis: &Genesis,
        first: Sequence,
        newest: Sequence,
    ) -> Result<Arc<Masks>, StorageError> {
        let mut cached = lock(&self.scanned);
        let scanned = cached.clone().map_or_else(|| self.saved_orders(), Ok)?;
        let last = newest.0.min(self.topics.last_with_order().0);
        let is_current = scanned.records.start <= first.0 && last < scanned.records.end;
        let current =
            if is_current { scanned } else { self.scan_orders(genesis, scanned, first, newest)? };
        Ok(Arc::clone(&cached.insert(current).effective))
    }

    /// Returns the masks of all orders that the store holds, without writing to it.
    ///
    /// # Errors
    /// When a record that may have an order cannot be read.
    pub fn read_masks(&self, genesis: &Genesis) -> Result<Masks, StorageError> {
        let ScannedOrders { effective: masks, records, .. } = self.saved_orders()?;
        let retained = self.chain.first()?.0..self.chain.state(genesis)?.sequence.0 + 1;
        let (found, _) = self.orders_outside(genesis, &records, retained)?;
        Ok(masks.orders().iter().cloned().chain(found).collect())
    }

    /// Returns the last sequence and the orders of each pending tail, by its first sequence.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn pending_tails(&self) -> Result<Tails, StorageError> {
        Ok(self.db.get(CONSENSUS, TAILS)?.unwrap_or_default())
    }

    /// Replaces the pending tails durably. Their orders are in no record of this ledger, but they
    /// are part of its masks, so that a restore reveals nothing that the old chain has hidden.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn set_pending_tails(&self, tails: &Tails) -> Result<(), StorageError> {
        let mut cached = lock(&self.scanned);
        let mut batch = WriteBatch::default();
        self.db.put(&mut batch, CONSENSUS, TAILS, &encode(tails))?;
        *cached = None;
        self.db.commit(batch, true)
    }

    fn with_pending_orders(&self, masks: &Arc<Masks>) -> Result<Arc<Masks>, StorageError> {
        let tails = self.pending_tails()?.into_values();
        let orders = Vec::from_iter(tails.flat_map(|(_, orders)| orders));
        Ok(if orders.is_empty() { Arc::clone(masks) } else { Arc::new(masks.with(orders)) })
    }

    /// Loads the result of the earlier scans from its rows.
    fn saved_orders(&self) -> Result<ScannedOrders, StorageError> {
        let orders: Option<Vec<RecordedOrder>> = self.db.get(CONSENSUS, ORDERS)?;
        let masks = Arc::new(orders.into_iter().flatten().collect());
        let records = self.db.get(CONSENSUS, SCANNED)?.unwrap_or_default();
        Ok(ScannedOrders { effective: self.with_pending_orders(&masks)?, masks, records })
    }

    /// Returns the orders in the records that were not `scanned`, and whether any record was read.
    fn orders_outside(
        &self,
        genesis: &Genesis,
        scanned: &Range<u64>,
        Range { start, end }: Range<u64>,
    ) -> Result<(Vec<RecordedOrder>, bool), StorageError> {
        let topic = Topic::new(TOPIC).map_err(|error| self.db.damaged(error.to_string()))?;
        let mut found = Vec::new();
        let mut has_read = false;
        for mut gap in [start..scanned.start.min(end), scanned.end.max(start)..end] {
            while let Some(sequence) = self.topics.first_of(&topic, Sequence(gap.start))?
                && sequence.0 < gap.end
            {
                match self.orders_at(genesis, sequence) {
                    // The record was pruned, and the targets of its orders before it.
                    Err(StorageError::Deleted(_)) => {}
                    orders => found.extend(orders?),
                }
                gap.start = sequence.0 + 1;
                has_read = true;
            }
        }
        Ok((found, has_read))
    }

    /// Extends the scanned range to `first..=newest`, and stores the orders that it finds.
    fn scan_orders(
        &self,
        genesis: &Genesis,
        ScannedOrders { mut masks, mut effective, records }: ScannedOrders,
        first: Sequence,
        newest: Sequence,
    ) -> Result<ScannedOrders, StorageError> {
        let start = first.max(self.chain.first()?).0;
        let end = newest.0 + 1;
        let (mut found, has_read) = self.orders_outside(genesis, &records, start..end)?;

        // A snapshot may have removed records during the scan, and a backfill may bring them back.
        let records = start.max(self.chain.first()?.0)..end;
        found.retain(|order| !masks.orders().contains(order));
        let mut batch = WriteBatch::default();
        if !found.is_empty() {
            // A store with an order has the newest format, also after a restore.
            self.db.raise_format(FORMAT)?;
            masks = Arc::new(masks.with(found));
            effective = self.with_pending_orders(&masks)?;
            self.db.put(&mut batch, CONSENSUS, ORDERS, &encode(&masks.orders()))?;
        }

        if has_read {
            self.db.put(&mut batch, CONSENSUS, SCANNED, &encode(&records))?;
            self.db.commit_unsynced(batch)?;
        }
        Ok(ScannedOrders { masks, effective, records })
    }

    /// Returns the valid erasure orders in one record, verified against the validators of its
    /// epoch.
    fn orders_at(
        &self,
        genesis: &Genesis,
        sequence: Sequence,
    ) -> Result<Vec<RecordedOrder>, StorageError> {
        let missing =
            |what: &str| self.chain.missing(sequence, format!("the {what} of sequence {sequence}"));
        let record = self.history.source(genesis.chain_id()).record(sequence)?;
        let record = record.ok_or_else(|| missing("record"))?;

        let epoch = record.head().domain.epoch;
        let validators = match self.chain.past_of(sequence)? {
            Some((_, chain)) => {
                let later = chain.epochs.iter().map(|step| step.validators.clone());
                [chain.genesis.genesis.validators()]
                    .into_iter()
                    .chain(later)
                    .find(|validators| validators.epoch == epoch)
            }
            None => self.chain.validators(genesis, epoch)?,
        };
        erasure_orders(&record, &validators.ok_or_else(|| missing("epoch"))?, &MlDsa87)
    }
}
