//! Defines the request for a restore: the backup, its end, and the losses that the user accepts.

use crate::{format::point::Point, replay::timeline::Retained};
use cretoai_archive_rules::preflight::Intent;
use cretoai_types::Hash;
use jiff::Timestamp;
use std::{fmt, str::FromStr, time::Duration};

/// The last record of a chain that has stopped, written as `CHAIN:SEQUENCE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// The chain.
    pub chain_id: Hash,
    /// The chain's last sequence.
    pub sequence: u64,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.chain_id, self.sequence)
    }
}

impl FromStr for End {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let end = text.trim().split_once(':').and_then(|(chain_id, sequence)| {
            Some(Self { chain_id: chain_id.parse().ok()?, sequence: sequence.parse().ok()? })
        });
        end.ok_or("an end is a chain ID, a colon and a sequence, as in status.chainEnd")
    }
}

/// The parameters of a restore.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The backup ID, or `latest`.
    pub id: String,
    /// The chain hash at which the backup must end.
    pub chain_hash: Option<Hash>,
    /// The point up to which the backup is restored.
    pub point: Option<Point>,
    /// The retention of the nodes.
    pub retained: Retained,
    /// The size of a short restore. The nodes then get about this many bytes of the newest records,
    /// and a history reader serves the others.
    pub newest: Option<u64>,
    /// The record at which the bucket must end exactly. It may then lack no record.
    pub end: Option<End>,
    /// How long to wait for what the bucket lacks.
    pub wait: Duration,
    /// Accepts that the nodes start after an entry whose erasure order the restore leaves out.
    pub starts_after_hidden: bool,
    /// The form of the restore, and what the user accepts.
    pub intent: Intent,
    /// The name of the new cluster, whose later backups can show that the request is stale.
    pub cluster: Option<String>,
    /// The time of the request. Without one, only a request for `latest` can be stale.
    pub requested_at: Option<Timestamp>,
    /// The chains that the user has given up.
    pub abandoned: Vec<Hash>,
    /// The chains that share no record with this one, and are not read.
    pub unrelated: Vec<Hash>,
    /// The chains to read if the credentials cannot list the prefix.
    pub related: Vec<Hash>,
    /// The chains whose records the user has agreed elsewhere to leave out, such as one that
    /// started empty and is replaced. Unlike an abandoned one, each must have readable orders.
    pub waived: Vec<Hash>,
    /// Whether the preflight reads the records that `latest` would send, and so also finds damage
    /// that no listing shows. Otherwise the delivery reads them before it sends any.
    pub reads_records: bool,
    /// Whether the newest object stays in memory. The preflight, the time of the backup's end and
    /// the proof of its records all need it, and then download it only once.
    #[doc(hidden)]
    pub keeps_newest_object: bool,
}

impl Request {
    /// Returns the limits on the records that the nodes get.
    #[must_use]
    pub fn limits(&self) -> Retained {
        let max_size = self.retained.max_size.into_iter().chain(self.newest).min();
        Retained { max_size, ..self.retained }
    }

    /// Returns true if the restore depends on the whole history, and not only on what the nodes
    /// get.
    #[must_use]
    pub const fn needs_whole_history(&self) -> bool {
        self.newest.is_some() || self.end.is_some()
    }

    /// Returns the warning for a short restore whose nodes start at the record `first`.
    #[must_use]
    pub fn only_copy_warning(&self, first: u64) -> Option<String> {
        (self.newest.is_some() && first > 1).then(|| {
            format!(
                "the nodes start at record {first}, so the bucket has the only copy of the older \
                 records; only a history reader serves them"
            )
        })
    }
}
