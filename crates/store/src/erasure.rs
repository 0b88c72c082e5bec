//! The erasure orders in the store's records.
//!
//! | key in `consensus` | value |
//! |---|---|
//! | `erasure/orders` | the valid orders, also those whose records were pruned since |
//! | `erasure/scanned` | the range of records that was searched for them |
//! | `erasure/tails` | the tails of ancestors that wait to be resubmitted, with their orders |
//!
//! Readers find new orders through the topic index, so that no write verifies a signature. The
//! first two rows only spare a restart that work, and are derived again if they are absent.

use crate::{CONSENSUS, FORMAT, Storage, StorageError, sync::lock};
use cretoai_control::keys::MlDsa87;
use cretoai_erasure::{Masks, RecordedOrder, TOPIC};
use cretoai_ledger::{RecordData, RecordSource, erasure_orders};
use cretoai_types::{Genesis, Sequence, Topic, encode};
use rocksdb::WriteBatch;
use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, atomic::Ordering},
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
    /// The same masks, with the orders of the pending tails.
    effective: Arc<Masks>,
    records: Range<u64>,
}

impl Storage {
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
        let mut cached = lock(&self.erasure);
        let known = cached.clone().map_or_else(|| self.saved_orders(), Ok)?;
        let last = newest.0.min(self.last_with_order.load(Ordering::Acquire));
        let is_current = known.records.start <= first.0 && last < known.records.end;
        let current =
            if is_current { known } else { self.scan_orders(genesis, known, first, newest)? };
        Ok(Arc::clone(&cached.insert(current).effective))
    }

    /// Returns the masks of all orders that the store holds, without writing to it.
    ///
    /// # Errors
    /// As [`Self::masks`].
    pub fn read_masks(&self, genesis: &Genesis) -> Result<Masks, StorageError> {
        let ScannedOrders { effective: masks, records, .. } = self.saved_orders()?;
        let held = self.first()?.0..self.state(genesis)?.sequence.0 + 1;
        let (found, _) = self.orders_outside(genesis, &records, held)?;
        Ok(masks.orders().iter().cloned().chain(found).collect())
    }

    /// Returns the last sequence and the orders of each pending tail, by its first sequence.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn pending_tails(&self) -> Result<Tails, StorageError> {
        Ok(self.get(CONSENSUS, TAILS)?.unwrap_or_default())
    }

    /// Replaces the pending tails durably. Their orders are in no record of this ledger, but they
    /// are part of its masks, so that a restore reveals nothing that the old chain has hidden.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn set_pending_tails(&self, tails: &Tails) -> Result<(), StorageError> {
        let (mut cached, mut batch) = (lock(&self.erasure), WriteBatch::default());
        self.put(&mut batch, CONSENSUS, TAILS, &encode(tails))?;
        *cached = None;
        self.commit(batch, true)
    }

    fn with_pending_orders(&self, masks: &Arc<Masks>) -> Result<Arc<Masks>, StorageError> {
        let tails = self.pending_tails()?.into_values();
        let orders = Vec::from_iter(tails.flat_map(|(_, orders)| orders));
        Ok(if orders.is_empty() { Arc::clone(masks) } else { Arc::new(masks.with(orders)) })
    }

    fn saved_orders(&self) -> Result<ScannedOrders, StorageError> {
        let orders: Option<Vec<RecordedOrder>> = self.get(CONSENSUS, ORDERS)?;
        let masks = Arc::new(orders.into_iter().flatten().collect());
        let records = self.get(CONSENSUS, SCANNED)?.unwrap_or_default();
        Ok(ScannedOrders { effective: self.with_pending_orders(&masks)?, masks, records })
    }

    /// Returns the orders in the records that were not `scanned`, and whether any record was read.
    fn orders_outside(
        &self,
        genesis: &Genesis,
        scanned: &Range<u64>,
        Range { start, end }: Range<u64>,
    ) -> Result<(Vec<RecordedOrder>, bool), StorageError> {
        let topic = Topic::new(TOPIC).map_err(|error| self.damaged(error.to_string()))?;
        let (mut found, mut has_read) = (Vec::new(), false);
        for mut gap in [start..scanned.start.min(end), scanned.end.max(start)..end] {
            while let Some(sequence) = self.first_of(&topic, Sequence(gap.start))?
                && sequence.0 < gap.end
            {
                match self.orders_at(genesis, sequence) {
                    // Its targets were pruned before it.
                    Err(StorageError::Deleted(_)) => {}
                    orders => found.extend(orders?),
                }
                (gap.start, has_read) = (sequence.0 + 1, true);
            }
        }
        Ok((found, has_read))
    }

    fn scan_orders(
        &self,
        genesis: &Genesis,
        ScannedOrders { mut masks, mut effective, records }: ScannedOrders,
        first: Sequence,
        newest: Sequence,
    ) -> Result<ScannedOrders, StorageError> {
        let (start, end) = (first.max(self.first()?).0, newest.0 + 1);
        let (mut found, has_read) = self.orders_outside(genesis, &records, start..end)?;
        // A snapshot may have removed records during the scan, and a backfill may bring them back.
        let records = start.max(self.first()?.0)..end;
        found.retain(|order| !masks.orders().contains(order));
        let mut batch = WriteBatch::default();
        if !found.is_empty() {
            // Releases that ignore orders must not open the store, also after a restore.
            self.raise_format(FORMAT)?;
            masks = Arc::new(masks.with(found));
            effective = self.with_pending_orders(&masks)?;
            self.put(&mut batch, CONSENSUS, ORDERS, &encode(&masks.orders()))?;
        }
        if has_read {
            self.put(&mut batch, CONSENSUS, SCANNED, &encode(&records))?;
            self.commit_alike(batch)?;
        }
        Ok(ScannedOrders { masks, effective, records })
    }

    fn orders_at(
        &self,
        genesis: &Genesis,
        sequence: Sequence,
    ) -> Result<Vec<RecordedOrder>, StorageError> {
        let missing =
            |what: &str| self.missing(sequence, format!("the {what} of sequence {sequence}"));
        let record = self.source(genesis.chain_id()).record(sequence)?;
        let record = record.ok_or_else(|| missing("record"))?;
        let epoch = record.head().domain.epoch;
        let validators = match self.past_of(sequence)? {
            Some((_, chain)) => {
                let later = chain.epochs.iter().map(|step| step.validators.clone());
                [chain.genesis.genesis.validators()]
                    .into_iter()
                    .chain(later)
                    .find(|it| it.epoch == epoch)
            }
            None => self.validators(genesis, epoch)?,
        };
        erasure_orders(&record, &validators.ok_or_else(|| missing("epoch"))?, &MlDsa87)
    }
}
