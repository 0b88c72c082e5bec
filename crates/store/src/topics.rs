//! Indexes the records by topic, so that a list or a stream of one topic reads no other records.
//!
//! | key in `index_height` | value |
//! |---|---|
//! | byte 255, topic, byte 0, sequence | nothing |
//! | byte 255, byte 0 | the first sequence that has no rows yet |
//!
//! Invariant: the rows are derived from the records, and are written and deleted with them. The
//! keys are unambiguous because no topic contains the byte 0, and no validator id begins with the
//! byte 255.
//!
//! The rows share `index_height` with the lanes, because the set of column families is fixed.

use crate::{
    db::Database,
    error::StorageError,
    schema::{FINALIZED, INDEX_HEIGHT},
    sealed::Segments,
};
use cretoai_types::{CheckedVertex, Payload, Sequence, Topic, encode};
use rocksdb::{Direction, IteratorMode, ReadOptions, WriteBatch};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// The prefix of all keys of this index.
const TOPICS: &[u8] = &[u8::MAX];
/// The key of the marker, which holds the first sequence that is not indexed yet.
const FILED: &[u8] = &[u8::MAX, 0];

fn key(topic: &Topic, sequence: Sequence) -> Vec<u8> {
    [TOPICS, topic.as_str().as_bytes(), &[0], &sequence.0.to_be_bytes()].concat()
}

/// Returns one key for each distinct topic among the payloads of a record.
fn keys<'p>(
    sequence: Sequence,
    payloads: impl IntoIterator<Item = &'p Payload>,
) -> impl Iterator<Item = Vec<u8>> {
    let topics: BTreeSet<&Topic> =
        payloads.into_iter().filter_map(|payload| payload.topic.as_ref()).collect();
    topics.into_iter().map(move |topic| key(topic, sequence))
}

/// The index from a topic to the records that have a payload of it.
pub struct TopicIndex {
    db: Arc<Database>,
    segments: Arc<Segments>,
    /// No record after this sequence has a payload with a topic.
    last_with_topic: AtomicU64,
    /// No record after this sequence has a payload in the topic of erasure orders.
    last_with_order: AtomicU64,
}

impl TopicIndex {
    pub(crate) fn new(db: &Arc<Database>, segments: &Arc<Segments>) -> Self {
        Self {
            db: Arc::clone(db),
            segments: Arc::clone(segments),
            last_with_topic: AtomicU64::new(u64::MAX),
            last_with_order: AtomicU64::new(u64::MAX),
        }
    }

    /// Returns the first sequence from `from` on whose record has a payload of this topic.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn first_of(
        &self,
        topic: &Topic,
        from: Sequence,
    ) -> Result<Option<Sequence>, StorageError> {
        let mut options = ReadOptions::default();
        // Without the bound, a search at the end of one topic skips through the tombstones of the
        // next.
        options.set_iterate_upper_bound([TOPICS, topic.as_str().as_bytes(), &[1]].concat());
        let first = key(topic, from);
        let from = IteratorMode::From(&first, Direction::Forward);
        let mut rows = self.db.rocks.iterator_cf_opt(&self.db.family(INDEX_HEIGHT)?, options, from);

        let Some(row) = rows.next() else { return Ok(None) };
        let (key, _) = row.map_err(|e| self.db.failed(e))?;
        Ok(key.last_chunk().copied().map(u64::from_be_bytes).map(Sequence))
    }

    /// Deletes the rows of all records, because a node that begins at a snapshot keeps none.
    pub(crate) fn forget_topics(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        batch.delete_range_cf(&self.db.family(INDEX_HEIGHT)?, [u8::MAX, 1], [u8::MAX, u8::MAX]);
        Ok(())
    }

    /// Indexes a record under the topics of these payloads.
    pub(crate) fn put_topics<'p>(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
        payloads: impl IntoIterator<Item = &'p Payload>,
    ) -> Result<(), StorageError> {
        keys(sequence, payloads).try_for_each(|key| {
            self.last_with_topic.fetch_max(sequence.0, Ordering::Release);
            if key[TOPICS.len()..].starts_with(cretoai_erasure::TOPIC.as_bytes()) {
                self.last_with_order.fetch_max(sequence.0, Ordering::Release);
            }
            self.db.put(batch, INDEX_HEIGHT, &key, &[])
        })
    }

    /// Advances the marker past `sequence`. A store without the marker gets none, because its older
    /// records may lack their rows.
    pub(crate) fn put_filed(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
    ) -> Result<(), StorageError> {
        if self.db.get::<Sequence>(INDEX_HEIGHT, FILED)?.is_none() {
            return Ok(());
        }
        self.db.put(batch, INDEX_HEIGHT, FILED, &encode(&sequence.next()))
    }

    pub(crate) fn delete_topics(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
        payloads: &[Payload],
    ) -> Result<(), StorageError> {
        let family = self.db.family(INDEX_HEIGHT)?;
        keys(sequence, payloads).for_each(|key| batch.delete_cf(&family, key));
        Ok(())
    }

    /// Returns true if a record is indexed under all topics of these vertices, or is not below the
    /// marker.
    pub(crate) fn has_topics(
        &self,
        sequence: Sequence,
        vertices: &[CheckedVertex],
    ) -> Result<bool, StorageError> {
        let next: Sequence = self.db.get(INDEX_HEIGHT, FILED)?.unwrap_or_default();
        if sequence >= next {
            return Ok(true);
        }

        let payloads = vertices.iter().flat_map(|vertex| &vertex.vertex().payloads);
        for key in keys(sequence, payloads) {
            if self.db.get::<()>(INDEX_HEIGHT, &key)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Initialises the index when the store opens. Any stored record is assumed to have a topic. An
    /// empty store gets the marker, because none of its records can lack rows.
    pub(crate) fn open_topics(&self) -> Result<(), StorageError> {
        let mut rows = self.db.rocks.raw_iterator_cf(&self.db.family(FINALIZED)?);
        rows.seek_to_last();
        if rows.status().is_err() {
            // Whoever reads the damaged records reports them.
            return Ok(());
        }

        let newest = rows.key().and_then(<[u8]>::last_chunk).copied().map_or(0, u64::from_be_bytes);
        let newest = newest.max(self.segments.sealed().0);
        self.last_with_topic.store(newest, Ordering::Release);
        self.last_with_order.store(newest, Ordering::Release);
        if newest > 0 {
            return Ok(());
        }

        let mut batch = WriteBatch::default();
        self.db.put(&mut batch, INDEX_HEIGHT, FILED, &encode(&Sequence(0)))?;
        self.db.commit(batch, false)
    }

    /// Returns a sequence after which no record has a payload with a topic.
    pub(crate) fn last_with_topic(&self) -> Sequence {
        Sequence(self.last_with_topic.load(Ordering::Acquire))
    }

    /// Returns a sequence after which no record has an erasure order.
    pub(crate) fn last_with_order(&self) -> Sequence {
        Sequence(self.last_with_order.load(Ordering::Acquire))
    }
}
