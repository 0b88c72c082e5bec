//! The objects of erasure orders: `erasures/NAME[.KEY]`, and `erasures/forgotten-NAME[.KEY]` for a
//! lost one that an administrator has given up. Each has a second copy.
//!
//! A process remembers every order that it has seen, and writes those that the running chain's
//! directory lacks under the current key. Orders thus outlive old keys and ancestors' directories.

use super::BlobStore;
use crate::{
    BackupError,
    dir::{ChainDir, is_immutable},
    erasure::Orders,
    format::{
        COPY, Directory,
        key::KeyId,
        manifest::Object,
        order::{ChainOrder, OrderName},
    },
};
use bytes::Bytes;
use cretoai_archive::Lineage;
use cretoai_erasure::Verb;
use cretoai_types::{Hash, decode, encode};
use object_store::path::Path;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::{Mutex, MutexGuard, PoisonError},
};
use tracing::warn;

const FORGOTTEN: &str = "forgotten-";
/// The marker that tells credentials which cannot list the directory that it has orders.
const PRESENT: &str = "present";

/// Reads and writes erasure orders.
#[derive(Clone, Copy)]
pub struct OrderStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) blobs: BlobStore<'a>,
    pub(crate) cache: &'a OrderCache,
}

impl<'a> OrderStore<'a> {
    /// Gives each order that this process has seen two intact copies. Without new ones it sends no
    /// request.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn store(self) -> Result<(), BackupError> {
        let pending: Vec<_> = self
            .known()
            .iter()
            .filter(|(_, known)| !known.is_stored)
            .map(|(name, known)| (*name, known.clone()))
            .collect();

        if !pending.is_empty() && !Box::pin(self.has_marker()).await? {
            let marker = self.dir.path_in(Directory::Erasures, PRESENT);
            Box::pin(self.dir.overwrite(&marker, PRESENT.into())).await?;
        }

