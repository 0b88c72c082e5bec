//! The result of reconciling the components, from which their status is derived.
//!
//! Components are the parts of a cluster around the chain, such as backups, the archiver and the
//! certificate. Each can fail without holding up the others, so errors are kept by component.
//!
//! A reconcile first plans the components' writes without any I/O, and then applies them. Either
//! step can fail for a component. The archiver is the pod that uploads new records to the backup
//! bucket.

use crate::cluster::{
    apply::components::ApplyResult,
    plan::components::{Assessment, Component},
};

/// What the components' plan has found, and what came of its writes.
pub(crate) struct Outcome<'a> {
    pub(crate) assessment: &'a Assessment,
    pub(crate) applied: &'a ApplyResult,
}

impl Outcome<'_> {
    /// Returns a component's errors: first those of planning, then those of its writes.
    pub(crate) fn errors(&self, component: Component) -> impl Iterator<Item = &anyhow::Error> {
        let all = self.assessment.errors.iter().chain(&self.applied.errors);
        all.filter(move |(source, _)| *source == component).map(|(_, error)| error)
    }

    /// Returns the message of a component's first error.
    pub(crate) fn error(&self, component: Component) -> Option<String> {
        self.errors(component).next().map(|error| format!("{error:#}"))
    }
}
