//! Lets a task sleep until the next deadline of the state machine that it drives.

use std::time::Duration;

use ottla_common::clock::{self, Millis};

/// The time remaining until `deadline`.
pub(crate) fn duration_until(deadline: Millis) -> Duration {
    Duration::from_millis(deadline.since(clock::monotonic()).unsigned_abs())
}

/// Waits for `woken` or the deadline, whichever comes first. Without a deadline it sets no timer.
pub(crate) async fn wait(woken: impl Future<Output = ()>, deadline: Option<Millis>) {
    match deadline.map(duration_until) {
        None => woken.await,
        // A timer would round this up to the next millisecond.
        Some(Duration::ZERO) => {}
        Some(left) => drop(tokio::time::timeout(left, woken).await),
    }
}
