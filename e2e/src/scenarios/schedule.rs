//! The order of the scenarios, and which of them run at the same time.

/// Scenarios that run one after another, and what they use.
#[derive(Clone, Copy)]
pub enum Lane {
    /// They use the shared cluster or its operator, and leave both healthy.
    Shared(&'static [&'static str]),
    /// They create clusters, for which the lane installs an operator in a new namespace.
    OwnOperator(&'static [&'static str]),
    /// They install their operators themselves.
    Standalone(&'static [&'static str]),
}

impl Lane {
    /// The names of its scenarios, in order.
    pub const fn names(self) -> &'static [&'static str] {
        let (Self::Shared(names) | Self::OwnOperator(names) | Self::Standalone(names)) = self;
        names
    }
}

/// Phases run in order, and the lanes of a phase run concurrently. A scenario runs alone if its
/// assertions need spare CPU time.
pub const PHASES: &[&[Lane]] = &[
    &[Lane::Shared(&["install", "helm-test"])],
    // `plugin` and `mistake` precede every kill: a restarted container delays key rotations and
    // rollouts by ten minutes.
    &[
        Lane::Shared(&["plugin", "mistake", "input", "standby"]),
        Lane::Standalone(&["archiving"]),
        Lane::OwnOperator(&["backup", "machine"]),
    ],
    &[Lane::Shared(&["gateway"])],
    &[
        Lane::Shared(&["follower", "leader", "partition", "two-nodes"]),
        Lane::Standalone(&["owners"]),
        Lane::OwnOperator(&["operator"]),
    ],
    // A new validator copies the history slowly on a busy host. `attacker` uses the Prometheus that
    // `monitoring` starts.
    &[Lane::Shared(&["scale", "replace"])],
    &[Lane::Shared(&["adopt", "monitoring", "attacker"]), Lane::Standalone(&["defaults"])],
];
