//! Throttles a connection (KIP-219): the response is sent immediately with the throttle time, and the
//! connection is not read for that long.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Shared by a connection and its requests.
#[derive(Debug, Clone, Default)]
pub struct Mute(Arc<Mutex<Option<Instant>>>);

impl Mute {
    /// Stops reading from the connection for `pause`. If a longer pause is in effect, that one stays. Returns
    /// `pause` in ms, as responses carry it.
    pub fn pause(&self, pause: Duration) -> i32 {
        // Responses carry at most `i32::MAX` ms.
        let pause = pause.min(Duration::from_millis(i32::MAX.unsigned_abs().into()));
        if !pause.is_zero() {
            let until = Instant::now() + pause;
            let mut current = self.0.lock();
            *current = Some(current.map_or(until, |current| current.max(until)));
        }
        i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
    }

    /// The time until which the connection is muted, or `None` if it is not muted.
    pub fn until(&self) -> Option<Instant> {
        let mut current = self.0.lock();
        if current.is_some_and(|until| until <= Instant::now()) {
            *current = None;
        }
        *current
    }
}
