//! Gives up the records beyond an age, and reports those that are left.
//!
//! | module | what it does |
//! |---|---|
//! | [`age`] | logs the ages that people have set, and finds the one in force |
//! | [`epoch_ends`] | keeps the records that date the ends of epochs |
//! | [`ancestors`], [`tails`] | remove the expired objects that pruning does not see |
//! | [`watch`] | finds the expired records that only the trash has |
//! | [`withdrawal`] | brings those records back |
//! | [`oldest`], [`leftovers`] | tell what the bucket still has, and why |

pub mod age;
pub mod ancestors;
pub mod epoch_ends;
pub mod leftovers;
pub mod oldest;
pub mod tails;
pub mod watch;
pub mod withdrawal;
