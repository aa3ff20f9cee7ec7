use super::*;
use http::{Method, Request, Response};
use kube::client::Body;
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

fn lease(holder: &str, version: &str) -> Lease {
    serde_json::from_value(serde_json::json!({
        "metadata": {"name": "x", "resourceVersion": version},
        "spec": {"holderIdentity": holder, "leaseTransitions": 3}
    }))
    .unwrap()
}

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn claims_a_missing_released_or_own_lease_immediately() {
    let mut election = Election::new("me");
    assert_eq!(election.next_action(None, at(0)), LeaseAction::Create);
    assert_eq!(election.next_action(Some(&lease("", "1")), at(0)), LeaseAction::Write);
    assert_eq!(election.next_action(Some(&lease("me", "1")), at(0)), LeaseAction::Write);
}

#[test]
fn takes_over_only_after_the_holder_stops_renewing() {
    let mut election = Election::new("me");
    for second in 0..60 {
        let version = second.to_string();
        assert_eq!(election.next_action(Some(&lease("other", &version)), at(second)), LeaseAction::Wait);
    }

    assert_eq!(election.next_action(Some(&lease("other", "59")), at(73)), LeaseAction::Wait);
    assert_eq!(election.next_action(Some(&lease("other", "59")), at(74)), LeaseAction::Write);
}

#[test]
fn lease_duration_exceeds_the_renew_deadline_plus_a_write() {
    assert!(LEASE_DURATION > RENEW_DEADLINE + KAFKA_WRITE_TIMEOUT);
}

#[test]
fn releases_only_its_own_lease() {
    let election = Election::new("me");

    assert_eq!(election.released_lease(lease("me", "1")), Some(lease("", "1")));
    assert_eq!(election.released_lease(lease("other", "2")), None);
}

#[test]
fn a_transition_is_counted_once() {
    let election = Election::new("me");
    let acquired = election.desired_lease(Some(lease("other", "1")), "x", Timestamp::UNIX_EPOCH);
    let renewed = election.desired_lease(Some(acquired.clone()), "x", Timestamp::from_second(9).unwrap());

    for lease in [&acquired, &renewed] {
        let spec = lease.spec.as_ref().unwrap();
        assert_eq!((spec.holder_identity.as_deref(), spec.lease_transitions), (Some("me"), Some(4)));
    }
    assert_eq!(renewed.spec.unwrap().acquire_time, acquired.spec.unwrap().acquire_time);
}

