//! Client instances that have requested their subscription: request throttling and the latest push of each.
//!
//! A connection has one instance, which is removed when it closes. A client therefore cannot crowd out others
//! by inventing instance IDs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ottla_common::clock::Millis;
use ottla_wire::{ErrorCode, Uuid};

use super::ClientSubscription;
use super::otlp::Sample;
use crate::request::ConnectionState;

/// The memory limit for the samples of all clients.
const MAX_TOTAL_BYTES: usize = 8 << 20;
/// How often the instances of closed connections are removed.
const SWEEP_INTERVAL_MS: i64 = 10_000;
/// Samples are retained for three push intervals, but at least this long.
const MIN_RETENTION_MS: i64 = 60_000;

/// The contents of one push.
#[derive(Debug)]
pub struct PushedMetrics {
    /// The client's instance id.
    pub instance: Uuid,
    /// Its `client.id`.
    pub client_id: String,
    /// The samples that match the subscription.
    pub samples: Vec<Sample>,
}

#[derive(Debug, Default)]
struct Instance {
    connection: Weak<ConnectionState>,
    subscription_id: Option<i32>,
    /// The time of the last unthrottled request, and whether it was a push.
    last_request: Option<(Millis, bool)>,
    is_terminated: bool,
    /// The latest report, its size and its expiry time.
    report: Option<(Arc<PushedMetrics>, usize, Millis)>,
}

impl Instance {
    fn is_due(&self, subscription: &ClientSubscription, now: Millis) -> bool {
        self.last_request.is_none_or(|(at, _)| now.since(at) >= subscription.interval_ms.into())
    }

    fn bytes(&self) -> usize {
        self.report.as_ref().map_or(0, |(_, bytes, _)| *bytes)
    }
}

/// Client instances, by connection.
#[derive(Debug, Default)]
pub struct ClientInstances {
    /// Keyed by the address of the connection's shared state. The instance's weak pointer prevents reuse of
    /// the address.
    by_connection: BTreeMap<usize, Instance>,
    bytes: usize,
    last_sweep: Option<Millis>,
    /// The number of pushes dropped because of the memory limit.
    pub dropped_pushes: u64,
}

impl ClientInstances {
    /// Records a GetTelemetrySubscriptions request.
    ///
    /// # Errors
    /// The push interval has not elapsed.
    pub fn on_subscription_request(
        &mut self,
        connection: &Arc<ConnectionState>,
        subscription: &ClientSubscription,
        now: Millis,
    ) -> Result<(), ErrorCode> {
        let instance = self.instance_mut(connection, subscription, now);
        if !instance.is_due(subscription, now) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }

