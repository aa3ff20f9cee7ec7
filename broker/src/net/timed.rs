//! Measures how long a future keeps its thread busy.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::time::{Duration, Instant};

/// Runs a future, and also returns how long it was polled. Time in which it waits, or in which other threads
/// work for it, does not count.
///
/// The caller pins the future, because a handler's future is kilobytes in size, and each enclosing `async fn`
/// would copy it.
pub fn timed<F: Future>(mut inner: Pin<&mut F>) -> impl Future<Output = (F::Output, Duration)> {
    let mut spent = Duration::ZERO;
    poll_fn(move |context| {
        let began = Instant::now();
        let polled = inner.as_mut().poll(context);
        spent += began.elapsed();
        polled.map(|output| (output, spent))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_does_not_count_and_working_does() {
        let (output, spent) = timed(std::pin::pin!(async {
            std::thread::sleep(Duration::from_millis(5));
            tokio::time::sleep(Duration::from_millis(500)).await;
            7
        }))
        .await;

        assert_eq!(output, 7);
        assert!((Duration::from_millis(5)..Duration::from_millis(400)).contains(&spent), "{spent:?}");
    }
}
