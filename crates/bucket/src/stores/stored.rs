//! The size and the time of an object, as the bucket reports them.

use object_store::ObjectMeta;

/// The size of an object in the bucket, and the time of its last write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) size: u64,
    /// The time of its last write, in Unix seconds.
    pub(crate) modified: i64,
    /// The nanoseconds after that second, or 0 if they are unknown.
    pub(crate) nanos: u32,
}

impl Stored {
    /// Returns the time of its last write, as exactly as it is known.
    pub(crate) const fn written_at(self) -> (i64, u32) {
        (self.modified, self.nanos)
    }
}

impl From<&ObjectMeta> for Stored {
    fn from(meta: &ObjectMeta) -> Self {
        let time = meta.last_modified;
        Self { size: meta.size, modified: time.timestamp(), nanos: time.timestamp_subsec_nanos() }
    }
}
