//! The content of a Kubernetes Event about a CretoCluster, which the reconcile then publishes.

use k8s_openapi::api::core::v1::ObjectReference;

/// Something that people should read about in `kubectl describe`.
#[derive(Clone, Debug, PartialEq)]
pub struct Notice {
    /// The Event's machine-readable reason.
    pub reason: &'static str,
    /// The Event's machine-readable action.
    pub action: &'static str,
    /// The message for people.
    pub note: String,
    /// Whether the Event's type is Warning rather than Normal.
    pub warning: bool,
    /// The object that it is about, besides the CretoCluster.
    pub related: Option<ObjectReference>,
}
