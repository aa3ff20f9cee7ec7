//! Records violations: clients and requests that were allowed only because a listener or the authorizer is in
//! permissive mode. Clients choose the recorded names, so their number and length are bounded.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_client::admin::{AccessReport, Denial, InsecureClient, LastSeen, MAX_LIST_LEN, MissingSecurity};
use ottla_common::clock::Millis;
use ottla_config::ListenerName;
use parking_lot::Mutex;

use super::{Operation, Principal, Resource};

const MAX_DENIALS: usize = 4096;
/// The limit for each combination of listener and unmet requirement.
const MAX_CLIENTS: usize = 32;
/// Longer names are truncated. Every valid topic name fits.
const MAX_NAME_CHARS: usize = 255;

/// The violations observed in permissive mode.
#[derive(Debug)]
pub struct ViolationLog {
    started: Millis,
    /// Separate per listener, so that many clients on one listener cannot evict those of another.
    clients: Mutex<BTreeMap<(ListenerName, MissingSecurity), Recent<InsecureClient>>>,
    denials: Mutex<Recent<Denial>>,
    denied: AtomicU64,
}

impl ViolationLog {
    pub(super) fn new(now: Millis) -> Self {
        let denials = Mutex::new(Recent::new(MAX_DENIALS));
        Self { started: now, clients: Mutex::default(), denials, denied: AtomicU64::new(0) }
    }

    /// Records a client that the listener would have rejected.
    pub fn record_client(
        &self,
        listener: &ListenerName,
        missing_security: MissingSecurity,
        address: IpAddr,
        client_id: &str,
        now: Millis,
    ) {
        let client = InsecureClient {
            listener: listener.to_string(),
            lacks: missing_security,
            address: address.to_string(),
            client_id: sanitize(client_id),
        };

        let mut clients = self.clients.lock();
        clients
            .entry((listener.clone(), missing_security))
            .or_insert_with(|| Recent::new(MAX_CLIENTS))
            .record(client, now);
    }

    /// Records a request that the authorizer would have denied. Returns whether this denial is new.
    pub(super) fn record_denial(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
        now: Millis,
    ) -> bool {
        self.denied.fetch_add(1, Ordering::Relaxed);
        let denial = Denial {
            principal: sanitize(&principal.to_string()),
            resource_type: resource.kind().to_string(),
            resource: sanitize(resource.name()),
            operation: format!("{operation:?}"),
        };
        self.denials.lock().record(denial, now)
    }

    /// The number of times that the authorizer would have denied access.
    pub fn denied(&self) -> u64 {
        self.denied.load(Ordering::Relaxed)
    }

    pub(super) fn report(&self, now: Millis) -> AccessReport {
        // `audit_duration_ms` is the observation period. `insecure_clients` are the plaintext or
        // unauthenticated clients.
        AccessReport {
            audit_duration_ms: now.since(self.started).unsigned_abs(),
            insecure_clients: self.clients.lock().values().flat_map(|recent| recent.latest(now)).collect(),
            denials: self.denials.lock().latest(now),
            ..AccessReport::default()
        }
    }
}

fn sanitize(name: &str) -> String {
    name.chars().take(MAX_NAME_CHARS).map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// A bounded map from items to the time they were last seen. It always contains the most recent item.
#[derive(Debug)]
struct Recent<T> {
    seen: BTreeMap<T, Millis>,
    capacity: usize,
}

impl<T: Ord + Clone> Recent<T> {
    fn new(capacity: usize) -> Self {
        Self { seen: BTreeMap::new(), capacity }
    }

    /// Returns whether the item is new.
    fn record(&mut self, item: T, now: Millis) -> bool {
        if self.seen.len() >= self.capacity && !self.seen.contains_key(&item) {
            // Evict the older half in one step, so that the amortized cost per insert stays low.
            let mut times: Vec<_> = self.seen.values().copied().collect();
            let middle = *times.select_nth_unstable(self.capacity / 2).1;
            self.seen.retain(|_, at| *at > middle);
        }

        self.seen.insert(item, now).is_none()
    }

    fn latest(&self, now: Millis) -> Vec<LastSeen<T>> {
        let mut all: Vec<_> =
            self.seen.iter().map(|(item, at)| (now.since(*at).unsigned_abs(), item)).collect();
        all.sort_unstable_by_key(|(ago_ms, _)| *ago_ms);
        all.into_iter()
            .take(MAX_LIST_LEN)
            .map(|(ago_ms, item)| LastSeen { violation: item.clone(), ago_ms })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_listener_uses_bounded_memory_and_evicts_no_other_clients() {
        let violations = ViolationLog::new(Millis(0));
        let address = IpAddr::from([127, 0, 0, 1]);

        violations.record_client(
            &ListenerName::new("quiet"),
            MissingSecurity::Tls,
            address,
            "nightly\n",
            Millis(0),
        );
        for at in 1..=10_000 {
            violations.record_client(
                &ListenerName::new("busy"),
                MissingSecurity::Tls,
                address,
                &format!("{at:x<999}"),
                Millis(at),
            );
        }

        let insecure_clients = violations.report(Millis(10_000)).insecure_clients;
        assert!(
            insecure_clients.len() <= MAX_CLIENTS + 1
                && insecure_clients.iter().all(|client| client.violation.client_id.len() <= MAX_NAME_CHARS)
        );
        assert_eq!(insecure_clients[0].ago_ms, 0);
        assert_eq!(
            insecure_clients.last().map(|client| (&*client.violation.client_id, client.ago_ms)),
            Some(("nightly?", 10_000))
        );
    }
}
