//! An Event about a CretoCluster.

use k8s_openapi::api::core::v1::ObjectReference;

/// Something that people should read about in `kubectl describe`.
#[derive(Clone, Debug, PartialEq)]
pub struct Notice {
    /// For programs.
    pub reason: &'static str,
    /// The action, for programs.
    pub action: &'static str,
    /// For people.
    pub note: String,
    /// Whether someone should look.
    pub warning: bool,
    /// The object that it is about, besides the CretoCluster.
    pub related: Option<ObjectReference>,
}
