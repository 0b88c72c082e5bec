//! The errors of all commands. Each message names the field, the value and the fix.
//!
//! A chain is the replicated log of a CretoCluster. Its validators are the nodes that vote on each
//! record, and it pauses while too few of them do. Its genesis is the signed document that founds
//! it. A chain can have several owners, each with a CretoCluster of its own, who exchange files in
//! a ceremony. A recovery file is an encrypted copy of a cluster's spec and Secrets.

use std::{io, path::PathBuf};

/// The HTTP status for a request that is refused for now, such as an eviction that a
/// PodDisruptionBudget forbids.
pub const TOO_MANY_REQUESTS: u16 = 429;
/// The HTTP status for an object that exists already, or has changed since it was read.
const CONFLICT: u16 = 409;

/// Why a command did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no usable way to an API server.
    #[error(
        "cannot find an API server: {0}; name a file with --kubeconfig or KUBECONFIG, and a \
         context with --context"
    )]
    Access(String),
    /// Kubernetes impersonates groups only together with a user.
    #[error("--as-group needs a user; add --as USER")]
    GroupWithoutUser,
    /// `erase` or `resubmit` failed.
    #[error("{0:#}")]
    Erase(anyhow::Error),
    /// The API server refused a request.
    #[error("{what}: {}", api_message(source))]
    Api {
        /// The object of the request.
        what: String,
        /// The client's error.
        source: Box<kube::Error>,
    },
    /// The API server did not answer.
    #[error(
        "{what}: the API server did not respond within {seconds} s; the nodes do not need it, so \
         the chain is probably still running"
    )]
    Timeout {
        /// The object of the request.
        what: String,
        /// How long the command waited.
        seconds: u64,
    },
    /// The API server does not know CretoClusters.
    #[error(
        "this Kubernetes cluster does not know CretoClusters; if it is the right one, install the \
         charts creto-crds and creto-operator, or else name another one with --context"
    )]
    NoDefinitions,
    /// There is no such CretoCluster.
    #[error("there is no CretoCluster {name} in namespace {namespace}; {there}")]
    NoCluster {
        /// The name that was given.
        name: String,
        /// Where it was looked for.
        namespace: String,
        /// A phrase that lists the CretoClusters that exist.
        there: String,
    },
    /// There is no such node.
    #[error(
        "pod {pod} of namespace {namespace} is not a node of a CretoCluster, or does not exist; \
         see the names with `kubectl creto status`"
    )]
    NoNode {
        /// The name that was given.
        pod: String,
        /// Where it was looked for.
        namespace: String,
    },
    /// The cluster has no such pod.
    #[error(
        "{cluster} in namespace {namespace} has no pod {pod}; list its pods with `kubectl get pods \
         -n {namespace} -l cretoai.io/cluster={cluster}`"
    )]
    NoPod {
        /// The name that was given.
        pod: String,
        /// The CretoCluster.
        cluster: String,
        /// Its namespace.
        namespace: String,
    },
    /// The chain would pause.
    #[error(
        "{pod} is not restarted, because the chain may pause: {why}; use --force to restart it \
         anyway"
    )]
    Pauses {
        /// The pod.
        pod: String,
        /// The validators that would be left.
        why: String,
    },
    /// Too few others take part to decide who takes a validator's place.
    #[error("{pod} cannot be replaced, because the others have to decide it: {why}")]
    Irreplaceable {
        /// The pod.
        pod: String,
        /// The validators that are left.
        why: String,
    },
    /// The volume may hold the last copy of records that another validator is copying.
    #[error(
        "{other} is still copying older records, of which {pod} may hold the last copy; wait for \
         the condition HistoryComplete, or pass --force"
    )]
    Backfilling {
        /// The pod to replace.
        pod: String,
        /// The validator whose history is incomplete.
        other: String,
    },
    /// The volume holds the last copy of old records, which other validators gave up copying.
    #[error(
        "only {0} has the oldest records; first replace a validator that misses them, which copies \
         them again, or pass --force"
    )]
    OnlyCopy(String),
    /// `rejoin` would replace the node's records with a recent signed state, a snapshot, but the
    /// node has caught up or does not respond.
    #[error("{pod} cannot rejoin from a snapshot: {why}")]
    CannotRejoin {
        /// The pod.
        pod: String,
        /// The reason.
        why: &'static str,
    },
    /// The operator would not replace a validator that lost its volume. The fields are the
    /// CretoCluster and the pod.
    #[error(
        "spec.remediation.lostVolume of CretoCluster {0} is Alert, so {1} would stay without a vote; set it to Replace first"
    )]
    OnlyAlerts(String, String),
    /// The chain has one owner, so there are no files to exchange.
    #[error(
        "spec.members.chain of CretoCluster {0} is not set, so its chain has one owner and needs \
         no ceremony; `kubectl explain creto.spec.members` shows its fields"
    )]
    OneOwner(String),
    /// The operator has written no offer, the file with which an owner enters a shared chain.
    #[error("CretoCluster {name} has made no offer yet: {why}")]
    NoOffer {
        /// The CretoCluster.
        name: String,
        /// What it waits for.
        why: String,
    },
    /// Two owners have one name, or somebody changed the offer in the directory.
    #[error(
        "{} names another admin key than CretoCluster {name} has, so it is the offer of another \
         owner with this name; choose another name for the CretoCluster, or remove the file if \
         nobody else has this name",
        path.display()
    )]
    OtherOwner {
        /// The CretoCluster.
        name: String,
        /// The file of the offer.
        path: PathBuf,
    },
    /// There is no backup destination.
    #[error(
        "spec.backup of CretoCluster {0} is not set, so there is no place for backups; `kubectl explain creto.spec.backup` shows its fields"
    )]
    NoDestination(String),
    /// A backup failed.
    #[error("CretoBackup {name} failed: {why}")]
    BackupFailed {
        /// The name of the CretoBackup.
        name: String,
        /// The reason.
        why: String,
    },
    /// A backup cannot proceed.
    #[error(
        "CretoBackup {name} is blocked: {why}; correct the Secret, quota or spec.backup field that \
         this names, and the backup continues by itself"
    )]
    BackupBlocked {
        /// The name of the CretoBackup.
        name: String,
        /// The cause.
        why: String,
    },
    /// A backup takes longer than one wants to wait.
    #[error("CretoBackup {name} is still {phase}; --timeout was too short to see its end")]
    BackupStillRunning {
        /// The name of the CretoBackup.
        name: String,
        /// How far it is.
        phase: String,
    },
    /// The cluster whose settings a new one was to copy is gone.
    #[error(
        "{0}; the new CretoCluster gets its settings from another one: name it with --like, or \
         write them yourself, as docs/how-to/disaster-recovery.md shows"
    )]
    NoSettings(String),
    /// A backup cannot be restored.
    #[error("--from {name}: {why}")]
    NoBackup {
        /// The name that was given.
        name: String,
        /// The fault, and the fix.
        why: String,
    },
    /// A recovery file cannot be saved or read, or the recovery with it has failed.
    #[error("{0}")]
    Recovery(String),
    /// Volumes that nobody has read may hold the last copy of acknowledged events.
    #[error("{why} with --lost {}", pods.join(" --lost "))]
    UnreadVolumes {
        /// Their pods.
        pods: Vec<String>,
        /// The reason, and the fix.
        why: String,
    },
    /// There is no way to the gateway, or the command that used it failed.
    #[error("{0}")]
    Connect(String),
    /// A temporary pod has failed.
    #[error("pod/{name} has ended with exit code {code}: {log}")]
    PodExited {
        /// The pod.
        name: String,
        /// The exit code of its container.
        code: i32,
        /// Its output.
        log: String,
    },
    /// No further validator can be moved to another storage class.
    #[error("cannot move the volumes: {0}")]
    Migration(String),
    /// A confirmation needs a terminal.
    #[error("there is no terminal to ask on; pass --yes to confirm this: {0}")]
    NotInteractive(String),
    /// `status --check`, `check` or `repair` found something to do.
    #[error("{0}")]
    Check(String),
    /// The user declined the confirmation.
    #[error("nothing was changed")]
    NotConfirmed,
    /// Nothing says of which chain a file must be.
    #[error("a file can only be verified against a chain that you name; add {0}")]
    NoChain(&'static str),
    /// A file proves nothing.
    #[error("{} proves nothing: {why}", path.display())]
    Unproven {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// `verify` got a file whose name is not that of a backup.
    #[error(
        "{} is no .tar.zst or .tar.gz file of a backup; check a receipt or an extract with \
         `cretoai verify`",
        .0.display()
    )]
    NotABackup(std::path::PathBuf),
    /// A genesis does not verify.
    #[error(transparent)]
    Verification(#[from] cretoai_verify::FileError),
    /// A file cannot be written or read.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The terminal, or the program that reads the output, takes no more.
    #[error("the output cannot be written: {0}")]
    Output(#[from] io::Error),
    /// A pattern of secrets is no regular expression.
    #[error("a pattern for secrets is wrong, so nothing was written: {0}")]
    Pattern(#[from] regex::Error),
    /// Something has no form as JSON.
    #[error("it cannot be written as JSON: {0}")]
    Json(#[from] serde_json::Error),
}

impl Error {
    /// Returns a function that wraps the error of the request `what`.
    pub fn api(what: impl Into<String>) -> impl FnOnce(kube::Error) -> Self {
        move |source| Self::Api { what: what.into(), source: Box::new(source) }
    }

    /// Returns true if the API server may answer the same request a moment later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Timeout { .. } => true,
            Self::Api { source, .. } => match &**source {
                kube::Error::Api(status) => status.code == TOO_MANY_REQUESTS || status.code >= 500,
                other => matches!(other, kube::Error::Service(_) | kube::Error::HyperError(_)),
            },
            _ => false,
        }
    }

    /// Returns true if the object exists already, or has changed since it was read.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Api { source, .. }
            if matches!(&**source, kube::Error::Api(status) if status.code == CONFLICT))
    }

    /// Returns true if the user's roles do not allow the request.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Api { source, .. }
            if matches!(&**source, kube::Error::Api(status) if status.is_forbidden()))
    }

    /// Returns a function that wraps an I/O error with its path.
    pub fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.into(), source }
    }
}

/// Returns the API server's own message, or else the error with all its causes.
pub fn api_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        kube::Error::Api(status) => format!("the response was {} {}", status.code, status.reason),
        other => {
            let mut sentence = other.to_string();
            let mut source = std::error::Error::source(other);
            while let Some(cause) = source {
                let cause_message = cause.to_string();
                if !sentence.contains(&cause_message) {
                    sentence += &format!(": {cause_message}");
                }
                source = cause.source();
            }
            sentence
        }
    }
}
