//! The `type` of each condition in a CretoCluster's status. Each needs a row in [`super::RULES`].
//!
//! A comment says what the status True means, unless it names another status.
//!
//! The chain is the ledger that the validators (voting nodes) replicate, and a payload is a
//! client's write to it. Clients reach it through gateway pods. The bucket holds its backups. The
//! module `table` says how serious each condition is, and what to do about it.

/// The chain accepts payloads.
pub const READY: &str = "Ready";
/// Enough validators take part for decisions.
pub const QUORUM: &str = "QuorumAvailable";
/// Something is being changed.
pub const PROGRESSING: &str = "Progressing";
/// Something is not as it should be.
pub const DEGRADED: &str = "Degraded";
/// The genesis (the chain's founding document), the admin key that signs it, and the nodes' keys
/// fit together.
pub const KEYS: &str = "KeysValid";
/// The chain holds proof that a validator broke the protocol.
pub const BYZANTINE: &str = "ByzantineSuspected";
/// The operator is reconciling: kstatus (`kubectl wait`, Argo CD, Flux) waits while it is True.
pub const RECONCILING: &str = "Reconciling";
/// The operator cannot go on by itself: kstatus calls it failed.
pub const STALLED: &str = "Stalled";
/// The members run on so many hosts and zones that the loss of one leaves a quorum.
pub const FAILURE_DOMAINS: &str = "FailureDomains";
/// The Prometheus objects that `spec.monitoring` requests exist.
pub const MONITORED: &str = "Monitored";
/// Gateways of the platform route clients to the Service as `spec.api.service.route` requests.
pub const ROUTED: &str = "Routed";
/// Disks, clocks and the network between the pods were good enough before the chain began.
pub const PREFLIGHT: &str = "PreflightPassed";
/// Reconciliation is paused by `spec.paused`.
pub const PAUSED: &str = "Paused";
/// The newest backup was verified, and in time.
pub const BACKUP: &str = "BackupHealthy";
/// Certified records reach the bucket within `spec.backup.continuous.maxLagSeconds`.
pub const ARCHIVING: &str = "ContinuousArchiving";
/// All witnesses, which are outside servers, cosigned a recent anchor (a hash of the chain).
pub const WITNESSED: &str = "Witnessed";
/// A history reader, a pod behind the gateway, serves the records in the bucket.
pub const HISTORY: &str = "HistoryAvailable";
/// Nodes keep more than `spec.storage.records` allows, because no backup has those records.
pub const PRUNING: &str = "PruningBlocked";
/// Every gateway has loaded the current tokens and clients.
pub const CREDENTIALS: &str = "CredentialsApplied";
/// The gateway's certificate is in force, and not about to expire.
pub const CERTIFICATE: &str = "CertificateValid";
/// The last recovery file, which a person keeps outside of Kubernetes, has the bucket's current
/// address, credentials and keys.
pub const RECOVERY_FILE: &str = "RecoveryFileCurrent";
/// No node lacks the space for its search index.
pub const SEARCH: &str = "SearchAvailable";
/// False while a validator copies older records.
pub const HISTORY_COMPLETE: &str = "HistoryComplete";
/// A volume is full within 14 days.
pub const FILLING: &str = "VolumesFilling";
/// `spec.hibernate` has stopped all pods.
pub const HIBERNATED: &str = "Hibernated";
/// The spec works, but has a risk that a person should know of.
pub const CONFIG_WARNING: &str = "ConfigWarning";
/// False while pods are on a Node that does not respond.
pub const HOSTS: &str = "HostsAvailable";
/// The backup destination holds another ledger of this cluster.
pub const EARLIER_LEDGER: &str = "EarlierLedger";
/// False while a client uses a token that is being replaced.
pub const TOKENS: &str = "TokensCurrent";
/// True while a restored chain has replaced this cluster's.
pub const SUPERSEDED: &str = "Superseded";
/// False while the gateway ignores a part of `spec.api.queries`.
pub const QUERIES: &str = "QueriesValid";
/// False while a gateway refuses clear text in a topic whose newest entry was a digest. That
/// suggests that the topic has lost its rule `digestOnly`, which stores only hashes of events.
pub const DIGESTS: &str = "DigestsOnly";
/// False while the API server rejects a request that a retry will not get through.
pub const ADMITTED: &str = "Admitted";
