//! Keeps using a token that is due for a refresh but still valid, while its token service is down.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::classify;
use super::credentials::{Provider, provider};
use crate::StoreError;

/// A token must stay valid for this long, so that it does not expire during a request.
const MIN_VALIDITY: Duration = Duration::from_secs(30);
/// How long a request with a valid token waits for a refresh, and the pause after a failed one.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

struct TokenSource<C, L> {
    load: L,
    refresh_margin: Duration,
    last: Mutex<Option<LastToken<C>>>,
}

struct LastToken<C> {
    token: Arc<C>,
    usable_until: Instant,
    retry_at: Instant,
}

/// `load` caches its token, and returns it only while it is valid for at least `refresh_margin`.
pub(super) fn bridge_outages<C, L, F>(refresh_margin: Duration, load: L) -> Provider<C>
where
    C: Send + Sync + 'static,
    L: Fn() -> F + Send + Sync + 'static,
    F: Future<Output = Result<Arc<C>, StoreError>> + Send + 'static,
{
    provider(TokenSource { load, refresh_margin, last: Mutex::default() }, TokenSource::get)
}

impl<C, L: Fn() -> F, F: Future<Output = Result<Arc<C>, StoreError>>> TokenSource<C, L> {
    async fn get(self: Arc<Self>) -> Result<Arc<C>, StoreError> {
        let now = Instant::now();
        let Some((last, retry_at)) = self.usable_token(now) else { return self.refresh().await };
        if now < retry_at {
            return Ok(last);
        }

        match timeout(REFRESH_TIMEOUT, self.refresh()).await {
            Ok(result) if !result.as_ref().is_err_and(classify::is_outage) => result,
            _ => {
                self.last.lock().iter_mut().for_each(|last| last.retry_at = Instant::now() + REFRESH_TIMEOUT);
                Ok(last)
            }
        }
    }

    fn usable_token(&self, now: Instant) -> Option<(Arc<C>, Instant)> {
        let last = self.last.lock();
        last.as_ref()
            .filter(|last| now < last.usable_until)
            .map(|last| (Arc::clone(&last.token), last.retry_at))
    }

    async fn refresh(&self) -> Result<Arc<C>, StoreError> {
        let began = Instant::now();
        let token = (self.load)().await?;

        let usable_until = began + self.refresh_margin.saturating_sub(MIN_VALIDITY);
        *self.last.lock() = Some(LastToken { token: Arc::clone(&token), usable_until, retry_at: began });
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::error::{NO_RESPONSE, denied, unavailable};

    /// Issues one token, and then fails with `error`, or hangs without one.
    fn failing_service(error: Option<StoreError>) -> Provider<&'static str> {
        let has_issued = AtomicBool::new(false);
        bridge_outages(Duration::from_secs(300), move || {
            let is_first = !has_issued.swap(true, Ordering::Relaxed);
            let error = error.clone();
            async move {
                match error {
                    _ if is_first => Ok(Arc::new("token")),
                    Some(error) => Err(error),
                    None => std::future::pending().await,
                }
            }
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_outlasts_an_outage_only_while_it_is_valid() {
        for error in [Some(unavailable(NO_RESPONSE)), None] {
            let service = failing_service(error);
            for (wait_seconds, is_usable) in [(0, true), (260, true), (20, false)] {
                tokio::time::sleep(Duration::from_secs(wait_seconds)).await;
                let token = timeout(Duration::from_secs(10), service.get_credential()).await;
                assert_eq!(matches!(token, Ok(Ok(_))), is_usable);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejected_identity_is_reported_at_once() {
        let service = failing_service(Some(denied("the role is gone")));
        service.get_credential().await.unwrap();
        assert!(service.get_credential().await.unwrap_err().to_string().contains("the role is gone"));
    }
}
