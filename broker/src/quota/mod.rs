//! Quotas per user and client ID (KIP-13, KIP-55, KIP-124, KIP-219, KIP-599), per IP address (KIP-612) and
//! for replication (KIP-73). The limits come from the metadata image, and rates are measured as in Kafka.
//!
//! A client above its limit gets its response, but its connection is muted for the throttle time. A throttled
//! replica does not fetch, or is sent nothing, until the rate is below the limit again.

mod addresses;
mod entities;
mod limits;
mod mutations;
#[expect(clippy::disallowed_methods, reason = "mutes a connection until a deadline")]
mod mute;
mod rate;
mod replication;
mod token_bucket;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use ottla_quorum::image::SecurityImage;
use ottla_wire::Str;
use parking_lot::Mutex;

use crate::config;
use addresses::IpQuotas;
pub use addresses::resolve_host;
use entities::QuotaEntities;
use limits::ClientQuotaLimits;
use mutations::Buckets;
pub use mutations::MutationQuota;
pub use mute::Mute;
use rate::{Rate, Window};
pub use replication::{ReplicationQuota, ReplicationQuotas};

/// The type of a client quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QuotaKind {
    /// Bytes of produce requests, per second.
    Produce,
    /// Bytes of fetch responses, per second.
    Fetch,
    /// Time that threads spend on requests, in percent of one thread.
    Request,
    /// Partitions created and deleted, per second.
    Mutations,
}

impl QuotaKind {
    const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutations];

    /// The quota's key in the metadata.
    fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
        }
    }
}

/// The entity that usage is charged to: a user and client ID pair, all clients of a user, or all users of a
/// client ID.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct QuotaEntityKey {
    user: Option<Str>,
    client: Option<Str>,
}

/// The configured limits, and the measured rates of the entities that have one.
#[derive(Debug)]
pub struct Quotas {
    window: Window,
    limits: ArcSwap<ClientQuotaLimits>,
    rates: Mutex<QuotaEntities<(QuotaKind, QuotaEntityKey), Rate>>,
    buckets: Arc<Buckets>,
    addresses: Mutex<IpQuotas>,
}

impl Quotas {
    /// Quotas without limits.
    pub fn new(config: &config::Quotas) -> Self {
        let window = Window { sample: config.window, samples: config.windows };
        let mutations = Window { sample: config.mutation_window, samples: config.mutation_windows };
        Self {
            window,
            limits: ArcSwap::default(),
            rates: Mutex::default(),
            buckets: Arc::new(Buckets::new(mutations)),
            addresses: Mutex::default(),
        }
    }

    /// Applies the image's limits. May block on DNS, so it must not run on an async task.
    pub fn set(&self, image: &SecurityImage) {
        self.limits.store(ClientQuotaLimits::from_image(image).into());
        let addresses = addresses::IpLimits::from_image(image);
        self.addresses.lock().set_limits(addresses);
    }

    /// Records `bytes`. Returns the throttle time, which is zero if the client is within its quota or has
    /// none.
    pub fn record(&self, kind: QuotaKind, user: &Str, client: &str, bytes: usize, now: Instant) -> Duration {
        self.record_amount(kind, user, client, float(bytes), now)
    }

    /// Undoes the recording of `bytes`, for a response that is not sent.
    pub fn unrecord(&self, kind: QuotaKind, user: &Str, client: &str, bytes: usize) {
        let Some((entity, _)) = self.limits.load().find(kind, user, client) else { return };
        if let Some(rate) = self.rates.lock().get_mut(&(kind, entity)) {
            rate.unrecord(float(bytes));
        }
    }

    /// The bytes that the quota allows over the whole window, which caps a single request. `None` without a
    /// quota.
    pub fn max_bytes_in_window(&self, kind: QuotaKind, user: &Str, client: &str) -> Option<usize> {
        let (_, limit) = self.limits.load().find(kind, user, client)?;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturation is intended")]
        let max_bytes = self.window.capacity(limit) as usize;
        Some(max_bytes)
    }

    /// Whether any `request_percentage` quota is configured.
    pub fn has_request_quota(&self) -> bool {
        self.limits.load().any(QuotaKind::Request)
    }

    /// Records the thread time spent on a request. Returns the throttle time, capped at the length of one
    /// sample.
    pub fn record_time(&self, user: &Str, client: &str, spent: Duration, now: Instant) -> Duration {
        let percent = spent.as_secs_f64() * 100.0;
        self.record_amount(QuotaKind::Request, user, client, percent, now).min(self.window.sample)
    }

    /// The quota for a request that changes topics. It is `strict` if the request version supports
    /// THROTTLING_QUOTA_EXCEEDED.
    pub fn mutation_quota(&self, user: &Str, client: &str, strict: bool) -> MutationQuota {
        match self.limits.load().find(QuotaKind::Mutations, user, client) {
            Some((entity, rate)) => MutationQuota::new(&self.buckets, entity, rate, strict),
            None => MutationQuota::unlimited(),
        }
    }

    /// Records a new connection. If its address exceeds the quota, returns the delay after which to close it.
    pub fn record_connection(&self, address: IpAddr, now: Instant) -> Option<Duration> {
        self.addresses.lock().record_connection(address, self.window, now)
    }

    fn record_amount(
        &self,
        kind: QuotaKind,
        user: &Str,
        client: &str,
        amount: f64,
        now: Instant,
    ) -> Duration {
        let Some((entity, limit)) = self.limits.load().find(kind, user, client) else {
            return Duration::ZERO;
        };

        let mut rates = self.rates.lock();
        let rate = rates.get_or_create((kind, entity), |rate| rate.is_idle(self.window, now));
        rate.record(amount, self.window, now);
        rate.throttle(limit, self.window, now)
    }
}

#[expect(clippy::cast_precision_loss, reason = "sizes of frames and numbers of partitions are below 2^52")]
fn float(amount: usize) -> f64 {
    amount as f64
}
