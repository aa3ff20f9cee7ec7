use futures::FutureExt as _;

use super::*;

const LOCAL: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 2));

fn limits(max_connections: usize, max_per_ip: usize) -> ConnectionLimits {
    let overrides = HashMap::from([(OTHER, 2)]);
    ConnectionLimits { max_connections: Some(max_connections), max_per_ip, overrides }
}

/// The memory fits only one connection, which `max.connections` overrides.
fn configured(max_connections: usize, max_per_ip: usize) -> Arc<ConnectionSlots> {
    ConnectionSlots::new(limits(max_connections, max_per_ip), 1, 0)
}

/// The memory fits two connections, and one more of the broker at [`OTHER`].
fn limited_by_memory() -> Arc<ConnectionSlots> {
    let limits = ConnectionLimits { max_connections: None, max_per_ip: 100, overrides: HashMap::new() };
    let slots = ConnectionSlots::new(limits, 2, 1);
    slots.set_broker_addresses(HashSet::from([OTHER]));
    slots
}

/// `None` if it would have to wait.
fn acquire_now(slots: &Arc<ConnectionSlots>, address: IpAddr) -> Option<Result<ConnectionSlot, Refusal>> {
    slots.acquire(address, false).now_or_never()
}

fn open(slots: &Arc<ConnectionSlots>, address: IpAddr) -> ConnectionSlot {
    acquire_now(slots, address).unwrap().unwrap()
}

fn refusal(slots: &Arc<ConnectionSlots>, address: IpAddr) -> Refusal {
    acquire_now(slots, address).unwrap().unwrap_err()
}

fn is_evicted(slot: &ConnectionSlot) -> bool {
    slot.evicted().is_cancelled()
}

#[test]
fn an_address_has_its_own_limit() {
    let slots = configured(10, 1);
    let first = open(&slots, LOCAL);
    assert_eq!(refusal(&slots, LOCAL), Refusal::AddressLimit);

    let _two = [open(&slots, OTHER), open(&slots, OTHER)];
    assert_eq!(refusal(&slots, OTHER), Refusal::AddressLimit);

    drop(first);
    let _first = open(&slots, LOCAL);
    slots.set_limits(limits(10, 2));
    assert!(acquire_now(&slots, LOCAL).unwrap().is_ok(), "the limit was raised");
}

#[tokio::test]
async fn listeners_wait_at_max_connections() {
    let slots = configured(1, 5);
    let slot = open(&slots, LOCAL);
    assert!(slots.wait_for_free_slot(false).now_or_never().is_none() && acquire_now(&slots, LOCAL).is_none());

    let waiting = tokio::spawn({
        let slots = Arc::clone(&slots);
        async move { slots.acquire(LOCAL, false).await.is_ok() }
    });
    tokio::time::sleep(Duration::from_millis(10)).await;
    drop(slot);
    assert!(waiting.await.unwrap());

    let _slot = open(&slots, LOCAL);
    slots.set_limits(limits(2, 5));
    assert!(acquire_now(&slots, LOCAL).is_some(), "the limit was raised");
}

#[tokio::test]
async fn a_protected_connection_evicts_the_least_recently_used() {
    let slots = configured(2, 5);
    let first = open(&slots, LOCAL);
    let second = open(&slots, LOCAL);
    first.touch(Instant::now() + Duration::from_secs(1));

    let protected = slots.acquire(LOCAL, true).now_or_never().unwrap().unwrap();
    assert!(is_evicted(&second) && !is_evicted(&first));

    drop(second);
    assert!(acquire_now(&slots, LOCAL).is_none());

    slots.set_limits(limits(1, 5));
    assert!(is_evicted(&first) && !is_evicted(&protected));
}

#[tokio::test(start_paused = true)]
async fn with_full_memory_a_new_connection_replaces_only_an_idle_one() {
    let slots = limited_by_memory();
    let busy = open(&slots, LOCAL);
    let idle = open(&slots, LOCAL);
    busy.set_busy(true);

    assert!(slots.wait_for_free_slot(false).now_or_never().is_some());
    assert_eq!(refusal(&slots, LOCAL), Refusal::MemoryFull);

    tokio::time::advance(MIN_IDLE_TIME).await;
    let _new = open(&slots, LOCAL);
    assert!(is_evicted(&idle) && !is_evicted(&busy));
    assert_eq!(refusal(&slots, LOCAL), Refusal::MemoryFull);
}

#[tokio::test(start_paused = true)]
async fn only_brokers_get_the_reserved_slots() {
    let slots = limited_by_memory();
    let clients = [open(&slots, LOCAL), open(&slots, LOCAL)];
    assert_eq!(refusal(&slots, LOCAL), Refusal::MemoryFull);

    let _broker = open(&slots, OTHER);
    assert_eq!(refusal(&slots, OTHER), Refusal::MemoryFull);
    assert!(!clients.iter().any(is_evicted));
}

#[tokio::test(start_paused = true)]
async fn the_memory_also_limits_a_protected_listener() {
    let slots = limited_by_memory();
    let client = open(&slots, LOCAL);
    let protected = || slots.acquire(LOCAL, true).now_or_never().unwrap();

    let _two = [protected().unwrap(), protected().unwrap()];
    assert!(is_evicted(&client));
    assert_eq!(protected().unwrap_err(), Refusal::MemoryFull);
}