        for (name, known) in pending {
            let content =
                known.order.as_ref().map_or_else(|| tombstone(&name).into_bytes(), encode);
            for path in self.paths(&name, known.order.is_none()) {
                Box::pin(self.write_unless_intact(path, content.clone().into())).await?;
            }

            // Another task may have replaced the order meanwhile.
            self.known()
                .entry(name)
                .and_modify(|current| current.is_stored = current.order == known.order);
        }
        Ok(())
    }

    /// Returns true if this process has seen an order in these records of this directory's chain.
    #[must_use]
    pub fn has_order_in(self, records: RangeInclusive<u64>) -> bool {
        self.known().keys().any(|name| {
            records.contains(&name.sequence) && self.dir.is_of_chain(&name.chain_id.to_string())
        })
    }

    /// Returns a warning if this process may have missed erasure orders for lack of a permission.
    /// A command that hands out the content of entries puts it into its result.
    #[must_use]
    pub fn unseen_warning(self) -> Option<String> {
        let warnings = Vec::from_iter(self.blind_spots().iter().map(|spot| spot.warning()));
        (!warnings.is_empty()).then(|| warnings.join("; "))
    }

    /// Fails if a later chain may have orders that this process could not look for.
    ///
    /// # Errors
    /// The credentials cannot list the prefix or another chain, and nobody has named the chains.
    pub fn require_later_chains(self) -> Result<(), BackupError> {
        if !self.blind_spots().contains(&BlindSpot::LaterChains) {
            return Ok(());
        }
        Err(BackupError::Settings(
            "the credentials cannot list all chains below the prefix, so this could reveal entries \
             that a later chain has hidden; allow that, or name each other chain with \
             --related-chain or --unrelated-chain, and this one with --related-chain if there is none"
                .to_owned(),
        ))
    }

    /// Reads the orders that `named` or the directories of the `listed` chains name, and adds those
    /// that this process has seen. Only the orders of this chain and its ancestors count, and for
    /// the running chain also those of its relatives.
    pub(crate) async fn read(
        self,
        lineage: &Lineage,
        named: &BTreeSet<OrderName>,
        listed: &[Hash],
    ) -> Result<Orders, BackupError> {
        let mut copies: BTreeMap<_, Vec<StoredCopy>> =
            self.known().keys().chain(named).map(|name| (*name, Vec::new())).collect();
        for chain_id in listed {
            for (file_name, meta) in self.dir.of_chain(*chain_id).list(Directory::Erasures).await? {
                let mut parts = file_name.trim_start_matches(COPY).splitn(2, '.');
                let stem = parts.next().unwrap_or_default();
                let key = parts.next().map(|key| KeyId::try_from(key.to_owned())).transpose();
                if let (Ok(name), Ok(key)) = (stem.trim_start_matches(FORGOTTEN).parse(), key) {
                    let is_tombstone = stem.starts_with(FORGOTTEN);
                    copies.entry(name).or_default().push(StoredCopy {
                        path: meta.location,
                        key,
                        size: Some(meta.size),
                        is_tombstone,
                    });
                }
            }
        }

        let origins = lineage.0.iter().filter_map(|chain| chain.genesis.genesis.origin.as_ref());
        let ends = origins.map(|origin| (origin.chain_id, origin.sequence().0)).collect();
        let mut orders = Orders { ends, ..Orders::default() };
        copies.retain(|name, _| {
            orders.ends.contains_key(&name.chain_id)
                || self.dir.is_of_chain(&name.chain_id.to_string())
        });

        for (name, mut copies) in copies {
            if !self.known().contains_key(&name) {
                if listed.is_empty() {
                    copies = self.expected_copies(&name);
                }
                copies.sort_by_key(|copy| copy.is_tombstone);
                Box::pin(self.read_one(name, &copies)).await?;
            }

            match self.known().get_mut(&name) {
                Some(known) => {
                    // Copies that are missing, empty or of different sizes are stored again.
                    let size = |path| copies.iter().find(|copy| copy.path == path)?.size;
                    let [first, second] = self.paths(&name, known.order.is_none()).map(size);
                    known.is_stored &= first > Some(0) && first == second;
                    orders.readable.extend(known.order.clone());
                }
                None => orders.lost.push(name),
            }
        }

        if self.dir.root == self.dir.running_chain {
            orders.extend(&self.of_relatives());
        }
        Ok(orders)
    }

    /// Sets the orders of other chains that apply to the running chain's records too.
    pub(crate) fn set_of_relatives(self, orders: Orders) {
        *self.of_relatives() = orders;
    }

    /// Records the error that hides a location, or with `None` that it can be listed again. Only
    /// the first error is logged.
    pub(crate) fn set_blind_spot(self, spot: BlindSpot, denial: Option<&BackupError>) {
        match denial {
            Some(error) if self.blind_spots().insert(spot) => warn!(%error, "{}", spot.warning()),
            Some(_) => {}
            None => _ = self.blind_spots().remove(&spot),
        }
    }

    /// Notes orders that a replay has found, for [`Self::store`].
    pub(crate) fn remember(self, orders: Vec<ChainOrder>) {
        for order in orders {
            let name = OrderName::of(&order);
            self.known().insert(name, KnownOrder { order: Some(order), is_stored: false });
        }
    }

    /// Notes that a lost order is given up, for [`Self::store`].
    pub(crate) fn remember_forgotten(self, name: OrderName) {
        self.known().entry(name).or_insert(KnownOrder { order: None, is_stored: false });
    }

    /// Fails if this directory, which cannot be listed, is known to have orders.
    pub(crate) async fn check_none(self) -> Result<(), BackupError> {
        match Box::pin(self.has_marker()).await {
            Ok(true) => Err(BackupError::Settings(format!(
                "{} has erasure orders, which these credentials cannot list; allow them to list it",
                self.dir.location()
            ))),
            // Without the permission to list, S3 responds with 403 for a missing object.
            Err(error) if error.is_forbidden() => {
                self.set_blind_spot(BlindSpot::Lineage, Some(&error));
                Ok(())
            }
            marker => marker.map(drop),
        }
    }

    /// Makes the next [`Self::store`] read all copies back.
    pub(crate) fn invalidate_stored(self) {
        self.known().values_mut().for_each(|known| known.is_stored = false);
    }

    /// Stores the orders that were read from `source`, and the bare names of its `lost` ones.
    pub(crate) async fn copy_from(
        self,
        source: Self,
        lost: &[OrderName],
    ) -> Result<(), BackupError> {
        let theirs = source.known().clone();
        for (name, known) in theirs {
            match known.order {
                Some(order) => self.remember(vec![order]),
                None => self.remember_forgotten(name),
            }
        }

        for name in lost.iter().map(OrderName::to_string) {
            if !self.dir.names(Directory::Erasures).await?.contains(&name) {
                self.dir.mark_twice(Directory::Erasures, &name).await?;
            }
        }
        self.store().await
    }

    /// Remembers the first of `copies` that is intact.
    async fn read_one(self, name: OrderName, copies: &[StoredCopy]) -> Result<(), BackupError> {
        for &StoredCopy { ref path, key, is_tombstone, .. } in copies {
            // Anybody who can write to the bucket can add an unencrypted one, so that alone must
            // reveal nothing.
            let is_trusted = key.is_some() || self.dir.keys().current_id().is_none();
            if !self.dir.keys().decrypts(key) || (is_tombstone && !is_trusted) {
                continue;
            }

            let object = if is_tombstone {
                Object { key, ..self.blobs.describe(tombstone(&name).as_bytes()) }
            } else {
                Object { hash: name.hash, bytes: name.bytes, stored: 0, key }
            };
            match self.blobs.get_at(path.clone(), &object).await {
                Err(error) if error.is_unreadable() => {
                    warn!(%error, "a copy of an erasure order is lost")
                }
                Err(error) => return Err(error),
                Ok(_) if is_tombstone => self.remember_forgotten(name),
                Ok(content) => {
                    let order = decode(&content).ok().filter(|order: &ChainOrder| {
                        OrderName::of(order) == name
                            && (is_trusted || order.1.order.verb == Verb::Hide)
                    });
                    self.remember(Vec::from_iter(order));
                }
            }
            if self.known().contains_key(&name) {
                break;
            }
        }
        Ok(())
    }

    /// Writes one copy, unless it can be read. A copy that a retention policy keeps is only logged.
    async fn write_unless_intact(self, path: Path, content: Bytes) -> Result<(), BackupError> {
        let object = self.blobs.describe(&content);
        match self.blobs.get_at(path.clone(), &object).await {
            Err(error) if error.is_unreadable() => {}
            read => return read.map(drop),
        }

        match self.blobs.write_at(path, object, content).await {
            Err(error) if is_immutable(&error) => {
                warn!(%error, "a copy of an erasure order cannot be rewritten");
                Ok(())
            }
            written => written.map(drop),
        }
    }

    /// Returns true if the directory has the marker which says that it has orders.
    async fn has_marker(self) -> Result<bool, BackupError> {
        match self.dir.read_optional(&self.dir.path_in(Directory::Erasures, PRESENT), 64).await {
            // A damaged or archived marker still exists.
            Err(error) if error.is_unreadable() => Ok(true),
            marker => Ok(marker?.is_some()),
        }
    }

    /// Returns the copies to try if the bucket cannot be listed.
    fn expected_copies(self, name: &OrderName) -> Vec<StoredCopy> {
        let copies = |is_tombstone| {
            self.paths(name, is_tombstone).map(|path| StoredCopy {
                path,
                key: self.dir.keys().current_id(),
                size: None,
                is_tombstone,
            })
        };
        [false, true].into_iter().flat_map(copies).collect()
    }

    /// Returns the paths of both copies of an order or its tombstone, under the current key.
    fn paths(self, name: &OrderName, is_tombstone: bool) -> [Path; 2] {
        let stem = if is_tombstone { tombstone(name) } else { name.to_string() };
        let key = self.dir.keys().current_id().map(|key| format!(".{key}")).unwrap_or_default();
        self.dir.both_paths(Directory::Erasures, &(stem + &key))
    }

    fn known(self) -> MutexGuard<'a, BTreeMap<OrderName, KnownOrder>> {
        self.cache.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn of_relatives(self) -> MutexGuard<'a, Orders> {
        self.cache.of_relatives.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn blind_spots(self) -> MutexGuard<'a, BTreeSet<BlindSpot>> {
        self.cache.blind_spots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a process remembers of erasure orders.
