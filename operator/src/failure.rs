//! An error as the status reports it: a message for people, and a typed cause for programs.
//!
//! The message is quoted in other messages on its way to a condition, and may be cut. So whether a
//! retry can succeed is decided once, where the error arises, and never read back from the text.
//!
//! A *rejection* is a failure that a retry does not fix: the API server refuses the request as
//! invalid or forbidden, as for a quota or an admission policy.

use cretoai_crds::conditions::{Rejection, RejectionReason};

/// The prefix of a rejection in a message.
const REFUSES: &str = "the API server refuses";

/// A failure to read, write or start something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The message for the user.
    pub message: String,
    /// The cause, if the API server would reject the same request again.
    pub reason: Option<RejectionReason>,
}

impl Failure {
    /// Converts the error of a request to the API server.
    ///
    /// It avoids the `Display` of an API error, which includes a dump of the response.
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

    /// Describes a Kubernetes controller's failure to create `object`.
    ///
    /// A FailedCreate Event or a ReplicaFailure condition has no status code, so its text, `cause`,
    /// decides whether this is a rejection. A webhook that timed out is none.
    pub(crate) fn of_creation(object: &str, cause: &str) -> Self {
        let is_rejected =
            ["forbidden", "invalid", "denied"].iter().any(|word| cause.contains(word))
                && !cause.contains("failed calling webhook");

        let prefix = if is_rejected { REFUSES } else { "Kubernetes cannot yet create" };
        let reason = is_rejected.then(|| RejectionReason::classify(cause));
        Self { message: format!("{prefix} {object}: {cause}"), reason }
    }

    /// Converts an error chain, and keeps the reason of the [`Failure`] that it wraps, if any.
    pub(crate) fn of_error(error: &anyhow::Error) -> Self {
        let reason = error.downcast_ref::<Self>().and_then(|failure| failure.reason);
        Self { message: format!("{error:#}"), reason }
    }

    /// Prefixes the message with what was attempted.
    pub(crate) fn context(self, what: impl std::fmt::Display) -> Self {
        Self { message: format!("{what}: {}", self.message), ..self }
    }

    /// Returns this failure as a [`Rejection`], if it is one.
    pub(crate) fn rejection(&self) -> Option<Rejection> {
        Some(Rejection { reason: self.reason?, message: self.message.clone() })
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, reason: None }
    }
}
