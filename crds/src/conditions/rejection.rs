//! The reasons of the condition `Admitted`: why the API server rejects a request for good.
//!
//! When one of its requests is rejected in a way that no retry overcomes, the operator sets
//! `Admitted` to False on the CretoCluster or CretoBackup. This module classifies the API server's
//! message for that, and reads the rejection back from the condition.

use super::kind::ADMITTED;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The cause of a rejection that a retry will not overcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionReason {
    /// A ResourceQuota is used up.
    QuotaExceeded,
    /// The operator lacks a permission.
    Forbidden,
    /// An admission policy objects to a label or an annotation.
    MetadataRejected,
    /// An admission policy or the validation objects to anything else.
    SpecRejected,
}

impl RejectionReason {
    /// Classifies a rejection by the API server's message.
    ///
    /// A quota, RBAC and an admission policy all give the same status code, and a controller
    /// passes on nothing but the text.
    #[must_use]
    pub fn classify(response: &str) -> Self {
        if response.contains("exceeded quota") {
            Self::QuotaExceeded
        } else if response.contains("\" cannot ") {
            // RBAC says: User "NAME" cannot VERB resource ...
            Self::Forbidden
        } else if response.contains("label") || response.contains("annotation") {
            Self::MetadataRejected
        } else {
            Self::SpecRejected
        }
    }

    /// Returns the reason as the condition has it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::QuotaExceeded => "QuotaExceeded",
            Self::Forbidden => "Forbidden",
            Self::MetadataRejected => "MetadataRejected",
            Self::SpecRejected => "SpecRejected",
        }
    }
}

/// A request that the API server rejects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The cause, for programs.
    pub reason: RejectionReason,
    /// The request and the response, for people.
    pub message: String,
}

impl Rejection {
    /// Returns the rejection that the conditions of a CretoCluster or a CretoBackup report.
    #[must_use]
    pub fn reported(conditions: &[Condition]) -> Option<Self> {
        use RejectionReason::{Forbidden, MetadataRejected, QuotaExceeded, SpecRejected};

        let condition = conditions
            .iter()
            .find(|condition| condition.type_ == ADMITTED && condition.status == "False")?;

        let mut reasons = [QuotaExceeded, Forbidden, MetadataRejected].into_iter();
        // A newer operator may report a reason that is unknown here. It counts as `SpecRejected`.
        let reason =
            reasons.find(|known| known.as_str() == condition.reason).unwrap_or(SpecRejected);
        Some(Self { reason, message: condition.message.clone() })
    }
}
