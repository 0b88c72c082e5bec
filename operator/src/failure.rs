//! An error as the status reports it: a message for people, and a typed cause for programs.
//!
//! The message is quoted in other messages on its way to a condition, and may be cut. So whether a
//! retry can succeed is decided once, where the error arises, and never read back from the text.

use cretoai_crds::conditions::{Rejection, RejectionReason};

/// Introduces a rejection in a message. Plugins up to 0.5 search for these words.
const REFUSES: &str = "the API server refuses";

/// Why something was not read, written or started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The message.
    pub message: String,
    /// The cause, if the API server would reject the same request again.
    pub reason: Option<RejectionReason>,
}

impl Failure {
    /// The failure of a request. The `Display` of `error` would include a dump of the response.
    pub(crate) fn of_request(error: &kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422) => Self {
                message: format!("{REFUSES}: {}", status.message),
                reason: Some(RejectionReason::classify(&status.message)),
            },
            kube::Error::Api(status) => status.message.clone().into(),
            other => other.to_string().into(),
        }
    }

    /// A controller's failure to create `what`. A FailedCreate Event or a ReplicaFailure condition
    /// has only the text `why`, which may also be of a webhook that timed out.
    pub(crate) fn of_creation(what: &str, why: &str) -> Self {
        let is_rejected = ["forbidden", "invalid", "denied"].iter().any(|word| why.contains(word))
            && !why.contains("failed calling webhook");
        let prefix = if is_rejected { REFUSES } else { "Kubernetes cannot yet create" };
        let reason = is_rejected.then(|| RejectionReason::classify(why));
        Self { message: format!("{prefix} {what}: {why}"), reason }
    }

    /// The whole message of `error`, with the cause of the failure that it wraps.
    pub(crate) fn of_error(error: &anyhow::Error) -> Self {
        let reason = error.downcast_ref::<Self>().and_then(|failure| failure.reason);
        Self { message: format!("{error:#}"), reason }
    }

    /// Puts what was attempted before the message.
    pub(crate) fn context(self, what: impl std::fmt::Display) -> Self {
        Self { message: format!("{what}: {}", self.message), ..self }
    }

    /// This failure, if it is a rejection.
    pub(crate) fn rejection(&self) -> Option<Rejection> {
        Some(Rejection { reason: self.reason?, message: self.message.clone() })
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, reason: None }
    }
}
