//! What a reconcile of the components has found and done.

use crate::cluster::{
    apply::components::ApplyResult,
    plan::components::{Assessment, Component},
};

/// The input of the components' status, besides the snapshot.
pub(crate) struct Outcome<'a> {
    pub(crate) assessment: &'a Assessment,
    pub(crate) applied: &'a ApplyResult,
}

impl Outcome<'_> {
    /// The errors of a component: those of planning, and then those of its writes.
    pub(crate) fn errors(&self, component: Component) -> impl Iterator<Item = &anyhow::Error> {
        let all = self.assessment.errors.iter().chain(&self.applied.errors);
        all.filter(move |(of, _)| *of == component).map(|(_, error)| error)
    }

    /// The message of a component's first error.
    pub(crate) fn error(&self, component: Component) -> Option<String> {
        self.errors(component).next().map(|error| format!("{error:#}"))
    }
}