        instance.last_request = Some((now, false));
        Ok(())
    }

    /// Records a PushTelemetry request. The first push after a subscription request may come at any time,
    /// because clients add jitter.
    ///
    /// # Errors
    /// The client already sent a terminating push, or the push interval has not elapsed.
    pub fn on_push(
        &mut self,
        connection: &Arc<ConnectionState>,
        subscription: &ClientSubscription,
        is_terminating: bool,
        now: Millis,
    ) -> Result<(), ErrorCode> {
        let instance = self.instance_mut(connection, subscription, now);
        if std::mem::replace(&mut instance.is_terminated, is_terminating) {
            return Err(ErrorCode::InvalidRequest);
        }

        if instance.is_due(subscription, now) || matches!(instance.last_request, Some((_, false))) {
            instance.last_request = Some((now, true));
        } else if !is_terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        Ok(())
    }

    /// Lets a client request its subscription immediately, after a push showed that its copy is outdated.
    pub fn reset_throttle(
        &mut self,
        connection: &Arc<ConnectionState>,
        subscription: &ClientSubscription,
        now: Millis,
    ) {
        self.instance_mut(connection, subscription, now).last_request = None;
    }

    /// Replaces the client's last report. The new one is dropped if it would exceed the memory limit.
    pub fn store_report(
        &mut self,
        connection: &Arc<ConnectionState>,
        subscription: &ClientSubscription,
        report: PushedMetrics,
        now: Millis,
    ) {
        let bytes = report.client_id.len() + report.samples.iter().map(Sample::bytes).sum::<usize>();
        let before = self.instance_mut(connection, subscription, now).bytes();
        let others = self.bytes - before;
        let expiry = now.plus(MIN_RETENTION_MS.max(3 * i64::from(subscription.interval_ms)));
        let report = (others + bytes <= MAX_TOTAL_BYTES).then(|| (Arc::new(report), bytes, expiry));

        self.dropped_pushes += u64::from(report.is_none());
        self.bytes = others + report.as_ref().map_or(0, |_| bytes);
        self.instance_mut(connection, subscription, now).report = report;
    }

    /// The last reports of the clients that are still connected, and still push.
    pub fn reports(&mut self, now: Millis) -> Vec<Arc<PushedMetrics>> {
        self.sweep(now);
        self.by_connection
            .values()
            .filter_map(|instance| Some(Arc::clone(&instance.report.as_ref()?.0)))
            .collect()
    }

    /// Returns the connection's instance, which is reset if its ID or its subscription has changed.
    fn instance_mut(
        &mut self,
        connection: &Arc<ConnectionState>,
        subscription: &ClientSubscription,
        now: Millis,
    ) -> &mut Instance {
        if self.last_sweep.is_none_or(|at| now.since(at) >= SWEEP_INTERVAL_MS) {
            self.sweep(now);
        }

        let instance = self.by_connection.entry(Arc::as_ptr(connection).addr()).or_default();
        let subscription_id = Some(subscription.id());
        if instance.subscription_id != subscription_id {
            self.bytes -= instance.bytes();
            *instance =
                Instance { connection: Arc::downgrade(connection), subscription_id, ..Instance::default() };
        }
        instance
    }

    fn sweep(&mut self, now: Millis) {
        self.by_connection.retain(|_, instance| {
            instance.report.take_if(|(_, _, expiry)| now.since(*expiry) > 0);
            instance.connection.strong_count() > 0
        });
        (self.bytes, self.last_sweep) = (self.by_connection.values().map(Instance::bytes).sum(), Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THROTTLED: Result<(), ErrorCode> = Err(ErrorCode::ThrottlingQuotaExceeded);

    fn subscription(interval_ms: i32) -> ClientSubscription {
        ClientSubscription { instance: Uuid::from_bytes([9; 16]), prefixes: ["*".into()].into(), interval_ms }
    }

    fn report(bytes: usize) -> PushedMetrics {
        let sample = Sample { name: "x".repeat(bytes), labels: Vec::new(), value: 1.0 };
        PushedMetrics { instance: Uuid::ZERO, client_id: String::new(), samples: vec![sample] }
    }

    #[test]
    fn throttles_early_pushes_except_the_first_and_the_terminating_one() {
        let mut instances = ClientInstances::default();
        let connection = Arc::default();
        let every_second = subscription(1000);

        assert_eq!(instances.on_subscription_request(&connection, &every_second, Millis(0)), Ok(()));
        assert_eq!(instances.on_subscription_request(&connection, &every_second, Millis(999)), THROTTLED);
        assert_eq!(instances.on_push(&connection, &every_second, false, Millis(500)), Ok(()));
        assert_eq!(instances.on_push(&connection, &every_second, false, Millis(1499)), THROTTLED);
        assert_eq!(instances.on_push(&connection, &every_second, false, Millis(1500)), Ok(()));
        assert_eq!(instances.on_push(&connection, &every_second, true, Millis(1501)), Ok(()));
        assert_eq!(
            instances.on_push(&connection, &every_second, false, Millis(9000)),
            Err(ErrorCode::InvalidRequest)
        );
        assert_eq!(
            instances.on_subscription_request(&connection, &subscription(2000), Millis(1502)),
            Ok(()),
            "another subscription"
        );
    }

    #[test]
    fn reports_share_a_memory_limit_and_are_dropped_on_disconnect() {
        let mut instances = ClientInstances::default();
        let every_second = subscription(1000);
        let first = Arc::default();
        let other = Arc::default();

        for connection in [&first, &first, &other] {
            instances.store_report(connection, &every_second, report(MAX_TOTAL_BYTES / 2), Millis(0));
        }
        assert_eq!((instances.reports(Millis(0)).len(), instances.dropped_pushes), (1, 1));

        drop(first);
        assert!(instances.reports(Millis(1)).is_empty());

        instances.store_report(&other, &every_second, report(MAX_TOTAL_BYTES / 2), Millis(2));
        assert_eq!(instances.reports(Millis(2 + MIN_RETENTION_MS)).len(), 1);
        assert!(
            instances.reports(Millis(3 + MIN_RETENTION_MS)).is_empty() && instances.bytes == 0,
            "the report has expired"
        );
    }
}
