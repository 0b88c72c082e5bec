//! The version that a node reports.

/// Whether this build can attack its cluster.
pub(crate) const ATTACKS: bool = cfg!(feature = "byzantine");

/// The version that this node reports. The version of a build that can attack says so.
pub const VERSION: &str = if ATTACKS {
    concat!(env!("CARGO_PKG_VERSION"), "-BYZANTINE-ATTACKS-ITS-CLUSTER-FOR-TESTS-ONLY")
} else {
    env!("CARGO_PKG_VERSION")
};