#[test]
fn leadership_expires_without_renewal() {
    assert_eq!(Leadership::lapsed().check(), Err(NotHeld));
    assert_eq!(Leadership::always().check(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn leadership_lasts_while_renewed_and_ends_before_a_takeover() {
    let server = Server::default();
    let first_reachable = Arc::new(AtomicBool::new(true));
    let second_reachable = Arc::new(AtomicBool::new(true));
    let first = server.instance("first", &first_reachable);
    tokio::time::sleep(at(1)).await;
    let mut second = server.instance("second", &second_reachable);

    let mut ended = std::pin::pin!(first.ended());
    assert!(tokio::time::timeout(LEASE_DURATION * 4, &mut ended).await.is_err(), "it is renewed");

    first_reachable.store(false, Ordering::SeqCst);
    tokio::select! {
        () = &mut ended => assert!(first.check().is_err()),
        () = second.acquired() => panic!("two leaders at once"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_edited_or_deleted_stays_with_its_holder() {
    let server = Server::default();
    let leadership = server.instance("first", &Arc::new(AtomicBool::new(true)));
    tokio::time::sleep(at(1)).await;

    for changed in [Some(lease("first", "100")), None] {
        *server.0.lock().unwrap() = changed;
        assert!(tokio::time::timeout(LEASE_DURATION, leadership.ended()).await.is_err());
    }

    *server.0.lock().unwrap() = Some(lease("other", "200"));
    tokio::time::timeout(RETRY_PERIOD * 2, leadership.ended()).await.unwrap();
}

/// A fake API server for one Lease, with resource versions and write conflicts.
#[derive(Clone, Default)]
struct Server(Arc<Mutex<Option<Lease>>>);

impl Server {
    fn respond(&self, method: &Method, body: &[u8]) -> (u16, serde_json::Value) {
        let mut stored = self.0.lock().unwrap();
        let version = |lease: &Option<Lease>| lease.as_ref().and_then(ResourceExt::resource_version);
        if method == Method::GET {
            return match stored.as_ref() {
                Some(lease) => (200, serde_json::to_value(lease).unwrap()),
                None => error_response(404),
            };
        }

        let mut lease: Lease = serde_json::from_slice(body).unwrap();
        if version(&Some(lease.clone())) != version(&stored) {
            return error_response(409);
        }

        let next = version(&stored).map_or(1, |v| v.parse::<u64>().unwrap() + 1);
        lease.metadata.resource_version = Some(next.to_string());
        *stored = Some(lease.clone());
        (200, serde_json::to_value(lease).unwrap())
    }

    /// Starts an instance. While `reachable` is false, its requests get no response.
    fn instance(&self, identity: &str, reachable: &Arc<AtomicBool>) -> Leadership {
        let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
        let server = self.clone();
        let reachable = Arc::clone(reachable);
        tokio::spawn(async move {
            let mut pending_responses = Vec::new();
            while let Some((request, respond)) = handle.next_request().await {
                if !reachable.load(Ordering::SeqCst) {
                    pending_responses.push(respond);
                    continue;
                }
                let (parts, body) = request.into_parts();
                let (code, value) = server.respond(&parts.method, &body.collect_bytes().await.unwrap());
                let body = Body::from(serde_json::to_vec(&value).unwrap());
                respond.send_response(Response::builder().status(code).body(body).unwrap());
            }
        });

        let (elector, leadership) = LeaderElector::new(Client::new(service, "x"), "x", "x", identity);
        tokio::spawn(elector.run(CancellationToken::new()));
        leadership
    }
}

fn error_response(code: u16) -> (u16, serde_json::Value) {
    let reason = if code == 404 { "NotFound" } else { "Conflict" };
    let body = serde_json::json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason, "code": code});
    (code, body)
}

async fn poll_for(time: Duration, mut check: impl FnMut(Instant)) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(100)).await;
        check(Instant::now());
    }
}

#[tokio::test(start_paused = true)]
async fn partitioned_leader_stops_writing_before_the_next_one_starts() {
    // Start the network partition at different points of the renewal period.
    for delay in (0..10).map(|part| Duration::from_millis(7_000 + 300 * part)) {
        let server = Server::default();
        let first_reachable = Arc::new(AtomicBool::new(true));
        let second_reachable = Arc::new(AtomicBool::new(true));
        let first = server.instance("first", &first_reachable);
        tokio::time::sleep(Duration::from_millis(500)).await;
        let second = server.instance("second", &second_reachable);
        poll_for(delay, |_| assert!(first.check().is_ok() && second.check().is_err())).await;

        first_reachable.store(false, Ordering::SeqCst);
        let partitioned_at = Instant::now();
        let mut last_held = None;
        let mut takeover = None;
        poll_for(at(40), |now| {
            last_held = first.check().is_ok().then_some(now).or(last_held);
            takeover = takeover.or(second.check().is_ok().then_some(now));
        })
        .await;

        let last_held = last_held.unwrap();
        let takeover = takeover.expect("the second one takes over");
        assert!(
            last_held + KAFKA_WRITE_TIMEOUT < takeover,
            "writes continue for {KAFKA_WRITE_TIMEOUT:?} after {:?}, taken over after {:?}",
            last_held - partitioned_at,
            takeover - partitioned_at
        );
        assert!(takeover - partitioned_at <= LEASE_DURATION + 2 * RETRY_PERIOD);

        first_reachable.store(true, Ordering::SeqCst);
        poll_for(at(30), |_| assert!(first.check().is_err() && second.check().is_ok())).await;
    }
}
