//! The channel for a broker's heartbeats. One silent connection must not get the broker fenced, so a request
//! without a prompt response is repeated on a new connection. The first copy stays in flight, because the
//! controller may only be slow.

use std::mem;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use ottla_common::peer::PeerError;
use ottla_controller::{ControllerChannel, ControllerRequest};

/// Added to the heartbeat interval, this leaves time to connect before the controller fences early.
const MAX_REPEAT_DELAY: Duration = Duration::from_secs(1);
const MIN_REPEAT_DELAY: Duration = Duration::from_millis(100);
/// A broker that is shutting down stops repeating requests once it keeps this many unused connections.
const MAX_KEPT_CONNECTIONS: usize = 16;

/// Whether a request may be repeated, and what becomes of the connection that loses the race.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    Never,
    AndCloseLoser,
    /// For a broker that is shutting down. On Kubernetes its listeners already refuse connections, so the
    /// controller would take a closed connection for its death.
    AndKeepLoser,
}

/// A channel to the active controller for requests that are safe to send twice.
pub(super) struct HeartbeatChannel {
    channel: ControllerChannel,
    repeat_delay: Duration,
    /// Unfinished requests, which own their connections.
    kept: Vec<Box<dyn Send>>,
}

impl HeartbeatChannel {
    pub(super) fn new(channel: ControllerChannel, interval: Duration, session_timeout: Duration) -> Self {
        let repeat_delay = repeat_delay(interval, session_timeout);
        Self { channel: channel.without_idle_limit(), repeat_delay, kept: Vec::new() }
    }

    /// The underlying channel.
    pub(super) fn inner(&self) -> &ControllerChannel {
        &self.channel
    }

    /// Like [`ControllerChannel::call`]. `downgrade` adapts the request to the negotiated version.
    pub(super) async fn call<R>(
        &mut self,
        request: R,
        downgrade: fn(R, i16) -> R,
        repeat: Repeat,
    ) -> Result<R::Response, PeerError>
    where
        R: ControllerRequest + Clone + 'static,
        R::Response: Send + 'static,
    {
        if repeat == Repeat::Never || self.channel.is_local() || self.kept.len() >= MAX_KEPT_CONNECTIONS {
            return self.channel.call(move |version| downgrade(request, version)).await;
        }

        let send = |mut channel: ControllerChannel| {
            let request = request.clone();
            let attempt = async move {
                let response = channel.call(move |version| downgrade(request, version)).await?;
                Ok::<_, PeerError>((channel, response))
            };
            attempt.boxed()
        };
        // A clone has no connection yet.
        let unconnected = self.channel.clone();
        let first = send(mem::replace(&mut self.channel, unconnected.clone()));
        let (result, loser) = race(first, self.repeat_delay, || send(unconnected.clone())).await;

        if let Some(loser) = loser.filter(|_| repeat == Repeat::AndKeepLoser) {
            self.kept.push(Box::new(loser));
        }
        let (channel, response) = result?;
        self.channel = channel;
        Ok(response)
    }
}

/// How long a request waits before it is repeated. A short session still has time for the second copy.
fn repeat_delay(interval: Duration, session_timeout: Duration) -> Duration {
    (session_timeout.saturating_sub(interval) / 3).clamp(MIN_REPEAT_DELAY, MAX_REPEAT_DELAY)
}

type Attempt<T> = BoxFuture<'static, Result<T, PeerError>>;

/// Waits for `first`, and races it against `another` attempt after each `delay`. Only the failure of `first`
/// is a result. Also returns the attempt that has not finished.
async fn race<T>(
    mut first: Attempt<T>,
    delay: Duration,
    mut another: impl FnMut() -> Attempt<T>,
) -> (Result<T, PeerError>, Option<Attempt<T>>) {
    loop {
        if let Ok(result) = tokio::time::timeout(delay, &mut first).await {
            return (result, None);
        }

        let mut second = another();
        tokio::select! {
            biased;
            result = &mut first => return (result, Some(second)),
            result = &mut second => if result.is_ok() {
                return (result, Some(first));
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Races attempts that end after these milliseconds, with success or not. Returns the index of the
    /// successful one, the time that it took, and whether another one is left.
    async fn outcome(attempts: &[(u64, bool)]) -> (Option<usize>, u128, bool) {
        let mut attempts = attempts.iter().copied().enumerate().map(|(index, (ms, succeeds))| {
            let result = if succeeds { Ok(index) } else { Err(PeerError("failed".into())) };
            async move {
                sleep(Duration::from_millis(ms)).await;
                result
            }
            .boxed()
        });

        let start = Instant::now();
        let first = attempts.next().unwrap();
        let (result, loser) = race(first, MAX_REPEAT_DELAY, || attempts.next().unwrap()).await;
        (result.ok(), start.elapsed().as_millis(), loser.is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn a_prompt_result_is_not_repeated() {
        assert_eq!(outcome(&[(900, true)]).await, (Some(0), 900, false));
        assert_eq!(outcome(&[(5, false)]).await, (None, 5, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_is_overtaken() {
        assert_eq!(outcome(&[(10_000, false), (5, true)]).await, (Some(1), 1_005, true));
        assert_eq!(outcome(&[(10_000, false), (5, false), (5, true)]).await, (Some(2), 2_010, true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_controller_still_gets_its_response_through() {
        assert_eq!(outcome(&[(3_000, true), (3_000, true)]).await, (Some(0), 3_000, true));
    }

    #[test]
    fn the_second_copy_is_sent_well_within_the_session() {
        let delay = |interval, session| {
            repeat_delay(Duration::from_millis(interval), Duration::from_millis(session)).as_millis()
        };
        assert_eq!([delay(500, 9_000), delay(500, 2_000), delay(2_000, 1_000)], [1_000, 500, 100]);
    }
}
