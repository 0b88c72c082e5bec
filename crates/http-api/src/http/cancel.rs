//! Stops the work for a read whose client has disconnected, because a search can run for long.

use cretoai_search::Search;
use cretoai_serve::{CancelOnDrop, drop_after_half_close};
use std::time::Duration;

/// How long a read goes on after the client has half-closed its connection, and so may have left.
/// Behind a gateway (the proxy in front of the nodes), this time passes twice: there and at the
/// nodes.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(750);

/// Lets the server drop the current request soon after its client has left.
pub(crate) fn end_with_caller() {
    drop_after_half_close(HALF_CLOSE_GRACE);
}

/// Returns a guard that cancels `search`, which runs on another thread, when it is dropped.
#[must_use]
pub fn cancel_on_drop(search: &mut Search) -> CancelOnDrop {
    let cancel = CancelOnDrop::default();
    search.cancellation = cancel.flag().into();
    cancel
}
