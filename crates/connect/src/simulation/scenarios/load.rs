//! The cost of idle connectors.

use super::pipeline;
use crate::{
    kubernetes::Kind::Connector,
    simulation::{harness::Harness, manifests, world::Counts},
};
use serde_json::json;

fn idle_counts(harness: &mut Harness, seconds: u64) -> Counts {
    harness.run_for(40);
    harness.world().counts = Counts::default();
    harness.run_for(seconds);
    harness.world().counts
}

#[test]
fn an_idle_operator_writes_nothing_even_after_a_restart() {
    let mut harness = pipeline();
    let counts = idle_counts(&mut harness, 700);
    assert_eq!(counts.writes, 0);
    assert!(counts.kubernetes_requests < 50, "{counts:?}");

    harness.crash_operator(0);
    assert_eq!(harness.writes_within(100), 0);
}

#[test]
fn two_hundred_connectors_need_no_more_idle_requests_and_less_than_20_mib() {
    let mut harness = pipeline();
    let with_two = idle_counts(&mut harness, 60).rest_requests;

    for index in 0..198 {
        let mut spec = manifests::sink("shop.orders");
        for property in 0..25 {
            spec["config"][format!("some.long.property.name.{property}")] =
                json!("a value of a realistic length");
        }
        harness.apply(Connector, &format!("sink-{index}"), &spec);
    }
    harness.wait_for_connector("sink-99", 120);
    let with_two_hundred = idle_counts(&mut harness, 60);
    assert!(with_two_hundred.rest_requests <= with_two + 4, "{with_two_hundred:?}, and {with_two} before");
    assert_eq!(with_two_hundred.writes, 0);

    // This also counts what the models allocate to answer.
    harness.crash_operator(0);
    let peak = allocation_counter::measure(|| harness.run_for(15)).bytes_max;
    println!("{peak} bytes, {with_two} and {} requests a minute", with_two_hundred.rest_requests);
    assert!(peak < 20 << 20, "{peak} bytes");
}
