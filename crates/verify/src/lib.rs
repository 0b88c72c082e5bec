//! Offline verification of receipts and proof files. `cretoai verify` runs [`Options::verify`]
//! and prints its [`Report`].
//!
//! ```
//! use cretoai_verify::{Verified, verify_genesis};
//! use std::fs;
//!
//! # std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/vectors"))?;
//! // The genesis is all that a verifier trusts, so take it from the ledger's owner beforehand.
//! let genesis = verify_genesis(&fs::read("1.genesis")?)?.genesis;
//!
//! let verified = Verified::new(&fs::read("executed.receipt")?, &genesis)?;
//! println!("{}", verified.receipt());
//!
//! let other_chain = verify_genesis(&fs::read("4.genesis")?)?.genesis;
//! assert!(Verified::new(&fs::read("executed.receipt")?, &other_chain).is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A result claims only what the signatures prove. `docs/reference/receipts.md` specifies the
//! formats and the rules, and `clients/vectors` holds the cases on which the verifiers of all
//! languages agree.

pub mod anchor;
pub mod audit;
mod command;
mod document;
mod error;
pub mod extract;
mod failure;
mod genesis;
mod inclusion;
mod proof;
mod record;
mod restore;
pub mod time;
mod trust;
mod verified;

pub use command::{Options, Report, read_file, read_genesis, read_trust_file};
pub use document::{Document, Match};
pub use error::{Error, FileError};
pub use failure::Fault;
pub use genesis::{decode_genesis, verify_genesis};
pub use inclusion::Inclusion;
pub use proof::Proof;
pub use restore::{Restored, follow_restores};
pub use trust::{MAX_TRUST_FILE, TrustFile};
pub use verified::Verified;
