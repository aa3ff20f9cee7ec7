//! The clients that have asked for subscriptions: when each may come again, and what it has pushed last.
//!
//! A connection has one instance, which goes with it. So a client cannot crowd others out by inventing ids.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ottla_common::clock::Millis;
use ottla_wire::{ErrorCode, Uuid};

use super::Demand;
use super::otlp::Sample;
use crate::request::Lifetime;

/// The memory for the samples of all clients.
const MOST_BYTES: usize = 8 << 20;
/// How often instances without a connection are looked for.
const SWEEP_MS: i64 = 10_000;
/// Samples are shown for three intervals, and at least so long.
const SHOWN_MS: i64 = 60_000;

/// What a client has pushed.
#[derive(Debug)]
pub struct Report {
    /// The client's instance id.
    pub instance: Uuid,
    /// Its `client.id`.
    pub client_id: String,
    /// The values that were asked for.
    pub samples: Vec<Sample>,
}

#[derive(Debug, Default)]
struct Instance {
    connection: Weak<Lifetime>,
    subscription_id: Option<i32>,
    /// Its last request that was in time, and whether that was a push.
    last: Option<(Millis, bool)>,
    has_ended: bool,
    /// With its size, and the time until which it is shown.
    report: Option<(Arc<Report>, usize, Millis)>,
}

impl Instance {
    fn is_due(&self, demand: &Demand, now: Millis) -> bool {
        self.last.is_none_or(|(at, _)| now.since(at) >= demand.interval_ms.into())
    }

    fn bytes(&self) -> usize {
        self.report.as_ref().map_or(0, |(_, bytes, _)| *bytes)
    }
}

/// The instances, by their connections.
#[derive(Debug, Default)]
pub struct Instances {
    /// The key is the address of the connection's lifetime. The weak pointer keeps others from getting it.
    all: BTreeMap<usize, Instance>,
    bytes: usize,
    swept: Option<Millis>,
    /// Pushes for which there was no room.
    pub left_out: u64,
}

impl Instances {
    /// Notes that a client asks for its subscription.
    ///
    /// # Errors
    /// It asks too early.
    pub fn ask(&mut self, connection: &Arc<Lifetime>, demand: &Demand, now: Millis) -> Result<(), ErrorCode> {
        let instance = self.of(connection, demand, now);
        if !instance.is_due(demand, now) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        instance.last = Some((now, false));
        Ok(())
    }

    /// Notes that a client pushes. `is_last` says that it is about to end. The first push after asking may
    /// come at any time, since clients spread theirs.
    ///
    /// # Errors
    /// It has ended before, or pushes too early.
    pub fn push(
        &mut self,
        connection: &Arc<Lifetime>,
        demand: &Demand,
        is_last: bool,
        now: Millis,
    ) -> Result<(), ErrorCode> {
        let instance = self.of(connection, demand, now);
        if std::mem::replace(&mut instance.has_ended, is_last) {
            return Err(ErrorCode::InvalidRequest);
        }
        if instance.is_due(demand, now) || matches!(instance.last, Some((_, false))) {
            instance.last = Some((now, true));
        } else if !is_last {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        Ok(())
    }

    /// Lets a client ask at once, whose push showed that it does not know its subscription.
    pub fn let_ask(&mut self, connection: &Arc<Lifetime>, demand: &Demand, now: Millis) {
        self.of(connection, demand, now).last = None;
    }

    /// Replaces the client's last report, if there is room for the new one.
    pub fn keep(&mut self, connection: &Arc<Lifetime>, demand: &Demand, report: Report, now: Millis) {
        let bytes = report.client_id.len() + report.samples.iter().map(Sample::bytes).sum::<usize>();
        let before = self.of(connection, demand, now).bytes();
        let others = self.bytes - before;
        let until = now.plus(SHOWN_MS.max(3 * i64::from(demand.interval_ms)));
        let report = (others + bytes <= MOST_BYTES).then(|| (Arc::new(report), bytes, until));
        self.left_out += u64::from(report.is_none());
        self.bytes = others + report.as_ref().map_or(0, |_| bytes);
        self.of(connection, demand, now).report = report;
    }

    /// The last reports of the clients that are still connected, and still push.
    pub fn reports(&mut self, now: Millis) -> Vec<Arc<Report>> {
        self.sweep(now);
        self.all.values().filter_map(|it| Some(Arc::clone(&it.report.as_ref()?.0))).collect()
    }

    /// An instance begins anew when its id or its subscription changes.
    fn of(&mut self, connection: &Arc<Lifetime>, demand: &Demand, now: Millis) -> &mut Instance {
        if self.swept.is_none_or(|at| now.since(at) >= SWEEP_MS) {
            self.sweep(now);
        }
        let instance = self.all.entry(Arc::as_ptr(connection).addr()).or_default();
        let subscription_id = Some(demand.id());
        if instance.subscription_id != subscription_id {
            self.bytes -= instance.bytes();
            *instance =
                Instance { connection: Arc::downgrade(connection), subscription_id, ..Instance::default() };
        }
        instance
    }

    fn sweep(&mut self, now: Millis) {
        self.all.retain(|_, instance| {
            instance.report.take_if(|(_, _, until)| now.since(*until) > 0);
            instance.connection.strong_count() > 0
        });
        (self.bytes, self.swept) = (self.all.values().map(Instance::bytes).sum(), Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLY: Result<(), ErrorCode> = Err(ErrorCode::ThrottlingQuotaExceeded);

    fn demand(interval_ms: i32) -> Demand {
        Demand { instance: Uuid::from_bytes([9; 16]), prefixes: ["*".into()].into(), interval_ms }
    }

    fn report(bytes: usize) -> Report {
        let sample = Sample { name: "x".repeat(bytes), labels: Vec::new(), value: 1.0 };
        Report { instance: Uuid::ZERO, client_id: String::new(), samples: vec![sample] }
    }

    #[test]
    fn a_client_keeps_its_interval_but_for_its_first_and_last_push() {
        let mut all = Instances::default();
        let connection = Arc::default();
        let second = demand(1000);
        assert_eq!(all.ask(&connection, &second, Millis(0)), Ok(()));
        assert_eq!(all.ask(&connection, &second, Millis(999)), EARLY);
        assert_eq!(all.push(&connection, &second, false, Millis(500)), Ok(()));
        assert_eq!(all.push(&connection, &second, false, Millis(1499)), EARLY);
        assert_eq!(all.push(&connection, &second, false, Millis(1500)), Ok(()));
        assert_eq!(all.push(&connection, &second, true, Millis(1501)), Ok(()));
        assert_eq!(all.push(&connection, &second, false, Millis(9000)), Err(ErrorCode::InvalidRequest));
        assert_eq!(all.ask(&connection, &demand(2000), Millis(1502)), Ok(()), "another subscription");
    }

    #[test]
    fn reports_share_their_room_and_go_with_their_clients() {
        let mut all = Instances::default();
        let second = demand(1000);
        let first = Arc::default();
        let other = Arc::default();
        for connection in [&first, &first, &other] {
            all.keep(connection, &second, report(MOST_BYTES / 2), Millis(0));
        }
        assert_eq!((all.reports(Millis(0)).len(), all.left_out), (1, 1));
        drop(first);
        assert!(all.reports(Millis(1)).is_empty());
        all.keep(&other, &second, report(MOST_BYTES / 2), Millis(2));
        assert_eq!(all.reports(Millis(2 + SHOWN_MS)).len(), 1);
        assert!(all.reports(Millis(3 + SHOWN_MS)).is_empty() && all.bytes == 0, "it pushes no more");
    }
}
