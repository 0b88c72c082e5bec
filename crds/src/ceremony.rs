//! The file extensions of the ceremony, in which several owners create a chain or change it.
//!
//! Each owner runs its own CretoCluster, and they exchange files through the ConfigMap
//! `NAME-ceremony`. A file's key is its owner's name with one of these extensions. The genesis is
//! the chain's founding document, and a reconfiguration changes its validators or admin keys.
//!
//! An owner is an organization with its own validators (voting nodes) and its own admin key, which
//! signs for it. A chain is created in these steps:
//!
//! 1. Each owner publishes an offer, with its admin key and its validators.
//! 2. All offers together determine the genesis, and each owner publishes its signature of that.
//!
//! For a later change, one owner publishes the reconfiguration as an order, and the others respond
//! with approvals.

/// Extension of the file with an owner's offer.
pub const OFFER: &str = ".offer";
/// Extension of the file with an owner's signature of the genesis.
pub const SIGNATURE: &str = ".signature";
/// Extension of the file with the genesis of a running chain, for an owner who joins.
pub const GENESIS: &str = ".genesis";
/// Extension of the file with a reconfiguration that an owner asks the others to sign.
pub const ORDER: &str = ".order";
/// Extension of the file with an owner's signature of another owner's reconfiguration. An owner who
/// joins agrees in the same way to the reconfiguration that admits it.
pub const APPROVAL: &str = ".approval";
