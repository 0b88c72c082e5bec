//! Stops the work for a read whose client has disconnected, because a search can run for long.

use cretoai_search::Search;
use cretoai_serve::{CancelOnDrop, drop_after_half_close};
use std::time::Duration;

/// How long a read goes on after the client has half-closed its connection. Over HTTP/1, a client
/// that has left looks like one that has only closed its sending side and still waits, so a quick
/// read gets this time to finish. Behind a gateway (the proxy in front of the nodes), this time
/// passes twice: there and at the nodes.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(750);

/// Lets the server drop the current request soon after its client has left.
pub(crate) fn end_with_caller() {
    drop_after_half_close(HALF_CLOSE_GRACE);
}

/// Returns a guard that cancels `search`, which runs on another thread, when it is dropped.
/// Dropping the request's future would not stop that thread, so the guard sets a flag that the
/// search checks.
#[must_use]
pub fn cancel_on_drop(search: &mut Search) -> CancelOnDrop {
    let cancel = CancelOnDrop::default();
    search.cancellation = cancel.flag().into();
    cancel
}