#[derive(Debug, Default)]
pub(crate) struct OrderCache {
    known: Mutex<BTreeMap<OrderName, KnownOrder>>,
    /// The orders of other chains that apply to the running chain's records too.
    of_relatives: Mutex<Orders>,
    /// The locations that this process was not allowed to list.
    blind_spots: Mutex<BTreeSet<BlindSpot>>,
}

/// An order that this process has read or replayed.
#[derive(Clone, Debug)]
pub(crate) struct KnownOrder {
    /// The order, or `None` if it was given up.
    order: Option<ChainOrder>,
    /// Whether both copies in the running chain's directory were found intact.
    is_stored: bool,
}

/// A location whose erasure orders may apply, and that the credentials cannot list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BlindSpot {
    /// The prefix, or the directory of another chain below it.
    LaterChains,
    /// The directory of this chain or of an ancestor.
    Lineage,
}

impl BlindSpot {
    const fn warning(self) -> &'static str {
        match self {
            Self::LaterChains => {
                "the credentials cannot list all chains below the prefix, so entries that a later \
                 chain has hidden may be revealed; allow that, or name the chains with \
                 --related-chain"
            }
            Self::Lineage => {
                "the credentials cannot list the directory of this chain or of an ancestor, so any \
                 erasure orders there go unnoticed"
            }
        }
    }
}

/// One stored copy of an order, or of its tombstone.
struct StoredCopy {
    path: Path,
    key: Option<KeyId>,
    /// The listed size, or `None` if the directory was not listed.
    size: Option<u64>,
    is_tombstone: bool,
}

/// Returns the name, which is also the content, of the object that gives up a lost order.
fn tombstone(name: &OrderName) -> String {
    format!("{FORGOTTEN}{name}")
}
