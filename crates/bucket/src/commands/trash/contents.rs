//! Tells which records one stored object has, in the trash or outside it.

use super::ChainDecoder;
use crate::{
    BackupError,
    dir::retry_if_damaged,
    format::{COPY, Directory, content::Content, increment::IncrementName, tail::TailName},
    repository::Repository,
};
use bytes::Bytes;
use cretoai_archive::Increment;
use cretoai_trash::{Records, original};
use cretoai_types::decode;
use object_store::path::Path;
use std::ops::RangeInclusive;

/// What an object or an entry of the trash holds.
#[derive(Clone, Debug)]
pub(crate) enum Held {
    /// It holds these records, of these times in Unix milliseconds.
    Records(Records, RangeInclusive<u64>),
    /// It holds no records: it has certificates, repeats an object outside the trash, or is gone.
    Nothing,
    /// It cannot be read or decrypted.
    Unknown,
}

/// Reads exactly the object at `path`. No other copy stands in for it, because the trash may have a
/// damaged and an intact entry of one name, and deletes only the latter.
pub(crate) async fn read_contents(
    repository: &Repository,
    path: &Path,
) -> Result<Held, BackupError> {
    let (store, key) = ChainDecoder::locate(repository, path);
    let source = original(&key).unwrap_or_else(|| key.clone());
    let read = || async {
        store.store().open(&source, &store.repository.blobs().read_stored(path, None).await?).await
    };

    match retry_if_damaged(read).await {
        Ok(content) => Ok(records_in(&source, &content).unwrap_or(Held::Nothing)),
        Err(BackupError::Missing(_)) => Ok(Held::Nothing),
        Err(error) if error.is_outage() => Err(error),
        Err(error) => {
            store.store().note_damage(&key, &error).await;
            Ok(Held::Unknown)
        }
    }
}

/// Returns the records in the decrypted `content` of the object at `key`, if it has any.
fn records_in(key: &str, content: &Bytes) -> Option<Held> {
    match Directory::split_key(key)? {
        (Directory::Continuous, name) => {
            let IncrementName { first, last, .. } = IncrementName::parse(name, 0)?;
            let (_, increment): (i64, Increment) = decode(content).ok()?;
            Some(Held::Records(first..=last, Content::of_blocks(increment.blocks.into()).times()?))
        }
        (Directory::Tails, name) => {
            let TailName { records, time_ms, .. } = TailName::parse(name.trim_start_matches(COPY))?;
            Some(Held::Records(records.first..=records.last, time_ms..=time_ms))
        }
        _ => {
            let (content, first, last) = Content::detect(content)?;
            Some(Held::Records(first.sequence.0..=last, content.times()?))
        }
    }
}
