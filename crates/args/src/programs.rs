//! The four programs that people run, and the commands of each.

/// A program as the help screens of all programs describe it.
#[derive(Debug, PartialEq, Eq)]
pub struct Program {
    pub(crate) name: &'static str,
    pub(crate) purpose: &'static str,
    /// The headings of its first help screen, each with its commands.
    pub(crate) groups: &'static [(&'static str, &'static [&'static str])],
}

impl Program {
    pub(crate) fn has(&self, command: &str) -> bool {
        self.groups.iter().any(|(_, commands)| commands.contains(&command))
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = &'static Self> {
        [&CLI, &PLUGIN, &NODE, &BACKUP].into_iter().filter(move |program| *program != self)
    }
}

/// The client.
pub const CLI: Program = Program {
    name: "cretoai",
    purpose: "writes, searches and proves the entries of a ledger",
    groups: &[
        ("Write commands", &["submit", "import", "notarize", "fields", "digests"]),
        ("Read commands", &["search", "count", "tail", "get", "sources"]),
        ("Proof commands", &["extract", "receipt", "verify", "epochs", "monitor", "audit"]),
        ("Utility commands", &["status", "bench", "completion"]),
    ],
};

/// The plugin of kubectl.
pub const PLUGIN: Program = Program {
    name: "kubectl creto",
    purpose: "operates, backs up and restores a cluster on Kubernetes",
    groups: &[
        ("Inspection commands", &["status", "logs", "connect", "report", "verify"]),
        ("Validator commands", &["restart", "rotate", "replace", "migrate-storage", "rejoin"]),
        (
            "Backup commands",
            &[
                "backup",
                "check",
                "repair",
                "restore",
                "resubmit",
                "recovery-file",
                "release-fields",
            ],
        ),
        ("Admin commands", &["erase", "ceremony", "protocol"]),
    ],
};

/// The validator.
pub const NODE: Program = Program {
    name: "cretoai-node",
    purpose: "runs a validator, and administers a chain without Kubernetes",
    groups: &[
        ("Setup commands", &["dev", "init", "run"]),
        ("Admin commands", &["members", "protocol", "erase", "resubmit"]),
        ("Maintenance commands", &["health", "ready", "keys", "db", "verify", "version"]),
    ],
};

/// The program that works on a bucket.
pub const BACKUP: Program = Program {
    name: "cretoai-backup",
    purpose: "backs up, checks and restores directly on a bucket",
    groups: &[
        ("Backup commands", &["create", "verify", "archive", "restore", "list", "ledgers"]),
        (
            "Retention commands",
            &["prune", "hold", "release", "delete", "withdraw-cutoff", "discard"],
        ),
        (
            "Repair commands",
            &["check", "repair", "undelete", "rebuild", "accept-loss", "forget-order"],
        ),
        ("Migration commands", &["copy", "adopt", "export", "export-tail", "import"]),
        ("Read commands", &["extract", "bundle", "anchors", "serve"]),
    ],
};
