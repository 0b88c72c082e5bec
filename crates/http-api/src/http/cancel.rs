//! Ends the work of a read whose caller has left.

use cretoai_search::Search;
use cretoai_serve::{CancelOnDrop, drop_after_half_close};
use std::time::Duration;

/// How long a read goes on for a client that has closed its direction, and so may have left. It
/// passes at a gateway and again at its nodes.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(750);

/// Lets the server drop the current request soon after its client has left.
pub(crate) fn end_with_caller() {
    drop_after_half_close(HALF_CLOSE_GRACE);
}

/// Cancels a search that runs on another thread when the result is dropped.
#[must_use]
pub fn cancel_on_drop(search: &mut Search) -> CancelOnDrop {
    let cancel = CancelOnDrop::default();
    search.cancellation = cancel.flag().into();
    cancel
}
