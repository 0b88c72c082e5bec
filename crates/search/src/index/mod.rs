//! The index of a range of records: how it is built in memory, stored as a summary, and read.
//!
//! A search reads both forms through [`part::Part`].

mod bloom;
pub(crate) mod builder;
pub(crate) mod keys;
pub(crate) mod packed_set;
pub(crate) mod part;
pub(crate) mod row_group;
pub(crate) mod rows;
pub(crate) mod sources;
pub(crate) mod summary;
pub(crate) mod terms;
