//! The bytes and the names of what an archive stores. Nothing here sends a request.
//!
//! | module | what it defines |
//! |---|---|
//! | [`Directory`] | the directories of a chain, and what each one holds |
//! | [`manifest`], [`view`] | a backup's manifest as it is stored, and as a program holds it |
//! | [`content`] | the records in one object |
//! | [`increment`], [`tail`], [`order`] | the names of the objects that no manifest lists |
//! | [`key`] | the key that encrypts objects |
//! | [`point`] | the point in a chain's past to which a restore goes back |

pub mod content;
mod directory;
pub(crate) mod document;
pub mod increment;
pub mod key;
pub mod manifest;
pub mod order;
pub mod pack;
pub mod point;
pub mod tail;
pub mod view;

pub use directory::{ANCHORS, Directory};
pub(crate) use directory::{COPY, DOCUMENTS};
