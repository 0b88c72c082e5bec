//! The rows of the `consensus` column family that later decisions replace or delete.

use super::{proofs, snapshot, votes};
use crate::{CONSENSUS, Storage, StorageError, sync::lock};

/// Keys, and prefixes of keys.
const TRANSIENT: [&[u8]; 11] = [
    votes::SUCCESSOR,
    votes::VIEW_CHANGE,
    votes::NEW_VIEW,
    votes::PREPARED,
    votes::PROPOSED,
    votes::PREPARE,
    votes::COMMIT,
    votes::CHECKPOINT,
    votes::STABLE,
    proofs::RECENT_PREFIX,
    snapshot::PREFIX,
];

impl Storage {
    /// The size of those rows. They consist mostly of signatures, which do not compress.
    pub(crate) fn transient_bytes(&self) -> Result<u64, StorageError> {
        let (mut rows, mut bytes) = (self.db.raw_iterator_cf(&self.family(CONSENSUS)?), 0);
        // The next checkpoint may make the kept certificates that are not thinned yet redundant.
        let unthinned = proofs::kept(lock(&self.thinning).done.next());
        let whole = TRANSIENT.into_iter().map(|start| (start, start));
        for (start, from) in whole.chain([(proofs::KEPT_PREFIX, unthinned.as_slice())]) {
            let is_own =
                |key: &[u8]| key == start || (start.ends_with(b"/") && key.starts_with(start));
            rows.seek(from);
            while let Some((key, value)) = rows.item().filter(|(key, _)| is_own(key)) {
                bytes += (key.len() + value.len()) as u64;
                rows.next();
            }
            rows.status().map_err(|e| self.failed(e))?;
        }
        Ok(bytes)
    }
}
