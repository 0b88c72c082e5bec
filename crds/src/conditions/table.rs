//! The table of conditions: for each type its healthy status, its severity and the next step.
//!
//! The operator and the plugin evaluate a status by it, and its strings are published in
//! `docs/reference/conditions.md`.
//!
//! A condition is a problem while its status is not `healthy`. For `deadline_minutes` after its
//! last transition the problem is expected to pass, and then it has `severity`; 0 means at once. A
//! reason in `exceptions` has its own severity from the start, where `None` means no problem.
//! So an exception with the rule's own severity only skips the deadline.
//!
//! `meaning` says when the condition is True, unless it names another status. `NAME` in a command
//! stands for the cluster. `advice` is printed after the command, so advice without a subject, such
//! as "saves the logs", says what that command does.
//!
//! The severities, from the most serious one down, are:
//!
//! 1. `Outage`: clients cannot use the cluster. It sets Ready to False, and Degraded to True.
//! 2. `Degraded`: something is broken. It sets Degraded to True.
//! 3. `Warning`: something will break unless a person acts. It sets ConfigWarning to True.
//! 4. `Progress`: the problem is expected to clear without help.
//! 5. `Notice`: a person has something to do, but it is not urgent.
//! 6. `Info`: there is nothing to do.
//!
//! A cluster runs one *chain*, a series of records that hold the clients' writes (*payloads*).
//! *Validators* are the nodes that vote on each record, and a *quorum* is as many as a record
//! needs. A restore from a backup starts a new chain that continues the old one, and the *ledger*
//! is the whole series of such chains. Clients connect to *gateway* pods. The *archiver* pod
//! uploads each new record to the *bucket* that holds the backups.
//!
//! These reasons recur in the exceptions:
//!
//! - `NotBorn`: the chain has not been bootstrapped yet.
//! - `WaitingForDeletion`: the operator waits until objects that are being deleted are gone, such
//!   as the volumes of a chain that a restore replaces.
//! - `NotRunning`: what the condition describes is not meant to run now.
//! - `NotAsked`: the spec does not request the feature.
//! - `Hibernating` and `Hibernated`: `spec.hibernate` is stopping, or has stopped, all pods.
//! - `Standby`: the cluster has no chain on purpose, and waits for a restore from another region.

use super::{
    Rule,
    Severity::{Degraded, Info, Notice, Outage, Progress, Warning},
    kind,
};

