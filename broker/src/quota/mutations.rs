//! Controller mutation quotas (KIP-599, `controller_mutation_rate`), which limit partition creation and
//! deletion.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_controller::{MutationLimit, QuotaExceeded};
use parking_lot::Mutex;

use super::QuotaEntityKey;
use super::entities::QuotaEntities;
use super::rate::Window;
use super::token_bucket::TokenBucket;

/// The token buckets of all entities.
#[derive(Debug)]
pub(super) struct Buckets {
    window: Window,
    buckets: Mutex<QuotaEntities<QuotaEntityKey, TokenBucket>>,
}

/// The mutation quota that applies to one request.
#[derive(Debug, Clone, Default)]
pub struct MutationQuota(Option<Arc<BoundedQuota>>);

#[derive(Debug)]
struct BoundedQuota {
    buckets: Arc<Buckets>,
    entity: QuotaEntityKey,
    rate: f64,
    strict: bool,
    /// The throttle time, and when it was computed.
    throttle: Mutex<Option<(Duration, Instant)>>,
}

impl Buckets {
    pub(super) fn new(window: Window) -> Self {
        Self { window, buckets: Mutex::default() }
    }
}

impl MutationQuota {
    /// A quota without a limit.
    pub fn unlimited() -> Self {
        Self::default()
    }

    pub(super) fn new(buckets: &Arc<Buckets>, entity: QuotaEntityKey, rate: f64, strict: bool) -> Self {
        let buckets = Arc::clone(buckets);
        Self(Some(Arc::new(BoundedQuota { buckets, entity, rate, strict, throttle: Mutex::default() })))
    }

    /// The remaining throttle time.
    pub fn throttle_time(&self, now: Instant) -> Duration {
        let throttle = self.0.as_ref().and_then(|quota| *quota.throttle.lock());
        throttle.map_or(Duration::ZERO, |(throttle, at)| {
            throttle.saturating_sub(now.saturating_duration_since(at))
        })
    }
}

impl MutationLimit for MutationQuota {
    /// If the quota is not strict, all changes pass and the client is only throttled.
    fn record_mutations(&self, mutations: usize, now: Instant) -> Result<(), QuotaExceeded> {
        self.0.as_ref().map_or(Ok(()), |quota| quota.record_mutations(mutations, now))
    }
}

impl BoundedQuota {
    fn record_mutations(&self, mutations: usize, now: Instant) -> Result<(), QuotaExceeded> {
        let window = self.buckets.window;
        let mut buckets = self.buckets.buckets.lock();
        let bucket = buckets.get_or_create(self.entity.clone(), |bucket| bucket.is_full(window, now));

        let before = bucket.throttle_time(self.rate, window, now);
        if self.strict && !before.is_zero() {
            *self.throttle.lock() = Some((before, now));
            return Err(QuotaExceeded);
        }

        bucket.take(super::float(mutations), self.rate, window, now);
        let after = bucket.throttle_time(self.rate, window, now);
        if !self.strict && !after.is_zero() {
            *self.throttle.lock() = Some((after, now));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(strict: bool) -> MutationQuota {
        let window = Window { sample: Duration::from_secs(1), samples: 10 };
        let entity = QuotaEntityKey { user: None, client: Some("c".into()) };
        MutationQuota::new(&Arc::new(Buckets::new(window)), entity, 1.0, strict)
    }

    #[test]
    fn a_strict_quota_rejects_mutations_while_overdrawn() {
        let quota = quota(true);
        let now = Instant::now();
        assert_eq!(quota.record_mutations(15, now), Ok(()), "the first overdraft is allowed");
        assert_eq!(quota.throttle_time(now), Duration::ZERO);

        assert_eq!(quota.record_mutations(1, now), Err(QuotaExceeded));
        assert_eq!(quota.throttle_time(now), Duration::from_secs(5));
        assert_eq!(quota.throttle_time(now + Duration::from_secs(2)), Duration::from_secs(3));
        assert_eq!(quota.record_mutations(1, now + Duration::from_secs(5)), Ok(()));
    }

    #[test]
    fn a_permissive_quota_only_throttles() {
        let quota = quota(false);
        let now = Instant::now();
        assert_eq!(
            (quota.record_mutations(15, now), quota.throttle_time(now)),
            (Ok(()), Duration::from_secs(5))
        );
        assert_eq!(
            (quota.record_mutations(1, now), quota.throttle_time(now)),
            (Ok(()), Duration::from_secs(6))
        );
        assert_eq!(MutationQuota::unlimited().record_mutations(1 << 20, now), Ok(()));
    }
}
