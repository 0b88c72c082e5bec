//! Background work that loses no record: sealing, merging, thinning, scrubbing, and the handling
//! of orphaned files.

pub(crate) mod builder;
pub(crate) mod merge;
pub(crate) mod orphans;
mod pacer;
pub(crate) mod scrub;
pub(crate) mod sealer;
pub(crate) mod thinning;
