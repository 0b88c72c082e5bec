//! The stored format: column families, format numbers, keys and the types of rows.
//!
//! | column family | key | value |
//! |---|---|---|
//! | `vertices`, `metadata`, `index_height` | see `tail::lanes` | the vertices of each lane |
//! | `edges`, `index_timestamp` | | empty; stores of release 0.1 may have rows |
//! | `metadata`, too | see `sealed`, `ids` | the catalogs of segments and id files |
//! | `index_height`, too | see `topics` | the records of each topic |
//! | `finalized` | sequence | [`rows::Finalized`] |
//! | `payloads` | payload id | [`rows::Location`], unless an id file has it |
//! | `recent` | see `tail::recent` | the executed payloads that are still valid |
//! | `consensus` | see `keys` | genesis, state, votes, certificates, evidence |
//!
//! The first six families come from the specification. Numbers in keys are big-endian, and values
//! are canonical borsh.
//!
//! One turn of the engine is one write batch, and batches are written in the order of turns, so a
//! prefix of them survives a crash. Large vertices are stored in files of their own, and their rows
//! may be written by a later turn: see `tail::vertex_files`. From protocol 2 on, certified records
//! move from this tail into segment files: see `sealed`.

pub(crate) mod keys;
pub(crate) mod rows;

pub(crate) const VERTICES: &str = "vertices";
pub(crate) const EDGES: &str = "edges";
pub(crate) const METADATA: &str = "metadata";
pub(crate) const INDEX_HEIGHT: &str = "index_height";
pub(crate) const INDEX_TIMESTAMP: &str = "index_timestamp";
pub(crate) const FINALIZED: &str = "finalized";
pub(crate) const PAYLOADS: &str = "payloads";
pub(crate) const CONSENSUS: &str = "consensus";
pub(crate) const RECENT: &str = "recent";

/// All column families. A new one would keep the previous release from opening the store, and so
/// prevent a rollback.
pub(crate) const FAMILIES: [&str; 9] = [
    VERTICES,
    EDGES,
    METADATA,
    INDEX_HEIGHT,
    INDEX_TIMESTAMP,
    FINALIZED,
    PAYLOADS,
    CONSENSUS,
    RECENT,
];

/// The newest format of rows and of the objects in them. A store gets it with its first id file or
/// block of version 2. A format below 4 or above this one is refused by its number.
pub const FORMAT: u32 = 7;

/// The format of a store with a segment or an unsigned vertex.
pub(crate) const WITH_SEGMENTS: u32 = 6;

/// The format of a store with files of large vertices.
pub(crate) const WITH_VERTEX_FILES: u32 = 5;

/// The format of a new store.
pub(crate) const WITHOUT_VERTEX_FILES: u32 = 4;

/// The length of a row of `vertices` that points into a vertex file. The header of a vertex alone
/// is longer.
pub(crate) const EXTENT_SIZE: usize = 25;