/// All conditions. Problems of equal severity are reported in this order, so a cause comes before
/// its effects, and a specific condition before the general ones that repeat it.
pub const RULES: &[Rule] = &[
    Rule {
        kind: kind::HOSTS,
        meaning: "present only as False, while pods are on a Node that does not respond",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[],
        command: None,
        advice: "if the Node is surely powered off, taint it as the message says",
    },
    // A restore elsewhere, as in a failover to another region, has started a *successor* of this
    // chain. Writes to both would fork the ledger, so the archiver searches the bucket for a
    // successor, and the gateways then refuse writes. That refusal is the *fence*. If the spec
    // turns the fence off, a successor has the rule's own severity.
    Rule {
        kind: kind::SUPERSEDED,
        meaning: "a [restored chain](../how-to/failover.md#the-fence) continues this one, as \
            the archiver of `backup.continuous` has found; Unknown while the fence could not \
            notice one, and otherwise absent",
        healthy: "False",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[
            // The gateways refuse writes.
            ("Fenced", Some(Outage)),
            // The other chain is not encrypted with this cluster's backup key, so it may be forged
            // or unrelated. Writes go on.
            ("SuccessorClaimed", Some(Warning)),
            // Unknown: the archiver cannot search the bucket, so it would miss a successor.
            ("SearchFailed", Some(Warning)),
            // Unknown: no archiver has reported a search.
            ("NoReport", Some(Notice)),
            ("Hibernated", None),
        ],
        command: Some("kubectl edit creto NAME"),
        advice: "move the clients and set spec.hibernate, or list the other chain in \
            spec.backup.abandonedChains; if it is Unknown, correct the archiver's access or image",
    },
    // The bucket has backups under this cluster's name that its chain does not continue, as when a
    // cluster was recreated after a disaster without a restore. A standby expects such backups, and
    // uses this condition to report whether it could restore them. It reads them from a *replica*,
    // a bucket into which the object store copies the active cluster's.
    Rule {
        kind: kind::EARLIER_LEDGER,
        meaning: "the backup destination holds [another \
            ledger](../how-to/gitops.md#after-a-disaster) of this cluster",
        healthy: "False",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[
            ("Checking", Some(Progress)),
            ("CheckFailed", Some(Warning)),
            // The chain is too old to record which release started it. It may have run beside the
            // other ledger for long, and an upgrade of the operator must not degrade it.
            ("OlderLedger", Some(Warning)),
            // A standby finds no backup of this name.
            ("ReplicaEmpty", Some(Warning)),
            // A standby's restore would warn or refuse, for example because records are missing.
            ("FailoverAtRisk", Some(Degraded)),
            // A standby's *origin*, the name under which the witnesses (see `WITNESSED`) are to
            // know its chain, is in use already, or its Secret is missing.
            ("OriginUnusable", Some(Warning)),
            // The other chains are all successors, which `SUPERSEDED` reports.
            ("Continued", None),
            ("Standby", None),
        ],
        command: Some("kubectl creto restore --recovery-file NAME.recovery.age"),
        advice: "continues the earlier ledger; to give it up, list its chains in \
            spec.backup.abandonedChains",
    },
    // A validator *participates* while it votes on the newest records. A lost quorum stops all
    // writes, but needs no `Outage`: Ready is derived from this condition, and is False already.
    // `Outage` is for problems that Ready would miss, such as an expired certificate.
    Rule {
        kind: kind::QUORUM,
        meaning: "enough validators participate; False also if enough of them report that they \
            hear too few; Unknown if they run but the operator cannot reach them",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 1,
        exceptions: &[
            ("QuorumLost", Some(Degraded)),
            // Unknown: validators report conflicting histories, and too many to be outvoted.
            ("ChainDivided", Some(Degraded)),
            ("NotBorn", Some(Progress)),
            ("WaitingForDeletion", Some(Progress)),
            ("Hibernating", Some(Progress)),
            ("Hibernated", None),
            ("Standby", None),
        ],
        command: Some("kubectl creto logs NAME --since 15m"),
        advice: "bring the absent validators back, and delete no volume",
    },
    // The *genesis* is the chain's first document. It lists the validators' keys, and the *admin
    // key* signs it and each later change of the validators.
    Rule {
        kind: kind::KEYS,
        meaning: "genesis, admin key and node keys match",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[
            ("NotBorn", None),
            ("WaitingForDeletion", Some(Progress)),
            ("AdminKeyChanging", Some(Progress)),
            ("NodesUnreachable", Some(Progress)),
        ],
        command: Some("kubectl describe creto NAME"),
        advice: "restore the Secret, ConfigMap or volume that the message names",
    },
    // The *evidence* is a pair of conflicting messages that one validator has signed.
    Rule {
        kind: kind::BYZANTINE,
        meaning: "the chain holds evidence against a validator",
        healthy: "False",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl creto report NAME"),
        advice: "saves the logs; then replace the validator",
    },
    Rule {
        kind: kind::CERTIFICATE,
        meaning: "the gateways' certificate was accepted, and has 14 days or a fifth of its life \
            left",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 5,
        exceptions: &[
            ("CertificateExpired", Some(Outage)),
            ("CertificateNotYetValid", Some(Outage)),
            ("CertificateRejected", Some(Degraded)),
            ("ReconcileFailed", Some(Degraded)),
            ("CertificateExpiring", Some(Warning)),
            ("NotRunning", None),
        ],
        command: Some("kubectl describe creto NAME"),
        advice: "renew the certificate, or repair the gateway that does not report it",
    },
    Rule {
        kind: kind::CREDENTIALS,
        meaning: "every gateway has confirmed the current tokens and clients",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 5,
        exceptions: &[
            ("TokensRejected", Some(Degraded)),
            ("NotApplied", Some(Degraded)),
            ("ReconcileFailed", Some(Degraded)),
            // The operator withholds a client's new access until every gateway pod has the setting
            // that protects it, such as `digestOnly` (see `DIGESTS`). Revocations never wait.
            ("WaitingForRule", Some(Warning)),
            ("NotRunning", None),
        ],
        command: Some(
            "kubectl get pods -o wide -l \
             app.kubernetes.io/name=cretoai-api,cretoai.io/cluster=NAME",
        ),
        advice: "revoked tokens may still work: correct the tokens file, or remove the gateway \
            pod that the message names",
    },
    Rule {
        kind: kind::TOKENS,
        meaning: "present only as False, while a client uses a token that is being replaced",
        healthy: "True",
        severity: Warning,
        deadline_minutes: 10,
        exceptions: &[],
        command: None,
        advice: "restart the named clients, so that they read their new tokens",
    },
    Rule {
        kind: kind::BACKUP,
        meaning: "the current destination has a [recent verified \
            backup](../how-to/backup-restore.md#backup-health)",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[("NoSchedule", Some(Notice)), ("NotDueYet", Some(Info))],
        command: Some("kubectl creto backup NAME --wait"),
        advice: "correct any cause that the message names, then make a backup",
    },
    // The archiver uploads new records in small increments, and from time to time *merges* these
    // into a backup.
    Rule {
        kind: kind::ARCHIVING,
        meaning: "the [archive](../how-to/backup-restore.md#continuous-archiving) is within \
            `maxLagSeconds`, merges, and has no gap",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 5,
        exceptions: &[("NotRunning", None)],
        command: Some("kubectl logs deployment/NAME-archiver"),
        advice: "the archiver catches up once the cause is corrected",
    },
    // An *anchor* is a hash of the chain's history up to one record. A *witness* is an outside
    // server that cosigns the anchors, so that a later rewrite of that history can be detected.
    Rule {
        kind: kind::WITNESSED,
        meaning: "all [witnesses](../how-to/witnesses.md) cosigned a recent anchor",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 5,
        exceptions: &[("NotRunning", None)],
        command: Some("kubectl logs deployment/NAME-archiver"),
        advice: "shows which witness does not cosign, and why",
    },
    // Nodes *prune* (delete) their oldest records. A *reader* is a pod that serves those from the
    // bucket to the gateways.
    Rule {
        kind: kind::HISTORY,
        meaning: "a [reader](../how-to/history.md) serves the archived records",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 10,
        exceptions: &[("NoGateway", Some(Warning)), ("NotRunning", None), ("Paused", None)],
        command: Some(
            "kubectl describe pods -l app.kubernetes.io/component=history,cretoai.io/cluster=NAME",
        ),
        advice: "pruned records cannot be read until a reader is ready and the bucket has them",
    },
    Rule {
        kind: kind::SEARCH,
        meaning: "present only as False, while a node lacks the space for its search index",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl edit creto NAME"),
        advice: "raise spec.storage.size, or lower spec.storage.records",
    },
    // A *named query* is a stored search whose matches become metrics.
    Rule {
        kind: kind::QUERIES,
        meaning: "present only as False, while the gateway ignores an invalid [named \
            query](../how-to/alert-on-a-query.md)",
        healthy: "True",
        severity: Warning,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl edit creto NAME"),
        advice: "correct spec.api.queries; the alerts on that query do not fire meanwhile",
    },
    // A *topic* (a label of events) with `digestOnly` stores only a *digest*, a salted hash, of
    // each event. A gateway that lacks this setting although the topic's newest event is a digest
    // may have lost it in a rollback. It refuses writes to that topic, and so stores no clear text.
    Rule {
        kind: kind::DIGESTS,
        meaning: "present only as False, while a gateway refuses [clear text after a \
            digest](authentication.md#a-lost-rule)",
        healthy: "True",
        severity: Warning,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl edit creto NAME"),
        advice: "set digestOnly for that topic again, or to false if clear text is meant",
    },
    // A *recovery file* is an encrypted copy of what a restore needs besides the bucket. A person
    // keeps it outside of Kubernetes.
    Rule {
        kind: kind::RECOVERY_FILE,
        meaning: "the last [recovery file](../how-to/disaster-recovery.md) has the bucket's \
            address, its credentials and all keys",
        healthy: "True",
        severity: Warning,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl creto recovery-file NAME --force"),
        advice: "saves a new file, and keeps the old one if it has other keys",
    },
    Rule {
        kind: kind::PRUNING,
        meaning: "pruning [waits for a backup](../runbooks/PruningBlocked.md)",
        healthy: "False",
        severity: Warning,
        deadline_minutes: 0,
        exceptions: &[("RollingOut", Some(Progress)), ("NodesUnreachable", None)],
        command: Some("kubectl creto backup NAME --wait"),
        advice: "nodes prune only records that a verified backup has",
    },
    Rule {
        kind: kind::FILLING,
        meaning: "a volume is full within 14 days",
        healthy: "False",
        severity: Warning,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl edit creto NAME"),
        advice: "raise spec.storage.size, or limit spec.storage.records",
    },
    // A validator that joins from a snapshot, or after a restore, copies the older records later.
    // That is the *backfill*.
    Rule {
        kind: kind::HISTORY_COMPLETE,
        meaning: "no validator [copies or lacks older records](../how-to/scaling.md#backfill)",
        healthy: "True",
        severity: Warning,
        deadline_minutes: 0,
        exceptions: &[("Backfilling", Some(Progress)), ("Joining", Some(Progress))],
        command: None,
        advice: "replace the named validators one at a time, so that they copy the records again",
    },
    Rule {
        kind: kind::ROUTED,
        meaning: "the requested route exists, and a Gateway accepts it",
        healthy: "True",
        severity: Warning,
        deadline_minutes: 5,
        exceptions: &[("NotAsked", None)],
        command: Some("kubectl describe creto NAME"),
        advice: "install the Gateway API, or correct spec.api.service.route",
    },
    Rule {
        kind: kind::MONITORED,
        meaning: "the requested monitors exist",
        healthy: "True",
        severity: Notice,
        deadline_minutes: 0,
        exceptions: &[("NotAsked", None)],
        command: Some("kubectl describe creto NAME"),
        advice: "install the Prometheus Operator, or remove spec.monitoring",
    },
    // An *owner* is one of several organizations that share a chain, each with its own validators.
    Rule {
        kind: kind::FAILURE_DOMAINS,
        meaning: "no host, zone or owner has more validators than the chain can lose",
        healthy: "True",
        severity: Notice,
        deadline_minutes: 0,
        exceptions: &[("NotBorn", None)],
        command: None,
        advice: "spread the validators evenly over more hosts, zones or owners",
    },
    Rule {
        kind: kind::PREFLIGHT,
        meaning: "before bootstrap, fsync took at most 50 ms, clocks were within 500 ms, and \
            1,200-byte datagrams passed between all pods",
        healthy: "True",
        severity: Info,
        deadline_minutes: 0,
        exceptions: &[],
        command: None,
        advice: "check the disks, clocks or network; they are not measured again",
    },
    Rule {
        kind: kind::ADMITTED,
        meaning: "present only as False, while the API server rejects a request of the operator: \
            `QuotaExceeded`, `Forbidden`, `MetadataRejected` or `SpecRejected`. `Stalled` follows",
        healthy: "True",
        severity: Notice,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl describe creto NAME"),
        advice: "raise the quota, restore the chart's roles, or correct the spec",
    },
    Rule {
        kind: kind::PAUSED,
        meaning: "`spec.paused` is in effect",
        healthy: "False",
        severity: Notice,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl edit creto NAME"),
        advice: "set spec.paused to false",
    },
    Rule {
        kind: kind::HIBERNATED,
        meaning: "`spec.hibernate` has stopped all pods",
        healthy: "False",
        severity: Notice,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl edit creto NAME"),
        advice: "set spec.hibernate to false",
    },
    // This rule and those below are the general conditions, which sum up the ones above. *kstatus*
    // is the convention by which deployment tools read Stalled and Reconciling.
    Rule {
        kind: kind::STALLED,
        meaning: "a change needs intervention (kstatus, for Argo CD and Flux)",
        healthy: "False",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl describe creto NAME"),
        advice: "remove the obstacle that the message names; the operator then continues",
    },
    Rule {
        kind: kind::DEGRADED,
        meaning: "something is broken, although the chain may be running",
        healthy: "False",
        severity: Degraded,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl describe creto NAME"),
        advice: "correct what the message names; the Events show what led to it",
    },
    Rule {
        kind: kind::READY,
        meaning: "the chain accepts payloads; absent on a standby, and once \
            [hibernated](../how-to/scaling.md#hibernate)",
        healthy: "True",
        severity: Degraded,
        deadline_minutes: 1,
        exceptions: &[
            ("NotBorn", Some(Progress)),
            ("WaitingForDeletion", Some(Progress)),
            // Hibernation already refuses clients, and waits until the bucket has the last record.
            ("WaitingForArchive", Some(Progress)),
            ("Hibernating", Some(Progress)),
            ("Hibernated", None),
        ],
        command: Some("kubectl describe creto NAME"),
        advice: "the Events show what happened last",
    },
    Rule {
        kind: kind::CONFIG_WARNING,
        meaning: "the cluster works but carries a risk",
        healthy: "False",
        severity: Warning,
        deadline_minutes: 0,
        exceptions: &[],
        command: Some("kubectl edit creto NAME"),
        advice: "change the field that the message names, in your manifest too",
    },
    Rule {
        kind: kind::PROGRESSING,
        meaning: "a change is under way; False with `Settled`, `ProtocolPending`, `Standby` or \
            `WaitingForWindow` when idle",
        healthy: "False",
        severity: Progress,
        deadline_minutes: 0,
        // Another owner asks this one to sign a change of the validators. A person has to approve
        // that, so it does not pass by itself.
        exceptions: &[("SignatureAsked", Some(Notice))],
        command: None,
        advice: "wait",
    },
    Rule {
        kind: kind::RECONCILING,
        meaning: "a change is under way (kstatus)",
        healthy: "False",
        severity: Progress,
        deadline_minutes: 0,
        exceptions: &[("SignatureAsked", Some(Notice))],
        command: None,
        advice: "wait",
    },
];
