//! The records of each topic, so that a list or a stream of one topic reads no other records.
//!
//! | key in `index_height` | value |
//! |---|---|
//! | byte 255, topic, byte 0, sequence | nothing |
//! | byte 255, byte 0 | the first sequence that has no rows yet |
//!
//! The rule: the rows follow from the records, and come and go with them. No topic has the byte 0,
//! and no validator an id that begins with the byte 255.
//!
//! The rows have no column family of their own, because a release before them could not open the
//! store then. Such a release passes them over. The next start of this one files what it decided.

use crate::{ConsensusLog, FINALIZED, History, INDEX_HEIGHT, Storage, StorageError};
use cretoai_types::{CheckedVertex, Genesis, Payload, Sequence, Topic, encode};
use rocksdb::{Direction, IteratorMode, ReadOptions, WriteBatch};
use std::{
    collections::BTreeSet,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};
use tracing::{info, warn};

/// The beginning of all these keys.
const TOPICS: &[u8] = &[u8::MAX];
/// The key of the first sequence without rows.
const FILED: &[u8] = &[u8::MAX, 0];
/// How often a start tells its progress.
const TELL: Duration = Duration::from_secs(10);

fn key(topic: &Topic, sequence: Sequence) -> Vec<u8> {
    [TOPICS, topic.as_str().as_bytes(), &[0], &sequence.0.to_be_bytes()].concat()
}

/// The keys of a record that has these payloads.
fn keys<'p>(
    sequence: Sequence,
    payloads: impl IntoIterator<Item = &'p Payload>,
) -> impl Iterator<Item = Vec<u8>> {
    let topics: BTreeSet<&Topic> =
        payloads.into_iter().filter_map(|payload| payload.topic.as_ref()).collect();
    topics.into_iter().map(move |topic| key(topic, sequence))
}

impl History {
    /// The first sequence from `from` on whose record has a payload of this topic.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn first_of(
        &self,
        topic: &Topic,
        from: Sequence,
    ) -> Result<Option<Sequence>, StorageError> {
        let mut options = ReadOptions::default();
        // Without it, a search at the end of one topic goes through deleted rows of the next one.
        options.set_iterate_upper_bound([TOPICS, topic.as_str().as_bytes(), &[1]].concat());
        let first = key(topic, from);
        let from = IteratorMode::From(&first, Direction::Forward);
        let mut rows = self.db.iterator_cf_opt(&self.family(INDEX_HEIGHT)?, options, from);
        let Some(row) = rows.next() else { return Ok(None) };
        let (key, _) = row.map_err(|e| self.failed(e))?;
        Ok(key.last_chunk().copied().map(u64::from_be_bytes).map(Sequence))
    }
}

impl ConsensusLog<'_> {
    /// Deletes the rows of all records, because a node that begins at a snapshot keeps none.
    pub(crate) fn forget_topics(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        batch.delete_range_cf(&self.store.family(INDEX_HEIGHT)?, [u8::MAX, 1], [u8::MAX, u8::MAX]);
        Ok(())
    }
}

impl Storage {
    /// Files a record under the topics of these payloads.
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
            self.put(batch, INDEX_HEIGHT, &key, &[])
        })
    }

    /// Notes that a record has its rows, as all before it have. If an earlier release began the
    /// store, nothing is noted until a start has filed the records of that release.
    pub(crate) fn put_filed(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
    ) -> Result<(), StorageError> {
        if self.get::<Sequence>(INDEX_HEIGHT, FILED)?.is_none() {
            return Ok(());
        }
        self.put(batch, INDEX_HEIGHT, FILED, &encode(&sequence.next()))
    }

    pub(crate) fn delete_topics(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
        payloads: &[Payload],
    ) -> Result<(), StorageError> {
        let family = self.family(INDEX_HEIGHT)?;
        keys(sequence, payloads).for_each(|key| batch.delete_cf(&family, key));
        Ok(())
    }

    /// Whether a record is filed under all topics of these vertices. A record of an earlier release
    /// need not be, until a node starts on the store.
    pub(crate) fn has_topics(
        &self,
        sequence: Sequence,
        vertices: &[CheckedVertex],
    ) -> Result<bool, StorageError> {
        let next: Sequence = self.get(INDEX_HEIGHT, FILED)?.unwrap_or_default();
        if sequence >= next {
            return Ok(true);
        }
        let payloads = vertices.iter().flat_map(|vertex| &vertex.vertex().payloads);
        for key in keys(sequence, payloads) {
            if self.get::<()>(INDEX_HEIGHT, &key)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Notes that any stored record may have a topic, and in an empty store that no record lacks
    /// its rows.
    pub(crate) fn open_topics(&self) -> Result<(), StorageError> {
        let mut rows = self.db.raw_iterator_cf(&self.family(FINALIZED)?);
        rows.seek_to_last();
        if rows.status().is_err() {
            // Whoever reads the damaged records reports them.
            return Ok(());
        }
        let newest = rows.key().and_then(<[u8]>::last_chunk).copied().map_or(0, u64::from_be_bytes);
        let newest = newest.max(self.sealed().0);
        self.last_with_topic.store(newest, Ordering::Release);
        self.last_with_order.store(newest, Ordering::Release);
        if newest > 0 {
            return Ok(());
        }
        self.filed(WriteBatch::default(), Sequence(0))
    }

    /// Writes the rows of the records that an earlier release stored. This may take many minutes,
    /// so the node already answers probes meanwhile. It ends early once `goes_on` returns false,
    /// and the next start continues there. A damaged record is left out, with a warning.
    ///
    /// # Errors
    /// When the store cannot be read or written, for another reason than damage.
    pub fn file_older(
        &self,
        genesis: &Genesis,
        mut goes_on: impl FnMut() -> bool,
    ) -> Result<(), StorageError> {
        let next: Sequence = self.get(INDEX_HEIGHT, FILED)?.unwrap_or_default();
        let newest = self.state(genesis)?.sequence;
        if next > newest {
            return Ok(());
        }
        let mut told = Instant::now();
        for sequence in (next.max(self.first()?).0..=newest.0).map(Sequence) {
            if !goes_on() {
                return Ok(());
            }
            let mut batch = WriteBatch::default();
            match self.file(&mut batch, sequence) {
                Err(error) if error.is_damage() => {
                    warn!(%sequence, %error, "an old record is not listed by topic");
                }
                filed => filed?,
            }
            self.filed(batch, sequence.next())?;
            if told.elapsed() >= TELL {
                info!(%sequence, %newest, "indexing old records by topic");
                told = Instant::now();
            }
        }
        self.filed(WriteBatch::default(), newest.next())
    }

    /// Writes rows, and notes the first sequence that has none yet.
    fn filed(&self, mut batch: WriteBatch, next: Sequence) -> Result<(), StorageError> {
        self.put(&mut batch, INDEX_HEIGHT, FILED, &encode(&next))?;
        self.commit(batch, false)
    }

    fn file(&self, batch: &mut WriteBatch, sequence: Sequence) -> Result<(), StorageError> {
        let finalized = self.record(sequence)?;
        for (author, tip) in finalized.places() {
            let vertex = self.vertex_of(sequence, author, tip)?;
            self.put_topics(batch, sequence, &vertex.payloads)?;
        }
        Ok(())
    }
}
