//! The codes of the problems that degrade an archive.
//!
//! An archiver lists them as `problems` in its status, and the operator acts on them. Each needs
//! attention even while the archive keeps up with the nodes. A reader must accept unknown codes.

/// Most validators lack a record that was archived.
pub const ROLLBACK: &str = "rollback";
/// The history of an earlier destination has not arrived yet.
pub const RECEIVING_HISTORY: &str = "receiving_history";
/// The nodes prune against another archive.
pub const WATERMARK_REFUSED: &str = "watermark_refused";
/// The archive has a hole that nobody has accepted, or has lost an erasure order.
pub const RECORDS_MISSING: &str = "records_missing";
/// The inventories keep failing, so a hole would go unnoticed.
pub const INVENTORY_FAILING: &str = "inventory_failing";
/// An object that no manifest names may be the last copy of its records.
pub const UNNAMED_LAST_COPY: &str = "unnamed_last_copy";
/// The merges keep failing.
pub const MERGES_FAILING: &str = "merges_failing";
/// The cutoff has expired records that the present settings would keep.
pub const CUTOFF_DISPUTED: &str = "cutoff_disputed";
/// Records are well past their deadline, and no rule, hold or retention policy keeps them.
pub const EXPIRY_OVERDUE: &str = "expiry_overdue";
/// The age would give up stored records, and is not in force until a person confirms that.
pub const AGE_UNCONFIRMED: &str = "age_unconfirmed";

/// Starts the message about a degraded archive.
pub const DEGRADED_PREFIX: &str = "degraded: ";
