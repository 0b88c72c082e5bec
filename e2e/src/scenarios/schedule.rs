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
    pub const fn names(self) -> &'static [&'static str] {
        let (Self::Shared(names) | Self::OwnOperator(names) | Self::Standalone(names)) = self;
        names
    }
}

/// A part of the schedule. It ends when all of its lanes have ended.
pub struct Stage {
    /// Lanes that run beside all phases. They cannot use the shared cluster.
    pub background: &'static [Lane],
    /// Phases run in order, and the lanes of a phase run concurrently.
    pub phases: &'static [&'static [Lane]],
}

/// Stages run in order. A scenario runs alone if its assertions need spare CPU time.
pub const STAGES: &[Stage] = &[
    Stage { background: &[], phases: &[&[Lane::Shared(&["install", "helm-test"])]] },
    Stage {
        // This scenario is the longest by far, and mostly waits for pods.
        background: &[Lane::Standalone(&["archiving"])],
        phases: &[
            // `plugin` and `mistake` precede every kill: a restarted container delays key rotations
            // and rollouts by ten minutes.
            &[
                Lane::Shared(&["plugin", "mistake", "input", "standby"]),
                Lane::OwnOperator(&["backup", "machine"]),
            ],
            &[Lane::Shared(&["follower", "leader", "partition", "two-nodes"])],
            &[Lane::Standalone(&["owners"])],
        ],
    },
    Stage {
        background: &[],
        phases: &[
            // A new validator copies the history slowly on a busy host. `attacker` uses the
            // Prometheus that `monitoring` starts. `gateway` kills the leader, so it follows
            // `adopt`, whose new pods have no restart backoff.
            &[Lane::Shared(&["scale", "replace", "adopt", "monitoring", "attacker", "gateway"])],
            &[Lane::OwnOperator(&["operator"])],
        ],
    },
];
