//! Tells a lasting failure of one object from an outage of the bucket.
//!
//! Both look alike: a bad sector is an I/O error, a disabled KMS key is a 403, and a throttled
//! prefix is a 503. But waiting ends only an outage. If the failure of one object were taken for
//! one, nobody would report it, and the nodes would prune the last readable copy of its records.
//!
//! An object is failing if all of this happens in a row:
//!
//! 1. A read of it fails.
//! 2. The bucket lists it, and another object can be read.
//! 3. A second read of it fails.
//! 4. Step 2 succeeds again. Otherwise an outage has merely paused during step 2.

use super::ChainDir;
use crate::{BackupError, format::Directory};
use object_store::path::Path;
use std::{cmp::Reverse, time::Duration};
use tokio::time::timeout;

/// The time for step 2. During an outage, the client would retry its requests for minutes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The directories whose newest objects serve as probes. The newest have the current KMS key. The
/// large one comes last. A single backup of release 0.4 has only two objects outside it.
const PROBED: [Directory; 5] = [
    Directory::Verified,
    Directory::Identity,
    Directory::Backups,
    Directory::Replicas,
    Directory::Objects,
];
const PROBES_PER_DIRECTORY: usize = 2;

impl ChainDir {
    /// Runs `read`. If the bucket fails it, finds out whether the object at `path` is the cause.
    pub(crate) async fn diagnosed<T, F>(
        &self,
        path: &Path,
        read: impl Fn() -> F,
    ) -> Result<T, BackupError>
    where
        F: Future<Output = Result<T, BackupError>>,
    {
        match read().await {
            Err(error) if crate::guard!(FailingObjectIsNamed, error.is_outage()) => {
                if !self.probe(path).await {
                    return Err(error);
                }
            }
            result => return result,
        }

        let error = match read().await {
            Err(error @ BackupError::Bucket { .. }) => error,
            result => return result,
        };

        let is_bucket_up = self.probe(path).await;
        Err(match error {
            BackupError::Bucket { object, why, .. } if is_bucket_up => {
                BackupError::failing(object, &why)
            }
            error => error,
        })
    }

    /// Runs step 2, and returns true if it succeeds in time.
    async fn probe(&self, path: &Path) -> bool {
        timeout(PROBE_TIMEOUT, Box::pin(self.serves_others(path))).await == Ok(true)
    }

    /// Returns true if the bucket lists the object at `path`, and serves another one.
    async fn serves_others(&self, path: &Path) -> bool {
        if !matches!(self.is_listed(path).await, Ok(true)) {
            return false;
        }
        if self.serves_probe(path).await {
            return true;
        }

        // A restored chain reads its ancestors' objects before it has any of its own.
        let chain = path.parts().nth(self.store_and_prefix().1.parts().count());
        let chain_id = chain.and_then(|chain| chain.as_ref().parse().ok());
        match chain_id.map(|id| self.of_chain(id)) {
            Some(owner) if owner.root != self.root => owner.serves_probe(path).await,
            _ => false,
        }
    }

    /// Returns true if this chain's directory serves an object other than the one at `path`.
    async fn serves_probe(&self, path: &Path) -> bool {
        for directory in PROBED {
            let Ok(mut others) = self.list(directory).await else { return false };
            others.retain(|(_, meta)| meta.location != *path && meta.size > 0);
            others.sort_by_key(|(_, meta)| Reverse(meta.last_modified));
            others.truncate(PROBES_PER_DIRECTORY);

            for (_, meta) in others {
                if self.read_range_once(&meta.location, 0..1).await.is_ok() {
                    return true;
                }
            }
        }
        false
    }
}
